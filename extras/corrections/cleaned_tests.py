"""Keep a model's suggestions out of the test set, if a run takes its labels from the corrected column of a cleaned.csv.

Legend: m test samples.
"""

from __future__ import annotations

import dataclasses
from typing import TypeVar

import pandas as pd

from decentralized.data.core.arrays import Arrays
from decentralized.extras.annotations.label_copies import find_added_columns
from decentralized.extras.corrections.cleaned_list import PROBABILITY, read_suggestion
from decentralized.extras.corrections.label_cells import NameIndex
from decentralized.utils.wording import count_noun

A = TypeVar("A", bound=Arrays)


def restore_test_labels(data: A, cells: pd.DataFrame, label: str) -> A:
    """Return the data with the given label for each test sample whose corrected one is still a model's.

    ``cells``: the table as text, by the sources of its rows. ``label``: the column that the labels were read from."""
    names = list(cells.columns)
    following = dict(zip(names, names[1:], strict=False)).get(label, "")
    ending = following.removeprefix(PROBABILITY)
    original = label.removeprefix("corrected_").removesuffix(ending)
    if not following.startswith(PROBABILITY) or original not in find_added_columns(names, label):
        return data

    classes = NameIndex(data.task.names)
    labels_m = data.test_targets_m.clone()
    for k, row in enumerate(cells.reindex(data.test_sources).fillna("").to_dict("records")):
        marks = {name.removesuffix(ending): row[name] for name in names if name.endswith(ending)}
        suggestion = read_suggestion(marks | {label: row[label]}, label)
        given_classes = classes.find(row[original])
        if suggestion and given_classes and int(labels_m[k]) in classes.find(suggestion):
            labels_m[k] = given_classes[0]
    if not (count := int((labels_m != data.test_targets_m).sum())):
        return data
    note = f"the label of {count_noun(count, 'test sample')} is taken from {original}, because a model wrote {label}"
    return dataclasses.replace(data, test_targets_m=labels_m, notes=(*data.notes, note))
