"""``--selection grow``: begin with a part of a cover, train on it briefly, let each worker add samples, and repeat.

    results/<run_name>/influence/growth-<digest>.safetensors    the samples kept so far, and the additions made

Every short training starts from the initial weights of stage 1. So the kept samples are the whole state, and a growth
that is interrupted continues to the same result. The short trainings use the network of stage 1 and follow its length,
so the same samples serve any ``--model_B`` and ``--stage2_epochs``.

The constants were chosen on other seeds than those of docs/measurements/pruning-results.md.

Legend: n samples of the data set, k samples of a worker, N workers, D floats a row, F features, C outputs.
"""

from __future__ import annotations

import contextlib
import dataclasses
import math
from collections.abc import Callable
from itertools import accumulate, islice
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from decentralized.labels.pruning_doubts import find_contradicted
from decentralized.labels.record_store import load_record, name_judge_suffix
from decentralized.pruning.rules import cover
from decentralized.pruning.rules.additions import choose_additions, measure_gains
from decentralized.pruning.rules.lone_samples import add_second_samples
from decentralized.pruning.rules.quotas import group_samples
from decentralized.pruning.rules.request import Request, count_kept_by_worker
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.tensor_files import read_tensors, write_tensors
from decentralized.training.protocols import count_epochs, load_protocol
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.process.progress import Progress, bar, say, say_once

START = 0.5  # the part of the kept samples that the cover chooses
FEWEST_AT_START = 2  # samples of a worker: BatchNorm needs two
MOST_ADDITIONS = 6
SHORT_TRAININGS = 3  # what all short trainings together may cost, in trainings of stage 1; stage 2 is the fourth


class GrowthPlan(NamedTuple):
    """How many ``additions`` are made, the ``rounds`` of the training before each, and the cost of these and stage 2
    in ``trainings`` like stage 1."""

    additions: int
    rounds: int
    trainings: float


class Pool(NamedTuple):
    """What stage 1 says of each sample [n]: its class in the cover, whether that class keeps its share, the error of
    its worker's model, whether a model prefers another label, and whether it seems wrong or has no weight."""

    classes_n: np.ndarray
    is_rare_n: np.ndarray
    errors_n: np.ndarray
    is_doubted_n: np.ndarray
    is_rejected_n: np.ndarray


def keep_grown(request: Request) -> Tensor:
    """Return the ids of the samples to keep."""
    stage1 = request.stage1
    ranks_n = cover.rank_samples(stage1, request.scores_n)
    return grow_samples(stage1, ranks_n, request.share, lambda: describe_pool(stage1))


def count_trainings(stage1: Stage1) -> float:
    """Return what a share costs at most, in trainings like stage 1."""
    return plan_growth(stage1).trainings


