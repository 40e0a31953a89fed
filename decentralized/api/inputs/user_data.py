"""Data that a program passes as objects: arrays, and DataFrames that are taken as arrays.

They are registered under a name of their own, by which the code of the commands finds them.

Legend: n given samples, m test samples, G owners, C channels, H height, W width, T steps, F features.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.api.inputs.array_split import draw_test_samples, relate_arrays, relate_samples
from decentralized.api.inputs.containers import gather_data
from decentralized.api.inputs.given_labels import NO_LABEL, guess_frame_label, settle_classes
from decentralized.api.inputs.given_parts import (
    COPIES,
    FORMS,
    MOST_WHOLE,
    Gathered,
    Part,
    UnfitInputs,
    advise_on_shapes,
    convert_array,
    describe_object,
    get_shape,
    is_scalar,
    list_objects,
    measure_shapes,
)
from decentralized.api.inputs.leases import register_entry
from decentralized.data.core.arrays import NOBODY, Arrays, Owners, ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.core.kinds import arrange_channels, describe_samples, quantize_pixels
from decentralized.data.core.pixel_scales import match_tensor_scales
from decentralized.data.core.sample_ties import Ties
from decentralized.data.core.user_arrays import given
from decentralized.data.readers.image_files import Reading
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import UNKNOWN, Multilabel
from decentralized.data.tasks.regression import Regression
from decentralized.data.tasks.task import Task
from decentralized.extras.file_tables.sample_persons import tie_samples
from decentralized.extras.tables.columns.cell_counts import counts_rows
from decentralized.extras.tables.columns.encoding import encode_given
from decentralized.extras.tables.columns.row_sources import tabulate_frame
from decentralized.extras.tables.feature_table import encode_rows, list_unnamed
from decentralized.extras.tables.files.cell_style import recall_style
from decentralized.extras.tables.roles.column_roles import RoleRequest, choose_labels, describe_label_choice
from decentralized.extras.texts.tokens import Tokenizer
from decentralized.networks import SMALLEST_IMAGE
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import memory
from decentralized.utils.registry import DATASETS
from decentralized.utils.wording import plain_name

RAW_SAMPLES = 8  # test samples that are also kept as they were given
NUMBERS = "pass numbers, a DataFrame, a list of texts, or a list of images"


@dataclass(frozen=True, eq=False)
class GivenData:
    """Samples of a program. ``index``: what the program calls each of them; ``rows``: which of them each training
    sample is; ``test_index``: what the program calls each test sample; ``input_field``: which item of a sample is its
    input, where samples have items."""

    name: str
    arrays: Arrays
    index: pd.Index
    rows: np.ndarray
    test_index: pd.Index = field(default_factory=lambda: pd.RangeIndex(0))
    input_field: str | None = None
    label_column: str = ""  # as the program has named it
    class_numbers: dict[str, int] = field(default_factory=dict)  # the labels of a Dataset's class names

    def reorder(self, place_s: np.ndarray, n: int) -> GivenData:
        """Return the same after ``checked_labels`` has put these places in order; the first ``n`` are not tested."""
        names_s = self.index[self.rows].append(self.test_index)
        test_rows = np.setdiff1d(np.arange(len(self.index)), self.rows)
        if len(test_rows) != len(self.test_index):  # some rows are no samples, or the test samples were passed apart
            positions = dict(zip(self.index[test_rows], test_rows, strict=True))
            test_rows = np.array([positions.get(name, -1) for name in self.test_index])
        rows_s = np.concatenate([self.rows, test_rows])
        return replace(self, rows=rows_s[place_s[:n]], test_index=names_s[place_s[n:]])

    def choose_fit(self, options: ReadOptions) -> Arrays:
        """Return the arrays, and images with the ``image_fit`` that is asked for. Their name does not depend on it."""
        if options.image_fit and "fit" in self.arrays.reading:
            return replace(self.arrays, reading={**self.arrays.reading, "fit": options.image_fit})
        return self.arrays

    @property
    def usual_model(self) -> str | None:
        """The network for rows of numbers, and for sequences that are too small to be taken for images; None for other
        samples, which train the default one."""
        shape = self.arrays.inputs_n.shape[1:]
        if len(shape) == 1:
            return None if self.arrays.vocabulary else "mlp"
        return "gru" if len(shape) == 2 and min(shape) < SMALLEST_IMAGE else None


def read_data(data: Any, label_column: str | None = None, options: ReadOptions | None = None) -> GivenData:
    """Make a data set of what a program passes. Raises UsageError where that is not possible."""
    arrays, index, rows, test_index = _read(data, label_column, options or ReadOptions())
    tensors = {"inputs": arrays.inputs_n, "targets": arrays.targets_n}
    tensors |= {"test_inputs": arrays.test_inputs_m, "test_targets": arrays.test_targets_m}
    content: list[Any] = [digest_tensors(tensors), arrays.task.record(), arrays.reading]
    if isinstance(data, Gathered) and (data.has_owners or data.parts[0].val_count):
        content += [data.list_owners(), data.parts[0].val_count, *data.owner_order]
    name = f"data-{digest_json(content)[:6]}"
    input_field = data.parts[0].input_field if isinstance(data, Gathered) else None
    class_numbers = data.class_numbers if isinstance(data, Gathered) else {}
    return GivenData(name, arrays, index, rows, test_index, input_field, str(label_column or ""), class_numbers)


def register_data(data: Any, label_column: str | None = None, options: ReadOptions | None = None) -> GivenData:
    """Make a data set of what a program passes, and register it under its name."""
    samples = read_data(data, label_column, options)
    register_entry(DATASETS, samples.name, lambda path, options: samples.choose_fit(options))
    return samples


def _read(data: Any, label_column: str | None, options: ReadOptions) -> tuple[Arrays, pd.Index, np.ndarray, pd.Index]:
    """Return the data set, the names of the given samples, which of them each training sample is, and the names of the
    test samples."""
    if isinstance(data, Arrays):
        if options.group_column:
            raise UsageError("group_column= needs samples with such an item: an Arrays object has group_n instead.")
        data = given(data)
        count = len(data.targets_n)
        return data, pd.RangeIndex(count), np.arange(count), pd.RangeIndex(len(data.test_targets_m))
    gathered = gather_data(data)
    column_notes: tuple[str, ...] = ()
    if label_column is None:
        label_column, column_notes = _choose_label(gathered.parts[0])
    tables, labels = zip(*(_split_part(part, label_column) for part in gathered.parts), strict=True)
    columns = {"columns": list(map(str, tables[0].columns))} if isinstance(tables[0], pd.DataFrame) else {}
    inputs, notes = _pad_sequences([take_columns(part, columns) for part in tables])
    shapes = [tuple(part.shape[1:]) for part in inputs]
    if shapes[0] != shapes[-1]:
        raise UsageError(
            f"the samples of X have the shape {shapes[0]}, but those of X_test {shapes[-1]}: pass equal shapes."
        )
    if 0 in shapes[0]:
        raise UsageError(f"X has the shape {tuple(inputs[0].shape)}, so its samples are empty: {NUMBERS}.")
    inputs = match_tensor_scales(inputs)
    index, test_index, raw_inputs = gathered.parts[0].names, gathered.parts[-1].names, inputs[-1]
    unchanged = [part.float() if part.dim() == 4 and part.is_floating_point() else part for part in inputs]
    inputs, reading = _scale_images(inputs)
    targets, task, label_type = read_labels(labels)
    targets, task, label_notes = settle_classes(targets, task, gathered)
    rows, test_rows = np.arange(len(index)), len(index) + np.arange(len(test_index))
    if task.one_class and any(bool((part == NO_LABEL).any()) for part in targets):
        kept = [np.flatnonzero(part.numpy() != NO_LABEL) for part in targets]
        inputs, unchanged, targets = (_select_rows(parts, kept) for parts in (inputs, unchanged, targets))
        rows, test_rows = kept[0], len(index) + kept[-1]
        test_index, raw_inputs = test_index[kept[-1]], raw_inputs[kept[-1]]
    owner_k = np.array(gathered.list_owners(), object) if gathered.has_owners else None
    ties = _tie_persons(gathered, inputs[0], [rows, test_rows][: len(inputs)], targets, task, options)
    related = None
    train_ids, test_ids = torch.arange(len(rows)), None
    if len(rows) and ties is None and not gathered.parts[0].val_count:  # otherwise nothing is drawn
        class_n = targets[0].numpy() if task.one_class else None
        owner_n = None if owner_k is None else owner_k[rows]
        related = relate_samples(inputs[0], columns.get("columns"), class_n, owner_n)
    if len(inputs) == 1:
        train_ids, test_ids = draw_test_samples(task.strata(shape_targets(targets[0], task)), related, ties)
        inputs, targets = [inputs[0][train_ids], inputs[0][test_ids]], [targets[0][train_ids], targets[0][test_ids]]
        rows, test_rows = rows[train_ids.numpy()], rows[test_ids.numpy()]
        test_index = index[test_rows]
        unchanged = [unchanged[0][train_ids], unchanged[0][test_ids]] if reading else inputs
        test_sources, raw_inputs = tuple(f"row {label}" for label in test_index), raw_inputs[test_ids[:RAW_SAMPLES]]
    else:
        test_sources = tuple(f"test row {label}" for label in test_index)
    sources = tuple(f"row {label}" for label in index[rows])
    reading, val_count = {**reading, **columns, "labels": label_type}, gathered.parts[0].val_count
    arrays = Arrays(
        inputs[0], targets[0], inputs[1], targets[1], task, sources=sources, reading=reading, test_sources=test_sources,
        raw_test_inputs=raw_inputs[:RAW_SAMPLES].clone(),
        notes=(*gathered.notes, *column_notes, *notes, *label_notes, *_say_row_numbers(tables[0])),
        val_n=torch.from_numpy(rows >= len(index) - val_count) if val_count else None,
        given_inputs=(unchanged[0], unchanged[1]), has_given_test=len(gathered.parts) > 1,
    )  # fmt: skip
    if related is not None:
        digest_n = torch.tensor(related.digest_R)[train_ids]
        arrays = replace(arrays, digest_n=digest_n, notes=(*arrays.notes, *related.notes))
    if related is not None and related.group_R is not None and test_ids is not None:
        group_k = torch.tensor(related.group_R)
        arrays = replace(arrays, group_n=group_k[train_ids], test_group_m=group_k[test_ids])
    if ties is not None:
        place_s = torch.arange(len(rows) + len(test_rows)) if test_ids is None else torch.cat([train_ids, test_ids])
        arrays = ties.add_to(arrays, place_s.numpy())
    if owner_k is not None:
        arrays = replace(
            arrays, owners=find_owners(owner_k[rows], owner_k[test_rows]), test_owners=tuple(owner_k[test_rows])
        )
    return order_owners(arrays, gathered.owner_order), index, rows, test_index


def _tie_persons(
    gathered: Gathered, inputs_n: Tensor, rows: list[np.ndarray], targets: list[Tensor], task: Task,
    options: ReadOptions,
) -> Ties | None:  # fmt: skip
    """Return the ties of persons among these ``rows`` of each part, or None if nothing names any."""
    details = gathered.list_details(options)
    if not len(inputs_n) or (details is None and not options.group_column):
        return None
    row_s = np.concatenate(rows)
    needed = [np.array(gathered.list_owners(), object)[row_s]]
    if task.one_class:
        needed.append(torch.cat(targets).numpy())
    part_s = np.array(gathered.list_splits(), object)[row_s]
    ties = Ties(relate_arrays(inputs_n).digest_R)
    ties = tie_samples(ties, None if details is None else details.iloc[row_s], part_s, needed, options)
    return None if ties.person_k is None else ties


def _select_rows(parts: Sequence[Tensor], kept: Sequence[np.ndarray]) -> list[Tensor]:
    return [part[rows] for part, rows in zip(parts, kept, strict=True)]


def check_shape(data: GivenData) -> None:
    """Raise UsageError where samples have a shape that only a network of the program's may take."""
    shape = tuple(data.arrays.inputs_n.shape[1:])
    if not 1 <= len(shape) <= 3:
        advice = "reshape it, or pass a module" if shape else "X.reshape(-1, 1) makes rows of one number"
        raise UsageError(
            f"a sample of X has the shape {shape}, but the built-in networks take rows [n, F], sequences [n, T, F] or "
            f"images [n, C, H, W]: {advice}."
        )


