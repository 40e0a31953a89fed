"""The truth about workers: train again without the data of each, and see what the others lose.

A worker that is left out still averages with its neighbours. Its samples get the weight 0, so all batches stay the
same. Their inputs still reach the statistics of BatchNorm. An owner's own validation rows do not count for it
(held_out_rows.py).

    results/<run_name>/without_workers-*.json    each worker's validation loss after each retraining

Legend: N workers, M of them that are left out in turn, n samples.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.scoring.held_out_rows import has_owned_validation
from decentralized.scoring.retrain import StoredResults, choose_fleet_size, measure_judged_losses, measure_worker_losses
from decentralized.scoring.stage1 import Stage1
from decentralized.scoring.worker_scores import judge_run
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar
from decentralized.utils.random import permutations
from decentralized.utils.statistics import spearman


def audit_workers(stage1: Stage1, scores: Mapping[str, Tensor]) -> dict[str, Any] | None:
    """Compare each method's sums of scores [n] with the truth. Return None for a single worker."""
    shards = stage1.job.shards
    if len(shards) == 1:
        return None
    workers = choose_audited(stage1)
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


def choose_audited(stage1: Stage1) -> list[int]:
    """Return at most ``--audit_groups`` workers: those that the verdict names, and others at random."""
    config, N = stage1.config, len(stage1.job.shards)
    workers = permutations(torch.tensor([N]), config.audit_seed, "audited workers")[0].tolist()
    if config.audit_groups < N:
        with contextlib.suppress(UsageError):  # there is no verdict
            is_harmful_N = judge_run(stage1).is_harmful_N
            workers.sort(key=lambda k: not is_harmful_N[k])
    return sorted(workers[: config.audit_groups])


def measure_removals(stage1: Stage1, workers: Sequence[int]) -> np.ndarray:
    """Return by how much each worker's validation loss rises without the data of each of these workers [M, N]."""
    config, job, rounds = stage1.config, stage1.job, stage1.run.rounds
    N = len(job.shards)
    settings = {"rounds": rounds, "lacks_own_rows": True} if has_owned_validation(job) else {"rounds": rounds}
    losses = StoredResults(stage1, "without_workers", settings)
    numbers_MN = N * torch.tensor(workers)[:, None] + torch.arange(N)  # of the stored losses
    parts = numbers_MN.split(choose_fleet_size(job, len(workers), config.memory_gb * 1e9))
    fleets = losses.list_missing([part.flatten().tolist() for part in parts])

    def list_removed(numbers: list[int]) -> list[list[int]]:
        return [job.shards[number // N].tolist() for number in numbers[::N]]

    def describe_work(numbers: list[int]) -> dict[str, Any]:
        return {"rounds": rounds, "target": "nodes", "is_by_worker": True, "removed": list_removed(numbers)}

    with bar(len(fleets) * rounds, "audit: retraining without each worker", "round", config.quiet) as ticks:

        def retrain_here(numbers: list[int]) -> list[float]:
            return measure_worker_losses(job, rounds, list_removed(numbers), ticks.update).tolist()

        losses.compute("retrainings", fleets, describe_work, retrain_here, lambda _: ticks.update(rounds))
    without_MN = np.array([[losses.values[number] for number in numbers] for numbers in numbers_MN.tolist()])
    judged = workers if has_owned_validation(job) else workers[:1]  # else all have the same validation samples
    full_MN = torch.stack([measure_judged_losses(job, stage1.run.final(), job.shards[j]) for j in judged])
    return without_MN - full_MN.numpy()


def average_over_others(changes_MN: np.ndarray, workers: Sequence[int]) -> np.ndarray:
    """Return the mean change [M] of all workers but the one that was left out."""
    return np.array([np.delete(changes_N, j).mean() for j, changes_N in zip(workers, changes_MN, strict=True)])
