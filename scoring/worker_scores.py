"""Score the workers of a simulated run by IF, for the verdict of attribution/worker_harm.py.

A worker enters through the sum of its samples' gradients. So each validation sample can be a fold of its own, and all
of it costs about as much as the IF scores.

Legend: N workers, m training samples, k of one worker, B of a batch, v validation samples, j of them that judge that
worker, A inputs of the last layer with its bias, C outputs.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import torch
from torch import Tensor, nn

from decentralized.attribution import if_variants
from decentralized.attribution.disputes import Dispute, find_disputes
from decentralized.attribution.lazy_rows import BATCH_SIZE
from decentralized.attribution.trajectory import LastLayer
from decentralized.attribution.worker_harm import (
    WorkerSums,
    WorkerVerdict,
    find_judged_classes,
    judge_workers,
    sum_influences,
)
from decentralized.networks import head
from decentralized.scoring.held_out_rows import find_judges, has_owned_validation
from decentralized.scoring.shard_weights import weigh_shards
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.worker_sentences import GUESSING, IMPOSSIBLE, ONLY_DATA
from decentralized.training.core.attack_advice import advise_against_attack
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.utils.errors import UsageError
from decentralized.utils.influence import load_curvature
from decentralized.utils.process.progress import bar

FEWEST_VALIDATION_SAMPLES = 25  # which a team needs too
HUBER_LIMIT = 2  # medians of the absolute residuals, which for normal ones is the usual 1.345 standard deviations
LARGEST_CURVATURE = 2**25  # floats; a pruning by another method must not wait minutes for IF


def judge_run(stage1: Stage1) -> WorkerVerdict:
    """Return the verdict on the workers. Raise :class:`UsageError` with the reason why there can be none."""
    if stage1.job.byzantine is not None:
        raise UsageError(f"the run had Byzantine workers, and {advise_on_messages(stage1.job)}")
    check_scorable(stage1)
    if not load_protocol(stage1.config).has_consensus(stage1.job):
        raise UsageError("the workers do not average their models")
    if stage1.summary.get("is_guessing"):
        raise UsageError(GUESSING)
    v = len(stage1.run.val_ids)
    if v < FEWEST_VALIDATION_SAMPLES:
        raise UsageError(f"it needs {FEWEST_VALIDATION_SAMPLES} validation samples, and there are {v}")
    judges_N = np.array([int(find_judges(stage1.job, shard).sum()) for shard in stage1.job.shards])
    if judges_N.min() < FEWEST_VALIDATION_SAMPLES:
        raise UsageError(
            f"it needs {FEWEST_VALIDATION_SAMPLES} validation samples outside any one owner, and there are "
            f"{judges_N.min()}; raise --val_fraction"
        )
    sizes = stage1.run.shard_sizes_N.tolist()
    verdict = judge_workers(sum_by_worker(stage1, "consensus"), sizes, G=judges_N)
    job = stage1.job
    if job.dataset.task.one_class and not job.config.loss and not verdict.is_possible(job.objective):
        raise UsageError(f"{IMPOSSIBLE}; {advise_on_messages(job)}")
    if job.dataset.task.one_class and has_owned_validation(job):
        verdict = verdict.add_disputes(look_for_disputes(stage1, verdict.is_harmful_N))
    return verdict.weigh(weigh_shards(stage1.config, sizes))


def advise_on_messages(job: Job) -> str:
    """Return what scores cannot see, and what protects this graph against it."""
    remedy = advise_against_attack(job)
    if remedy is None and job.byzantine is not None:
        return f"{ONLY_DATA}; --aggregation {job.config.aggregation} suits this graph"
    return f"{ONLY_DATA}; against bad messages, train with {remedy or '--aggregation median'}"


@torch.no_grad()
def look_for_disputes(stage1: Stage1, is_harmful_N: np.ndarray) -> list[Dispute]:
    """Return the mistakes that owners share. Those that harm by their scores have no say."""
    job, layer = stage1.job, if_variants.read_last_layer(stage1.run, "consensus")
    worker_m = stage1.run.worker_of_n.cpu()[job.train_ids]
    has_say_m = ~torch.from_numpy(is_harmful_N)[worker_m] & (job.sample_weights_n.cpu()[job.train_ids] > 0)
    batches = (layer.train_features[rows_B] for rows_B in torch.arange(len(worker_m)).split(BATCH_SIZE))
    return find_disputes(batches, worker_m.where(has_say_m, -1), job.dataset.targets_n[job.train_ids])


def score_by_receiver(stage1: Stage1) -> np.ndarray:
    """Return the score of worker j's data (row) at the model of worker k (column): [N, N]."""
    check_scorable(stage1)
    columns = []
    with bar(stage1.run.num_workers, "influence between workers", "worker", stage1.config.quiet) as ticks:
        for k in range(stage1.run.num_workers):
            columns.append([sums.score for sums in sum_by_worker(stage1, f"worker:{k}")])
            stage1.run.layer_fits.clear()
            ticks.update(1)
    return np.array(columns).T * weigh_shards(stage1.config, stage1.run.shard_sizes_N.tolist())[:, None]


