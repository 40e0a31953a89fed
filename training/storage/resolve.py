"""Where a setting comes from. Of these sources, the first that has a value wins:

1. A flag of the command line, or a keyword in Python. ``--model_A`` takes the place of ``--model`` (``use_model_a``).
2. The record that ``--config`` or ``--stage1_dir`` names, or that of the run under ``--run_name`` if the command
   continues or scores it (utils/config/named_run.py). It replaces sources 3 and 4.
3. The presets (utils/config/presets.py).
4. The default of the flag itself (utils/args.py).

The data decide what is still open, such as the number of owners or the epochs of a table (``resolve_workers``). A file
of corrections that has gone is replaced by the run's copy (``use_stored_corrections``). Default ``--methods`` that
cannot score the algorithm are left out (``select_methods`` in training/scoring/stage1.py).

A command resolves its settings once, by ``resolve_config`` or ``resolve_command``. Cells of a grid, and functions
that programs call, such as ``build``, ``train_seeds`` and ``open_stage1``, only fill in what the data decide.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from decentralized.training.core.data_split import resolve_workers
from decentralized.training.storage.added_checks import separate_added_checks
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.training.storage.stored_corrections import use_stored_corrections
from decentralized.utils.args import Config
from decentralized.utils.config.from_record import stage1_at
from decentralized.utils.config.named_run import find_record
from decentralized.utils.config.origins import remember_flags
from decentralized.utils.config.parser import Given, as_flags, make_config
from decentralized.utils.config.pruning_flags import PruningCommand, PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say, say_once
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.stored.folder_reader import RunFolder

C = TypeVar("C", bound=Config)


def resolve_config(config: C, given: Given, find_folder: Callable[[C], Path] = find_run_folder) -> C:
    """Return the configuration that is run: with its workers counted. ``given``: the flags that it was made of."""
    remember_flags(type(config), as_flags(type(config), given))
    return use_stored_corrections(resolve_workers(config), find_folder)


def resolve_command(config: PruningCommand, given: Given) -> PruningConfig:
    """Return the configuration that trains and scores."""
    remember_flags(type(config), as_flags(type(config), given))
    own = use_stored_corrections(use_model_a(config), find_pruning_folder)
    own = separate_added_checks(own, find_pruning_folder)
    flags = as_flags(type(own), given)
    has_chosen_data = flags.keys() & {"dataset_name", "dataset_path", "stage1_dir"} or find_record(type(own), flags)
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
    plain = use_model_a(make_config(PruningConfig, flags, varied=True))
    plain = separate_added_checks(plain, find_pruning_folder)
    folder = RunFolder(find_pruning_folder(plain))
    runs = folder.locate_seeds(plain.seed, plain.seeds)
    if not all(run.stage1.is_finished for run in runs):
        return None
    if not own.only_prunes and not own.only_explains:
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
