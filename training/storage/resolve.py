"""Where a setting comes from. Of these sources, the first that has a value wins:

1. A flag of the command line, or a keyword in Python. ``--model_A`` takes the place of ``--model`` (``use_model_a``).
2. The record that ``--config`` or ``--stage1_dir`` names (``make_config``). It replaces sources 3 to 5.
3. The stored run that the command continues. It keeps the defaults of its format (``use_stored_defaults``).
   main_pruned.py also takes its network, optimizer and length (``use_settings_of_run``, ``find_run_of_main``).
4. The presets (utils/config/presets.py).
5. The default of the flag itself (utils/args.py).

The data decide what is still open, such as the number of owners or the epochs of a table (``resolve_workers``). A file
of corrections that has gone is replaced by the run's copy (``use_stored_corrections``). Default ``--methods`` that
cannot score the algorithm are left out (``select_methods`` in training/scoring/stage1.py).

A command resolves its settings once, by ``resolve_config`` or ``resolve_command``. Cells of a grid, and functions
that programs call, such as ``build``, ``train_seeds`` and ``open_stage1``, only fill in what the data decide.
"""

from __future__ import annotations

import contextlib
import dataclasses
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from decentralized.training.core.data_split import resolve_workers
from decentralized.training.storage.added_checks import separate_added_checks
from decentralized.training.storage.legacy import use_stored_defaults
from decentralized.training.storage.run_folder import find_run_folder, name_run
from decentralized.training.storage.stored_corrections import use_stored_corrections
from decentralized.utils.args import Config
from decentralized.utils.config.from_record import read_recorded, recorded_fields, stage1_at
from decentralized.utils.config.legacy import rules_begun
from decentralized.utils.config.origins import remember_flags
from decentralized.utils.config.parser import Given, as_flags, make_config
from decentralized.utils.config.presets import EXCLUDING, IMAGE_DEFAULTS
from decentralized.utils.config.pruning_flags import PruningCommand, PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say, say_once
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.formats import Rules

C = TypeVar("C", bound=Config)


def resolve_config(config: C, given: Given, find_folder: Callable[[C], Path] = find_run_folder) -> C:
    """Return the configuration that is run: with the defaults that its stored run began with, and its workers counted.
    ``given``: the flags that it was made of."""
    remember_flags(type(config), as_flags(type(config), given))
    config = resolve_workers(use_stored_defaults(config, given, find_folder))
    return avoid_other_rules(use_stored_corrections(config, find_folder), find_folder)


def avoid_other_rules(config: C, find_folder: Callable[[C], Path]) -> C:
    """Return the configuration with a folder of its own, if the usual one holds a run of other ``--rules``. Warn if the
    user has chosen that folder."""
    stored_rules = rules_begun(find_folder(config), config) if config.rules else None
    if stored_rules in (None, max(2, config.rules_in_force)):
        return config
    if not (config.run_name or getattr(config, "stage1_dir", None)):
        return dataclasses.replace(config, run_name=f"{name_run(config.training())}_rules{config.rules}")
    if not config.overwrite:
        remedy = f"--rules {config.rules} needs a new run with another --run_name"
        warnings.warn(f"{find_folder(config)} keeps the rules of format {stored_rules}: {remedy}", stacklevel=2)
    return config


def resolve_command(config: PruningCommand, given: Given) -> PruningConfig:
    """Return the configuration that trains and scores, with the defaults of the run that the command line names."""
    remember_flags(type(config), as_flags(type(config), given))
    own = use_model_a(use_settings_of_run(use_stored_defaults(config, given, find_pruning_folder), given))
    own = avoid_other_rules(use_stored_corrections(own, find_pruning_folder), find_pruning_folder)
    own = separate_added_checks(own, find_pruning_folder)
    has_chosen_data = as_flags(type(own), given).keys() & {"dataset_name", "dataset_path", "config", "stage1_dir"}
    if own.stage == 2 and not has_chosen_data:
        suggest_last_run(own)
    return find_run_of_main(own, given) or own


def suggest_last_run(config: PruningConfig) -> None:
    """Say how to prune the run that finished last, if its data are not those of the command."""
    runs = map(RunFolder, Path(config.results_dir).glob("*/"))
    with contextlib.suppress(UsageError, OSError):  # another run's damage does not concern this one
        stages = [stage for run in runs for stage in run.list_first_stages() if stage.is_finished]
        last = max(stages, key=lambda stage: stage.summary_path.stat().st_mtime, default=None)
        if last and (name := last.read_setup()["config"].get("dataset_name")) != config.dataset_name:
            flag = f"--stage1_dir {quote_word(last.path.parent)}"
            say_once(f"using the default data, {config.dataset_name}; to use your last run ({name}), add {flag}")


