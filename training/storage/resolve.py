"""Where a setting comes from. Of these sources, the first that has a value wins:

1. A flag of the command line, or a keyword in Python.
2. The record that ``--config`` or ``--stage1_dir`` names, or that of the run under ``--run_name`` if the command
   continues or scores it (utils/config/named_run.py). It replaces source 3.
3. The defaults (utils/config/defaults.py).

The data decide what is still open, such as the number of owners or the epochs of a table (``resolve_workers``). A file
of corrections that has gone is replaced by the run's copy (``use_stored_corrections``). Default ``--methods`` that
cannot score the algorithm are left out (``select_methods`` in scoring/stage1.py).

A command resolves its settings once, by ``resolve_config`` or ``resolve_command``. Cells of a grid, and functions
that programs call, such as ``build``, ``train_seeds`` and ``open_stage1``, only fill in what the data decide.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.upgrade import has_former_name, read_run_config
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.storage.run_folder import NAMED_IF_CHANGED, find_run_folder, name_run
from decentralized.training.storage.stored_corrections import use_stored_corrections
from decentralized.utils.args import Config
from decentralized.utils.config.data_flags import VAL
from decentralized.utils.config.from_record import stage1_at
from decentralized.utils.config.named_run import find_record, is_continuing
from decentralized.utils.config.origins import remember_flags
from decentralized.utils.config.parser import Given, as_flags
from decentralized.utils.config.pruning_flags import JudgeWithAddedChecks, PruningConfig
from decentralized.utils.config.skew_flags import REMEDIES
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once
from decentralized.utils.process.shell_words import quote_word

C = TypeVar("C", bound=Config)


def resolve_config(config: C, given: Given, find_folder: Callable[[C], Path] = find_run_folder) -> C:
    """Return the configuration that is run: with its workers counted. ``given``: the flags that it was made of."""
    remember_flags(type(config), as_flags(type(config), given))
    config = keep_stored_training(resolve_workers(config), as_flags(type(config), given))
    return use_stored_corrections(config, find_folder)


def resolve_command(config: PruningConfig, given: Given) -> PruningConfig:
    """Return the configuration that trains and scores."""
    remember_flags(type(config), as_flags(type(config), given))
    flags = as_flags(type(config), given)
    own = use_stored_corrections(keep_stored_training(resolve_workers(config), flags), find_pruning_folder)
    own = separate_added_checks(own, find_pruning_folder)
    has_chosen_data = flags.keys() & {"dataset_name", "dataset_path", "stage1_dir"} or find_record(type(own), flags)
    if own.stage == 2 and not has_chosen_data:
        suggest_last_run(own)
    return own


def keep_stored_training(config: C, flags: Mapping[str, Any]) -> C:
    """Return the configuration of an older run if the command continues it by its automatic name. That name leaves out
    some settings at their defaults, and the older version may have had other defaults."""
    if config.run_name or "stage1_dir" in flags or not is_continuing(type(config), vars(config)):
        return config
    if (record := read_first_record(find_run_folder(config))) and not has_former_name(record):
        return config
    with_last_round = dataclasses.replace(config, keep_best=False)
    # Up to format 19, a name had the workers' weights.
    for left_out in NAMED_IF_CHANGED, (*REMEDIES, "mirrored_weights"):
        name = name_run(with_last_round, left_out)
        record = read_first_record(Path(config.results_dir) / name)
        if has_former_name(record):
            stored = {key: record["config"].get(key, getattr(Config, key)) for key in (*NAMED_IF_CHANGED, "keep_best")}
            if all(flags.get(key, value) == value for key, value in stored.items()):
                return dataclasses.replace(config, run_name=name, **stored)
    return config


def read_first_record(folder: Path) -> dict[str, Any]:
    """Return the record of a run's first stage 1, or nothing. Damage is reported where the run is opened."""
    with contextlib.suppress(UsageError):
        for stage in RunFolder(folder).list_first_stages():
            record = read_run_config(stage.config_path)
            return record if isinstance(record.get("config"), dict) else {}
    return {}


def suggest_last_run(config: PruningConfig) -> None:
    """Say how to prune the run that finished last, if its data are not those of the command."""
    runs = map(RunFolder, Path(config.results_dir).glob("*/"))
    with contextlib.suppress(UsageError, OSError):  # another run's damage does not concern this one
        stages = [stage for run in runs for stage in run.list_first_stages() if stage.is_finished]
        last = max(stages, key=lambda stage: stage.summary_path.stat().st_mtime, default=None)
        if last and (name := last.read_setup()["config"].get("dataset_name")) != config.dataset_name:
            flag = f"--stage1_dir {quote_word(last.path.parent)}"
            say_once(f"using the default data, {config.dataset_name}; to use your last run ({name}), add {flag}")


def find_pruning_folder(config: PruningConfig) -> Path:
    """Return the folder that holds stage 1, its scores and stage 2. A stage 2 that is pruned again has its own inside,
    since those beside it were made from the first."""
    if config.stage1_dir is None:
        return find_run_folder(config)
    path = stage1_at(config.stage1_dir)
    return path if RunFolder(path).is_stage2 else path.parent


def separate_added_checks(config: PruningConfig, find_folder: Callable[[PruningConfig], Path]) -> PruningConfig:
    """Return the configuration of the stored run, if it lacks the checked labels. They then belong to the judge."""
    if not config.check_with or config.checked_labels != VAL or config.stage == 1:
        return config
    added = replace(config, checked_labels=None, check_with=JudgeWithAddedChecks(config.check_with))
    if config.stage1_dir:
        stages = [RunFolder(stage1_at(config.stage1_dir))]
    else:
        stages = [stage for one in (config, added) for stage in RunFolder(find_folder(one)).list_first_stages()]
    is_added = stages and stages[0].is_finished and not stages[0].read_setup()["config"].get("checked_labels")
    return added if is_added else config
