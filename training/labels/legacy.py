"""The label check of a pruning up to format 12, which was not that of the command check_labels."""

from __future__ import annotations

from decentralized.training.labels.label_check import LabelCheck, check_labels
from decentralized.training.measuring.evaluation_plan import is_large_run
from decentralized.training.scoring.stage1 import FinishedRun

LONG_TRAINING = 25  # epochs, beside which the whole label check costs little


def check_as_format_12(run: FinishedRun) -> LabelCheck:
    """Check the training and validation labels. After a short training of a large run, three models judge."""
    is_quick = is_large_run(run.job) and run.summary["epochs"] < LONG_TRAINING
    return check_labels(run, has_test=False, is_quick=is_quick)
