"""Whether a configuration continues the run that is stored in a folder.

A run continues with the settings, files, data and shards that it began with. Settings, and the files that they name,
are compared before any data are read (:func:`read_stored_run`); data and shards once the run is built
(:func:`check_same_data`).
"""

from __future__ import annotations

import dataclasses
import os
import typing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from decentralized.data.fingerprint import data_differences
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.recorded_columns import add_recorded_reading
from decentralized.storage.run_files import read_record
from decentralized.storage.upgrade import read_run_config
from decentralized.training.core.prepared_job import Execution, Job
from decentralized.training.core.run_identity import Identity
from decentralized.training.setup.build import build
from decentralized.training.setup.execution import check_engine, follow_flags
from decentralized.training.storage.run_folder import find_run_folder, list_derived_files, list_summaries
from decentralized.utils.args import Config, differences
from decentralized.utils.config.fields import marked, read_type_hints
from decentralized.utils.config.from_record import file_digests, name_files
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.progress import say_once
from decentralized.workers.parallel import distributed

C = TypeVar("C", bound=Config)


@dataclass(frozen=True)
class StoredRun:
    """A run that is continued. ``config``: the configuration that was asked for, with the length that the run has."""

    config: Config
    execution: Execution
    is_finished: bool
    recorded: Execution | None = None  # where --device or --engine have changed the execution
    is_signed: bool = False

    def build_job(self) -> Job:
        """Build the run, and say if it has moved to another device."""
        job = build(self.config, self.execution)
        if self.recorded is not None:
            if self.config.engine != "auto":
                check_engine(job)
            if job.execution.device != self.recorded.device:
                say_once(
                    f"the run was trained on {self.recorded.device}, and now uses {job.execution.device}: the last "
                    "bits of its results may differ"
                )
        return job

    def check_signed_execution(self) -> None:
        """Raise :class:`UsageError` where a ledger has signed another execution."""
        if self.is_signed and self.recorded is not None:
            raise UsageError(
                "a run with --ledger signs its device and its engine, so that others can replay it: continue it with "
                f"--device {self.recorded.device} --engine {self.recorded.engine}, or start another run."
            )


def read_stored_run(config: Config, run_dir: Path) -> StoredRun | None:
    """Return the run in a folder that is continued, or None where a new one begins. Raises :class:`UsageError` where
    the folder holds another run, or this one and neither ``--resume`` nor ``--overwrite`` is given. Rank 0 decides."""
    may_grow = config.resume
    if int(os.environ.get("TORCHELASTIC_RESTART_COUNT", "0")) > 0:  # torchrun restarts processes after a fault
        config = dataclasses.replace(config, resume=True, overwrite=False)

    def use_length(record: dict[str, Any]) -> Config:
        return use_stored_length(config, record["config"]) if may_grow else config

    def read() -> dict[str, Any] | None:
        if not is_continued(config, run_dir):
            return None
        record = read_run_record(run_dir)
        compare_settings(use_length(record), run_dir, record)
        return {"config": record["config"], "execution": record["execution"]}

    record = distributed.run_on_rank_0(read)
    if record is None:
        return None
    if use_length(record).photo_augment != config.photo_augment and distributed.rank() == 0:
        say_once("the run keeps the augmentation that it began with: another one needs a new --run_name")
    is_same_length = record["config"]["epochs"] == config.epochs
    if use_length(record).keep_best and not config.keep_best and is_same_length and distributed.rank() == 0:
        say_once("the run ends with its best round, as it was begun: its last round needs a new --run_name")
    is_finished = distributed.run_on_rank_0(lambda: RunFolder(run_dir).is_finished)
    recorded = Execution(**record["execution"])
    execution = follow_flags(config, recorded)
    is_signed = bool(record["config"].get("ledger"))
    return StoredRun(use_length(record), execution, is_finished, None if execution == recorded else recorded, is_signed)


