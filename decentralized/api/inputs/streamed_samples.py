"""Read batches from a program's arrays, Dataset or DataLoader as they are, without holding more than a batch.

Legend: B batch.
"""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, NamedTuple

import numpy as np
import pandas as pd
import torch
from scipy import sparse
from torch import Tensor
from torch.utils.data import BatchSampler, DataLoader, IterableDataset, SequentialSampler, default_collate

from decentralized.api.inputs.loaders import find_sampler
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError

TARGET_KEYS = ("labels", "label", "target", "y")
ARRAYS = (np.ndarray, Tensor, pd.DataFrame, pd.Series)
FORMS = "pass arrays as (inputs, targets), a Dataset or a DataLoader"

Batch = tuple[Any, Tensor | None]  # the inputs, and the targets if there are any
Collate = Callable[[list[Any]], Any]


class RaggedField(UsageError):
    """Stand in a batch for a field that cannot be stacked. It is raised only if the field is needed."""


class Stream(NamedTuple):
    """Hold the names of samples, and the function that reads those at some positions."""

    names: pd.Index
    read: Callable[[list[int]], Batch]
    has_own_collate: bool = False  # which may pad each batch to another length


def open_stream(samples: Any, role: str) -> Stream:
    """Return the samples that a program has passed as the argument ``role``."""
    if isinstance(samples, DataLoader):
        stream = open_loader(samples, role)._replace(has_own_collate=samples.collate_fn is not default_collate)
    elif isinstance(samples, ARRAYS):
        stream = open_arrays(samples, None, role)
    elif isinstance(samples, Mapping):
        key = next((key for key in TARGET_KEYS if key in samples), None)
        stream = open_arrays({name: samples[name] for name in samples if name != key}, samples.get(key), role)
    elif is_pair(samples):
        stream = open_arrays(samples[0], samples[1], role)
    elif isinstance(samples, IterableDataset):
        stream = open_iterable(samples, default_collate, role)
    elif hasattr(samples, "__getitem__") and hasattr(samples, "__len__") and not isinstance(samples, str):
        stream = open_dataset(samples, pd.RangeIndex(len(samples)), default_collate, role)
    else:
        raise UsageError(f"{role} is a {type(samples).__name__}: {FORMS}.")
    if not len(stream.names):
        raise UsageError(f"{role} has no samples.")
    return stream


def find_largest(stream: Stream) -> Tensor:
    """Return the positions of the two samples with the most input values."""
    if not stream.has_own_collate:
        return torch.arange(len(stream.names))[:2]
    sizes = [sum(map(torch.numel, list_tensors(stream.read([row])[0]))) for row in range(len(stream.names))]
    return torch.tensor(sizes).argsort(descending=True, stable=True)[:2]


def list_tensors(value: Any) -> list[Tensor]:
    """Return the tensors in nested dictionaries and lists."""
    items = list(value.values()) if isinstance(value, Mapping) else value
    if isinstance(items, tuple | list):
        return [tensor for item in items for tensor in list_tensors(item)]
    return [value] if isinstance(value, Tensor) else []


def align_columns(train: Any, queries: Any) -> Any:
    """Return the queries with the columns of the training samples, where both are DataFrames."""
    train_inputs, inputs = (samples[0] if is_pair(samples) else samples for samples in (train, queries))
    if not isinstance(train_inputs, pd.DataFrame) or not isinstance(inputs, pd.DataFrame):
        return queries
    if missing := [name for name in train_inputs.columns if name not in inputs.columns]:
        raise UsageError(f"queries lacks the column {missing[0]!r} of train.")
    if not inputs.columns.equals(train_inputs.columns):
        inputs = inputs[train_inputs.columns]
    return (inputs, queries[1]) if is_pair(queries) else inputs


def is_pair(samples: Any) -> bool:
    """Tell whether these are inputs and their targets. A DataLoader gives a batch as such a list."""
    if not isinstance(samples, tuple | list) or len(samples) != 2:
        return False
    return isinstance(samples, tuple) or (
        isinstance(samples[0], ARRAYS) and np.shape(samples[0]) != np.shape(samples[1])
    )


