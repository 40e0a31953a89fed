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
from decentralized.utils.config.suggestions import suggest_flag
from decentralized.utils.errors import UsageError


def make_arguments(settings: Mapping[str, Any], config_class: type[Config]) -> list[str]:
    """Return keyword arguments as the words of a command line."""
    names = [field.name for field in dataclasses.fields(config_class)]
    words = []
    for name, value in settings.items():
        if name not in names:
            raise TypeError(f"unknown keyword {name}. {_without_dashes(suggest_flag(name, names) or '')}".strip())
        if isinstance(value, tuple | list):
            words += [f"--{name}", *map(str, value)]
        elif value is not None:
            words.append(f"--{name}={value}")
    return words


@contextlib.contextmanager
def name_keywords() -> Iterator[None]:
    """Let errors and warnings name keywords instead of flags, and warnings be lines."""

    def show(message: Warning | str, *_: object) -> None:
        print(f"warning: {_without_dashes(str(message))}", file=sys.stderr)

    with warnings.catch_warnings():
        warnings.showwarning = show  # type: ignore[assignment]
        try:
            yield
        except UsageError as error:
            error.args = (_without_dashes(str(error)),)
            raise


def _without_dashes(text: str) -> str:
    """Return a message about flags as one about keywords."""
    text = re.sub(r" \(--help_all .*?\)", "", text)
    text = re.sub(r"(--|\b)num_workers\b", "workers", re.sub(r"(--|(?<=unknown ))mode\b", "graph", text))
    return re.sub(r"--(\w+)", r"\1", re.sub(r"--no-(\w+)", r"\1=False", text))
