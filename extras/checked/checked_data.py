"""Give the checked samples their labels, and make them the validation and the test set. Nothing else judges.

Test samples that a reader has drawn go back to the training. Unchecked samples that the user has held out are not used.

Legend: n training and validation samples, m test samples, s = n + m as they were read, k some of them,
C classes.
"""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TypeVar

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays, Checks, Copies, Owners
from decentralized.data.core.file_search import listed
from decentralized.data.core.sample_groups import list_given_parts, list_groups
from decentralized.data.tasks.classification import Classification
from decentralized.extras.checked.checked_classes import add_classes
from decentralized.extras.checked.checked_parts import assign_parts
from decentralized.extras.checked.checked_rows import CheckedRow
from decentralized.extras.corrections.correction_file import BadRow, CorrectionRow
from decentralized.extras.corrections.label_cells import NameIndex, spell_loosely
from decentralized.extras.corrections.matching import SampleIndex
from decentralized.storage.cleaned_columns import LEAVE_OUT
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.wording import count_noun, shortened

A = TypeVar("A", bound=Arrays)
FEW, ADVISED = 100, 200  # checked validation samples
FEWEST_PICKED = 20  # so many checked labels never all differ from the cheap ones by chance
NO_CLASS = f"to remove samples instead, write yes in the column {LEAVE_OUT} of a sheet"
OUTDATED_NOTES = (NoteKind.DRAWN_TEST, NoteKind.VALIDATION_AS_TEST, NoteKind.SHARED_COPIES, NoteKind.SHARED_GROUPS)


def apply_checked_rows(data: A, rows: Sequence[CheckedRow]) -> A:
    """Return the data with these checked labels. Raise :class:`UsageError` where a row does not fit them."""
    check_task(data)
    rows_by_place = match_rows(data, rows)
    left_out = [place for place, row in rows_by_place.items() if row.is_left_out]
    rows_by_place = {place: row for place, row in rows_by_place.items() if not row.is_left_out}
    names = add_classes(data.task.names, [row for row in rows if not row.is_left_out])
    classes = NameIndex(names)
    labels_s = torch.cat([data.targets_n, data.test_targets_m])
    given_s = list_given_parts(data)
    part_s = np.where(given_s == "", "train", "unused").astype(object)
    part_s[left_out] = LEAVE_OUT
    sources = (*data.sources, *data.test_sources)
    cheap_labels: dict[str, str | None] = {}
    for place, row in rows_by_place.items():
        cheap_labels[sources[place]] = None if row.cheap == "" else names[int(labels_s[place])]
        labels_s[place] = classes.find(row.checked)[0]
        part_s[place] = row.part or given_s[place]
    held_out = [place for place, row in rows_by_place.items() if part_s[place] != "train" and row.cheap != ""]
    refuse_picked_rows([cheap_labels[sources[place]] == names[int(labels_s[place])] for place in held_out])
    divided = divide_samples(set_classes(data, names), labels_s, part_s, cheap_labels)
    new_names = [name for name in divided.task.names if name not in data.task.names]
    notes = [f"only trusted samples have the class {listed(new_names, most=5)}; {NO_CLASS}"] if new_names else []
    if left_out:
        notes.append(f"the sheet leaves out {count_noun(len(left_out), 'sample')}")
    return dataclasses.replace(divided, notes=(*divided.notes, *notes))


def trust_held_out_sets(data: A, has_true_labels: bool) -> A:
    """Return the data in which the given validation and test samples count as checked. ``has_true_labels``: a drawn
    validation set is right too, as in published data, or where wrong labels are only simulated."""
    check_task(data)
    if data.val_n is None and has_true_labels:
        return dataclasses.replace(data, checks=Checks({}))
    given_s = list_given_parts(data)
    if (given_s == "").all():
        raise UsageError(
            f"{name_flag('checked_labels')} val needs a validation set of your own, but these data have none: mark the "
            "trusted rows val and test in a column split, or put the files into folders of these names."
        )
    sources = np.array([*data.sources, *data.test_sources], dtype=object)
    labels_s = torch.cat([data.targets_n, data.test_targets_m])
    part_s = np.where(given_s == "", "train", given_s).astype(object)
    return divide_samples(data, labels_s, part_s, dict.fromkeys(sources[given_s != ""]))


