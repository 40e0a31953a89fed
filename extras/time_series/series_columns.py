"""Prepare the columns of series: numbers are written plainly, by the notation of each column in each file, and sites
in one spelling.

Legend: R rows, D distinct values.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed
from decentralized.extras.tables.files.cell_values import MARKS, month_of, numbers
from decentralized.extras.tables.files.header_rows import MOSTLY
from decentralized.extras.tables.files.notation import Amounts, choose_marks, name_alike, parse_amounts
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.files.time_columns import WRITTEN, Timed
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import plain_name

Notation = dict[str, dict[str, str]]  # by the name of a column: its decimal mark, its unit, its file's separator
Notes = dict[tuple[str, str], str]  # by column and subject, so that many files give one note
WORDS = {mark: word for word, mark in MARKS.items()}


def unfold_months(one: Timed) -> Timed:
    """Return a table with a row for each year and a column for each month as a series of months; others as they are."""
    cells = one.table.cells
    months = {name: month for name in cells if (month := month_of(name.lower()))}
    if one.dated or sorted(months.values()) != list(range(1, 13)):
        return one
    years_R = one.by_order[""]
    if not ((years_R == years_R.round()) & (years_R >= 1000) & (years_R < 3000)).all():
        return one
    sums = [name for name in cells if name not in months and cells[name].nunique() > len(cells) / 2]
    row_R, called = np.repeat(np.arange(len(cells)), 12), one.table.file.name.partition(".")[0]
    others = cells.drop(columns=[*months, *sums]).iloc[row_R].reset_index(drop=True)
    values = pd.Series(cells[list(months)].to_numpy().ravel(), dtype=object, name=called)
    month_R = (12 * (years_R[:, None] - 1970) + np.array(list(months.values())) - 1).ravel().astype(np.int64)
    note = "the columns of the months are one series (--sites columns makes each a site)"
    table = replace(
        one.table, cells=pd.concat([values, others.drop(columns=called, errors="ignore")], axis=1),
        line_R=one.table.line_R[row_R], types={**one.table.types, called: one.table.types.get(next(iter(months)), "")},
        notes=(*one.table.notes, note + (f", without {listed(sums, most=5)}" if sums else "")),
    )  # fmt: skip
    seconds_R = month_R.astype("datetime64[M]").astype("datetime64[s]").astype(np.float64)
    return Timed(table, True, dict.fromkeys(WRITTEN, seconds_R), {called: one.units.get(next(iter(months)), "")})


@dataclass(frozen=True)
class NumericColumn:
    """Hold a parsed column of numbers, the decimal mark that its own table suggests, and whether that is a guess."""

    name: str
    amounts: Amounts
    mark: str
    is_guess: bool


def write_columns_plainly(
    found: Sequence[Timed], naming: Sequence[str], asked: str | None, known: Mapping[str, Any] | None
) -> tuple[list[Timed], Notation, list[str]]:
    """Rewrite tables with plain numbers and one spelling of each word. Return them, their notation, and notes.

    ``naming``: the plain names of the columns that name sites, where 12A is no amount. ``asked``: --decimal_mark.
    ``known``: how a model's training tables were read. Raise UsageError if nothing decides a column's decimal mark."""
    columns_by_table = [_find_numeric_columns(timed.table, naming, asked) for timed in found]
    usual_sizes = _measure_usual_sizes([column for columns in columns_by_table for column in columns])

    notation: Notation = {}
    notes: Notes = {}
    plain_tables = []
    for timed, columns in zip(found, columns_by_table, strict=True):
        marks = {}
        for column in columns:
            if known is not None:
                mark = _keep_notation(timed.table, column, known)
            elif column.is_guess:
                mark = _settle_guess(timed.table, column, columns, usual_sizes, notes)
            else:
                mark = column.mark
            marks[column.name] = mark
            _record_notation(timed.table, column, mark, notation, notes)
        plain_tables.append(_write_numbers(timed, columns, marks))

    spelling_notes = _unify_spellings(plain_tables, columns_by_table, naming)
    return plain_tables, notation, [*notes.values(), *spelling_notes]


def _find_numeric_columns(table: Table, naming: Sequence[str], asked: str | None) -> list[NumericColumn]:
    """Parse a table's columns of numbers, and choose their decimal marks by this table alone."""
    parsed = _parse_columns(table, naming)
    marks = choose_marks({name: amounts.counts for name, amounts in parsed.items()}, MARKS.get(asked or "", ""))
    return [NumericColumn(name, parsed[name], mark, is_guess) for name, (mark, is_guess) in marks.items()]


