"""Keyword arguments as the flags of commands, and errors that name them as keywords."""

from __future__ import annotations

import contextlib
import dataclasses
import re
import sys
import warnings
from collections.abc import Iterator, Mapping
from typing import Any

from decentralized.utils.config import Config
from decentralized.utils.config.parser import OPTIONS
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.config.suggestions import suggest_flag
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import respell_lines
from decentralized.utils.registry import INFLUENCE, NETWORKS, PROTOCOLS, is_of_user
from decentralized.utils.user_code import format_options

TAKE_OPTIONS = {"protocol": PROTOCOLS, "model": NETWORKS, "pruning_algorithm": INFLUENCE}


class UnknownKeyword(UsageError, TypeError):
    """Refuse a keyword: it is bad input, and a TypeError as of any function."""


def make_arguments(settings: Mapping[str, Any], config_class: type[Config]) -> list[str]:
    """Return keyword arguments as the words of a command line."""
    types = {field.name: str(field.type) for field in dataclasses.fields(config_class)}
    names = list(types)
    words = []
    for name, value in settings.items():
        if name not in names:
            hint = _without_dashes(suggest_flag(name, names) or "")
            if any(is_of_user(known, str(settings.get(flag))) for flag, known in TAKE_OPTIONS.items()):
                hint += f" Options of your own code go into option={{'{name}': ...}}."
            raise UnknownKeyword(f"unknown keyword {name}. {hint.strip()}".strip())
        if name in OPTIONS and value is not None:
            words += [f"--{name}={word}" for word in format_options(value)]
        elif isinstance(value, tuple | list):
            if len(value) > 1 and "tuple" not in types[name]:
                advice = "their number, with the first as seed=" if name == "seeds" else "each in a call of its own"
                raise UsageError(f"{name} is a list of {len(value)} values, but takes one: pass {advice}.")
            words += [f"--{name}", *map(str, value)]
        elif value is not None:
            words.append(f"--{name}={value}")
    return words


@contextlib.contextmanager
def name_keywords() -> Iterator[None]:
    """Let errors, warnings and notes name keywords instead of flags, and warnings be lines."""

    def show(message: Warning | str, *_: object) -> None:
        print(f"warning: {_without_dashes(str(message))}", file=sys.stderr)

    with warnings.catch_warnings(), respell_lines(_spell_note):
        warnings.showwarning = show  # type: ignore[assignment]
        try:
            yield
        except UsageError as error:
            error.args = (_without_dashes(str(error)),)
            raise


def _spell_note(note: str) -> str:
    """Return a note with keywords for its flags, unless it has a command. Dashes in the cells of data stay."""
    flags = {field.name for field in dataclasses.fields(PruningConfig)}

    def spell(found: re.Match[str]) -> str:
        is_last = not note.startswith((" ", "="), found.end()) and "no-" not in found[0]  # no value follows
        return _without_dashes(found[0]) + "=" * is_last if found[1] in flags else found[0]

    return note if re.search(r"python |\.py ", note) else re.sub(r"(?<![\w-])--(?:no-)?(\w+)", spell, note)


def _without_dashes(text: str) -> str:
    """Return a message about flags as one about keywords."""
    text = re.sub(r" \(--help_all .*?\)", "", text)
    text = re.sub(r"(--|\b)num_workers\b", "workers", re.sub(r"(--|(?<=unknown ))mode\b", "graph", text))
    return re.sub(r"--(\w+)", r"\1", re.sub(r"--no-(\w+)", r"\1=False", text))
