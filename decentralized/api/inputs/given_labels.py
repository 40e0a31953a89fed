"""Read the labels of arrays by the rules for files: a mark such as -1 may mean no label, and a spelling may differ.

Legend: k samples of all parts, C classes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

import torch
from torch import Tensor

from decentralized.api.inputs.given_parts import ARGMAX, Gathered
from decentralized.data.labelling.spellings import match_spellings
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.task import Task
from decentralized.extras.annotations.label_lists import are_probabilities, are_soft_labels
from decentralized.extras.annotations.missing_labels import find_abstentions
from decentralized.utils.errors import UsageError

NO_LABEL = -1  # the target of a sample that is left out
FRAME_LABELS = ("label", "labels", "target", "class", "y", "outcome")


def settle_classes(targets: Sequence[Tensor], task: Task, gathered: Gathered) -> tuple[list[Tensor], Task, list[str]]:
    """Return the targets of each part, their task, and notes. A sample without a label gets NO_LABEL."""
    if not isinstance(task, Classification):
        return list(targets), task, _say_probabilities(targets, task)
    counts: dict[str, Counter[str]] = {"train": Counter(), "val": Counter(), "test": Counter()}
    pairs = zip(gathered.list_splits(), torch.cat(list(targets)).tolist(), strict=True)
    for (part, c), count in Counter(pairs).items():
        counts[part or "train"][task.names[c]] = count
    abstentions, notes = find_abstentions(counts)
    matches, spelling_notes = match_spellings(counts["train"], task.names)
    if not abstentions and not matches:
        return list(targets), task, notes
    names = [name for name in task.names if name not in abstentions and name not in matches]
    numbers = {name: c for c, name in enumerate(names)}
    number_C = torch.tensor([numbers.get(matches.get(name, name), NO_LABEL) for name in task.names])
    targets = [number_C[part] for part in targets]
    if any(bool((part == NO_LABEL).all()) for part in targets):
        raise UsageError(f"all test samples have the label {abstentions[0]}, which means none: pass only the others.")
    if left_out := sum(int((part == NO_LABEL).sum()) for part in targets):
        notes.append(f"samples without a label are left out: {left_out:,}")
    return targets, Classification(names), notes + spelling_notes


def _say_probabilities(targets: Sequence[Tensor], task: Task) -> list[str]:
    """Say that regression targets look like soft labels: rows that sum to 1, or shares beside checked 0 and 1."""
    if task.kind != "regression":
        return []
    values_kC = torch.cat(list(targets)).double().numpy()
    if values_kC.ndim == 2 and are_probabilities(values_kC):
        return [f"the rows of y sum to 1 like probabilities, but are regression targets: {ARGMAX}"]
    if values_kC.ndim == 1 and len(targets) > 1 and are_soft_labels(targets[0].numpy(), targets[-1].numpy()):
        return ["y looks like probabilities, but holds regression targets: to train a classifier, pass y > 0.5"]
    return []


def guess_frame_label(names: Iterable[Any]) -> Any:
    """Return the only column of a DataFrame that has a usual name of labels, or None. The name of a run includes it."""
    fitting = [name for name in names if str(name).lower() in FRAME_LABELS]
    return fitting[0] if len(fitting) == 1 else None
