"""Read the cells of a label column as the answers of annotators. An answer is a tuple of class names.

    login, ["login"], {"choices": ["login"]}        one answer with one name
    ["login", "billing"], login#billing, [1, 0, 1]  one answer with several names
    ["login", "login", "billing"], [{...}, {...}]   several answers
    [0.1, 0.7, 0.2], {"login": 0.7, "billing": 0.3} the likeliest class
    []                                              no answer

Legend: D distinct cells, C classes.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from numbers import Real
from typing import Any

import numpy as np

from decentralized.data.labelling.cheap_labels import are_probabilities
from decentralized.extras.tables.files.cell_values import LARGEST
from decentralized.extras.tables.files.nested_cells import NestedCell, read_cell, write_cell
from decentralized.extras.tables.files.notation import UNKNOWN
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import shortened

Answer = tuple[str, ...]
Answers = dict[str, list[Answer]]  # by cell

ANSWER_KEYS = ("choices", "result", "value", "label", "labels", "name")  # under which an object has its names
OF_VOTES = re.compile(r"vote|annotator|rater|responses", re.IGNORECASE)  # in the name of a column
TAG = re.compile(r"[BI]-[A-Z]")  # of a token, as in B-PER
NONE = "none"  # what samples without any label are called
SEPARATORS = "#|"
REPEATING = 0.1  # share of the lists with a name twice, from which on they are votes


class AnswersCell(NestedCell):
    """Stand for answers that the reader of an export has found, so that nothing is left to guess."""


def hold_answers(answers: Sequence[Answer]) -> str:
    """Return the cell for the answers of some annotators. An empty answer says that no class applies."""
    if len(answers) == 1 and len(answers[0]) == 1:
        return answers[0][0]
    return AnswersCell.hold(list(map(list, answers))) if answers else ""


def read_answers(cells: Collection[str], column: str) -> tuple[Answers, list[str]]:
    """Return the answers in each distinct cell of a label column, and a note on how lists are read. Raise UsageError
    for lists that are no labels."""
    if held := {cell: list(map(tuple, cell.value)) for cell in cells if isinstance(cell, AnswersCell)}:
        plain: Answers = {cell: [(cell,)] for cell in cells}
        return plain | {"": []} | held, []

    # 1. Tell lists and objects from plain names.
    values = {cell: read_cell(cell) for cell in cells if cell}
    nested = _select_nested(values)
    names = {cell: value if isinstance(value, str) else cell for cell, value in values.items() if cell not in nested}
    answers: Answers = {"": []} | {cell: [(name,)] for cell, name in names.items()}
    if not nested:
        return _split_joined_names(answers, column)

    # 2. They may give each class a number.
    if scores := _tabulate_scores(nested, may_be_flags=not OF_VOTES.search(column)):
        chosen, note = _choose_by_scores(*scores, column)
        return answers | {cell: [] for cell in nested} | chosen, [note]

    # 3. Otherwise they list names: those of one annotator, or one of each.
    answers |= _read_name_lists(nested, column, has_plain_names=bool(names))
    return answers, [f"the labels are the names in the lists of {column}"]


def _read_name_lists(values: Mapping[str, Any], column: str, has_plain_names: bool) -> Answers:
    """Return the answers in cells that list names. Refuse tags of tokens, spans, and a column without any name."""
    lists = [list(map(write_cell, value)) for value in values.values() if _is_flat(value) and len(value) > 1]
    has_repeats = sum(len(set(names)) < len(names) for names in lists) > REPEATING * len(lists)
    are_votes = has_repeats or bool(OF_VOTES.search(column))
    answers = {cell: _list_answers(value, are_votes) for cell, value in values.items()}
    has_tags = has_repeats and ("tags" in column.lower() or any(map(TAG.match, chain.from_iterable(lists))))
    if has_tags or any(map(_has_spans, values.values())) or not (any(answers.values()) or has_plain_names):
        raise UsageError(
            f"the column {column!r} has no labels of whole samples, but cells such as "
            f"{shortened(max(values, key=len))}: choose another column with --label_column"
        )
    return answers


def _select_nested(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the lists and objects among the values of cells. Printed pairs such as [0,10] may be intervals instead."""
    nested = {cell: value for cell, value in values.items() if not isinstance(value, str)}
    printed = {cell: value for cell, value in nested.items() if not isinstance(cell, NestedCell)}
    pairs = {cell: value for cell, value in printed.items() if _is_flat(value) and _is_rising_pair(value)}
    ends = [end for pair in sorted(map(tuple, pairs.values())) for end in pair]
    are_intervals = len(pairs) == len(nested) and ends == sorted(ends) and ends != [0, 1]
    has_words = any(cell.lower() not in UNKNOWN for cell in values.keys() - nested.keys())  # such as (10,20]
    return {cell: value for cell, value in nested.items() if cell not in pairs or not (are_intervals or has_words)}


def _is_rising_pair(value: Any) -> bool:
    return len(value) == 2 and all(isinstance(item, Real) for item in value) and value[0] < value[1]


def _has_spans(value: Any) -> bool:
    """Return whether a list has items such as [0, 4, "PERSON"], which label a part of a text."""
    items = value if isinstance(value, list) else ()
    return any(isinstance(item, list) and [type(one) for one in item] == [int, int, str] for item in items)


