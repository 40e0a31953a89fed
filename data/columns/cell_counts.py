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
from decentralized.data.tables.multipliers import has_multipliers
from decentralized.data.tables.notation import (
    LONG_YEAR,
    MULTIPLIERS,
    NO_NUMBER,
    DateCounts,
    NumberCounts,
    parse_amounts,
    parse_dates,
    read_hours,
    spell_category,
    write_cells,
)
from decentralized.data.tables.separated_text import SAMPLE
from decentralized.data.tables.table_files import Table

FEW = 20  # distinct whole numbers that are classes and not values
SHORT = 100  # rows, below which the values of a category are seldom repeated either
PADDED = re.compile(r"^0\d{3,}$", re.MULTILINE)
DIGITS = re.compile(r"[\d.\n]*")
COLLISIONS = 5.0  # that measured whole numbers would have, where counted ones have none


@dataclass(frozen=True)
class CellCounts:
    """Counts of a column. ``words``: cells such as NA and None; ``known``: all others that are not empty, of which
    ``distinct`` differ and ``odd`` of these are no numbers (in a sum, upper bounds); ``few``: these, if they are few.
    ``fractions``, ``padded`` (01234) and ``hours`` count cells. ``multiplied``: rows of tables in which 1.2K is 1200;
    ``short_years``: rows of tables whose years have two digits; ``counting``: rows of tables that it numbers;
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
    multiplied: int = 0
    short_years: int = 0
    words: Counter[str] = field(default_factory=Counter)
    types: Counter[str] = field(default_factory=Counter)
    amounts: NumberCounts = field(default_factory=NumberCounts)
    dates: DateCounts = field(default_factory=DateCounts)
    few: frozenset[str] | None = frozenset()

    def __add__(self, other: CellCounts) -> CellCounts:
        if self.is_empty != other.is_empty:  # a file that lacks a column says nothing about its kind
            return other if self.is_empty else self
        sums = {name: value + getattr(other, name) for name, value in vars(self).items() if name != "few"}
        few = None if self.few is None or other.few is None else self.few | other.few
        if few is None or len(few) > FEW:
            return CellCounts(**sums, few=None)
        return CellCounts(**sums | {"distinct": len(few)}, few=few)

    @property
    def is_empty(self) -> bool:
        """Return whether all cells are empty."""
        return not self.known and not self.words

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
    """Count the cells of a column, and how many of them are numbers, times and dates.

    ``declared`` is the type that the file gives the column. Parsing is slow, so a sample of the distinct cells decides
    what is worth parsing, unless the user's ``choice`` names the kind."""
    choice = choice or Choice()
    column = empty_cells(column, choice.absent or ())
    counts, known_D = _count_cells(column, declared)
    sample = known_D.iloc[:: len(known_D) // SAMPLE + 1]

    if len(known_D) <= SAMPLE or choice.kind in ("number", "value") or _has_numbers(sample):
        if _is_multiplied(column, known_D, choice):
            counts = replace(counts, multiplied=len(column))
        counts = _add_number_counts(counts, column, known_D, separator, declared)

    is_mostly_text = column.dtype.kind == "O" and 2 * counts.numbers < counts.known
    if is_mostly_text or choice.kind in ("date", "time"):
        if choice.kind == "time" or np.isfinite(read_hours(sample)).any():
            counts = replace(counts, hours=int(np.isfinite(read_hours(column)).sum()))
        if choice.kind == "date" or _has_dates(sample):
            _, date_counts = parse_dates(column)
            has_short_years = not all(map(LONG_YEAR.search, write_cells(sample)))
            counts = replace(counts, dates=date_counts, short_years=len(column) if has_short_years else 0)
    return counts


def _count_cells(column: pd.Series, declared: str) -> tuple[CellCounts, pd.Series]:
    """Return the counts that need no parsing, and the distinct cells that are neither empty nor a word such as NA."""
    codes_R, cells_D = pd.factorize(column.to_numpy())
    count_D = np.bincount(codes_R[codes_R >= 0], minlength=len(cells_D))
    if column.dtype.kind == "O":
        is_missing_D = np.array([cell.lower() in NO_NUMBER for cell in cells_D], dtype=bool)
    else:
        is_missing_D = np.zeros(len(cells_D), dtype=bool)
    missing_counts = zip(cells_D[is_missing_D], count_D[is_missing_D], strict=True)
    known_D = pd.Series(cells_D[~is_missing_D], dtype=column.dtype)

    distinct_count = len(known_D)
    few_values = None
    if len(known_D) <= 2 * FEW:  # several spellings of one value may leave few values
        spellings = frozenset(map(spell_category, write_cells(known_D)))
        distinct_count = len(spellings)
        few_values = spellings if len(spellings) <= FEW else None

    row_count = len(column)
    differing_share = 0.5 if row_count >= SHORT else 0.8
    counts = CellCounts(
        rows=row_count,
        known=int(count_D[~is_missing_D].sum()),
        distinct=distinct_count,
        odd=len(known_D),
        differing=row_count if len(known_D) > differing_share * row_count else 0,
        words=Counter({word: int(count) for word, count in missing_counts if word}),
        types=Counter({declared: row_count}),
        few=few_values,
    )
    return counts, known_D


def _add_number_counts(
    counts: CellCounts, column: pd.Series, known_D: pd.Series, separator: str, declared: str
) -> CellCounts:
    """Parse a column as numbers, and return its counts with what that shows. ``known_D`` holds its distinct cells."""
    amounts = parse_amounts(column, separator, declared == "number", has_multipliers=counts.multiplied > 0)
    values_R = amounts.read(amounts.counts.proven or ".", amounts.counts.unit)
    depends_on_mark_R = amounts.by_mark["."] != amounts.by_mark[","]
    is_fraction_R = np.isfinite(values_R) & (values_R != np.floor(values_R)) & ~depends_on_mark_R

    is_text = column.dtype.kind == "O" and declared != "number"
    all_text = "\n".join(known_D) if is_text else ""
    is_code = declared == "text" and not counts.words and DIGITS.fullmatch(all_text) is not None
    return replace(
        counts,
        amounts=amounts.counts,
        odd=column[np.isinf(values_R)].nunique(),
        fractions=int(is_fraction_R.sum()),
        padded=len(PADDED.findall(all_text)),
        counting=len(column) if counts_rows(values_R) else 0,
        types=Counter({"code" if is_code else declared: len(column)}),
    )


def _is_multiplied(column: pd.Series, known_D: pd.Series, choice: Choice) -> bool:
    """Return whether 1.2K is 1200 in a column. The unit K in --columns says that it is not."""
    if choice.has_multipliers is not None:
        return choice.has_multipliers
    if column.dtype.kind != "O" or (choice.unit or "").lower() in MULTIPLIERS:
        return False
    return has_multipliers(str(column.name), known_D.tolist())


def _has_numbers(cells: pd.Series) -> bool:
    """Return whether any cell is a number."""
    return bool(np.isfinite(parse_amounts(cells, has_multipliers=True).by_mark["."]).any())


def _has_dates(cells: pd.Series) -> bool:
    """Return whether at least half of the cells that contain a digit are dates."""
    with_digits = cells[[any(map(str.isdigit, cell)) for cell in write_cells(cells)]]
    if not len(with_digits):
        return False
    _, date_counts = parse_dates(with_digits)
    return 2 * date_counts.dates >= len(with_digits)


def empty_cells(column: pd.Series, words: Collection[str]) -> pd.Series:
    """Return a column in which cells that compare equal to these words are empty."""
    if not words:
        return column
    keys = {spell_category(word) for word in words}
    codes_R, texts_D = pd.factorize(write_cells(column).to_numpy())
    is_absent_R = np.array([spell_category(text) in keys for text in texts_D], dtype=bool)[codes_R]
    return column.mask(is_absent_R, "" if column.dtype.kind == "O" else np.nan)


def counts_rows(values_R: np.ndarray) -> bool:
    """Return whether a column holds row numbers, of which some may be missing.

    Row numbers are whole and all differ. They are also sorted, or lie so close together that measured values would
    repeat.

    They are no feature, because tables are often sorted by their label.
    """
    R = len(values_R)
    if R < 5 or not np.isfinite(values_R).all() or (values_R != np.floor(values_R)).any():
        return False
    gaps = np.diff(np.sort(values_R))
    if gaps.min() != 1:
        return False
    span = gaps.sum() + 1
    would_repeat = R * R >= 2 * COLLISIONS * span  # R random values in this span give R * R / (2 * span) equal pairs
    steps = np.diff(values_R)
    is_sorted = (steps > 0).all() or (steps < 0).all()
    return bool(would_repeat or (is_sorted and span <= 2 * R))
