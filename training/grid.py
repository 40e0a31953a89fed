"""Train a grid of runs: flags of main.py accept several values, and all combinations are trained.

    python -m training.grid --lr 0.02 0.05 --mode ring all --seeds 3           4 runs of 3 seeds
    python -m training.grid --lr 0.02 0.05 --model mlp cnn --cluster local:2   in two processes
    python -m training.grid --protocol my.py:Heavy --option beta=0.1 0.3       an option of your own code
    python -m training.grid --alpha 0.1 1 --list                               for a job array

Each run has an ordinary run folder, results/grid/lr-0.02_mode-ring, with plots and a report; --run_name replaces the
name grid. Finished runs are kept, so the same command continues after an interruption, also with more values. At the
end the command prints a table and writes a plot (grid.png) and a page with links to all reports (index.html).
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import hashlib
import io
import itertools
import json
import math
import re
import sys
import typing
import warnings
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.training.shared_defaults import share_defaults
from decentralized.training.stored_grid import read_shared_settings
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import (
    check_options,
    list_later_takers,
    list_training_takers,
    name_option,
    select_taken,
    without_effect,
)
from decentralized.utils.config.defaults import ProvisionalName
from decentralized.utils.config.fields import flag, marked, read_type_hints, where
from decentralized.utils.config.from_record import absolute
from decentralized.utils.config.idle_flags import check_given, describe_idle_flags, is_of_training
from decentralized.utils.config.origins import remember_flags
from decentralized.utils.config.parser import ALIASES, make_parser, parse, read_flags
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import (
    command,
    explain_interrupt,
    leave,
    refuse_without_memory,
    restore_settings,
)
from decentralized.utils.process.progress import bar, within
from decentralized.utils.process.shell_words import join_words
from decentralized.utils.registry import PICTURES, load
from decentralized.utils.user_code import format_options, parse_options

LONGEST_FOLDER = 40  # characters: Windows allows 260 for a whole path
MOST_RUNS = 10_000

RunCell = Callable[[Any], Any]  # gets the configuration of a cell, and returns what JSON can hold


@dataclass(frozen=True)
class GridConfig(Config):
    """The flags of main.py, and where the runs of a grid are trained."""

    cluster: str | None = flag(
        None, "grid", "run the trainings elsewhere: local:K (K processes on this machine), slurm:K (K jobs), or "
        "tcp://HOST:PORT or tls://HOST:PORT (a Dask scheduler). Every process needs access to --results_dir",
        changes_results=False, marks="here", metavar="ADDRESS",
    )
    cluster_options: str | None = flag(
        None, "grid", "with --cluster slurm:K: YAML file with settings of the SLURM jobs, such as queue, memory, "
        "walltime and job_extra_directives", changes_results=False, metavar="FILE", marks="here",
    )
    list: bool = flag(
        False, "grid", "print the command of each run instead of training", changes_results=False, marks="here"
    )

    def check(self) -> None:
        """Settings that do not go together."""
        super().check()
        if where(self.cluster, self.cluster_options) == "recipes":
            raise UsageError("--cluster recipes is not available for a grid: --list prints a command for each run.")


@dataclass(frozen=True)
class Cell:
    """A run of a grid: its folder's name, the values that make it, and its command line."""

    name: str
    settings: dict[str, str]
    words: list[str]
    config: Any  # a GridConfig, or the configuration of another command


def cells_of(argv: Sequence[str]) -> tuple[dict[str, list[str]], list[Cell]]:
    """The flags with several values, and a cell for each combination. Raises :class:`UsageError` of bad flags and
    values before anything is trained."""
    axes, cells = list_cells(argv, GridConfig)
    if not axes:
        raise UsageError(
            "a grid needs a flag with several values, such as --lr 0.02 0.05 0.1 (use main.py for a single run)"
        )
    return axes, place_cells(cells, "grid")


