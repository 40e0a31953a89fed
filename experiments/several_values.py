"""Read and rewrite a command line in which flags have several values. This file loads no PyTorch."""

from __future__ import annotations

import dataclasses
import re
import typing
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.fields import flag, read_type_hints, where
from decentralized.utils.config.parser import ALIASES, read_flags
from decentralized.utils.errors import UsageError
from decentralized.utils.user_code import format_options

GRID_FLAGS = ("cluster", "cluster_options", "list", "job")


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
        False, "grid", "print a command for each run and seed instead of training, for a job array",
        changes_results=False, marks="here",
    )
    job: int | None = flag(
        None, "grid", "train only this line of --list, counted from 1, and write no table", changes_results=False,
        marks="here",
    )

    def check(self) -> None:
        """Settings that do not go together."""
        super().check()
        where(self.cluster, self.cluster_options)


def read_job_flags(argv: Sequence[str]) -> dict[str, Any]:
    """Return the values of ``--list`` and ``--job``, where they are switched on."""
    if not any(word.partition("=")[0] in ("--list", "--job") for word in argv):
        return {}
    groups = [(word, *values) for word, values in group_values(argv) if word in ("--list", "--no-list", "--job")]
    flags = read_flags(GridConfig, [word for group in groups for word in group], "")
    return {name: value for name, value in flags.items() if value is not False}


def has_job_flag(argv: Sequence[str]) -> bool:
    """Return whether a command line lists the jobs of an experiment, or runs one of them."""
    return not {"-h", "--help", "--help_all"} & set(argv) and bool(read_job_flags(argv))


def is_experiment(argv: Sequence[str], kind: type) -> bool:
    """Return whether a command line is for this folder, and not for a single run."""
    return has_several_values(argv, kind) or has_job_flag(argv)


def has_several_values(argv: Sequence[str], kind: type) -> bool:
    """Return whether a command line gives several values to a flag of which a run has one."""
    if not argv or not argv[0].startswith("--") or {"-h", "--help", "--help_all"} & set(argv):
        return False
    hints = read_type_hints(kind)
    for word, values in group_values(argv):
        name = word[2:].replace("-", "_")
        name = ALIASES.get(name, name)
        if name == "option" and any("=" not in value for value in values[1:]):
            return True
        is_axis = name in hints and (may_vary(name) or not hasattr(Config, name))
        has_several = len(values) > 1 and not any(re.match("-[a-z]", value) for value in values)  # a mistyped flag
        if is_axis and has_several and typing.get_origin(hints[name]) is not tuple:
            return True
    return False


def take_flags(argv: Sequence[str], names: Sequence[str]) -> tuple[list[str], dict[str, list[str]]]:
    """Return a command line without the flags of these names, and their values."""
    words, taken = [], {}
    for word, values in group_values(argv):
        if word[2:] in names and values:
            taken[word[2:]] = list(dict.fromkeys(values))
        else:
            words += [word, *values]
    return words, dict(sorted(taken.items()))


def remove_flags(words: Sequence[str], names: Collection[str]) -> list[str]:
    """Return a command line without these flags and their values."""
    kept = [(flag, values) for flag, values in group_values(words) if flag[2:].removeprefix("no-") not in names]
    return [word for flag, values in kept for word in (flag, *values)]


def spell_settings(settings: Mapping[str, Any]) -> list[str]:
    """Return settings as the words of a command line."""
    words = []
    for name, value in settings.items():
        if value is None or isinstance(value, bool):
            words.append(f"--{name}" if value else f"--no-{name}")
        else:
            words += [f"--{name}", *map(str, value if isinstance(value, tuple) else [value])]
    return words


def group_values(argv: Sequence[str]) -> list[tuple[str, list[str]]]:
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


def split_flags(argv: Sequence[str], kind: type) -> tuple[list[str], dict[str, list[str]], dict[str, list[str]]]:
    """Return the words that hold for all runs, the flags of which each run has one value, and the values of options."""
    kinds, given = read_type_hints(kind), group_values(argv)
    fixed: list[str] = []
    axes: dict[str, list[str]] = {}
    options = split_options([values for word, values in given if word == "--option"])
    for word, values in [(word, values) for word, values in given if word != "--option"]:
        name, different = word[2:], list(dict.fromkeys(values))
        several = typing.get_origin(kinds.get(name)) is tuple  # values of one run
        if len(different) < 2 or several:
            axes.pop(name, None)
            fixed += [word, *(values if several else different)]
        elif name == "seed" or (name in kinds and not may_vary(name)):
            hint = " For several seeds, use --seeds N." if name == "seed" else ""
            raise UsageError(f"{word} {' '.join(values)}: this flag accepts only one value for the whole grid.{hint}")
        else:
            axes[name] = different
    return fixed, axes, options


def split_options(given: Sequence[Sequence[str]]) -> dict[str, list[str]]:
    """Return the values of each option, from the words of each --option: beta=0.1 0.3, or beta=0.1 beta=0.3."""
    options: dict[str, dict[str, None]] = {}
    for words in given:
        name = None
        for word in words or [""]:
            [word] = format_options([word if "=" in word or name is None else f"{name}={word}"])
            name, _, value = word.partition("=")
            options.setdefault(name, {})[value] = None
    return {name: list(values) for name, values in options.items()}


def may_vary(name: str) -> bool:
    """Return whether a flag changes results. A recipe does so through the defaults that it sets."""
    fields = dataclasses.fields(GridConfig)
    return name == "recipe" or any(f.metadata["changes_results"] for f in fields if f.name == name)
