"""Compute what the models of a finished run say of every sample that it trained on or was measured on.

Samples are in this order: training, validation, test.

Legend: S states, m samples, R models of one state, D floats a row, C outputs, F features.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.batches import Samples
from decentralized.data.duplicates import find_copies
from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.related_samples import Related, load_related, merge_frames
from decentralized.labels.ridge_twins import join_groups, leave_twins_out
from decentralized.scoring.stage1 import has_rows
from decentralized.training.core.final_pass import load_pass
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol, ridge
from decentralized.training.protocols.ridge import Ridge, Solution, Sums
from decentralized.training.protocols.ridge_penalty import PENALTIES
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import memory
from decentralized.utils.process.progress import bar
from decentralized.workers.evaluation import compute_outputs

COPIES = 5  # of all outputs, at most, while labels are judged
SHARE_OF_MEMORY = 0.6
ROWS_IN_BATCH = 1024  # of a table: on fewer, calling a small network takes longer than its arithmetic
PIECE = 8192  # samples whose features are in float64 at once
FEWEST_GROUPS = 50  # from which one row of each tells how often labels are wrong
SMALL_PENALTY, PENALTY_STEP = 0.01, 3


def list_parts(job: Job, has_test: bool = True) -> list[tuple[Samples, Tensor]]:
    """Return the samples and the ids for training, validation and testing."""
    parts = [(job.samples, job.train_ids), (job.samples, job.val_ids)]
    if has_test:
        parts.append((job.test_samples, torch.arange(len(job.dataset.test_targets_m))))
    return parts


def read_copy_groups(job: Job, has_test: bool = True, is_exact: bool = False) -> np.ndarray:
    """Return the group of copies [m] of each sample, or -1. Rows of a table have none: equal rows are often different
    cases. ``is_exact``: near copies do not count."""
    ids = torch.cat([job.train_ids, job.val_ids])
    m = sum(len(part_ids) for _, part_ids in list_parts(job, has_test))
    if has_rows(job.dataset):
        return np.full(m, -1)
    copies = job.once("copies", lambda: find_copies(job.dataset))
    if is_exact:
        return torch.cat([copies.exact_group_n[ids], copies.test_exact_group_m])[:m].numpy()
    return torch.cat([copies.group_n[ids], copies.test_group_m])[:m].numpy()


def is_solved(job: Job) -> bool:
    """Return whether the model of a run is a ridge regression."""
    return isinstance(load_protocol(job.config), Ridge)


def is_left_out(run: CheckedRun) -> bool:
    """Return whether a ridge regression judges each sample without having seen it."""
    return run.is_of_judge or is_solved(run.job)


def find_scenes(run: CheckedRun) -> Related | None:
    """Return the similar images of a run, if its check leaves them out together."""
    has_scenes = is_left_out(run) and run.job.dataset.pictures
    return load_related(run.job) if has_scenes else None


def list_repeats(run: CheckedRun) -> np.ndarray | None:
    """Return the groups [m] whose samples repeat each other's mistakes: scenes, or the many groups of a table."""
    if not is_left_out(run):
        return None
    related = load_related(run.job)
    if run.job.dataset.pictures:
        return related.scene_m
    return related.group_m if related.has_named_groups and len(set(related.group_m)) >= FEWEST_GROUPS else None


def collect_outputs(run: CheckedRun, has_test: bool = True, has_early_tests: bool = True) -> np.ndarray:
    """Return the outputs [S, m, C] in float32. Raises :class:`UsageError` where they are not finite, or too many.
    Without ``has_early_tests``, only the last model reads the test samples, and the others get zeros."""
    job = run.job
    if is_left_out(run):
        return leave_one_out(job, has_test=has_test, other_sums_S=run.other_sums_S)[None].float().numpy()
    parts = list_parts(job, has_test)
    m, C = sum(len(ids) for _, ids in parts), job.dataset.task.num_outputs
    if COPIES * 4 * run.moments * m * C > SHARE_OF_MEMORY * memory():
        raise UsageError(
            f"{C:,} outputs of {m:,} samples do not fit into the memory: check a run with a smaller --max_train."
        )
    batch_size = ROWS_IN_BATCH if has_rows(job.dataset) else None
    predict = partial(compute_outputs, job.engine, batch_size=batch_size)
    outputs_SmC = np.zeros((run.moments, m, C), np.float32)
    with bar(run.moments, "checking labels", "model", job.config.quiet) as ticks:
        for moment, rows_RD in zip(range(run.moments), run.read_models(), strict=True):
            is_final = moment == run.moments - 1
            if is_final and len(rows_RD) == 1:
                has_features = job.dataset.checks is not None  # which the refit will ask for
                of_parts = [load_pass(job, rows_RD[0], *part, has_features).outputs_mC.float() for part in parts]
            else:
                read = parts if has_early_tests or is_final else parts[:2]
                of_parts = [predict(rows_RD, *part).float().mean(0) for part in read]
            outputs_SmC[moment, : sum(map(len, of_parts))] = torch.cat(of_parts).cpu().numpy()
            ticks.update(1)
    if not np.isfinite(outputs_SmC).all():
        raise UsageError(f"the outputs of {run.folder} are not finite: train with a smaller --lr, and check that run.")
    return outputs_SmC


