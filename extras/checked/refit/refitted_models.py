"""``--wrong_labels relabel`` with checked labels: refit the last layer of both stages on the checked samples.

    results/<run_name>/refit_stage1/            stage 1, refitted
    results/<run_name>/refit_stage2_relabel/    stage 2 on the corrected labels, refitted: the model to use

A stage's model equals its checkpoint, so these lie beside the stages. Each has its model and its own test results, and
the configuration and the curves of its stage.

Legend: D floats a row, C classes, A inputs of the last layer, m test samples, s stand-ins, k fitted samples.
"""

from __future__ import annotations

import operator
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from decentralized.extras.checked.refit.checked_correction import draw_stand_ins, refit_last_layer
from decentralized.extras.checked.refit.checked_judgement import find_spared, list_fold_groups
from decentralized.extras.checked.refit.layer_inputs import NoLastLayer, read_features, read_layer, replace_layer
from decentralized.labels.checked_run import prepare_check
from decentralized.pruning.stage2.losing_groups import list_missed_classes
from decentralized.pruning.stage2.sample_results import compare_losses, measure_test_losses, open_trainings
from decentralized.pruning.stage2.stage_comparison import read_sound_predictions, write_comparison
from decentralized.scoring.stage1 import FinishedRun
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import describe_verdict, find_unpruned
from decentralized.storage.run_files import read_json, write_atomically, write_confusion, write_json, write_predictions
from decentralized.storage.run_result import Metric
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.final_result import figures_of, measure_lead, write_model
from decentralized.utils.process.progress import say
from decentralized.workers.evaluation import compute_outputs

# What the summary of a refitted model takes from that of its stage. All else there describes other models.
OF_TRAINING = (
    "metric", "test_samples", "has_consensus", "consensus_distance", "epochs", "rounds", "rounds_trained",
    "stopped_early", "samples_per_second", "seconds", "virtual_seconds", "messages", "bytes", "commonest",
)  # fmt: skip


class Tested(NamedTuple):
    """Hold a model, its predictions and losses for the test samples, and its results on them."""

    model_1D: Tensor
    predicted_m: np.ndarray
    losses_m: np.ndarray
    results: dict[str, Any]


def add_refits(stage1: FinishedRun, comparison: dict[str, Any]) -> dict[str, Any]:
    """Store both refitted models. Write and return the comparison with them, and with the checked samples alone."""
    stages = [stage for stage in ("stage2", find_unpruned(comparison)) if stage in comparison]
    trainings = [(comparison[stage], stage1.folder / comparison["runs"][stage][0]) for stage in stages]
    stage2, *unpruned = open_trainings(stage1, *trainings)
    try:
        tested = {
            "alone": refit_model(stage1, is_alone=True),
            "stage1": refit_model(stage1),
            "stage2": refit_model(stage2),
        }
    except NoLastLayer as error:
        say(f"no model is refitted on the trusted samples, because {error}")
        return comparison

    task = stage1.job.dataset.task
    targets_m, first_m = read_sound_predictions(task, stage1.run_dir)
    final_m = tested["stage2"].predicted_m
    refits = {}
    for name, model in tested.items():
        other_m = first_m if name == "stage2" else model.predicted_m
        refits[name] = {key: model.results[key] for key in ("test_accuracy", "test_loss")}
        refits[name]["lead"] = measure_lead(task, final_m, other_m, targets_m)
    refits["stage1"]["folder"] = store_refit(stage1, tested["stage1"]).name
    refits["stage2"]["folder"] = store_refit(stage2, tested["stage2"]).name
    comparison = comparison | {"refits": refits, "missed_classes": list_missed_classes(tested["stage2"].results)}
    if unpruned:
        comparison |= compare_losses(measure_test_losses(unpruned[0]), tested["stage2"].losses_m)
    comparison["verdict"] = describe_verdict(comparison, Metric.of(stage1.summary))
    write_comparison(stage1.folder, stage2.run_dir, comparison)
    return comparison


def refit_model(run: FinishedRun, is_alone: bool = False) -> Tested:
    """Refit the last layer of a run's model, and test it. ``is_alone``: forget what that layer has learned."""
    job = run.job
    model_1D = prepare_check(run).read_final_models()
    layer_CA = read_layer(job, model_1D)
    labels = job.dataset.targets_n
    v = len(job.val_ids)
    is_spared = find_spared(job) & (not is_alone)
    places_s, weights_s = draw_stand_ins(labels[job.train_ids], is_spared, v, job.config.seed)
    ids_k = torch.cat([job.val_ids, job.train_ids[places_s]])
    features_kF = read_features(job, model_1D, job.samples, ids_k)
    weights_k = job.samples.task.weights(job.samples.targets_n).cpu()[ids_k] * torch.cat([torch.ones(v), weights_s])
    start_CA = torch.zeros_like(layer_CA) if is_alone else layer_CA
    group_k = list_fold_groups(job, ids_k)
    refit = refit_last_layer(start_CA, features_kF, labels[ids_k], weights_k, job.config.seed, group_k)
    return measure_model(job, replace_layer(job, model_1D, refit.layer_CA))


def measure_model(job: Job, model_1D: Tensor) -> Tested:
    """Return a model with its results on the test samples."""
    task = job.dataset.task
    samples = job.test_samples
    targets_m = job.dataset.test_targets_m.numpy()
    outputs_1mC = compute_outputs(job.engine, model_1D, samples, torch.arange(len(targets_m)))
    predicted_m = outputs_1mC[0].argmax(1).cpu().numpy()
    losses_m = samples.task.losses(outputs_1mC, samples.targets_n[None])[0]
    results = {"test_accuracy": task.score(predicted_m, targets_m), "test_loss": float(losses_m.mean())}
    return Tested(model_1D, predicted_m, losses_m.cpu().numpy(), results | figures_of(task, predicted_m, targets_m))


def store_refit(run: FinishedRun, refit: Tested) -> Path:
    """Write a refitted model beside its stage, and return its folder."""
    job = run.job
    stage = RunFolder(run.run_dir)
    folder = RunFolder(run.folder).locate_refit(run.run_dir.name)
    task, targets_m = job.dataset.task, job.dataset.test_targets_m.numpy()
    folder.path.mkdir(exist_ok=True)
    write_model(job, job.make_fleet(), refit.model_1D, folder.model_path)
    write_predictions(folder.path, targets_m, refit.predicted_m)
    if (counts_CC := task.confusion(refit.predicted_m, targets_m)) is not None:
        write_confusion(folder.path, counts_CC, task.names)
    for path in filter(Path.is_file, (stage.metrics_path, stage.places_path)):
        write_atomically(folder.path / path.name, operator.methodcaller("write", path.read_bytes()))
    write_json(folder.config_path, read_json(stage.config_path) | {"refit_of": stage.path.name})
    summary = {key: run.summary[key] for key in OF_TRAINING if key in run.summary}
    write_json(folder.summary_path, refit.results | summary)
    return folder.path