def open_arrays(inputs: Any, targets: Any, role: str) -> Stream:
    """Return the rows of an array, or of a dictionary of arrays. A DataFrame names them by its index."""
    if isinstance(inputs, tuple) or sparse.issparse(inputs):
        raise UsageError(f"the inputs of {role} must be a dense array, or a dictionary of the model's arguments.")
    fields = dict(inputs) if isinstance(inputs, Mapping) else {"": inputs}
    try:
        lengths = [len(array) for array in (*fields.values(), targets) if array is not None]
    except TypeError as error:
        raise UsageError(
            f"{role} needs a row for each sample: pass a single one as (X[i : i + 1], y[i : i + 1])."
        ) from error
    if len(set(lengths)) != 1:
        raise UsageError(f"the inputs and targets of {role} differ in length ({', '.join(map(str, lengths))}).")

    def read(positions: list[int]) -> Batch:
        batch = {key: take_field(array, positions, key, role) for key, array in fields.items()}
        return batch.get("", batch), None if targets is None else take_rows(targets, positions, role)

    return Stream(inputs.index if isinstance(inputs, pd.DataFrame | pd.Series) else pd.RangeIndex(lengths[0]), read)


def take_field(array: Any, positions: list[int], key: str, role: str) -> Any:
    """Return some rows of the inputs, or of the field with this key."""
    if not key or isinstance(array, Tensor | pd.DataFrame):
        return take_rows(array, positions, role)
    rows = array.iloc if isinstance(array, pd.Series) else array
    return stack_field([rows[position] for position in positions], key, role)


def stack_field(values: list[Any], key: str, role: str) -> Any:
    """Return the numbers of a field as a tensor, and other values, such as texts, as they are."""
    if isinstance(values[0], Mapping):
        return {name: stack_field([value[name] for value in values], name, role) for name in values[0]}
    if not has_numbers(values):
        return values
    try:
        return torch.stack(values) if isinstance(values[0], Tensor) else torch.from_numpy(np.array(values))
    except (TypeError, ValueError, RuntimeError):
        return RaggedField(f"the field {key!r} of {role} differs in shape: pad it, or use a DataLoader's collate_fn.")


def has_numbers(value: Any) -> bool:
    """Tell whether a value is made of numbers, as far as its first one shows."""
    if isinstance(value, tuple | list):
        return bool(value) and has_numbers(value[0])
    if isinstance(value, np.ndarray | np.generic):
        return value.dtype.kind in "biuf"
    return isinstance(value, Tensor | int | float)


def take_rows(array: Any, positions: list[int], role: str) -> Tensor:
    """Return a copy of some rows."""
    if isinstance(array, Tensor):
        return array.detach()[positions]
    if isinstance(array, pd.DataFrame | pd.Series):
        return convert_numbers(array.iloc[positions].to_numpy().tolist(), role)
    return convert_numbers([array[position] for position in positions], role)


def convert_numbers(rows: Any, role: str) -> Tensor:
    """Return rows of numbers as a tensor."""
    if isinstance(rows, RaggedField):
        raise rows
    try:
        return rows if isinstance(rows, Tensor) else torch.from_numpy(np.array(rows))
    except (TypeError, ValueError) as error:
        raise UsageError(f"{role} must hold numbers of one shape: pad texts, and number the classes from 0.") from error