def _is_flat(value: Any) -> bool:
    """Return whether a value is a list of plain values."""
    return not isinstance(value, dict) and not any(isinstance(item, list | dict | np.ndarray) for item in value)


def _list_answers(value: Any, are_votes: bool) -> list[Answer]:
    """Return the answers in a list or an object. ``are_votes``: each name in a plain list is an answer."""
    is_one_answer = isinstance(value, dict) or (_is_flat(value) and not are_votes)
    answers = (tuple(sorted(set(_find_names(item)))) for item in ([value] if is_one_answer else value))
    return [answer for answer in answers if answer]


def _find_names(value: Any) -> list[str]:
    """Return the class names inside one annotator's answer."""
    if isinstance(value, dict):
        if value.get("status") in ("discarded", "draft"):
            return []
        return _find_names(next((value[key] for key in ANSWER_KEYS if key in value), None))
    if isinstance(value, list | np.ndarray):
        return [name for item in value for name in _find_names(item)]
    name = write_cell(value)
    return [name] if name else []


def _split_joined_names(answers: Answers, column: str) -> tuple[Answers, list[str]]:
    """Split cells such as a#b, if most of their names also occur alone. FOOD#PRICE may be the name of one class."""
    for separator in SEPARATORS:
        joined = {cell: [name.strip() for name in cell.split(separator)] for cell in answers if separator in cell}
        if any(len(set(names) - {""}) < len(names) for names in joined.values()):  # C# and A|A are names
            continue
        names = {name for own_names in joined.values() for name in own_names}
        if 2 * len(names & answers.keys()) > len(names):
            split = {cell: [tuple(sorted(set(own_names)))] for cell, own_names in joined.items()}
            return answers | split, [f"cells of {column} such as {shortened(min(joined))} are lists of labels"]
    return answers, []


def _tabulate_scores(values: Mapping[str, Any], may_be_flags: bool) -> tuple[list[str], list[str], np.ndarray] | None:
    """Return the cells that give each class a number, the names of the classes, and the numbers [D, C]. Return None
    where the cells list classes instead. ``may_be_flags``: a list of 0 and 1 is no list of votes."""
    rows = {cell: _name_scores(value) for cell, value in values.items() if len(value)}
    scores = {cell: row for cell, row in rows.items() if row is not None}
    names = list(dict.fromkeys(name for row in scores.values() for name in row))
    if len(scores) < len(rows) or len(names) < 2:
        return None
    scores_DC = np.array([[row.get(name) or 0 for name in names] for row in scores.values()], np.float64)
    if not all(isinstance(values[cell], dict) for cell in scores):  # a list of whole numbers may hold class ids
        are_equally_long = set(map(len, scores.values())) == {len(names)}
        has_fractions = (scores_DC % 1 != 0).any()
        are_flags = may_be_flags and np.isin(scores_DC, (0, 1)).all()
        if not are_equally_long or not (has_fractions or are_flags):
            return None
    return list(scores), names, scores_DC


def _name_scores(value: Any) -> dict[str, Any] | None:
    """Return the numbers of a list by their places, and those of an object by their keys; None for other values."""
    if isinstance(value, dict) and len(value) <= 2 and not value.keys().isdisjoint(ANSWER_KEYS):
        return None  # {"label": 3, "score": 0.9}
    scores = value if isinstance(value, dict) else {str(c): score for c, score in enumerate(value)}
    are_numbers = all(score is None or isinstance(score, Real | np.bool_) for score in scores.values())
    return scores if are_numbers and all(abs(score or 0) < LARGEST for score in scores.values()) else None


def _choose_by_scores(cells: list[str], names: list[str], scores_DC: np.ndarray, column: str) -> tuple[Answers, str]:
    """Return the classes that have a 1, or the likeliest class, and a note. Equally likely classes tie."""
    if np.isin(scores_DC, (0, 1)).all():
        chosen = [[tuple(sorted(np.compress(scores_C, names).tolist()))] for scores_C in scores_DC]
        return dict(zip(cells, chosen, strict=True)), f"a 1 in {column} marks a label"
    if not are_probabilities(scores_DC):
        raise UsageError(
            f"the column {column!r} has several numbers in a cell, such as {shortened(cells[0])}, which are neither "
            "classes nor probabilities that sum to 1: write one class or one number in each cell"
        )
    is_likeliest_DC = scores_DC == scores_DC.max(1, keepdims=True)
    chosen = [[(name,) for name in np.compress(is_likeliest_C, names).tolist()] for is_likeliest_C in is_likeliest_DC]
    note = f"{column} has probabilities: the likeliest class of each row is its label"
    return dict(zip(cells, chosen, strict=True)), note


# ---- cells with several labels -----------------------------------------------------------------------------------


def write_answer(answer: Answer) -> str:
    """Return an answer as a cell: one name as it is, and any other number of them as a list."""
    return answer[0] if len(answer) == 1 else NestedCell.hold(list(answer))


def has_label_sets(cells: Iterable[str]) -> bool:
    """Return whether any cell of :func:`write_answer` has several labels, which makes the task multi-label."""
    return any(isinstance(cell, NestedCell) for cell in cells)
