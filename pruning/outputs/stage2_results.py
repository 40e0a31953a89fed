"""Give the results of a stage 2 back. Prunings, experiments and corrections all come here, also from Python."""

from __future__ import annotations

from typing import Any

from decentralized.labels.sample_record import SampleRecord
from decentralized.pruning.outputs.removal_reasons import publish_checked_data, publish_pruned_data, remember_changes
from decentralized.pruning.outputs.score_table import write_score_table
from decentralized.pruning.outputs.worker_table import write_worker_table
from decentralized.scoring.stage1 import FinishedRun, Stage1


def publish_stage2(
    stage1: FinishedRun, comparison: dict[str, Any] | None, check: SampleRecord | None = None
) -> list[str]:
    """Write scores.csv, workers.csv, cleaned.csv and to_check.csv. Return lines that name the last two.

    ``comparison``: None if a correction had nothing to train again. ``check``: the label check of a correction.
    """
    if isinstance(stage1, Stage1):
        write_score_table(stage1)
        write_worker_table(stage1)
        return publish_pruned_data(stage1)
    assert check is not None
    if comparison is None:
        remember_changes(stage1, None)
    return publish_checked_data(stage1, check)
