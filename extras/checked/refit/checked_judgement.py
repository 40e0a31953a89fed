"""Judge the training labels of a run by its checked validation samples (checked_correction.py).

Samples are in this order: training, validation, test. No checked label is doubted, and test labels decide nothing.

Legend: n training samples, k of them unchecked, v validation samples, m = n + v + test samples, S states, C classes.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import numpy as np
import torch
from scipy.special import softmax
from torch import Tensor

from decentralized.extras.checked.refit.checked_correction import apply_layer, correct_labels, find_unjudged, has_pairs
from decentralized.extras.checked.refit.checked_draw import find_strays, is_balanced_by_cheap_labels, weigh_checked
from decentralized.extras.checked.refit.further_evidence import limit_changes
from decentralized.extras.checked.refit.layer_inputs import NoLastLayer, read_features, read_layer
from decentralized.labels import model_outputs
from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.checked_samples import find_checked
from decentralized.labels.label_noise import TINY, Judgement
from decentralized.labels.memorization import remove_memorization
from decentralized.labels.sample_record import Rule, WrongCounts
from decentralized.training.core.prepared_job import Job

FEWEST_SCENES = 20  # without a checked frame, from which a regression is fitted to these alone


class Refitted(NamedTuple):
    """Hold the verdicts of a refit, the probabilities of the true classes, and its logits without each own label."""

    judgement: Judgement
    wrong_counts: WrongCounts | None
    true_mC: Tensor
    logits_mC: Tensor


def can_count_mistakes(job: Job) -> bool:
    """Return whether ten checked samples have a cheap label too, and no flag has changed training labels."""
    return has_pairs(list_cheap_labels(job))


def find_spared(job: Job) -> Tensor:
    """Return which training samples [n] keep their label, because the checked ones say nothing on their class."""
    labels = job.dataset.targets_n
    return find_unjudged(labels[job.train_ids], labels[job.val_ids], read_cheap_labels(job))


def weigh_validation(job: Job, labels_k: Tensor, logits_kC: Tensor, logits_vC: Tensor) -> Tensor | None:
    """Return weights [v] if the validation samples have other class shares than these training samples."""
    cheap_v = list_cheap_labels(job)
    checked_v = job.dataset.targets_n[job.val_ids]
    signs_kC, signs_vC = logits_kC.softmax(1), logits_vC.softmax(1)
    if (cheap_v >= 0).all():
        if is_balanced_by_cheap_labels(cheap_v, checked_v):
            return None  # such a draw does not change how likely a given cheap label is wrong
        signs_kC, signs_vC = (torch.nn.functional.one_hot(cheap, logits_kC.shape[1]) for cheap in (labels_k, cheap_v))
    return weigh_checked(labels_k, checked_v, signs_kC, signs_vC)


def list_strays(job: Job, features_mF: Tensor, places_k: Tensor) -> list[int]:
    """List those of these training images that resemble no checked one."""
    if not job.dataset.pictures or not len(places_k):
        return []
    features_vF = features_mF[len(job.train_ids) :][: len(job.val_ids)]
    strays = find_strays(features_mF[places_k].float(), features_vF.float(), list_fold_groups(job, job.val_ids))
    return places_k[strays].tolist()


def list_fold_groups(job: Job, ids: Tensor) -> Tensor:
    """Return the groups of some samples, for the folds of a refit. Without groups, each sample is its own."""
    groups = job.dataset.group_n
    return groups[ids] if groups is not None else ids


def judge_by_checked(
    run: CheckedRun,
    outputs_SmC: np.ndarray,
    labels_m: np.ndarray,
    is_trained_m: np.ndarray,
    judge_unchecked: Callable[[], Judgement] | None = None,
) -> tuple[Judgement, WrongCounts | None]:
    """Return the verdict on each label, and how many are wrong where the checked samples have both labels.

    ``judge_unchecked`` makes the check that trusts no label. With it, changes need further evidence where the checked
    samples lack cheap labels."""
    n, v = len(run.job.train_ids), len(run.job.val_ids)
    layer_CA, features_mF = read_last_layer(run, outputs_SmC[-1])
    fair_nC = forget_own_labels(outputs_SmC[:, : n + v], labels_m[: n + v], is_trained_m[: n + v])[:n]
    if model_outputs.find_scenes(run) is not None:
        run, left_out_mC, layer_CA = solve_without_checked_scenes(run)
        fair_nC = left_out_mC[:n].float()
    refitted = judge_by_refit(run, layer_CA, features_mF, fair_nC, labels_m, judge_unchecked)
    return refitted.judgement, refitted.wrong_counts


def solve_without_checked_scenes(run: CheckedRun) -> tuple[CheckedRun, Tensor, Tensor]:
    """Fit a ridge regression to the training images. Return the run whose folds keep scenes whole, the left-out outputs
    [m, C], and the layer [C, A].

    A checked image shows how the regression does on new scenes only if that has seen no other frame of it."""
    job, data = run.job, run.job.dataset
    n, v = len(job.train_ids), len(job.val_ids)
    is_fitted_m = np.arange(n + v + len(data.test_targets_m)) < n
    if (scenes := model_outputs.find_scenes(run)) is not None:
        is_apart_m = is_fitted_m & ~np.isin(scenes.group_m, scenes.group_m[n : n + v])
        if len(np.unique(scenes.group_m[is_apart_m])) >= FEWEST_SCENES:
            is_fitted_m = is_apart_m
        group_n = torch.zeros_like(data.targets_n)
        group_n[torch.cat([job.train_ids, job.val_ids])] = torch.from_numpy(scenes.group_m[: n + v])
        run = dataclasses.replace(run, job=dataclasses.replace(job, dataset=dataclasses.replace(data, group_n=group_n)))
    return run, *model_outputs.solve_leaving_out(job, trust_m=is_fitted_m, other_sums_S=run.other_sums_S)


def judge_by_refit(
    run: CheckedRun,
    layer_CA: Tensor,
    features_mF: Tensor,
    fair_nC: Tensor,
    labels_m: np.ndarray,
    judge_unchecked: Callable[[], Judgement] | None = None,
) -> Refitted:
    """Refit a last layer, and judge by it. ``fair_nC``: its logits if each sample were held out."""
    job = run.job
    n, v = len(job.train_ids), len(job.val_ids)
    labels = torch.from_numpy(labels_m)
    logits_mC = apply_layer(layer_CA, features_mF)
    cheap = torch.from_numpy(np.flatnonzero(~find_checked(job, job.train_ids)))
    cheap_v = list_cheap_labels(job)
    is_spared_k = find_spared(job)[cheap]
    judged = cheap[~is_spared_k]
    weights_v = weigh_validation(job, labels[judged], fair_nC[judged], logits_mC[n : n + v])
    correction = correct_labels(
        layer_CA,
        features_mF[cheap],
        labels[cheap],
        features_mF[n : n + v],
        labels[n : n + v],
        cheap_v,
        memorized_nC=(logits_mC[:n] - fair_nC)[cheap],
        seed=job.config.seed,
        is_spared_n=is_spared_k,
        groups=(list_fold_groups(job, job.train_ids[cheap]), list_fold_groups(job, job.val_ids)),
        weights_v=weights_v,
    )

    refitted_mC = apply_layer(correction.refit.layer_CA, features_mF)
    trained_kC = refitted_mC[cheap]
    refitted_mC[cheap] = correction.logits_nC
    refitted_mC[n : n + v] = correction.refit.held_out_vC
    true_mC = torch.nn.functional.one_hot(labels, logits_mC.shape[1]).double()
    true_mC[cheap] = correction.probabilities_nC.double()
    judgement = describe_probabilities(true_mC.numpy(), refitted_mC.double().softmax(1).numpy(), labels_m)
    rule = Rule.ESTIMATED_MISTAKES if correction.corrected_p is None else Rule.COUNTED_MISTAKES
    rule_m = np.full(len(labels_m), Rule.CHECKED)
    rule_m[cheap.numpy()] = np.where(is_spared_k.numpy(), Rule.SPARED, rule)
    # A network that has memorized a wrong label gives its image odd features too.
    strays = list_strays(job, features_mF, judged if run.is_of_judge else judged[~judgement.is_wrong_m[judged.numpy()]])
    judgement = dataclasses.replace(judgement, rule_m=rule_m, is_weighted=weights_v is not None, strays=strays)
    if correction.corrected_p is None:
        if judge_unchecked and len(cheap):
            judgement = limit_changes(
                run, judgement, judge_unchecked(), labels_m, cheap.numpy(), trained_kC, correction.logits_nC
            )
        return Refitted(judgement, None, true_mC, refitted_mC)
    checked_p, cheap_p = labels[n : n + v][cheap_v >= 0], cheap_v[cheap_v >= 0]
    before, after = (int((labels_p != checked_p).sum()) for labels_p in (cheap_p, correction.corrected_p))
    return Refitted(judgement, WrongCounts(len(checked_p), before, after), true_mC, refitted_mC)


def read_last_layer(run: CheckedRun, outputs_mC: np.ndarray) -> tuple[Tensor, Tensor]:
    """Return the last layer [C, A] of the run's model and its inputs [m, F]. Without one, take the outputs."""
    job = run.job
    models_RD = run.read_final_models()
    parts = model_outputs.list_parts(job, has_test=len(outputs_mC) > len(job.train_ids) + len(job.val_ids))
    try:
        return read_layer(job, models_RD), torch.cat([read_features(job, models_RD, *part) for part in parts])
    except NoLastLayer:
        C = outputs_mC.shape[1]
        return torch.eye(C, C + 1), torch.from_numpy(outputs_mC)