def is_continued(config: Config, run_dir: Path) -> bool:
    """Return whether the run in a folder is continued; False where a new one may begin there. Raises
    :class:`UsageError` where the folder holds a run or other files, and no flag says what becomes of them."""
    if run_dir.is_file():
        raise UsageError(f"{run_dir} is a file, but must be the folder of the run: move it.")
    if not run_dir.exists() or not any(run_dir.iterdir()):
        return False
    if not RunFolder(run_dir).has_run:
        if config.resume or config.overwrite:
            return False
        raise UsageError(
            f"{run_dir} contains files but no run: choose another --run_name or --results_dir (or, if the run was "
            "killed before its first round, restart it with --resume)."
        )
    if config.overwrite:
        deleted = [one.resolve() for one in (run_dir, *list_derived_files(run_dir), *list_summaries(run_dir))]
        for name in (*marked(Config, "file"), "config", "dataset_path"):
            path = getattr(config, name)
            if path and any(Path(path).resolve().is_relative_to(one) for one in deleted):
                raise UsageError(
                    f"{name_flag(name)} {path} is inside the run that --overwrite would delete: choose another "
                    "--run_name, or copy the file elsewhere first."
                )
        return False
    if not config.resume:
        raise UsageError(
            f"the run {run_dir} exists: continue it with --resume, replace it with --overwrite, or "
            f"{advise_other_run(config, run_dir)}."
        )
    return True


def advise_other_run(config: Config, run_dir: Path) -> str:
    """Return how to make a second run beside the one in this folder. ``--run_name`` is ignored by ``--stage1_dir``."""
    if not getattr(config, "stage1_dir", None):
        return "start another with --run_name NAME"
    if RunFolder(run_dir).is_stage2:
        return f"keep both by replacing it in a copy of {run_dir.parent}, which --stage1_dir then names"
    return "repeat the command that trained it, with the change and another --run_name"


def read_run_record(run_dir: Path) -> dict[str, Any]:
    """Return config.json of a run as today's versions write it. Raises :class:`UsageError` where it is damaged."""
    path = RunFolder(run_dir).config_path
    record = add_recorded_reading(path, read_run_config(path))
    try:
        Execution(**record["execution"])
        lengths = [record["config"]["epochs"], *record["config"].get("restarts", ())]
        if not all(length > 0 for length in lengths):
            raise TypeError
        return {**record, "files": {str(k): str(v) for k, v in record.get("files", {}).items()}}
    except (KeyError, TypeError, AttributeError) as error:
        raise UsageError(f"{path} is not the record of a run: replace it with --overwrite.") from error


def compare_settings(config: Config, run_dir: Path, record: dict[str, Any]) -> None:
    """Raises :class:`UsageError` where the recorded run was made with other settings, or other contents of files."""
    other = list_other_settings(config, record)
    if "checked_labels" in other:
        raise UsageError(
            f"the run {run_dir} has a different {name_flag('checked_labels')}. Trusted samples leave the training, so "
            "they need a new stage 1: repeat that run's command with this flag and another --run_name."
        )
    if other == ["epochs"] and record["config"].get("keep_best"):
        epochs = record["config"]["epochs"]
        raise UsageError(
            f"the run {run_dir} has trained {epochs:g} epochs to find its best round: give more {name_flag('epochs')} "
            f"than that, or {advise_other_run(config, run_dir)}."
        )
    if other:
        remedy = advise_other_run(config, run_dir) if getattr(config, "stage1_dir", None) else "another --run_name"
        raise UsageError(
            f"the run {run_dir} has a different {', '.join(map(name_flag, other))}: use the same settings, or {remedy}."
        )
    files_then, files_now = record["files"], file_digests(config)
    if changed := [name for name, digest in files_now.items() if files_then.get(name, digest) != digest]:
        raise UsageError(
            f"the file of {name_files(changed)} has changed since the run {run_dir} was started: restore it, or "
            f"{advise_other_run(config, run_dir)}."
        )


