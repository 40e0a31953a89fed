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

import dataclasses
import itertools
import json
import math
import re
import shlex
import sys
import typing
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from decentralized.utils.config import Config
from decentralized.utils.config.conditions import check_options, list_takers, name_option, select_taken
from decentralized.utils.config.fields import flag, marked, where
from decentralized.utils.config.from_record import absolute
from decentralized.utils.config.legacy import rules_begun
from decentralized.utils.config.parser import make_parser, parse
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import command, explain_interrupt, leave
from decentralized.utils.registry import PICTURES, load
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.formats import FORMAT
from decentralized.utils.user_code import format_options, parse_options

MOST_RUNS = 10_000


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
    config: GridConfig


def cells_of(argv: Sequence[str]) -> tuple[dict[str, list[str]], list[Cell]]:
    """The flags with several values, and a cell for each combination. Raises :class:`UsageError` of bad flags and
    values before anything is trained."""
    fixed, axes, options = _split(argv)
    flags = list(axes)
    axes |= {name_option(name, GridConfig): values for name, values in options.items() if len(values) > 1}
    if not axes:
        raise UsageError(
            "a grid needs a flag with several values, such as --lr 0.02 0.05 0.1 (use main.py for a single run)"
        )
    count = math.prod(map(len, axes.values()))
    if count > MOST_RUNS:
        raise UsageError(f"this grid has {count:,} runs, but at most {MOST_RUNS:,} are allowed: give fewer values")
    cells: dict[str, Cell] = {}
    seen, named, unused = set(), list[str](), set(options)
    for values in itertools.product(*axes.values()):
        settings = dict(zip(axes, values, strict=True))
        words = [*fixed, *(word for name in flags for word in (f"--{name}", settings[name]))]
        try:
            if options:  # a run has those that its algorithm or network takes
                config = parse(GridConfig, [*words, *named], __doc__, varied=True)
                chosen = [f"{key}={settings.get(name_option(key, GridConfig), options[key][0])}" for key in options]
                taken = select_taken(chosen, list_takers(config.protocol, [config.model]))
                words += ["--option", *taken] if taken else []
                unused -= set(parse_options(taken))
            config = parse(GridConfig, [*words, *named], __doc__)
        except UsageError as error:
            raise UsageError(f"{' '.join(words[len(fixed):])}: {error}") from error
        if config.dataset_path and not {"--dataset_name", "--config"} & set(words):
            named = ["--dataset_name", config.dataset_name]  # what the path holds is looked at once
        if (same := json.dumps(config.changing_results(), sort_keys=True)) in seen:  # 0.1 and 0.10
            continue
        seen.add(same)
        shown = {*flags, *(name_option(key, GridConfig) for key in parse_options(config.option))}
        parts = [f"{key}-{re.sub(r'[^A-Za-z0-9.+-]', '-', value)}" for key, value in settings.items() if key in shown]
        name = "_".join(parts)[:150]
        while name in cells:
            name += "+"
        folder = str(Path(config.results_dir) / (config.run_name or "grid"))
        begun = None if config.overwrite or config.rules else rules_begun(Path(folder) / name, config)
        if begun is not None and begun < FORMAT:
            words += ["--rules", str(begun)]
            config = parse(GridConfig, words, __doc__, varied=True)
        else:
            words += named
        own = dataclasses.replace(config, results_dir=folder, run_name=name, resume=not config.overwrite)
        cells[name] = Cell(name, settings, words, own)
    check_options(config, [f"{key}=" for key in sorted(unused)])
    return axes, list(cells.values())


def _split(argv: Sequence[str]) -> tuple[list[str], dict[str, list[str]], dict[str, list[str]]]:
    """Return the words that hold for all runs, the flags of which each run has one value, and the values of options."""
    kinds = typing.get_type_hints(GridConfig)
    given: list[tuple[str, list[str]]] = []
    for word in argv:
        if word.startswith("--"):
            name, equals, value = word.partition("=")
            given.append((name, [value] if equals else []))
        elif given:
            given[-1][1].append(word)
        else:
            raise UsageError(f"'{word}' is neither a flag nor a value of one (--help_all lists all flags)")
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
            raise UsageError(f"{word} {' '.join(values)}: this flag accepts only one value for the whole grid.")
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
    return next(f.metadata["changes_results"] for f in dataclasses.fields(GridConfig) if f.name == name)


