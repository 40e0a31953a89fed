"""Make a data set of given arrays, and remember which of them each sample is.

Legend: n given samples, m test samples, k and s both, G owners.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.arrays.array_split import RelateFrame, draw_test_samples, relate_arrays, relate_samples
from decentralized.arrays.given_inputs import NUMBERS, pad_sequences, scale_images, take_columns
from decentralized.arrays.given_labels import NO_LABEL, read_labels, settle_classes, shape_targets
from decentralized.arrays.given_parts import Gathered
from decentralized.data.core.arrays import NOBODY, Arrays, Owners, ReadOptions
from decentralized.data.core.pixel_scales import match_tensor_scales
from decentralized.data.core.sample_ties import Ties
from decentralized.data.tasks.task import Task
from decentralized.networks import SMALLEST_IMAGE
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError

RAW_SAMPLES = 8  # test samples that are also kept as they were given


@dataclass(frozen=True, eq=False)
class GivenData:
    """Samples of a program. ``index``: what the program calls each of them; ``rows``: which of them each training
    sample is; ``test_index``: what the program calls each test sample; ``input_field``: which item of a sample is its
    input, where samples have items."""

    name: str
    arrays: Arrays
    index: pd.Index
    rows: np.ndarray
    test_index: pd.Index = field(default_factory=lambda: pd.RangeIndex(0))
    input_field: str | None = None
    label_column: str = ""  # as the program has named it
    class_numbers: dict[str, int] = field(default_factory=dict)  # the labels of a Dataset's class names

    def reorder(self, place_s: np.ndarray, n: int) -> GivenData:
        """Return the same after ``checked_labels`` has put these places in order; the first ``n`` are not tested."""
        names_s = self.index[self.rows].append(self.test_index)
        test_rows = np.setdiff1d(np.arange(len(self.index)), self.rows)
        if len(test_rows) != len(self.test_index):  # some rows are no samples, or the test samples were passed apart
            positions = dict(zip(self.index[test_rows], test_rows, strict=True))
            test_rows = np.array([positions.get(name, -1) for name in self.test_index])
        rows_s = np.concatenate([self.rows, test_rows])
        return replace(self, rows=rows_s[place_s[:n]], test_index=names_s[place_s[n:]])

    def add_notes(self, notes: Sequence[str]) -> GivenData:
        """Return the same with further notes on the data."""
        return replace(self, arrays=replace(self.arrays, notes=(*self.arrays.notes, *notes)))

    def choose_fit(self, options: ReadOptions) -> Arrays:
        """Return the arrays, and images with the ``image_fit`` that is asked for. Their name does not depend on it."""
        if options.image_fit and "fit" in self.arrays.reading:
            return replace(self.arrays, reading={**self.arrays.reading, "fit": options.image_fit})
        return self.arrays

    @property
    def usual_model(self) -> str | None:
        """The network for rows of numbers, and for sequences that are too small to be taken for images; None for other
        samples, which train the default one."""
        shape = self.arrays.inputs_n.shape[1:]
        if len(shape) == 1:
            return None if self.arrays.vocabulary else "mlp"
        return "gru" if len(shape) == 2 and min(shape) < SMALLEST_IMAGE else None


def read_parts(gathered: Gathered, options: ReadOptions, relate_frame: RelateFrame | None = None) -> GivenData:
    """Make a data set of parts with inputs and labels. Draw a test set if there is none."""
    tables, labels = [part.inputs for part in gathered.parts], [part.labels for part in gathered.parts]
    columns = {"columns": list(map(str, tables[0].columns))} if isinstance(tables[0], pd.DataFrame) else {}
    inputs, notes = pad_sequences([take_columns(part, columns) for part in tables])
    shapes = [tuple(part.shape[1:]) for part in inputs]
    if shapes[0] != shapes[-1]:
        raise UsageError(
            f"the samples of X have the shape {shapes[0]}, but those of X_test {shapes[-1]}: pass equal shapes."
        )
    if 0 in shapes[0]:
        raise UsageError(f"X has the shape {tuple(inputs[0].shape)}, so its samples are empty: {NUMBERS}.")
    inputs = match_tensor_scales(inputs)
    index, test_index, raw_inputs = gathered.parts[0].names, gathered.parts[-1].names, inputs[-1]
    unchanged = [part.float() if part.dim() == 4 and part.is_floating_point() else part for part in inputs]
    inputs, reading = scale_images(inputs)
    targets, task, label_type = read_labels(labels)
    targets, task, label_notes = settle_classes(targets, task, gathered)
    rows, test_rows = np.arange(len(index)), len(index) + np.arange(len(test_index))
    if task.one_class and any(bool((part == NO_LABEL).any()) for part in targets):
        kept = [np.flatnonzero(part.numpy() != NO_LABEL) for part in targets]
        inputs, unchanged, targets = (_select_rows(parts, kept) for parts in (inputs, unchanged, targets))
        rows, test_rows = kept[0], len(index) + kept[-1]
        test_index, raw_inputs = test_index[kept[-1]], raw_inputs[kept[-1]]
    owner_k = np.array(gathered.list_owners(), object) if gathered.has_owners else None
    ties = _tie_persons(gathered, inputs[0], [rows, test_rows][: len(inputs)], targets, task, options)
    related = None
    train_ids, test_ids = torch.arange(len(rows)), None
    if len(rows) and ties is None and not gathered.parts[0].val_count:  # otherwise nothing is drawn
        class_n = targets[0].numpy() if task.one_class else None
        owner_n = None if owner_k is None else owner_k[rows]
        related = relate_samples(inputs[0], columns.get("columns"), class_n, owner_n, relate_frame)
    if len(inputs) == 1:
        train_ids, test_ids = draw_test_samples(task.strata(shape_targets(targets[0], task)), related, ties)
        inputs, targets = [inputs[0][train_ids], inputs[0][test_ids]], [targets[0][train_ids], targets[0][test_ids]]
        rows, test_rows = rows[train_ids.numpy()], rows[test_ids.numpy()]
        test_index = index[test_rows]
        unchanged = [unchanged[0][train_ids], unchanged[0][test_ids]] if reading else inputs
        test_sources, raw_inputs = tuple(f"row {label}" for label in test_index), raw_inputs[test_ids[:RAW_SAMPLES]]
    else:
        test_sources = tuple(f"test row {label}" for label in test_index)
    sources = tuple(f"row {label}" for label in index[rows])
    reading, val_count = {**reading, **columns, "labels": label_type}, gathered.parts[0].val_count
    arrays = Arrays(
        inputs[0], targets[0], inputs[1], targets[1], task, sources=sources, reading=reading, test_sources=test_sources,
        raw_test_inputs=raw_inputs[:RAW_SAMPLES].clone(),
        notes=(*gathered.notes, *notes, *label_notes),
        val_n=torch.from_numpy(rows >= len(index) - val_count) if val_count else None,
        given_inputs=(unchanged[0], unchanged[1]), has_given_test=len(gathered.parts) > 1,
    )  # fmt: skip
    if related is not None:
        digest_n = torch.tensor(related.digest_k)[train_ids]
        arrays = replace(arrays, digest_n=digest_n, notes=(*arrays.notes, *related.notes))
    if related is not None and related.group_k is not None and test_ids is not None:
        group_k = torch.tensor(related.group_k)
        arrays = replace(arrays, group_n=group_k[train_ids], test_group_m=group_k[test_ids])
    if ties is not None:
        place_s = torch.arange(len(rows) + len(test_rows)) if test_ids is None else torch.cat([train_ids, test_ids])
        arrays = ties.add_to(arrays, place_s.numpy())
    if owner_k is not None:
        arrays = replace(
            arrays, owners=find_owners(owner_k[rows], owner_k[test_rows]), test_owners=tuple(owner_k[test_rows])
        )
    arrays = order_owners(arrays, gathered.owner_order)
    roles = [gathered.list_owners(), val_count, *gathered.owner_order] if gathered.has_owners or val_count else []
    return GivenData(
        name_arrays(arrays, roles), arrays, index, rows, test_index, gathered.parts[0].input_field,
        class_numbers=gathered.class_numbers,
    )  # fmt: skip


def name_arrays(arrays: Arrays, roles: Sequence[Any] = ()) -> str:
    """Return the name of a data set, by its content. ``roles``: the owners and the validation samples."""
    tensors = {"inputs": arrays.inputs_n, "targets": arrays.targets_n}
    tensors |= {"test_inputs": arrays.test_inputs_m, "test_targets": arrays.test_targets_m}
    return f"data-{digest_json([digest_tensors(tensors), arrays.task.record(), arrays.reading, *roles])[:6]}"


def _tie_persons(
    gathered: Gathered, inputs_n: Tensor, rows: list[np.ndarray], targets: list[Tensor], task: Task,
    options: ReadOptions,
) -> Ties | None:  # fmt: skip
    """Return the ties of persons among these ``rows`` of each part, or None if nothing names any."""
    details = gathered.list_details(options)
    if not len(inputs_n) or (details is None and not options.group_column):
        return None
    row_s = np.concatenate(rows)
    needed = [np.array(gathered.list_owners(), object)[row_s]]
    if task.one_class:
        needed.append(torch.cat(targets).numpy())
    part_s = np.array(gathered.list_splits(), object)[row_s]
    ties = Ties(relate_arrays(inputs_n).digest_k)
    from decentralized.extras.file_tables.sample_persons import tie_samples

    ties = tie_samples(ties, None if details is None else details.iloc[row_s], part_s, needed, options)
    return None if ties.person_k is None else ties


def _select_rows(parts: Sequence[Tensor], kept: Sequence[np.ndarray]) -> list[Tensor]:
    return [part[rows] for part, rows in zip(parts, kept, strict=True)]


def check_shape(data: GivenData) -> None:
    """Raise UsageError where samples have a shape that only a network of the program's may take."""
    shape = tuple(data.arrays.inputs_n.shape[1:])
    if not 1 <= len(shape) <= 3:
        advice = "reshape it, or pass a module" if shape else "X.reshape(-1, 1) makes rows of one number"
        raise UsageError(
            f"a sample of X has the shape {shape}, but the built-in networks take rows [n, F], sequences [n, T, F] or "
            f"images [n, C, H, W]: {advice}."
        )


