"""Join a header of several rows into one, as exports of surveys and spreadsheets with merged cells need it.

    RespondentID | Gender   | Which meals do you cook? |            becomes    RespondentID | Gender | Lunch | Dinner
                 | Response | Lunch                    | Dinner

The upper row has titles. A title spans the columns to its right that are empty or repeat it. The lower row has
subtitles, which differ from the cells below them; that tells it from a first row of data.

Legend: K columns.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import TypeVar

import numpy as np
import pandas as pd

from decentralized.extras.tables.files.cell_values import times
from decentralized.extras.tables.files.notation import NO_NUMBER, parse_amounts
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.process.command import compute_once
from decentralized.utils.wording import one_line, plain_name

T = TypeVar("T")

# What survey tools write below a question that has no options: SurveyMonkey the words, Qualtrics the JSON.
IMPORT_ID = re.compile(r"""\{["']ImportId["']:.*""")
PLACEHOLDER = re.compile(rf"(?:Open-Ended )?Response|{IMPORT_ID.pattern}")
YEAR = re.compile(r"(?:19|20)\d\d")

# How much a cell looks like a name.
LIKE_DATA = -1
IN_DOUBT = 0
WEAK_SIGN = 1
STRONG_SIGN = 2
ENOUGH_SIGNS = 3  # the sum over a row of names

FEWEST_ROWS = 10  # that show which categories a column has
MOSTLY = 0.8  # of the cells of a column, by which its kind is decided


@dataclass(frozen=True)
class Header:
    """Hold the places of the first and the last row of a header, and the one name that they give each column."""

    first: int
    last: int
    names: list[str]


def join_header_rows(table: Table, row: int, has_names: bool, wanted: Collection[str], is_new: bool) -> Header | None:
    """Return the header of a table if it has several rows, and else None.

    row, has_names: where the table begins if its header has one row at most, and whether that row has names
    wanted: names that a column keeps, in whichever row of the header they stand
    is_new: the rows are to be predicted, so a row in doubt is data
    """
    cells = table.cells.iloc[:SAMPLE]
    for first in (row, row - 1) if has_names else range(max(0, row - 2), row + 1):
        if first < 0 or first + 2 >= len(cells) or has_gap_below(table, first):
            continue
        titles = read_names(cells, first)
        subtitles = read_names(cells, first + 1)
        if has_names and first < row and not needs_titles(titles, subtitles, wanted):
            continue
        third = read_names(cells, first + 2)
        if all(map(IMPORT_ID.fullmatch, third)):
            return Header(first, first + 2, name_columns(titles, subtitles, wanted))
        last = first + 1
        if names_index(third, titles, subtitles):
            titles[0] = third[0]
            last += 1
        if are_header_rows(titles, subtitles, cells.iloc[last + 1 :], wanted, is_new):
            return Header(first, last, name_columns(titles, subtitles, wanted))
    return None


def judge_once(question: str, names: Sequence[object], below: pd.DataFrame, judge: Callable[[], T]) -> T:
    """Answer a question on the upper cells of a table once in a command. The recognition and the readers all ask."""
    return compute_once(question, (list(names), below.to_numpy().tolist()), judge)


def read_names(cells: pd.DataFrame, row: int) -> list[str]:
    """Return the cells of a row as names."""
    return [one_line(cell) for cell in cells.iloc[row].tolist()]


def names_index(third: Sequence[str], titles: Sequence[str], subtitles: Sequence[str]) -> bool:
    """Return whether a third row only names the first column, as pandas writes the name of its index."""
    return bool(third[0]) and not any([titles[0], subtitles[0], *third[1:]])


def has_gap_below(table: Table, row: int) -> bool:
    """Return whether an empty line sets a row apart from the next one, as it does a title."""
    line_breaks = sum(cell.count("\n") for cell in table.cells.iloc[row]) if table.separator else 0
    steps = np.diff(table.line_R[:SAMPLE])
    return bool(steps[row] - line_breaks > steps.min())


def needs_titles(titles: Sequence[str], names: Sequence[str], wanted: Collection[str]) -> bool:
    """Return whether a row of names is incomplete without the row above it."""
    title_count = sum(map(bool, titles))
    if title_count < 2:  # the title of the whole table
        return False
    filled = [name for name in names if name]
    if len(set(filled)) < len(filled) or count_wanted([*titles, *names], wanted) > count_wanted(names, wanted):
        return True
    gaps = [k for k, name in enumerate(names) if titles[k] and not name]
    is_remark_above_index = gaps == [0] and title_count == 2  # such as "Author:", "Smith"
    return bool(gaps) and not is_remark_above_index


def count_wanted(names: Sequence[str], wanted: Collection[str]) -> int:
    """Return how many of the wanted names are among these."""
    return len(set(map(plain_name, wanted)) & set(map(plain_name, names)))


# ---- names or data -------------------------------------------------------------------------------------------------


def are_header_rows(
    titles: Sequence[str], subtitles: Sequence[str], body: pd.DataFrame, wanted: Collection[str], is_new: bool
) -> bool:
    """Return whether the row below the titles is a second row of names, judged by the rows of data in ``body``."""
    spanned = _find_spanned_columns(titles, subtitles)
    filled = [k for k, subtitle in enumerate(subtitles) if subtitle.lower() not in NO_NUMBER][:SAMPLE]

    def judge_cells() -> list[int]:
        signs: list[int] = []
        for k in filled:
            if 10 * signs.count(LIKE_DATA) > len(filled):  # the row is data, whatever its other cells are
                break
            signs.append(judge_cell(subtitles[k], titles[k], body.iloc[:, k], is_spanned=k in spanned))
        return signs

    signs = judge_once("subtitles", [titles, subtitles], body, judge_cells)
    name_count = sum(sign > IN_DOUBT for sign in signs)
    if not filled or 10 * signs.count(LIKE_DATA) > name_count:
        return False
    has_enough_signs = sum(signs) >= ENOUGH_SIGNS
    if has_enough_signs and any(PLACEHOLDER.fullmatch(subtitles[k]) for k in filled):
        return True
    if spanned:
        joined = name_columns(titles, subtitles, wanted)
        return has_enough_signs or count_wanted(joined, wanted) > count_wanted(titles, wanted)
    return has_enough_signs and _describes_each_title(titles, subtitles, filled, name_count, is_new)


def _find_spanned_columns(titles: Sequence[str], subtitles: Sequence[str]) -> set[int]:
    """Return the columns that share their title with a neighbour."""
    return {k for span in find_spans(titles, subtitles) if len(span) > 1 for k in span}


def _describes_each_title(
    titles: Sequence[str], subtitles: Sequence[str], filled: Sequence[int], name_count: int, is_new: bool
) -> bool:
    """Return whether a row describes columns that each have a title of their own.

    ``filled`` lists the columns in which the row has a cell, and ``name_count`` of these cells look like names."""
    distinct_count = len({subtitles[k] for k in filled})  # a word that repeats, such as "refused", is data
    if distinct_count < MOSTLY * min(len(titles), SAMPLE):
        return False
    has_repeated_title = any(is_same_name(titles[k], subtitles[k]) for k in filled)
    if is_new and not has_repeated_title:  # a row to predict must not be lost, so every cell must look like a name
        return name_count == len(filled)
    return 2 * name_count >= len(filled)


def judge_cell(cell: str, title: str, column: pd.Series, is_spanned: bool) -> int:
    """Return how much a cell looks like a name of the column below it. ``is_spanned``: it shares its title."""
    known = column[[value.lower() not in NO_NUMBER for value in column.tolist()]]
    counts = Counter(map(one_line, known.tolist()))
    if is_spanned and counts.keys() == {cell}:  # an option to tick: those who chose it repeat its name
        return WEAK_SIGN if len(known) < len(column) else IN_DOUBT
    if is_spanned and YEAR.fullmatch(cell) and not all(map(YEAR.fullmatch, counts)):
        return WEAK_SIGN
    if cell in counts:
        return LIKE_DATA
    if PLACEHOLDER.fullmatch(cell) or is_same_name(cell, title):
        return STRONG_SIGN
    if not counts:
        return IN_DOUBT
    if measure_quantities(known) >= MOSTLY:
        return LIKE_DATA if measure_quantities(pd.Series([cell], dtype=object)) else STRONG_SIGN
    single_count = sum(count == 1 for count in counts.values())
    has_settled_categories = len(known) >= FEWEST_ROWS and single_count <= 0.1 * len(known)
    return WEAK_SIGN if has_settled_categories else IN_DOUBT


def measure_quantities(cells: pd.Series) -> float:
    """Return the share of the cells that are numbers or dates."""
    is_number = np.isfinite(parse_amounts(cells).by_mark["."])
    if is_number.all() or not any(map(str.isdigit, cells.iloc[0])):
        return float(is_number.mean())
    return float((is_number | times(cells).known()).mean())


def is_same_name(first: str, second: str) -> bool:
    """Return whether two names differ at most as StartDate and Start Date do."""
    return plain_name(first).replace(" ", "") == plain_name(second).replace(" ", "")


# ---- one name for each column ----------------------------------------------------------------------------------------


def find_spans(titles: Sequence[str], subtitles: Sequence[str]) -> list[list[int]]:
    """Return the columns below each title. A column without a subtitle stands alone."""
    spans: list[list[int]] = []
    for k, title in enumerate(titles):
        span_title = titles[spans[-1][0]] if spans else ""
        if span_title and title in ("", span_title) and subtitles[k] and subtitles[k - 1]:
            spans[-1].append(k)
        else:
            spans.append([k])
    return spans


def name_columns(titles: Sequence[str], subtitles: Sequence[str], wanted: Collection[str]) -> list[str]:
    """Return the name of each column. It is its title where it has one of its own. Columns that share a title are
    called by their subtitles, or "title: subtitle" where these do not tell all columns apart."""
    wanted_names = set(map(plain_name, wanted))
    uses = Counter(map(plain_name, [*titles, *subtitles]))
    names = []
    for span in find_spans(titles, subtitles):
        title = titles[span[0]]
        is_ambiguous = any(uses[plain_name(subtitles[k])] > 1 for k in span)
        for k in span:
            subtitle = subtitles[k]
            if not title or not subtitle:
                names.append(title or subtitle)
                continue
            full_name = f"{title}: {subtitle}"
            if k == span[0] and PLACEHOLDER.fullmatch(subtitle):
                choices = [title]
            elif len(span) == 1:
                choices = [title, full_name]
            elif is_ambiguous or plain_name(title) in wanted_names:
                choices = [full_name]
            else:
                choices = [subtitle, full_name]
            if uses[plain_name(subtitle)] == 1 and choices != [title]:
                choices.append(subtitle)
            names.append(next((name for name in choices if plain_name(name) in wanted_names), choices[0]))
    return names