def list_cells(argv: Sequence[str], kind: type[Config]) -> tuple[dict[str, list[str]], list[Cell]]:
    """Return the same for the flags of any command. The cells have no folder yet."""
    fixed, axes, options = _split(argv, kind)
    varied_flags = list(axes)
    first_values = [word for name, values in axes.items() for word in (f"--{name}", values[0])]
    with name_cell({name: values[0] for name, values in axes.items()}):
        first_flags = read_flags(kind, [*fixed, *first_values], __doc__)
    if axes or options:
        fixed += spell_settings(read_shared_settings(kind, {**first_flags, **({"option": ()} if options else {})}))
    axes |= {name_option(name, GridConfig): values for name, values in options.items() if len(values) > 1}
    count = math.prod(map(len, axes.values()))
    if count > MOST_RUNS:
        raise UsageError(f"this grid has {count:,} runs, but at most {MOST_RUNS:,} are allowed: give fewer values")

    # 1. Each combination gets its flags, and the defaults that it shares with the others.
    combinations = [dict(zip(axes, values, strict=True)) for values in itertools.product(*axes.values())]
    lines, given = [], []
    for settings in combinations:
        lines.append([*fixed, *(word for name in varied_flags for word in (f"--{name}", settings[name]))])
        with name_cell({name: settings[name] for name in varied_flags}):
            given.append(read_flags(kind, lines[-1], __doc__))
    has_record = given[0].keys() & {"config", "stage1_dir"}
    shared = [{} for _ in given] if has_record else share_defaults(kind, given)

    # 2. Each becomes a cell, unless an earlier one trains the same, as with 0.1 and 0.10.
    cells: dict[str, Cell] = {}
    trainings = set()
    for settings, words, defaults in zip(combinations, lines, shared, strict=True):
        with name_cell({name: settings[name] for name in varied_flags}):
            words = add_options(kind, [*words, *spell_settings(defaults)], settings, options)
            config = parse(kind, words, __doc__, varied=True)
        shown = {*varied_flags, *(name_option(key, GridConfig) for key in parse_options(config.option))}
        parts = [f"{key}-{re.sub(r'[^A-Za-z0-9.+-]', '-', value)}" for key, value in settings.items() if key in shown]
        name = "_".join(parts)[:150]
        while name in cells:
            name += "+"
        if (training := json.dumps(config.changing_results(), sort_keys=True)) not in trainings:
            trainings.add(training)
            cells[name] = Cell(name, settings, words, config)

    # 3. A flag or an option must count in some cell.
    taken = {word for cell in cells.values() for word in cell.words}
    unused = [key for key in sorted(options) if not any(word.startswith(f"{key}=") for word in taken)]
    check_options(config, [f"{key}=" for key in unused])
    return axes, drop_idle_flags(list(cells.values()))


@contextlib.contextmanager
def name_cell(settings: Mapping[str, str]) -> Iterator[None]:
    """Begin an error with the values of the cell that has it."""
    try:
        yield
    except UsageError as error:
        if not settings:
            raise
        raise UsageError(f"{' '.join(spell_settings(settings))}: {error}") from error


def spell_settings(settings: Mapping[str, Any]) -> list[str]:
    """Return settings as the words of a command line."""
    words = []
    for name, value in settings.items():
        if value is None or isinstance(value, bool):
            words.append(f"--{name}" if value else f"--no-{name}")
        else:
            words += [f"--{name}", *map(str, value if isinstance(value, tuple) else [value])]
    return words


def add_options(
    kind: type[Config], words: list[str], settings: Mapping[str, str], options: Mapping[str, Sequence[str]]
) -> list[str]:
    """Return the words of a cell with those options that its algorithm, network or scoring method takes."""
    if not options:
        return words
    config = parse(kind, words, __doc__, varied=True)
    chosen = [f"{key}={settings.get(name_option(key, GridConfig), values[0])}" for key, values in options.items()]
    taken = select_taken(chosen, list_training_takers(config) | list_later_takers(config))
    return [*words, "--option", *taken] if taken else words


def drop_idle_flags(cells: Sequence[Cell]) -> list[Cell]:
    """Return the cells without the flags that their training ignores. Report a flag that every cell ignores."""
    kind = type(cells[0].config)
    # Flags of scoring methods count for some of a cell's prunings, which are not known here.
    given = []
    for cell in cells:
        flags = read_flags(kind, cell.words, __doc__)
        given.append({name: value for name, value in flags.items() if value is not None and hasattr(Config, name)})
    ignored = [dict(without_effect(cell.config, flags)) for cell, flags in zip(cells, given, strict=True)]
    everywhere = set.intersection(*map(set, ignored))

    kept = []
    for cell, flags in zip(cells, given, strict=True):
        check_given(cell.config, {name: flags[name] for name in flags if name in everywhere})
        idle = [name for name, _ in describe_idle_flags(cell.config, flags) if is_of_training(cell.config, name)]
        if idle:
            words = remove_flags(cell.words, idle)
            cell = dataclasses.replace(cell, words=words, config=parse(kind, words, __doc__, varied=True))
        kept.append(cell)
    return kept


