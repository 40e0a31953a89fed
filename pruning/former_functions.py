"""Functions that the project no longer calls, for the released programs that do (former_names.txt)."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

import numpy as np

from decentralized.data.tasks.task import Task
from decentralized.pruning.kept_samples import describe_unsound
from decentralized.pruning.selections import find_missing_need
from decentralized.training.core.prepared_job import Job
from decentralized.training.grid import take_flags
from decentralized.training.labels.pruning_doubts import suspect_labels
from decentralized.training.scoring.stage1 import Stage1
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.registry import AUTO
from decentralized.utils.stored import sentences

LARGE_SHARE = 0.9


def advise_shares(config: PruningConfig, argv: Sequence[str]) -> None:
    """Say before the training that a large share shows little, and give the command for several shares."""
    if config.train_ratio == AUTO:
        return
    is_one_share = config.only_prunes and not (config.sweep or config.chooses or config.compare_alone)
    if is_one_share and config.prunes_by not in (None, "noprune") and LARGE_SHARE <= config.train_ratio < 1:
        words, _ = take_flags(argv, ["train_ratio"])
        words = [word for word in words if word != "--overwrite"]
        command = shlex.join(["python", "main_pruned.py", *words, "--train_ratio", "0.2", "0.6", "0.9"])
        say(f"keeping {sentences.format_share(config.train_ratio)} removes little; to compare shares, run: {command}")


def describe_wrong_labels(stage1: Stage1, kept_ids: np.ndarray, ratio: float) -> str:
    """Return :func:`describe_unsound` for a selection without the test of harm."""
    return describe_unsound(stage1, np.zeros(0, int), np.flatnonzero(suspect_labels(stage1)), kept_ids, ratio)


def check_triage(config: PruningConfig, task: Task) -> None:
    """Refuse ``auto`` and ``triage`` for other tasks than single-label classification."""
    if not task.one_class:
        flag = "--train_ratio auto" if config.train_ratio == AUTO else "--selection triage"
        remedy = "give a number" if config.train_ratio == AUTO else "remove the flag"
        raise UsageError(f"{flag} needs one class per sample, but the task is {task.kind}: {remedy}.")


def find_obstacle(job: Job) -> str | None:
    """Return what ``--selection influence`` needs and this run lacks, or None."""
    return find_missing_need("influence", job)
