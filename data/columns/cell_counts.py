"""Summarize the cells of each column in counts. Those of several tables, or owners, add up, and are all that the kinds
and notations of columns are decided by.

Legend: R rows, D distinct cells.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
import pandas as pd

from decentralized.data.columns.description import Choice
from decentralized.data.tables.notation import (
    NO_NUMBER,
    DateCounts,
    NumberCounts,
    parse_amounts,
    parse_dates,
    read_hours,
    spell_category,
    write_cells,
)
from decentralized.data.tables.table_files import SAMPLE, Table

FEW = 20  # distinct whole numbers that are classes and not values
SHORT = 100  # rows, below which the values of a category are seldom repeated either
PADDED = re.compile(r"^0\d{3,}$", re.MULTILINE)
DIGITS = re.compile(r"[\d.\n]*")
COLLISIONS = 5.0  # that measured whole numbers would have, where counted ones have none


@dataclass(frozen=True)
class CellCounts:
    """Counts of a column. ``words``: cells such as NA and None; ``known``: all others that are not empty, of which
    ``distinct`` differ and ``odd`` of these are no numbers (in a sum, upper bounds); ``few``: these, if they are few.
    ``fractions``, ``padded`` (01234) and ``hours`` count cells. ``counting``: rows of tables that it numbers;
    ``differing``: rows of tables in most of whose rows it differs;
    ``types``: rows by what their file declares, where 'code' is text that has only digits."""

    rows: int = 0
    known: int = 0
    distinct: int = 0
    odd: int = 0
    fractions: int = 0
    padded: int = 0
    hours: int = 0
    counting: int = 0
    differing: int = 0
    words: Counter[str] = field(default_factory=Counter)
    types: Counter[str] = field(default_factory=Counter)
    amounts: NumberCounts = field(default_factory=NumberCounts)
    dates: DateCounts = field(default_factory=DateCounts)
    few: frozenset[str] | None = frozenset()

    def __add__(self, other: CellCounts) -> CellCounts:
        sums = {name: value + getattr(other, name) for name, value in vars(self).items() if name != "few"}
        few = None if self.few is None or other.few is None else self.few | other.few
        if few is None or len(few) > FEW:
            return CellCounts(**sums, few=None)
        return CellCounts(**sums | {"distinct": len(few)}, few=few)

    @property
    def numbers(self) -> int:
        """Return how many cells are numbers, without a unit or in the usual one."""
        return sum(self.amounts.units[unit] for unit in {"", self.amounts.unit})


def summarize_table(table: Table, choices: Mapping[str, Choice]) -> dict[str, CellCounts]:
    """Return the counts of each column of a table with names."""
    return {
        name: summarize_column(table.cells[name], table.separator, table.types.get(name, ""), choices.get(name))
        for name in table.cells
    }


def add_summaries(summaries: Iterable[Mapping[str, CellCounts]]) -> dict[str, CellCounts]:
    """Return the counts of several tables together."""
    total: dict[str, CellCounts] = {}
    for summary in summaries:
        total |= {name: total[name] + counts if name in total else counts for name, counts in summary.items()}
    return total


def summarize_column(column: pd.Series, separator: str, declared: str, choice: Choice | None = None) -> CellCounts:
    """Return the counts of a column. ``declared``: what its file says of its type."""
    choice = choice or Choice()
    column = empty_cells(column, choice.absent or ())
    is_text = column.dtype.kind == "O"
    codes_R, cells_D = pd.factorize(column.to_numpy())
    count_D = np.bincount(codes_R[codes_R >= 0], minlength=len(cells_D))
    is_word_D = np.array([cell.lower() in NO_NUMBER for cell in cells_D] if is_text else count_D < 0, dtype=bool)
    words = Counter({cell: int(n) for cell, n in zip(cells_D[is_word_D], count_D[is_word_D], strict=True) if cell})
    known_D = pd.Series(cells_D[~is_word_D], dtype=column.dtype)
    few = frozenset(map(spell_category, write_cells(known_D))) if len(known_D) <= 2 * FEW else None
    counts = CellCounts(
        len(column), int(count_D[~is_word_D].sum()), len(known_D) if few is None else len(few), odd=len(known_D),
        differing=len(column) * (len(known_D) > len(column) * (0.5 if len(column) >= SHORT else 0.8)),
        words=words, types=Counter({declared: len(column)}), few=few if few is None or len(few) <= FEW else None,
    )  # fmt: skip
    sample = known_D.iloc[:: len(known_D) // SAMPLE + 1]
    is_parsed = len(known_D) <= SAMPLE or choice.kind in ("number", "value")
    if is_parsed or np.isfinite(parse_amounts(sample).by_mark["."]).any():
        amounts = parse_amounts(column, separator, is_declared=declared == "number")
        values_R = amounts.read(amounts.counts.proven or ".", amounts.counts.unit)
        is_doubt_R = amounts.by_mark["."] != amounts.by_mark[","]
        joined = "\n".join(known_D) if is_text and declared != "number" else ""
        is_code = declared == "text" and not words and DIGITS.fullmatch(joined) is not None
        counts = replace(
            counts, amounts=amounts.counts, odd=len(np.unique(codes_R[np.isinf(values_R)])),
            fractions=int((np.isfinite(values_R) & (values_R != np.floor(values_R)) & ~is_doubt_R).sum()),
            padded=len(PADDED.findall(joined)), counting=len(column) * counts_rows(values_R),
            types=Counter({"code" if is_code else declared: len(column)}),
        )  # fmt: skip
    if (is_text and 2 * counts.numbers < counts.known) or choice.kind in ("date", "time"):
        if choice.kind == "time" or np.isfinite(read_hours(sample)).any():
            counts = replace(counts, hours=int(np.isfinite(read_hours(column)).sum()))
        dated = sample[[any(map(str.isdigit, cell)) for cell in write_cells(sample)]]
        if choice.kind == "date" or (len(dated) and 2 * parse_dates(dated)[1].dates >= len(dated)):
            counts = replace(counts, dates=parse_dates(column)[1])
    return counts


def empty_cells(column: pd.Series, words: Collection[str]) -> pd.Series:
    """Return a column in which cells that compare equal to these words are empty."""
    if not words:
        return column
    keys = {spell_category(word) for word in words}
    codes_R, texts_D = pd.factorize(write_cells(column).to_numpy())
    is_absent_R = np.array([spell_category(text) in keys for text in texts_D], dtype=bool)[codes_R]
    return column.mask(is_absent_R, "" if column.dtype.kind == "O" else np.nan)


def counts_rows(values_R: np.ndarray) -> bool:
    """Return whether numbers count rows, of which some may be gone: they are whole and all differ, though they lie so
    close that measured ones would not, or come in order."""
    R = len(values_R)
    if R < 5 or not np.isfinite(values_R).all() or (values_R != np.floor(values_R)).any():
        return False
    gaps = np.diff(np.sort(values_R))
    if gaps.min() != 1:
        return False
    span, steps = gaps.sum() + 1, np.diff(values_R)
    return bool(R * R >= 2 * COLLISIONS * span or (span <= 2 * R and ((steps > 0).all() or (steps < 0).all())))
