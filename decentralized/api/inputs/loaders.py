"""Follow what the sampler of a DataLoader says, or refuse it. Legend: n samples, C classes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
from torch import Tensor
from torch.utils.data import (
    BatchSampler,
    DataLoader,
    IterableDataset,
    RandomSampler,
    SequentialSampler,
    Subset,
    SubsetRandomSampler,
    default_collate,
)

from decentralized.arrays.given_parts import MOST_WHOLE, Gathered, Part, convert_array, read_single_labels
from decentralized.utils.errors import UsageError

NEARLY_EQUAL = 1.25  # the ratio of two classes' total weights; programs often count the classes before they split


def find_sampler(loader: DataLoader[Any]) -> Any:
    """Return the object that decides which samples a DataLoader draws."""
    return getattr(loader.batch_sampler, "sampler", loader.sampler)


def list_drawn_rows(loader: DataLoader[Any]) -> list[int] | None:
    """Return the rows of its Dataset to which a DataLoader is limited, or None."""
    sampler = find_sampler(loader)
    rows = sampler if isinstance(sampler, Sequence | np.ndarray | Tensor) else getattr(sampler, "indices", None)
    return None if rows is None else [int(row) for row in rows]


def open_loader(loader: DataLoader[Any]) -> Any:
    """Return the samples that a DataLoader draws from."""
    rows = list_drawn_rows(loader)
    return loader.dataset if rows is None else Subset(loader.dataset, rows)


def follow_loader(loader: DataLoader[Any], part: Part, notes: list[str]) -> Part:
    """Return the samples of a DataLoader, marked if its sampler balances the classes. Say what is not used."""
    unused = "batch size, order and collate_fn" if loader.collate_fn is not default_collate else "batch size and order"
    notes.append(f"the Dataset of the DataLoader is read, and its {unused} are not used: set batch_size=")
    if isinstance(loader.dataset, IterableDataset):  # it has no sampler
        return part
    if list_drawn_rows(loader) is not None:
        notes.append(
            "only the sampler's rows are read, and the index of the scores counts them from 0: "
            "scores.set_axis(sampler.indices) gives the rows of the Dataset"
        )

    sampler = find_sampler(loader)
    if loader.batch_sampler is not None and type(loader.batch_sampler) is not BatchSampler:
        sampler = loader.batch_sampler
    if is_mere_order(sampler, len(part.names)):
        return part
    if is_balancing(sampler, read_single_labels(part)):
        return replace(part, balanced_count=len(part.names))
    raise UsageError(
        f"the DataLoader's sampler ({type(sampler).__name__}) cannot be followed: pass loader.dataset to train on all "
        f"{len(part.names):,} samples. class_weights='balanced' favours rare classes, and a Subset chooses samples."
    )


def is_mere_order(sampler: Any, n: int) -> bool:
    """Return whether a sampler draws all of the n samples that were read equally often."""
    if type(sampler) in (SequentialSampler, RandomSampler):
        return len(sampler) == len(sampler.data_source) == n
    if isinstance(sampler, Sequence | np.ndarray | Tensor):  # of rows, or of batches
        return len(sampler) == n
    return type(sampler) is SubsetRandomSampler


def is_balancing(sampler: Any, labels_n: np.ndarray | None) -> bool:
    """Return whether the weights of a sampler give each class the same chance, and each sample within its class."""
    try:
        weights_n = convert_array(getattr(sampler, "weights", ()))
    except UsageError:  # no weights of samples
        return False
    if labels_n is None or weights_n.shape != labels_n.shape or not getattr(sampler, "replacement", True):
        return False
    by_class = pd.Series(weights_n).groupby(labels_n)
    totals_C = by_class.sum()
    if labels_n.dtype.kind == "f" and (len(totals_C) > MOST_WHOLE or (labels_n % 1).any()):  # regression targets
        return False
    return bool(np.allclose(by_class.min(), by_class.max(), atol=0) and totals_C.max() <= NEARLY_EQUAL * totals_C.min())


def weigh_classes(gathered: Gathered, settings: Mapping[str, Any]) -> dict[str, str]:
    """Return the keyword that stands for samplers that balance the classes. Refuse them where it cannot."""
    train = gathered.parts[0]
    if not train.balanced_count or "class_weights" in settings:
        return {}
    if train.balanced_count < len(train.names) - train.val_count:
        obstacle = "only some owners have one"
    elif rivals := [name for name in ("loss", "dp_noise", "label_kind") if settings.get(name)]:
        obstacle = f"{rivals[0]}= is set"
    else:
        gathered.notes.append("the sampler balances the classes, so class_weights='balanced' is set (None removes it)")
        return {"class_weights": "balanced"}
    raise UsageError(
        f"the DataLoader's sampler cannot be followed, because {obstacle}: set class_weights='balanced', or None to "
        "ignore the sampler."
    )