def remove_flags(words: Sequence[str], names: Collection[str]) -> list[str]:
    """Return a command line without these flags and their values."""
    kept = [(flag, values) for flag, values in _group_values(words) if flag[2:].removeprefix("no-") not in names]
    return [word for flag, values in kept for word in (flag, *values)]


def place_cells(cells: Sequence[Cell], grid_name: str) -> list[Cell]:
    """Give each cell its folder, below ``--run_name`` or this name."""
    placed = []
    for cell in cells:
        config, words = cell.config, cell.words
        folder = str(Path(config.results_dir) / (config.run_name or shorten_name(grid_name, config.results_dir)))
        name = shorten_name(cell.name, folder)
        if config.dataset_path and not {"--dataset_name", "--config"} & set(words):
            words = [*words, "--dataset_name", config.dataset_name]
        own = dataclasses.replace(config, results_dir=folder, run_name=name, resume=not config.overwrite)
        placed.append(Cell(name, cell.settings, words, own))
    return placed


def shorten_name(name: str, parent: str) -> str:
    """Return a name for a folder that is short enough for Windows, unless the folder exists under its long name."""
    if len(name) <= LONGEST_FOLDER or Path(parent, name).is_dir():
        return name
    return f"{name[: LONGEST_FOLDER - 9]}_{hashlib.sha256(name.encode()).hexdigest()[:8]}"


def has_several_values(argv: Sequence[str], kind: type[Config]) -> bool:
    """Return whether a command line gives several values to a flag of which a run has one."""
    if not argv or not argv[0].startswith("--") or {"-h", "--help", "--help_all"} & set(argv):
        return False
    hints = read_type_hints(kind)
    for word, values in _group_values(argv):
        name = word[2:].replace("-", "_")
        name = ALIASES.get(name, name)
        if name == "option" and any("=" not in value for value in values[1:]):
            return True
        may_vary = name in hints and (_changes_results(name) or not hasattr(Config, name))
        has_several = len(values) > 1 and not any(re.match("-[a-z]", value) for value in values)  # a mistyped flag
        if may_vary and has_several and typing.get_origin(hints[name]) is not tuple:
            return True
    return False


def take_flags(argv: Sequence[str], names: Sequence[str]) -> tuple[list[str], dict[str, list[str]]]:
    """Return a command line without the flags of these names, and their values."""
    words, taken = [], {}
    for word, values in _group_values(argv):
        if word[2:] in names and values:
            taken[word[2:]] = list(dict.fromkeys(values))
        else:
            words += [word, *values]
    return words, dict(sorted(taken.items()))


def _group_values(argv: Sequence[str]) -> list[tuple[str, list[str]]]:
    """Return each flag with the words that follow it."""
    given: list[tuple[str, list[str]]] = []
    for word in argv:
        if word.startswith("--"):
            name, equals, value = word.partition("=")
            given.append((name, [value] if equals else []))
        elif given:
            given[-1][1].append(word)
        else:
            raise UsageError(f"'{word}' is neither a flag nor a value of one (--help_all lists all flags)")
    return given


def _split(argv: Sequence[str], kind: type[Config]) -> tuple[list[str], dict[str, list[str]], dict[str, list[str]]]:
    """Return the words that hold for all runs, the flags of which each run has one value, and the values of options."""
    kinds, given = read_type_hints(kind), _group_values(argv)
    fixed: list[str] = []
    axes: dict[str, list[str]] = {}
    options = _split_options([values for word, values in given if word == "--option"])
    for word, values in [(word, values) for word, values in given if word != "--option"]:
        name, different = word[2:], list(dict.fromkeys(values))
        several = typing.get_origin(kinds.get(name)) is tuple  # values of one run
        if len(different) < 2 or several:
            axes.pop(name, None)
            fixed += [word, *(values if several else different)]
        elif name == "seed" or (name in kinds and not _changes_results(name)):
            hint = " For several seeds, use --seeds N." if name == "seed" else ""
            raise UsageError(f"{word} {' '.join(values)}: this flag accepts only one value for the whole grid.{hint}")
        else:
            axes[name] = different
    return fixed, axes, options


