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
from collections.abc import Collection, Iterable, Mapping
from numbers import Real
from typing import Any

import numpy as np

from decentralized.data.labelling.sample_list import Findings
from decentralized.data.tables.nested_cells import NestedCell, read_cell, write_cell
from decentralized.data.tables.notation import UNKNOWN
from decentralized.data.tables.table_files import shortened
from decentralized.utils.errors import UsageError

Answer = tuple[str, ...]
Answers = dict[str, list[Answer]]  # by cell

ANSWER_KEYS = ("choices", "result", "value", "label", "labels", "name")  # under which an object has its names
OF_VOTES = re.compile(r"vote|annotator|rater|responses", re.IGNORECASE)  # in the name of a column
SEPARATORS = "#|"
REPEATING = 0.1  # share of the lists with a name twice, from which on they are votes
ROUNDING = 0.02  # of the sum of printed probabilities


def read_answers(cells: Collection[str], column: str) -> tuple[Answers, list[str]]:
    """Return the answers in each distinct cell of a label column, and a note on how lists are read. Raise UsageError
    for lists that are no labels."""
    values = {cell: read_cell(cell) for cell in cells if cell}
    nested = {cell: value for cell, value in values.items() if not isinstance(value, str)}
    plain = {cell: value for cell, value in values.items() if cell not in nested}
    has_words = any(cell.lower() not in UNKNOWN for cell in plain)
    if has_words:  # beside (10,20], the cell [0,10] is an interval
        nested = {cell: value for cell, value in nested.items() if isinstance(cell, NestedCell) or _has_words(value)}
    answers: Answers = {cell: [(plain.get(cell, cell),)] for cell in values if cell not in nested}
    answers[""] = []
    if not nested:
        return _split_joined_names(answers, column)
    scores = None if OF_VOTES.search(column) else _tabulate_scores(nested)
    if scores is not None:
        chosen, note = _choose_by_scores(*scores, column)
        return answers | dict.fromkeys(nested, []) | chosen, [note]
    lists = [list(map(write_cell, value)) for value in nested.values() if _is_flat(value) and len(value) > 1]
    are_votes = bool(OF_VOTES.search(column)) or sum(len(set(one)) < len(one) for one in lists) > REPEATING * len(lists)
    answers |= {cell: _list_answers(value, are_votes) for cell, value in nested.items()}
    if not any(answers.values()):
        raise UsageError(
            f"the column {column!r} has lists or objects without labels, such as {shortened(max(nested, key=len))}: "
            "choose another column with --label_column"
        )
    return answers, [f"the labels are the names in the lists of {column}"]


def _has_words(value: Any) -> bool:
    return isinstance(value, dict) or not len(value) or not all(isinstance(item, Real) for item in value)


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
        if value.get("was_cancelled") or value.get("status") in ("discarded", "draft"):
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
        joined = {cell: names for cell, names in joined.items() if all(names)}  # C# is a name
        names = {name for own_names in joined.values() for name in own_names}
        if 2 * len(names & answers.keys()) > len(names):
            split = {cell: [tuple(sorted(set(own_names)))] for cell, own_names in joined.items()}
            return answers | split, [f"cells of {column} such as {shortened(min(joined))} are lists of labels"]
    return answers, []


def _tabulate_scores(values: Mapping[str, Any]) -> tuple[list[str], list[str], np.ndarray] | None:
    """Return the cells that give each class a number, the names of the classes, and the numbers [D, C]. Return None
    where the cells list classes instead."""
    rows = {cell: value for cell, value in values.items() if len(value)}
    are_named = all(isinstance(row, dict) and row.keys().isdisjoint(ANSWER_KEYS) for row in rows.values())
    if not are_named and not all(map(_is_flat, rows.values())):
        return None
    numbers = {cell: row if are_named else dict(enumerate(row)) for cell, row in rows.items()}
    if not all(isinstance(one, Real | np.bool_ | None) for row in numbers.values() for one in row.values()):
        return None
    keys = list(dict.fromkeys(key for row in numbers.values() for key in row))
    scores_DC = np.array([[row.get(key) or 0 for key in keys] for row in numbers.values()], np.float64)
    has_fractions = bool((scores_DC % 1 != 0).any())
    is_table = len(keys) > 1 and all(len(row) == len(keys) for row in numbers.values())
    if not (len(keys) > 1 and are_named) and not (is_table and (has_fractions or np.isin(scores_DC, (0, 1)).all())):
        return None
    return list(rows), list(map(str, keys)), scores_DC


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


def are_probabilities(scores_DC: np.ndarray) -> bool:
    """Return whether each row of numbers is a distribution over at least two classes."""
    is_distribution = (scores_DC >= 0).all() and np.allclose(scores_DC.sum(1), 1, atol=ROUNDING)
    return scores_DC.shape[1] > 1 and bool(is_distribution)


# ---- cells with several labels -----------------------------------------------------------------------------------


def write_answer(answer: Answer) -> str:
    """Return an answer as a cell: one name as it is, and any other number of them as a list."""
    return answer[0] if len(answer) == 1 else NestedCell.hold(list(answer))


def has_label_sets(cells: Iterable[str]) -> bool:
    """Return whether any cell of :func:`write_answer` has several labels, which makes the task multi-label."""
    return any(isinstance(cell, NestedCell) for cell in cells)


def list_label_sets(cells: Iterable[str]) -> list[Findings | None]:
    """Return the labels in each cell of :func:`write_answer`; None where it is empty."""
    label_sets: list[Findings | None] = []
    for cell in cells:
        names = frozenset(cell.value if isinstance(cell, NestedCell) else [cell])
        label_sets.append(Findings(names, frozenset()) if cell and cell.lower() not in UNKNOWN else None)
    return label_sets