def use_stored_length(config: C, record: dict[str, Any]) -> C:
    """Return the configuration with the epochs and restarts of a stored run, where it asks for a longer one, and with
    the augmentation and the ``keep_best`` that followed from its length. Numbers that are equal are written as the run
    has them (10 or 10.0), since digests tell them apart."""
    config = dataclasses.replace(config, recorded_reading=tuple(record.get("recorded_reading", ())))
    kind: type[Config] = type(config)
    hints = read_type_hints(kind).items()  # type: ignore[arg-type]
    floats = [name for name, hint in hints if float in (hint, *typing.get_args(hint)) and name in record]
    equal = {k: record[k] for k in floats if type(record[k]) in (int, float) and record[k] == getattr(config, k)}
    config = dataclasses.replace(use_stored_choices(config, record), **equal, keep_best=bool(record.get("keep_best")))
    if record.get("separate_tests") is False:  # an older run keeps its split
        config = dataclasses.replace(config, separate_tests=False)
    restarts = tuple(record.get("restarts", ()))
    if config.restarts not in ((), restarts) or record["epochs"] > config.epochs:
        return config
    return dataclasses.replace(config, epochs=record["epochs"], restarts=restarts)


def use_stored_choices(config: C, record: dict[str, Any]) -> C:
    """Return the configuration with the augmentation of a stored run, and with the initial weights of an older one."""
    if record.get("head_scale") == 1 and config.head_scale is None:
        config = dataclasses.replace(config, head_scale=record["head_scale"])
    if not record.get("mirrored_weights"):
        config = dataclasses.replace(config, mirrored_weights=False)
    return dataclasses.replace(config, photo_augment=record.get("photo_augment"))


def list_other_settings(config: Config, record: dict[str, Any]) -> list[str]:
    """Return the settings in which a recorded run differs; files count by their contents. Raises KeyError, TypeError or
    AttributeError where this is not the record of a run."""
    now, files, files_then = config.changing_results(), file_digests(config), dict(record.get("files", {}))
    names = differences(now, {k: v for k, v in record["config"].items() if k in now})
    return [name for name in names if name not in files or files[name] != files_then.get(name)]


def check_same_data(run_dir: Path, now: Identity) -> None:
    """Raises :class:`UsageError` where the stored run was made from other data or other shards than ``now`` says."""
    path = RunFolder(run_dir).config_path
    then: Any = read_record(path).get("identity")
    try:
        if then["digest"] == now["digest"]:
            return
        what = data_differences(then["data"], now["data"])
        if not what and then["settings"] != now["settings"]:
            raise UsageError(
                f"the run {run_dir} has other settings (see its config.json): use the same ones, or another folder."
            )
        what = what or ("the shards differ" if then["shards"] != now["shards"] else "")
    except UsageError:
        raise
    except (KeyError, TypeError, ValueError) as error:
        raise UsageError(
            f"{path} is damaged (it does not identify the data of the run): replace the run with --overwrite, or start "
            "another with --run_name NAME."
        ) from error
    if not what and any(then.get(name) != now.get(name) for name in ("frozen", "published")):
        revision = dict(read_record(path).get("published") or {}).get("revision")
        known = f" (revision {revision})" if revision else ""
        raise UsageError(
            f"the pretrained weights differ from those of the run {run_dir}{known}: restore the old ones, start "
            "another run with --run_name NAME, or replace this one with --overwrite."
        )
    if not what and (missing := sorted(set(read_run_record(run_dir)["files"]) - set(now["files"]))):
        raise UsageError(f"the file of {name_files(missing)} is missing, which the run {run_dir} needs: restore it.")
    if not what:
        raise UsageError(f"{path} is damaged (its checksum does not match): replace it with --overwrite.")
    raise UsageError(
        f"the data differ from those of the run {run_dir} ({what}): restore the old files, start another run with "
        "--run_name NAME, or replace this one with --overwrite."
    )


def check_other_seeds(config: Config) -> None:
    """Raises :class:`UsageError` where the folder of a run holds seeds of other settings, or the folder of seeds
    another run: summaries of several seeds would take them for one."""
    folder = RunFolder(find_run_folder(config))
    own = {run.stage1.config_path for run in folder.locate_seeds(config.seed, config.seeds)}  # compared when opened
    for path in sorted({stage.config_path for stage in folder.list_first_stages()} - own):
        try:
            record = read_run_config(path)
            now = use_stored_length(config, record["config"]) if config.resume else config
            other = [name for name in list_other_settings(now, record) if name != "seed"]
        except (UsageError, KeyError, TypeError, AttributeError):
            continue
        if other:
            raise UsageError(
                f"{path.parent} has a different {', '.join(map(name_flag, other))}, but the runs in one folder "
                "may differ only in their seeds: choose another --run_name."
            )