def find_owners(name_n: np.ndarray, name_m: np.ndarray) -> Owners:
    """Return the owners of training and test samples of these names, in alphabetical order."""
    names = pd.Index(sorted({name or NOBODY for name in name_n}), dtype=object)
    owner_n, owner_m = (
        torch.from_numpy(names.get_indexer(one).astype(np.int64))
        for one in (np.where(name_n == "", NOBODY, name_n), name_m)
    )
    return Owners(owner_n, tuple(names), test_owner_m=owner_m if bool((owner_m >= 0).all()) else None)


def order_owners(arrays: Arrays, order: Sequence[str]) -> Arrays:
    """Return the data with their owners in this order. Owners that it does not name keep theirs, after the others."""
    if (owners := arrays.owners) is None or not order:
        return arrays
    places = {name: k for k, name in enumerate(order)}
    old_G = torch.tensor([places.get(name, len(order)) for name in owners.names]).argsort(stable=True)
    new_G = old_G.argsort()
    positions_GX = None if owners.positions_GX is None else owners.positions_GX[old_G]
    test_owner_m = None if owners.test_owner_m is None else new_G[owners.test_owner_m]
    names = tuple(owners.names[g] for g in old_G.tolist())
    return replace(arrays, owners=Owners(new_G[owners.owner_n], names, positions_GX, test_owner_m))


