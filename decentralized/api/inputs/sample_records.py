"""Read objects that give one sample after the other: Datasets and DataLoaders of PyTorch, data sets of Hugging Face,
lists of pairs or of dictionaries. All become named fields, of which one is the input and one the label."""

from __future__ import annotations

import contextlib
import os
import random
import sys
import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
import torch
from PIL import Image
from torch import Tensor
from torch.utils.data import DataLoader, Dataset

from decentralized.api.inputs.loaders import open_loader
from decentralized.arrays.given_parts import (
    COPIES,
    JOIN,
    Part,
    convert_array,
    describe_object,
    is_scalar,
    make_part,
    measure_shapes,
    name_owners,
)
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.core.held_files import HeldFile
from decentralized.extras.tables.roles.column_roles import RoleRequest, choose_labels
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import memory

READ_AGAIN = 32  # samples by which random transforms are noticed
LONGEST_STREAM = 1_000_000  # samples of a stream that does not say its length
Fields = dict[str, Any]  # each has a value for each sample


def is_hub_data(data: Any) -> bool:
    """Return whether this is a data set of Hugging Face, whose package is loaded only by programs that have one."""
    kinds = (getattr(sys.modules.get("datasets"), name, None) for name in ("Dataset", "IterableDataset"))
    return isinstance(data, tuple(kind for kind in kinds if isinstance(kind, type)))


def is_dataset(data: Any) -> bool:
    """Return whether this is a Dataset of PyTorch or of Hugging Face, or a DataLoader."""
    return isinstance(data, Dataset | DataLoader) or is_hub_data(data)


def is_like_dataset(data: Any) -> bool:
    """Return whether this is a class of the program's that has the methods of a Dataset."""
    is_known = hasattr(data, "shape") or type(data).__module__ == "builtins"
    return not is_known and hasattr(data, "__getitem__") and hasattr(data, "__len__")


def read_fields(data: Any, notes: list[str]) -> Fields:
    """Return the fields of all samples; those of tuples are called 0, 1 and so on."""
    if isinstance(data, DataLoader):
        data = open_loader(data)
    if is_hub_data(data):
        return _read_hub_data(data)
    has_items = getattr(type(data), "__getitem__", Dataset.__getitem__) is not Dataset.__getitem__
    if has_items and hasattr(data, "__len__"):
        samples = [data[i] for i in range(len(data))]
        if isinstance(data, Dataset):
            _refuse_randomness(data, samples)
    elif isinstance(data, Iterable):
        samples = _read_stream(data)
    else:
        raise UsageError(f"the Dataset {type(data).__name__} needs __len__ and __getitem__, or __iter__.")
    return _remove_outer_index(_split_samples(samples), notes)


def _remove_outer_index(fields: Fields, notes: list[str]) -> Fields:
    """Return the fields of the samples in pairs (index, sample) or (sample, index), and other fields as they are."""
    if list(fields) != ["0", "1"]:
        return fields
    first, second = fields.values()
    if _is_integer(first[0]) and _is_whole_sample(second[0]):
        samples = second
    elif _is_whole_sample(first[0]) and _is_index(second) and len(set(map(int, second))) == len(second):
        samples = first  # repeated numbers would be the labels of several inputs
    else:
        return fields
    notes.append("each sample comes with an index, which is left out")
    return _split_samples(samples)


def _is_whole_sample(value: Any) -> bool:
    """Return whether a value holds an input and a label, and is not itself a row or a matrix of numbers."""
    if isinstance(value, tuple | list) and len(value) > 1:
        return not _is_number(value[0]) and (is_scalar(value[1]) or len(measure_shapes(value)) > 1)
    return isinstance(value, Mapping)


def _is_number(value: Any) -> bool:
    return is_scalar(value) and not isinstance(value, str | os.PathLike)


def _is_integer(value: Any) -> bool:
    return is_scalar(value) and convert_array(value).dtype.kind in "iu"


def _is_index(values: Sequence[Any]) -> bool:
    """Return whether these are integers, with too many values for classes. Joined Datasets repeat their indices."""
    return all(map(_is_integer, values)) and 2 * len(set(map(int, values))) >= len(values)


