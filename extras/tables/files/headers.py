"""Find the row that names the columns of a table, and leave out what is no data: titles, units, totals, footnotes.

Legend: R rows, K columns.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import cache, partial
from itertools import compress

import numpy as np
import pandas as pd

from decentralized.extras.tables.files.cell_values import times
from decentralized.extras.tables.files.header_rows import MOSTLY, Header, join_header_rows, judge_once, read_names
from decentralized.extras.tables.files.notation import NO_NUMBER, find_missing, parse_amounts
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, NoteKind
from decentralized.utils.wording import one_line, plain_name, shortened

LAST = 6  # rows, among which totals and footnotes stand
TOTAL = re.compile(
    r"(?:grand |sub-? ?)?(?:totals?|totale|totaal|sum|summe|somme|suma|gesamt(?:ergebnis|summe)?|insgesamt"
    r"|zwischensumme|mean|average|avg\.?|median|mittelwert|durchschnitt|moyenne|合计|合計|итого)(?:[ :(].{0,30})?"
    r"|.{1,30} (?:total|ergebnis)",
    re.IGNORECASE,
)
SUBTOTAL = re.compile(r".total|zwischensumme", re.IGNORECASE)
STATISTIC = re.compile(r"sd|std\.?|st\.? ?dev\.?|standard deviation|min(?:imum)?|max(?:imum)?|count|n", re.IGNORECASE)
FOOTNOTE = re.compile(r"[*#©`]|(?:sources?|notes?|quelle|stand)\b|(?:\S+ ){3}", re.IGNORECASE)


def name_table(
    table: Table, wanted: Collection[str] = (), known: Sequence[str] = (), is_new: bool = False, may_join: bool = True
) -> Table:
    """Find the header of a table. Return the rows of data with named columns, and with notes on the rows left out.

    wanted: names of which a header has at least one
    known: names for the columns if there is no header, from a training table that had none
    is_new: whether the rows are to be predicted, so that a row in doubt stays
    may_join: whether the header may have several rows

    Raise UsageError if the table is empty, or has a name twice."""
    if not len(table.cells):
        raise UsageError(f"{table.file} is empty")
    if table.types:  # a file that declares its columns has their names in its first row
        first_row, has_names = 0, True
    else:
        first_row, has_names = find_header(table.cells.iloc[:SAMPLE], wanted)
    joined = None
    if may_join and not table.types:
        joined = join_header_rows(table, first_row, has_names, wanted, is_new)

    if joined and not _has_only_units(table, joined, is_new):
        header = joined
    elif has_names and (not known or _has_any(table.cells.iloc[first_row], wanted)):
        header = Header(first=first_row, last=first_row, names=read_names(table.cells, first_row))
    else:
        header = Header(first=first_row, last=first_row - 1, names=_make_up_names(table, known))  # it has no rows
    _check_unique_names(table, header.names, has_several_rows=joined is not None)
    data = _take_rows_below(table, header)
    return data if table.types else leave_out_summaries(data, is_new)


def _make_up_names(table: Table, known: Sequence[str]) -> list[str]:
    """Return names for a table without a header: the ``known`` ones if their number fits, or else numbered ones."""
    K = table.cells.shape[1]
    return list(known) if len(known) == K else [f"column {k + 1}" for k in range(K)]


def _check_unique_names(table: Table, names: Sequence[str], has_several_rows: bool) -> None:
    """Raise UsageError if two columns have the same name."""
    duplicates = [name for name, count in Counter(names).most_common() if name and count > 1]
    if duplicates:
        remark = ", whose header has several rows" if has_several_rows else ""
        raise UsageError(f"{table.file}{remark}: the column {duplicates[0]!r} is duplicated: rename or delete one")


def _take_rows_below(table: Table, header: Header) -> Table:
    """Return the rows below a header, with its names, the types of the columns, and notes on the header."""
    names = header.names
    if not table.separator:  # no separator can have slipped in, so a cell beside the table is a remark
        names = [name or f"column {k + 1}" for k, name in enumerate(names)]
    types = dict(table.types)
    if table.is_number_RK is not None:
        has_numbers_K = np.atleast_1d(table.is_number_RK[header.last + 1 :].any(0))
        types = {name: "number" if has_numbers_K[k] else "text" for k, name in enumerate(names)}
    notes = (*table.notes, *_describe_header(table, header))
    return replace(table.below(header.last, names), notes=notes, types=types, is_number_RK=None)


def _describe_header(table: Table, header: Header) -> list[str]:
    """Return notes on lines above a header, and on a header that has several rows or none."""
    first_line = table.line_R[header.first]
    row_count = header.last - header.first + 1
    notes: list[str] = []
    if header.first:
        notes.append(Note(f"the lines above line {first_line} are left out", NoteKind.NOT_READ))
    if row_count > 1:
        note = f"the header has {row_count} rows, from line {first_line} on, which are joined"
        notes.append(Note(note, NoteKind.NOT_READ))
    elif row_count == 0:
        note = f"the first row has no names, so columns are called column 1 to column {len(header.names)}"
        notes.append(Note(note, NoteKind.NO_HEADER))
    return notes


def _has_only_units(table: Table, header: Header, is_new: bool) -> bool:
    """Return whether the second row of a header adds no name, and :func:`leave_out_summaries` takes it for units."""
    if header.last > header.first + 1 or header.names != list(map(one_line, table.cells.iloc[header.first])):
        return False
    cells = table.cells.iloc[header.last : header.last + SAMPLE]
    return len(cells) >= 3 and _has_units(cells, _list_numeric(cells), is_new)


def find_header(upper: pd.DataFrame, wanted: Collection[str] = ()) -> tuple[int, bool]:
    """Return the row in which a table begins, and whether that row has names instead of data.

    ``upper`` holds the first rows of a file. A row with one of the ``wanted`` names is preferred. Otherwise the table
    begins with the first row that fills the columns which most rows fill."""
    is_filled_RK = upper.to_numpy() != ""
    share_R = _measure_filled_shares(is_filled_RK)
    first_full = int(share_R.argmax())
    if share_R[first_full] < 1:  # rows have gaps in different columns
        first_full = int((share_R >= MOSTLY * share_R.max()).argmax())

    if wanted:
        is_above_index_R = ~is_filled_RK[:, 0] & is_filled_RK[:, 1:].all(1)
        candidates = np.flatnonzero((share_R >= 0.5) | is_above_index_R)[: 2 * LAST]
        for row in candidates.tolist():
            if _has_any(upper.iloc[row], wanted) and (row <= first_full or _is_late_header(upper, row, wanted)):
                return row, True
    if names_columns(upper.iloc[first_full], upper.iloc[first_full + 1 :]):
        return first_full, True
    first_half_full = int((share_R > 0.5).argmax())  # a header with a gap, or data with one
    if first_half_full >= first_full:
        return first_half_full, False
    return first_half_full, names_columns(upper.iloc[first_half_full], upper.iloc[first_half_full + 1 :])


def _measure_filled_shares(is_filled_RK: np.ndarray) -> np.ndarray:
    """Return for each row [R] the share of the usual columns that it fills. Those are the columns most rows fill."""
    width_R = is_filled_RK.sum(1)
    body_RK = is_filled_RK[2 * width_R > np.quantile(width_R, 0.75)]  # without titles and other short rows
    is_usual_K = body_RK.mean(0) >= 0.5
    if is_usual_K.sum() >= 3:
        is_usual_K[0] = False  # the cell above an index may be empty
    return is_filled_RK[:, is_usual_K].sum(1) / max(1, is_usual_K.sum())


def _is_late_header(upper: pd.DataFrame, row: int, wanted: Collection[str]) -> bool:
    """Return whether a row is the header although a full row precedes it: it looks like names, and no later row has a
    wanted name."""
    below = upper.iloc[row + 1 :]
    return not _has_any(below.stack(), wanted) and names_columns(upper.iloc[row], below)


def _has_any(cells: pd.Series, wanted: Collection[str]) -> bool:
    return not set(map(plain_name, wanted)).isdisjoint(map(plain_name, cells.unique()))


def names_columns(row: pd.Series, below: pd.DataFrame) -> bool:
    """Return whether a row holds the names of the columns ``below`` it, and not data.

    It does if its numbers form an axis, as years do, or if its cells on the whole differ from those below them."""
    return judge_once("names", row.tolist(), below, lambda: _looks_like_names(row, below))


def _looks_like_names(row: pd.Series, below: pd.DataFrame) -> bool:
    numbers_K = parse_amounts(row.astype(object)).by_mark["."]
    if _is_axis(numbers_K, below):
        return True
    votes = 0
    cells, below_RK = row.tolist()[:SAMPLE], below.to_numpy()
    find_dates = cache(partial(_find_dates, cells))  # slow to start, and columns of numbers do not need it
    for k, cell in enumerate(cells):
        if abs(votes) > 2 * (len(cells) - k):  # the other columns cannot outvote these
            break
        votes += _vote_on_name(cell, np.isfinite(numbers_K[k]), below_RK[:, k], find_dates)
    return votes >= 0


def _is_axis(numbers_K: np.ndarray, below: pd.DataFrame) -> bool:
    """Return whether the numbers of a row rise or fall as years or wavelengths do. Unless they are many and evenly
    spaced, the rows below must not do the same."""
    axis = numbers_K[np.isfinite(numbers_K)]
    if len(axis) < 3:
        return False
    steps = np.diff(axis)
    is_evenly_spaced = steps[0] != 0 and np.allclose(steps, steps[0])
    fills_half_the_row = len(axis) + 1 >= len(numbers_K) / 2
    if is_evenly_spaced and fills_half_the_row:
        return len(axis) >= 5 or not _has_steps(below.iloc[:3])
    is_monotonic = (steps > 0).all() or (steps < 0).all()
    return len(axis) >= 10 and bool(is_monotonic) and not _has_steps(below.iloc[:3])


def _vote_on_name(cell: str, is_number: bool, column_R: np.ndarray, find_dates: Callable[[], set[str]]) -> int:
    """Return a vote from 2, if a cell looks like the name of the column below it, to -2, if it looks like its data."""
    values = column_R[~find_missing(column_R.tolist())]
    if cell.lower() in NO_NUMBER or not len(values):
        return 0
    is_numeric_column = np.isfinite(parse_amounts(values).by_mark["."]).mean() >= MOSTLY
    if is_numeric_column:
        return -2 if is_number else 2
    if cell in set(values) or cell in find_dates():
        return -2
    has_categories = 2 * len(set(values)) <= len(values)
    if has_categories or times(pd.Series(values[:3], dtype=object)).known().all():
        return 1  # only a weak sign: it may be a rare category
    return 0  # where all cells differ, as texts do, one more says nothing


def _find_dates(cells: Sequence[str]) -> set[str]:
    """Return the cells that are dates, in any order of day and month."""
    candidates = [cell for cell in cells if any(map(str.isdigit, cell))]
    if not candidates:
        return set()
    readings = times(pd.Series(candidates), has_all_orders=True).by_order.values()
    return {cell for seconds in readings for cell in compress(candidates, np.isfinite(seconds))}


def _has_steps(rows: pd.DataFrame) -> bool:
    """Return whether the numbers of each row rise or fall from left to right."""
    found = (parse_amounts(row.astype(object)).by_mark["."] for _, row in rows.iterrows())
    signs = [set(np.sign(np.diff(values[np.isfinite(values)]))) for values in found]
    return bool(signs) and all(one in ({1.0}, {-1.0}) for one in signs)


# ---- rows that are no data ---------------------------------------------------------------------------------------


def leave_out_summaries(table: Table, is_new: bool = False) -> Table:
    """Return a table with names, without a row of units, repeated headers, totals and footnotes; its notes say so."""
    cells = table.cells
    if len(cells) < 3 or cells.shape[1] < 2:
        return table
    numeric = _list_numeric(cells)
    repeated = np.flatnonzero(cells.iloc[:, -1].to_numpy() == cells.columns[-1])
    found: dict[str, list[int]] = {
        "the names again": [int(row) for row in repeated if (cells.iloc[row, 1:] == cells.columns[1:]).all()],
        "units": [0] if _has_units(cells, numeric, is_new) else [],
        "a footnote": _find_footnotes(cells, numeric),
    }
    found["a total"] = find_totals(cells.drop(index=[row for rows in found.values() for row in rows]), numeric, is_new)
    is_kept_R, notes = np.ones(len(cells), dtype=bool), list(table.notes)
    for what, rows in found.items():
        if len(rows):
            is_kept_R[rows] = False
            example = shortened(next(cell for cell in cells.iloc[rows[0]] if cell))
            more = f" and {len(rows) - 1:,} more such" if len(rows) > 1 else ""
            note = f"line {table.line_R[rows[0]]} ({example}){more} is left out as {what}"
            notes.append(Note(note, NoteKind.NOT_READ))
    if is_kept_R.all():
        return table
    kept = cells[is_kept_R].reset_index(drop=True)
    return replace(table, cells=kept, line_R=table.line_R[is_kept_R], notes=tuple(notes))


def _list_numeric(cells: pd.DataFrame) -> list[str]:
    names = list(cells.columns[:SAMPLE])
    upper = cells.iloc[:SAMPLE, :SAMPLE]
    are_numeric = judge_once("numeric columns", names, upper, lambda: list(map(_is_numeric, upper.to_numpy().T)))
    return list(compress(names, are_numeric))


def _is_numeric(column_R: np.ndarray) -> bool:
    values = parse_amounts(column_R[1:]).by_mark["."]
    return bool(np.isfinite(values).any() and np.isinf(values).sum() <= max(1, (1 - MOSTLY) * len(values)))


def _has_units(cells: pd.DataFrame, numeric: Sequence[str], is_new: bool) -> bool:
    """Return whether the first row has words, and no number, above columns of numbers."""
    first = parse_amounts(cells.iloc[0][list(numeric)].astype(object)).by_mark["."] if numeric else np.zeros(0)
    if np.isfinite(first).any() or not np.isinf(first).any():
        return False
    others = [name for name in cells if name not in numeric and cells[name].iloc[0].lower() not in NO_NUMBER]
    is_like_data = any(is_new or (cells[name].iloc[1:SAMPLE] == cells[name].iloc[0]).any() for name in others)
    return np.isinf(first).sum() >= 1 + bool(others) and not is_like_data


def _find_footnotes(cells: pd.DataFrame, numeric: Sequence[str]) -> list[int]:
    """Return the rows at the end that have nothing but a remark in the first cell, where others have no such words."""
    if not numeric or sum(FOOTNOTE.match(cell) is not None for cell in cells.iloc[:-LAST, 0].iloc[:SAMPLE]) > LAST:
        return []
    rows: list[int] = []
    for row in range(len(cells) - 1, max(1, len(cells) - 1 - LAST), -1):
        first, *others = cells.iloc[row].tolist()
        if any(others) or not FOOTNOTE.match(first):
            break
        rows.insert(0, row)
    return rows


def find_totals(cells: pd.DataFrame, numeric: Sequence[str], is_new: bool = False) -> list[int]:
    """Return the index of the rows that sum up other rows. ``numeric`` names the columns of numbers.

    At the end of a table, either a word such as Total or the sums themselves show it. Elsewhere it takes both.
    ``is_new`` says that the rows are to be predicted, so that a doubtful row stays."""
    if not numeric or len(cells) < 3:
        return []
    summed_names = list(dict.fromkeys(numeric[:20]))
    named_rows = _find_named_totals(cells)
    if not named_rows and not any(_ends_with_largest(cells[name]) for name in summed_names):
        return []  # a sum is the largest number of its column, as a rule
    values_RK = np.stack([_read_summands(cells[name]) for name in summed_names], 1)
    text_names = cells.columns.difference(numeric, sort=False).tolist()

    totals: list[int] = []
    # A real total has nothing to put into further columns of text, so there the word needs an empty cell beside it.
    trusts_word = len(text_names) <= 1 and not is_new
    for row in sorted(named_rows):
        if _is_closing_total(cells, row, named_rows, trusts_word) or _sums_other_rows(cells, values_RK, row, totals):
            totals.append(row)
    last_row = len(cells) - 1
    if last_row not in totals and _ends_with_unnamed_total(cells, values_RK, text_names, totals):
        totals.append(last_row)
    return cells.index[totals].tolist()


def _ends_with_largest(column: pd.Series) -> bool:
    """Return whether a column's last number is larger in size than those shortly before it."""
    sizes = np.abs(np.nan_to_num(_read_summands(column.iloc[-SAMPLE:])))
    return bool(sizes.argmax() == len(sizes) - 1)


