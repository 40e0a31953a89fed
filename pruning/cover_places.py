"""Describe the samples of a simulated run to the selections ``cover``, ``influence`` and ``grow``.

Legend: n samples of the data set, m training samples, k samples of a worker, N workers, F features, C classes.
"""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from decentralized.data.tasks.multilabel import UNKNOWN
from decentralized.data.tasks.task import Task
from decentralized.pruning.rules import balanced_removal, cover
from decentralized.pruning.rules.balanced_removal import Influences
from decentralized.pruning.rules.cover import Candidates
from decentralized.pruning.rules.growth import Pool, measure_errors
from decentralized.training.core.new_labels import view_labels
from decentralized.training.labels.pruning_doubts import load_doubts
from decentralized.training.labels.value_outliers import NORMAL
from decentralized.training.scoring.stage1 import Stage1
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar

TAIL = 3.0  # robust deviations from the median, from which a value is extreme


def place_useless_samples(stage1: Stage1, suspicion_n: np.ndarray) -> np.ndarray:
    """Return 1 for sound samples [n], more for wrong labels, 3 for samples without weight, and inf outside training."""
    shares_n = np.where(stage1.job.sample_weights_n.numpy() > 0, 1 + suspicion_n, 3.0)
    shares_n[stage1.run.worker_of_n.numpy() < 0] = np.inf
    return shares_n


def place_in_covers(
    stage1: Stage1, scores_n: np.ndarray, suspicion_n: np.ndarray, is_typical: bool = False
) -> np.ndarray:
    """Return the share [n] of its worker's samples from which on each one is kept."""
    job, task = stage1.job, stage1.job.dataset.task
    targets_n = task.encoded(job.dataset.targets_n)
    shares_n = place_useless_samples(stage1, suspicion_n)
    shards = [shard.numpy() for shard in job.shards]
    sound = [np.flatnonzero(shares_n[shard] == 1) for shard in shards]
    classes_n, quota_C, offsets_NC = group_samples(stage1, shares_n == 1)
    with bar(len(job.train_ids), "covering the data", "sample", stage1.config.quiet) as ticks:
        for k, (features_kF, outputs_kC) in enumerate(stage1.run.embed_shards()):
            if len(ids_k := shards[k][sound[k]]):
                embedded = features_kF[sound[k]], outputs_kC[sound[k]]
                samples = describe_samples(task, *embedded, targets_n[ids_k], classes_n[ids_k], scores_n[ids_k])
                if is_typical:
                    samples = samples._replace(weights_k=np.ones(len(ids_k)), evenness=1.0)
                shares_n[ids_k] = cover.place_in_cover(samples, quota_C, offsets_NC[k])
            ticks.update(len(shards[k]))
    return shares_n


