"""Train a team again on fewer samples. The split, the scaling, the start and the rounds stay those of stage 1.

Legend: N owners, D floats of a row.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

from torch import Tensor

from decentralized.data.core.batches import Batches
from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.pools import LinkedPool
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.learning.own_rounds import Owner
from decentralized.peers.learning.team_job import TeamJob
from decentralized.training.core.run_identity import identify_run
from decentralized.training.trainer import Trainer
from decentralized.utils.config.conditions import WITHOUT_SERVER
from decentralized.utils.stored.checked_json import Positive


@dataclass(frozen=True)
class Kept:
    """Say how many samples an owner keeps. All owners' weights depend on it."""

    samples: Positive


def share_kept_counts(count: int, pool: LinkedPool) -> list[int]:
    """Return how many samples each owner keeps [N]."""
    return [record.samples for record in pool.share([Kept(count)]).values()]


def prune_job(job: TeamJob, kept_ids: Tensor, counts_N: Sequence[int], is_auto: bool) -> TeamJob:
    """Return the job on these own samples. The placeholders for the other owners' shards are only shortened."""
    [share] = job.shares
    shards = [shard[:count] for shard, count in zip(job.shards, counts_N, strict=True)]
    shards[share.owner] = kept_ids
    config = dataclasses.replace(job.config, log=(), tensorboard=False)
    if is_auto and WITHOUT_SERVER.counts(config):  # owners lose different shares, and count by what they keep
        config = dataclasses.replace(config, worker_weights="samples")
    weight_digests = (job.identity.get(name) for name in ("frozen", "published"))
    return dataclasses.replace(
        job,
        config=config,
        identity=identify_run(config, job.dataset.fingerprint, shards, *weight_digests),
        train_ids=kept_ids,
        shards=shards,
        shares=[dataclasses.replace(share, train_ids=kept_ids)],
        batches=Batches(shards, config.batch_size, job.batches.seed),
        decisions={},
        _kept={},
    )


def train_pruned(job: TeamJob, pool: LinkedPool, phase: int, folder: Path, notes: dict[str, Any]) -> Tensor:
    """Make the remaining rounds in this phase of the journal, and return the team's model [1, D]."""
    fleet = cast(PeerFleet, job.make_fleet())
    fleet.may_skip = False  # a skipped round would count for or against the pruning
    trainer = Trainer(job, folder, notes=notes, participants=Owner(fleet, pool, is_scored=False), is_finished=False)
    trainer.model_rounds = []  # no label check follows
    with pool.post.move_phases({TRAIN: phase}), trainer.open():
        trainer.run()
        fleet.enter_round(trainer.rounds)  # the final models follow the last round
        return trainer.model()
