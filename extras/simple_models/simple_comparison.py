"""Compare the model of a run with simple models that learn from the same samples.

Legend: m test samples.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.extras.simple_models import simple_models
from decentralized.extras.simple_models.simple_costs import choose_budget
from decentralized.extras.simple_models.simple_models import predict_by_simple_models
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_predictions, read_result, write_json
from decentralized.storage.run_result import Interval
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.final_result import measure_lead
from decentralized.utils.statistics import FEWEST_TO_COMPARE


def measure_balanced_lead(a_m: np.ndarray, b_m: np.ndarray, targets_m: np.ndarray) -> Interval:
    """Return the balanced accuracy of the predictions a minus that of b, with a paired interval.

    Each class counts half a sample more on which only a is right, and half a sample on which only b is. Otherwise a
    rare class, on whose few samples both happen to agree, would add no uncertainty."""
    variances = []
    for c in np.unique(targets_m):
        is_a_right, is_b_right = a_m[targets_m == c] == c, b_m[targets_m == c] == c
        count = len(is_a_right) + 1
        gained = (np.sum(is_a_right & ~is_b_right) + 0.5) / count
        lost = (np.sum(is_b_right & ~is_a_right) + 0.5) / count
        variances.append((gained + lost - (gained - lost) ** 2) / count)
    mean = simple_models.score_balanced_accuracy(a_m, targets_m) - simple_models.score_balanced_accuracy(b_m, targets_m)
    half = 1.96 * float(np.sqrt(sum(variances))) / len(variances)
    return mean, mean - half, mean + half


def compare_with_simple_models(job: Job, predicted_m: np.ndarray | None, budget: float = math.inf) -> dict[str, Any]:
    """Return what summary.json says of simple models that learn from the same samples, and of the lead over them that
    the model with these predictions has (None: the result is a mean over several models). ``budget``: the seconds that
    they may take."""
    data, targets_m = job.dataset, job.dataset.test_targets_m.numpy()
    ids = job.train_ids[job.sample_weights_n[job.train_ids] > 0]
    # With --class_weights they get the same weights, and are compared by balanced accuracy: plain accuracy favours a
    # model that misses the rare classes.
    is_weighted = job.config.class_weights
    key = "simple_models"
    fit_models = partial(predict_by_simple_models, data, ids, quiet=job.config.quiet, budget=budget)
    outcomes: Mapping[str, np.ndarray | None]
    if is_weighted:
        weights_n = job.samples.task.weights(job.samples.targets_n).cpu()[ids].numpy()
        outcomes = fit_models(weights_n)
    elif outcomes := simple_models.predict_by_simple_forecasts(data, ids):
        key = "simple_forecasts"
    else:
        outcomes = fit_models()

    comparison: dict[str, Any] = {}
    if left_out := [name for name, one_m in outcomes.items() if one_m is None]:
        comparison["simple_models_left_out"] = left_out
    predictions = {name: one_m for name, one_m in outcomes.items() if one_m is not None}
    if not predictions:
        return comparison

    score = simple_models.score_balanced_accuracy if is_weighted else data.task.score
    comparison[key] = {name: score(one_m, targets_m) for name, one_m in predictions.items()}
    if is_weighted:
        comparison["compared_by"] = "balanced_accuracy"
    if predicted_m is not None and len(targets_m) >= FEWEST_TO_COMPARE:
        lead = measure_balanced_lead if is_weighted else partial(measure_lead, data.task)
        comparison["leads"] = {name: list(lead(predicted_m, one_m, targets_m)) for name, one_m in predictions.items()}
    return comparison


def add_simple_models(job: Job, run_dir: Path) -> None:
    """Give a finished run the simple models that it has left out. ``--all_simple_models`` asks for that."""
    stage = RunFolder(run_dir)
    summary = read_result(run_dir)
    if stage.is_alone or not summary.pop("simple_models_left_out", None):
        return
    predicted_m = read_predictions(run_dir)[1] if stage.predictions_path.is_file() else None
    write_json(stage.summary_path, summary | compare_with_simple_models(job, predicted_m))


def compare_within_budget(job: Job, stage: RunFolder, epochs: float, predicted_m: np.ndarray | None) -> dict[str, Any]:
    """Return the comparison at the end of a run of so many epochs, without the models that would take too long."""
    return compare_with_simple_models(job, predicted_m, choose_budget(job, stage, epochs))
