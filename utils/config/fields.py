"""A flag: a field of a configuration, with its default, its help and its check; and a group of flags.

    @flag_group("data", when=only("dataset_name", "audiofolder"))
    class AudioFlags:
        sample_rate: int = flag(8000, help="audio: sampling rate in Hz", check=HERTZ)

A configuration derives from its groups. A group's ``check_together``, if it has one, gets the whole configuration.
"""

from __future__ import annotations

import dataclasses
import math
import re
import types
import typing
from collections.abc import Callable, Collection, Sequence
from functools import cache
from pathlib import Path
from typing import Any, TypeVar, dataclass_transform

from decentralized.utils.errors import UsageError, name_flag, unknown_name
from decentralized.utils.files import check_text
from decentralized.utils.registry import also_taken, knows

G = TypeVar("G")
Check = tuple[Callable[[Any], bool], str]

LARGEST = 10**15  # every number; integers are exact in float64 and far from the end of int64
OPTION = "NAME=VALUE"  # the metavar of flags whose words add up when they are repeated

POSITIVE: Check = (lambda v: v > 0, "must be greater than 0")
LEARNING: Check = (POSITIVE[0], f"{POSITIVE[1]}. To score a trained network, use dl.influence(model, train, queries)")
CONCENTRATION: Check = (POSITIVE[0], f"{POSITIVE[1]}. For one class each, use --partition shards --shards_per_worker 1")
NOT_NEGATIVE: Check = (lambda v: v >= 0, "must be 0 or greater")
FRACTION: Check = (lambda v: 0 < v < 1, "must be between 0 and 1, both excluded")
NOT_ABOVE_ONE: Check = (lambda v: 0 <= v <= 1, "must be at least 0 and at most 1")
BELOW_ONE: Check = (lambda v: 0 <= v < 1, "must be at least 0 and below 1")
PIXELS: Check = (lambda v: 1 <= v <= 4096, "must be from 1 to 4096 pixels")
HERTZ: Check = (lambda v: 1000 <= v <= 384_000, "must be from 1,000 to 384,000 Hz")
VOCABULARY: Check = (lambda v: 300 <= v <= 1_000_000, "must be from 300 to 1,000,000 tokens")
SHARE: Check = (lambda v: 0 < v <= 1, "must be above 0 and at most 1")
BITS: Check = (lambda v: 2 <= v <= 16, "must be from 2 to 16")
SEEDS: Check = (lambda v: 1 <= v <= 10_000, "must be from 1 to 10000")  # more are a mistake in typing, days later


# Groups of --help in their order. A group that is not here is a command's own, and stands before them.
GROUPS = (
    "data", "partition", "network", "algorithm", "graph", "training", "faults", "privacy", "simulated time", "split",
    "machine", "run", "ledger",
)  # fmt: skip

MARKS = {
    "file": "names a file: its content counts, not its path",
    "own": "each process of a run may have another",
    "job": "a piece of the run that is computed elsewhere needs it, though it changes no number",
    "here": "is about this command: neither replayed nor handed on",
    "named": "has its place in the names of runs",
}


class AtLeast:
    """Mark a default that the data may raise (extras/fitting_length.py). A given or recorded number is final."""


class AtLeastInt(AtLeast, int):
    """Such a default of a whole number."""


class AtLeastFloat(AtLeast, float):
    """Such a default of any number."""


@dataclasses.dataclass(frozen=True)
class When:
    """A flag counts where the condition holds; ``needs`` says in words what it needs, with fields of the configuration
    in braces. Of several on a flag the first that does not hold speaks."""

    counts: Callable[[Any], bool]  # of a Config; flags of main_pruned.py get a PruningConfig
    needs: str


def flag(
    default: Any,
    group: str = "",
    help: str = "",
    *,
    choices: Collection[str] | None = None,
    check: Check | None = None,
    changes_results: bool = True,
    metavar: str | None = None,
    when: When | tuple[When, ...] | None = None,
    marks: str | None = None,
) -> Any:
    """A field of a Config. ``group``: its section in --help, unless :func:`flag_group` gives it.
    ``choices``: names, or a registry, whose later entries count too. ``changes_results``:
    whether it changes the numbers of a run; paths, verbosity and plots do not, and are left out when two
    configurations are compared. ``metavar``: what --help calls its value. ``when``: in which configurations it counts
    (default: in all). ``marks``: words of :data:`MARKS`. A command that declares a flag of another one again takes over
    what it does not say of these two."""
    metadata = {
        "group": group, "help": help, "choices": choices, "check": check, "changes_results": changes_results,
        "metavar": metavar, "when": (when,) if isinstance(when, When) else when, "marks": marks and marks.split(),
    }  # fmt: skip
    if unknown := set(metadata["marks"] or ()) - set(MARKS):
        raise TypeError(f"no such marks: {unknown}")
    if isinstance(default, list):
        raise TypeError("use a tuple")
    return dataclasses.field(default=default, metadata=metadata)


