"""What a finished run leaves: its model, its predictions, its summary.

Legend: D floats a row, C outputs, m test samples.
"""

from __future__ import annotations

import itertools
import warnings
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import numpy as np
from torch import Tensor

from decentralized.data.tasks.task import Task
from decentralized.networks import save_model
from decentralized.networks.frozen_parts import list_shared_tensors
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_confusion, write_json, write_predictions
from decentralized.storage.run_result import Interval
from decentralized.storage.sentences import (
    describe_constant_answer,
    describe_left_out_models,
    describe_model_difference,
)
from decentralized.training.core.attack_advice import advise_against_attack
from decentralized.training.core.meaning import Meaning
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.finetune import finetune
from decentralized.training.measuring.guessing import is_guessing
from decentralized.training.measuring.model_check import check_model_file
from decentralized.training.measuring.owner_figures import Answers, compute_answers, measure_owners
from decentralized.training.measuring.run_end import RunEnd
from decentralized.training.setup.privacy import spent, steps_made
from decentralized.utils.errors import ConstantAnswerWarning
from decentralized.utils.process.progress import say_once
from decentralized.utils.statistics import paired_interval
from decentralized.workers.engines.row_layout import constants_of
from decentralized.workers.worker_vision import Fleet

RESAMPLES = 100  # of the test samples
PAIRED_RESAMPLES = 200  # for differences of metrics that are not means over samples


def interval(task: Task, predicted_m: np.ndarray, targets_m: np.ndarray) -> list[float]:
    """The ends of the 95 % interval of the first metric over the test samples (bootstrap, normal), for metrics that are
    no means over samples."""
    draws = np.random.default_rng(0).integers(len(targets_m), size=(RESAMPLES, len(targets_m)))
    half = 1.96 * float(np.std([task.score(predicted_m[i], targets_m[i]) for i in draws], ddof=1))
    middle = task.score(predicted_m, targets_m)
    return [middle - half, middle + half]


def measure_lead(task: Task, a_m: np.ndarray, b_m: np.ndarray, targets_m: np.ndarray) -> Interval:
    """Return the first metric of the predictions a minus that of b, with a paired interval over the test samples."""
    hits_m, other_hits_m = task.hits(a_m, targets_m), task.hits(b_m, targets_m)
    if hits_m is not None and other_hits_m is not None:
        return paired_interval(hits_m, other_hits_m)
    draws = np.random.default_rng(0).integers(len(targets_m), size=(PAIRED_RESAMPLES, len(targets_m)))
    changes = [task.score(a_m[i], targets_m[i]) - task.score(b_m[i], targets_m[i]) for i in draws]
    mean, half = task.score(a_m, targets_m) - task.score(b_m, targets_m), 1.96 * float(np.std(changes, ddof=1))
    return mean, mean - half, mean + half


def find_constant_answer(job: Job, predicted_m: np.ndarray) -> str | None:
    """Return the answer of a model that gives the same one for all test samples, although their targets differ."""
    task, targets_m = job.dataset.task, job.dataset.test_targets_m
    if task.per_position or len(task.strata(targets_m).unique()) < 2:
        return None
    if not np.allclose(predicted_m, predicted_m[0], rtol=1e-6, atol=0):
        return None
    if task.one_class:
        return task.names[int(predicted_m[0])]
    return ", ".join(f"{value:.4g}" for value in np.ravel(predicted_m[0]))


def figures_of(task: Task, predicted_m: np.ndarray, targets_m: np.ndarray) -> dict[str, Any]:
    """What summary.json says of these predictions besides the task's metrics."""
    found = task.by_output(predicted_m, targets_m) | task.beside(predicted_m, targets_m)
    return {f"test_{name}": value for name, value in found.items()}


def measure_answers(task: Task, answers: Answers, targets_m: np.ndarray) -> dict[str, Any]:
    """Return the same, and the AUROC where the samples are of both of two classes."""
    area = answers.measure_auroc(targets_m)
    return figures_of(task, answers.predicted_m, targets_m) | ({"test_auroc": area} if np.isfinite(area) else {})


def figures_of_workers(job: Job, fleet: Fleet) -> dict[str, Any]:
    """The same as means over the workers' own models, and of each owner by the model of its worker."""
    targets_m, answers_N = job.dataset.test_targets_m.numpy(), compute_answers(job, fleet)
    counted = itertools.compress(answers_N, fleet.counted().tolist())
    means = mean_of([measure_answers(job.dataset.task, answers, targets_m) for answers in counted])
    return means | measure_owners(job, answers_N, None)