def _measure_usual_sizes(columns: Sequence[NumericColumn]) -> dict[str, list[float]]:
    """Return, by plain name, the sizes of the columns whose mark is certain. Skip the work if no mark is a guess."""
    sizes: dict[str, list[float]] = {}
    if any(column.is_guess for column in columns):
        for column in columns:
            if not column.is_guess:
                sizes.setdefault(plain_name(column.name), []).append(_measure_size(column.amounts, column.mark))
    return sizes


def _settle_guess(
    table: Table, column: NumericColumn, table_columns: Sequence[NumericColumn],
    usual_sizes: Mapping[str, list[float]], notes: Notes,
) -> str:  # fmt: skip
    """Return the decimal mark of a column in doubt: the one that gives it the size that it has in other tables.

    Without such tables, keep the guess and add a note, or raise UsageError if nothing supports the guess."""
    key = plain_name(column.name)
    usual_size = np.median(usual_sizes.get(key, np.nan))
    if np.isfinite(usual_size):
        return min(".,", key=lambda mark: abs(_measure_size(column.amounts, mark) - usual_size))

    counts = column.amounts.counts
    doubt = f"{table.file.name}: {counts.doubt} in the column {column.name!r} can be a fraction or thousands"
    has_support = counts.short or counts.separated or any(other.amounts.counts.proven for other in table_columns)
    if not has_support:
        raise UsageError(f"timeseries: {doubt}: set --decimal_mark to point or comma")
    note = f"{doubt}, and is read with a decimal {WORDS[column.mark]}; --decimal_mark chooses another"
    notes.setdefault((key, "mark"), note)
    return column.mark


def _record_notation(table: Table, column: NumericColumn, mark: str, notation: Notation, notes: Notes) -> None:
    """Add a column to ``notation``, where its first table and its first mark count. Note other units, and bounds."""
    key = plain_name(column.name)
    counts = column.amounts.counts
    first = notation.setdefault(key, {"mark": mark, "unit": counts.unit, "separator": table.separator})
    if mark and not first["mark"]:
        first.update(mark=mark, separator=table.separator)
    if counts.unit and first["unit"] and counts.unit != first["unit"]:
        notes[key, "unit"] = f"the column {column.name!r} has {first['unit']} and {counts.unit}: neither is converted"
    if counts.bounds:
        notes[key, "bounds"] = f"bounds in the column {column.name!r} are read as values: <0.5 would be 0.5"


def _write_numbers(timed: Timed, columns: Sequence[NumericColumn], marks: Mapping[str, str]) -> Timed:
    """Return a copy of a table in which these columns hold plain numbers. Their units move to ``units``."""
    cells = timed.table.cells.copy()
    units = {}
    for column in columns:
        unit = column.amounts.counts.unit
        cells[column.name] = _write_values(cells[column.name], column.amounts.read(marks[column.name], unit))
        if unit:
            units[column.name] = unit
    notes = timed.table.notes
    if "," in marks.values():
        notes = (*notes, "decimal commas")
    return replace(timed, table=replace(timed.table, cells=cells, notes=notes), units=units | timed.units)


