"""A real owner as the trainer sees it: one worker here, and the others behind its post.

Checkpoints need no coordination. After a restart an owner repeats its local steps with results from its journal, and
no other owner goes back.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.pools import Pool
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.learning.team_ridge import load_team_protocol
from decentralized.peers.links.messages import Place
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.prepared_job import Job
from decentralized.training.participants import Participants
from decentralized.training.protocols import Protocol, Round, load_protocol
from decentralized.training.run_start import announce_mirroring
from decentralized.training.storage import checkpoint
from decentralized.training.storage.same_run import CannotGoOn, check_same_run
from decentralized.utils.errors import UsageError
from decentralized.workers.worker_vision import Fleet


def count_rounds(job: TeamJob) -> int:
    """Return how many rounds a team makes, or the best one once that is known. Ridge has one, its masked sum."""
    if job.best_round is not None:
        return job.best_round
    protocol = load_protocol(job.config)
    rounds = protocol.rounds(job) if protocol.has_steps else 1
    return min(rounds, job.config.max_rounds or rounds)


class Owner(Participants):
    """A real owner. It leads in its own folder, and meets the others only in the exchanges of its fleet and its pool.

    ``is_scored``: the whole journal is kept, because scoring replays it."""

    sees_all_workers = False
    can_finish_round = False  # a neighbour may be silent for any time
    keeps_journal = True

    def __init__(self, fleet: PeerFleet, pool: Pool, is_scored: bool):
        self.fleet = fleet
        self.pool = pool
        self.is_scored = is_scored
        self.me = fleet.post.me

    def load_protocol(self, job: Job) -> Protocol:
        """Return the algorithm as a team carries it out."""
        return load_team_protocol(job, self.pool)

    def check_stored_run(self, run_dir: Path, job: Job) -> None:
        """Compare the data and the settings. An owner cannot replay alone: peers/upgrade.py decides instead."""
        try:
            check_same_run(run_dir, job)
        except CannotGoOn as error:  # whose advice is for runs without a team
            raise UsageError(
                f"the samples or the weights of {run_dir} have changed, or this version reads them differently. Its "
                "results still open. Let all owners finish the run with the version that began it, or make a new team "
                "file with 'next'."
            ) from error

    def make_fleet(self, job: Job) -> Fleet:
        """Return the fleet that has this owner's row."""
        return self.fleet

    def list_shards(self, job: Job) -> list[Tensor]:
        """Return the own shard, and an empty shard for every other owner."""
        return [shard if k == self.me else shard[:0] for k, shard in enumerate(job.shards)]

    def introduce_run(self, job: Job, rounds: int, run_dir: Path) -> None:
        """Print only what the team's agreement has not said."""
        announce_mirroring(job)

    def run_rounds(self, protocol: Protocol, fleet: Fleet, job: Job, first: int) -> Iterator[Round]:
        """Give the exchanges of each round their place, and yield this owner's own loss and costs."""
        events = protocol.run(fleet, job, first)
        if not protocol.has_steps:  # the masked sum of ridge has a place, and counts for one owner
            yield from events
            return
        is_own_N = torch.arange(fleet.num_workers) == self.me
        is_own_N = is_own_N.to(fleet.device)
        for r in range(first, protocol.rounds(job)):
            self.fleet.enter_round(r)
            self.fleet.watch = partial(self.fleet.enter_round, r, is_end=True)
            rows_before = self.fleet.sent_rows
            bytes_before = self.fleet.crossed_bytes
            event = next(events)
            yield dataclasses.replace(
                event,
                trained_R=event.trained_R & is_own_N,
                messages=self.fleet.sent_rows - rows_before,
                sent_bytes=self.fleet.crossed_bytes - bytes_before,
                samples=int(protocol.plan(job, r).steps_N[self.me] * job.batches.sizes_N[self.me]),
            )

    def record_state(self) -> dict[str, Any]:
        """Return the rounds in which each neighbour was left out."""
        return {"left_out": {k: sorted(rounds) for k, rounds in self.fleet.left_out.items()}}

    def restore_state(self, state: dict[str, Any]) -> dict[str, Any]:
        """Take back the rounds in which each neighbour was left out."""
        self.fleet.left_out = {int(k): set(rounds) for k, rounds in state["left_out"].items()}
        return state

    def notice_checkpoint(self, run_dir: Path) -> None:
        """Delete the journal before the older of the two checkpoints, unless scoring needs it."""
        paths = checkpoint.stored(RunFolder(run_dir).checkpoints_path)
        if not self.is_scored and len(paths) > 1:
            post = self.fleet.post
            post.journal.delete_before(Place(post.locate_phase(TRAIN), 2 * checkpoint.round_of(paths[0]), 0))
