"""Turn the cells of described columns into features, in training and for new rows alike.

    number, time    its value, NaN where it is missing, and 1 or 0 for "is missing" if a training row was
    date            the same with days since 1970, month, weekday and, if training rows have it, hour
    category        1 or 0 for each of its commonest values

Legend: R rows, F features.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import repeat
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.core.file_search import listed
from decentralized.extras.tables.columns.cell_counts import empty_cells, parse_column
from decentralized.extras.tables.columns.description import LEFT_OUT, Column, read_column
from decentralized.extras.tables.columns.guesses import ONE_VALUE, WRITTEN
from decentralized.extras.tables.columns.quantiles import measure_scale
from decentralized.extras.tables.files import notation
from decentralized.extras.tables.files.notation import Amounts, NumberCounts
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import free_memory
from decentralized.utils.wording import shortened

Values = dict[str, np.ndarray]  # [R] by the name of a column: floats, or categories ('': missing)

MOST_CATEGORIES, FEWEST_CATEGORIES = 500, 50  # that a column may have features for, in a short and in a long table
CATEGORY_CELLS = 50_000_000  # rows times the features of a column, between these
YES_OR_NO = ({"1", "true", "yes", "y"}, {"0", "false", "no", "n"})


# ---- cells to values ---------------------------------------------------------------------------------------------


def read_values(table: Table, columns: Sequence[Column]) -> tuple[Values, list[str]]:
    """Read these columns of a table. Return their values, and notes on cells that are not as described."""
    numeric_columns = [column for column in columns if column.kind in ("number", "value")]
    amounts = {one.name: parse_column(table, one.name, one.absent, one.has_multipliers) for one in numeric_columns}
    marks, notes = follow_marks(numeric_columns, amounts)
    values: Values = {}
    for column in columns:
        if column.kind == "category":
            values[column.name] = notation.read_categories(table.cells[column.name], spell_absent(column)).to_numpy()
            continue
        if column.name in amounts:
            values_R = read_numbers(column, amounts.pop(column.name), marks[column.name], notes)
        elif column.kind == "time":
            values_R = notation.read_hours(empty_cells(table.cells[column.name], column.absent or ()))
        else:
            cells = table.cells[column.name]
            values_R = read_days(column, empty_cells(cells, column.absent or ()), notes)
            if column.is_past:
                values_R = notation.move_into_past(values_R, cells)
        is_unreadable_R = np.isinf(values_R)
        if is_unreadable_R.any():
            notes.append(_describe_unreadable(column.name, table.cells[column.name][is_unreadable_R]))
        values[column.name] = np.where(is_unreadable_R, np.nan, values_R)
    return values, notes


def _describe_unreadable(name: str, cells: pd.Series) -> str:
    """Say that these cells of a column are read as missing."""
    example = shortened(notation.write_cells(cells).iloc[0])
    if len(cells) == 1:
        return f"{example} in {name} is read as missing"
    return f"{len(cells):,} cells of {name} are read as missing, such as {example}"


def spell_absent(column: Column) -> frozenset[str]:
    """Return the words that are missing in a column of categories or labels, as they are compared."""
    return notation.UNKNOWN if column.absent is None else frozenset(map(notation.spell_category, column.absent))


def follow_marks(columns: Sequence[Column], amounts: Mapping[str, Amounts]) -> tuple[dict[str, str], list[str]]:
    """Choose the decimal mark of each numeric column in one table. Return the marks, and notes on the columns whose
    mark differs from their description."""
    counts = {name: column_amounts.counts for name, column_amounts in amounts.items()}
    marks_of_cells = notation.choose_marks(counts)
    is_foreign = _has_other_marks(columns, counts)

    marks = {}
    changed_names = defaultdict(list)  # by their new mark
    for column in columns:
        mark, is_guess = marks_of_cells[column.name]
        if column.scales:  # the column is fitted, so these are new rows
            mark = follow_mark(column, amounts[column.name], by_itself=mark, is_foreign=is_foreign)
        elif column.is_stated or (is_guess and column.mark):
            mark = column.mark
        mark = mark or "."
        marks[column.name] = mark
        if _is_surprising_mark(mark, is_guess, column, counts[column.name]):
            changed_names[mark].append(column.name)

    notes = []
    for mark, names in changed_names.items():
        notes.append(f"{listed(names, most=5)}: read with a decimal {WRITTEN[mark]} here")
    return marks, notes


def _has_other_marks(columns: Sequence[Column], counts: Mapping[str, NumberCounts]) -> bool:
    """Return whether some columns prove their decimal mark, and each of them proves another than the described one."""
    proving = [column for column in columns if column.mark and counts[column.name].proven]
    return bool(proving) and all(counts[column.name].proven != column.mark for column in proving)


def _is_surprising_mark(mark: str, is_guess: bool, column: Column, counts: NumberCounts) -> bool:
    """Return whether the user should be told that a column is read with this decimal mark."""
    do_cells_have_marks = counts.doubts or counts.proofs
    if not do_cells_have_marks or mark == column.mark:
        return False
    is_read_as_thousands = counts.doubts and mark not in counts.doubt
    return bool(column.mark or is_guess or is_read_as_thousands)


def follow_mark(column: Column, amounts: Amounts, by_itself: str, is_foreign: bool) -> str:
    """Return the mark of new cells. It is the described one, unless only the other gives numbers of the known size, or
    the cells prove that, or the table ``is_foreign``: all columns that prove a mark have changed theirs."""
    counts = amounts.counts
    gain = count_inside(amounts.read(".", column.unit), column) - count_inside(amounts.read(",", column.unit), column)
    if abs(gain) > counts.doubts.total() / 2:
        return "." if gain > 0 else ","
    if counts.proven or not column.mark:
        return by_itself
    return notation.OTHER[column.mark] if is_foreign else column.mark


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
    by_order, counts = notation.parse_dates(cells)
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
    """Return a column with the categories or the scales of its training values, or left out if they do not vary.

    The values come in ``parts``, of which only counts are added up."""
    if column.kind == "category":
        return _fit_categories(column, parts)
    return _fit_quantities(column, parts)


def _fit_quantities(column: Column, parts: Sequence[np.ndarray]) -> Column:
    """Return a column of numbers, times or dates with its scales, and with whether values are missing."""
    row_count = sum(map(len, parts))
    missing_count = sum(int(np.count_nonzero(np.isnan(part))) for part in parts)
    has_hours = column.kind == "date" and any((part[np.isfinite(part)] % 1).any() for part in parts)
    fitted = measure_scales(column, parts, of_dates=4 if has_hours else 3)
    is_constant = fitted.scales[0].low == fitted.scales[0].high and missing_count in (0, row_count)
    if is_constant:
        return replace(column, kind=LEFT_OUT, remark=ONE_VALUE)
    return replace(fitted, has_gaps=missing_count > 0)


def _fit_categories(column: Column, parts: Sequence[np.ndarray]) -> Column:
    """Return a column of categories with its commonest values, each of which gets a feature."""
    counts: Counter[str] = Counter()
    for part in parts:
        counts.update(part.tolist())
    if len(counts) < 2:
        return replace(column, kind=LEFT_OUT, remark=ONE_VALUE)
    del counts[""]

    row_count = sum(map(len, parts))
    feature_limit = max(FEWEST_CATEGORIES, min(MOST_CATEGORIES, CATEGORY_CELLS // row_count))
    common = sorted(counts, key=lambda value: (-counts[value], value))[:feature_limit]
    if len(counts) > FEWEST_CATEGORIES:  # among so many, a value that occurs once gets no feature
        common = [value for value in common if counts[value] > 1] or common[:1]
    column = replace(column, values=tuple(sorted(common)))

    rare_rows = counts.total() - sum(counts[value] for value in common)
    if rare_rows:
        rare_values = len(counts) - len(common)
        return replace(column, remark=f"{rare_values:,} rare values of {rare_rows:,} rows have no feature")
    return column


def measure_scales(column: Column, parts: Sequence[np.ndarray], of_dates: int) -> Column:
    """Return a column with the scale of each of its quantities; a date has ``of_dates``."""
    quantities = zip(*(split_quantities(column, part)[:of_dates] for part in parts), strict=True)
    return replace(column, scales=tuple(measure_scale(one) for one in quantities))


def split_quantities(column: Column, values_R: np.ndarray) -> list[np.ndarray]:
    """Return the quantities [R] that a column can give."""
    if column.kind != "date":
        return [values_R]
    return [values_R, *notation.split_days(values_R)[1:], (24 * (values_R % 1)).round(4)]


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
    R = len(values[columns[0].name])
    widths = [len(column.features) for column in columns]
    if 3 * 4 * R * sum(widths) > free_memory():  # a run holds them as read, divided, and scaled
        widest = columns[widths.index(max(widths))].name
        raise UsageError(
            f"table: {R:,} rows of {sum(widths):,} features do not fit into memory: use fewer rows, or leave out "
            f"columns with --ignore_columns ({widest} has {max(widths):,} features)"
        )
    features_RF = np.zeros((R, sum(widths)), dtype=np.float32)
    for column, start in zip(columns, np.cumsum([0, *widths]).tolist(), strict=False):
        values_R = values[column.name]
        if column.kind == "category":
            place_R = place_categories(column, values_R)
            features_RF[place_R >= 0, start + place_R[place_R >= 0]] = 1
            continue
        if column.is_cut:
            values_R = values_R.clip(column.scales[0].low, column.scales[0].high)
        column_features = split_quantities(column, values_R)[: len(column.quantities)]
        if column.has_gaps:
            column_features.append(np.isnan(values_R))
        for place, feature_R in enumerate(column_features, start):
            features_RF[:, place] = feature_R
    return features_RF


def encode_given(inputs: Tensor, reading: Mapping[str, Any]) -> Tensor:
    """Turn an array into the features of a model that was trained on a numeric DataFrame with the same columns. Return
    any other inputs unchanged."""
    frame_names = reading.get("given")
    if not frame_names or inputs.shape[-1] != len(frame_names):
        return inputs
    places = {name: k for k, name in enumerate(frame_names)}
    source_places = []  # for each feature, the input column that it comes from
    is_missing_flag = []  # for each feature, whether it says "is missing" instead of the value
    for column in reading["columns"]:
        source_places.append(places[column["name"]])
        is_missing_flag.append(False)
        if column["missing"]:
            source_places.append(places[column["name"]])
            is_missing_flag.append(True)
    values = inputs[..., source_places]
    for column in reading["columns"]:
        for word in column.get("absent", ()):
            if re.fullmatch(r"-?\d+(\.\d+)?", word):
                is_column_F = torch.tensor(source_places, device=inputs.device) == places[column["name"]]
                values = torch.where(is_column_F & (values == float(word)), torch.nan, values)
    is_missing_flag_F = torch.tensor(is_missing_flag, device=inputs.device)
    return torch.where(is_missing_flag_F, values.isnan().to(values.dtype), values)


def place_categories(column: Column, values_R: np.ndarray) -> np.ndarray:
    """Return the feature [R] of each category, or -1. True, 1 and yes stand for each other."""
    places = {notation.spell_category(value): k for k, value in enumerate(column.values)}
    if places.keys() <= YES_OR_NO[0] | YES_OR_NO[1] | notation.TRUTH.keys():
        places = {
            word: k for same in YES_OR_NO for value, k in places.items() if value in same for word in same
        } | places
    return np.fromiter(map(places.get, values_R, repeat(-1)), np.int64, len(values_R))


def say_surprises(values: Values, columns: Sequence[Column]) -> Iterator[str]:
    """Say which new values the training rows had nothing like: other categories, and numbers far from theirs."""
    for column in columns:
        values_R = values[column.name]
        if column.kind == "category":
            odd = [
                value for value in values_R[place_categories(column, values_R) < 0]
                if value and value not in notation.UNKNOWN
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