def _split_options(given: Sequence[Sequence[str]]) -> dict[str, list[str]]:
    """Return the values of each option, from the words of each --option: beta=0.1 0.3, or beta=0.1 beta=0.3."""
    options: dict[str, dict[str, None]] = {}
    for words in given:
        name = None
        for word in words or [""]:
            [word] = format_options([word if "=" in word or name is None else f"{name}={word}"])
            name, _, value = word.partition("=")
            options.setdefault(name, {})[value] = None
    return {name: list(values) for name, values in options.items()}


def _changes_results(name: str) -> bool:
    return any(f.metadata["changes_results"] for f in dataclasses.fields(GridConfig) if f.name == name)


@command
def main(argv: list[str]) -> int:
    """Train the runs that have not ended, and compare all. Return the exit code: 2 where a run failed."""
    argv = make_parser(GridConfig, __doc__).spell_flags(argv)
    if asked := [word for word in argv if word in ("-h", "--help", "--help_all")]:
        parse(GridConfig, asked, __doc__)
    return train_grid(*cells_of(argv))


def train_grid(axes: dict[str, list[str]], cells: Sequence[Cell]) -> int:
    """Train or list the cells, and return the exit code."""
    if cells[0].config.list:
        print("\n".join(map(command_of, cells)))
        return 0
    results = run_cells(cells, train_cell)
    if left := [cell for cell in cells if cell.name in results]:
        finish(axes, left)
    return 0 if len(left) == len(cells) else 2


def command_of(cell: Cell) -> str:
    """The command that trains a cell alone."""
    words = remove_flags(cell.words, (*marked(GridConfig, "here"), "results_dir"))
    own = ["--results_dir", cell.config.results_dir, "--run_name", cell.name]
    own += ["--resume"] if cell.config.resume else ["--overwrite"]
    return f"python main.py {join_words([*words, *own])}"


def run_cells(cells: Sequence[Cell], run_cell: RunCell) -> dict[str, Any]:
    """Run all cells, and return their results by name. A cell that fails gets a line instead."""
    with explain_interrupt("finished runs are kept; run the same command to continue"):
        results, failed = try_cells(cells, run_cell)
    if len(failed) == len(cells) and len(set(failed.values())) == 1:
        raise UsageError(failed[cells[0].name])
    for name, error in failed.items():
        print(f"error: {name}: {' '.join(error.split())}", file=sys.stderr)
    return results


def try_cells(cells: Sequence[Cell], run_cell: RunCell) -> tuple[dict[str, Any], dict[str, str]]:
    """Run all cells, here or elsewhere. Return the results of some, and why the others failed."""
    config = cells[0].config
    results: dict[str, Any] = {}
    failed: dict[str, str] = {}
    with bar(len(cells), "grid", "run", config.quiet) as ticks:
        if config.cluster:
            from decentralized.training.remote.cluster import texts

            tasks = [json.dumps(_elsewhere(cell)) for cell in cells]
            work = functools.partial(run_text, run_cell, type(config))
            memory_gb = estimate_gigabytes(cells) if config.cluster.startswith("slurm:") else 0
            death = json.dumps({"error": "its process died, possibly out of memory", "warnings": []})
            for k, text in texts(where(config.cluster, config.cluster_options), tasks, work, memory_gb, death):
                answer = json.loads(text)
                for warning in answer["warnings"]:
                    warnings.warn(warning, stacklevel=2)
                if "error" in answer:
                    failed[cells[k].name] = answer["error"]
                else:
                    results[cells[k].name] = answer["result"]
                ticks.update(1)
            return results, failed
        for k, cell in enumerate(cells):
            with within(f"run {k + 1} of {len(cells)}: {cell.name}"):
                try:
                    remember_flags(type(cell.config), read_flags(type(cell.config), cell.words, ""))
                    with refuse_without_memory():
                        results[cell.name] = run_cell(cell.config)
                except UsageError as error:
                    failed[cell.name] = str(error)
            ticks.update(1)
    return results, failed