def _read_stream(stream: Iterable[Any]) -> list[Any]:
    """Return all samples. Raises UsageError where they do not seem to end."""
    samples, most = [], LONGEST_STREAM
    for sample in stream:
        samples.append(sample)
        if len(samples) == 1:
            size = sum(4 * np.prod(shape or 1) for shape in measure_shapes(list(_name_items(sample).values())))
            most = min(_measure_stream(stream), int(memory() / COPIES / max(size, 1)))
        if len(samples) > most:
            raise UsageError(
                f"the stream has more than {most:,} samples, and all are held in memory: pass a part of it, as with "
                "itertools.islice(stream, 10_000)."
            )
    return samples


def _measure_stream(stream: Any) -> int:
    """Return the length that a stream states, or the limit for one that states none."""
    try:
        return len(stream)
    except (TypeError, NotImplementedError):
        return LONGEST_STREAM


def _name_items(sample: Any) -> dict[str, Any]:
    if isinstance(sample, Mapping):
        return {str(key): value for key, value in sample.items()}
    if isinstance(sample, tuple | list):
        return {str(k): value for k, value in enumerate(sample)}
    return {"0": sample}


def _split_samples(samples: Sequence[Any]) -> Fields:
    """Return the fields of samples. Raises UsageError where there are none, or where they differ in their fields."""
    if not samples:
        raise UsageError("the data set is empty: it needs at least one sample (input, label).")
    fields: Fields = {name: [] for name in _name_items(samples[0])}
    for k, sample in enumerate(samples):
        items = _name_items(sample)
        if items.keys() != fields.keys():
            raise UsageError(
                f"sample 0 has the items {listed(list(fields), 5)}, but sample {k} has {listed(list(items), 5)}: give "
                "all samples the same items."
            )
        for name, value in items.items():
            fields[name].append(value)
    return fields


def _refuse_randomness(dataset: Any, samples: Sequence[Any]) -> None:
    """Raise UsageError where a Dataset gives other values when it is read again. Random numbers stay as they are."""
    with keep_random_state():
        places = np.linspace(0, len(samples) - 1, READ_AGAIN).astype(int).tolist() if samples else []
        is_random = not all(_are_equal(samples[i], dataset[i]) for i in places)
    if is_random:
        raise UsageError(
            "the Dataset gives other values each time, as with random transforms, but it is read only once: remove "
            "them, and set augment='crop_flip' or 'crop' for images, or 'noise' or 'mask' for sequences. To train on "
            "one draw, pass list(dataset)."
        )


@contextlib.contextmanager
def keep_random_state() -> Iterator[None]:
    """Leave the random numbers of Python, NumPy and PyTorch as they were before the block."""
    of_python, of_numpy = random.getstate(), np.random.get_state()
    try:
        with torch.random.fork_rng(devices=[]):
            yield
    finally:
        random.setstate(of_python)
        np.random.set_state(of_numpy)


def _are_equal(one: Any, other: Any) -> bool:
    """Return whether two samples have the same numbers and words; other objects are not compared."""
    if isinstance(one, Mapping | tuple | list):
        items, others = _name_items(one), _name_items(other)
        return items.keys() == others.keys() and all(_are_equal(items[key], others[key]) for key in items)
    if isinstance(one, Tensor | np.ndarray | np.generic | Image.Image | int | float | str):
        first, second = convert_array(one), convert_array(other)
        return first.dtype == object or np.array_equal(first, second, equal_nan=first.dtype.kind == "f")
    return True


def _read_hub_data(data: Any) -> Fields:
    """Return the columns, with classes by their names, and images and clips as the files that they are."""
    features = data.features or {}
    kinds = {name: type(one).__name__ for name, one in features.items()}
    if not hasattr(data, "__len__"):
        fields = _split_samples(_read_stream(data))
    elif data.format["type"] == "custom":  # a transform of the program's
        samples = [data[i] for i in range(len(data))]
        _refuse_randomness(data, samples)
        fields = _split_samples(samples)
    else:
        fields = data.with_format("arrow", columns=data.format["columns"])[:].to_pydict()
    for name, values in fields.items():
        if kinds.get(name) == "ClassLabel":
            classes = dict(enumerate(features[name].names))
            fields[name] = [classes.get(one) for one in convert_array(values).tolist()]
        elif names := getattr(getattr(features.get(name), "feature", None), "names", None):  # lists of classes
            fields[name] = [[names[int(number)] for number in numbers] for numbers in values]
        elif kinds.get(name) in ("Image", "Audio") and values and isinstance(values[0], dict):
            fields[name] = [_hold_file(one, f"{name} {k}") for k, one in enumerate(values)]
    return fields


