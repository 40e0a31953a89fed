"""Retraining with samples switched off: the ground truth of influence.

Removal is a weight mask, so M retrainings are one fleet of M x N workers with a block-diagonal mixing matrix. Many
retrainings are several fleets, one after the other or elsewhere (``--cluster``), with the same results. Each result is
stored as soon as its fleet has finished.

Legend: M masks or groups, g samples of a group, N workers, n samples, R rows.
"""

from __future__ import annotations

import contextlib
import dataclasses
import math
from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch import Tensor

from decentralized.attribution.method import weigh_workers
from decentralized.scoring.held_out_rows import find_judges, has_owned_validation
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.run_files import read_record, write_json
from decentralized.training.core.data_split import split_data
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build_on_split
from decentralized.utils.config.pruning_flags import check_target
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import Progress, bar, ignored
from decentralized.utils.random import derive_seed, permutations
from decentralized.workers.evaluation import evaluate_rows
from decentralized.workers.optimizers import state_size
from decentralized.workers.worker_vision import Fleet


def retrain(job: Job, rounds: int, weights_Mn: Tensor, target: str, progress: Progress = ignored) -> Tensor:
    """Train for ``rounds`` rounds with each row of sample weights, and return the validation objective [M]."""
    return compute_objective(job, train_replicas(job, rounds, weights_Mn, progress), target)


def train_replicas(job: Job, rounds: int, weights_Mn: Tensor, progress: Progress = ignored) -> Fleet:
    """Train for ``rounds`` rounds with each row of sample weights, and return the fleet of M replicas."""
    fleet = job.make_fleet(weights_Mn)
    for event in load_protocol(job.config).run(fleet, job):
        progress(1)
        if event.done == rounds:
            break
    return fleet


def measure_worker_losses(
    job: Job, rounds: int, removed: Sequence[Sequence[int]], progress: Progress = ignored
) -> Tensor:
    """Train without each group of samples, and return the validation loss [R] of every worker of every replica."""
    fleet = train_replicas(job, rounds, mask_samples(job.sample_weights_n, removed), progress)
    if not has_owned_validation(job):
        return fleet.evaluate(job.samples, job.val_ids)["loss"].cpu()
    replicas = zip(fleet.rows_RD.split(fleet.num_workers), removed, strict=True)
    return torch.cat([measure_judged_losses(job, rows_ND, torch.tensor(ids).long()) for rows_ND, ids in replicas])


def measure_judged_losses(job: Job, rows_ND: Tensor, train_ids: Tensor) -> Tensor:
    """Return each model's loss [N] on the validation samples that may judge the owners of these training samples."""
    val_ids = job.val_ids[find_judges(job, train_ids)]
    if len(val_ids) == 0:
        return torch.full((len(rows_ND),), math.nan, dtype=torch.float64)
    return evaluate_rows(job.engine, rows_ND, job.samples, val_ids)["loss"].cpu()


def reseed_job(job: Job, repeat: int, kept_ids: Tensor | None = None) -> Job:
    """Build the run with other initial weights, batches and augmentations, which the number ``repeat`` draws. Its
    shards and its graph stay. ``kept_ids``: train only on these samples."""
    config = dataclasses.replace(job.config, quiet=True, config=None)
    seed = derive_seed(config.seed, "repeat", repeat) % 2**31
    other = build_on_split(dataclasses.replace(config, seed=seed), split_data(config), job.execution, kept_ids)
    return dataclasses.replace(other, topology=job.topology, objective=job.objective, decisions=dict(job.decisions))


def compute_objective(job: Job, fleet: Fleet, target: str, val_ids: Tensor | None = None) -> Tensor:
    """Return the validation objective F of each replica [M] (see ``attribution.method``), on the validation
    samples with the ids ``val_ids`` (default: all)."""
    ids = job.val_ids if val_ids is None else val_ids
    if target == "consensus":
        return fleet.evaluate(job.objective_samples, ids, fleet.consensus())["loss"].cpu()
    if target.startswith("worker:"):
        rows = fleet.rows_RD[int(target[7:]) :: fleet.num_workers]
        return fleet.evaluate(job.objective_samples, ids, rows)["loss"].cpu()
    loss_R = fleet.evaluate(job.objective_samples, ids)["loss"]
    return loss_R.cpu().view(fleet.replicas, -1) @ weigh_workers(fleet.num_workers, target)


def mask_samples(weights_n: Tensor, removed: Sequence[Sequence[int]]) -> Tensor:
    """Return the sample weights of a run [M, n], in each row without the ``removed`` samples."""
    masks_Mn = weights_n.repeat(len(removed), 1)
    for mask_n, ids in zip(masks_Mn, removed, strict=True):
        mask_n[torch.tensor(ids, dtype=torch.int64)] = 0.0
    return masks_Mn


def draw_groups(stage1: Stage1) -> Tensor:
    """Draw the groups [M, g] that an audit removes. Each depends on its number alone, not on how many there are."""
    config, train_ids = stage1.config, stage1.job.train_ids
    count, size = config.audit_groups, max(1, round(config.audit_fraction * len(train_ids)))
    number_M1 = torch.arange(count)[:, None]
    order_Mn = permutations(torch.full((count,), len(train_ids)), config.audit_seed, "audit", number_M1)
    return train_ids[order_Mn[:, :size]]


# ---- how many at once -----------------------------------------------------------------------------------------------


def choose_fleet_size(job: Job, masks: int, memory: float) -> int:
    """Return how many retrainings a fleet holds: as few as keep the engine busy, since a kill costs a fleet, and no
    more than fit into the memory."""
    that_fit = max(1, int(min(memory / count_replica_bytes(job), 1e9)))
    busy = job.engine.busy_rows // job.config.num_workers
    return min(masks, that_fit, max(1, busy))