def _is_closing_total(cells: pd.DataFrame, row: int, named_rows: dict[int, bool], trusts_word: bool) -> bool:
    """Return whether a word such as Total suffices to call a row a total.

    The word must be unique in its column, and only other such rows may follow. Unless ``trusts_word`` is set, the row
    must also have an empty cell. ``named_rows`` is the result of :func:`_find_named_totals`."""
    R = len(cells)
    is_at_end = row >= R - LAST and all(later in named_rows for later in range(row, R))
    is_word_unique = named_rows[row]
    if not is_at_end or not is_word_unique:
        return False
    return trusts_word or bool(cells.iloc[row].str.lower().isin(NO_NUMBER).any())


def _sums_other_rows(cells: pd.DataFrame, values_RK: np.ndarray, row: int, totals: list[int]) -> bool:
    """Return whether a row sums the rows since the last of the earlier ``totals``. The first and the last row of a
    table may sum all other rows instead."""
    section_start = totals[-1] + 1 if totals else 0
    section_RK = values_RK[section_start:row]
    may_be_chance = len(section_RK) < 5 and not any(map(SUBTOTAL.search, cells.iloc[row]))  # 5, 7, 12: 'average'
    needed_sums = 2 if may_be_chance else 1
    if _count_sums(section_RK, values_RK[row]) >= needed_sums:
        return True
    R = len(cells)
    if row not in (0, R - 1) or R <= LAST:
        return False
    others_RK = np.delete(values_RK, [*totals, row], 0)
    return _count_sums(others_RK, values_RK[row]) > 0


