"""Hold what a program passes in one plain form: the inputs, labels, names and owners of each part."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pandas as pd
import torch
from PIL import Image
from scipy import sparse
from torch import Tensor

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.core.pixel_scales import match_pixel_scales
from decentralized.data.labelling.cheap_labels import are_probabilities
from decentralized.data.labelling.part_names import VALIDATION_AS_TEST
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import memory

FORMS = (
    "pass (X, y), (X, y, X_test, y_test), a DataFrame with a label column, a Dataset of PyTorch or Hugging Face, a "
    "path, or a dictionary with one of these for each owner"
)
JOIN = (
    "a sample is one array, so join them, as with np.concatenate([a.reshape(len(a), -1), b.reshape(len(b), -1)], 1), "
    "and split them in the module's forward"
)
ARGMAX = "to train a classifier, pass y.argmax(1)"
MOST_WHOLE = 20  # distinct whole numbers, stored as floats, that are classes and not values
COPIES = 8  # of the inputs in float32 that reading and training may hold at once
Numbers = dict[str, int]  # of classes, by their names


class UnfitInputs(UsageError):
    """Say what new inputs are; whoever knows the model adds what it takes."""


@dataclass(frozen=True, eq=False)
class Numbering:
    """Hold the ``numbers`` that one Dataset gives its class names, and the places of its samples in a part.
    ``is_followed``: the labels of these samples are those numbers."""

    numbers: Numbers
    places_k: np.ndarray
    is_followed: bool


@dataclass(frozen=True, eq=False)
class Part:
    """Hold the samples for training, or for testing. ``inputs``: a DataFrame, an array, or a list of objects;
    ``labels``: None if in the DataFrame, or not given; ``names``: what the program calls the samples; ``owners``:
    the name of each one's owner; ``val_count``: how many of the last ones are for validation; ``file``: the table whose
    cells the DataFrame has; ``input_field``: which of several named items the inputs are; ``owner_order``: the owners
    as workers, where the program has implied an order; ``drawn_from``: all files of the folders from which these test
    samples were drawn by their place; ``label_column``: where a Dataset's labels are in the DataFrame;
    ``balanced_count``: how many samples come from a sampler that balances the classes; ``details``: further
    columns of images, clips or arrays, which may name persons."""

    inputs: Any
    labels: Any
    names: pd.Index
    owners: np.ndarray | None = None
    val_count: int = 0
    file: Any = None
    input_field: str | None = None
    owner_order: tuple[str, ...] = ()
    drawn_from: frozenset[str] = frozenset()
    label_column: str | None = None
    numberings: tuple[Numbering, ...] = ()
    balanced_count: int = 0
    details: pd.DataFrame | None = None

    def list_splits(self, name: str) -> list[str]:
        """Return what each sample is for, in a part of this name."""
        return [name] * (len(self.names) - self.val_count) + ["val"] * self.val_count


Splits = dict[str, Part]  # by train, val and test


@dataclass(eq=False)
class Gathered:
    """Hold all samples, or the part for training and that for testing. ``notes``: what was left out or guessed."""

    parts: list[Part]
    notes: list[str] = field(default_factory=list)

    @property
    def class_numbers(self) -> Numbers:
        """Return the label of each class that the training's Datasets name."""
        numberings = [numbering for numbering in self.parts[0].numberings if numbering.is_followed]
        return {name: number for numbering in reversed(numberings) for name, number in numbering.numbers.items()}

    @property
    def has_owners(self) -> bool:
        """Return whether the program has named the owners."""
        return self.parts[0].owners is not None

    @property
    def owner_order(self) -> tuple[str, ...]:
        """Return the owners as workers; nothing where they have the order of the reader."""
        return self.parts[0].owner_order

    def list_splits(self) -> list[str]:
        """Return what each sample of all parts is for; '' where nothing says so."""
        names = ("train", "test") if len(self.parts) > 1 else ("",)
        return [split for part, name in zip(self.parts, names, strict=True) for split in part.list_splits(name)]

    def list_owners(self) -> list[str]:
        """Return the owner of each sample of all parts; '' where it is unknown."""
        return [str(one) for part in self.parts for one in fill_owners(part)]

    def list_details(self, options: ReadOptions) -> pd.DataFrame | None:
        """Return the further columns of the samples of all parts as text, or None if there are none."""
        details = _join_details(self.parts)
        if details is None:
            return None
        from decentralized.extras.file_tables.sample_details import read_array_details

        return read_array_details(details, options)

    def name_samples(self) -> list[str]:
        """Return what the records of a run call each sample of all parts; no two are alike."""
        names = [
            f"{place} {name}" if part.names.is_unique else f"{place} {name} (number {k})"
            for part, place in zip(self.parts, ("row", "test row"), strict=False)
            for k, name in enumerate(part.names)
        ]
        return names if len(set(names)) == len(names) else [f"{name} (number {k})" for k, name in enumerate(names)]


