"""Compute a real owner's results from its own samples after the training: its baseline, the check of its labels, and
the file of its scores.

Legend: n samples of the owner, m its test samples, D floats of a row, S sums of a ridge regression.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor

from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.earlier_corrections import tabulate_for_review
from decentralized.labels.label_check import judge_labels, make_check
from decentralized.labels.label_listing import list_caveats
from decentralized.labels.label_noise import OtherOwners
from decentralized.labels.label_results import write_results
from decentralized.labels.returned.given_back import write_user_files
from decentralized.peers.exchange.pools import Pool
from decentralized.peers.learning.own_rounds import count_rounds
from decentralized.peers.learning.team_job import TeamJob, make_baseline_job
from decentralized.peers.learning.team_ridge import add_sums, sum_shard
from decentralized.scoring.score_cache import write_sample_scores
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_predictions
from decentralized.storage.score_files import describe_weights
from decentralized.training.measuring.final_result import measure_lead
from decentralized.training.storage.kept_models import read_model
from decentralized.training.train_alone import guard_baseline
from decentralized.training.trainer import Trainer, train
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.statistics import FEWEST_TO_COMPARE
from decentralized.workers.evaluation import predictions


def train_alone(job: TeamJob, run: RunFolder, model_1D: Tensor) -> dict[str, Any]:
    """Train on the own samples alone, in an ordinary run. Return its first metric, and the lead of the team's model
    over it with a paired 95 % interval."""
    if not job.config.quiet:
        say("training alone, for comparison")
    summary = None
    with guard_baseline("this owner alone"):
        summary = train(make_baseline_job(job), run.alone.path)
    if summary is None:
        return {}

    task = job.dataset.task
    targets_m = job.dataset.test_targets_m.numpy()
    comparison = {"alone": summary[f"test_{task.metric.name}"], "alone_auroc": summary.get("test_auroc")}
    if len(targets_m) >= FEWEST_TO_COMPARE:
        _, alone_m = read_predictions(run.alone)
        together_m = predictions(job.engine, model_1D, job.test_samples, torch.arange(len(targets_m)))[0]
        comparison["lead"] = list(measure_lead(task, together_m.cpu().numpy(), alone_m, targets_m))
    return comparison


def digest_model(stage: RunFolder) -> str:
    """Return the beginning of the SHA-256 of a model file, for owners to compare."""
    with open(stage.model_path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:16]


def check_own_labels(trainer: Trainer, model_1D: Tensor, pool: Pool) -> None:
    """Judge the own labels by the owner's models during the run and the team's model at its end; in a ridge regression
    by the sums of all owners. Say why where that is not possible."""
    job = trainer.job
    assert isinstance(job, TeamJob)
    others = None
    if job.dataset.task.one_class:
        others = count_recognized_elsewhere(job, model_1D, pool)
    other_sums_S = None if trainer.protocol.has_steps else add_sums(job, pool) - sum_shard(job, job.train_ids)
    write_label_check(prepare_own_check(trainer, model_1D, pool, others, other_sums_S), has_review=True)


def prepare_own_check(
    trainer: Trainer, model_1D: Tensor, pool: Pool, others: OtherOwners | None, other_sums_S: Tensor | None = None
) -> CheckedRun:
    """Return what :func:`make_check` needs of an owner's finished training."""
    job = trainer.job
    kept_models = [read_model(job, trainer.run_dir, done) for done in trainer.model_rounds]
    models = [kept_1D for kept_1D in kept_models if kept_1D is not None] + [model_1D]
    return CheckedRun(
        job=job,
        folder=trainer.run_dir.parent,
        shards=trainer.participants.list_shards(job),
        moments=len(models),
        read_models=lambda: models,
        other_sums_S=other_sums_S,
        owner=pool.name_owners(pool.here),
        others=others,
    )


def write_label_check(run: CheckedRun, has_review: bool) -> None:
    """Judge the labels and write the results, or say why that is not possible."""
    try:
        check = make_check(run, judge_labels)
    except UsageError as error:
        say(f"the labels are not checked: {error}")
        return
    for line in list_caveats(check):
        say(line)
    write_results(check, tabulate_for_review(check), run.job.config.plots, has_review)
    if has_review and run.job.dataset.task.one_class:
        write_user_files(check)


def count_recognized_elsewhere(job: TeamJob, model_1D: Tensor, pool: Pool) -> OtherOwners:
    """Return how well the model recognizes each class in the other owners' held-out samples, by one masked sum."""
    data = job.dataset
    test_ids = torch.arange(len(data.test_targets_m))
    parts = (job.samples, job.val_ids), (job.test_samples, test_ids)
    predicted_k = torch.cat([predictions(job.engine, model_1D, samples, ids)[0].cpu() for samples, ids in parts])
    labels_k = torch.cat([data.targets_n[job.val_ids], data.test_targets_m])
    return pool_recognized(labels_k, predicted_k, data.task.num_outputs, pool)


def pool_recognized(labels_k: Tensor, predicted_k: Tensor, classes: int, pool: Pool) -> OtherOwners:
    """Add the counts of these labels and of their right predictions to a masked sum, and return the others' part."""
    counted = labels_k, labels_k[predicted_k == labels_k]
    own_2C = torch.stack([labels.bincount(minlength=classes) for labels in counted]).numpy()
    others_2C = pool.count([own_2C.ravel()]).reshape(own_2C.shape) - own_2C
    return OtherOwners(samples_C=others_2C[0], recognized_C=others_2C[1])


def write_own_scores(job: TeamJob, run: RunFolder, scores_n: Tensor, without: Sequence[str]) -> None:
    """Write the scores of the training samples. ``without``: owners whose part of the recursion is missing."""
    [share] = job.shares
    worker_n = torch.full((len(scores_n),), -1)
    worker_n[share.train_ids] = share.owner
    settings = {
        "method": "cascade",
        "options": {"target": "nodes", "objective": job.objective},
        "run": job.identity["digest"],
        "rounds": count_rounds(job),
        "without": list(without),
        **describe_weights(vars(job.config), "cascade"),
    }
    write_sample_scores(run.locate_scores("cascade"), run.path, job.dataset, worker_n, scores_n, settings)
