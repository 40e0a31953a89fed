"""Read the labels of arrays by the rules for files: a mark such as -1 may mean no label, and a spelling may differ.

Legend: k samples of all parts, C classes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.arrays.given_parts import (
    ARGMAX,
    MOST_WHOLE,
    Gathered,
    advise_on_shapes,
    convert_array,
    describe_object,
    is_scalar,
)
from decentralized.data.labelling.cheap_labels import are_probabilities, are_soft_labels, find_abstentions
from decentralized.data.labelling.spellings import match_spellings
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import UNKNOWN, Multilabel
from decentralized.data.tasks.regression import Regression
from decentralized.data.tasks.task import Task
from decentralized.utils.errors import UsageError

NO_LABEL = -1  # the target of a sample that is left out
FRAME_LABELS = ("label", "labels", "target", "class", "y", "outcome")


def settle_classes(targets: Sequence[Tensor], task: Task, gathered: Gathered) -> tuple[list[Tensor], Task, list[str]]:
    """Return the targets of each part, their task, and notes. A sample without a label gets NO_LABEL."""
    if not isinstance(task, Classification):
        return list(targets), task, _say_probabilities(targets, task)
    counts: dict[str, Counter[str]] = {"train": Counter(), "val": Counter(), "test": Counter()}
    pairs = zip(gathered.list_splits(), torch.cat(list(targets)).tolist(), strict=True)
    for (part, c), count in Counter(pairs).items():
        counts[part or "train"][task.names[c]] = count
    abstentions, notes = find_abstentions(counts)
    matches, spelling_notes = match_spellings(counts["train"], task.names)
    if not abstentions and not matches:
        return list(targets), task, notes
    names = [name for name in task.names if name not in abstentions and name not in matches]
    numbers = {name: c for c, name in enumerate(names)}
    number_C = torch.tensor([numbers.get(matches.get(name, name), NO_LABEL) for name in task.names])
    targets = [number_C[part] for part in targets]
    if any(bool((part == NO_LABEL).all()) for part in targets):
        raise UsageError(f"all test samples have the label {abstentions[0]}, which means none: pass only the others.")
    if left_out := sum(int((part == NO_LABEL).sum()) for part in targets):
        notes.append(f"samples without a label are left out: {left_out:,}")
    return targets, Classification(names), notes + spelling_notes


def _say_probabilities(targets: Sequence[Tensor], task: Task) -> list[str]:
    """Say that regression targets look like soft labels: rows that sum to 1, or shares beside checked 0 and 1."""
    if task.kind != "regression":
        return []
    values_kC = torch.cat(list(targets)).double().numpy()
    if values_kC.ndim == 2 and are_probabilities(values_kC):
        return [f"the rows of y sum to 1 like probabilities, but are regression targets: {ARGMAX}"]
    if values_kC.ndim == 1 and len(targets) > 1 and are_soft_labels(targets[0].numpy(), targets[-1].numpy()):
        return ["y looks like probabilities, but holds regression targets: to train a classifier, pass y > 0.5"]
    return []


def guess_frame_label(names: Iterable[Any]) -> Any:
    """Return the only column of a DataFrame that has a usual name of labels, or None. The name of a run includes it."""
    fitting = [name for name in names if str(name).lower() in FRAME_LABELS]
    return fitting[0] if len(fitting) == 1 else None


def read_labels(parts: Sequence[Any]) -> tuple[list[Tensor], Task, str | None]:
    """Return the labels as a task has them, the task, and the type of the names of classes: words and whole numbers are
    classes, fractions are values, several columns of 0 and 1 are findings, or classes where each row has one.
    NaN among them is an unknown finding."""
    arrays = [convert_array(part) for part in parts]
    arrays = [np.char.decode(part, errors="replace") if part.dtype.kind == "S" else part for part in arrays]
    _check_labels(parts, arrays)
    arrays = [part[:, 0] if part.shape[1:] == (1,) else part for part in arrays]
    both = np.concatenate(arrays)
    arrays = [part.astype(both.dtype) for part in arrays] if both.dtype.kind == "U" else arrays  # 1 is '1'
    unknown = int(pd.isna(both).sum())
    if both.ndim > 1:
        columns = list(getattr(parts[0], "columns", range(both.shape[1])))
        names = [str(column) for column in columns]
        if unknown and set(both[~pd.isna(both)].tolist()) == {0, 1}:
            filled = [np.where(pd.isna(part), UNKNOWN, part.astype(np.float32)).astype(np.uint8) for part in arrays]
            return list(map(torch.from_numpy, filled)), Multilabel(names), None
        if unknown or not np.isin(both, (0, 1)).all():
            values = [torch.from_numpy(part.astype(np.float32)) for part in arrays]
            return values, Regression.of(names, values[0]), None
        if (both.sum(1) == 1).all():  # one-hot
            return [torch.from_numpy(part.argmax(1)) for part in arrays], Classification(names), _find_type(columns)
        return [torch.from_numpy(part.astype(np.uint8)) for part in arrays], Multilabel(names), None
    if unknown:
        raise UsageError(f"{unknown:,} samples have no label: remove them.")
    if both.dtype.kind == "f":
        if (both != both.round()).any() or len(np.unique(both)) > MOST_WHOLE:
            values = [torch.from_numpy(part.astype(np.float32)) for part in arrays]
            return values, Regression.of([str(getattr(parts[0], "name", None) or "value")], values[0]), None
        arrays, both = [part.astype(np.int64) for part in arrays], both.astype(np.int64)
    classes = sorted(set(both.tolist()), key=lambda value: (isinstance(value, str), value))
    if len(classes) > len(both) / 2:
        raise UsageError(
            f"y has {len(classes):,} different labels for {len(both):,} samples: if it contains regression targets "
            "instead of classes, convert it to floats with y.astype(float)."
        )
    place = {value: k for k, value in enumerate(classes)}
    targets = [torch.tensor([place[value] for value in part.tolist()]) for part in arrays]
    return targets, Classification([str(value) for value in classes]), _find_type(classes)


def _check_labels(parts: Sequence[Any], arrays: Sequence[np.ndarray]) -> None:
    """Raise UsageError unless labels are a word or a number for each sample, or a row of numbers."""
    for part, array in zip(parts, arrays, strict=True):
        is_plain = array.dtype.kind in "biufmMSTU" or array.dtype == object and all(map(is_scalar, array.flat))
        has_columns = array.shape[1:] not in ((), (1,))
        if has_columns and array.dtype.kind not in "biuf":
            is_plain = array.dtype == object and all(isinstance(one, int | float | np.number) for one in array.flat)
        if not is_plain or array.ndim not in (1, 2) or 0 in array.shape[1:]:
            raise UsageError(
                f"y is {describe_object(part)}: pass a class or a number for each sample, or a row of numbers."
            )
    first, last = arrays[0], arrays[-1]
    if first[:1].size != last[:1].size or (first.dtype.kind == "M") != (last.dtype.kind == "M"):
        advice = advise_on_shapes(arrays, "pass them alike")
        raise UsageError(f"y is {describe_object(first)}, but y_test {describe_object(last)}: {advice}.")


def _find_type(classes: Sequence[Any]) -> str:
    """Return the type of the names of classes, which a run stores as words."""
    found = {type(value).__name__ for value in classes}
    return found.pop() if found in ({"int"}, {"bool"}) else "str"


def read_names(names: Sequence[str], label_type: str | list[Any] | None) -> np.ndarray:
    """Return the names of classes as the program had them; as numbers, where they are and nobody knows. ``label_type``
    may be the labels themselves."""
    if isinstance(label_type, list) and len(label_type) == len(names):
        return np.array(label_type)
    if label_type == "bool":
        return np.array([name == "True" for name in names])
    is_number = label_type == "int" or label_type is None and all(map(str.isdecimal, names))
    return np.array([int(name) for name in names] if is_number else names)


def shape_targets(targets: Tensor, task: Task) -> Tensor:
    """Return targets in the form that a task takes: of values with a forecast to beat."""
    return targets.view(len(targets), 1, -1).expand(-1, 2, -1) if task.kind == "regression" else targets
