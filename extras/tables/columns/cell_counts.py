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

from decentralized.extras.tables.columns.description import Choice
from decentralized.extras.tables.files.cell_values import are_plain, read_plain_numbers
from decentralized.extras.tables.files.multipliers import has_multipliers
from decentralized.extras.tables.files.notation import (
    LONG_YEAR,
    MULTIPLIERS,
    NO_NUMBER,
    Amounts,
    DateCounts,
    NumberCounts,
    parse_amounts,
    parse_dates,
    read_hours,
    spell_category,
    write_array,
    write_cells,
)
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import Table

FEW = 20  # distinct whole numbers that are classes and not values
SHORT = 100  # rows, below which the values of a category are seldom repeated either
PADDED = re.compile(r"\n0\d{3,}(?=\n)")
DIGITS = re.compile(r"[\d.\n]*")
PLAIN_WORDS = sorted(filter(are_plain, NO_NUMBER))  # such as - and an empty cell
NO_NUMBERS, NO_DATES = NumberCounts(), DateCounts()  # shared by the thousands of columns of a wide table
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
    amounts: NumberCounts = field(default_factory=lambda: NO_NUMBERS)
    dates: DateCounts = field(default_factory=lambda: NO_DATES)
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
    return {name: summarize_column(table, name, choices.get(name)) for name in table.arrays}


def add_summaries(summaries: Iterable[Mapping[str, CellCounts]]) -> dict[str, CellCounts]:
    """Return the counts of several tables together."""
    total: dict[str, CellCounts] = {}
    for summary in summaries:
        total |= {name: total[name] + counts if name in total else counts for name, counts in summary.items()}
    return total