def _unify_spellings(
    tables: Sequence[Timed], columns_by_table: Sequence[Sequence[NumericColumn]], naming: Sequence[str]
) -> list[str]:
    """Give each word and each site one spelling in all tables, in place. Return a note if spellings were merged."""
    text_names = []
    for timed, columns in zip(tables, columns_by_table, strict=True):
        numeric_names = {column.name for column in columns}
        text_names += [name for name in timed.table.cells if name not in numeric_names or plain_name(name) in naming]
    merged = []
    for name in dict.fromkeys(text_names):
        merged += _spell_alike([timed.table.cells for timed in tables], name)
    return [f"names that differ only in spelling are one: {listed(merged, most=3)}"] if merged else []


def _parse_columns(table: Table, naming: Sequence[str]) -> dict[str, Amounts]:
    """Return the columns of numbers."""
    parsed = {}
    for name in table.cells:
        amounts = parse_amounts(table.cells[name], table.separator, table.types.get(name) == "number")
        values_R, has_unit = amounts.read(".", amounts.counts.unit), bool(amounts.counts.unit)
        count, odd = np.isfinite(values_R).sum(), np.isinf(values_R).sum()
        if count and count >= (MOSTLY if has_unit else 0.5) * (count + odd):
            if plain_name(name) not in naming or (amounts.unit_R is None and not amounts.counts.doubts):
                parsed[name] = amounts
    return parsed


def _measure_size(amounts: Amounts, mark: str) -> float:
    """Return the logarithm of the middle size of the numbers; NaN where all are 0."""
    values_R = amounts.read(mark, amounts.counts.unit)
    sizes = np.abs(values_R[np.isfinite(values_R) & (values_R != 0)])
    return float(np.log(np.median(sizes))) if len(sizes) else np.nan


def _keep_notation(table: Table, column: NumericColumn, known: Mapping[str, Any]) -> str:
    """Return the decimal mark of a column of new data: normally the mark that it had in training.

    The column keeps its own mark if its cells prove it, or if its file has another separator and leaves no doubt. Raise
    UsageError if its unit differs from that of the training."""
    counts = column.amounts.counts
    trained_columns = list(known["notation"].values())
    is_like_first = known["layout"] == "columns" or len(trained_columns) == 1
    trained = known["notation"].get(plain_name(column.name), trained_columns[0] if is_like_first else {})
    if counts.unit and trained.get("unit") and counts.unit != trained["unit"]:
        raise UsageError(
            f"timeseries: {table.file}: the column {column.name!r} is in {counts.unit}, but the model was trained on "
            f"{trained['unit']}: convert it"
        )
    if not trained or counts.proven or not counts.doubts:
        return column.mark
    if table.separator != trained["separator"] and not column.is_guess:
        return column.mark
    mark = trained["mark"] or MARKS[known["decimal_mark"]]
    if mark not in counts.doubts:
        warnings.warn(
            f"{table.file}, column {column.name!r}: {counts.doubt} is read as thousands, because the decimal "
            f"mark of the training tables was a {WORDS[mark]}: if it is a fraction, write it with a {WORDS[mark]}",
            stacklevel=2,
        )
    return str(mark)


def _write_values(column: pd.Series, values_R: np.ndarray) -> pd.Series:
    """Return the cells with numbers as Python writes them; what is no number stays."""
    if np.array_equal(numbers(column), values_R, equal_nan=True):
        return column
    values_D, codes_R = np.unique(values_R, return_inverse=True)
    texts_R = np.array([repr(value).removesuffix(".0") for value in values_D.tolist()], dtype=object)[codes_R]
    return column.where(np.isinf(values_R) | (column == ""), texts_R)


def _spell_alike(tables: Sequence[pd.DataFrame], name: str) -> list[str]:
    """Give the words of a column one spelling in all tables, in place, and return the others: NORTH is North."""
    having = [cells for cells in tables if name in cells]
    column = pd.concat([cells[name] for cells in having], ignore_index=True)
    spelled, merged = name_alike(column, missing=())
    if spelled.nunique() < column.nunique():  # else 007 stays as it is written
        for cells, part_R in zip(having, np.split(spelled.to_numpy(), np.cumsum(list(map(len, having)))), strict=False):
            cells[name] = pd.Series(part_R, index=cells.index, dtype=object)
    return merged
