"""``--check_with`` between owners: each judges its own labels by the ridge regression of all owners' training images.

An owner computes its own features. One masked sum gives it the others' sums of that regression. All further steps are
those of a simulation (extras/judge/pretrained_judge.py), on its own images alone.

The difference of two sums can reveal single samples. So a run sends one for each judge, and later prunings read it
from the journal.

Legend: m own samples (training, validation, test), n of them for training, F features, G = F + 1, C classes, S sums.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import torch
from torch import Tensor
from torch.nn.functional import one_hot

from decentralized.extras.judge.judge_features import compute_features
from decentralized.extras.judge.pretrained_judge import check_with_features, replace_inputs
from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.label_noise import OtherOwners
from decentralized.labels.related_samples import merge_frames
from decentralized.labels.sample_record import SampleRecord
from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.pools import LinkedPool, TeamRefusal
from decentralized.peers.learning.exposed_samples import find_exposure
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.pruning.pruning_request import Judge, check_judges_work
from decentralized.training.core.frozen_features import CONSTANT
from decentralized.training.protocols.ridge import Sums, solve_ridge, standardize_sums
from decentralized.utils.errors import UsageError

READY, SUMS = 1, 2  # steps after the request, in its phase of the journal


@dataclass(frozen=True)
class Readiness:
    """Say whether an owner has computed its features."""

    has_features: bool


def compute_own_sums(run: CheckedRun, judge: Judge, pool: LinkedPool, phase: int) -> tuple[Tensor, Sums]:
    """Return the own features [m, F] and their sums, once all owners have theirs. Raise TeamRefusal if one has not."""
    failure = ""
    try:
        features_mF = compute_features(run.job, judge.name)
        sums = sum_training_images(run, features_mF)
        TENSORS.encode(sums.flatten().numpy(), len(pool.names))  # which refuses what cannot be masked
    except UsageError as error:
        failure = str(error)
    pool.enter(phase, READY)
    readiness = pool.share_first(Readiness(has_features=not failure))
    check_judges_work([k for k, owner in readiness.items() if not owner.has_features], failure, pool)
    if failure:  # before a restart, this owner has told the others that it is ready
        raise UsageError(failure)
    return features_mF, sums


def sum_training_images(run: CheckedRun, features_mF: Tensor) -> Sums:
    """Return the sums of the own training images. The frames of a scene count like one image."""
    job = replace_inputs(run, features_mF).job
    task, n = job.dataset.task, len(job.train_ids)
    labels_n = job.dataset.targets_n[job.train_ids]
    merged_mF, weight_m = merge_frames(job, (torch.arange(len(features_mF)) < n).double())
    targets_nC = one_hot(labels_n, task.num_outputs).double()
    return Sums.of_samples(merged_mF[:n], targets_nC, weight_m[:n] * task.weights(labels_n).cpu())


def check_sums_hide_images(run: CheckedRun, features_mF: Tensor, pool: LinkedPool) -> None:
    """Raise TeamRefusal where these sums would reveal an image. The frames of a scene with one label are one row."""
    assert isinstance(run.job, TeamJob)
    n = len(run.job.train_ids)
    _, weight_m = merge_frames(replace_inputs(run, features_mF).job, (torch.arange(len(features_mF)) < n).double())
    if exposure := find_exposure(run.job, weight_m[:n].numpy(), features_mF.shape[1], "scenes", pool):
        raise TeamRefusal(
            f"the sums of the judge were not sent: {exposure}. Remove --check_with, or train a new run on more images."
        )


def judge_own_labels(run: CheckedRun, name: str, features_mF: Tensor, own: Sums, total: Sums) -> SampleRecord:
    """Return the verdicts on the own labels, from the features and from the sums of the unscaled ones."""
    moments, _ = standardize_sums(total, 1)
    factor_F = torch.where(moments.std_F < CONSTANT, 0.0, 1 / moments.std_F)  # masked sums round constants to noise
    others = Sums.from_vector(total.flatten() - own.flatten(), *total.products_GC.shape)
    others = scale_sums(others, moments.mean_F, factor_F)
    scaled_mF = ((features_mF - moments.mean_F) * factor_F).float()
    run = replace(run, other_sums_S=others.flatten(), others=estimate_recognition(others))
    return check_with_features(run, name, scaled_mF)


def scale_sums(sums: Sums, mean_F: Tensor, factor_F: Tensor) -> Sums:
    """Return the sums that the features would have given after (x - mean) * factor."""
    change_GG = torch.diag(torch.cat([factor_F, torch.ones(1)]))
    change_GG[-1, :-1] = -mean_F * factor_F
    return Sums(change_GG.T @ sums.gram_GG @ change_GG, change_GG.T @ sums.products_GC, sums.squares_C)


def estimate_recognition(others: Sums) -> OtherOwners:
    """Return how well the judge knows each class at the other owners, without a further message.

    The others' regression tells how its held-out output for a class correlates with that label. A classifier with this
    correlation r recognizes the share p + (1 - p) r of a class whose frequency is p."""
    _, of_labels = standardize_sums(others, 1)
    explained_C = (1 - solve_ridge(others, 1).error_C / of_labels.variance_C).nan_to_num(neginf=0).clamp(0, 1)
    samples_C = others.products_GC[-1].round(decimals=6).clamp(min=0)
    recognized_C = samples_C * (of_labels.mean_C + (1 - of_labels.mean_C) * explained_C.sqrt())
    return OtherOwners(samples_C.numpy(), recognized_C.numpy())
