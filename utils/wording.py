"""Phrases of messages, pages and plots: a count with its noun, a list, and a number of bytes with its unit."""

from __future__ import annotations

import unicodedata
from collections.abc import Sequence

BYTE_UNITS = ("B", "kB", "MB", "GB", "TB")


def count_noun(count: float, noun: str, plural: str | None = None) -> str:
    """Return a count with its noun: '1 value', '1,200 values', '0.5 epochs'.

    Pass ``plural`` where it is not the noun with an s: ``count_noun(3, "class", "classes")``.
    """
    number = f"{int(count):,}" if float(count).is_integer() else f"{count:,g}"
    return f"{number} {inflect_noun(count, noun, plural)}"


def inflect_noun(count: float, noun: str, plural: str | None = None) -> str:
    """Return the singular or plural that fits a count, for a sentence that omits the number or formats it itself."""
    if count == 1:
        return noun
    return plural or f"{noun}s"


def spell_list(words: Sequence[str], conjunction: str = "and") -> str:
    """Return one or more words as a list in a sentence: 'a', 'a and b', 'a, b and c'."""
    return f" {conjunction} ".join(filter(None, (", ".join(words[:-1]), words[-1])))


def format_bytes(count: float) -> str:
    """Return a number of bytes with three significant digits and a decimal unit: '512 B', '1.5 kB', '1 MB'."""
    amount = float(f"{count:.3g}")  # round before choosing the unit, so that 999,900 bytes are 1 MB
    for unit in BYTE_UNITS[:-1]:
        if amount < 1000:
            return f"{amount:g} {unit}"
        amount /= 1000
    return f"{amount:,g} {BYTE_UNITS[-1]}"


def shortened(text: str) -> str:
    """A cell in quotes, for a message: users may have whole texts in one."""
    return repr(text if len(text) <= 60 else f"{text[:40]}...{text[-10:]}")


def one_line(text: str) -> str:
    """A name as pages, tables and terminals can show it: on one line, without control characters."""
    if not text.isprintable():
        text = "".join(letter for letter in text if letter.isprintable() or letter.isspace())
    return " ".join(text.split())


def plain_name(name: str) -> str:
    """The name of a column as names are compared."""
    return " ".join(unicodedata.normalize("NFC", name).replace("_", " ").replace("-", " ").split()).casefold()
