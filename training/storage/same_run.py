"""The gate: decide whether a job may continue or score the run in a folder.

Every run needs the data, the settings and the step that it began with. This version may read or train the run of an
older one differently. So before such a run goes on, it is replayed up to its last checkpoint, which the replay must
reach.

    results/<run_name>/stage1/replay.json    says that the replay has agreed, so that it is made only once

Legend: N workers, P trainable floats, D floats a row.
"""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import math
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from decentralized.data.fingerprint import data_differences
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import FORMAT
from decentralized.storage.run_files import read_json, read_result, write_json
from decentralized.storage.upgrade import is_older
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.storage import checkpoint
from decentralized.training.storage.stored_run import (
    check_same_data,
    compare_settings,
    read_run_record,
    read_stored_run,
)
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar, say_once
from decentralized.utils.process.shell_words import quote_word
from decentralized.workers.evaluation import evaluate_rows, evenly_spread
from decentralized.workers.optimizers import Optimizer
from decentralized.workers.parallel import distributed
from decentralized.workers.step_probe import is_same_result, probe_step

# Relative to the norm of a worker's parameters. Among the archived runs, rounding moves a replay by at most 2e-7, and
# other arithmetic by at least 7e-3.
MOST_DRIFT = 1e-4
NUDGE = 1e-6  # of the first weights, in the place of another processor's rounding
BEYOND_ROUNDING = 3  # times what that nudge changes
FIRST_ALIKE = 18  # the last release
MOST_LOSS_CHANGE, TINY_LOSS = 1e-2, 1e-6  # of the stored weights: relative, and absolute


class CannotGoOn(UsageError):
    """This version would not continue or score an older run as its own version did."""


def check_same_run(run_dir: Path, job: Job) -> None:
    """Raise :class:`UsageError` where the run in a folder was made from other data or settings, or by another step.

    The job of an older run takes its stored identity, which its checkpoints and scores name. This version's own digest
    of the same settings may differ, since it leaves out other defaults."""
    job.identity = distributed.run_on_rank_0(lambda: match_identity(run_dir, job))


def match_identity(run_dir: Path, job: Job) -> dict[str, Any]:
    """Return the identity under which the job continues the run in a folder."""
    record = read_run_record(run_dir)
    if not is_older(record):
        check_same_data(run_dir, job.identity)
        check_same_step(run_dir, record, job.optimizer)
        return job.identity
    compare_settings(job.config, run_dir, record)
    if "identity" not in record:
        raise refuse_older_run(run_dir, "it has not recorded its data")
    if difference := find_difference(record["identity"], job.identity):
        reason = f"its files have changed, or this version reads them differently ({difference})"
        raise refuse_older_run(run_dir, reason)
    return {**record["identity"], "files": job.identity["files"]}


def has_other_step(record: Mapping[str, Any], optimizer: Optimizer) -> bool:
    """Return whether the step computes something else than when a run began. False if its record does not tell."""
    stored = record.get("step_probe")
    is_known = isinstance(stored, list) and all(isinstance(number, float) for number in stored)
    return is_known and not is_same_result(record["step_probe"], probe_step(optimizer))


def check_same_step(run_dir: Path, record: Mapping[str, Any], optimizer: Optimizer, script: str = "main.py") -> None:
    """Raise :class:`UsageError` where the step has changed. ``script``: what repeats the run."""
    if not has_other_step(record, optimizer):
        return
    again = f"train it again by python {script} --config {quote_word(RunFolder(run_dir).config_path)} --run_name NEW"
    if "team" in record:
        again = "make a new team file with 'next'"
    raise UsageError(
        f"the training step or its loss has changed since the run {run_dir} was started: undo that change, or {again}."
    )


def find_difference(then: dict[str, Any], now: dict[str, Any]) -> str | None:
    """Return in a few words what differs between the data or the fixed weights of two identities."""
    try:
        if difference := data_differences(then["data"], now["data"]):
            return difference
        if then["shards"] != now["shards"]:
            return "the shards differ"
        is_same = "digest" in then and all(then.get(name) == now.get(name) for name in ("frozen", "published"))
    except (KeyError, TypeError, ValueError):
        return "its record of them is damaged"
    return None if is_same else "the pretrained weights differ"


def check_same_tests(run_dir: Path, job: Job) -> None:
    """Raise :class:`UsageError` where the corrections of an older run gave it other test labels than they do now."""
    record = read_run_record(run_dir)
    if not is_older(record) or job.corrections is None or not job.corrections.skipped_tests:
        return
    if record.get("test_corrections") != job.corrections.digest_tests():
        raise refuse_older_run(run_dir, "a model has corrected the labels that it was tested on")


def check_same_network(run_dir: Path, job: Job) -> None:
    """Raise :class:`UsageError` where this version computes other outputs from the last weights of an older run."""
    check_same_tests(run_dir, job)
    if is_older(read_run_record(run_dir)) and has_other_test_loss(job, run_dir, MOST_LOSS_CHANGE):
        raise refuse_older_run(run_dir, "this version builds its network differently")


def check_same_training(run_dir: Path, job: Job) -> None:
    """Raise :class:`UsageError` unless this version trains the run in a folder as its own version did."""
    check_same_run(run_dir, job)
    check_same_tests(run_dir, job)
    distributed.run_on_rank_0(lambda: check_replay(run_dir, job))


def check_comparable(config: Config, run_dir: Path) -> None:
    """Raise :class:`UsageError` where a new training is to be compared with an older run that is trained otherwise."""
    if distributed.run_on_rank_0(lambda: RunFolder(run_dir).has_run and needs_replay(run_dir)):
        stored = read_stored_run(config, run_dir)
        assert stored is not None
        check_same_training(run_dir, stored.build_job())