@command
def main(argv: list[str]) -> int:
    """Train the runs that have not ended, and compare all. Return the exit code: 2 where a run failed."""
    argv = make_parser(GridConfig, __doc__).spell_flags(argv)
    if asked := [word for word in argv if word in ("-h", "--help", "--help_all")]:
        parse(GridConfig, asked, __doc__)
    axes, cells = cells_of(argv)
    if cells[0].config.list:
        print("\n".join(map(command_of, cells)))
        return 0
    with explain_interrupt("finished runs are kept; run the same command to continue"):
        failed = train_all(cells)
    for name, error in failed.items():
        print(f"error: {name}: {' '.join(error.split())}", file=sys.stderr)
    if left := [cell for cell in cells if cell.name not in failed]:
        finish(axes, left)
    return 2 if failed else 0


def command_of(cell: Cell) -> str:
    """The command that trains a cell alone."""
    words, left_out, here = [], False, (*marked(GridConfig, "here"), "results_dir")
    for word in cell.words:
        if word.startswith("--"):
            left_out = word[2:].removeprefix("no-") in here
        words += [] if left_out else [word]
    own = ["--results_dir", cell.config.results_dir, "--run_name", cell.name]
    own += ["--resume"] if cell.config.resume else ["--overwrite"]
    return f"python main.py {shlex.join([*words, *own])}"


def train_all(cells: Sequence[Cell]) -> dict[str, str]:
    """Train all cells, here or elsewhere; returns why some could not be."""
    from decentralized.utils.process.progress import bar, within

    config, failed = cells[0].config, {}
    with bar(len(cells), "grid", "run", config.quiet) as ticks:
        if config.cluster:
            from decentralized.training.remote.cluster import texts

            tasks = [json.dumps(_elsewhere(cell)) for cell in cells]
            for k, error in texts(where(config.cluster, config.cluster_options), tasks, train_text):
                if error:
                    failed[cells[k].name] = error
                ticks.update(1)
            return failed
        for k, cell in enumerate(cells):
            with within(f"run {k + 1} of {len(cells)}: {cell.name}"):
                try:
                    train_cell(cell.config)
                except UsageError as error:
                    failed[cell.name] = str(error)
            ticks.update(1)
    return failed


def train_cell(config: Config) -> None:
    """Train one run, unless it has ended, and draw it."""
    from decentralized.training.core.data_split import resolve_workers
    from decentralized.training.runner import train_seeds
    from decentralized.training.storage.run_folder import find_run_folder, lock_run_folder

    config = resolve_workers(config)
    folder = find_run_folder(config)
    with lock_run_folder(folder):
        known = RunFolder(folder).report_path.is_file() and config.resume
        before = _ended(folder, config)
        _, run_dirs = train_seeds(config)
        if config.plots and not (known and before):
            load(PICTURES, "run", "pictures")(run_dirs, folder)


def _ended(folder: Path, config: Config) -> bool:
    """Whether all seeds of a run have ended already."""
    return all(run.stage1.is_finished for run in RunFolder(folder).locate_seeds(config.seed, config.seeds))


def _elsewhere(cell: Cell) -> dict[str, Any]:
    """What another process needs: absolute paths, and no bar."""
    config = cell.config
    paths = absolute(config, "results_dir", "ledger", "ledger_keys")
    return {"words": cell.words, "own": {**paths, "run_name": cell.name, "resume": config.resume, "quiet": True}}


def train_text(text: str) -> str:
    """:func:`train_cell` of what another process wrote; returns what stood in its way, or nothing."""
    task = json.loads(text)
    config = parse(GridConfig, task["words"], __doc__, varied=True)
    try:
        train_cell(dataclasses.replace(config, **task["own"], cluster=None, cluster_options=None))
    except UsageError as error:
        return str(error)
    return ""


def finish(axes: dict[str, list[str]], cells: Sequence[Cell]) -> None:
    """grid.json, the table, the picture, the page."""
    from decentralized.utils.stored.run_files import write_json

    folder = Path(cells[0].config.results_dir)
    folder.mkdir(parents=True, exist_ok=True)
    runs = [{"folder": cell.name, "settings": cell.settings} for cell in cells]
    write_json(RunFolder(folder).grid_path, {"axes": axes, "runs": runs})
    for line in load(PICTURES, "grid", "pictures")(folder, cells[0].config.plots):
        print(line)


if __name__ == "__main__":
    leave(main())
