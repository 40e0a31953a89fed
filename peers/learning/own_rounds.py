"""The rounds of a real owner: from its last checkpoint, with its curve on its own validation samples.

Checkpoints need no coordination. After a restart an owner repeats its local steps with results from its journal, and
nobody else goes back.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.links.messages import Place
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.evaluation_plan import FEWEST_TIMES, plan_evaluations
from decentralized.training.protocols import Round, load_protocol
from decentralized.training.storage import checkpoint, kept_models
from decentralized.training.trainer import SECONDS_BETWEEN_CHECKPOINTS
from decentralized.utils.process.progress import bar
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import MetricsLog
from decentralized.workers.evaluation import evaluate_rows


def count_rounds(job: Job) -> int:
    """Return how many rounds a team makes; ridge has one, its masked sum."""
    protocol = load_protocol(job.config)
    rounds = protocol.rounds(job) if protocol.has_steps else 1
    return min(rounds, job.config.max_rounds or rounds)


def train_rounds(job: Job, fleet: PeerFleet, stage: RunFolder, is_scored: bool) -> float:
    """Bring the fleet to the end of the run, and return the seconds that this has taken so far, waiting included.
    ``is_scored``: the whole journal is kept, and the states that scoring replays from."""
    config, rounds, digest = job.config, count_rounds(job), job.identity["digest"]
    load_protocol(config).start(fleet, job)
    done, seconds, log = 0, 0.0, MetricsLog(stage.metrics_path)
    if (found := checkpoint.latest(stage.checkpoints_path, digest)) is not None:
        checkpoint.restore(fleet, found.tensors)
        done, seconds = found.round, found.state["seconds"]
        fleet.left_out = {int(k): set(left_out) for k, left_out in found.state["left_out"].items()}
    log.cut_after(done if found else -1)
    if not found:
        log.append(measure_own_model(job, fleet, 0, rounds, []))
    every = plan_evaluations(job, rounds, 0, config.eval_every, fewest=FEWEST_TIMES).every
    kept_rounds, losses = kept_models.plan_kept_rounds(job, stage.path, rounds), []
    begun, saved = time.monotonic() - seconds, time.monotonic()
    with bar(rounds, f"{config.protocol}, {config.num_workers} owners", "round", config.quiet, done) as ticks:
        for event in make_rounds(job, fleet, done, rounds):
            done, me, seconds = event.done, fleet.post.me, time.monotonic() - begun
            losses += [event.train_loss_R[me].item()] * bool(event.trained_R[me])
            if done % every == 0 or done == rounds:
                log.append(measure_own_model(job, fleet, done, rounds, losses) | {"lr": event.lr, "seconds": seconds})
                losses = []
            if done in kept_rounds:
                kept_models.write_model(job, stage.path, done, fleet.rows_RD)
            if is_scored and done % checkpoint.snapshot_interval(rounds) == 0 and done < rounds:
                state = checkpoint.Checkpoint(done, checkpoint.snapshot(fleet), {}, digest)
                checkpoint.write(stage.trajectory_path, state, keep=None)
            is_late = time.monotonic() - saved > SECONDS_BETWEEN_CHECKPOINTS
            if done == rounds or (done % config.checkpoint_every == 0 if config.checkpoint_every else is_late):
                save_checkpoint(job, fleet, stage, done, seconds, is_scored)
                saved = time.monotonic()
            ticks.update()
    return seconds


def make_rounds(job: Job, fleet: PeerFleet, first: int, stop: int) -> Iterator[Round]:
    """Yield the rounds of the algorithm, each with a name for its exchanges."""
    events = load_protocol(job.config).run(fleet, job, first)
    for r in range(first, stop):
        fleet.enter_round(r)
        fleet.watch = lambda r=r: fleet.enter_round(r, is_end=True)  # type: ignore[misc]
        yield next(events)


def measure_own_model(job: Job, fleet: PeerFleet, done: int, rounds: int, losses: list[float]) -> dict[str, Any]:
    """Return a line of metrics.jsonl, for the owner's model on its own validation samples."""
    found = {
        name: one.item() for name, one in evaluate_rows(job.engine, fleet.rows_RD, job.samples, job.val_ids).items()
    }
    line: dict[str, Any] = {"round": done, "epoch": job.config.epochs * done / rounds, "lr": 0.0}
    line |= {"seconds": 0.0, "train_loss": sum(losses) / len(losses) if losses else None}
    return line | {f"val_{name}": value for name, value in found.items()}


def save_checkpoint(job: Job, fleet: PeerFleet, stage: RunFolder, done: int, seconds: float, is_scored: bool) -> None:
    """Write a checkpoint. A run that is not scored needs its journal only from the older of its two checkpoints."""
    state = {"seconds": seconds, "left_out": {k: sorted(rounds) for k, rounds in fleet.left_out.items()}}
    found = checkpoint.Checkpoint(done, checkpoint.snapshot(fleet), state, job.identity["digest"])
    checkpoint.write(stage.checkpoints_path, found)
    stored = checkpoint.stored(stage.checkpoints_path)
    if not is_scored and len(stored) > 1:
        fleet.post.journal.delete_before(Place(TRAIN, 2 * checkpoint.round_of(stored[0]), 0))
