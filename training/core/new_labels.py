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
from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_lines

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
    """Return the ids [k] and the labels [k, ...] of a file. Raises :class:`UsageError` where they do not fit."""
    if dataset.task.kind not in KINDS:
        raise UsageError("--new_labels needs classes, findings or values: remove the flag.")
    given_n = view_labels(dataset.targets_n, dataset.task.kind)
    width, rows = given_n[0].numel(), {}
    highest = dataset.task.num_outputs - 1 if dataset.task.one_class else 255
    for number, line in read_lines(path, "--new_labels"):
        if not line.strip():
            continue
        try:
            sample, *words = line.split()
            labels = [float(word) if given_n.is_floating_point() else int(word) for word in words]
            is_fit = 0 <= int(sample) < len(given_n) and len(labels) == width
        except ValueError:
            is_fit = False
        if not is_fit or not (given_n.is_floating_point() or all(0 <= label <= highest for label in labels)):
            what = f"a class from 0 to {highest}" if dataset.task.one_class else f"{width} number{'s' * (width > 1)}"
            raise UsageError(
                f"--new_labels {path}, line {number}: write a sample id from 0 to {len(given_n) - 1}, then {what}."
            )
        rows[int(sample)] = labels
    labels_k = torch.tensor(list(rows.values()), dtype=given_n.dtype).view(len(rows), *given_n.shape[1:])
    return torch.tensor(list(rows), dtype=torch.int64), labels_k


def replace_labels(dataset: Dataset, path: str, ids_k: Tensor, labels_k: Tensor) -> Dataset:
    """Return the data set with these labels of a file. Its fingerprint stays that of the data as they were read."""
    targets_n = dataset.targets_n.clone()
    view_labels(targets_n, dataset.task.kind)[ids_k] = labels_k
    if misfit := dataset.task.misfit(targets_n):
        raise UsageError(f"--new_labels {path}: {misfit}.")
    return dataclasses.replace(dataset, targets_n=targets_n)