def forget_own_labels(outputs_SmC: np.ndarray, labels_m: np.ndarray, is_trained_m: np.ndarray) -> Tensor:
    """Return the final outputs [m, C] as they would be if each sample were held out."""
    is_label_mC = labels_m[:, None] == np.arange(outputs_SmC.shape[2])
    centred_SmC = outputs_SmC - outputs_SmC.mean(2, keepdims=True)
    return torch.from_numpy(remove_memorization(centred_SmC, is_label_mC, is_trained_m, partial(softmax, axis=1))[-1])


def list_cheap_labels(job: Job) -> Tensor:
    """Return the cheap labels [v] that show how the training labels err: none once these have been changed."""
    return torch.full_like(job.val_ids, -1) if has_changed_labels(job) else read_cheap_labels(job)


def has_changed_labels(job: Job) -> bool:
    """Return whether the training labels are no longer the cheap ones."""
    return bool(job.config.corrections or job.config.new_labels or job.corruption.get("flipped"))


def read_cheap_labels(job: Job) -> Tensor:
    """Return the cheap label [v] of each validation sample, or -1."""
    data = job.dataset
    cheap_labels = data.checks.cheap_labels if data.checks else {}
    numbers = {name: c for c, name in enumerate(data.task.names)}
    names = [cheap_labels.get(data.sources[i]) for i in job.val_ids.tolist()]
    return torch.tensor([-1 if name is None else numbers.get(name, -1) for name in names])


def describe_probabilities(true_mC: np.ndarray, predicted_mC: np.ndarray, labels_m: np.ndarray) -> Judgement:
    """Return the verdict that gives each sample its likeliest class. ``predicted_mC``: by the model alone."""
    own = np.arange(len(labels_m)), labels_m
    others_mC = true_mC.copy()
    others_mC[own] = 0
    wrong_m = others_mC.sum(1)
    is_wrong_m = others_mC.max(1) > true_mC[own]
    return Judgement(
        suspicion_m=np.log(wrong_m + TINY) - np.log(true_mC[own] + TINY),
        is_wrong_m=is_wrong_m,
        suggested_m=np.where(is_wrong_m, others_mC.argmax(1), labels_m),
        probability_m=predicted_mC[own],
        expected_m=wrong_m,
        is_unsure=False,
        is_contradicted_m=(predicted_mC.argmax(1) != labels_m) & (wrong_m > 0),
        other_share_m=others_mC.max(1) / (wrong_m + TINY),
    )