def _ends_with_unnamed_total(
    cells: pd.DataFrame, values_RK: np.ndarray, text_names: list[str], totals: list[int]
) -> bool:
    """Return whether the numbers alone show that the last row sums all rows that are not among the ``totals``."""
    R = len(cells)
    if R <= LAST:
        return False
    number_count = np.count_nonzero(np.nan_to_num(values_RK[-1]))
    is_lone_number = number_count == 1 and not any(cells[text_names].iloc[-1]) and (cells.iloc[-1] == "").any()
    needed_sums = 1 if is_lone_number else max(2, number_count / 2)
    others_RK = np.delete(values_RK, [*totals, R - 1], 0)
    return bool(_count_sums(others_RK, values_RK[-1]) >= needed_sums)


def _find_named_totals(cells: pd.DataFrame) -> dict[int, bool]:
    """Return the places of rows with a word such as Total, and whether that stands nowhere else in its column."""
    R, named = len(cells), dict[int, bool]()
    last_cells = zip(cells.columns[:SAMPLE], cells.iloc[-LAST:, :SAMPLE].to_numpy().T, strict=True)
    at_end = [name for name, cells_R in last_cells if any(map(TOTAL.fullmatch, cells_R))]
    for name in dict.fromkeys([*cells.columns[:3], *at_end]):
        if parse_amounts(cells[name].iloc[-SAMPLE:]).counts.units.total() == min(R, SAMPLE):
            continue
        codes_R, texts_D = pd.factorize(cells[name].to_numpy())
        count_D = np.bincount(codes_R)
        is_total_D = np.array([TOTAL.fullmatch(text) is not None for text in texts_D]) & (3 * count_D <= R)
        if name in at_end:  # Mean, then SD
            for code in codes_R[-LAST:]:
                is_total_D[code] |= count_D[code] == 1 and STATISTIC.fullmatch(texts_D[code]) is not None
        has_texts = np.mean([text.count(" ") for text in texts_D[:SAMPLE]]) >= 2  # 'Total rubbish' is a review
        for row in np.flatnonzero(is_total_D[codes_R]).tolist():
            named[row] = count_D[codes_R[row]] == 1 and not (has_texts and " " in texts_D[codes_R[row]])
    return named


def _read_summands(column: pd.Series) -> np.ndarray:
    amounts = parse_amounts(column)
    doubts = amounts.counts.doubts
    values_R = amounts.by_mark[amounts.counts.proven or ("," if doubts["."] and amounts.counts.short else ".")]
    return np.where(np.isfinite(values_R), values_R, np.nan)


def _count_sums(above_RK: np.ndarray, row_K: np.ndarray) -> int:
    """Return in how many columns a row has the sum of at least two values above, and that is no small count."""
    is_sum_K = np.isclose(np.nansum(above_RK, 0), row_K, rtol=1e-4, atol=0)
    return int((is_sum_K & (np.count_nonzero(np.nan_to_num(above_RK), axis=0) >= 2) & (np.abs(row_K) > 10)).sum())