def group_samples(stage1: Stage1, is_sound_n: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return the class [n] within which each sample is covered, and what :func:`reserve_places` gives these classes by
    their sound samples. Extreme regression targets form two more classes, which keep their shares."""
    job, task = stage1.job, stage1.job.dataset.task
    classes_n = task.strata(job.dataset.targets_n).numpy()
    tails = [classes_n.max() + 1, classes_n.max() + 2]
    if task.kind == "regression":
        values_nC = view_labels(task.encoded(job.dataset.targets_n), task.kind).numpy()
        side_n = find_tails(values_nC, stage1.run.worker_of_n.numpy() >= 0)
        classes_n = np.select([side_n < 0, side_n > 0], tails, classes_n)
    shards = [shard.numpy() for shard in job.shards]
    counts = [np.bincount(classes_n[ids[is_sound_n[ids]]], minlength=tails[-1] + 1) for ids in shards]
    quota_C, offsets_NC = cover.reserve_places(np.stack(counts))
    quota_C[tails] = 1
    return classes_n, quota_C, offsets_NC


def describe_pool(stage1: Stage1) -> Pool:
    """Return what a growth needs to know from stage 1 about the samples that it may add."""
    job, task = stage1.job, stage1.job.dataset.task
    doubts = load_doubts(stage1)
    is_rejected_n = (doubts.suspicion_n > 0) | (job.sample_weights_n.numpy() == 0)
    classes_n, quota_C, _ = group_samples(stage1, ~is_rejected_n)
    errors_n = np.zeros(len(classes_n))
    is_doubted_n = doubts.is_contradicted_n.copy()
    for shard, (_, outputs_kC) in zip(job.shards, stage1.run.embed_shards(), strict=True):
        ids_k = shard.numpy()
        errors_n[ids_k] = measure_errors(stage1, outputs_kC, shard)
        if task.one_class:
            is_doubted_n[ids_k] |= (outputs_kC.argmax(1) != job.dataset.targets_n[shard]).numpy()
        elif task.kind == "regression":
            is_doubted_n[ids_k] |= cover.delay_outliers(errors_n[ids_k]) > 0
    return Pool(classes_n, quota_C[classes_n] == 1, errors_n, is_doubted_n, is_rejected_n)


def find_tails(values_nC: np.ndarray, is_trained_n: np.ndarray) -> np.ndarray:
    """Return -1 or 1 for each sample [n] whose mean value lies far below or above those of training, or else 0."""
    mean_n = np.nanmean(values_nC, 1)
    distance_n = mean_n - np.median(mean_n[is_trained_n])
    limit = TAIL * NORMAL * np.median(np.abs(distance_n[is_trained_n]))
    return (distance_n > limit).astype(int) - (distance_n < -limit)


def describe_samples(
    task: Task, features_kF: Tensor, outputs_kC: Tensor, targets_k: Tensor, classes_k: np.ndarray, scores_k: np.ndarray
) -> Candidates:
    """Return what a cover knows of the samples of a worker. Findings and values are part of where a sample lies."""
    if not (features_kF.isfinite().all() and outputs_kC.isfinite().all()):
        raise UsageError("the outputs of a worker are not finite, so no cover is found: train with a smaller --lr.")
    errors_k = task.residuals(outputs_kC, targets_k).norm(dim=1).numpy()
    weights_k = cover.weigh_samples(scores_k, errors_k)
    if task.one_class:
        said = outputs_kC.softmax(1).numpy(), targets_k.numpy()
        delays_k = cover.delay_contradicted(*said)
        return Candidates(features_kF.numpy(), classes_k, weights_k, delays_k, cover.choose_evenness(*said))
    labels_kC = view_labels(targets_k, task.kind).float()
    if task.kind == "regression":
        labels_kC, delays_k = labels_kC.nan_to_num(), cover.delay_outliers(errors_k)
    else:  # no delays: a model errs on most samples of a rare finding
        labels_kC, delays_k = labels_kC.where(labels_kC != UNKNOWN, 0.5), np.zeros(len(errors_k))
    parts = [part / (float(part.var(0, correction=0).sum().sqrt()) or 1.0) for part in (features_kF, labels_kC)]
    return Candidates(torch.cat(parts, 1).numpy(), classes_k, weights_k, delays_k)


def measure_influences(stage1: Stage1) -> tuple[Influences, np.ndarray]:
    """Return the influence of each training sample on the averaged model, shard by shard, and which samples [m] that
    model misclassifies."""
    job, final_ND = stage1.job, stage1.run.final()
    features, outputs = [], []
    with bar(len(job.train_ids), "measuring influences", "sample", stage1.config.quiet) as ticks:
        for features_kF, outputs_kC in stage1.run.embed_shards(final_ND.mean(0).expand_as(final_ND)):
            features.append(balanced_removal.shorten_features(features_kF))
            outputs.append(outputs_kC)
            ticks.update(len(outputs_kC))
    features_mF, outputs_mC = torch.cat(features), torch.cat(outputs)
    if not (features_mF.isfinite().all() and outputs_mC.isfinite().all()):
        raise UsageError("the outputs of the model are not finite, so no samples are chosen: use a smaller --lr.")
    labels_m = job.dataset.targets_n[torch.cat(job.shards)]
    residuals_mC = job.dataset.task.residuals(outputs_mC, labels_m)
    influences = balanced_removal.whiten_gradients(features_mF, outputs_mC.softmax(1), residuals_mC)
    return influences, (outputs_mC.argmax(1) != labels_m).numpy()
