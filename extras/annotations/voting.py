"""Settle one label for each item: abstentions do not count, and the other answers vote. A tie gives no label.

Legend: R rows.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import dataclass
from itertools import chain
from statistics import fmean

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed
from decentralized.data.labelling.cheap_labels import MARKS, find_abstentions
from decentralized.extras.annotations.label_lists import NONE, Answer, Answers, read_answers, write_answer
from decentralized.extras.annotations.missing_labels import list_missing_labels
from decentralized.extras.tables.files.cell_values import MISSING
from decentralized.extras.tables.files.notation import UNKNOWN, spell_category, spell_value
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note
from decentralized.utils.wording import count_noun

MOST_CLASSES = 21  # distinct whole numbers that are classes unasked, -1 among them
# A line that may be a list, an object, joined names or a mark for "no label".
NOT_PLAIN = re.compile(rf"(?im)^(?:[\[{{(<]|b['\"]|tensor|array|(?:{'|'.join(MARKS)})(?:\.0)?$)|[#|]")


@dataclass(frozen=True)
class LabelRows:
    """Hold the cells of a label ``column``. ``part_R``: train, val or test. ``item_R``: rows with equal items vote,
    unless the item is None. ``name_row``: for messages."""

    column: str
    cell_R: Sequence[str]
    part_R: Sequence[str]
    item_R: Sequence[Hashable]
    name_row: Callable[[int], str]


@dataclass(frozen=True)
class LabelRules:
    """Say how labels are meant. ``kind``: the value of --label_kind. ``may_be_values``: many numbers mean a regression.
    ``missing``: the user's own words for no label, which replace the guess. ``checked``: labels that a person chose."""

    kind: str | None = None
    may_be_values: bool = False
    missing: Collection[str] = ()
    checked: Sequence[str] = ()


def has_plain_labels(column: pd.Series) -> bool:
    """Return quickly whether each cell of a label column means just what it says."""
    if column.dtype.kind != "O":
        return not (column == -1).any()
    return NOT_PLAIN.search("\n".join(column.unique())) is None


def settle_labels(rows: LabelRows, rules: LabelRules) -> tuple[list[str], np.ndarray, list[str]]:
    """Return the label of each row ('': none), the first row [R] of its item, which has the result, and notes."""
    # 1. Read the answers in each distinct cell, without those that say "no label".
    answers, notes = read_answers(dict.fromkeys(rows.cell_R), rows.column)
    names = set(chain.from_iterable(_list_all(answers)))
    are_values = rules.kind == "value" or (rules.kind is None and _are_measurements(names))
    abstentions, abstention_notes = _find_abstentions(rows, answers, names, rules, are_values)
    notes += abstention_notes
    answers = {cell: list(filter(abstentions.isdisjoint, own)) for cell, own in answers.items()}
    is_multilabel = any(len(answer) != 1 for answer in _list_all(answers))
    if is_multilabel and are_values:
        raise UsageError(f"the column {rows.column!r} has several labels in a cell, but a regression needs one number")

    # 2. Let the answers of each item vote.
    first_R, answers_R = _gather_answers(rows, answers)
    missing = list_missing_labels(names)
    winner_R = [_choose_answer(own, are_values, is_multilabel, missing) for own in answers_R]
    notes += _say_votes(rows, answers_R, winner_R, are_values)
    if is_multilabel and rules.kind != "classes":
        fact = "a sample may have several labels"
        notes.append(Note(f"{fact}; with --label_kind classes, each combination is a class", fact=fact))
    cells = {winner: _write_label(winner, rules.kind) for winner in set(winner_R)}
    return [cells[winner] for winner in winner_R], first_R, notes


def _list_all(answers: Answers) -> list[Answer]:
    return list(chain.from_iterable(answers.values()))


def _gather_answers(rows: LabelRows, answers: Answers) -> tuple[np.ndarray, list[list[Answer]]]:
    """Return the first row [R] of each row's item, and the answers of each item in its first row."""
    first_rows: dict[Hashable, int] = {}
    first_R = [row if item is None else first_rows.setdefault(item, row) for row, item in enumerate(rows.item_R)]
    answers_R: list[list[Answer]] = [[] for _ in first_R]
    for first, cell in zip(first_R, rows.cell_R, strict=True):
        answers_R[first] += answers[cell]
    return np.array(first_R, np.int64), answers_R


