"""Data that a program passes as objects: arrays, DataFrames that are taken as arrays, data sets of PyTorch.

They are registered under a name of their own, by which the code of the commands finds them.

Legend: n given samples, C channels, H height, W width, T steps, F features.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor
from torch.utils.data import Dataset as TorchDataset

from decentralized.data.columns.cell_counts import counts_rows
from decentralized.data.columns.encoding import encode_given
from decentralized.data.columns.row_sources import tabulate_frame
from decentralized.data.core.arrays import Arrays
from decentralized.data.core.holdout import split_validation
from decentralized.data.core.kinds import arrange_channels as arrange_channels, describe_samples, quantize_pixels
from decentralized.data.core.user_arrays import given
from decentralized.data.readers.feature_table import encode_rows, list_unnamed
from decentralized.data.readers.image_files import Reading
from decentralized.data.tables.table_files import plain_name
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import Multilabel
from decentralized.data.tasks.regression import Regression
from decentralized.data.tasks.task import Task
from decentralized.networks import SMALLEST_IMAGE
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS

TEST_SHARE = 0.2  # of the samples, where no test samples are given
RAW_SAMPLES = 8  # test samples that are also kept as they were given
MOST_WHOLE = 20  # distinct whole numbers, stored as floats, that are classes and not values
LABELS = ("label", "labels", "target", "class", "y", "outcome")  # what the column of a table with the labels is called
FORMS = "pass (X, y), (X, y, X_test, y_test), a DataFrame with a label column, or a PyTorch Dataset"


@dataclass(frozen=True, eq=False)
class GivenData:
    """Samples of a program. ``index``: what the program calls each of them; ``rows``: which of them each training
    sample is; ``test_index``: what the program calls each test sample."""

    name: str
    arrays: Arrays
    index: pd.Index
    rows: np.ndarray
    test_index: pd.Index = field(default_factory=lambda: pd.RangeIndex(0))

    @property
    def usual_model(self) -> str | None:
        """The network for rows of numbers, and for sequences that are too small to be taken for images; None for other
        samples, which train the default one."""
        shape = self.arrays.inputs_n.shape[1:]
        if len(shape) == 1:
            return None if self.arrays.vocabulary else "mlp"
        return "gru" if len(shape) == 2 and min(shape) < SMALLEST_IMAGE else None


def register_data(data: Any, label_column: str | None = None) -> GivenData:
    """Make a data set of what a program passes, and register it. Raises UsageError where that is not possible."""
    arrays, index, rows, test_index = _read(data, label_column)
    tensors = {"inputs": arrays.inputs_n, "targets": arrays.targets_n}
    tensors |= {"test_inputs": arrays.test_inputs_m, "test_targets": arrays.test_targets_m}
    digest = digest_json([digest_tensors(tensors), arrays.task.record(), arrays.reading])
    name = f"data-{digest[:6]}"
    DATASETS[name] = lambda path, options: arrays
    return GivenData(name, arrays, index, rows, test_index)


def _read(data: Any, label_column: str | None) -> tuple[Arrays, pd.Index, np.ndarray, pd.Index]:
    """Return the data set, the names of the given samples, which of them each training sample is, and the names of the
    test samples."""
    if isinstance(data, Arrays):
        data = given(data)
        count = len(data.targets_n)
        return data, pd.RangeIndex(count), np.arange(count), pd.RangeIndex(len(data.test_targets_m))
    if isinstance(data, pd.DataFrame):
        data = _split_table(data, label_column)
    elif isinstance(data, TorchDataset):
        data = _collect(data)
    if isinstance(data, tuple | list) and len(data) == 2 and all(isinstance(part, TorchDataset) for part in data):
        data = (*_collect(data[0]), *_collect(data[1]))
    if not isinstance(data, tuple | list) or len(data) not in (2, 4):
        what = type(data).__name__ + (f" of {len(data)} parts" if isinstance(data, tuple | list) else "")
        raise UsageError(f"cannot read data of the type {what}: {FORMS}.")
    columns = {"columns": list(map(str, data[0].columns))} if isinstance(data[0], pd.DataFrame) else {}
    inputs = [_to_tensor(take_columns(part, columns)) for part in data[::2]]
    for table, labels in zip(data[::2], data[1::2], strict=True):
        check_labels_fit(table, labels)
    shapes = [tuple(part.shape[1:]) for part in inputs]
    if shapes[0] != shapes[-1]:
        raise UsageError(
            f"the samples of X have the shape {shapes[0]}, but those of X_test {shapes[-1]}: pass equal shapes."
        )
    index = data[0].index if isinstance(data[0], pd.DataFrame) else pd.RangeIndex(len(data[0]))
    raw_inputs = inputs[-1]
    unchanged = [part.float() if part.dim() == 4 and part.is_floating_point() else part for part in inputs]
    inputs, reading = _scale_images(inputs)
    targets, task, label_type = _read_labels(data[1::2])
    rows = np.arange(len(data[0]))
    if len(data) == 2:
        train_ids, test_ids = split_validation(task.strata(_as_stored(targets[0], task)), TEST_SHARE, seed=0)
        inputs, targets = [inputs[0][train_ids], inputs[0][test_ids]], [targets[0][train_ids], targets[0][test_ids]]
        unchanged = [unchanged[0][train_ids], unchanged[0][test_ids]] if reading else inputs
        rows, test_index = train_ids.numpy(), index[test_ids.numpy()]
        test_sources, raw_inputs = tuple(f"row {label}" for label in test_index), raw_inputs[test_ids[:RAW_SAMPLES]]
    else:
        test_index = data[2].index if isinstance(data[2], pd.DataFrame) else pd.RangeIndex(len(data[2]))
        test_sources = tuple(f"test row {label}" for label in test_index)
    sources = tuple(f"row {label}" for label in index[rows])
    reading = {**reading, **columns, "labels": label_type}
    arrays = Arrays(
        inputs[0], targets[0], inputs[1], targets[1], task, sources=sources, reading=reading, test_sources=test_sources,
        raw_test_inputs=raw_inputs[:RAW_SAMPLES].clone(), notes=_say_row_numbers(data[0]),
        given_inputs=(unchanged[0], unchanged[1]),
    )  # fmt: skip
    return arrays, index, rows, test_index


def check_labels_fit(inputs: Any, labels: Any) -> None:
    """Raise UsageError unless there is a label for each input, in its order."""
    rows_of = [getattr(part, "index", None) for part in (inputs, labels)]
    if all(isinstance(one, pd.Index) for one in rows_of) and _is_shuffled(*rows_of):
        raise UsageError(
            "X and y have the same index in a different order: pass y.loc[X.index], or reset both indexes."
        )
    if len(inputs) != len(labels):
        raise UsageError(f"X has {len(inputs):,} samples but y has {len(labels):,}: pass one label per sample.")


def _say_row_numbers(table: Any) -> tuple[str, ...]:
    """Say which columns of a DataFrame count its rows, where each column is a feature."""
    columns = table.items() if isinstance(table, pd.DataFrame) else ()
    found = [str(name) for name, one in columns if counts_rows(one.to_numpy(np.float64, na_value=np.nan))]
    note = f"columns that count the rows are features, which may give the labels away: {', '.join(found)}"
    return (note,) if found else ()


def _split_table(table: pd.DataFrame, label_column: str | None) -> tuple[pd.DataFrame, pd.Series]:
    """Return the columns of features, and that of labels."""
    if label_column is None:
        found = [name for name in table.columns if str(name).lower() in LABELS]
        if len(found) != 1:
            names = ", ".join(map(str, table.columns[:12]))
            raise UsageError(f"the label column is not clear: set label_column= to one of {names}.")
        label_column = found[0]
    if label_column not in table:
        raise UsageError(
            f"the table has no column {label_column!r}. Choose from: {', '.join(map(str, table.columns[:12]))}."
        )
    return table.drop(columns=label_column), table[label_column]


def _is_shuffled(index: pd.Index, other: pd.Index) -> bool:
    """Return whether an index has the names of another one in another order."""
    return not index.equals(other) and index.is_unique and len(index) == len(other) and index.isin(other).all()


def take_columns(values: Any, reading: Mapping[str, Any]) -> Any:
    """Return a table with the columns that ``reading`` names, in their order, and anything else as it is."""
    names = reading.get("columns")
    if names is None or not isinstance(values, pd.DataFrame):
        return values
    places = {str(name): place for place, name in enumerate(values.columns)}
    if missing := [name for name in names if name not in places]:
        raise UsageError(f"X lacks columns that the training samples have: {', '.join(missing[:5])}.")
    return values.iloc[:, [places[name] for name in names]]


def _collect(dataset: TorchDataset) -> tuple[Tensor, np.ndarray]:
    """Read a Dataset of PyTorch, whose samples are pairs of input and label."""
    samples = [dataset[i] for i in range(len(dataset))]  # type: ignore[arg-type]
    if not samples or not all(isinstance(sample, tuple | list) and len(sample) == 2 for sample in samples):
        raise UsageError("a Dataset needs at least one sample (input, label).")
    inputs, labels = zip(*samples, strict=True)
    try:
        tensors = [one if isinstance(one, Tensor) else torch.tensor(np.asarray(one)) for one in inputs]
        return torch.stack(tensors), np.asarray(labels)
    except (RuntimeError, TypeError, ValueError) as error:
        raise UsageError(f"the samples of the Dataset differ in shape or are not numeric: {error}.") from error


def _to_tensor(values: Any) -> Tensor:
    """Return inputs, an array or table of numbers, as a tensor."""
    if isinstance(values, Tensor):
        return values.detach().cpu()
    if isinstance(values, pd.DataFrame):
        words = [str(column) for column, kind in values.dtypes.items() if kind.kind not in "biuf"]
        if words:
            raise UsageError(
                f"X has columns that are not numeric ({', '.join(words[:5])}): remove them, or encode them, for "
                "example with pandas.get_dummies."
            )
        values = values.to_numpy(dtype=np.float64, na_value=np.nan)
    try:
        array = np.asarray(values)
    except ValueError as error:
        raise UsageError(f"the samples of X differ in shape: {error}") from error
    if array.dtype.kind not in "biuf" or array.ndim == 0:
        raise UsageError(f"X has the type {array.dtype}, which is not numeric: {FORMS}.")
    array = array.astype(np.float64) if array.dtype.kind == "f" else array
    return torch.from_numpy(np.require(array, requirements=["C", "W"]))  # PyTorch warns of arrays that are read-only


def _scale_images(parts: Sequence[Tensor]) -> tuple[list[Tensor], dict[str, Any]]:
    """Return images as bytes, and which range of pixels these cover: runs keep images with 256 levels."""
    if parts[0].dim() != 4 and parts[0].dtype != torch.uint8 or parts[0].dim() < 3:
        return list(parts), {}
    parts = [arrange_channels(part) for part in parts]
    low, high = (float(end) for end in parts[0].aminmax())
    if not np.isfinite([low, high]).all():
        raise UsageError("some pixel values are not finite.")
    if low >= 0 and high <= 1 and parts[0].is_floating_point():
        low, high = 0.0, 1.0
    elif low >= 0 and high <= 255 and bool((parts[0] == parts[0].round()).all()):
        low, high = 0.0, 255.0
    reading = Reading(fit="stretch", ground=255).record() | {"range": [low, high]}
    return [part if part.dtype == torch.uint8 else quantize_pixels(part, low, high) for part in parts], reading


def store_inputs(values: Any, input_shape: tuple[int, ...], reading: Mapping[str, Any]) -> Tensor:
    """Return new inputs, one or several, as data sets hold them. ``input_shape`` and ``reading``: what the file of a
    model says of its samples. Raises UsageError for other inputs."""
    if reading.get("kind") == "table" and is_table_of(values, reading):
        return encode_frame(values.to_frame().T.infer_objects() if isinstance(values, pd.Series) else values, reading)
    inputs = encode_given(_to_tensor(take_columns(values, reading)), reading)
    return describe_samples(input_shape, reading).store(inputs)


def is_table_of(values: Any, reading: Mapping[str, Any]) -> bool:
    """Return whether inputs are a DataFrame, or one row of it with the columns that a model knows."""
    if isinstance(values, pd.Series):
        return any(plain_name(one["name"]) in map(plain_name, map(str, values.index)) for one in reading["columns"])
    return isinstance(values, pd.DataFrame)


def encode_frame(frame: pd.DataFrame, reading: Mapping[str, Any]) -> Tensor:
    """Return the inputs of new rows for the model of a table. Warn of cells that the model does not know."""
    if frame.columns.dtype.kind in "iu" and (names := list_unnamed(reading, frame.shape[1])):
        frame = frame.set_axis(names, axis=1)
    inputs_RF, notes = encode_rows(tabulate_frame(frame), reading)
    for note in notes:
        warnings.warn(note, stacklevel=5)
    return inputs_RF


def _read_labels(parts: Sequence[Any]) -> tuple[list[Tensor], Task, str | None]:
    """Return the labels as a task has them, the task, and the type of the names of classes: words and whole numbers are
    classes, fractions are values, several columns of 0 and 1 are findings, or classes where each row has one."""
    arrays = [part.numpy(force=True) if isinstance(part, Tensor) else np.asarray(part) for part in parts]
    both = np.concatenate(arrays)
    if both.ndim > 1 and both.shape[1] == 1:
        arrays, both = [part[:, 0] for part in arrays], both[:, 0]
    unknown = int(pd.isna(both).sum())
    if both.ndim > 1:
        columns = list(getattr(parts[0], "columns", range(both.shape[1])))
        names = [str(column) for column in columns]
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
            f"y has {len(classes):,} different labels for {len(both):,} samples: if it contains values to predict "
            "instead of classes, convert it to floats with y.astype(float)."
        )
    place = {value: k for k, value in enumerate(classes)}
    targets = [torch.tensor([place[value] for value in part.tolist()]) for part in arrays]
    return targets, Classification([str(value) for value in classes]), _find_type(classes)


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


def _as_stored(targets: Tensor, task: Task) -> Tensor:
    """Return targets in the form that a task takes: of values with a forecast to beat."""
    return targets.view(len(targets), 1, -1).expand(-1, 2, -1) if task.kind == "regression" else targets