def gather_splits(splits: Splits, notes: list[str]) -> Gathered:
    """Return the samples for training with those for validation last, and those for testing."""
    if "val" in splits and "test" not in splits:
        splits["test"] = splits.pop("val")
        notes.append(VALIDATION_AS_TEST)
    train = splits["train"]
    if val := splits.get("val"):
        train = join_parts({"train": train, "validation": replace(val, names=_mark_validation(val.names))})
        train = replace(train, val_count=len(val.names), balanced_count=splits["train"].balanced_count)
    parts = [train, splits["test"]] if "test" in splits else [train]
    return Gathered(parts, list(dict.fromkeys(notes)))


def _mark_validation(names: pd.Index) -> pd.Index:
    """Return names that differ from those of the training samples."""
    if not isinstance(names, pd.MultiIndex):
        return pd.Index([f"validation {name}" for name in names])
    return pd.MultiIndex.from_tuples([(*name[:-1], f"validation {name[-1]}") for name in names], names=names.names)


def name_owners(values: Any) -> np.ndarray:
    """Return the name of each sample's owner. Raises UsageError where one is missing."""
    owners = convert_array(values, "owners")
    owners = owners[:, 0] if owners.shape[1:] == (1,) else owners
    if owners.ndim != 1:
        raise UsageError(f"owners is {describe_object(values)}: pass the name or the number of each sample's owner.")
    names = [str(int(one) if isinstance(one, float) and one.is_integer() else one).strip() for one in owners.tolist()]
    if missing := int((pd.isna(np.asarray(values, object).ravel()) | (np.array(names) == "")).sum()):
        raise UsageError(f"{missing:,} samples have no owner: name one, or remove them.")
    return np.array(names, object)


def fill_owners(part: Part) -> np.ndarray:
    """Return the owner of each sample; '' where it is unknown."""
    return np.full(len(part.names), "", object) if part.owners is None else part.owners


def read_single_labels(part: Part) -> np.ndarray | None:
    """Return the label of each sample; None unless that is one number or name."""
    labels = part.labels if part.label_column is None else part.inputs[part.label_column]
    try:
        labels_n = convert_array(labels)
    except UsageError:  # the reader of these data says what is wrong
        return None
    return labels_n.ravel() if labels_n.ndim and labels_n.size == len(part.names) else None


def describe_object(value: Any) -> str:
    """Return in a few words what was received."""
    if value is None:
        return "None"
    name = type(value).__name__
    if isinstance(value, np.ndarray | Tensor):
        return f"an array of shape {tuple(value.shape)} and type {value.dtype}"
    if isinstance(value, tuple | list) and value:
        return f"a {name} of {len(value):,} ({listed(list(dict.fromkeys(type(one).__name__ for one in value)), 3)})"
    return f"an empty {name}" if isinstance(value, tuple | list | dict) and not value else f"an object of type {name}"


def is_scalar(value: Any) -> bool:
    """Return whether a value fits into a cell of a table."""
    shape = get_shape(value)
    return isinstance(value, os.PathLike) or pd.api.types.is_scalar(value) if shape is None else not shape


