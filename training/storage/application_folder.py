"""The results of an application, such as results/RUN/valuation/. They begin, continue and are replaced as runs are:

    with open_results(config, given) as (config, folder):
        run_seeds(work, config, folder)

where ``work`` calls :func:`begin_results` once it knows its data. An application stores no training that the gate
(same_run.py) could replay. So older results go on only from ``FIRST_ALIKE`` on, and with the same data.
"""

from __future__ import annotations

import contextlib
import dataclasses
import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TypeVar

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import FORMAT
from decentralized.storage.provenance import provenance
from decentralized.storage.run_files import read_record, write_json
from decentralized.storage.upgrade import has_full_last_round, is_older, read_run_config, upgrade_record
from decentralized.training.core.run_identity import Identity, announce_older_record
from decentralized.training.setup.execution import make_optimizer
from decentralized.training.storage.resolve import resolve_config
from decentralized.training.storage.run_folder import find_run_folder, lock_run_folder
from decentralized.training.storage.same_run import CannotGoOn, check_same_step, find_difference, is_trained_alike
from decentralized.training.storage.stored_run import check_same_data, compare_settings, is_continued
from decentralized.utils.args import Config
from decentralized.utils.config.from_record import IMPORTS
from decentralized.utils.config.new_run import check_new_data, check_new_run
from decentralized.utils.config.parser import Given
from decentralized.utils.process.command import explain_interrupt
from decentralized.utils.process.pending_results import ResultsMissing, run_each
from decentralized.utils.process.progress import within
from decentralized.utils.process.shell_words import quote_word
from decentralized.workers.step_probe import probe_step

C = TypeVar("C", bound=Config)
R = TypeVar("R")


@contextlib.contextmanager
def open_results(config: C, given: Given) -> Iterator[tuple[C, Path]]:
    """Lock the folder of the results, and yield it with the configuration. Raises :class:`UsageError` where stored
    results have other settings, or where neither ``--resume`` nor ``--overwrite`` is given."""
    config = resolve_config(config, given, lambda one: find_run_folder(one) / one.application)
    folder = find_run_folder(config) / config.application
    with lock_run_folder(folder.parent), explain_interrupt("finished runs are kept, and --resume continues"):
        try:
            yield follow_stored_results(config, folder), folder
        except ResultsMissing as missing:
            if not config.resume:
                missing.again += " with --resume" + " instead of --overwrite" * config.overwrite
            raise


def follow_stored_results(config: C, folder: Path) -> C:
    """Return the configuration that reads the data as the stored results of one seed or of several did. Raise
    :class:`UsageError` as :func:`open_results` does."""
    paths = [run.config_path for run in (RunFolder(folder), *RunFolder(folder).list_seeds())]
    stored = [path for path in paths if path.is_file() and is_continued(config, path.parent)]
    for path in stored:
        record = upgrade_record(read_record(path, "config"))
        if not is_trained_alike(record):
            raise refuse_older_results(path.parent, "this version may train differently")
        settings = {**type(config)().changing_results(), **record["config"]}  # flags that are newer have their defaults
        if path.parent != folder:
            settings["seed"] = config.seed
        compare_settings(config, path.parent, {"files": {}, **record, "config": settings})
        config = dataclasses.replace(config, recorded_reading=tuple(settings.get("recorded_reading", ())))
    return config


def run_seeds(work: Callable[[C, Path], R], config: C, folder: Path) -> list[R]:
    """Call ``work`` for each of ``--seeds``, and return its results. Several seeds have a folder each."""
    if config.seeds == 1:
        return [work(config, folder)]

    def run_seed(seed: int) -> R:
        replaces = config.overwrite and seed == config.seed  # the first one replaces the results of all
        one = dataclasses.replace(config, seed=seed, seeds=1, overwrite=replaces)
        with within(f"seed {seed} ({seed - config.seed + 1} of {config.seeds})"):
            return work(one, RunFolder(folder).locate_seed(seed).path)

    return run_each(run_seed, range(config.seed, config.seed + config.seeds))


def begin_results(
    config: Config, folder: Path, identity: Identity, has_whole_rounds: bool = True, data_notes: Sequence[str] = ()
) -> Identity:
    """Write config.json, or raise :class:`UsageError` where the stored one names other data. Return the identity under
    which the results are stored. Results that ``--overwrite`` replaces are deleted here, after everything that could
    refuse the new ones."""
    if config.overwrite or not RunFolder(folder).has_run:
        check_new_run(config)
        check_new_data(data_notes)
    replaced = folder.parent if RunFolder(folder).is_seed else folder
    if config.overwrite and any(replaced.rglob(RunFolder.config_path.name)):
        shutil.rmtree(replaced)
    if RunFolder(folder).has_run:
        record = read_run_config(RunFolder(folder).config_path)
        if not has_whole_rounds and has_full_last_round(record):
            raise refuse_older_results(folder, "this version ends the last round at --epochs")
        check_same_step(folder, record, make_optimizer(config), script=f"-m {config.application}")
        return match_results(folder, identity)
    announce_older_record(config)
    folder.mkdir(parents=True, exist_ok=True)
    record = {"format": FORMAT, "config": config.to_json(), "identity": identity, **provenance()}
    record["step_probe"] = probe_step(make_optimizer(config))
    write_json(RunFolder(folder).config_path, record)
    return identity


def match_results(folder: Path, identity: Identity) -> Identity:
    """Return the identity of stored results, or raise :class:`UsageError` where they are of other data."""
    record = read_run_config(RunFolder(folder).config_path)
    if not is_older(record):
        check_same_data(folder, identity)
        return identity
    stored = record.get("identity", {})  # its digest may leave out other defaults
    if difference := find_difference(stored, identity):
        reason = f"their files have changed, or this version reads them differently ({difference})"
        raise refuse_older_results(folder, reason)
    named_files = {name: digest for name, digest in identity["files"].items() if IMPORTS not in name}
    if stored.get("files") not in (named_files, identity["files"]):  # format 20 has no digests of imports
        raise refuse_older_results(folder, "a file that a flag names has changed")
    return stored


def refuse_older_results(folder: Path, reason: str) -> CannotGoOn:
    """Return the refusal of older results, which says what still works and how to go on."""
    path = RunFolder(folder).config_path
    return CannotGoOn(
        f"the results in {folder} are of format {read_run_config(path)['format']}, and {reason}. They still open. To "
        f"go on, compute them again with --config {quote_word(path)} and another --run_name."
    )
