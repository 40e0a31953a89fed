"""Check that the parts of a data set fit together, and record counts and digests that show whether it has changed."""

from __future__ import annotations

from typing import Any

import torch

from decentralized.data.cache import TENSORS
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.utils.digest import digest_json, digest_tensors


def take_fingerprint(arrays: Arrays) -> dict[str, Any]:
    """Return the counts and digests of a data set."""
    task, owners = arrays.task, arrays.owners
    inputs_n, targets_n, test_inputs_m, test_targets_m = (getattr(arrays, key) for key in TENSORS)
    fingerprint = {
        "samples": len(targets_n),
        "test_samples": len(test_targets_m),
        "shape": list(inputs_n.shape[1:]),
        "classes": task.num_outputs,
        "inputs": digest_tensors({"inputs": inputs_n}),
        "labels": digest_tensors({"labels": targets_n}),
        "test_inputs": digest_tensors({"inputs": test_inputs_m}),
        "test_labels": digest_tensors({"labels": test_targets_m}),
        "class_names": digest_json(task.names),
    }
    if arrays.vocabulary:
        fingerprint["vocabulary"] = arrays.vocabulary
    if task.kind != Classification.kind:  # what every data set has does not change older runs' digests
        fingerprint["task"] = digest_json(task.record())
    if owners is not None:
        optional = {"positions": owners.positions_GX, "test_owners": owners.test_owner_m}
        places = {key: value for key, value in optional.items() if value is not None}
        fingerprint["owners"] = digest_json([owners.names, digest_tensors({"owners": owners.owner_n, **places})])
    if arrays.order_n is not None:
        fingerprint["order"] = digest_json([arrays.gap, digest_tensors({"order": arrays.order_n})])
    if arrays.group_n is not None:
        fingerprint["groups"] = digest_tensors({"groups": arrays.group_n})
    if arrays.val_n is not None:
        fingerprint["validation"] = digest_tensors({"validation": arrays.val_n})
    if arrays.checks is not None:
        numbers = {source: place for place, source in enumerate((*arrays.sources, *arrays.test_sources))}
        checked = [(numbers[name], label) for name, label in arrays.checks.cheap_labels.items() if name in numbers]
        fingerprint["checks"] = digest_json(sorted(checked))
    return fingerprint


def data_differences(then: dict[str, Any], now: dict[str, Any]) -> str | None:
    """In what two data sets differ, by their fingerprints, in a few words; None if they are the same."""
    for key, what in (("samples", "training samples"), ("test_samples", "test samples"), ("classes", "classes")):
        if then[key] != now[key]:
            return f"{what}: {then[key]:,} before, {now[key]:,} now"
    if then["shape"] != now["shape"]:
        return f"shape of a sample: {then['shape']} before, {now['shape']} now"
    for key, what in (
        ("inputs", "inputs"),
        ("labels", "labels"),
        ("class_names", "classes"),
        ("test_inputs", "test data"),
        ("test_labels", "test data"),
    ):
        if then[key] != now[key]:
            return f"the {what} differ"
    for key in ("vocabulary", "task", "owners", "order", "validation", "groups", "checks"):  # where there are any
        if then.get(key) != now.get(key):
            return f"the {key} differs" if key not in ("owners", "groups", "checks") else f"the {key} differ"
    return None


def describe_misfit(arrays: Arrays) -> str | None:
    """Describe how inputs, targets and the task do not fit each other, or return None."""
    n = len(arrays.targets_n)
    for part, inputs, targets in (
        ("training", arrays.inputs_n, arrays.targets_n), ("test", arrays.test_inputs_m, arrays.test_targets_m)
    ):  # fmt: skip
        if arrays.vocabulary:
            if inputs.dim() != 2 or inputs.dtype != torch.int32:
                return f"the {part} texts are not tokens (int32 [n, T])"
            if inputs.numel() and not 0 <= int(inputs.min()) <= int(inputs.max()) < arrays.vocabulary:
                return f"the {part} texts contain tokens outside the vocabulary of {arrays.vocabulary:,}"
        elif inputs.dim() not in (3, 4) or inputs.dtype != (torch.uint8 if arrays.pictures else torch.float32):
            return f"the {part} data are neither images (bytes) nor sequences of numbers"
        if len(inputs) != len(targets) or len(inputs) == 0:
            return f"there are {len(inputs):,} {part} samples but {len(targets):,} labels"
        if odd := arrays.task.misfit(targets):
            return f"{part} {odd}"
    if arrays.inputs_n.shape[1:] != arrays.test_inputs_m.shape[1:]:
        return "training and test samples differ in shape"
    if len(arrays.sources) not in (0, n):
        return f"there are {n:,} training samples but {len(arrays.sources):,} sample names"
    return None
