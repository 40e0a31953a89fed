"""Plan a stage 2 and its controls from a job. A simulation (placed_plan.py) and a team both carry out this plan.

The controls show what else than the choice of samples could explain a result. Each has the start, the length, the
schedule, the network and the workers' weights of its stage 2, and differs only in its data:

- The random control keeps as many samples, drawn at random, and follows --distill. For a given share, the draw has the
  same --prune_scope. Under --train_ratio auto and --wrong_labels drop, it is from all samples alike. If each worker
  kept as many as in stage 2, the control would profit from the method's finding of which workers have bad data.
- The control on all samples keeps all that stage 1 had, with their labels, and ignores --distill. It exists only if
  stage 2 has its own start, network or length. Otherwise stage 1 is compared as it is.

A continued pruning that removes nothing has neither, since both would repeat it.

Legend: n samples of the data set.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import torch
from torch import Tensor

from decentralized.pruning.rules.triage import FEWEST_OF_WORKER
from decentralized.pruning.stage2.stage2_course import Basis, Course, plan_course
from decentralized.pruning.stage2.stage2_record import NewLabels, Origin, Stage2
from decentralized.training.core.prepared_job import Job
from decentralized.utils.config.conditions import WITHOUT_SERVER
from decentralized.utils.random import uniform
from decentralized.utils.registry import Share


@dataclass(frozen=True)
class Training:
    """Hold all that tells a second training from stage 1."""

    data: Stage2  # its samples and labels, and what has chosen them
    course: Course  # its start, length and schedule
    worker_weights: str


class ControlPlans(NamedTuple):
    """Hold the controls of a stage 2; None where there is none."""

    random: Training | None = None
    all_samples: Training | None = None


def plan_stage2(basis: Basis, data: Stage2, is_uneven: bool) -> Training:
    """Return the training on these data. ``is_uneven``: workers lose different shares, and count by what they keep."""
    config = basis.job.config
    is_weighted = is_uneven and WITHOUT_SERVER.counts(config)  # a server weights them anyway
    return Training(data, plan_course(basis), "samples" if is_weighted else config.worker_weights)


def plan_corrected_data(job: Job, new_labels: NewLabels) -> Stage2:
    """Return the data of a stage 2 that only corrects labels. What stage 1 has left out stays out."""
    return Stage2(Origin("relabel", 1.0, "relabel"), job.train_ids if job.config.keep_samples else None, new_labels)


def can_stage1_stand_in(basis: Basis, origin: Origin) -> bool:
    """Return whether a stage 2 is needless if it finds nothing to remove or to correct."""
    if origin.cleaning:
        has_further_epochs = basis.is_continued and basis.stage2_epochs is not None
        return not has_further_epochs
    if basis.is_continued:
        return basis.stage2_epochs is None
    return not basis.has_other_network and basis.stage2_epochs in (None, basis.trained_epochs)


# ---- the controls ----------------------------------------------------------------------------------------------------


def plan_controls(
    basis: Basis, stage2: Training, draw_share: Callable[[Share], Tensor], may_repeat: bool = False
) -> ControlPlans:
    """Return the controls. ``draw_share`` returns the ids that the method ``random`` keeps. ``may_repeat``: they are
    wanted even if stage 2 keeps all samples with their labels."""
    job, data = basis.job, stage2.data
    has_all_samples = data.kept_ids is not None and len(data.kept_ids) == len(job.train_ids)
    is_own_control = stage2.course.is_continued and has_all_samples and data.new_labels is None
    if is_own_control and not may_repeat:
        return ControlPlans()
    drawn = draw_random_data(job, data, draw_share) if basis.has_controls else None
    all_samples = None if data.origin.method == "noprune" else plan_full_control(basis, stage2)
    return ControlPlans(replace(stage2, data=drawn) if drawn else None, all_samples)


def plan_full_control(basis: Basis, stage2: Training) -> Training | None:
    """Return the control on all samples; None where stage 1 is that training, or no control is wanted."""
    if not basis.has_controls or not basis.has_own_course:
        return None
    return replace(stage2, data=Stage2(Origin("noprune", 1.0), basis.job.train_ids))


def is_removing(origin: Origin) -> bool:
    """Return whether a stage 2 may remove samples by some evidence, and so needs a random control."""
    return (origin.method == "drop" or origin.share != 1) and origin.method not in ("random", "noprune", "relabel")


def draw_random_data(job: Job, data: Stage2, draw_share: Callable[[Share], Tensor]) -> Stage2 | None:
    """Return the data of the random control; None where stage 2 keeps all samples, or is random itself."""
    origin, kept_ids = data.origin, data.kept_ids
    if kept_ids is None or not is_removing(origin):
        return None
    if not origin.cleaning:  # the method random keeps the same share, and serves all other methods
        return Stage2(Origin("random", origin.share), draw_share(origin.share))
    if len(kept_ids) == len(job.train_ids):
        return None
    drawn_ids = draw_as_many(job, kept_ids, draw_numbers(job))
    return Stage2(Origin("random", origin.share, f"{origin.cleaning}_random"), drawn_ids)


def draw_numbers(job: Job) -> Tensor:
    """Return a random number for each id up to that of the last training sample."""
    return uniform(job.config.seed, "control", torch.arange(int(job.train_ids.max()) + 1))


def draw_as_many(job: Job, kept_ids: Tensor, random_n: Tensor) -> Tensor:
    """Return as many training samples as ``kept_ids``, by the highest random numbers. No worker is emptied."""
    random_n = random_n.clone()
    for shard in job.shards:
        random_n[shard[random_n[shard].argsort(descending=True, stable=True)[:FEWEST_OF_WORKER]]] = torch.inf
    ids = job.train_ids
    return ids[random_n[ids].argsort(descending=True, stable=True)[: len(kept_ids)]].sort().values


def match_counts(shards: Sequence[Tensor], kept_ids: Tensor, random_n: Tensor) -> Tensor:
    """Return as many ids of each shard as ``kept_ids`` has of it: those with the highest random numbers."""
    drawn = []
    for shard in shards:
        count = int(torch.isin(shard, kept_ids).sum())
        drawn.append(shard[random_n[shard].argsort(descending=True, stable=True)[:count]])
    return torch.cat(drawn).sort().values
