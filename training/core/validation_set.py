"""Say what limits the validation set of a run, in words that fit a drawn set and a given one."""

from __future__ import annotations

import warnings

from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.file_search import listed
from decentralized.data.labelling.part_names import WITHOUT_VALIDATION
from decentralized.utils.args import Config
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.process.progress import say_once


def advise_more_validation(dataset: Arrays) -> str:
    """Return how to get more validation samples, as the end of a message."""
    return "raise --val_fraction" if dataset.val_n is None else "add samples to your validation set"


def say_unused_fraction(config: Config, dataset: Arrays) -> None:
    """Say that a changed ``--val_fraction`` does not change a given validation set."""
    if dataset.val_n is not None and config.val_fraction != Config.val_fraction:
        say_once("--val_fraction has no effect, because the data have their own validation set")


def say_drawn_validation(dataset: Arrays) -> None:
    """Say which labels decide the scores, if only training and test samples are given. That is usual, and matters only
    for scores. The readers speak of the other case of two parts."""
    is_said = NoteKind.VALIDATION_AS_TEST in map(get_kind, dataset.notes)
    if dataset.has_given_test and dataset.val_n is None and not is_said:
        say_once(WITHOUT_VALIDATION)


def warn_of_missing_classes(dataset: Arrays, train_ids: Tensor, val_ids: Tensor) -> None:
    """Name the classes that are trained, but have no validation sample. Learning them only raises the loss there."""
    if not dataset.task.one_class:
        return
    missing = set(dataset.targets_n[train_ids].tolist()) - set(dataset.targets_n[val_ids].tolist())
    if not missing:
        return
    names = listed([dataset.task.names[c] for c in sorted(missing)], most=10)
    noun = "class" if len(missing) == 1 else "classes"
    place = "data" if dataset.val_n is None else "validation set"
    warnings.warn(
        f"the validation set lacks the {noun} {names}, whose samples get low scores even if their labels are correct: "
        f"add such samples to your {place}",
        stacklevel=3,
    )
