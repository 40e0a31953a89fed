"""Score the workers of a simulated run by IF, for the verdict of attribution/worker_harm.py.

A worker enters through the sum of its samples' gradients. So each validation sample can be a fold of its own, and all
of it costs about as much as the IF scores.

Legend: N workers, m training samples, v validation samples, A inputs of the last layer with its bias, C outputs.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import torch
from torch import Tensor, nn

from decentralized.attribution import if_variants
from decentralized.attribution.trajectory import LastLayer
from decentralized.attribution.worker_harm import WorkerSums, WorkerVerdict, judge_workers, sum_influences
from decentralized.networks import head
from decentralized.scoring.stage1 import Stage1
from decentralized.training.protocols import load_protocol
from decentralized.utils.errors import UsageError
from decentralized.utils.influence import load_curvature
from decentralized.utils.process.progress import bar

FEWEST_VALIDATION_SAMPLES = 25  # which a team needs too
LARGEST_CURVATURE = 2**25  # floats; a pruning by another method must not wait minutes for IF


def judge_run(stage1: Stage1) -> WorkerVerdict:
    """Return the verdict on the workers. Raise :class:`UsageError` with the reason why there can be none."""
    check_scorable(stage1)
    if not load_protocol(stage1.config).has_consensus(stage1.job):
        raise UsageError("the workers do not average their models")
    if stage1.summary.get("is_guessing"):
        raise UsageError("the model is no better than guessing")
    v = len(stage1.run.val_ids)
    if v < FEWEST_VALIDATION_SAMPLES:
        raise UsageError(f"it needs {FEWEST_VALIDATION_SAMPLES} validation samples, and there are {v}")
    return judge_workers(sum_by_worker(stage1, "consensus"), stage1.run.shard_sizes_N.tolist(), G=v)


def score_by_receiver(stage1: Stage1) -> np.ndarray:
    """Return the score of worker j's data (row) at the model of worker k (column): [N, N]."""
    check_scorable(stage1)
    columns = []
    with bar(stage1.run.num_workers, "influence between workers", "worker", stage1.config.quiet) as ticks:
        for k in range(stage1.run.num_workers):
            columns.append([sums.score for sums in sum_by_worker(stage1, f"worker:{k}")])
            stage1.run.layer_fits.clear()
            ticks.update(1)
    return np.array(columns).T


def check_scorable(stage1: Stage1) -> None:
    """Raise :class:`UsageError` where IF cannot score the workers."""
    job, task = stage1.job, stage1.job.dataset.task
    if len(job.shards) == 1:
        raise UsageError("there is only one worker")
    if not load_protocol(stage1.config).has_steps:
        raise UsageError(f"IF cannot score --protocol {stage1.config.protocol}")
    if task.kind == "language":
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
    inputs_mA, inputs_vA = (add_bias(layer, features) for features in (layer.train_features, layer.val_features))
    residuals_mC = layer.train_residuals.double() * find_counted(stage1).to(inputs_mA)[:, None] / len(inputs_mA)
    residuals_vC = layer.val_residuals.double() / len(inputs_vA)

    scores_m = (inputs_mA @ solve(residuals_vC.T @ inputs_vA).T * residuals_mC).sum(1)
    if not scores_m.isfinite().all():
        raise UsageError(if_variants.NOT_FINITE)
    worker_m = stage1.run.worker_of_n[job.train_ids].to(inputs_mA.device)
    sums = []
    for k in range(len(job.shards)):
        is_own_m = worker_m == k
        direction_CA = solve(residuals_mC[is_own_m].T @ inputs_mA[is_own_m])
        parts_v = (inputs_vA @ direction_CA.T * residuals_vC).sum(1)
        sums.append(sum_influences(scores_m[is_own_m].cpu().numpy(), parts_v.cpu().numpy()))
    return sums


def load_solver(layer: LastLayer) -> Callable[[Tensor], Tensor]:
    """Return the function that multiplies a gradient [C, A] by the inverse of the damped curvature."""
    if layer.train_curvatures is None:
        return load_curvature(layer).solve
    return if_variants.fit_gauss_newton(layer)


def add_bias(layer: LastLayer, features_mF: Tensor) -> Tensor:
    """Return the inputs [m, A] of a layer in float64."""
    return nn.functional.pad(features_mF.double(), (0, int(layer.head.bias is not None)), value=1.0)


def find_counted(stage1: Stage1) -> Tensor:
    """Return which training samples [m] count. A class that the validation samples lack could only harm them."""
    job = stage1.job
    is_counted_m = job.sample_weights_n[job.train_ids] > 0
    if job.dataset.task.one_class:
        labels_n = job.dataset.targets_n
        is_counted_m &= torch.isin(labels_n[job.train_ids], labels_n[stage1.run.val_ids])
    return is_counted_m