def _choose_label(part: Part) -> tuple[Any, tuple[str, ...]]:
    """Return the label column of a DataFrame or None, and a note on the choice."""
    if part.labels is not None or not isinstance(part.inputs, pd.DataFrame):
        return None, ()
    columns = {str(name): name for name in part.inputs}
    labels, other_labels = choose_labels(list(columns), RoleRequest("features", ReadOptions()))
    if not labels:
        return None, ()
    return columns[labels[0]], (describe_label_choice(labels, other_labels),)


def _split_part(part: Part, label_column: str | None) -> tuple[Any, Any]:
    """Return the inputs and the labels."""
    if part.labels is not None:
        return part.inputs, part.labels
    if not isinstance(part.inputs, pd.DataFrame):
        raise UsageError(f"the samples, {describe_object(part.inputs)}, have no labels: {FORMS}.")
    return _split_table(part.inputs, label_column)


def _pad_sequences(parts: Sequence[Any]) -> tuple[list[Tensor], tuple[str, ...]]:
    """Return inputs as tensors, and a note where sequences [T, F] of different lengths are filled up with NaN."""
    lists = [list_objects(part) or [] for part in parts]
    shapes = measure_shapes([one for items in lists for one in items]) if all(lists) else set()
    widths = {shape[1] if shape and len(shape) == 2 else None for shape in shapes}
    if len(shapes) < 2 or len(widths) > 1 or None in widths:
        return [_to_tensor(part) for part in parts], ()
    T = max(shape[0] for shape in shapes if shape)
    return [fill_steps(items, T) for items in lists], (f"sequences are filled up to the longest, of {T:,} steps",)


