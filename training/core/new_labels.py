"""The file of ``--new_labels``: labels that replace those of some training samples, for one run.

A line has the id of a sample and then the number of its class; or 0, 1 or 255 (unknown) for each finding; or its values
in the unit of the data. ``#`` begins a comment.

Legend: n samples of the data set, k samples of the file, C findings or values.
"""

from __future__ import annotations

import dataclasses

import torch
from torch import Tensor

from decentralized.data.dataset_loader import Dataset
from decentralized.data.id_lists import check_stamp, parse_whole, stamp_data
from decentralized.utils.decoding import read_lines
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.wording import count_noun

KINDS = ("classification", "multilabel", "regression")  # of tasks with labels


def view_labels(targets_n: Tensor, kind: str) -> Tensor:
    """Return the labels among the targets of a task, without a copy: classes [n], findings or values [n, C]."""
    return targets_n[:, 0] if kind == "regression" else targets_n


def format_new_labels(ids_k: Tensor, labels_k: Tensor) -> str:
    """Return the text of a file with these labels."""
    rows = zip(ids_k.tolist(), labels_k.reshape(len(ids_k), labels_k.shape[1:].numel()).tolist(), strict=True)
    lines = [" ".join(map(repr, [sample, *labels])) for sample, labels in rows]
    return "\n".join([f"# new labels of {len(lines)} samples", *lines, ""])


def read_new_labels(path: str, dataset: Dataset) -> tuple[Tensor, Tensor]:
    """Return the ids [k] and the labels [k, ...] of a file. Raise :class:`UsageError` if a line does not fit."""
    task = dataset.task
    if task.kind not in KINDS:
        raise UsageError("--new_labels needs classes, multi-label or regression targets: remove the flag.")
    check_stamp("--new_labels", path, stamp_data(dataset.fingerprint, dataset.sources))
    old_labels_n = view_labels(dataset.targets_n, task.kind)
    highest_label = task.num_outputs - 1 if task.one_class else 255
    labels_by_id = {}
    for number, line in read_lines(path, "--new_labels"):
        if not line.strip():
            continue
        entry = _parse_line(line, old_labels_n, highest_label)
        if entry is None:
            width = old_labels_n[0].numel()
            expected = f"a class from 0 to {highest_label}" if task.one_class else count_noun(width, "number")
            last_id = len(old_labels_n) - 1
            raise UsageError(
                f"--new_labels {path}, line {number}: write a sample id from 0 to {last_id}, then {expected}."
            )
        sample_id, labels = entry
        labels_by_id[sample_id] = labels
    ids_k = torch.tensor(list(labels_by_id), dtype=torch.int64)
    labels_k = torch.tensor(list(labels_by_id.values()), dtype=old_labels_n.dtype)
    return ids_k, labels_k.view(len(ids_k), *old_labels_n.shape[1:])


def _parse_line(line: str, old_labels_n: Tensor, highest_label: int) -> tuple[int, list[float]] | None:
    """Return the sample id and the labels of a line, or None if they cannot replace one of the old labels."""
    id_word, *label_words = line.split()
    is_regression = old_labels_n.is_floating_point()
    sample_id = parse_whole(id_word)
    try:
        labels = [float(word) for word in label_words]
    except ValueError:
        return None
    if sample_id is None or not 0 <= sample_id < len(old_labels_n) or len(labels) != old_labels_n[0].numel():
        return None
    if not is_regression and not all(label.is_integer() and 0 <= label <= highest_label for label in labels):
        return None
    return sample_id, labels


def replace_labels(dataset: Dataset, path: str, ids_k: Tensor, labels_k: Tensor) -> Dataset:
    """Return the data set with these labels of a file. Its fingerprint stays that of the data as they were read."""
    targets_n = dataset.targets_n.clone()
    view_labels(targets_n, dataset.task.kind)[ids_k] = labels_k
    if misfit := dataset.task.misfit(targets_n):
        raise UsageError(f"{name_flag('new_labels')} {path}: {misfit}.")
    return dataclasses.replace(dataset, targets_n=targets_n)
