"""Find the class names behind the labels of a Dataset, through Subsets, concatenations and a program's wrappers.

Legend: n samples of a part, k samples of one Dataset.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
from torch.utils.data import ConcatDataset, DataLoader, Subset

from decentralized.api.inputs.loaders import open_loader
from decentralized.api.inputs.sample_records import is_like_dataset
from decentralized.arrays.given_parts import Numbering, Numbers, Part, read_single_labels

ROW_LISTS = ("indices", "idxs", "idx", "ids")  # how a Subset and its home-made copies call the rows that they choose


def find_numberings(data: Any, part: Part) -> tuple[Numbering, ...]:
    """Return how the Datasets inside a container number the classes of its samples."""
    labels_n = read_single_labels(part)
    if labels_n is not None and labels_n.dtype.kind not in "biuf":  # the labels are names already
        return ()

    def trace(dataset: Any, places_k: np.ndarray, rows_k: np.ndarray, is_wrapped: bool) -> list[Numbering]:
        """Follow the samples at these places of the part, which are these rows of a Dataset, to their source."""
        numberings = []
        if isinstance(dataset, ConcatDataset):
            ends = dataset.cumulative_sizes
            for inner, start, end in zip(dataset.datasets, [0, *ends], ends, strict=False):
                is_inside_k = (start <= rows_k) & (rows_k < end)
                if is_inside_k.any():
                    numberings += trace(inner, places_k[is_inside_k], rows_k[is_inside_k] - start, is_wrapped)
        elif (inner := find_wrapped(dataset)) is not None:
            inner_rows_k = find_inner_rows(dataset, rows_k) % len(inner)
            numberings = trace(inner, places_k, inner_rows_k, is_wrapped or type(dataset) is not Subset)
        if not numberings and (numbers := read_numbers(dataset)):
            is_followed = labels_n is not None and has_own_labels(dataset, rows_k, labels_n[places_k], is_wrapped)
            numberings = [Numbering(numbers, places_k, is_followed)]
        return numberings

    places_n = np.arange(len(part.names))
    dataset = open_loader(data) if isinstance(data, DataLoader) else data
    try:
        return tuple(trace(dataset, places_n, places_n, is_wrapped=False))
    except (LookupError, TypeError, ValueError, RuntimeError):  # the program uses these attributes in its own way
        numbers = read_numbers(dataset)
        return (Numbering(numbers, places_n, is_followed=False),) if numbers else ()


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
    """Return the one Dataset inside a Subset or a class of the program. Else return None."""
    if isinstance(dataset, Subset):
        return dataset.dataset
    attributes = getattr(dataset, "__dict__", {}).values()
    containers = [value for value in attributes if is_like_dataset(value) and not isinstance(value, Mapping)]
    inner = [value for value in containers if not callable(value)]  # a Sequential of transforms has items too
    return inner[0] if len(inner) == 1 else None


def find_inner_rows(wrapper: Any, rows_k: np.ndarray) -> np.ndarray:
    """Guess which rows of the inner Dataset these rows of a wrapper are. :func:`has_own_labels` checks the guess."""
    for name in ROW_LISTS:
        chosen = np.ravel(getattr(wrapper, name, ()))
        if chosen.size and chosen.dtype.kind in "iu":
            return chosen[rows_k % len(chosen)]
    return rows_k


def has_own_labels(dataset: Any, rows_k: np.ndarray, labels_k: np.ndarray, is_wrapped: bool) -> bool:
    """Return whether labels still are the numbers of a Dataset. The program may have regrouped its classes."""
    numbers = read_numbers(dataset)
    if not np.isin(labels_k, list(numbers.values())).all():
        return False
    if hasattr(dataset, "find_classes") and hasattr(dataset, "samples"):  # an ImageFolder: the paths name the classes
        folders_k = (Path(dataset.samples[row][0]).parent.parts for row in rows_k)
        return all(label in map(numbers.get, folders) for label, folders in zip(labels_k, folders_k, strict=True))
    targets = np.ravel(getattr(dataset, "targets", ()))
    if targets.dtype.kind in "iuf" and len(targets) > rows_k.max():
        return np.array_equal(targets[rows_k], labels_k)
    return not is_wrapped and getattr(dataset, "target_transform", None) is None