def leave_one_out(
    job: Job, trust_m: np.ndarray | None = None, has_test: bool = True, other_sums_S: Tensor | None = None
) -> Tensor:
    """Return the output [m, C] for each sample of the ridge regression of all others, of any part of the data.
    ``trust_m`` multiplies their weights. Copies and related samples are left out together (ridge_twins.py).
    ``other_sums_S``: the sums of other owners' samples.

    Without a sample of leverage h its residual is 1 / (1 - h) times as large. That is exact for a fixed penalty and
    scale of the features, and needs the sample and the sums that workers average, no other sample."""
    return solve_leaving_out(job, trust_m, has_test, other_sums_S)[0]


def solve_leaving_out(
    job: Job, trust_m: np.ndarray | None = None, has_test: bool = True, other_sums_S: Tensor | None = None
) -> tuple[Tensor, Tensor]:
    """Return :func:`leave_one_out`, and the layer [C, F + 1] that leaves no sample out."""
    task, C = job.samples.task, job.dataset.task.num_outputs

    group_m = read_copy_groups(job, has_test)
    factor_m = torch.ones(len(group_m)) if trust_m is None else torch.from_numpy(trust_m)
    merged_mF = None
    related = load_related(job)
    group_m = join_groups(group_m, related.group_m[: len(group_m)])
    if job.dataset.pictures:
        merged_mF, factor_m = merge_frames(job, factor_m.double())

    def read_pieces() -> Iterator[tuple[Tensor, Tensor, Tensor]]:
        done = 0
        for part, (samples, all_ids) in enumerate(list_parts(job, has_test)):
            for ids in all_ids.split(PIECE):
                features_bF, targets_b = samples.plain(ids.to(samples.targets_n.device))
                weights_b = task.weights(targets_b).cpu() * (job.sample_weights_n[ids] > 0 if part == 0 else 1)
                places = slice(done, done + len(ids))
                done += len(ids)
                weights_b = weights_b * factor_m[places]
                if merged_mF is not None:
                    features_bF = merged_mF[places]
                targets_bC = torch.nn.functional.one_hot(targets_b, C) if task.one_class else targets_b[:, 0]
                targets_bC = targets_bC.double().cpu()
                yield features_bF.double().cpu(), targets_bC.nan_to_num(), weights_b * targets_bC.isfinite().all(1)

    total_S = torch.zeros((), dtype=torch.float64) if other_sums_S is None else other_sums_S
    for piece in read_pieces():
        total_S = total_S + Sums.of_samples(*piece).flatten()
    sums = Sums.from_vector(total_S, job.samples.shape[0] + 1, C)
    moments, _ = ridge.standardize_sums(sums, 1)

    def leave_out(solution: Solution) -> Tensor:
        inverse_FF = torch.linalg.inv(moments.covariance_FF + solution.penalty * torch.eye(len(moments.std_F)).double())
        outputs, leverages = [], []
        for features_bF, targets_bC, weights_b in read_pieces():
            scaled_bF = (features_bF - moments.mean_F) / moments.std_F
            leverage_b = weights_b * (1 + (scaled_bF @ inverse_FF * scaled_bF).sum(1)) / moments.n
            residuals_bC = targets_bC - features_bF @ solution.weight_CF.T - solution.bias_C
            outputs.append(targets_bC - residuals_bC / (1 - leverage_b[:, None]).clamp(min=1e-12))
            leverages.append(leverage_b)
        outputs_mC = torch.cat(outputs)
        leave_twins_out(outputs_mC, read_pieces(), torch.cat(leverages), group_m, solution, moments, inverse_FF)
        return outputs_mC

    def measure_error(outputs_mC: Tensor) -> float:
        targets, weights = zip(*(piece[1:] for piece in read_pieces()), strict=True)
        return float((outputs_mC - torch.cat(targets)).square().sum(1) @ torch.cat(weights).double())

    solution = ridge.solve_ridge(sums, 1, penalty_rule=ridge.find_penalty_rule(job))
    outputs_mC = leave_out(solution)
    # That penalty suits further rows of the same groups. It rises as long as that helps on groups that are left out.
    while related.has_named_groups and solution.penalty < PENALTIES[-1]:
        stronger = ridge.solve_ridge(sums, 1, penalty=PENALTY_STEP * max(solution.penalty, SMALL_PENALTY))
        stronger_mC = leave_out(stronger)
        if measure_error(stronger_mC) >= measure_error(outputs_mC):
            break
        solution, outputs_mC = stronger, stronger_mC
    scale = ridge.choose_scale(solution) if task.one_class else 1.0
    return outputs_mC * scale, torch.column_stack([solution.weight_CF, solution.bias_C]) * scale