def count_replica_bytes(job: Job) -> int:
    """Return the bytes that a retraining takes: rows, their twin for gossip, optimizers' state, what the protocol
    keeps, gradients and activations (and where many workers train at once copies, as some of them may wait)."""
    layout, training = job.engine.layout, 3 if job.engine.batched else 1
    further = load_protocol(job.config).further_rows * layout.P
    floats = (2 + training) * layout.D + state_size(job.optimizer, layout) + further
    return job.config.num_workers * floats * job.samples.dtype.itemsize


# ---- results that are stored, and computed here or elsewhere --------------------------------------------------------


class StoredResults:
    """Results by number, in <name>-<digest>.json beside stage 1, with the settings that they depend on: the run, its
    execution and those given."""

    def __init__(self, stage1: Stage1, name: str, settings: dict[str, Any]):
        run = {"run": stage1.job.identity["digest"], "execution": stage1.job.execution.to_json()}
        self.settings = {**run, **settings}
        if stage1.config.aggregation != "mean" or stage1.config.byzantine:  # format 18 mixed only the first replica
            self.settings["mixes_all_replicas"] = True
        self.stage1 = stage1
        self.path = stage1.folder / f"{name}-{digest_json(self.settings)[:12]}.json"
        self.values: dict[int, float] = {}
        if self.path.exists():
            with contextlib.suppress(UsageError):  # damaged results are computed again
                self.values = self._read()

    def _read(self) -> dict[int, float]:
        record = read_record(self.path, "settings", "values", "digest")
        try:
            if record["settings"] == self.settings and digest_json(record["values"]) == record["digest"]:
                return {int(i): float(value) for i, value in record["values"].items()}
        except (TypeError, ValueError, AttributeError):
            pass
        raise UsageError(f"{self.path} is damaged")

    def add(self, numbers: list[int], values: Sequence[float]) -> None:
        """Store the results of a fleet."""
        self.values |= dict(zip(numbers, values, strict=True))
        stored = sorted(self.values)
        values_json = dict(zip(map(str, stored), to_json([self.values[i] for i in stored]), strict=True))
        write_json(self.path, {"settings": self.settings, "values": values_json, "digest": digest_json(values_json)})

    def list_missing(self, fleets: Sequence[list[int]]) -> list[list[int]]:
        """Return the fleets with at least one missing result."""
        return [fleet for fleet in fleets if not self.values.keys() >= set(fleet)]

    def compute(
        self,
        kind: str,
        fleets: Sequence[list[int]],
        describe_work: Callable[[list[int]], dict[str, Any]],
        compute_here: Callable[[list[int]], Sequence[float]],
        count_as_done: Callable[[list[int]], object],
    ) -> None:
        """Compute the results of these fleets: elsewhere, where ``--cluster`` says so or results have come back, and
        the others here. A recipe of a ``kind`` and ``describe_work`` asks others for a fleet; ``count_as_done`` is told
        of each that they finished. ``compute_here`` gets the numbers that are missing in a fleet."""
        config = self.stage1.config
        folder = self.stage1.folder / "jobs" / self.path.stem
        if config.cluster or folder.is_dir():
            works = [describe_work(fleet) for fleet in fleets]
            from decentralized.extras.clusters.cluster import compute_elsewhere

            for i, values in compute_elsewhere(config, kind, self.stage1.job, works, folder):
                self.add(fleets[i], [float(value) for value in values])
                count_as_done(fleets[i])
        for fleet in self.list_missing(fleets):
            numbers = [number for number in fleet if number not in self.values]
            self.add(numbers, compute_here(numbers))


def run_retrainings(job: Job, work: dict[str, Any]) -> list[float | str]:
    """Do the ``work`` of a recipe: train for ``rounds`` rounds without each group of ``removed`` samples, and return
    the validation objectives. With ``is_by_worker``, return every worker's validation loss instead."""
    if not is_complete(work, len(job.sample_weights_n), rounds=int, target=str):
        raise UsageError("retrainings are 'rounds', a 'target', and for each the ids of its 'removed' samples.")
    check_target(work["target"], job.config.num_workers)
    job = dataclasses.replace(job, objective=work.get("objective", "loss"))
    if "repeat" in work:
        if type(work["repeat"]) is not int:
            raise UsageError("the 'repeat' of retrainings is a whole number.")
        job = reseed_job(job, work["repeat"])
    with bar(work["rounds"], f"{len(work['removed'])} retrainings", "round", job.config.quiet) as ticks:
        if work.get("is_by_worker"):
            return to_json(measure_worker_losses(job, work["rounds"], work["removed"], ticks.update).tolist())
        masks_Mn = mask_samples(job.sample_weights_n, work["removed"])
        values_M = retrain(job, work["rounds"], masks_Mn, work["target"], ticks.update)
    return to_json(values_M.tolist())


def is_complete(work: dict[str, Any], n: int, **kinds: type) -> bool:
    """Return whether the work of a recipe has all these entries, and as ``removed`` groups of sample ids below n."""
    has_all = all(type(work.get(name)) is kind for name, kind in {**kinds, "removed": list}.items())
    return has_all and all(
        type(ids) is list and all(type(i) is int and 0 <= i < n for i in ids) for ids in work["removed"]
    )


def to_json(values: Sequence[float]) -> list[float | str]:
    """Return the values as JSON has them, which knows no infinity and no NaN."""
    return [value if math.isfinite(value) else str(value) for value in values]