def open_loader(loader: DataLoader[Any], role: str) -> Stream:
    """Return the samples of a DataLoader, named by their rows in its Dataset. Refuse one that may shuffle."""
    sampler = find_sampler(loader)
    if type(loader.batch_sampler) is not BatchSampler:
        cause = "it makes its own batches"
    elif isinstance(loader.dataset, IterableDataset):
        if loader.num_workers <= 1:
            return open_iterable(loader.dataset, loader.collate_fn, role)
        cause = "its workers take turns"
    elif type(sampler) is SequentialSampler or isinstance(sampler, Sequence | np.ndarray | Tensor):
        return open_dataset(loader.dataset, pd.Index([int(row) for row in sampler]), loader.collate_fn, role)
    else:
        cause = f"it has a {type(sampler).__name__}"
    raise UsageError(
        f"the order of the DataLoader {role} is unknown, since {cause}: pass its Dataset, or set shuffle=False."
    )


def open_dataset(dataset: Any, rows: pd.Index, collate: Collate, role: str) -> Stream:
    """Return these rows of a Dataset. Warn if it augments them."""

    def read(positions: list[int]) -> Batch:
        return join_samples([dataset[int(rows[position])] for position in positions], collate, role)

    first = list(range(min(len(rows), 16)))
    if first and digest_batch(read(first)) != digest_batch(read(first)):
        warnings.warn(
            f"the samples of {role} change at random, which adds noise: remove the augmentation", stacklevel=4
        )
    return Stream(rows, read)


def open_iterable(dataset: IterableDataset[Any], collate: Collate, role: str) -> Stream:
    """Return the samples of an IterableDataset. Each later pass is compared with the first, which counts them."""
    digests = [digest_batch(join_samples([sample], collate, role)) for sample in dataset]
    iterator: Iterator[Any] = iter(())
    next_position = len(digests)

    def read_sample(position: int) -> Any:
        nonlocal iterator, next_position
        if position < next_position:
            iterator, next_position = iter(dataset), 0
        sample = next(islice(iterator, position - next_position, None), None)
        next_position = position + 1
        if sample is None or digest_batch(join_samples([sample], collate, role)) != digests[position]:
            raise UsageError(f"the order of {role} is unknown, since each pass differs: do not shuffle or augment it.")
        return sample

    def read(positions: list[int]) -> Batch:
        return join_samples([read_sample(position) for position in positions], collate, role)

    return Stream(pd.RangeIndex(len(digests)), read)


def join_samples(samples: list[Any], collate: Collate, role: str) -> Batch:
    """Return the items of a Dataset as a batch. An item is an input, (input, target), or a dictionary."""
    try:
        if collate is not default_collate:
            batch = collate(samples)
        elif isinstance(samples[0], Mapping):
            batch = stack_field(samples, "", role)
        else:
            batch = collate([convert_lists(sample) for sample in samples])
    except (TypeError, RuntimeError, KeyError) as error:
        raise UsageError(
            f"the samples of {role} are not tensors of one shape: add a transform, or a DataLoader's collate_fn."
        ) from error
    if isinstance(batch, Mapping):
        key = next((key for key in TARGET_KEYS if key in batch), None)
        inputs = {name: value for name, value in batch.items() if name != key}
        return inputs, None if key is None else convert_numbers(batch[key], role)
    parts = batch if isinstance(batch, tuple | list) else [batch]
    if len(parts) > 2:
        raise UsageError(f"a sample of {role} must be (input, target), or a dictionary with the key 'labels'.")
    return parts[0], convert_numbers(parts[1], role) if len(parts) == 2 else None


def convert_lists(sample: Any) -> Any:
    """Return a sample with tensors for its lists of numbers, which PyTorch's collate function would transpose."""
    if isinstance(sample, Mapping):
        return {key: convert_lists(value) for key, value in sample.items()}
    if not isinstance(sample, tuple | list):
        return sample
    if isinstance(sample, list) and all(isinstance(value, int | float | np.number | list) for value in sample):
        with contextlib.suppress(TypeError, ValueError):  # it holds an input and a label
            return torch.from_numpy(np.array(sample))
    return tuple(map(convert_lists, sample))


def digest_batch(batch: Batch) -> str:
    """Return a digest of the tensors of a batch."""
    return digest_tensors({str(k): tensor.detach().cpu() for k, tensor in enumerate(list_tensors(batch))})
