"""Carry out the plan of a stage 2 (pruning/stage2/stage2_plan.py) in a team. The split and the scaling stay.

An owner knows of the others' samples only how many they have and keep. So the plan numbers the training samples of all
owners in turn, and takes another owner to keep its first ones. Every owner then draws the same controls.

Legend: N owners, D floats of a row.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import torch
from torch import Tensor

from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.pools import LinkedPool
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.learning.common_round import return_to_best
from decentralized.peers.learning.own_rounds import Owner
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.pruning.own_choice import Selection, list_kept_ids
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.peers.upgrade import check_rounds_go_on
from decentralized.pruning.stage2 import stage2_plan
from decentralized.pruning.stage2.stage2_course import Basis, mix_start
from decentralized.pruning.stage2.stage2_plan import Training
from decentralized.pruning.stage2.stage2_record import NewLabels, Origin, Stage2
from decentralized.storage.checked_json import Positive
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.run_identity import identify_run
from decentralized.training.core.skew import make_batches
from decentralized.training.trainer import Trainer
from decentralized.utils.registry import AUTO, Share


@dataclass(frozen=True)
class Kept:
    """Say how many samples an owner keeps. All owners' weights depend on it."""

    samples: Positive


def share_kept_counts(count: int, pool: LinkedPool) -> list[int]:
    """Return how many samples each owner keeps [N]."""
    return [record.samples for record in pool.share([Kept(count)]).values()]


def plan_trainings(
    job: TeamJob, trained_epochs: float, pruning: Pruning, selection: Selection, kept_N: Sequence[int], corrected: int
) -> list[Training]:
    """Return stage 2 and its controls; none if stage 1 stands for them. ``corrected``: labels of the whole team."""
    me, shards = job.shares[0].owner, number_samples(job)
    numbered = dataclasses.replace(job, shards=shards, train_ids=torch.cat(shards))
    basis = Basis(numbered, trained_epochs, pruning.is_continued, pruning.epochs)
    share: Share = AUTO if pruning.share == AUTO else float(pruning.share)
    origin = Origin(pruning.method, share, cleaning=pruning.method if pruning.is_cleaning else "")
    if list(kept_N) == job.whole_N.tolist() and not corrected and stage2_plan.can_stage1_stand_in(basis, origin):
        return []

    def number_own(ids: Tensor) -> Tensor:
        return shards[me][torch.searchsorted(job.train_ids, ids)]

    kept = [shard[:count] for shard, count in zip(shards, kept_N, strict=True)]
    kept[me] = number_own(list_kept_ids(job, selection))
    kept_ids = torch.cat(kept)
    ids_k, labels_k = torch.tensor([[one.id, one.label] for one in selection.corrected]).long().view(-1, 2).T
    new_labels = NewLabels(number_own(ids_k.contiguous()), labels_k) if corrected else None

    def draw_share(share: Share) -> Tensor:
        random_n = stage2_plan.draw_numbers(numbered)
        if share == AUTO:
            return stage2_plan.draw_as_many(numbered, kept_ids, random_n)
        return stage2_plan.match_counts(shards, kept_ids, random_n)

    is_uneven = share == AUTO and not pruning.is_cleaning
    stage2 = stage2_plan.plan_stage2(basis, Stage2(origin, kept_ids, new_labels), is_uneven)
    return [stage2, *filter(None, stage2_plan.plan_controls(basis, stage2, draw_share))]


def number_samples(job: TeamJob) -> list[Tensor]:
    """Return the numbers of each owner's training samples."""
    return list(torch.arange(int(job.whole_N.sum())).split(job.whole_N.tolist()))


def derive_job(job: TeamJob, training: Training, model_1D: Tensor) -> TeamJob:
    """Return the job of a planned training. ``model_1D``: of stage 1."""
    numbers, me = number_samples(job), job.shares[0].owner
    assert training.data.kept_ids is not None
    is_kept = [torch.isin(of_owner, training.data.kept_ids) for of_owner in numbers]
    settings = {**training.course.settings, "worker_weights": training.worker_weights}
    job_2 = shorten_job(job, job.train_ids[is_kept[me]], [int(marks.sum()) for marks in is_kept], settings)
    if training.course.epochs is not None:
        job_2.restarts = []
    if training.course.is_continued:
        job_2.initial_ND = mix_start(job, model_1D[0])[None].to(job.initial_ND)
    if new_labels := training.data.new_labels:
        ids_k = job.train_ids[new_labels.ids_k - numbers[me][0]]
        targets_n = job.dataset.targets_n.index_put((ids_k,), new_labels.labels_k)
        job_2.dataset = dataclasses.replace(job.dataset, targets_n=targets_n)
        job_2.samples = dataclasses.replace(job.samples, targets_n=targets_n.to(job.samples.targets_n))
    return job_2


def shorten_job(job: TeamJob, kept_ids: Tensor, counts_N: Sequence[int], settings: dict[str, Any]) -> TeamJob:
    """Return the job on these own samples. The placeholders for the other owners' shards are only shortened."""
    [share] = job.shares
    shards = [shard[:count] for shard, count in zip(job.shards, counts_N, strict=True)]
    shards[share.owner] = kept_ids
    config = dataclasses.replace(job.config, log=(), **settings)
    weight_digests = (job.identity.get(name) for name in ("frozen", "published"))
    return dataclasses.replace(
        job,
        config=config,
        identity=identify_run(config, job.dataset.fingerprint, shards, *weight_digests),
        train_ids=kept_ids,
        shards=shards,
        shares=[dataclasses.replace(share, train_ids=kept_ids)],
        batches=make_batches(config, shards, job.batches.seed),
        best_round=None,
        decisions={},
        _kept={},
    )


def train_pruned(job: TeamJob, pool: LinkedPool, phase: int, folder: Path, notes: dict[str, Any]) -> Tensor:
    """Make the remaining rounds in this phase of the journal, and return the team's model [1, D]."""
    check_rounds_go_on(job, RunFolder(folder))
    fleet = cast(PeerFleet, job.make_fleet())
    fleet.may_skip = False  # a skipped round would count for or against the pruning
    trainer = Trainer(job, folder, notes=notes, participants=Owner(fleet, pool, is_scored=False), is_finished=False)
    trainer.model_rounds = []  # no label check follows
    with pool.post.move_phases({TRAIN: phase}), trainer.open():
        trainer.run()
        fleet.enter_round(trainer.rounds)  # the final models follow the last round
        return_to_best(trainer, pool)
        return trainer.model()