def get_shape(value: Any) -> tuple[int, ...] | None:
    """Return the shape of an array; None for other objects."""
    return tuple(value.shape) if isinstance(value, np.ndarray | Tensor) else None


def make_dense(values: Any) -> Any:
    """Return a sparse matrix as a dense one, and anything else as it is. Raises UsageError where that is too large."""
    is_tensor = isinstance(values, Tensor) and values.layout != torch.strided
    if not is_tensor and not sparse.issparse(values):
        return values
    size, limit = 4 * float(np.prod(values.shape, dtype=np.float64)), memory() / COPIES
    if size > limit:
        raise UsageError(
            f"the sparse matrix of {' x '.join(f'{side:,}' for side in values.shape)} takes {size / 1e9:,.1f} GB as a "
            f"dense one, but the limit is {limit / 1e9:,.1f} GB, an eighth of the memory: keep fewer columns, as with "
            "TruncatedSVD or max_features."
        )
    if values.is_complex() if is_tensor else values.dtype.kind == "c":
        raise UsageError("the sparse matrix has complex numbers: pass real ones.")
    return values.float().to_dense() if is_tensor else torch.from_numpy(values.astype(np.float32).toarray())


def make_plain(values: Any) -> Any:
    """Return sparse matrices, records, and tables and columns of other packages as arrays, DataFrames and lists."""
    if isinstance(values, np.ndarray) and values.dtype.names and values.ndim == 1:
        return pd.DataFrame(values)
    if hasattr(values, "to_pandas"):  # of Polars or Arrow; tables of numbers are arrays
        table = values.to_pandas()
        return values if hasattr(values, "__array__") and convert_array(table).dtype.kind in "biuf" else table
    if isinstance(values, Sequence) and not isinstance(values, list | tuple | str | bytes):
        return list(values)
    return make_dense(values)


def list_objects(values: Any) -> list[Any] | None:
    """Return the items of a list, a Series or an array of objects or words; None for anything else."""
    if isinstance(values, np.ndarray) and values.dtype.kind in "OUT" and values.shape[1:] in ((), (1,)) and values.ndim:
        return list(values.ravel().tolist())
    if isinstance(values, pd.Series | pd.Index | pd.api.extensions.ExtensionArray) and values.dtype.kind in "OUT":
        return list(values.tolist())
    return list(values) if isinstance(values, list | tuple) else None


def are_words(items: Sequence[Any] | None) -> bool:
    """Return whether items are texts or paths, of which some may be missing."""
    is_word = [isinstance(one, str | os.PathLike) for one in items or ()]
    return any(is_word) and all(
        word or is_scalar(one) and pd.isna(one) for word, one in zip(is_word, items or (), strict=True)
    )


def measure_shapes(items: Sequence[Any]) -> set[tuple[Any, ...] | None]:
    """Return the shapes that these images or arrays have; None stands for other objects."""

    def measure(one: Any) -> tuple[Any, ...] | None:
        if isinstance(one, Image.Image):
            channels = len(one.getbands())
            return (one.height, one.width, channels) if channels > 1 else (one.height, one.width)
        return get_shape(one)

    return set(map(measure, items))


def make_part(inputs: Any, labels: Any = None) -> Part:
    """Return the part of these inputs and labels. Raises UsageError unless there is a label for each input."""
    inputs, labels = make_plain(inputs), make_plain(labels)
    if isinstance(inputs, dict) and inputs:
        raise UsageError(f"X is a dictionary of several inputs ({listed(list(map(str, inputs)), 4)}): {JOIN}.")
    _check_has_items(inputs, "X")
    if labels is not None:
        _check_has_items(labels, "y")
        arrays = inputs if isinstance(inputs, tuple | list) and len(inputs) != len(labels) else ()
        if arrays and all(getattr(one, "shape", ())[:1] == (len(labels),) for one in arrays):
            raise UsageError(f"X is {describe_object(inputs)} with several inputs for each sample: {JOIN}.")
        check_labels_fit(inputs, labels)
    if not len(inputs):
        raise UsageError(f"the data have no samples: {FORMS}.")
    is_named = isinstance(inputs, pd.DataFrame) or isinstance(inputs, pd.Series) and inputs.dtype.kind not in "biuf"
    return Part(inputs, labels, inputs.index if is_named else pd.RangeIndex(len(inputs)))