def fill_steps(sequences: Sequence[Any], T: int) -> Tensor:
    """Return sequences [n, T, F] with NaN after the end of each."""
    if 4 * len(sequences) * T * sequences[0].shape[1] > memory() / COPIES:
        raise UsageError(f"{len(sequences):,} sequences of up to {T:,} steps do not fit into memory: cut the longest.")
    filled_nTF = torch.full((len(sequences), T, sequences[0].shape[1]), torch.nan)
    for filled_TF, one in zip(filled_nTF, sequences, strict=True):
        filled_TF[: len(one)] = _to_tensor(one)
    return filled_nTF


def _say_row_numbers(table: Any) -> tuple[str, ...]:
    """Say which columns of a DataFrame count its rows, where each column is a feature."""
    columns = table.items() if isinstance(table, pd.DataFrame) else ()
    found = [str(name) for name, one in columns if counts_rows(one.to_numpy(np.float64, na_value=np.nan))]
    note = f"columns that count the rows are features, which may give the labels away: {', '.join(found)}"
    return (note,) if found else ()


def _split_table(table: pd.DataFrame, label_column: str | None) -> tuple[pd.DataFrame, pd.Series]:
    """Return the columns of features, and that of labels."""
    if label_column is None:
        label_column = guess_frame_label(table.columns)
        if label_column is None:
            names = ", ".join(map(str, table.columns[:12]))
            raise UsageError(f"the label column is not clear: set label_column= to one of {names}.")
    if label_column not in table:
        raise UsageError(
            f"the table has no column {label_column!r}. Choose from: {', '.join(map(str, table.columns[:12]))}."
        )
    return table.drop(columns=label_column), table[label_column]


