"""Leave the test samples of dropped owners out of a comparison. Their wrong labels would favour the model that has
learned them (scoring/held_out_rows.py).

Legend: m test samples, k of them that remain.
"""

from __future__ import annotations

from pathlib import Path

import numpy as np

from decentralized.pruning.stage2.sample_results import measure_test_losses, open_trainings
from decentralized.pruning.stage2.stage2_run import Trained
from decentralized.scoring.held_out_rows import find_own_tests
from decentralized.scoring.stage1 import FinishedRun
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_partition, read_predictions
from decentralized.training.measuring.final_result import figures_of

Tests = np.ndarray | slice  # of the test samples
ALL_TESTS = slice(None)


def find_remaining_tests(stage1: FinishedRun, run_dir: Path) -> Tests:
    """Return the test samples [k] on which a stage 2 without some workers is compared."""
    dropped = [k for k, shard in enumerate(read_partition(run_dir)) if len(shard) == 0]
    is_own_m = find_own_tests(stage1.job, dropped)
    if is_own_m.all() or not is_own_m.any() or not RunFolder(run_dir).predictions_path.exists():
        return ALL_TESTS
    return np.flatnonzero(~is_own_m)


def retest(stage1: FinishedRun, trained: Trained, tests: Tests) -> Trained:
    """Return a training whose summary has the results on these test samples, and none on the others."""
    if isinstance(tests, slice):
        return trained
    summary, run_dir = trained
    task = stage1.job.dataset.task
    targets_k, predicted_k = (values_m[tests] for values_m in read_predictions(run_dir))
    [run] = open_trainings(stage1, trained)
    results = {
        f"test_{task.metric.name}": task.score(predicted_k, targets_k),
        "test_loss": float(measure_test_losses(run)[tests].mean()),
        "test_samples": len(tests),
        **figures_of(task, predicted_k, targets_k),
    }
    untested = {key: value for key, value in summary.items() if not key.startswith(("test_", "worker_test_"))}
    return untested | results, run_dir