def _check_has_items(values: Any, name: str) -> None:
    """Raise UsageError unless X or y is a sequence, with an item for each sample."""
    if is_scalar(values) or isinstance(values, set | dict) or not hasattr(values, "__len__"):
        raise UsageError(f"{name} is {describe_object(values)}, but needs an item for each sample: {FORMS}.")


def check_labels_fit(inputs: Any, labels: Any, name: str = "y", each: str = "label") -> None:
    """Raise UsageError unless there is a label for each input, in its order."""
    rows_of: list[Any] = [getattr(part, "index", None) for part in (inputs, labels)]
    if all(isinstance(one, pd.Index) for one in rows_of) and _is_shuffled(*rows_of):
        raise UsageError(
            f"X and {name} have the same index in a different order: pass {name}.loc[X.index], or reset both indexes."
        )
    if len(inputs) != len(labels):
        raise UsageError(f"X has {len(inputs):,} samples but {name} has {len(labels):,}: pass one {each} per sample.")


def _is_shuffled(index: pd.Index, other: pd.Index) -> bool:
    """Return whether an index has the names of another one in another order."""
    return not index.equals(other) and index.is_unique and len(index) == len(other) and index.isin(other).all()


def join_parts(parts: dict[str, Part]) -> Part:
    """Return the samples of several parts, by what messages call them, one after the other."""
    first, *others = all_parts = list(parts.values())
    if not others:
        return first
    if len({(part.labels is None, part.file is None) for part in all_parts}) > 1:
        raise UsageError(f"the data of {listed(list(parts), 4)} differ in their form: pass all in the same form.")
    labels = None if first.labels is None else _join_values({name: part.labels for name, part in parts.items()}, "y")
    has_owners = any(part.owners is not None for part in all_parts)
    starts = np.cumsum([0, *(len(part.names) for part in all_parts)])
    numberings = tuple(
        replace(numbering, places_k=start + numbering.places_k)
        for part, start in zip(all_parts, starts, strict=False)
        for numbering in part.numberings
    )
    return replace(
        first, inputs=_join_values({name: part.inputs for name, part in parts.items()}, "X"), labels=labels,
        names=first.names.append([part.names for part in others]),
        owners=np.concatenate([fill_owners(part) for part in all_parts]) if has_owners else None,
        drawn_from=first.drawn_from.union(*(part.drawn_from for part in others)),
        numberings=numberings, balanced_count=sum(part.balanced_count for part in all_parts),
        details=_join_details(all_parts),
    )  # fmt: skip


def _join_details(parts: Sequence[Part]) -> pd.DataFrame | None:
    """Return the further columns of several parts, with empty cells where a part lacks them."""
    if all(part.details is None for part in parts):
        return None
    frames = [pd.DataFrame(index=range(len(part.names))) if part.details is None else part.details for part in parts]
    return pd.concat(frames, ignore_index=True)


def _join_values(parts: dict[str, Any], what: str) -> Any:
    """Return tables, arrays or lists as one. Raises UsageError where their columns or shapes differ."""
    values = list(parts.values())
    if all(isinstance(one, pd.DataFrame) for one in values):
        _check_same_columns(parts)
        return pd.concat(values, ignore_index=True)
    if all(isinstance(one, pd.Series) for one in values):
        return pd.concat(values, ignore_index=True)
    has_frames = any(isinstance(one, pd.DataFrame) for one in values)
    if what == "X" and has_frames:
        raise UsageError(f"X is a DataFrame for only some of {listed(list(parts), 4)}: pass all in the same form.")
    lists = [list_objects(one) for one in values]
    if any(lists) and not has_frames:
        joined = [item for one, items in zip(values, lists, strict=True) for item in (items or convert_array(one))]
        shapes = set(map(get_shape, joined))
        are_stackable = what == "X" and len(shapes) == 1 and len(shapes.pop() or ()) > 1
        return list(_join_arrays(parts, what)) if are_stackable else joined
    return _join_arrays(parts, what)


