"""Read the names and labels in a file of corrections, also after a spreadsheet has saved them in its own way.

A spreadsheet turns 01 into 1, True into TRUE and 0.5 into 0,5. It rounds long numbers, and it keeps or drops the
apostrophe that guards against formulas.

Legend: C labels of a multi-label target, or values of a regression target.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Iterable
from functools import cached_property
from typing import Protocol

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed
from decentralized.data.tasks.task import Task
from decentralized.extras.corrections.correction_file import BadRow, CorrectionFile, CorrectionRow
from decentralized.extras.tables.files.notation import parse_amounts, spell_category
from decentralized.utils.errors import UsageError
from decentralized.utils.files import protect_cell
from decentralized.utils.wording import shortened

ROUNDING = 1e-5  # relative; a spreadsheet saves very small and very large numbers with six digits
LARGEST_VALUE = float(np.finfo(np.float32).max)
HOW_TO_LEAVE_OUT = "to leave the sample out, write yes in a column leave_out"


class NameIndex:
    """Find the places of a name in a list: by its exact spelling, or else as a spreadsheet may have changed it."""

    def __init__(self, names: Iterable[str]) -> None:
        self.names = tuple(names)
        self._exact = group_places(protect_cell(name).strip() for name in self.names)

    @cached_property
    def _loose(self) -> dict[str, list[int]]:
        return group_places(map(spell_loosely, self.names))

    def find(self, cell: str) -> list[int]:
        """Return the places of all names that the cell may mean."""
        places = self._exact.get(protect_cell(cell)) or self._loose.get(spell_loosely(cell))
        if not places:
            with contextlib.suppress(UnicodeError):  # Excel takes UTF-8 without a byte-order mark for Windows-1252
                places = self._loose.get(spell_loosely(cell.encode("cp1252").decode()))
        return places or []


def group_places(keys: Iterable[str]) -> dict[str, list[int]]:
    """Return the places at which each key occurs."""
    places = defaultdict(list)
    for place, key in enumerate(keys):
        places[key].append(place)
    return dict(places)


def spell_loosely(name: str) -> str:
    """Return what all spellings of a name have in common."""
    return spell_category(name.strip().removeprefix("'")).replace("\\", "/")


def split_cell(cell: str) -> list[str]:
    """Return the parts of a cell with several labels or values."""
    return [part.strip() for part in cell.split(";")]


class LabelReader(Protocol):
    """Read the labels of one kind of task. ``label`` is always that of the row's sample in the data."""

    def has_label(self, row: CorrectionRow, label: np.ndarray) -> bool:
        """Return whether the old label of the row is that of the data."""

    def read_new_label(self, row: CorrectionRow, label: np.ndarray) -> np.ndarray:
        """Return the label that the row asks for. Raise :class:`BadRow` where it is none."""

    def format_label(self, label: np.ndarray) -> str:
        """Return a label as the file would have it."""


def make_label_reader(task: Task, file: CorrectionFile) -> LabelReader:
    """Return the reader for a task. Raise :class:`UsageError` where its samples have no labels."""
    if task.kind == "classification":
        return ClassReader(task)
    if task.kind == "multilabel":
        return MultilabelReader(task)
    if task.kind == "regression":
        return ValueReader(file)
    raise UsageError(
        f"--corrections needs classes, multi-label or regression targets, but the task is {task.kind}: remove the flag."
    )


class ClassReader:
    """Read one class by its name. An empty suggestion keeps the label."""

    def __init__(self, task: Task) -> None:
        self.classes = NameIndex(task.names)

    def has_label(self, row: CorrectionRow, label: np.ndarray) -> bool:
        return int(label) in self.classes.find(row.original)

    def read_new_label(self, row: CorrectionRow, label: np.ndarray) -> np.ndarray:
        cell = row.suggested or row.label
        return label if cell == row.original else np.array(find_class(self.classes, cell))

    def format_label(self, label: np.ndarray) -> str:
        return self.classes.names[int(label)]


