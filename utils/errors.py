"""The one exception that means 'the user has to change something'.

Entry points catch :class:`UsageError`, print its single line and exit with code 2 (no traceback). Code that treats
some errors or warnings differently asks for their type, never for their words.

Messages name flags as the command line does, and the Python API shows them as keywords (decentralized/api/keywords.py).
A user's name may look like a flag. So put it in quotation marks, or pass it through :func:`protect_names`.
"""

from __future__ import annotations

import difflib
import importlib.util
import re
import sys
from collections.abc import Iterable, Mapping
from contextvars import ContextVar
from pathlib import Path
from typing import TypeVar

from decentralized.utils.wording import inflect_noun

T = TypeVar("T")
MANY, SHOWN = 40, 20  # so many choices are not all listed, but the nearest ones
LEDGER = ("cryptography", "securesystemslib")  # what signing and checking records needs
FLAG = re.compile(r"(?<![\w-])--(?P<negation>no-)?(?P<name>\w+)")
KEYWORDS = {"num_workers": "workers", "mode": "graph"}  # flags that have another name in the Python API
USER_NAMES: ContextVar[set[str] | None] = ContextVar("user_names", default=None)  # None outside the Python API


class UsageError(ValueError):
    """Report bad input. The message is one line that says what is wrong and what to do about it."""


class DamagedFile(UsageError):
    """A file does not hold what this project writes into files of its kind."""


class MissingPackage(UsageError):
    """Files cannot be read, because an optional package is not installed."""


class WrongScores(UsageError):
    """Scores are known to be wrong, so they are not written. A command that has chosen the method takes another."""

    def describe_remedy(self, remedy: str) -> str:
        """Return the cause with what the command does instead. The advice, after the last colon, is left out."""
        cause, _, advice = str(self).rpartition(": ")
        return f"{remedy}, because {cause or advice}"


class ConstantAnswerWarning(UserWarning):
    """A trained model gives the same answer for all test samples."""


def format_keyword(flag: re.Match[str]) -> str:
    """Return the keyword of the Python API for a match of FLAG."""
    keyword = KEYWORDS.get(flag["name"], flag["name"])
    return f"{keyword}=False" if flag["negation"] else keyword


def spell_flags(own_text: str) -> str:
    """Return a text with its flags as the user writes them: as keywords in the Python API, and else unchanged. The text
    must hold no name, path or value of the user's."""
    return own_text if USER_NAMES.get() is None else FLAG.sub(format_keyword, own_text)


def protect_names(values: Iterable[object]) -> None:
    """Keep the running call of the Python API from taking these names or paths of the user's for flags."""
    if (names := USER_NAMES.get()) is not None:
        names.update(str(value) for value in values if isinstance(value, str | Path) and FLAG.search(str(value)))


def name_flag(name: str) -> str:
    """Return a flag as the user writes it: ``lr`` is ``--lr`` on the command line, and ``lr`` in the Python API."""
    return spell_flags(f"--{name}")


def advise_extra(extra: str) -> str:
    """Return how to install an extra of pyproject.toml. The advice fits a clone and an installed package alike."""
    return f"""run pip install ".[{extra}]" in the project's folder"""


def check_installed(packages: Iterable[str], requirements: str, who: str) -> None:
    """Raise UsageError if a package that ``who`` needs is missing. ``requirements`` names the extra that has the
    packages, or the file that lists them."""
    extra = Path(requirements).stem
    if missing := [repr(name) for name in packages if importlib.util.find_spec(name) is None]:
        noun = inflect_noun(len(missing), "package")
        raise UsageError(f"{who} needs the {noun} {', '.join(missing)}: {advise_extra(extra)}.")


def refusal(error: Exception | str) -> int:
    """Print the one line that says what the user has to change, and return the exit code of commands for it.
    (In a single write: several processes may share a terminal.)"""
    print(f"error: {' '.join(str(error).split())}\n", end="", file=sys.stderr)
    return 2


def in_short(error: Exception, most: int = 300) -> str:
    """What a library says, on a line."""
    return " ".join(str(error).split())[:most] or type(error).__name__


def show_text(text: str, most: int = 60) -> str:
    """Return text from elsewhere as a terminal may print it."""
    plain = "".join(letter if letter.isprintable() else "?" for letter in text[:most])
    return plain + "..." * (len(text) > most)


def nearest(name: str, names: Iterable[str], alike: float = 0.5) -> str | None:
    """The name that ``name`` is most likely a misspelling of, whatever its case; None where none is ``alike`` enough
    (0: nothing in common, 1: equal)."""
    by_lower = {known.lower(): known for known in names}
    near = difflib.get_close_matches(name.lower(), by_lower, n=3, cutoff=alike)
    swapped = (known for known in near if sorted(known) == sorted(name.lower()))  # modle: model rather than mode
    return by_lower[next(swapped, near[0])] if near else None


def unknown_name(kind: str, name: str, choices: Iterable[str]) -> UsageError:
    """The error for a name that is in no registry: lists the choices, the nearest ones of many, and the nearest."""
    names = list(choices)
    protect_names(names)
    near = nearest(name, names)
    hint = f" Did you mean '{near}'?" if near else ""
    shown, more = names, ""
    if len(names) > MANY:  # networks of a library, columns of a table
        shown = difflib.get_close_matches(name, names, n=SHOWN, cutoff=0.3) or names[:SHOWN]
        more = f" and {len(names) - len(shown):,} more"
    return UsageError(f"unknown {kind} '{name}'.{hint} Choose from: {', '.join(shown)}{more}.")


def choose(registry: Mapping[str, T], name: str, kind: str) -> T:
    """``registry[name]``, or a :class:`UsageError` that lists the names of the registry."""
    if name not in registry:
        raise unknown_name(kind, name, registry)
    return registry[name]
