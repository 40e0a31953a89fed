"""Apply corrections to a data set in memory. The user's files and arrays, and the cache, stay as they are.

Test samples that are left out are removed. Training and validation samples keep their ids, so whoever holds a list of
ids passes it through :func:`remove_left_out`.

Legend: n training and validation samples, m test samples, s = n + m, k some of them, C values.
"""

from __future__ import annotations

import dataclasses
from typing import TypeVar

import torch
from torch import Tensor

from decentralized.data.core.applied_corrections import Corrections
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.regression import Regression
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import count_noun

A = TypeVar("A", bound=Arrays)


def apply_corrections(data: A, corrections: Corrections) -> A:
    """Return the data with the new labels, without the test samples that are left out, and with a note on both."""
    n = corrections.first_test
    if corrections.is_left_out_s[:n].all() or corrections.is_left_out_s[n:].all():
        part = "training" if corrections.is_left_out_s[:n].all() else "test"
        raise UsageError(f"--corrections leaves out all {part} samples: keep some of them.")
    task = data.task
    targets_s = torch.tensor(corrections.new_labels_s)
    if isinstance(task, Regression):
        task, targets_s = correct_values(data, task, corrections)
    notes = (*data.notes, describe_corrections(corrections))
    data = dataclasses.replace(data, task=task, targets_n=targets_s[:n], test_targets_m=targets_s[n:], notes=notes)
    return select_tests(data, torch.from_numpy(corrections.kept_tests))


def correct_values(data: Arrays, task: Regression, corrections: Corrections) -> tuple[Regression, Tensor]:
    """Return the task and the targets [s, 2, C] of a regression. The values are standardized anew: one that was a
    thousand times too large has spoilt their mean and deviation."""
    n = corrections.first_test
    targets_s2C = torch.cat([data.targets_n, data.test_targets_m])
    targets_s2C[:, 0] = torch.from_numpy(corrections.new_labels_s)
    if not (corrections.is_changed_s | corrections.is_left_out_s)[:n].any():
        return task, targets_s2C
    values_kC = targets_s2C[:n, 0][torch.from_numpy(~corrections.is_left_out_s[:n])]
    new_task = Regression.of(task.names, values_kC, task.unit, task.target)
    new_task.is_nonnegative = task.is_nonnegative and not bool((values_kC < 0).any())
    if data.order_n is None:  # the forecast to beat is the mean; that of a time series is its last value
        targets_s2C[:, 1] = torch.tensor(new_task.mean_C)
    return new_task, targets_s2C


def select_tests(data: A, kept_k: Tensor) -> A:
    """Return the data with only these test samples."""
    if len(kept_k) == len(data.test_targets_m):
        return data
    numbers = kept_k.tolist()
    owners = data.owners
    if owners is not None and owners.test_owner_m is not None:
        owners = dataclasses.replace(owners, test_owner_m=torch.as_tensor(owners.test_owner_m)[kept_k])
    raw_inputs = data.raw_test_inputs
    if raw_inputs is not None:
        raw_inputs = raw_inputs[kept_k[kept_k < len(raw_inputs)]]
    given_inputs = data.given_inputs
    if given_inputs is not None:
        given_inputs = given_inputs[0], given_inputs[1][kept_k]
    return dataclasses.replace(
        data,
        test_inputs_m=data.test_inputs_m[kept_k],
        test_targets_m=data.test_targets_m[kept_k],
        test_sources=tuple(data.test_sources[i] for i in numbers),
        test_owners=tuple(data.test_owners[i] for i in numbers) if data.test_owners else (),
        test_group_m=None if data.test_group_m is None else data.test_group_m[kept_k],
        owners=owners,
        raw_test_inputs=raw_inputs,
        given_inputs=given_inputs,
    )


def remove_left_out(ids_k: Tensor, corrections: Corrections) -> Tensor:
    """Return the sample ids that are not left out."""
    return ids_k[~torch.from_numpy(corrections.is_left_out_s)[ids_k]]


def describe_corrections(corrections: Corrections) -> str:
    """Return how many samples were changed and left out."""
    n = corrections.first_test
    is_changed_s = corrections.is_changed_s
    is_left_out_s = corrections.is_left_out_s
    counts = (
        f"corrections: {is_changed_s.sum():,} relabelled and {is_left_out_s.sum():,} left out "
        f"(in the test set: {is_changed_s[n:].sum():,} and {is_left_out_s[n:].sum():,})"
    )
    if not corrections.skipped_tests:
        return counts
    skipped = count_noun(corrections.skipped_tests, "test label")
    return f"{counts}; a model's suggestions for {skipped} are skipped, because only a person may correct those"
