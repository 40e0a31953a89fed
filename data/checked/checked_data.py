"""Give the checked samples their labels, and make them the validation and the test set. Nothing else judges.

Test samples that a reader has drawn go back to the training. Unchecked samples that the user has held out are not used.

Legend: n training and validation samples, m test samples, s = n + m as they were read, k some of them.
"""

from __future__ import annotations

import dataclasses
import difflib
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TypeVar

import numpy as np
import torch
from torch import Tensor

from decentralized.data.checked.checked_rows import CheckedRow
from decentralized.data.core.arrays import Arrays, Checks, Copies, Owners
from decentralized.data.core.file_search import listed
from decentralized.data.corrections.correction_file import BadRow, CorrectionRow
from decentralized.data.corrections.label_cells import NameIndex, spell_loosely
from decentralized.data.corrections.matching import SampleIndex
from decentralized.data.tables.table_files import shortened
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.random import numpy_rng
from decentralized.utils.wording import count_noun

A = TypeVar("A", bound=Arrays)
FEW, ADVISED = 100, 200  # checked validation samples
FEWEST_OF_NEW_CLASS = 3  # a rarer name that resembles a class is a slip of the pen
ALIKE = 0.65  # two of three letters
FEWEST_PICKED = 20  # so many checked labels never all differ from the cheap ones by chance
WHOLE_FLOAT = re.compile(r"^(-?\d+)\.0+$")  # pandas writes 3.0 for 3 in a column with empty cells
OUTDATED_NOTES = (NoteKind.DRAWN_TEST, NoteKind.VALIDATION_AS_TEST, NoteKind.SHARED_COPIES)


def apply_checked_rows(data: A, rows: Sequence[CheckedRow]) -> A:
    """Return the data with these checked labels. Raise :class:`UsageError` where a row does not fit them."""
    check_task(data)
    rows_by_place = match_rows(data, rows)
    names = add_classes(data.task.names, rows)
    classes = NameIndex(names)
    labels_s = torch.cat([data.targets_n, data.test_targets_m])
    given_s = list_given_parts(data)
    part_s = np.where(given_s == "", "train", "unused").astype(object)
    sources = (*data.sources, *data.test_sources)
    cheap_labels: dict[str, str | None] = {}
    for place, row in rows_by_place.items():
        cheap_labels[sources[place]] = None if row.cheap == "" else names[int(labels_s[place])]
        labels_s[place] = classes.find(row.checked)[0]
        part_s[place] = row.part or given_s[place]
    judges = [place for place, row in rows_by_place.items() if part_s[place] != "train" and row.cheap != ""]
    refuse_picked_rows([cheap_labels[sources[place]] == names[int(labels_s[place])] for place in judges])
    notes = []
    if new_names := names[len(data.task.names) :]:
        notes.append(f"only checked samples have the class {listed(new_names, most=5)}")
        data = dataclasses.replace(data, task=Classification(names))
    return divide_samples(data, labels_s, part_s, cheap_labels, notes)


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
            "checked rows val and test in a column split, or put the files into folders of these names."
        )
    sources = np.array([*data.sources, *data.test_sources], dtype=object)
    labels_s = torch.cat([data.targets_n, data.test_targets_m])
    part_s = np.where(given_s == "", "train", given_s).astype(object)
    return divide_samples(data, labels_s, part_s, dict.fromkeys(sources[given_s != ""]), notes=[])


def check_task(data: Arrays) -> None:
    """Refuse other tasks than single-label classification."""
    if not data.task.one_class:
        flag = name_flag("checked_labels")
        raise UsageError(f"{flag} needs one class per sample, but the task is {data.task.kind}: remove it.")


def refuse_picked_rows(agreements: Sequence[bool]) -> None:
    """Refuse checked rows that are to judge, if none of their cheap labels is right."""
    if len(agreements) >= FEWEST_PICKED and not any(agreements):
        raise UsageError(
            f"{name_flag('checked_labels')}: all {len(agreements):,} checked labels differ from the cheap ones, so "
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
                f"{shortened(row.cheap)}: use the data that were checked, and write your label only under checked."
            )
        first = rows_by_place.setdefault(place, row)
        if (spell_loosely(first.checked), first.part) != (spell_loosely(row.checked), row.part):
            raise UsageError(f"{row.where}: an earlier row checks {shortened(row.source)} differently: remove one.")
    return rows_by_place