def find_run_of_main(own: PruningConfig, given: Given) -> PruningConfig | None:
    """Return the configuration of the finished run that ``main.py`` makes of the same flags, where a pruning or an
    explanation has no stage 1 of its ``own`` and takes that one, or is resumed where it was begun; None elsewhere."""
    if own.config or own.stage1_dir or own.stage == 1:
        return None
    own_folder = RunFolder(find_pruning_folder(own))
    has_own = bool(own_folder.list_first_stages())
    if has_own and (not own.only_prunes or not own.resume or own_folder.has_stage2):
        return None
    flags = as_flags(type(own), given)
    plain = use_model_a(use_stored_defaults(make_config(PruningConfig, flags, varied=True), flags, find_pruning_folder))
    plain = separate_added_checks(avoid_other_rules(plain, find_pruning_folder), find_pruning_folder)
    folder = RunFolder(find_pruning_folder(plain))
    runs = folder.locate_seeds(plain.seed, plain.seeds)
    if not all(run.stage1.is_finished for run in runs):
        return None
    is_explained = own.only_explains and Rules(rules_begun(folder.path, plain) or 1).has_kfac_explanations
    if not own.only_prunes and not is_explained:
        say(describe_passed_run(own, plain, runs[0].path))
        return None
    if has_own and not folder.has_stage2:
        return None
    say(f"stage 1 is the finished run of main.py: {folder}")
    remember_flags(PruningConfig, flags)
    return plain


def describe_passed_run(own: PruningConfig, plain: PruningConfig, folder: Path) -> str:
    """Return that a command scores a new run of its ``own``, though ``main.py`` has trained one of the same flags."""
    flag = f"--stage1_dir {quote_word(folder)}" if plain.seeds == 1 else f"--model {plain.model}"
    return (
        f"not using the finished run of main.py ({plain.model}): a new run of {own.model} is scored, whose scores are "
        f"more reliable\nto score the finished run instead, add {flag}"
    )


def use_model_a(config: PruningConfig) -> PruningConfig:
    """Return the configuration with ``--model_A`` in the place of ``--model``, and the workers counted."""
    return resolve_workers(dataclasses.replace(config, model=config.model_A or config.model))


def find_pruning_folder(config: PruningConfig) -> Path:
    """Return the folder that holds stage 1, its scores and stage 2. A stage 2 that is pruned again has its own inside,
    since those beside it were made from the first."""
    if config.stage1_dir is None:
        return find_run_folder(dataclasses.replace(config, model=config.model_A or config.model))
    path = stage1_at(config.stage1_dir)
    return path if RunFolder(path).is_stage2 else path.parent


def use_settings_of_run(config: PruningCommand, given: Given) -> PruningCommand:
    """Replace the defaults for network, optimizer and length by the settings of the run that the command line names,
    where there is one: any run under its ``--run_name``, or one that an older version trained for the same command
    line. (The defaults are for runs that begin: a run of ``main.py`` or of an older version is scored as it was
    trained.)"""
    if config.config or config.stage1_dir or (config.stage == 1 and config.overwrite):
        return config
    given = as_flags(type(config), given)
    if given.keys() & EXCLUDING:
        return config
    if config.run_name is None and (config.rules or config.model != IMAGE_DEFAULTS["model"]):
        return config
    older = make_config(type(config), {**given, "rules": int(Rules.before("has_image_defaults_to_score"))}, varied=True)
    folder = find_run_folder(config if config.run_name else use_model_a(older))
    path = next((stage.config_path for stage in RunFolder(folder).list_first_stages()), None)
    if path is None:
        return config
    try:
        record = read_recorded(str(path))
        if config.run_name is None and Rules(record["execution"].get("rules", 2)).has_image_defaults_to_score:
            return config
        found = recorded_fields(str(path), record, type(config))
    except UsageError:
        return config  # a damaged record is reported where the run is opened
    taken = (name for name in (*IMAGE_DEFAULTS, "optimizer", "eps") if name in found and name not in given)
    return dataclasses.replace(config, **{name: found[name] for name in taken})
