"""The truth about workers: train again without the data of each, and see what the others lose.

A worker that is left out still averages with its neighbours. Its samples get the weight 0, so all batches stay the
same. Their inputs still reach the statistics of BatchNorm.

    results/<run_name>/without_workers-*.json    each worker's validation loss after each retraining

Legend: N workers, M of them that are left out in turn, n samples.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.scoring.retrain import StoredResults, choose_fleet_size, mask_samples, measure_worker_losses
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.process.progress import bar
from decentralized.utils.random import permutations
from decentralized.utils.statistics import spearman
from decentralized.workers.evaluation import evaluate_rows


def audit_workers(stage1: Stage1, scores: Mapping[str, Tensor]) -> dict[str, Any] | None:
    """Compare each method's sums of scores [n] with the truth. Of more workers than ``--audit_groups``, so many are
    drawn. Return None for a single worker."""
    config, shards = stage1.config, stage1.job.shards
    if len(shards) == 1:
        return None
    order_N = permutations(torch.tensor([len(shards)]), config.audit_seed, "audited workers")[0]
    workers = sorted(order_N[: config.audit_groups].tolist())
    changes_MN = measure_removals(stage1, workers)
    actual_M = average_over_others(changes_MN, workers)
    ranked_M = np.where(np.isnan(actual_M), np.inf, actual_M)  # diverged: the worst that a removal can do
    sums = {method: [float(scores_n[shards[j]].sum()) for j in workers] for method, scores_n in scores.items()}
    owners = RunFolder(stage1.run_dir).read_setup()["owners"]
    return {
        "left_out": workers,
        "names": [f"{j} {owners[j]}" if owners else str(j) for j in workers],
        "changes": changes_MN.tolist(),
        "actual": actual_M.tolist(),
        "predicted": sums,
        "correlations": {method: spearman(np.array(sums_M), ranked_M) for method, sums_M in sums.items()},
    }


def measure_removals(stage1: Stage1, workers: Sequence[int]) -> np.ndarray:
    """Return by how much each worker's validation loss rises without the data of each of these workers [M, N]."""
    config, job, rounds = stage1.config, stage1.job, stage1.run.rounds
    N = len(job.shards)
    losses = StoredResults(stage1, "without_workers", {"rounds": rounds})
    numbers_MN = N * torch.tensor(workers)[:, None] + torch.arange(N)  # of the stored losses
    parts = numbers_MN.split(choose_fleet_size(job, len(workers), config.memory_gb * 1e9))
    fleets = losses.list_missing([part.flatten().tolist() for part in parts])

    def list_removed(numbers: list[int]) -> list[list[int]]:
        return [job.shards[number // N].tolist() for number in numbers[::N]]

    def describe_work(numbers: list[int]) -> dict[str, Any]:
        return {"rounds": rounds, "target": "nodes", "is_by_worker": True, "removed": list_removed(numbers)}

    with bar(len(fleets) * rounds, "audit: retraining without each worker", "round", config.quiet) as ticks:

        def retrain_here(numbers: list[int]) -> list[float]:
            masks_Mn = mask_samples(job.sample_weights_n, list_removed(numbers))
            return measure_worker_losses(job, rounds, masks_Mn, ticks.update).tolist()

        losses.compute("retrainings", fleets, describe_work, retrain_here, lambda _: ticks.update(rounds))
    without_MN = np.array([[losses.values[number] for number in numbers] for numbers in numbers_MN.tolist()])
    full_N = evaluate_rows(job.engine, stage1.run.final(), job.samples, job.val_ids)["loss"]
    return without_MN - full_N.cpu().numpy()


def average_over_others(changes_MN: np.ndarray, workers: Sequence[int]) -> np.ndarray:
    """Return the mean change [M] of all workers but the one that was left out."""
    return np.array([np.delete(changes_N, j).mean() for j, changes_N in zip(workers, changes_MN, strict=True)])
