"""Match the classes of several Datasets by name. Each ImageFolder numbers just the classes that it has.

Labels stay numbers, and those of the training data stay as they are if they can: programs look predictions up in
``train.classes``.

Legend: n samples of a part, k samples of one Dataset.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
from torch.utils.data import ConcatDataset, DataLoader, Dataset, Subset

from decentralized.api.inputs.given_parts import Numbering, Part, read_single_labels
from decentralized.api.inputs.loaders import open_loader
from decentralized.data.core.file_search import listed
from decentralized.utils.stored.formats import Rules

Numbers = dict[str, int]  # of classes, by their names


def find_numberings(data: Any, part: Part) -> tuple[Numbering, ...]:
    """Return how the Datasets inside a container number the classes of its samples."""
    labels_n = read_single_labels(part)
    if labels_n is not None and labels_n.dtype.kind not in "biuf":  # the labels are names already
        return ()

    def trace(dataset: Any, places_k: np.ndarray, rows_k: np.ndarray, is_wrapped: bool) -> list[Numbering]:
        """Follow the samples at these places of the part, which are these rows of a Dataset, to their source."""
        if isinstance(dataset, Subset):
            rows_k = np.asarray(dataset.indices, int)[rows_k]
            return trace(dataset.dataset, places_k, rows_k, is_wrapped)
        if isinstance(dataset, ConcatDataset):
            rows_k = rows_k % len(dataset)
            ends = dataset.cumulative_sizes
            numberings = []
            for inner, start, end in zip(dataset.datasets, [0, *ends], ends, strict=False):
                is_inside_k = (start <= rows_k) & (rows_k < end)
                if is_inside_k.any():
                    numberings += trace(inner, places_k[is_inside_k], rows_k[is_inside_k] - start, is_wrapped)
            return numberings
        if numbers := read_numbers(dataset):
            is_followed = labels_n is not None and has_own_labels(dataset, rows_k, labels_n[places_k], is_wrapped)
            return [Numbering(numbers, places_k, is_followed)]
        wrapped = find_wrapped(dataset)
        return [] if wrapped is None else trace(wrapped, places_k, rows_k % len(wrapped), is_wrapped=True)

    places_n = np.arange(len(part.names))
    dataset = open_loader(data) if isinstance(data, DataLoader) else data
    return tuple(trace(dataset, places_n, places_n, is_wrapped=False))


def read_numbers(dataset: Any) -> Numbers:
    """Return the classes that a Dataset of torchvision or Hugging Face names, or one that is written like them."""
    numbers = getattr(dataset, "class_to_idx", None)
    if isinstance(numbers, Mapping) and all(isinstance(number, int | np.integer) for number in numbers.values()):
        return {str(name): int(number) for name, number in numbers.items()}
    names = getattr(dataset, "classes", None)
    if isinstance(features := getattr(dataset, "features", None), Mapping):
        columns = [feature.names for feature in features.values() if type(feature).__name__ == "ClassLabel"]
        names = columns[0] if len(columns) == 1 else names
    if isinstance(names, list | tuple | np.ndarray) and all(isinstance(name, str) for name in names):
        return {str(name): number for number, name in enumerate(names)}
    return {}


def find_wrapped(dataset: Any) -> Any:
    """Return the one Dataset that a class of the program holds, as those do that add a transform. Else return None."""
    attributes = getattr(dataset, "__dict__", {}).values()
    inner = [value for value in attributes if isinstance(value, Dataset) and value is not dataset]
    return inner[0] if len(inner) == 1 and hasattr(inner[0], "__len__") and len(inner[0]) else None


def has_own_labels(dataset: Any, rows_k: np.ndarray, labels_k: np.ndarray, is_wrapped: bool) -> bool:
    """Return whether labels still are the numbers of a Dataset. A wrapper or a target_transform may change them."""
    if not np.isin(labels_k, list(read_numbers(dataset).values())).all():
        return False
    targets = getattr(dataset, "targets", None)
    if targets is None or len(targets) <= rows_k.max() or isinstance(next(iter(targets)), str):
        return not is_wrapped and getattr(dataset, "target_transform", None) is None
    return np.array_equal(np.asarray(targets, object)[rows_k], labels_k)


def match_classes(splits: dict[str, Part], rules: Rules, notes: list[str]) -> dict[str, Part]:
    """Return the parts with one label for each class name. Warn where their classes differ and cannot be matched."""
    numberings = [numbering for part in splits.values() for numbering in part.numberings]
    pairs = {pair for numbering in numberings for pair in numbering.numbers.items()}
    names = {name for name, _ in pairs}
    is_one_to_one = len(pairs) == len(names) == len({number for _, number in pairs})
    has_all_pairs = any(len(numbering.numbers) == len(pairs) for numbering in numberings)
    has_named_labels = bool(names) and any(has_names_as_labels(part, names) for part in splits.values())
    if (is_one_to_one or has_all_pairs) and not has_named_labels:
        return splits

    training = [numbering.numbers for numbering in splits["train"].numberings]
    if obstacle := find_obstacle(numberings, training, rules):
        warnings.warn(
            f"the classes of the Datasets differ, but are not matched by name, because {obstacle}: check that a label "
            "means the same class in all of them",
            stacklevel=2,
        )
        return splits
    if has_named_labels:
        notes.append("some labels are class names, so the Datasets' class numbers are replaced by their names")
        return {split: relabel_part(part, {name: name for name in names}) for split, part in splits.items()}
    numbers = choose_numbers(training, names)
    legend = listed([f"{number} = {name}" for name, number in numbers.items()], 20)
    notes.append(f"the classes of the Datasets differ, and are matched by name: {legend}")
    return {split: relabel_part(part, numbers) for split, part in splits.items()}


def has_names_as_labels(part: Part, names: set[str]) -> bool:
    """Return whether some labels of a part are these class names themselves."""
    labels_n = read_single_labels(part)
    if labels_n is None:
        return False
    numbered = [place for numbering in part.numberings for place in numbering.places_k]
    return not names.isdisjoint(np.delete(labels_n, numbered).tolist())


def find_obstacle(numberings: Sequence[Numbering], training: Sequence[Numbers], rules: Rules) -> str | None:
    """Return why names cannot decide the classes, or None."""
    if not rules.has_followed_datasets:
        return "the run began without that"
    if not all(numbering.is_followed for numbering in numberings):
        return "the labels may not be the numbers in class_to_idx"
    trained_names = set().union(*training)
    if training and any(trained_names.isdisjoint(numbering.numbers) for numbering in numberings):
        return "one has none of the names of the training data"
    return None


def choose_numbers(training: Sequence[Numbers], names: set[str]) -> Numbers:
    """Return the numbers of a training Dataset that has all trained classes. Other names follow alphabetically."""
    trained_names = set().union(*training)
    complete = next((numbers for numbers in training if numbers.keys() == trained_names), {})
    first_free = max(complete.values(), default=-1) + 1
    return complete | {name: number for number, name in enumerate(sorted(names - complete.keys()), first_free)}


def relabel_part(part: Part, new_labels: Mapping[str, int | str]) -> Part:
    """Return a part in which each numbered sample has the new label of its class name."""
    labels_n = read_single_labels(part)
    if labels_n is None or not part.numberings:
        return part
    labels = labels_n.tolist()
    for numbering in part.numberings:
        by_number = {number: new_labels[name] for name, number in numbering.numbers.items()}
        for place, number in zip(numbering.places_k, labels_n[numbering.places_k].astype(float), strict=True):
            labels[place] = by_number[number]
    if part.label_column is None:
        return replace(part, labels=labels)
    return replace(part, inputs=part.inputs.assign(**{part.label_column: labels}))
