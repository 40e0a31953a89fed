"""Find the row that names the columns of a table, and leave out what is no data: titles, units, totals, footnotes.

Legend: R rows, K columns.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import replace

import numpy as np
import pandas as pd

from decentralized.data.tables.cell_values import times
from decentralized.data.tables.header_rows import MOSTLY as MOSTLY, Header, join_header_rows
from decentralized.data.tables.notation import NO_NUMBER, parse_amounts
from decentralized.data.tables.table_files import SAMPLE, Table, one_line, plain_name, shortened
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.formats import FORMAT, Rules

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
    table: Table, wanted: Collection[str] = (), known: Sequence[str] = (), is_new: bool = False, rules: int = FORMAT
) -> Table:
    """Return the rows of data with the names of their columns, and with notes on the rows that are left out.

    ``wanted``: names of which the header has some, if there is one. ``known``: the columns of a table without a header
    that this one is like. ``is_new``: its rows are to be predicted, so one in doubt stays. Raises UsageError where the
    table is empty, or has a name twice."""
    if not len(table.cells):
        raise UsageError(f"{table.file} is empty")
    header, has_names = (0, True) if table.types else find_header(table.cells.iloc[:SAMPLE], wanted)
    notes = [f"the lines above line {table.line_R[header]} are left out"] if header else []
    K = table.cells.shape[1]
    joined = None
    if Rules(rules).has_joined_headers and not table.types:
        joined = join_header_rows(table, header, has_names, wanted, is_new)
    if joined and not _has_only_units(table, joined, is_new):
        header = joined.last
        names = joined.names
        first_line = table.line_R[joined.first]
        notes = [f"the lines above line {first_line} are left out"] if joined.first else []
        notes.append(f"the header has {header - joined.first + 1} rows, from line {first_line} on, which are joined")
    elif has_names and not (known and not _has_any(table.cells.iloc[header], wanted)):
        names = [one_line(name) for name in table.cells.iloc[header]]
    else:
        header, names = header - 1, list(known) if len(known) == K else [f"column {k + 1}" for k in range(K)]
        notes.append(f"the first row has no names, so columns are called column 1 to column {K}")
    if twice := [name for name, count in pd.Series(names).value_counts().items() if name and count > 1]:
        where = ", whose header has several rows" if joined else ""
        raise UsageError(f"{table.file}{where}: the column {twice[0]!r} is duplicated: rename or delete one")
    if not table.separator:  # no separator can have slipped in, so a cell beside the table is a remark
        names = [name or f"column {k + 1}" for k, name in enumerate(names)]
    types = dict(table.types)
    if table.is_number_RK is not None:
        has_numbers_K = list(np.atleast_1d(table.is_number_RK[header + 1 :].any(0)))
        types = {name: "number" if has else "text" for name, has in zip(names, has_numbers_K, strict=True)}
    below = replace(table.below(header, names), notes=(*table.notes, *notes), types=types, is_number_RK=None)
    return below if table.types else leave_out_summaries(below, is_new)


def _has_only_units(table: Table, header: Header, is_new: bool) -> bool:
    """Return whether the second row of a header adds no name, and :func:`leave_out_summaries` takes it for units."""
    if header.last > header.first + 1 or header.names != list(map(one_line, table.cells.iloc[header.first])):
        return False
    cells = table.cells.iloc[header.last : header.last + SAMPLE]
    numeric = [name for name in cells.columns[:SAMPLE] if _is_numeric(cells[name])]
    return len(cells) >= 3 and _has_units(cells, numeric, is_new)


def find_header(upper: pd.DataFrame, wanted: Collection[str] = ()) -> tuple[int, bool]:
    """Return the row in which a table begins, and whether it has names instead of data. It is the first one that fills
    the columns which most rows fill; the cell above an index may be empty."""
    is_filled_RK = (upper != "").to_numpy()
    width_R = is_filled_RK.sum(1)
    body_RK = is_filled_RK[2 * width_R > np.quantile(width_R, 0.75)]
    is_usual_K = body_RK.mean(0) >= 0.5
    is_usual_K[0] &= is_usual_K.sum() < 3
    share_R = is_filled_RK[:, is_usual_K].sum(1) / max(1, is_usual_K.sum())
    begin = int(share_R.argmax())
    if share_R[begin] < 1:  # rows have gaps in different columns
        begin = int((share_R >= MOSTLY * share_R.max()).argmax())
    is_above_index_R = ~is_filled_RK[:, 0] & is_filled_RK[:, 1:].all(1)
    for row in np.flatnonzero((share_R >= 0.5) | is_above_index_R)[: 2 * LAST] if wanted else ():
        if _has_any(upper.iloc[row], wanted) and (row <= begin or not _has_any(upper.iloc[row + 1 :].stack(), wanted)):
            if row <= begin or names_columns(upper.iloc[row], upper.iloc[row + 1 :]):
                return int(row), True
    if names_columns(upper.iloc[begin], upper.iloc[begin + 1 :]):
        return begin, True
    first = int((share_R > 0.5).argmax())  # a header with a gap, or data with one
    return first, first < begin and names_columns(upper.iloc[first], upper.iloc[first + 1 :])


def _has_any(cells: pd.Series, wanted: Collection[str]) -> bool:
    return not set(map(plain_name, wanted)).isdisjoint(map(plain_name, cells.unique()))


def names_columns(row: pd.Series, below: pd.DataFrame) -> bool:
    """Return whether a row names the columns: more of its cells are unlike those below them than like them. Numbers
    that rise or fall in a line, as years and wavelengths do, are names."""
    own_K = parse_amounts(row.astype(object)).by_mark["."]
    steps = np.diff(own_K[np.isfinite(own_K)])
    if len(steps) >= 2 and steps[0] != 0 and np.allclose(steps, steps[0]) and len(steps) + 2 >= len(row) / 2:
        if len(steps) >= 4 or not _has_steps(below.iloc[:3]):
            return True
    if len(steps) >= 9 and ((steps > 0).all() or (steps < 0).all()) and not _has_steps(below.iloc[:3]):
        return True
    votes = 0
    for k, name in enumerate(row.tolist()[:SAMPLE]):
        cells = below.iloc[:, k]
        cells = cells[[cell.lower() not in NO_NUMBER for cell in cells.tolist()]]
        if name.lower() in NO_NUMBER or not len(cells):
            continue
        if np.isfinite(parse_amounts(cells).by_mark["."]).mean() >= MOSTLY:
            votes += -2 if np.isfinite(own_K[k]) else 2
        elif name in set(cells) or (any(map(str.isdigit, name)) and times(pd.Series([name])).known()[0]):
            votes -= 2
        elif 2 * cells.nunique() <= len(cells) or times(cells.iloc[:3]).known().all():  # names and texts all differ
            votes += 1  # it may be a rare category
    return votes >= 0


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
    numeric = [name for name in cells.columns[:SAMPLE] if _is_numeric(cells[name])]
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
            notes.append(f"line {table.line_R[rows[0]]} ({example}){more} is left out as {what}")
    if is_kept_R.all():
        return table
    kept = cells[is_kept_R].reset_index(drop=True)
    return replace(table, cells=kept, line_R=table.line_R[is_kept_R], notes=tuple(notes))


def _is_numeric(column: pd.Series) -> bool:
    values = parse_amounts(column.iloc[1:SAMPLE]).by_mark["."]
    return bool(np.isfinite(values).any() and np.isinf(values).sum() <= max(1, (1 - MOSTLY) * len(values)))


def _has_units(cells: pd.DataFrame, numeric: Sequence[str], is_new: bool) -> bool:
    """Return whether the first row has words, and no number, above columns of numbers."""
    first = parse_amounts(cells.iloc[0][list(numeric)].astype(object)).by_mark["."] if numeric else np.zeros(0)
    others = [name for name in cells if name not in numeric and cells[name].iloc[0].lower() not in NO_NUMBER]
    is_like_data = any(is_new or (cells[name].iloc[1:SAMPLE] == cells[name].iloc[0]).any() for name in others)
    return np.isinf(first).sum() >= 1 + bool(others) and not np.isfinite(first).any() and not is_like_data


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
    """Return the index of rows that sum up others. At the end a word such as Total says it, or sums do; elsewhere it
    takes both."""
    if not numeric or len(cells) < 3:
        return []
    R, words = len(cells), [name for name in cells if name not in numeric]
    named = _find_named_totals(cells)
    ends = {name: np.abs(np.nan_to_num(_read_summands(cells[name].iloc[-SAMPLE:]))) for name in numeric[:20]}
    if not named and not any(end.argmax() == len(end) - 1 for end in ends.values()):
        return []  # a sum is the largest number of its column, as a rule
    values_RK = np.stack([_read_summands(cells[name]) for name in ends], 1)
    totals: list[int] = []
    for row in sorted(named):
        is_at_end = row >= R - LAST and all(later in named for later in range(row, R))
        has_gap = cells.iloc[row].str.lower().isin(NO_NUMBER).any() or (len(words) <= 1 and not is_new)
        above_RK = values_RK[(totals[-1] + 1 if totals else 0) : row]
        may_be_chance = len(above_RK) < 5 and not any(map(SUBTOTAL.search, cells.iloc[row]))  # 5, 7, 12: 'average'
        if (is_at_end and named[row] and has_gap) or _count_sums(above_RK, values_RK[row]) > may_be_chance:
            totals.append(row)
        elif row in (0, R - 1) and R > LAST and _count_sums(np.delete(values_RK, [*totals, row], 0), values_RK[row]):
            totals.append(row)
    if R - 1 not in totals and R > LAST:
        filled, is_bare = np.count_nonzero(np.nan_to_num(values_RK[-1])), not any(cells[words].iloc[-1])
        least = 1 if is_bare and (cells.iloc[-1] == "").any() and filled == 1 else max(2, filled / 2)
        if _count_sums(np.delete(values_RK, [*totals, R - 1], 0), values_RK[-1]) >= least:
            totals.append(R - 1)
    return cells.index[totals].tolist()


def _find_named_totals(cells: pd.DataFrame) -> dict[int, bool]:
    """Return the places of rows with a word such as Total, and whether that stands nowhere else in its column."""
    R, named = len(cells), dict[int, bool]()
    upper = cells.iloc[-LAST:, :SAMPLE]
    at_end = [name for name in upper if any(map(TOTAL.fullmatch, upper[name]))]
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