def find_class(classes: NameIndex, cell: str) -> int:
    """Return the number of the class that a cell names."""
    places = classes.find(cell)
    if not places:
        known = listed(list(classes.names), most=10)
        raise BadRow(f"{shortened(cell)} is not a class of the data: choose from {known}; {HOW_TO_LEAVE_OUT}")
    if len(places) > 1:
        candidates = " or ".join(shortened(classes.names[place]) for place in places)
        raise BadRow(f"{shortened(cell)} may be the class {candidates}: write its exact name")
    return places[0]


class MultilabelReader:
    """Read the labels that are present, separated by semicolons. An unknown label stays unknown unless it is named."""

    def __init__(self, task: Task) -> None:
        self.classes = NameIndex(task.names)

    def has_label(self, row: CorrectionRow, label: np.ndarray) -> bool:
        try:
            return self._find_classes(row.original) == np.flatnonzero(label == 1).tolist()
        except BadRow:
            return False

    def read_new_label(self, row: CorrectionRow, label: np.ndarray) -> np.ndarray:
        new_C = np.where(label == 1, 0, label)
        new_C[self._find_classes(row.suggested)] = 1
        return new_C

    def format_label(self, label: np.ndarray) -> str:
        return "; ".join(self.classes.names[c] for c in np.flatnonzero(label == 1))

    def _find_classes(self, cell: str) -> list[int]:
        """Return the sorted numbers of the labels in a cell. A name may itself contain semicolons."""
        numbers, pending = set(), ""
        for part in cell.split(";"):
            name = (pending + part).strip()
            if self.classes.find(name):
                numbers.add(find_class(self.classes, name))
                pending = ""
            elif name:
                pending += f"{part};"
        if pending:
            find_class(self.classes, split_cell(pending)[0])  # says that there is no such class
        return sorted(numbers)


class ValueReader:
    """Read one or more values, separated by semicolons. An empty suggestion keeps the values."""

    def __init__(self, file: CorrectionFile) -> None:
        cells = {cell for row in file.rows for cell in (row.original, row.label, row.suggested, row.model_suggested)}
        texts = sorted({"", *(part for cell in cells for part in split_cell(cell))})
        amounts = parse_amounts(pd.Series(texts, dtype=object), file.separator)
        self.numbers = {mark: dict(zip(texts, amounts.read(mark).tolist(), strict=True)) for mark in ".,"}
        self.marks = amounts.counts.proven or ".,"  # the decimal marks that the file may have
        self.prefers_point = file.separator in (",", "")

    def has_label(self, row: CorrectionRow, label: np.ndarray) -> bool:
        return bool(self._find_marks(row, label))

    def read_new_label(self, row: CorrectionRow, label: np.ndarray) -> np.ndarray:
        cell = row.suggested or row.label
        if cell == row.original:
            return label
        new_C, *others = (self._read_values(cell, mark) for mark in self._find_marks(row, label))
        if len(new_C) != len(label) or np.isnan(new_C).all() or (np.abs(new_C) > LARGEST_VALUE).any():
            needed = "a number" if len(label) == 1 else f"{len(label)} numbers, separated by semicolons"
            raise BadRow(f"{shortened(cell)} is not {needed}; {HOW_TO_LEAVE_OUT}")
        if others and not self.prefers_point and not np.array_equal(new_C, others[0], equal_nan=True):
            raise BadRow(f"{shortened(cell)} may have decimals or thousands: add a fourth decimal, or remove the mark")
        # A value that the row does not change keeps the digits that a spreadsheet has cut off.
        old_C = self._read_values(row.original, self._find_marks(row, label)[0])
        return np.where(new_C == old_C, label, new_C).astype(label.dtype)

    def format_label(self, label: np.ndarray) -> str:
        return "; ".join("" if np.isnan(value) else str(value) for value in label)

    def _read_values(self, cell: str, mark: str) -> np.ndarray:
        """Return the values [C] of a cell: NaN for an empty one, infinity for one that is no number."""
        return np.array([self.numbers[mark][part] for part in split_cell(cell)])

    def _find_marks(self, row: CorrectionRow, label: np.ndarray) -> list[str]:
        """Return the decimal marks with which the old values of the row are those of the data."""
        marks = []
        for mark in self.marks:
            old_C = self._read_values(row.original, mark)
            if len(old_C) == len(label) and np.allclose(old_C, label, rtol=ROUNDING, atol=0, equal_nan=True):
                marks.append(mark)
        return marks