def take_columns(values: Any, reading: Mapping[str, Any]) -> Any:
    """Return a table with the columns that ``reading`` names, in their order, and anything else as it is."""
    names = reading.get("columns")
    if names is None or not isinstance(values, pd.DataFrame):
        return values
    places = {str(name): place for place, name in enumerate(values.columns)}
    if missing := [name for name in names if name not in places]:
        raise UsageError(f"X lacks columns that the training samples have: {', '.join(missing[:5])}.")
    return values.iloc[:, [places[name] for name in names]]


def _to_tensor(values: Any, name: str = "X") -> Tensor:
    """Return inputs, an array or table of numbers, as a tensor."""
    if isinstance(values, Tensor):
        if values.is_complex():
            raise UsageError(f"{name} must be real, not complex: torch.view_as_real makes two numbers of each.")
        return _widen_unsigned(values.detach().cpu())
    if isinstance(values, pd.DataFrame):
        words = [str(column) for column, kind in values.dtypes.items() if kind.kind not in "biuf"]
        if words:
            raise UsageError(
                f"X has columns that are not numeric ({', '.join(words[:5])}): remove them, or encode them, for "
                "example with pandas.get_dummies."
            )
        values = values.to_numpy(dtype=np.float64, na_value=np.nan)
    items = list_objects(values)
    try:
        array = np.asarray(values if items is None or getattr(values, "ndim", 1) > 1 else _detach(items))
    except (ValueError, TypeError, RuntimeError) as error:
        shapes = [str(get_shape(one)) for one in (items or ())[:1000] if get_shape(one) is not None]
        found = f" ({listed(list(dict.fromkeys(shapes)), 3)})" if shapes else ""
        raise UsageError(
            f"the samples of {name} differ in shape{found}: fill them up to one length; images need to be arrays or of "
            "PIL, and waveforms dataset_name='audiofolder' with their sample_rate."
        ) from error
    if array.dtype == object and all(isinstance(one, int | float | np.number | None) for one in array.flat):
        array = array.astype(np.float64)
    if array.dtype.kind not in "biuf" or array.ndim == 0:
        if name != "X":
            raise UnfitInputs(describe_object(values))
        raise UsageError(f"X is {describe_object(values)}, which is not numeric: {NUMBERS}.")
    array = array.astype(np.float64) if array.dtype.kind == "f" else array
    array = np.require(array, array.dtype.newbyteorder("="), ["C", "W"])  # PyTorch warns of arrays that are read-only
    return _widen_unsigned(torch.from_numpy(array))


