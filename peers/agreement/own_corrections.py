"""Apply an owner's ``--corrections`` before it meets the others, so that a bad file is refused before anything is sent.

The right class of a sample may be one that only other owners have. Such a class is added here, and the agreement checks
that some owner has it.

Legend: n training and validation samples, m test samples.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from torch.nn.functional import pad

from decentralized.data.core.applied_corrections import Corrections
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import UNKNOWN, Multilabel
from decentralized.data.tasks.task import Task
from decentralized.extras.corrections.corrected_data import apply_corrections
from decentralized.extras.corrections.correction_file import CorrectionFile, read_corrections
from decentralized.extras.corrections.label_cells import NameIndex, split_cell
from decentralized.extras.corrections.matching import match_corrections


def correct_own_labels(arrays: Arrays, path: str, classes: Sequence[str] | None) -> tuple[Arrays, Corrections]:
    """Return the corrected samples, and what was done to them. ``classes``: all that the team file allows."""
    file = read_corrections(path)
    if arrays.task.kind != "regression":
        candidates = list_suggested_names(file, arrays.task) if classes is None else classes
        arrays = add_classes(arrays, [name for name in candidates if name not in arrays.task.names])
    corrections = match_corrections(file, arrays)
    return apply_corrections(arrays, corrections), corrections


def list_suggested_names(file: CorrectionFile, task: Task) -> list[str]:
    """Return the classes or findings that a file suggests, and that the task does not have."""
    own_names = NameIndex(task.names)
    cells = {row.suggested or row.label for row in file.rows}
    if not task.one_class:
        cells = {name for cell in cells if not own_names.find(cell) for name in split_cell(cell)}
    return sorted({cell.removeprefix("'") for cell in cells if cell and not own_names.find(cell)})


def add_classes(arrays: Arrays, new_names: Sequence[str]) -> Arrays:
    """Return the samples with more classes, which none of them has, or with more findings, which are unknown."""
    names = [*arrays.task.names, *new_names]
    if arrays.task.one_class:
        return replace(arrays, task=Classification(names))
    padding = (0, len(new_names))
    targets_n = pad(arrays.targets_n, padding, value=UNKNOWN)
    test_targets_m = pad(arrays.test_targets_m, padding, value=UNKNOWN)
    return replace(arrays, task=Multilabel(names), targets_n=targets_n, test_targets_m=test_targets_m)