def _choose_answer(
    answers: Sequence[Answer], are_values: bool, is_multilabel: bool, missing: Collection[str]
) -> Answer | None:
    """Return the answer that counts for one item; None if it has none, or if they tie."""
    if len(answers) < 2:
        return next(iter(answers), None)
    if are_values:
        return _average(answers)
    return _vote_on_each_name(answers) if is_multilabel else _vote_on_class(answers, missing)


def _are_measurements(names: Collection[str]) -> bool:
    """Return whether labels are numbers, and have fractions."""
    try:
        values = [float(name) for name in names if name.lower() not in MISSING]
    except ValueError:
        return False
    return not all(value.is_integer() for value in values)


def _find_abstentions(
    rows: LabelRows, answers: Answers, names: Collection[str], rules: LabelRules, are_values: bool
) -> tuple[set[str], list[str]]:
    """Return the names that mean "no label", as the cells write them, and notes."""
    marks = {name for name in names if name.lower().removesuffix(".0") in MARKS}
    if rules.missing:
        return {name for name in marks if spell_category(name) in map(spell_category, rules.missing)}, []
    may_be_values = rules.kind is None and rules.may_be_values and sum(map(str.isdecimal, names)) >= MOST_CLASSES
    if not marks or are_values or may_be_values:
        return set(), []
    counts: dict[str, Counter[str]] = defaultdict(Counter, checked=Counter(map(spell_value, rules.checked)))
    for (part, cell), count in Counter(zip(rows.part_R, rows.cell_R, strict=True)).items():
        for name in (name for answer in answers[cell] for name in answer if name.lower() not in UNKNOWN):
            counts[part][spell_value(name)] += count
    abstentions, notes = find_abstentions(counts)
    return {name for name in marks if spell_value(name) in abstentions}, notes


def _vote_on_class(answers: Sequence[Answer], missing: Collection[str]) -> Answer | None:
    """Return the commonest answer; None where two are as common. Spellings such as Cat and cat count as one."""
    names = [name for (name,) in answers if name.lower() not in missing]
    ranking = Counter(map(spell_category, names)).most_common(2)
    if not ranking or (len(ranking) == 2 and ranking[0][1] == ranking[1][1]):
        return None
    return (next(name for name in names if spell_category(name) == ranking[0][0]),)


def _vote_on_each_name(answers: Sequence[Answer]) -> Answer | None:
    """Return the names that most answers have; None where exactly half of them have one."""
    counts = Counter(name for answer in answers for name in answer)
    if len(answers) in (2 * count for count in counts.values()):
        return None
    return tuple(sorted(name for name, count in counts.items() if 2 * count > len(answers)))


def _average(answers: Sequence[Answer]) -> Answer | None:
    """Return the mean of answers that are numbers."""
    try:
        return (repr(fmean(float(spell_value(name)) for (name,) in answers if name.lower() not in MISSING)),)
    except ValueError:
        return None


def _say_votes(
    rows: LabelRows, answers_R: list[list[Answer]], winner_R: list[Answer | None], are_values: bool
) -> list[str]:
    """Say how many items have several answers, and which of them tie."""
    voted_rows = [row for row, answers in enumerate(answers_R) if len(answers) > 1]
    if not voted_rows:
        return []
    samples = f"{count_noun(len(voted_rows), 'sample')} with several answers"
    if are_values:
        return [f"{samples}: the label is their mean"]
    ties = [rows.name_row(row) for row in voted_rows if winner_R[row] is None]
    if not ties:
        return [f"{samples}: the majority decides, and there is no tie"]
    names = listed(ties, most=3, separator="; ")
    return [f"{samples}: the majority decides; a tie leaves {len(ties):,} without a label ({names})"]


def _write_label(answer: Answer | None, kind: str | None) -> str:
    if answer is None:
        return ""
    if kind == "classes":
        return "|".join(answer) or NONE
    return write_answer(answer)