def _widen_unsigned(values: Tensor) -> Tensor:
    """Return unsigned integers of more than 8 bits as signed ones, since PyTorch can hardly compute with them."""
    wider = {torch.uint16: torch.int32, torch.uint32: torch.int64, torch.uint64: torch.int64}
    return values.to(wider.get(values.dtype, values.dtype))


def _detach(items: list[Any]) -> list[Any]:
    return [convert_array(one) for one in items] if items and isinstance(items[0], Tensor) else items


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
    for part in parts[1:]:
        _check_range(part, low, high)
    return [part if part.dtype == torch.uint8 else quantize_pixels(part, low, high) for part in parts], reading


def _check_range(images: Tensor, low: float, high: float) -> None:
    """Refuse test images that would lose their content in the range of the training images."""
    if images.dtype == torch.uint8 or not images.numel():
        return
    own_low, own_high = (float(end) for end in images.aminmax())
    margin = (own_high - own_low) / 10
    is_outside = (images < low - margin) | (images > high + margin)
    if 0 < own_high - own_low <= (high - low) / 255 or is_outside.count_nonzero() > images.numel() / 4:
        raise UsageError(
            f"the training images range from {low:.4g} to {high:.4g}, but the test images from {own_low:.4g} to "
            f"{own_high:.4g}: give all images one scale."
        )


def store_inputs(values: Any, input_shape: tuple[int, ...], reading: Mapping[str, Any]) -> Tensor:
    """Return new inputs, one or several, as data sets hold them. ``input_shape`` and ``reading``: what the file of a
    model says of its samples. Raises UsageError for other inputs."""
    if reading.get("kind") == "table" and is_table_of(values, reading):
        return encode_frame(values.to_frame().T.infer_objects() if isinstance(values, pd.Series) else values, reading)
    samples, items = describe_samples(input_shape, reading), list_objects(values)
    if len(input_shape) == 2 and input_shape[0] > 1 and items and "form" not in reading:  # sequences may be shorter
        T, F = samples.raw_shape
        if all(shape and shape[1:] == (F,) and shape[0] <= T for shape in measure_shapes(items)):
            values = fill_steps(items, T)
    inputs = _to_tensor(take_columns(values, reading), "the inputs")
    if "form" in reading:
        return samples.store(inputs)
    if inputs.dim() not in {1: (1, 2), 2: (1, 2, 3), 3: (2, 3, 4)}[len(input_shape)] or 0 in inputs.shape[1:]:
        raise UnfitInputs(describe_object(inputs))
    if not len(inputs) and len(input_shape) == 3:
        return torch.empty(0, *input_shape, dtype=torch.uint8)
    if "tokenizer" in reading:
        size = Tokenizer(reading["tokenizer"]).size
        if not bool(((inputs >= 0) & (inputs < size) & (inputs == inputs.long())).all()):
            raise UnfitInputs(f"{describe_object(inputs)} with other numbers than the tokens 0 to {size - 1}")
    return samples.store(encode_given(inputs, reading))


def is_table_of(values: Any, reading: Mapping[str, Any]) -> bool:
    """Return whether inputs are a DataFrame, or one row of it with the columns that a model knows."""
    if isinstance(values, pd.Series):
        return any(plain_name(one["name"]) in map(plain_name, map(str, values.index)) for one in reading["columns"])
    return isinstance(values, pd.DataFrame)


def encode_frame(frame: pd.DataFrame, reading: Mapping[str, Any]) -> Tensor:
    """Return the inputs of new rows for the model of a table. Warn of cells that the model does not know."""
    if frame.columns.dtype.kind in "iu" and (names := list_unnamed(reading, frame.shape[1])):
        frame = frame.set_axis(names, axis=1)
    inputs_RF, notes = encode_rows(tabulate_frame(frame, recall_style(reading)), reading)
    for note in notes:
        warnings.warn(note, stacklevel=5)
    return inputs_RF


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