def check_task(data: Arrays) -> None:
    """Refuse other tasks than single-label classification."""
    if not data.task.one_class:
        flag = name_flag("checked_labels")
        raise UsageError(f"{flag} needs one class per sample, but the task is {data.task.kind}: remove it.")


def refuse_picked_rows(agreements: Sequence[bool]) -> None:
    """Refuse checked rows that are to judge, if none of their cheap labels is right."""
    if len(agreements) >= FEWEST_PICKED and not any(agreements):
        raise UsageError(
            f"{name_flag('checked_labels')}: all {len(agreements):,} trusted labels differ from the untrusted ones, so "
            "they are no random sample: also fill in the rows whose label is right."
        )


def match_rows(data: Arrays, rows: Sequence[CheckedRow]) -> dict[int, CheckedRow]:
    """Return the rows by the place [s] of their samples."""
    samples, classes = SampleIndex(data), NameIndex(data.task.names)
    labels_s = torch.cat([data.targets_n, data.test_targets_m]).tolist()
    rows_by_place: dict[int, CheckedRow] = {}
    for row in rows:
        try:
            place, *namesakes = samples.find(CorrectionRow(0, part="", sample="", source=row.source or "nothing"))
        except BadRow as fault:
            raise UsageError(f"{row.where}: {fault}.") from fault
        if namesakes:
            raise UsageError(f"{row.where}: several samples are called {shortened(row.source)}: give each its own.")
        if row.cheap and labels_s[place] not in classes.find(row.cheap):
            label = shortened(data.task.names[labels_s[place]])
            raise UsageError(
                f"{row.where}: the label of {shortened(row.source)} is {label} in the data, not "
                f"{shortened(row.cheap)}: use the data that you have verified, and write your label only under checked."
            )
        first = rows_by_place.setdefault(place, row)
        if len({(spell_loosely(one.checked), one.part, one.is_left_out) for one in (first, row)}) > 1:
            raise UsageError(f"{row.where}: an earlier row labels {shortened(row.source)} differently: remove one.")
    return rows_by_place


def divide_samples(data: A, labels_s: Tensor, asked_s: np.ndarray, cheap_labels: Mapping[str, str | None]) -> A:
    """Return the data in their parts. ``asked_s``: train, val, test, unused, leave_out, or '' for val or test."""
    source_s = np.array([*data.sources, *data.test_sources], dtype=object)
    name_s = np.array(data.task.names, dtype=object)[labels_s.numpy()]
    is_checked_s = np.array([source in cheap_labels for source in source_s])
    part_s, part_notes = assign_parts(asked_s, list_groups(data), is_checked_s)

    # A class of test labels alone would give the network another output, and so change what it learns.
    seen = {*name_s[part_s != "test"], *cheap_labels.values()}
    is_unseen_s = np.array([name not in seen for name in name_s])
    if unseen := sorted(set(name_s[is_unseen_s])):
        fact = f"only test samples have the class {listed(unseen, most=5)}"
        if is_unseen_s[part_s == "test"].all():
            raise UsageError(f"{name_flag('checked_labels')}: {fact}, and they have no other: verify more samples.")
        part_notes.append(f"{fact}, which no model can learn: the test leaves out these {is_unseen_s.sum():,}")
        part_s[is_unseen_s] = "unused"
        is_kept_C = torch.tensor([name not in unseen for name in data.task.names])
        labels_s = (is_kept_C.cumsum(0) - 1)[labels_s]
        data = set_classes(data, [name for name in data.task.names if name not in unseen])

    unused_k = np.flatnonzero(is_checked_s & (part_s == "unused"))
    unused = {source_s[k]: (name_s[k], "test" if is_unseen_s[k] else "train") for k in unused_k}
    reader_notes = [note for note in data.notes if get_kind(note) not in OUTDATED_NOTES]
    place_n = torch.from_numpy(np.flatnonzero(np.isin(part_s, ["train", "val"])))
    place_m = torch.from_numpy(np.flatnonzero(part_s == "test"))
    return dataclasses.replace(
        reorder_samples(data, place_n, place_m),
        targets_n=labels_s[place_n],
        test_targets_m=labels_s[place_m],
        val_n=torch.from_numpy(part_s == "val")[place_n],
        notes=(*reader_notes, say_checked_counts(Counter(part_s[is_checked_s])), *part_notes),
        checks=Checks(cheap_labels, torch.cat([place_n, place_m]), unused, tuple(source_s[part_s == LEAVE_OUT])),
    )


