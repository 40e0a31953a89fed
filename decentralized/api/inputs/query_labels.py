"""Find the labels that a program gives with its queries, and match their classes to the training's by name.

Legend: Q queries, n training samples.
"""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor
from torch.utils.data import ConcatDataset, DataLoader

from decentralized.api.inputs.dataset_classes import find_numberings, find_wrapped, read_numbers
from decentralized.api.inputs.sample_records import choose_fields, is_dataset, read_fields
from decentralized.api.inputs.streamed_samples import ARRAYS, TARGET_KEYS, Batch, Stream
from decentralized.arrays.given_parts import Numbers, Part, convert_array, is_scalar
from decentralized.data.core.file_search import listed
from decentralized.extras.tables.files.nested_cells import write_cell
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.wording import plain_name

UNMATCHED = "the classes of the queries differ from the training's, and cannot be matched by name: check their numbers"


def name_labels(data: Any, labels_Q: Sequence[Any]) -> list[str] | None:
    """Return the class names that a Dataset has for its labels; None unless it names them all."""
    names_Q = np.full(len(labels_Q), None)
    for numbering in find_numberings(data, Part(None, list(labels_Q), pd.RangeIndex(len(labels_Q)))):
        if numbering.is_followed:
            by_number = {number: name for name, number in numbering.numbers.items()}
            names_Q[numbering.places_k] = [by_number[labels_Q[place]] for place in numbering.places_k]
    return None if pd.isna(names_Q).any() else names_Q.tolist()


def list_classes(data: Any) -> set[tuple[str, int]]:
    """Return the names and numbers of the classes of all Datasets in a container, without reading a sample."""
    if isinstance(data, ConcatDataset):
        return set().union(*map(list_classes, data.datasets))
    if isinstance(data, ARRAYS):
        return set()
    inner = data.dataset if isinstance(data, DataLoader) else find_wrapped(data)
    return set(read_numbers(data).items()) or (set() if inner is None else list_classes(inner))


# ---- dl.influence ---------------------------------------------------------------------------------------------------


def renumber_queries(train: Any, queries: Any, stream: Stream) -> Stream:
    """Return the queries with the numbers that the training samples have for their classes."""
    trained, asked = list_classes(train), list_classes(queries)
    if not trained or asked <= trained or stream.read([0])[1] is None:
        return stream
    numbers = dict(trained)
    labels = [convert_array(stream.read([position])[1]).ravel() for position in range(len(stream.names))]
    names_Q = name_labels(queries, np.concatenate(labels).tolist()) if labels[0].size == 1 else None
    if names_Q is None or len(numbers) < len(trained) or numbers.keys().isdisjoint(dict(asked)):
        warnings.warn(UNMATCHED, stacklevel=3)
        return stream
    if unknown := sorted(set(names_Q) - numbers.keys()):
        raise UsageError(f"train lacks these classes of the queries: {listed(unknown, 5)}.")
    say("the classes of the queries differ from the training's, and are matched by name")
    labels_Q = torch.tensor([numbers[name] for name in names_Q])

    def read(positions: list[int]) -> Batch:
        inputs, targets = stream.read(positions)
        assert targets is not None
        return inputs, labels_Q[positions].to(targets).view_as(targets)

    return stream._replace(read=read)


# ---- run.influence and run.explain ----------------------------------------------------------------------------------


def split_labels(queries: Any, label_column: str | None, input_columns: Collection[str]) -> tuple[Any, Any]:
    """Return the inputs as ``predict`` takes them, and their labels or None."""
    if isinstance(queries, Iterator):
        queries = list(queries)
    if are_inputs_and_labels(queries):
        return queries[0], queries[1]
    if is_labelled_sample(queries):
        queries = [queries]
    first = queries[0] if isinstance(queries, list) and queries else None
    fields = queries
    if is_dataset(queries) or is_labelled_sample(first):
        queries = fields = read_fields(queries, [])
        with contextlib.suppress(UsageError):  # no item is a label
            part = choose_fields(fields, {"label_column": label_column if label_column in fields else None}, [])
            if part.labels is not None:
                return queries, part.labels
    elif hasattr(first, "_asdict"):
        fields = pd.DataFrame(queries)
    elif isinstance(first, Mapping):
        fields = {key: [row.get(key) for row in queries] for key in first}
    return queries, find_label_field(fields, label_column, input_columns)


def find_label_field(fields: Any, label_column: str | None, input_columns: Collection[str]) -> Any:
    """Return the field with the name of the training's label. If that name is unknown, a usual one counts."""
    if not isinstance(fields, Mapping | pd.DataFrame | pd.Series):
        return None
    keys = {plain_name(str(key)): key for key in fields.keys()}
    inputs = set(map(plain_name, input_columns))
    names = [plain_name(label_column)] if label_column else [name for name in TARGET_KEYS if name not in inputs]
    return next((fields[keys[name]] for name in names if name in keys), None)


def is_labelled_sample(value: Any) -> bool:
    """Tell whether a value is one pair (input, label)."""
    return type(value) is tuple and len(value) == 2 and not is_scalar(value[0]) and is_scalar(value[1])


def are_inputs_and_labels(queries: Any) -> bool:
    """Tell a pair (inputs, labels) from two inputs, which are alike."""
    if not isinstance(queries, tuple | list) or len(queries) != 2:
        return False
    inputs, labels = queries
    if not all(isinstance(part, (*ARRAYS, list)) and not is_scalar(part) and len(part) for part in queries):
        return False
    if isinstance(inputs, list | pd.Series):
        is_text = isinstance(queries, tuple) and all(isinstance(item, str) for item in inputs)
        return is_scalar(next(iter(labels))) and (is_text or not is_scalar(next(iter(inputs))))
    has_rows = np.ndim(labels) == 2 and len(labels) == len(inputs) and np.shape(labels) != inputs.shape
    return np.ndim(labels) < inputs.ndim or has_rows


def number_labels(queries: Any, labels: Any, classes: Sequence[Any], numbers: Numbers, Q: int) -> Tensor:
    """Return the place [Q] of each label among a run's classes, or -1 with a warning. ``numbers``: the labels that
    the training's Dataset had for its class names."""
    labels_Q = convert_array(labels, "the labels")
    if labels_Q.shape == (Q, len(classes)):
        if (labels_Q.max(1) < 1).any():
            warnings.warn("of a query's soft label, only the likeliest class is explained", stacklevel=4)
        return torch.from_numpy(labels_Q.argmax(1))
    if labels_Q.size != Q:
        raise UsageError(f"there are {Q:,} queries, but {labels_Q.size:,} labels: give one class for each.")
    places = {spell_label(name): place for place, name in enumerate(classes)}
    given = labels_Q.ravel().tolist()
    names = name_labels(queries, given) if is_dataset(queries) else None
    if names and numbers:
        given = [numbers.get(name, f"class {name}") for name in names]
    elif names and not places.keys().isdisjoint(names):
        given = names
    elif numbers and not list_classes(queries) <= numbers.items():
        warnings.warn(UNMATCHED, stacklevel=4)
    words = list(map(spell_label, given))
    if unknown := sorted(set(words) - places.keys()):
        shown = listed(list(map(repr, unknown)), 5)
        warnings.warn(f"the run has no class for the labels {shown}, so their predictions are explained", stacklevel=4)
    return torch.tensor([places.get(word, -1) for word in words])


def spell_label(label: Any) -> str:
    """Return a label as text, in which 1, 1.0 and True are alike."""
    text = write_cell(int(label) if isinstance(label, float) and label.is_integer() else label)
    return {"True": "1", "False": "0"}.get(text, text)