@dataclass_transform(frozen_default=True)
def flag_group(section: str, when: When | None = None, changes_results: bool = True) -> Callable[[type[G]], type[G]]:
    """Make a class of flags a frozen dataclass whose flags share a section of --help, and a condition, which is asked
    before their own. ``changes_results``: False where none of them does."""

    def make_group(group: type[G]) -> type[G]:
        for field in vars(group).values():
            if isinstance(field, dataclasses.Field):
                own = field.metadata
                shared = {"group": section, "changes_results": changes_results and own["changes_results"]}
                conditions = {"when": (when, *(own["when"] or ()))} if when else {}
                field.metadata = types.MappingProxyType({**own, **shared, **conditions})
        return dataclasses.dataclass(frozen=True)(group)

    return make_group


def fix_order(names: str) -> type:
    """Return a class that, as the last base of a dataclass, puts these of its fields first and in this order."""
    return dataclasses.make_dataclass("InOrder", [(name, Any, None) for name in names.split()], frozen=True)


def check_groups(config: Any) -> None:
    """Raise :class:`UsageError` where a group of a configuration finds settings that do not go together."""
    for group in reversed(type(config).__mro__):
        if "check_together" in vars(group):
            group.check_together(config)


def select_group(config: Any, group: type) -> dict[str, Any]:
    """Return the values that a configuration has for the flags of a group, by name."""
    return {name: getattr(config, name) for name in read_type_hints(group)}


@cache
def declared(config_class: type, name: str, what: str) -> Sequence[Any]:
    """What the declaration of a flag says of ``when`` or ``marks``, or that of the flag in whose place it stands."""
    for kind in config_class.__mro__:
        found = kind.__dict__.get("__dataclass_fields__", {}).get(name)
        if found is not None and found.metadata.get(what) is not None:
            return found.metadata[what]
    return ()


@cache
def read_type_hints(config_class: type[Any]) -> dict[str, Any]:
    """Return the types of all fields of a configuration."""
    return typing.get_type_hints(config_class)


@cache
def marked(config_class: type, mark: str) -> tuple[str, ...]:
    """The names of the flags with a mark."""
    return tuple(f.name for f in dataclasses.fields(config_class) if mark in declared(config_class, f.name, "marks"))


def check_fields(config: Any) -> None:
    """Raises :class:`UsageError` of a value that a flag does not take."""
    for f in dataclasses.fields(config):
        check_value(f, getattr(config, f.name))


def check_value(f: dataclasses.Field, value: Any) -> None:
    """Raise :class:`UsageError` unless a flag takes this value."""
    meta = f.metadata
    for number in value if isinstance(value, tuple) else (value,):
        if isinstance(number, str):
            check_text(name_flag(f.name), number)
        if isinstance(number, float) and not math.isfinite(number):
            raise UsageError(f"{name_flag(f.name)} {number}: the value must be finite.")
        if isinstance(number, int | float) and abs(number) >= LARGEST:
            raise UsageError(f"{name_flag(f.name)} {number}: the value must be below {LARGEST:.0e}.")
    for one in value if isinstance(value, tuple) else () if value is None else (value,):
        if meta["choices"] and not knows(meta["choices"], one):
            raise unknown_name(name_flag(f.name), str(one), [*meta["choices"], *also_taken(meta["choices"])])
        if meta["check"] and not meta["check"][0](one):
            raise UsageError(f"{name_flag(f.name)} is {one}: it {meta['check'][1]}.")


def check_run_name(name: str) -> None:
    """Raises :class:`UsageError` unless the name is that of a folder in --results_dir (or in folders in it)."""
    path = Path(name)
    if path.is_absolute() or ".." in path.parts or not path.parts:
        raise UsageError(
            f"--run_name {name!r} is not a folder inside --results_dir: use a name such as first, and set the place "
            "with --results_dir."
        )


def where(cluster: str | None, options: str | None) -> str | None:
    """--cluster and --cluster_options as one word, for :mod:`extras.clusters.cluster`. Raises :class:`UsageError` of
    an unknown place, and of options without SLURM."""
    if cluster and not re.fullmatch(r"t(cp|ls)://[^/:]+:[0-9]{1,5}|(local|slurm):[1-9][0-9]{0,3}|recipes", cluster):
        raise UsageError(
            f"--cluster {cluster}: use tcp://HOST:PORT, tls://HOST:PORT, local:K with K processes, slurm:K with K "
            "jobs, or recipes to run the job files yourself."
        )
    if options is None:
        return cluster
    if not (cluster or "").startswith("slurm:"):
        raise UsageError("--cluster_options needs --cluster slurm:K.")
    return f"{cluster}?{options}"