def check_scorable(stage1: Stage1) -> None:
    """Raise :class:`UsageError` where IF cannot score the workers."""
    job, task = stage1.job, stage1.job.dataset.task
    if len(job.shards) == 1:
        raise UsageError("there is only one worker")
    if not load_protocol(stage1.config).has_steps:
        raise UsageError(f"IF cannot score --protocol {stage1.config.protocol}")
    if task.per_position:
        raise UsageError("IF cannot score a language model")
    layer = head(job.model)
    blocks = 1 if task.one_class else layer.out_features
    if blocks * layer.in_features**2 > LARGEST_CURVATURE:
        raise UsageError("the last layer is too large for a quick answer by IF")


@torch.no_grad()
def sum_by_worker(stage1: Stage1, target: str) -> list[WorkerSums]:
    """Return each worker's sums, at the model that ``target`` names."""
    job = stage1.job
    layer = if_variants.read_last_layer(stage1.run, target)
    if layer.train_features.dim() != 2 or layer.train_residuals.shape != (len(job.train_ids), layer.head.out_features):
        raise UsageError("the last linear layer does not give the outputs of the network")
    solve = load_solver(layer)
    m, device = len(job.train_ids), layer.val_features.device
    inputs_vA = add_bias(layer, layer.val_features)
    residuals_vC = layer.val_residuals.double() / len(inputs_vA)
    common_CA = solve(residuals_vC.T @ inputs_vA)
    weights_m = find_counted(job).to(inputs_vA) / m
    worker_m = stage1.run.worker_of_n[job.train_ids].to(device)
    sums = []
    for worker, shard in enumerate(job.shards):
        # 1. The validation samples that judge this worker.
        inputs_jA, residuals_jC, direction_CA = inputs_vA, residuals_vC, common_CA
        if has_owned_validation(job):
            is_judge_v = find_judges(job, shard).to(device)
            inputs_jA = inputs_vA[is_judge_v]
            residuals_jC = layer.val_residuals[is_judge_v].double() / len(inputs_jA)
            if job.dataset.task.kind == "regression" and len(inputs_jA):
                residuals_jC = clip_residuals(residuals_jC)
            direction_CA = solve(residuals_jC.T @ inputs_jA)

        # 2. The scores of its own samples, and the sum of their gradients.
        gradient_CA = torch.zeros_like(direction_CA)
        scores, misfits = [], []
        for rows_B in (worker_m == worker).nonzero()[:, 0].split(BATCH_SIZE):
            inputs_BA = add_bias(layer, layer.train_features[rows_B])
            residuals_BC = layer.train_residuals[rows_B].double() * weights_m[rows_B, None]
            gradient_CA.addmm_(residuals_BC.T, inputs_BA)
            scores.append((residuals_BC @ direction_CA * inputs_BA).sum(1))
            misfits.append(residuals_BC.abs().sum(1))
        scores_k, misfits_k = torch.cat(scores), torch.cat(misfits)
        if not scores_k.isfinite().all():
            raise UsageError(if_variants.NOT_FINITE)

        # 3. The same score, divided among the judges.
        parts_j = (residuals_jC @ solve(gradient_CA) * inputs_jA).sum(1)
        sums.append(sum_influences(scores_k.cpu().numpy(), parts_j.cpu().numpy(), misfits_k.cpu().numpy()))
    return sums


def clip_residuals(residuals_jC: Tensor) -> Tensor:
    """Return the residuals of Huber's loss, so that a few wrong targets among the judges cannot drown the others."""
    sizes_jC = residuals_jC.abs().masked_fill(residuals_jC == 0, torch.nan)  # an unknown target has no residual
    limit_C = HUBER_LIMIT * sizes_jC.nanmedian(0).values.nan_to_num()
    return residuals_jC.clamp(-limit_C, limit_C)


def load_solver(layer: LastLayer) -> Callable[[Tensor], Tensor]:
    """Return the function that multiplies a gradient [C, A] by the inverse of the damped curvature."""
    if layer.train_curvatures is None:
        return load_curvature(layer).solve
    return if_variants.fit_gauss_newton(layer)


def add_bias(layer: LastLayer, features_mF: Tensor) -> Tensor:
    """Return the inputs [m, A] of a layer in float64."""
    return nn.functional.pad(features_mF.double(), (0, int(layer.head.bias is not None)), value=1.0)


def find_counted(job: Job) -> Tensor:
    """Return which training samples [m] count: those with a weight, of a class that their worker's judges have."""
    is_counted_n = job.sample_weights_n > 0
    if job.dataset.task.one_class:
        labels_n, C = job.dataset.targets_n, job.dataset.task.num_outputs
        labels_v = labels_n[job.val_ids]
        all_C = labels_v.bincount(minlength=C).numpy()
        for shard in job.shards:
            judging_C = labels_v[find_judges(job, shard)].bincount(minlength=C).numpy()
            is_counted_n[shard] &= torch.from_numpy(find_judged_classes(judging_C, all_C))[labels_n[shard]]
    return is_counted_n[job.train_ids]
