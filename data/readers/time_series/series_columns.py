"""Prepare the columns of series: numbers are written plainly, by the notation of each column in each file, and sites
in one spelling.

Legend: R rows, D distinct values.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed
from decentralized.data.tables.cell_values import MARKS, month_of, numbers
from decentralized.data.tables.headers import MOSTLY
from decentralized.data.tables.notation import Amounts, choose_marks, name_alike, parse_amounts
from decentralized.data.tables.table_files import Table, plain_name
from decentralized.data.tables.time_columns import WRITTEN, Timed
from decentralized.utils.errors import UsageError

Notation = dict[str, dict[str, str]]  # by the name of a column: its decimal mark, its unit, its file's separator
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


def write_columns_plainly(
    found: Sequence[Timed], naming: Sequence[str], asked: str | None, known: Mapping[str, Any] | None
) -> tuple[list[Timed], Notation, list[str]]:
    """Return the tables with plain numbers and one spelling of each word, their notation, and notes.

    ``naming``: plain names of columns that name sites, where 12A is no amount. ``asked``: --decimal_mark. ``known``:
    how the tables were read that a model was trained on. Raises UsageError where nothing says what a number is."""
    parsed = [_parse_columns(one.table, naming) for one in found]
    marks = [choose_marks({name: amounts.counts for name, amounts in own.items()}, MARKS.get(asked or "", ""))
             for own in parsed]  # fmt: skip
    sizes: dict[str, list[float]] = {}
    if any(is_guess for own in marks for _, is_guess in own.values()):
        for own, chosen in zip(parsed, marks, strict=True):
            for name in (name for name in own if not chosen[name][1]):
                sizes.setdefault(plain_name(name), []).append(_measure_size(own[name], chosen[name][0]))
    notation: Notation = {}
    notes: dict[tuple[str, str], str] = {}  # one of each kind for a column, however many files there are
    plain = []
    for one, own, chosen in zip(found, parsed, marks, strict=True):
        cells, units, has_commas = one.table.cells.copy(), dict[str, str](), False
        for name, amounts in own.items():
            (mark, is_guess), key, counts = chosen[name], plain_name(name), amounts.counts
            if known is not None:
                mark = _keep_notation(one.table, name, amounts, chosen[name], known)
            elif is_guess and np.isfinite(size := np.median(sizes.get(key, np.nan))):
                mark = min(".,", key=lambda tried: abs(_measure_size(amounts, tried) - size))
            elif is_guess:
                doubt = f"{one.table.file.name}: {counts.doubt} in the column {name!r} can be a fraction or thousands"
                if not (counts.short or counts.separated or any(other.counts.proven for other in own.values())):
                    raise UsageError(f"timeseries: {doubt}: set --decimal_mark to point or comma")
                said = f"{doubt}, and is read with a decimal {WORDS[mark]}; --decimal_mark chooses another"
                notes.setdefault((key, "mark"), said)
            first = notation.setdefault(key, {"mark": mark, "unit": counts.unit, "separator": one.table.separator})
            if mark and not first["mark"]:
                first |= {"mark": mark, "separator": one.table.separator}
            if counts.unit and first["unit"] and counts.unit != first["unit"]:
                notes[key, "unit"] = f"the column {name!r} has {first['unit']} and {counts.unit}: neither is converted"
            if counts.bounds:
                notes[key, "bounds"] = f"bounds in the column {name!r} are read as values: <0.5 would be 0.5"
            cells[name] = _write_values(cells[name], amounts.read(mark, counts.unit))
            units |= {name: counts.unit} if counts.unit else {}
            has_commas |= mark == ","
        table = replace(one.table, cells=cells, notes=(*one.table.notes, *["decimal commas"] * has_commas))
        plain.append(replace(one, table=table, units=units | one.units))
    words = dict.fromkeys(name for one, own in zip(plain, parsed, strict=True) for name in one.table.cells
                          if name not in own or plain_name(name) in naming)  # fmt: skip
    merged = [text for name in words for text in _spell_alike([one.table.cells for one in plain], name)]
    spelling = [f"names that differ only in spelling are one: {listed(merged, most=3)}"] if merged else []
    return plain, notation, [*notes.values(), *spelling]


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


def _keep_notation(table: Table, name: str, amounts: Amounts, own: tuple[str, bool], known: Mapping[str, Any]) -> str:
    """Return the decimal mark of a new column: that of the training, unless its cells show another one, or its file is
    of another kind and leaves no doubt. Raises UsageError for another unit."""
    columns, counts = list(known["notation"].values()), amounts.counts
    is_like_first = known["layout"] == "columns" or len(columns) == 1
    then = known["notation"].get(plain_name(name), columns[0] if is_like_first else {})
    if counts.unit and then.get("unit") and counts.unit != then["unit"]:
        raise UsageError(
            f"timeseries: {table.file}: the column {name!r} is in {counts.unit}, but the model was trained on "
            f"{then['unit']}: convert it"
        )
    if not then or counts.proven or not counts.doubts or (table.separator != then["separator"] and not own[1]):
        return own[0]
    mark = then["mark"] or MARKS[known["decimal_mark"]]
    if mark not in counts.doubts:
        warnings.warn(
            f"{table.file}, column {name!r}: {counts.doubt} is read as thousands, because the decimal "
            f"mark of the training tables was a {WORDS[mark]}: if it is a fraction, write it with a {WORDS[mark]}",
            stacklevel=2,
        )
    return str(mark)


def _write_values(column: pd.Series, values_R: np.ndarray) -> pd.Series:
    """Return the cells with numbers as Python writes them; what is no number stays."""
    if np.array_equal(numbers(column)[0], values_R, equal_nan=True):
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