def find_owners(name_n: np.ndarray, name_m: np.ndarray) -> Owners:
    """Return the owners of training and test samples of these names, in alphabetical order."""
    names = pd.Index(sorted({name or NOBODY for name in name_n}), dtype=object)
    owner_n, owner_m = (
        torch.from_numpy(names.get_indexer(one).astype(np.int64))
        for one in (np.where(name_n == "", NOBODY, name_n), name_m)
    )
    return Owners(owner_n, tuple(names), test_owner_m=owner_m if bool((owner_m >= 0).all()) else None)


def order_owners(arrays: Arrays, order: Sequence[str]) -> Arrays:
    """Return the data with their owners in this order. Owners that it does not name keep theirs, after the others."""
    if (owners := arrays.owners) is None or not order:
        return arrays
    places = {name: k for k, name in enumerate(order)}
    old_G = torch.tensor([places.get(name, len(order)) for name in owners.names]).argsort(stable=True)
    new_G = old_G.argsort()
    positions_GX = None if owners.positions_GX is None else owners.positions_GX[old_G]
    test_owner_m = None if owners.test_owner_m is None else new_G[owners.test_owner_m]
    names = tuple(owners.names[g] for g in old_G.tolist())
    return replace(arrays, owners=Owners(new_G[owners.owner_n], names, positions_GX, test_owner_m))