def is_trained_alike(record: Mapping[str, Any]) -> bool:
    """Return whether this version trains nearly every run as the version of an upgraded record did."""
    return not is_older(record) or record["format"] >= FIRST_ALIKE


def needs_replay(run_dir: Path) -> bool:
    """Return whether the run in a folder is an older one whose replay has not agreed yet."""
    record = read_run_record(run_dir)
    with contextlib.suppress(UsageError, KeyError):  # there is no verdict, or a damaged one
        verdict = read_json(RunFolder(run_dir).replay_path)
        if (verdict["format"], verdict["run"]) == (FORMAT, record["identity"]["digest"]):
            return False
    return is_older(record)


def check_replay(run_dir: Path, job: Job) -> None:
    """Replay an older run up to its last checkpoint, and store the verdict if it agrees."""
    if not needs_replay(run_dir):
        return
    last = checkpoint.latest(RunFolder(run_dir).checkpoints_path, job.identity["digest"])
    if last is None:  # it begins anew
        return
    if last.tensors["rows"].shape[1] != job.engine.layout.num_floats:
        raise refuse_older_run(run_dir, "this version builds its network differently")
    if not job.config.quiet:
        say_once("a run of an older version is replayed once, to check that this version trains it in the same way")
    if job.config.patience:
        say_once("--patience now counts epochs, so this run may stop at another round than in its own version")
    P = job.engine.layout.P
    replayed_NP = replay_rows(job, last)[:, :P]
    drift = measure_drift(job.engine.layout.from_canonical(last.tensors["rows"])[:, :P], replayed_NP)

    if not drift <= MOST_DRIFT:
        # A long training enlarges rounding, so another processor does not reach the stored state either.
        is_alike = is_trained_alike(read_run_record(run_dir))
        if not (is_alike and drift <= BEYOND_ROUNDING * measure_rounding(job, last, replayed_NP)):
            raise refuse_older_run(run_dir, "this version trains it differently")
        say_once(f"the replay of {run_dir} differs by {100 * drift:.2g} %, which rounding explains: the run goes on")

    with contextlib.suppress(UsageError, OSError):  # a read-only run is replayed each time
        write_json(RunFolder(run_dir).replay_path, {"format": FORMAT, "run": job.identity["digest"], "drift": drift})


def replay_rows(job: Job, last: checkpoint.Checkpoint) -> Tensor:
    """Return the rows [N, D] that this version reaches in the rounds of a checkpoint, on the CPU."""
    job = dataclasses.replace(job, decisions=dict(last.state.get("decisions", {})), _kept={})
    protocol = load_protocol(job.config)
    fleet = job.make_fleet(job.sample_weights_n[None])
    protocol.start(fleet, job)
    with bar(last.round, "replaying", "round", job.config.quiet) as ticks:
        for _ in itertools.islice(protocol.run(fleet, job), last.round):
            ticks.update(1)
    fleet.restack()
    return fleet.rows_RD.cpu()


def measure_rounding(job: Job, last: checkpoint.Checkpoint, replayed_NP: Tensor) -> float:
    """Return how far a replay moves if its first weights are rounded in another way."""
    noise_D = torch.randn(job.initial_ND.shape[1], generator=torch.Generator().manual_seed(0))
    nudged = dataclasses.replace(job, initial_ND=job.initial_ND * (1 + NUDGE * noise_D.to(job.initial_ND)))
    return measure_drift(replayed_NP, replay_rows(nudged, last)[:, : replayed_NP.shape[1]])


def measure_drift(stored_NP: Tensor, replayed_NP: Tensor) -> float:
    """Return the largest distance of a replayed worker from the stored one, relative to the norm of its parameters."""
    distance_N = (replayed_NP - stored_NP).norm(dim=1)
    return float((distance_N / stored_NP.norm(dim=1).clamp(min=1e-12)).max())


def has_other_test_loss(job: Job, stage: Path, tolerance: float) -> bool:
    """Return whether the last weights of the first worker of a finished run have another test loss in a job than they
    had. False where they, or their loss, are not stored."""
    try:
        summary = read_result(stage)
        row_1D = checkpoint.read_round(RunFolder(stage).checkpoints_path, summary["rounds"]).tensors["rows"][:1]
        ids_m = evenly_spread(torch.arange(len(job.test_samples.targets_n)), summary["worker_test_samples"])
        then = float(summary["worker_test_loss"][0])
    except (ValueError, LookupError, TypeError):
        return False
    if row_1D.shape[1] != job.engine.layout.num_floats:
        return True
    row_1D = job.engine.layout.from_canonical(row_1D).to(job.initial_ND.device)
    now = evaluate_rows(job.engine, row_1D, job.test_samples, ids_m)["loss"].item()
    return not math.isclose(now, then, rel_tol=tolerance, abs_tol=TINY_LOSS)


def refuse_older_run(run_dir: Path, reason: str) -> CannotGoOn:
    """Return the refusal of an older run, which says what still works and how to go on."""
    stage = RunFolder(run_dir)
    cause = f"the run {run_dir} is of format {read_run_record(run_dir)['format']}, and {reason}."
    again = f"To go on, train it again with --config {quote_word(stage.config_path)} and another --run_name"
    if not stage.model_path.is_file():
        return CannotGoOn(f"{cause} Its curves still open. {again}.")
    start = f"Add --weights {quote_word(stage.model_path)} to start from its model."
    return CannotGoOn(f"{cause} Its results and its model still open. {again}. {start}")