def estimate_gigabytes(cells: Sequence[Cell]) -> float:
    """Return the memory of the largest cell, with the states that its scores may hold."""
    from decentralized.training.core.data_split import resolve_workers
    from decentralized.training.setup.build import build
    from decentralized.training.setup.memory_check import estimate_cell

    sizes = [0]
    for cell in {str(cell.settings): cell for cell in cells}.values():
        try:
            with refuse_without_memory():  # this machine may have no GPU
                job = build(resolve_workers(dataclasses.replace(cell.config, device="cpu", engine="auto", quiet=True)))
                sizes.append(estimate_cell(job))
                job.engine.close()
        except UsageError as error:
            warnings.warn(f"no estimate of the memory, so set it in --cluster_options: {error}", stacklevel=2)
    return math.ceil(max(sizes) / 1e9) + getattr(cells[0].config, "memory_gb", 0)


def train_cell(config: Config) -> None:
    """Train one run, unless it has ended, and draw it."""
    from decentralized.storage.sentences import describe_guessing
    from decentralized.training.core.data_split import resolve_workers
    from decentralized.training.runner import train_seeds
    from decentralized.training.storage.run_folder import find_run_folder, lock_run_folder

    config = resolve_workers(config)
    folder = find_run_folder(config)
    with lock_run_folder(folder):
        known = RunFolder(folder).report_path.is_file() and config.resume
        before = _ended(folder, config)
        summary, run_dirs = train_seeds(config)
        if summary.get("is_guessing"):
            warnings.warn(f"{folder.name}: {describe_guessing(summary, config.to_json())}", stacklevel=2)
        if config.plots and not (known and before):
            load(PICTURES, "run", "pictures")(run_dirs, folder)


def _ended(folder: Path, config: Config) -> bool:
    """Whether all seeds of a run have ended already."""
    return all(run.stage1.is_finished for run in RunFolder(folder).locate_seeds(config.seed, config.seeds))


def _elsewhere(cell: Cell) -> dict[str, Any]:
    """What another process needs: absolute paths, and no bar."""
    config = cell.config
    paths = absolute(config, "results_dir", "ledger", "ledger_keys")
    if getattr(config, "stage1_dir", None):
        paths |= absolute(config, "stage1_dir")
    own = config.to_json() | paths | {"quiet": True, "cluster": None, "cluster_options": None}
    if getattr(config, "has_added_checks", False):  # JSON would lose them
        own["checked_labels"] = "val"
    if isinstance(config.model, ProvisionalName):  # JSON would make it final
        from decentralized.training.core.data_split import resolve_workers

        own["model"] = resolve_workers(config).model
    return {"words": cell.words, "own": own}


def run_text(run_cell: RunCell, kind: type[Config], text: str) -> str:
    """Run the cell that another process wrote. Return its result or its error, and its warnings, as JSON."""
    task = json.loads(text)
    flags = {name: tuple(value) if isinstance(value, list) else value for name, value in task["own"].items()}
    with restore_settings(), warnings.catch_warnings(record=True) as seen, contextlib.redirect_stderr(io.StringIO()):
        try:
            given = read_flags(kind, task["words"], "")  # which allows the code that the user has named
            remember_flags(kind, given)
            with refuse_without_memory():
                answer = {"result": run_cell(kind(**flags))}
        except UsageError as error:
            answer = {"error": str(error)}
    return json.dumps(answer | {"warnings": [str(warning.message) for warning in seen]})


def finish(axes: dict[str, list[str]], cells: Sequence[Cell]) -> None:
    """grid.json, the table, the picture, the page."""
    from decentralized.storage.run_files import write_json

    folder = Path(cells[0].config.results_dir)
    folder.mkdir(parents=True, exist_ok=True)
    runs = [{"folder": cell.name, "settings": cell.settings} for cell in cells]
    write_json(RunFolder(folder).grid_path, {"axes": axes, "runs": runs})
    for line in load(PICTURES, "grid", "pictures")(folder, cells[0].config.plots):
        print(line)


if __name__ == "__main__":
    leave(main())
