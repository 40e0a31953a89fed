"""Turn the cells of described columns into features, in training and for new rows alike.

    number, time    its value, NaN where it is missing, and 1 or 0 for "is missing" if a training row was
    date            the same with days since 1970, month, weekday and, if training rows have it, hour
    category        1 or 0 for each of its commonest values

Legend: R rows, F features.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.columns.cell_counts import empty_cells
from decentralized.data.columns.description import LEFT_OUT, Column, read_column
from decentralized.data.columns.guesses import ONE_VALUE, WRITTEN
from decentralized.data.columns.quantiles import measure_scale
from decentralized.data.core.file_search import listed
from decentralized.data.tables.notation import (
    OTHER,
    TRUTH,
    UNKNOWN,
    Amounts,
    choose_marks,
    parse_amounts,
    parse_dates,
    read_categories,
    read_hours,
    spell_category,
    split_days,
    write_cells,
)
from decentralized.data.tables.table_files import Table, shortened
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import free_memory

Values = dict[str, np.ndarray]  # [R] by the name of a column: floats, or categories ('': missing)

MOST_CATEGORIES, FEWEST_CATEGORIES = 500, 50  # that a column may have features for, in a short and in a long table
CATEGORY_CELLS = 50_000_000  # rows times the features of a column, between these
YES_OR_NO = ({"1", "true", "yes", "y"}, {"0", "false", "no", "n"})


# ---- cells to values ---------------------------------------------------------------------------------------------


def read_values(table: Table, columns: Sequence[Column]) -> tuple[Values, list[str]]:
    """Return the values of these columns of a table, and notes on cells that are not as described."""
    values: Values = {}
    notes: list[str] = []
    numeric = [column for column in columns if column.kind in ("number", "value")]
    amounts = {
        one.name: parse_amounts(
            empty_cells(table.cells[one.name], one.absent or ()), table.separator, table.types.get(one.name) == "number"
        )
        for one in numeric
    }
    marks, of_marks = follow_marks(numeric, amounts)
    notes += of_marks
    for column in columns:
        cells = table.cells[column.name]
        if column.kind == "category":
            values[column.name] = read_categories(cells, spell_absent(column)).to_numpy()
            continue
        if column.name in amounts:
            values_R = read_numbers(column, amounts.pop(column.name), marks[column.name], notes)
        else:
            known = empty_cells(cells, column.absent or ())
            values_R = read_hours(known) if column.kind == "time" else read_days(column, known, notes)
        if (is_odd_R := np.isinf(values_R)).any():
            example = shortened(write_cells(cells[is_odd_R]).iloc[0])
            many = f"{int(is_odd_R.sum()):,} cells of {column.name} are read as missing, such as {example}"
            notes.append(many if is_odd_R.sum() > 1 else f"{example} in {column.name} is read as missing")
        values[column.name] = np.where(is_odd_R, np.nan, values_R)
    return values, notes


def spell_absent(column: Column) -> frozenset[str]:
    """Return the words that are missing in a column of categories or labels, as they are compared."""
    return UNKNOWN if column.absent is None else frozenset(map(spell_category, column.absent))


def follow_marks(columns: Sequence[Column], amounts: Mapping[str, Amounts]) -> tuple[dict[str, str], list[str]]:
    """Return the decimal mark of each column in a table, and notes where that is not the one of its description."""
    counts = {name: one.counts for name, one in amounts.items()}
    proven = [counts[one.name].proven == one.mark for one in columns if one.mark and counts[one.name].proven]
    by_itself, marks, changed = choose_marks(counts), {}, defaultdict(list)
    for column in columns:
        own, (mark, is_guess) = counts[column.name], by_itself[column.name]
        if column.scales:
            mark = follow_mark(column, amounts[column.name], mark, is_foreign=bool(proven) and not any(proven))
        elif column.is_stated or (is_guess and column.mark):
            mark = column.mark
        marks[column.name] = mark = mark or "."
        is_shown = own.doubts or own.proofs
        if is_shown and mark != column.mark and (column.mark or is_guess or own.doubts and mark not in own.doubt):
            changed[mark].append(column.name)
    notes = [f"{listed(names, most=5)}: read with a decimal {WRITTEN[mark]} here" for mark, names in changed.items()]
    return marks, notes


def follow_mark(column: Column, amounts: Amounts, by_itself: str, is_foreign: bool) -> str:
    """Return the mark of new cells. It is the described one, unless only the other gives numbers of the known size, or
    the cells prove that, or the table ``is_foreign``: all columns that prove a mark have changed theirs."""
    counts = amounts.counts
    gain = count_inside(amounts.read(".", column.unit), column) - count_inside(amounts.read(",", column.unit), column)
    if abs(gain) > counts.doubts.total() / 2:
        return "." if gain > 0 else ","
    if counts.proven or not column.mark:
        return by_itself
    return OTHER[column.mark] if is_foreign else column.mark


def read_numbers(column: Column, amounts: Amounts, mark: str, notes: list[str]) -> np.ndarray:
    """Return numbers [R] in the unit of their column. Spreadsheets show 0.15 as 15%, and save either."""
    values_R, unit = amounts.read(mark, column.unit), amounts.counts.unit
    if column.scales and not column.unit and unit not in ("", "%"):
        notes.append(f"{column.name} had no unit in training: {unit} is ignored")
        return amounts.read(mark, unit)
    if not column.scales or {column.unit, unit} != {"", "%"}:
        return values_R
    are_shares = max(column.scales[0].high, -column.scales[0].low) <= 1.5
    if unit:
        notes.append(f"{column.name} had no % in training: 15% is read as {0.15 if are_shares else 15}")
        return amounts.read(mark, unit) / np.where(are_shares & (amounts.unit_R == unit), 100, 1)
    sizes = np.abs(values_R[np.isfinite(values_R)])
    if are_shares or not 0 < sizes.max(initial=0) <= 1:
        return values_R
    notes.append(f"{column.name} had % in training: 0.15 is read as 15%")
    return values_R * 100


def read_days(column: Column, cells: pd.Series, notes: list[str]) -> np.ndarray:
    """Return days since 1970 [R] in the order of their column, unless far more dates of this table fit another."""
    by_order, counts = parse_dates(cells)
    orders = counts.orders
    if not orders or counts.fits[column.order] > 0.6 * counts.dates:
        return by_order[column.order or "ymd"]
    if column.scales and counts.doubt:  # as near as can be to the dates of the training
        away = {one: np.abs(by_order[one] - column.scales[0].median) for one in orders}
        years = {one: np.median(days_R[np.isfinite(days_R)]) // (5 * 365) for one, days_R in away.items()}
        orders = [one for one in orders if years[one] == min(years.values())]
    if len(orders) > 1 and counts.doubt:
        raise UsageError(
            f"{shortened(counts.doubt)} in {column.name} can be read in more than one way: write dates as 2003-12-24"
        )
    if column.order:
        notes.append(f"dates of {column.name} do not fit the order {column.order} here, and are read as {orders[0]}")
    return by_order[orders[0]]


def count_inside(values_R: np.ndarray, column: Column) -> int:
    """Return how many values are about as large as those of the training rows."""
    _, _, low, high = column.scales[0]
    least, largest = max(0.0, low, -high), max(high, -low)
    return int(((np.abs(values_R) >= least / 3) & (np.abs(values_R) <= 3 * largest)).sum())


# ---- what the training rows add ----------------------------------------------------------------------------------


def fit_column(column: Column, parts: Sequence[np.ndarray]) -> Column:
    """Return a column with the categories or the scales of the training rows, which come in ``parts``: only counts of
    them are added up. A column that does not vary is left out."""
    rows = sum(map(len, parts))
    if column.kind != "category":
        gaps = sum(int(np.isnan(part).sum()) for part in parts)
        has_hours = column.kind == "date" and any((part[np.isfinite(part)] % 1).any() for part in parts)
        fitted = replace(measure_scales(column, parts, 3 + has_hours), has_gaps=gaps > 0)
        is_constant = fitted.scales[0].low == fitted.scales[0].high and gaps in (0, rows)
        return replace(column, kind=LEFT_OUT, remark=ONE_VALUE) if is_constant else fitted
    counts: Counter[str] = sum((Counter(pd.Series(part).value_counts().to_dict()) for part in parts), Counter())
    if len(counts) < 2:
        return replace(column, kind=LEFT_OUT, remark=ONE_VALUE)
    del counts[""]
    most = max(FEWEST_CATEGORIES, min(MOST_CATEGORIES, CATEGORY_CELLS // rows))
    common = sorted(counts, key=lambda value: (-counts[value], value))[:most]
    if len(counts) > FEWEST_CATEGORIES:
        common = [value for value in common if counts[value] > 1] or common[:1]
    rare = counts.total() - sum(counts[value] for value in common)
    remark = f"{len(counts) - len(common):,} rare values of {rare:,} rows have no feature" if rare else column.remark
    return replace(column, values=tuple(sorted(common)), remark=remark)


def measure_scales(column: Column, parts: Sequence[np.ndarray], of_dates: int) -> Column:
    """Return a column with the scale of each of its quantities; a date has ``of_dates``."""
    quantities = zip(*(split_quantities(column, part)[:of_dates] for part in parts), strict=True)
    return replace(column, scales=tuple(measure_scale(one) for one in quantities))


def split_quantities(column: Column, values_R: np.ndarray) -> list[np.ndarray]:
    """Return the quantities [R] that a column can give."""
    if column.kind != "date":
        return [values_R]
    return [values_R, *split_days(values_R)[1:], (24 * (values_R % 1)).round(4)]


def find_scaling(reading: Mapping[str, Any]) -> tuple[Tensor, Tensor]:
    """Return what is subtracted from each feature [F] and what it is divided by: its median and its interquartile
    range. Features of 1 and 0 stay as they are."""
    pairs = []
    for column in map(read_column, reading["columns"]):
        pairs += [(scale.median, scale.spread) for scale in column.scales]
        pairs += [(0.0, 1.0)] * (len(column.features) - len(column.scales))
    center_F, spread_F = torch.tensor(pairs, dtype=torch.float32).unbind(1)
    return center_F.contiguous(), spread_F.contiguous()


# ---- values to features, and back --------------------------------------------------------------------------------


def encode_values(values: Values, columns: Sequence[Column]) -> np.ndarray:
    """Return the features [R, F], float32. Raises UsageError where they do not fit into memory."""
    R, widths = len(values[columns[0].name]), [len(column.features) for column in columns]
    if 3 * 4 * R * sum(widths) > free_memory():  # a run holds them as read, divided, and scaled
        widest = columns[widths.index(max(widths))].name
        raise UsageError(
            f"table: {R:,} rows of {sum(widths):,} features do not fit into memory: use fewer rows, or leave out "
            f"columns with --ignore_columns ({widest} has {max(widths):,} features)"
        )
    features_RF = np.zeros((R, sum(widths)), dtype=np.float32)
    for column, start, width in zip(columns, np.cumsum([0, *widths]), widths, strict=False):
        values_R = values[column.name]
        if column.kind == "category":
            place_R = place_categories(column, values_R)
            features_RF[place_R >= 0, start + place_R[place_R >= 0]] = 1
            continue
        parts = split_quantities(column, values_R)[: len(column.quantities)] + [np.isnan(values_R)] * column.has_gaps
        features_RF[:, start : start + width] = np.stack(parts, 1)
    return features_RF


def encode_given(inputs: Tensor, reading: Mapping[str, Any]) -> Tensor:
    """Return the features of an array that has the columns of the DataFrame of numbers which a model was trained on;
    other inputs stay as they are."""
    given = reading.get("given")
    if not given or inputs.shape[-1] != len(given):
        return inputs
    places = {name: k for k, name in enumerate(given)}
    parts = [
        (places[one["name"]], is_gap) for one in reading["columns"] for is_gap in (False, True)[: 1 + one["missing"]]
    ]
    values = inputs[..., [place for place, _ in parts]]
    is_gap_F = torch.tensor([is_gap for _, is_gap in parts], device=inputs.device)
    return torch.where(is_gap_F, values.isnan().to(values.dtype), values)


def place_categories(column: Column, values_R: np.ndarray) -> np.ndarray:
    """Return the feature [R] of each category, or -1. True, 1 and yes stand for each other."""
    places = {spell_category(value): k for k, value in enumerate(column.values)}
    if places.keys() <= YES_OR_NO[0] | YES_OR_NO[1] | TRUTH.keys():
        places = {
            word: k for same in YES_OR_NO for value, k in places.items() if value in same for word in same
        } | places
    return pd.Series(values_R, dtype=object).map(places).fillna(-1).to_numpy(np.int64)


def say_surprises(values: Values, columns: Sequence[Column]) -> Iterator[str]:
    """Say which new values the training rows had nothing like: other categories, and numbers far from theirs."""
    for column in columns:
        values_R = values[column.name]
        if column.kind == "category":
            odd = [
                value for value in values_R[place_categories(column, values_R) < 0] if value and value not in UNKNOWN
            ]
            if odd:
                yield f"cells of {column.name} that the model does not know: {len(odd):,}, such as {shortened(odd[0])}"
        elif column.scales:
            _, _, low, high = column.scales[0]
            far = values_R[(values_R < low - (high - low) / 2) | (values_R > high + (high - low) / 2)]
            if len(far) and low < high:
                first, *ends = (write_value(column, value, digits=3) for value in (far[0], low, high))
                yield (
                    f"values of {column.name} far outside those of training (about {' to '.join(ends)}): {len(far):,} "
                    f"of {len(values_R):,}, such as {first}; check their unit"
                )


def write_value(column: Column, value: float, digits: int = 7) -> str:
    """Return a value that is no category as people read it; '?' where it is missing."""
    if np.isnan(value):
        return "?"
    if column.kind == "date":
        return str(np.datetime64(int(np.floor(value)), "D"))
    if column.kind == "time":
        return "{}:{:02}".format(*divmod(round(60 * value), 60))
    return f"{value:.0f}" if 10**digits <= abs(value) < 1e15 else f"{value:.{digits}g}"


def decode_row(columns: Sequence[Column], row_F: Sequence[float]) -> Iterator[str]:
    """Yield the name and the value of each column, from its features."""
    start = 0
    for column in columns:
        features = list(row_F[start : (start := start + len(column.features))])
        if column.kind == "category":
            yield f"{column.name} = {column.values[features.index(1.0)] if 1.0 in features else '?'}"
        else:
            yield f"{column.name} = {write_value(column, features[0])}"