def mean_of(found: list[dict[str, Any]]) -> dict[str, Any]:
    """Means of figures, each by its name, or by the names of its output and its own."""
    return {
        name: mean_of([one[name] for one in found]) if isinstance(value, dict) else
        float(np.mean([one[name] for one in found])) for name, value in found[0].items()
        if all(name in one for one in found)
    }  # fmt: skip


def save_result(
    job: Job, fleet: Fleet, end: RunEnd, run_dir: Path, is_lead: bool = True,
    fit_personal: Callable[[Tensor], None] | None = None,
) -> dict[str, Any]:  # fmt: skip
    """Return the summary of a run's end. The leading process writes it, with model.safetensors, predictions.npz and,
    where there are classes, confusion.npz. Where results are means over the workers' own models, no predictions are
    written. ``fit_personal``: makes the personal models from the run's model."""
    summary = end.summarize(job)
    model_1D = end.models.model_1D
    is_one_model = not end.models.is_mean_of_workers
    if job.config.finetune:
        summary["finetune"] = finetune(job, model_1D if is_one_model else fleet.rows_RD)
    if not is_one_model:
        summary |= figures_of_workers(job, fleet)
    if fleet.privacy is not None:
        summary["privacy"] = spent(job, steps_made(job, end.rounds_trained))
    if fleet.isolated:
        summary["isolated"] = sorted(fleet.isolated)
    if job.byzantine is not None:
        summary["byzantine"] = {"workers": list(job.byzantine.workers), "attack": job.byzantine.attack}
    if remedy := advise_against_attack(job):
        summary["attack_remedy"] = remedy
    if not is_lead:
        return summary
    data, task = job.dataset, job.dataset.task
    targets_m = data.test_targets_m.numpy()
    [answers] = compute_answers(job, fleet, model_1D, end.test.outputs_1mC)
    predicted_m = answers.predicted_m
    if is_one_model:
        write_predictions(run_dir, targets_m, predicted_m)
        summary |= measure_answers(task, answers, targets_m) | measure_owners(job, [answers] * len(job.shards), answers)
        if task.hits(predicted_m, targets_m) is None:  # an accuracy's follows from its figure
            summary[f"test_{task.metric.name}_interval"] = interval(task, predicted_m, targets_m)
        counts_CC = task.confusion(predicted_m, targets_m)
        if counts_CC is not None:
            write_confusion(run_dir, counts_CC, task.names)
    if (answer := find_constant_answer(job, predicted_m)) is not None:
        summary["constant_answer"] = answer
    if (commonest := task.commonest(targets_m)) is not None:
        summary["commonest"] = commonest
    if is_one_model and is_guessing(data, summary):
        summary["is_guessing"] = True
    stage = RunFolder(run_dir)
    if not data.pictures and (job.config.all_simple_models or not stage.is_stage2):  # a pruning shows stage 1's
        from decentralized.extras.simple_models.simple_comparison import compare_within_budget

        summary |= compare_within_budget(job, stage, end.epochs, predicted_m if is_one_model else None)
    if "simple_models_left_out" in summary and not stage.is_alone:
        say_once(describe_left_out_models(summary))
    write_model(job, fleet, model_1D, RunFolder(run_dir).model_path)
    if (difference := check_model_file(job, model_1D, RunFolder(run_dir).model_path)) is not None:
        summary["model_difference"] = difference
    if fit_personal:
        fit_personal(model_1D)
    write_json(RunFolder(run_dir).summary_path, summary)
    if answer is not None:
        warnings.warn(describe_constant_answer(summary, job.config.to_json()), ConstantAnswerWarning, stacklevel=2)
    if difference is not None:
        warnings.warn(describe_model_difference(summary), stacklevel=2)
    return summary


def write_model(job: Job, fleet: Fleet, model_1D: Tensor, path: Path, notes: Mapping[str, Any] | None = None) -> None:
    """Write the model of a run, with all that turns raw inputs into its answers. ``notes``: further metadata."""
    data, samples = job.dataset, job.samples if job.frozen is None else job.frozen.samples
    reading = {**data.reading, **({"size": data.inputs_n.shape[-1]} if job.config.image_size else {})}
    metadata = Meaning(samples.shape, samples.mean_C, samples.std_C, data.task, reading, job.blueprint).record()
    state = fleet.layout.state_dict(model_1D[0]) | constants_of(job.model, duplicates=False)
    frozen = set(list_shared_tensors(job.model, duplicates=False))
    if frozen:
        metadata["shares_frozen"] = True
    if job.frozen is not None:  # to read the workers' own models from their rows
        metadata["features"] = {"mean": job.frozen.mean_F.tolist(), "std": job.frozen.std_F.tolist()}
        state = job.frozen.join(state)
        frozen = state.keys() & job.frozen.body.state_dict().keys()
    save_model(state, path, {**metadata, **(notes or {})}, frozen)