def _check_same_columns(frames: dict[str, pd.DataFrame]) -> None:
    """Raise UsageError unless all DataFrames have the columns of the first one."""
    first_name, first = next(iter(frames.items()))
    for name, frame in frames.items():
        unshared = [str(column) for column in frame.columns.symmetric_difference(first.columns, sort=False)]
        if unshared:
            raise UsageError(
                f"{first_name} and {name} differ in the columns {listed(unshared, 5)}: give all the same columns."
            )
        if not frame.columns.is_unique and not frame.columns.equals(first.columns):
            raise UsageError(f"{name} has a column twice: rename or delete one.")


def _join_arrays(parts: dict[str, Any], what: str) -> Any:
    """Return arrays as one array, or as a list of samples where images or sequences differ in size. Raise UsageError
    where they differ in another way."""
    names = list(parts)
    arrays = [convert_array(values) for values in parts.values()]
    first = arrays[0]
    for name, array in zip(names, arrays, strict=True):
        if array.shape[1:] == first.shape[1:]:
            continue
        if what == "X" and array.ndim == first.ndim > 2:  # images or sequences of each owner's own size
            return [sample for samples in arrays for sample in samples]
        raise UsageError(
            f"{what} of {names[0]} has samples of shape {first.shape[1:]}, but that of {name} {array.shape[1:]}: "
            f"{advise_on_shapes(arrays, 'pass equal shapes')}."
        )
    arrays = match_pixel_scales(arrays)
    if len({array.dtype == np.uint8 for array in arrays}) > 1 and first.ndim > 2:
        raise UsageError(f"{what} has bytes for only some of {listed(names, 4)}: give all images one scale.")
    if len({array.dtype.kind == "M" for array in arrays}) > 1:
        raise UsageError(f"{what} has dates for only some of {listed(names, 4)}: pass all in the same form.")
    joined = np.concatenate(arrays)
    return torch.from_numpy(joined) if all(isinstance(values, Tensor) for values in parts.values()) else joined


def advise_on_shapes(arrays: Sequence[np.ndarray], advice: str) -> str:
    """Return the advice for parts of different shapes. It is another if one has classes and one a column for each."""
    tables = [one for one in arrays if one.ndim == 2 and one.shape[1] > 1 and one.dtype.kind in "biuf"]
    if not any(one.ndim == 1 for one in arrays):
        return advice
    if any(np.isin(one, (0, 1)).all() and (one.sum(1) == 1).all() for one in tables):
        return "only one of them is one-hot, so convert that one with .argmax(1)"
    if any(one.dtype.kind == "f" and are_probabilities(one) for one in tables):
        return f"its rows sum to 1 like probabilities; {ARGMAX}"
    return advice


def convert_array(values: Any, name: str = "y") -> np.ndarray:
    """Return an array of NumPy. Raises UsageError where the items differ in shape."""
    if isinstance(values, Tensor):
        return (values.float() if values.dtype == torch.bfloat16 else values).numpy(force=True)
    if isinstance(values, list | tuple) and values and isinstance(values[0], Tensor):
        values = [convert_array(one, name) for one in values]
    try:
        return np.asarray(values)
    except (ValueError, TypeError, RuntimeError) as error:
        advice = (
            "one label per sample, or for multi-label targets a column of 0 and 1 for each label (MultiLabelBinarizer "
            "makes them)"
        )
        raise UsageError(
            f"the items of {name} differ in shape or type: pass {advice if name == 'y' else 'items of one shape'}."
        ) from error