def _hold_file(cell: dict[str, Any] | None, name: str) -> HeldFile:
    """Return the file in a cell of a data set of Hugging Face."""
    if cell is None:
        raise UsageError(f"{name} is missing in the data set: remove its row.")
    return HeldFile.hold(name, cell["bytes"]) if cell.get("bytes") else HeldFile.read(cell["path"])


def choose_fields(
    fields: Fields, flags: Mapping[str, Any], notes: list[str], has_labels: bool = True, large: Sequence[str] = ()
) -> Part:
    """Return the part that has these fields: a DataFrame where all are cells of a table, and else the one field of
    arrays or images with the labels. ``flags``: the keywords that name columns; ``large``: the fields that are no
    cells."""
    _check_lengths(fields)
    large = large or [name for name, values in fields.items() if not _is_cell(next(iter(values)))]
    is_tuple = _are_positions(fields)
    label = flags.get("label_column") or _guess_label(fields, list(fields), is_tuple)
    if not is_tuple and list(large) == [label] and isinstance(fields[large[0]][0], list):  # only labels are lists
        return make_part(pd.DataFrame({name: pd.Series(list(values)) for name, values in fields.items()}))
    if not is_tuple and (not large or flags.get("text_column")):
        is_column = isinstance(label, str) and label in fields and label not in large
        return replace(_tabulate_cells(fields, large, notes), label_column=label if is_column else None)

    owner = _find_field(fields, flags.get("owner_column"), "owner_column")
    ignored = list_ignored(flags)
    group = str(flags.get("group_column"))
    names = [name for name in fields if name not in ignored and name not in (owner, group)]
    label = _find_field(fields, flags.get("label_column"), "label_column")
    has_index = is_tuple and label != "0" and _has_leading_index(fields, names, has_labels)
    if has_index:
        notes.append("item 0 of a sample is its index, and is left out")
        names = names[1:]
    label = label or _guess_label(fields, names, is_tuple)
    if label is None and has_labels and not (is_tuple and len(names) == 1):
        raise UsageError(f"the samples are dictionaries of {listed(names, 8)}: name the label with label_column=.")
    candidates = [name for name in names if name != label]
    input_field = _choose_input(fields, candidates, label, large, has_labels)
    if unused := [name for name in candidates if name != input_field]:
        notes.append(
            f"item {input_field} of a sample is its input and item {label} its label; left out: {listed(unused, 5)} "
            "(label_column= chooses another label, owner_column= the owner)"
        )

    inputs = stack_inputs(fields[input_field])
    labels = _read_cells(fields[label]) if has_labels and label is not None else None
    part = make_part(inputs, labels)
    owners = None if owner is None else name_owners(_read_cells(fields[owner]))
    is_found_anew = has_index and not ignored  # new inputs may come without an index
    further = [name for name in fields if name == group or name not in (*large, input_field, label, owner)]
    details = pd.DataFrame({name: list(_read_cells(fields[name])) for name in further}) if further else None
    return replace(part, owners=owners, input_field=None if is_found_anew else input_field, details=details)


def _has_leading_index(fields: Fields, names: list[str], has_labels: bool) -> bool:
    """Return whether the items ``names`` of tuples are an index, an input, and a label if one is needed."""
    if len(names) < (3 if has_labels else 2) or names[0] != "0":
        return False
    return _is_index(fields["0"]) and not _is_number(fields[names[1]][0])


def _check_lengths(fields: Fields) -> None:
    """Raise UsageError unless all fields have the same number of values, and at least one."""
    lengths = {len(values) for values in fields.values()}
    if len(lengths) != 1 or lengths == {0}:
        counts = listed([f"{name}: {len(values):,}" for name, values in fields.items()], 5)
        raise UsageError(f"the columns of the data are empty or differ in length ({counts}): give each a value a row.")