def add_classes(names: Sequence[str], rows: Sequence[CheckedRow]) -> list[str]:
    """Return the classes, followed by those that only checked rows have. Refuse a name that seems to be mistyped."""
    classes = NameIndex(names)
    spellings = [spell_loosely(name) for name in names]
    counts = Counter(spell_loosely(row.checked) for row in rows)
    new_names: dict[str, str] = {}
    for row in rows:
        places, spelling = classes.find(row.checked), spell_loosely(row.checked)
        if len(places) > 1:
            candidates = " or ".join(shortened(names[place]) for place in places)
            raise UsageError(f"{row.where}: {shortened(row.checked)} may be {candidates}: write the exact name.")
        if places:
            continue
        near = difflib.get_close_matches(spelling, spellings, 1, ALIKE)
        if near and counts[spelling] < FEWEST_OF_NEW_CLASS:
            meant = shortened(names[spellings.index(near[0])])
            raise UsageError(f"{row.where}: {shortened(row.checked)} is not a class of the data: did you mean {meant}?")
        new_names.setdefault(spelling, WHOLE_FLOAT.sub(r"\1", row.checked))
    if 2 * sum(counts[spelling] for spelling in new_names) > len(rows):
        unknown = listed(list(new_names.values()), most=3)
        raise UsageError(
            f"{name_flag('checked_labels')}: most checked labels, such as {unknown}, are no classes of the data: write "
            f"the right class of each checked row, from {listed(list(names), most=10)}."
        )
    return [*names, *sorted(new_names.values())]


def list_given_parts(data: Arrays) -> np.ndarray:
    """Return val or test for each sample [s] that the user has held out, and '' for the others."""
    kinds = set(map(get_kind, data.notes))
    is_of_program = data.given_inputs is not None  # whose drawn test set has no note
    is_drawn = NoteKind.DRAWN_TEST in kinds or (is_of_program and not data.has_given_test)
    given_part = "val" if NoteKind.VALIDATION_AS_TEST in kinds else "test"
    test_part = "" if is_drawn else given_part
    is_val_n = np.zeros(len(data.targets_n), bool) if data.val_n is None else data.val_n.numpy()
    return np.concatenate([np.where(is_val_n, "val", ""), np.full(len(data.test_targets_m), test_part)]).astype(object)


def divide_samples(
    data: A, labels_s: Tensor, part_s: np.ndarray, cheap_labels: Mapping[str, str | None], notes: list[str]
) -> A:
    """Return the data in these parts: train, val, test or unused. Samples without a part go half to val and half to
    test. So do all that judge, if one of the two would be empty."""
    flag = name_flag("checked_labels")
    if not (part_s == "").any() and not {"val", "test"} <= set(part_s):
        part_s[np.isin(part_s, ["val", "test"])] = ""
    open_k = numpy_rng("halves of the checked samples").permutation(np.flatnonzero(part_s == ""))
    part_s[open_k[::2]], part_s[open_k[1::2]] = "val", "test"
    counts = Counter(part_s.tolist())
    if not counts["val"] or not counts["test"]:
        raise UsageError(
            f"{flag}: too few checked samples can judge, since those marked train only get their label: mark a random "
            "sample of them val and test in the column split, or leave these cells empty."
        )
    if not counts["train"]:
        raise UsageError(f"{flag}: all samples are checked, so none is left to train on: mark some train in split.")

    trained = len(cheap_labels) - counts["val"] - counts["test"]
    line = f"checked labels: {counts['val']:,} for validation, {counts['test']:,} for testing"
    line += f", {trained:,} for training; the first two parts" if trained else "; they"
    line += " must be a random sample of the data"
    if counts["val"] < FEW:
        line += f", and about {ADVISED} of each give more reliable results"
    notes = [*(note for note in data.notes if get_kind(note) not in OUTDATED_NOTES), line, *notes]
    if counts["unused"]:
        notes.append(
            f"{count_noun(counts['unused'], 'unchecked validation or test sample')} neither train nor judge: check "
            "them, or move them to the training data"
        )
    place_n = torch.from_numpy(np.flatnonzero(np.isin(part_s, ["train", "val"])))
    place_m = torch.from_numpy(np.flatnonzero(part_s == "test"))
    data = dataclasses.replace(
        reorder_samples(data, place_n, place_m),
        targets_n=labels_s[place_n],
        test_targets_m=labels_s[place_m],
        val_n=torch.from_numpy(part_s == "val")[place_n],
        notes=tuple(notes),
    )
    return dataclasses.replace(data, checks=Checks(cheap_labels, torch.cat([place_n, place_m])))


def reorder_samples(data: A, place_n: Tensor, place_m: Tensor) -> A:
    """Return the inputs, the names and the owners of these samples, as training and as test samples."""

    def divide(train: Tensor, test: Tensor) -> tuple[Tensor, Tensor]:
        both = torch.cat([train, test])
        return both[place_n], both[place_m]

    inputs_n, test_inputs_m = divide(data.inputs_n, data.test_inputs_m)
    sources = (*data.sources, *data.test_sources)
    owners, test_owners = reorder_owners(data, place_n, place_m)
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
        group_n=None,  # these two served to draw a validation set
        digest_n=None,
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
