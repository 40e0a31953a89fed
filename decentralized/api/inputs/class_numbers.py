"""Match the classes of several Datasets by name. Each ImageFolder numbers just the classes that it has.

Labels stay numbers, and those of the training data stay as they are if they can: programs look predictions up in
``train.classes``.

Legend: n samples of a part, k samples of one Dataset.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from decentralized.arrays.given_parts import Numbering, Numbers, Part, read_single_labels
from decentralized.data.core.file_search import listed


def match_classes(splits: dict[str, Part]) -> dict[str, Part]:
    """Return the parts with one label for each class name. Warn where their classes differ."""
    numberings = [numbering for part in splits.values() for numbering in part.numberings]
    names = {name for numbering in numberings for name in numbering.numbers}
    has_named_labels = bool(names) and any(has_names_as_labels(part, names) for part in splits.values())
    if is_consistent(numberings) and not has_named_labels:
        return splits

    training = [numbering.numbers for numbering in splits["train"].numberings]
    if obstacle := find_obstacle(numberings, training):
        warnings.warn(
            f"the classes of the Datasets differ, but are not matched by name, because {obstacle}: check that a label "
            "means the same class in all of them",
            stacklevel=2,
        )
        return splits
    new_labels: Mapping[str, int | str]
    if has_named_labels:
        new_labels = {name: name for name in names}
        legend = "all labels become names"
    else:
        new_labels = choose_numbers(training, names)
        legend = listed([f"{number} = {name}" for name, number in new_labels.items()], 20)
    warnings.warn(
        f"the classes of the Datasets differ, and are matched by name ({legend}): to keep the labels, pass arrays",
        stacklevel=2,
    )
    return {split: relabel_part(part, new_labels) for split, part in splits.items()}


def is_consistent(numberings: Sequence[Numbering]) -> bool:
    """Return whether the Datasets agree. One of them may give several names the same number."""
    pairs = {pair for numbering in numberings for pair in numbering.numbers.items()}
    names = {name for name, _ in pairs}
    numbers = {number for _, number in pairs}
    has_all_pairs = any(len(numbering.numbers) == len(pairs) for numbering in numberings)
    return has_all_pairs or len(pairs) == len(names) == len(numbers)


def has_names_as_labels(part: Part, names: set[str]) -> bool:
    """Return whether some labels of a part are these class names themselves."""
    labels_n = read_single_labels(part)
    if labels_n is None:
        return False
    numbered = [place for numbering in part.numberings for place in numbering.places_k]
    return not names.isdisjoint(np.delete(labels_n, numbered).tolist())


def find_obstacle(numberings: Sequence[Numbering], training: Sequence[Numbers]) -> str | None:
    """Return why names cannot decide the classes, or None."""
    if not all(numbering.is_followed for numbering in numberings):
        return "the labels may not be the numbers in class_to_idx"
    names = set().union(*(numbering.numbers for numbering in numberings))
    by_stem: dict[str, str] = {}
    for name in sorted(names):
        twin = by_stem.setdefault(name.casefold().removesuffix("s"), name)
        if twin != name and not any({name, twin} <= numbering.numbers.keys() for numbering in numberings):
            return f"{twin!r} and {name!r} may be one class"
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
    numbers = {name: label for name, label in new_labels.items() if isinstance(label, int)}
    part = replace(part, numberings=tuple(replace(numbering, numbers=numbers) for numbering in part.numberings))
    if part.label_column is None:
        return replace(part, labels=labels)
    return replace(part, inputs=part.inputs.assign(**{part.label_column: labels}))
