"""Compare the team's new model with that of its previous run, on an owner's test samples that the old one has not
learned from.

Legend: k compared samples, C classes, findings or values.
"""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from decentralized.data.tasks.task import Task
from decentralized.peers.agreement.old_inputs import prepare_inputs
from decentralized.peers.agreement.own_samples import OwnSamples
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.final_result import measure_lead
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from decentralized.utils.errors import UsageError
from decentralized.utils.statistics import FEWEST_TO_COMPARE
from decentralized.utils.wording import count_noun
from decentralized.workers.evaluation import predictions


def compare_with_old_model(job: Job, model_1D: Tensor, own: OwnSamples, test_ids: range) -> list[str]:
    """Return the results of both models: on the test samples that were kept, and on all unseen ones if there are more.
    ``test_ids``: those of this owner in the job."""
    old_parts = own.old_parts
    if old_parts is None:
        return []
    if not old_parts.folder:
        return old_parts.notes
    learned = set(old_parts.learned)
    ids_k = [i for i in test_ids if job.dataset.test_sources[i] not in learned]
    if not ids_k:
        return ["the old model is not compared: it has learned from all of your test samples"]
    sources = [job.dataset.test_sources[i] for i in ids_k]
    task = job.dataset.task
    try:
        old_k = predict_with_old_model(Path(old_parts.folder), own, sources, task)
    except UsageError as error:
        return [f"the old model is not compared: {error}"]
    new_k = predictions(job.engine, model_1D, job.test_samples, torch.tensor(ids_k))[0].cpu().numpy()
    targets_k = job.dataset.test_targets_m[ids_k].numpy()

    tested = set(old_parts.tested)
    is_kept_k = np.array([source in tested for source in sources])
    lines = []
    if is_kept_k.any():
        results = describe_results(task, new_k[is_kept_k], old_k[is_kept_k], targets_k[is_kept_k])
        samples = count_noun(int(is_kept_k.sum()), "test sample")
        lines.append(f"{task.metric.words} on the {samples} you kept: {results}")
    if not is_kept_k.all():
        results = describe_results(task, new_k, old_k, targets_k)
        samples = count_noun(len(sources), "test sample")
        lines.append(f"{task.metric.words} on all {samples} that neither model has learned from: {results}")
    return lines


def predict_with_old_model(folder: Path, own: OwnSamples, sources: Sequence[str], task: Task) -> np.ndarray:
    """Return what the model in a folder predicts for these samples, in the terms of today's task."""
    model = open_model(folder)
    if model.task.kind != task.kind:
        raise UsageError("it predicts another kind of label")
    places = {source: place for place, source in enumerate((*own.arrays.sources, *own.arrays.test_sources))}
    if not places.keys() >= set(sources):
        raise UsageError("some test samples were read in another way")
    inputs_k = prepare_inputs(own, model.meaning, folder)[[places[source] for source in sources]]
    return rename_predictions(model.predicted(inputs_k).numpy(), model, task)


def rename_predictions(predicted_k: np.ndarray, model: TrainedModel, task: Task) -> np.ndarray:
    """Return predictions with the classes or findings of a task. A class that it lacks is -1, which is never right, and
    a finding that the model lacks has the probability 0."""
    if task.kind == "regression":
        return predicted_k
    place_C = np.array([task.names.index(name) if name in task.names else -1 for name in model.task.names])
    if task.one_class:
        return place_C[predicted_k]
    probabilities_kC = np.zeros((len(predicted_k), task.num_outputs), predicted_k.dtype)
    probabilities_kC[:, place_C[place_C >= 0]] = predicted_k[:, place_C >= 0]
    return probabilities_kC


def describe_results(task: Task, new_k: np.ndarray, old_k: np.ndarray, targets_k: np.ndarray) -> str:
    """Return the first metric of both models, and whether they differ clearly."""
    metric = task.metric
    with warnings.catch_warnings(action="ignore"):  # of means over no known values
        new, old = (metric.format(task.score(predicted_k, targets_k)) for predicted_k in (new_k, old_k))
        results = f"new model {new}, old model {old}"
        if len(targets_k) < FEWEST_TO_COMPARE:
            return f"{results}; these samples are too few to compare"
        mean, low, high = measure_lead(task, new_k, old_k, targets_k)
    verdict = "no clear difference"
    if low > 0 or high < 0:
        verdict = "the new one is better" if (mean > 0) == metric.higher_is_better else "the new one is worse"
    return f"{results}: {verdict}, {metric.format_change((mean, low, high))}"