def _are_positions(fields: Fields) -> bool:
    """Return whether the fields are called 0, 1, 2 and so on, as the items of tuples are."""
    return list(fields) == list(map(str, range(len(fields))))


def list_ignored(flags: Mapping[str, Any]) -> list[str]:
    """List the fields that ``ignore_columns`` names."""
    ignored = flags.get("ignore_columns") or ()
    return [ignored] if isinstance(ignored, str) else list(map(str, ignored))


def _tabulate_cells(fields: Fields, large: Sequence[str], notes: list[str]) -> Part:
    """Return the fields as a DataFrame, without the large ones, which a note names."""
    if large:
        notes.append(f"these items of the samples are left out: {listed(list(large), 5)}")
    cells = {name: _read_cells(values) for name, values in fields.items() if name not in large}
    return make_part(pd.DataFrame(cells))


def _choose_input(
    fields: Fields, candidates: list[str], label: str | None, large: Sequence[str], has_labels: bool
) -> str:
    """Return the field that is the input: the first item of tuples, or the large field of dictionaries. Raise
    UsageError where there is none, or there are several."""
    if _are_positions(fields):
        inputs = candidates[:1]
        if label is not None:  # arrays before the label would be further inputs
            inputs += [name for name in candidates[1:] if name in large and int(name) < int(label)]
    else:
        inputs = [name for name in candidates if name in large]
    if len(inputs) > 1:
        advice = "leave some out, such as an index, with ignore_columns="
        if not has_labels:
            advice = "pass only the one that the model takes"
        raise UsageError(f"each sample has several inputs (the items {listed(inputs, 5)}): {JOIN}; or {advice}.")
    if not inputs:
        raise UsageError(f"the samples have the items {listed(list(fields), 8)}, and none is left as their input.")
    return inputs[0]


def _is_cell(value: Any) -> bool:
    return is_scalar(value) and not isinstance(value, HeldFile)


def _read_cells(values: Any) -> Any:
    """Return a field with numbers in place of tensors."""
    has_arrays = isinstance(values, list) and isinstance(values[0], Tensor | np.ndarray)
    return convert_array(values) if has_arrays or isinstance(values, Tensor) else values


def _find_field(fields: Fields, asked: Any, flag: str) -> str | None:
    """Return the field that a keyword names. Pairs have had no use for ``label_column``."""
    if asked is None or str(asked) in fields:
        return None if asked is None else str(asked)
    if list(fields) == ["0", "1"]:
        warnings.warn(f"{flag} has no effect: the samples are pairs of input and label", stacklevel=2)
        return None
    raise UsageError(f"{flag} is {asked!r}, but the samples have the items {listed(list(fields), 8)}.")


def _guess_label(fields: Fields, names: Sequence[str], is_tuple: bool) -> str | None:
    """Return the field with a usual name. Of tuples it is the first single value after the input that does not number
    the samples, or else the second item."""
    if not is_tuple:  # the field x of a record is its input, and no coordinate
        candidates = [name for name in names if name.lower() != "x"]
        labels, _ = choose_labels(candidates, RoleRequest("features", ReadOptions()))
        return next(iter(labels), None)
    for name in names[1:] if len(names) > 2 else ():
        if _is_cell(fields[name][0]):
            values = convert_array(_read_cells(fields[name]))
            if values.dtype.kind == "f" or len(set(map(str, values))) < len(values):
                return name
    return names[1] if len(names) > 1 else None


def stack_inputs(values: Any) -> Any:
    """Return inputs as one tensor where they are numbers of one shape, and else as they are."""
    if not isinstance(values, list) or isinstance(values[0], str):
        return values
    with contextlib.suppress(RuntimeError, TypeError, ValueError):
        return torch.stack([one if isinstance(one, Tensor) else torch.tensor(np.asarray(one)) for one in values])
    first = values[0]
    if isinstance(first, Mapping) or isinstance(first, tuple | list) and not all(map(is_scalar, first)):
        with contextlib.suppress(ValueError, TypeError, RuntimeError):  # sequences of different lengths
            return [np.asarray(one, np.float32) for one in values]
        raise UsageError(f"the input of each sample is {describe_object(first)} with several inputs: {JOIN}.")
    return values