def summarize_column(table: Table, name: str, choice: Choice | None = None) -> CellCounts:
    """Count the cells of a column, and how many of them are numbers, times and dates.

    Parsing is slow, so a sample of the distinct cells decides what is worth parsing, unless the user's ``choice`` names
    the kind."""
    choice = choice or Choice()
    declared = table.types.get(name, "")
    cells_R = _get_cells(table, name, choice.absent)
    counts, known_D = _count_cells(cells_R, declared)
    sample_D = known_D[:: len(known_D) // SAMPLE + 1]

    if len(known_D) <= SAMPLE or choice.kind in ("number", "value") or _has_numbers(sample_D):
        if _is_multiplied(name, known_D, choice):
            counts = replace(counts, multiplied=len(cells_R))
        amounts = parse_column(table, name, choice.absent, has_multipliers=counts.multiplied > 0)
        counts = _add_number_counts(counts, amounts, cells_R, known_D, declared)

    is_mostly_text = cells_R.dtype.kind == "O" and 2 * counts.numbers < counts.known
    if is_mostly_text or choice.kind in ("date", "time"):
        column = pd.Series(cells_R, dtype=cells_R.dtype)
        sample = pd.Series(sample_D, dtype=cells_R.dtype)
        if choice.kind == "time" or np.isfinite(read_hours(sample)).any():
            counts = replace(counts, hours=int(np.isfinite(read_hours(column)).sum()))
        if choice.kind == "date" or _has_dates(sample):
            _, date_counts = parse_dates(column)
            has_short_years = not all(map(LONG_YEAR.search, write_cells(sample)))
            counts = replace(counts, dates=date_counts, short_years=len(column) if has_short_years else 0)
    return counts


def parse_column(table: Table, name: str, absent: tuple[str, ...] | None, has_multipliers: bool) -> Amounts:
    """Parse a column as numbers, in which the ``absent`` words are missing. The table keeps the result, because the
    counts, the search for codes and the features all need it."""
    key = (name, absent or (), has_multipliers)
    if key not in table.parsed:
        cells_R = _get_cells(table, name, absent)
        is_declared = table.types.get(name) == "number"
        table.parsed[key] = parse_amounts(cells_R, table.separator, is_declared, has_multipliers)
    return table.parsed[key]


def _get_cells(table: Table, name: str, absent: tuple[str, ...] | None) -> np.ndarray:
    """Return the cells [R] of a column, in which the ``absent`` words are empty."""
    return empty_cells(table.cells[name], absent).to_numpy() if absent else table.arrays[name]


def _count_cells(cells_R: np.ndarray, declared: str) -> tuple[CellCounts, np.ndarray]:
    """Return the counts that need no parsing, and the distinct cells that are neither empty nor a word such as NA."""
    if cells_R.dtype.kind == "O":
        texts = cells_R.tolist()
        distinct = dict.fromkeys(texts)
        if are_plain(distinct):  # nearly all columns of a wide table
            words = [word for word in PLAIN_WORDS if word in distinct]
        else:
            words = [text for text in distinct if text.lower() in NO_NUMBER]
        missing = {word: texts.count(word) for word in words}
        for word in words:
            del distinct[word]
        known_D = np.fromiter(distinct, object, len(distinct))
    else:
        is_missing_R = np.isnan(cells_R)
        missing = {"": int(is_missing_R.sum())}
        known_D = pd.unique(cells_R[~is_missing_R])

    distinct_count = len(known_D)
    few_values = None
    if len(known_D) <= 2 * FEW:  # several spellings of one value may leave few values
        spellings = frozenset(map(spell_category, write_array(known_D)))
        distinct_count = len(spellings)
        few_values = spellings if len(spellings) <= FEW else None

    row_count = len(cells_R)
    differing_share = 0.5 if row_count >= SHORT else 0.8
    counts = CellCounts(
        rows=row_count,
        known=row_count - sum(missing.values()),
        distinct=distinct_count,
        odd=len(known_D),
        differing=row_count if len(known_D) > differing_share * row_count else 0,
        words=Counter({word: count for word, count in missing.items() if word}),
        types=Counter({declared: row_count}),
        few=few_values,
    )
    return counts, known_D


def _add_number_counts(
    counts: CellCounts, amounts: Amounts, cells_R: np.ndarray, known_D: np.ndarray, declared: str
) -> CellCounts:
    """Return the counts of a column with what its numbers show. ``known_D`` holds its distinct cells."""
    values_R = amounts.read(amounts.counts.proven or ".", amounts.counts.unit)
    is_fraction_R = (values_R > np.floor(values_R)) & (amounts.by_mark["."] == amounts.by_mark[","])

    is_text = cells_R.dtype.kind == "O" and declared != "number"
    all_text = "\n".join(known_D.tolist()) if is_text else ""
    is_code = declared == "text" and not counts.words and DIGITS.fullmatch(all_text) is not None
    return replace(
        counts,
        amounts=amounts.counts,
        odd=len(set(cells_R[np.isinf(values_R)])),
        fractions=int(np.count_nonzero(is_fraction_R)),
        padded=len(PADDED.findall(f"\n{all_text}\n")),
        counting=counts.rows if counts_rows(values_R) else 0,
        types=Counter(code=counts.rows) if is_code else counts.types,
    )


def _is_multiplied(name: str, known_D: np.ndarray, choice: Choice) -> bool:
    """Return whether 1.2K is 1200 in a column. The unit K in --columns says that it is not."""
    if choice.has_multipliers is not None:
        return choice.has_multipliers
    if known_D.dtype.kind != "O" or (choice.unit or "").lower() in MULTIPLIERS:
        return False
    return has_multipliers(name, known_D.tolist())


def _has_numbers(cells_D: np.ndarray) -> bool:
    """Return whether any cell is a number."""
    if cells_D.dtype.kind == "O" and read_plain_numbers(cells_D[:1]) is not None:
        return True
    return bool(np.isfinite(parse_amounts(cells_D, has_multipliers=True).by_mark["."]).any())


def _has_dates(cells: pd.Series) -> bool:
    """Return whether at least half of the cells that contain a digit are dates."""
    has_digits = [any(map(str.isdigit, cell)) for cell in write_array(cells.to_numpy())]
    if not any(has_digits):
        return False
    with_digits = cells[has_digits]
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
    sorted_R = np.sort(values_R)
    if R < 5 or not -np.inf < sorted_R[0] <= sorted_R[-1] < np.inf:  # NaN comes last
        return False
    gaps = sorted_R[1:] - sorted_R[:-1]
    if gaps.min() != 1 or (values_R != np.floor(values_R)).any():
        return False
    span = gaps.sum() + 1
    would_repeat = R * R >= 2 * COLLISIONS * span  # R random values in this span give R * R / (2 * span) equal pairs
    steps = np.diff(values_R)
    is_sorted = (steps > 0).all() or (steps < 0).all()
    return bool(would_repeat or (is_sorted and span <= 2 * R))