def plan_growth(stage1: Stage1) -> GrowthPlan:
    """Return the most and longest short trainings that the budget allows. A training of a single round, or one without
    steps (ridge), cannot be shortened, so it gets fewer additions."""
    protocol = load_protocol(stage1.job.config)
    rounds = stage1.run.rounds
    steps_so_far = list(accumulate(int(protocol.plan(stage1.job, r).steps_N.sum()) for r in range(rounds)))
    all_steps = steps_so_far[-1]
    if all_steps == 0:
        return GrowthPlan(SHORT_TRAININGS, rounds, SHORT_TRAININGS + 1.0)
    budget = SHORT_TRAININGS * all_steps
    short_rounds = max(1, sum(MOST_ADDITIONS * steps <= budget for steps in steps_so_far))
    short_steps = max(1, steps_so_far[short_rounds - 1])
    additions = min(MOST_ADDITIONS, budget // short_steps)
    return GrowthPlan(additions, short_rounds, round(1 + additions * short_steps / all_steps, 2))


def grow_samples(stage1: Stage1, ranks_n: Tensor, ratio: float, describe_pool: Callable[[], Pool]) -> Tensor:
    """Return the ids of the samples to keep, ascending. ``ranks_n``: the order of the cover, highest first.
    ``describe_pool`` is called only where additions remain to be made."""
    plan = plan_growth(stage1)
    path = locate_growth(stage1, ranks_n, ratio)
    is_stored = not load_record(stage1, is_pruning=True).failure
    is_kept_n, done = read_growth(path) if is_stored else (None, 0)
    if is_kept_n is not None and done == plan.additions:
        return torch.from_numpy(np.flatnonzero(is_kept_n))

    pool = describe_pool()
    orders = [order_shard(shard.numpy(), ranks_n.numpy()) for shard in stage1.job.shards]
    if is_kept_n is None:
        is_kept_n = np.zeros(len(ranks_n), bool)
        for order_k in orders:
            is_kept_n[choose_start(order_k, pool, ratio)] = True
        if not stage1.config.quiet:
            say(f"growing the kept samples from {is_kept_n.sum():,} of a cover, in {plan.additions} additions")
    else:
        say(f"the kept samples continue to grow after addition {done} of {plan.additions}")

    total, initial = plan.additions * plan.rounds, done * plan.rounds
    with bar(total, "growing the kept samples", "round", stage1.config.quiet, initial) as ticks:
        for addition in range(done, plan.additions):
            ticks.set_postfix_str(f"addition {addition + 1} of {plan.additions}, {is_kept_n.sum():,} samples")
            kept_N = [int(is_kept_n[order_k].sum()) for order_k in orders]
            missing_N = np.subtract(count_kept_by_worker(stage1, ratio), kept_N).clip(min=0)
            counts_N = [math.ceil(missing / (plan.additions - addition)) for missing in missing_N]
            if any(counts_N):
                trained_ids = add_second_samples(stage1.job, torch.from_numpy(np.flatnonzero(is_kept_n)), ranks_n)
                rows_ND = train_briefly(stage1, trained_ids.numpy(), plan.rounds, ticks.update)
                is_kept_n[find_additions(stage1, rows_ND, pool, orders, is_kept_n, counts_N, ratio)] = True
            else:
                ticks.update(plan.rounds)
            if is_stored:
                write_growth(path, is_kept_n, addition + 1)
    return torch.from_numpy(np.flatnonzero(is_kept_n))


def describe_pool(stage1: Stage1) -> Pool:
    """Return what a growth needs to know from stage 1 about the samples that it may add."""
    job, task = stage1.job, stage1.job.dataset.task
    is_rejected_n = load_record(stage1, is_pruning=True).is_wrong_n | (job.sample_weights_n.numpy() == 0)
    classes_n, quota_C, _ = group_samples(stage1, ~is_rejected_n)
    errors_n = np.zeros(len(classes_n))
    is_doubted_n = find_contradicted(stage1)
    for shard, (_, outputs_kC) in zip(job.shards, stage1.run.embed_shards(), strict=True):
        ids_k = shard.numpy()
        errors_n[ids_k] = measure_errors(stage1, outputs_kC, shard)
        if task.one_class:
            is_doubted_n[ids_k] |= (outputs_kC.argmax(1) != job.dataset.targets_n[shard]).numpy()
        elif task.kind == "regression":
            is_doubted_n[ids_k] |= cover.delay_outliers(errors_n[ids_k]) > 0
    return Pool(classes_n, quota_C[classes_n] == 1, errors_n, is_doubted_n, is_rejected_n)


def order_shard(shard_k: np.ndarray, ranks_n: np.ndarray) -> np.ndarray:
    """Return the ids [k] of a worker's samples in the order of its cover."""
    return shard_k[np.lexsort((shard_k, -ranks_n[shard_k]))]


def choose_start(order_k: np.ndarray, pool: Pool, ratio: float) -> np.ndarray:
    """Return the ids that a worker begins with: the first of its cover, and from it the whole share of rare classes."""
    cover = order_k[: round(ratio * len(order_k))]
    parts = [cover[: max(FEWEST_AT_START, round(START * len(cover)))]]
    rare_classes, sizes = np.unique(pool.classes_n[order_k[pool.is_rare_n[order_k]]], return_counts=True)
    for label, size in zip(rare_classes, sizes, strict=True):
        parts.append(cover[pool.classes_n[cover] == label][: math.ceil(ratio * size)])
    return np.concatenate(parts)


def train_briefly(stage1: Stage1, kept_ids: np.ndarray, rounds: int, progress: Progress) -> Tensor:
    """Train on these samples in memory, with the schedule of stage 1 compressed to so many rounds. Return the models
    [N, D] of the workers."""
    config = stage1.job.config
    scale = count_epochs(stage1.job, load_protocol(config), rounds) / stage1.run.epochs
    short_config = dataclasses.replace(
        stage1.config,
        epochs=config.epochs * scale,
        milestones=tuple(epoch * scale for epoch in config.milestones),
        warmup_step=math.ceil(config.warmup_step * scale),
        restarts=(),
        max_rounds=rounds,
    )
    job = dataclasses.replace(stage1, config=short_config).job_on(torch.from_numpy(kept_ids))
    job.decisions.clear()  # like stage 2, it makes its own: the penalty of ridge, say
    fleet = job.make_fleet(job.sample_weights_n[None])
    protocol = load_protocol(job.config)
    protocol.start(fleet, job)
    for _ in islice(protocol.run(fleet, job), rounds):
        progress(1)
    return fleet.rows_RD


def find_additions(
    stage1: Stage1,
    rows_ND: Tensor,
    pool: Pool,
    orders: list[np.ndarray],
    is_kept_n: np.ndarray,
    counts_N: list[int],
    ratio: float,
) -> np.ndarray:
    """Return the ids of the samples that the workers add. Each asks its own model about its own samples."""
    additions = []
    embedded = stage1.run.embed_shards(rows_ND)
    for shard, (features_kF, outputs_kC), order_k, count in zip(
        stage1.job.shards, embedded, orders, counts_N, strict=True
    ):
        errors_k = measure_errors(stage1, outputs_kC, shard)
        candidates = list_candidates(order_k, pool, is_kept_n, ratio)
        if not (np.isfinite(errors_k).all() and features_kF.isfinite().all()):
            say_once("a short training diverged, so the cover chose its addition: lower --lr")
            additions.append(candidates[:count])
        elif count > 0:
            sorter_k = np.argsort(shard.numpy())
            places = sorter_k[np.searchsorted(shard.numpy(), candidates, sorter=sorter_k)]
            gains = measure_gains(errors_k[places], pool.errors_n[candidates])
            gains[pool.is_rejected_n[candidates]] = 0  # only to fill a share that is larger than all the rest
            chosen = choose_additions(features_kF.numpy()[places], pool.classes_n[candidates], gains, count)
            additions.append(candidates[chosen])
    return np.concatenate(additions)


def list_candidates(order_k: np.ndarray, pool: Pool, is_kept_n: np.ndarray, ratio: float) -> np.ndarray:
    """Return the ids that a worker may add, in the order of its cover. Wrong labels have the largest errors of all,
    so a sample in doubt is a candidate only if the cover would keep it too."""
    is_covered_k = np.arange(len(order_k)) < round(ratio * len(order_k))
    is_trusted_k = ~pool.is_doubted_n[order_k] & ~pool.is_rejected_n[order_k]
    return order_k[(is_covered_k | is_trusted_k) & ~is_kept_n[order_k]]


def measure_errors(stage1: Stage1, outputs_kC: Tensor, ids_k: Tensor) -> np.ndarray:
    """Return the size [k] of a model's error on each sample: the norm of the loss's gradient at the outputs."""
    dataset = stage1.job.dataset
    targets_k = dataset.task.encoded(dataset.targets_n[ids_k])
    return dataset.task.residuals(outputs_kC, targets_k).norm(dim=1).numpy()


def locate_growth(stage1: Stage1, ranks_n: Tensor, ratio: float) -> Path:
    """Return the file of a growth, which is named after all that it depends on."""
    digest = digest_json([stage1.final_state, digest_tensors({"ranks": ranks_n}), ratio])
    return RunFolder(stage1.folder).influence_path / f"growth-{digest[:12]}{name_judge_suffix(stage1)}.safetensors"


def read_growth(path: Path) -> tuple[np.ndarray | None, int]:
    """Return which samples [n] are kept, and after how many additions; None and 0 of a missing or damaged file."""
    with contextlib.suppress(OSError, ValueError, KeyError):
        tensors = read_tensors(path)
        return tensors["is_kept"].numpy().copy(), int(tensors["additions"])
    return None, 0


def write_growth(path: Path, is_kept_n: np.ndarray, additions: int) -> None:
    """Store which samples [n] are kept after so many additions."""
    write_tensors(path, {"is_kept": torch.from_numpy(is_kept_n), "additions": torch.tensor([additions])})