def say_checked_counts(counts: Counter[str]) -> str:
    """Say how many checked samples each part has."""
    line = f"trusted labels: {counts['val']:,} for validation, {counts['test']:,} for testing"
    line += f", {counts['train']:,} for training; the first two parts" if counts["train"] else "; they"
    line += " must be a random sample of the data"
    if counts["val"] < FEW:
        line += f", and about {ADVISED} of each give more reliable results"
    return line


def set_classes(data: A, names: Sequence[str]) -> A:
    """Return the data with these classes. Their targets are left to the caller."""
    if list(names) == list(data.task.names):
        return data
    reading = dict(data.reading)
    if isinstance(reading.get("labels"), list):  # what a program calls each class
        labels = dict(zip(data.task.names, reading["labels"], strict=True))
        reading["labels"] = [labels.get(name, name) for name in names]
    return dataclasses.replace(data, task=Classification(names), reading=reading)


def reorder_samples(data: A, place_n: Tensor, place_m: Tensor) -> A:
    """Return the inputs, the names and the owners of these samples, as training and as test samples."""

    def divide(train: Tensor, test: Tensor) -> tuple[Tensor, Tensor]:
        both = torch.cat([train, test])
        return both[place_n], both[place_m]

    inputs_n, test_inputs_m = divide(data.inputs_n, data.test_inputs_m)
    sources = (*data.sources, *data.test_sources)
    owners, test_owners = reorder_owners(data, place_n, place_m)
    group_s = None if data.group_n is None else torch.from_numpy(list_groups(data))
    copies = data.copies and Copies(
        *divide(data.copies.group_n, data.copies.test_group_m),
        *divide(data.copies.exact_group_n, data.copies.test_exact_group_m),
    )
    return dataclasses.replace(
        data,
        inputs_n=inputs_n,
        test_inputs_m=test_inputs_m,
        sources=tuple(sources[place] for place in place_n.tolist()),
        test_sources=tuple(sources[place] for place in place_m.tolist()),
        owners=owners,
        test_owners=test_owners,
        copies=copies,
        given_inputs=data.given_inputs and divide(*data.given_inputs),
        raw_test_inputs=None,
        group_n=None if group_s is None else group_s[place_n],
        test_group_m=None if group_s is None else group_s[place_m],
        digest_n=None,  # it served to draw a validation set
        test_digest_m=None,
        content_s=None if data.content_s is None else data.content_s[torch.cat([place_n, place_m])],
        has_given_test=True,
    )


def reorder_owners(data: Arrays, place_n: Tensor, place_m: Tensor) -> tuple[Owners | None, tuple[str, ...]]:
    """Return the owners of these training samples, and the names of those of the test samples."""
    if data.owners is None:
        return None, ()
    name_s = [*(data.owners.names[g] for g in data.owners.owner_n.tolist()), *data.test_owners]
    name_n, name_m = ([name_s[place] for place in places.tolist()] for places in (place_n, place_m))
    numbers = {name: g for g, name in enumerate(dict.fromkeys([*data.owners.names, *name_n]))}
    test_owner_m = torch.tensor([numbers[name] for name in name_m]) if set(name_m) <= numbers.keys() else None
    positions_GX = data.owners.positions_GX if len(numbers) == len(data.owners.names) else None
    owner_n = torch.tensor([numbers[name] for name in name_n])
    return Owners(owner_n, tuple(numbers), positions_GX, test_owner_m), tuple(name_m)
