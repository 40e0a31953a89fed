"""Judge the labels of a run by a frozen pretrained network (``--check_with``), instead of by its own model.

A ridge regression on that network's features predicts each label from all other samples. The usual rules then decide.
With checked labels, three things differ (docs/measurements/labels-results.md):

1. No further evidence is needed, because this judge has memorized nothing.
2. A label is wrong if that is likelier than not. Among many classes, no single other one need be likelier than it.
3. People confuse what looks alike, so the estimated number of mistakes is too low. The checked samples correct it.

Legend: m samples (training, validation, test), n training samples, k of them, v validation samples, C classes,
K of them, F features, A = F + 1 with a bias.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import numpy as np
import torch
from scipy.optimize import brentq
from scipy.special import expit
from scipy.stats import binom, rankdata
from torch import Tensor

from decentralized.data.core.batches import FeatureSamples
from decentralized.extras.checked.refit.checked_judgement import Refitted, judge_by_refit, solve_without_checked_scenes
from decentralized.extras.judge.judge_features import compute_features
from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.checked_samples import can_refit
from decentralized.labels.label_check import (
    check_task,
    judge_labels,
    judge_together,
    list_samples,
    make_check,
    measure_margins,
)
from decentralized.labels.label_noise import Judgement
from decentralized.labels.model_outputs import solve_leaving_out
from decentralized.labels.related_samples import count_seen_tests, load_related
from decentralized.labels.sample_record import TEST, VAL, JudgeResult, Rule, SampleRecord
from decentralized.storage.stopwatch import CHOOSING, count_time
from decentralized.training.core.frozen_features import CONSTANT
from decentralized.workers.evaluation import compute_outputs

MOST_RAISE = 1.25  # of the estimated number of mistakes, so that noise in the checked samples cannot invent any
MOST_SHIFT = 1.0  # of the log odds of each label
CHANCE = 0.05  # below it, the judge is clearly worse or better than a model
CLEAR_SCORE = 3.0  # standard deviations above chance
USEFUL_LEAD = 0.05  # of the AUROC over chance
USEFUL_RECOGNITION = 0.15  # the lead over chance at the other owners of a team


@count_time(CHOOSING)
def check_with_network(run: CheckedRun, name: str) -> SampleRecord:
    """Return the record of a run with the verdicts of this network, and with its own results."""
    job = run.job
    check_task(job.dataset.task)
    n = len(job.train_ids)
    features_mF = compute_features(job, name)
    features_mF = (features_mF - features_mF[:n].mean(0)) / features_mF[:n].std(0).clamp(min=CONSTANT)
    return make_check(run, partial(check_with_features, name=name, features_mF=features_mF))


def check_with_features(run: CheckedRun, name: str, features_mF: Tensor) -> SampleRecord:
    """Return the same from that network's standardized features. A real owner's run has the sums of the others."""
    job = run.job
    n = len(job.train_ids)
    judge = replace_inputs(run, features_mF)
    unjudged = list_samples(judge, has_test=True)

    if can_refit(judge.job):
        judge, left_out_mC, layer_CA = solve_without_checked_scenes(judge)
        refitted = judge_by_refit(judge, layer_CA, features_mF, left_out_mC[:n].float(), unjudged.labels_m)
        logits_mC = refitted.logits_mC
        record = replace(
            unjudged,
            judgement=revise_verdicts(refitted, unjudged),
            margin_m=measure_margins(logits_mC.numpy(), unjudged.labels_m),
            wrong_counts=refitted.wrong_counts,
        )
        if run.others is not None:
            record = replace(record, judgement=judge_spared_labels(judge, record.judgement))
        is_seeing = beats_chance(unjudged, logits_mC, unjudged.part_m == VAL)
    else:
        record = judge_labels(judge)
        solve = partial(solve_leaving_out, judge.job, other_sums_S=run.other_sums_S)
        left_out_mC, _ = solve(trust_m=record.is_train_m)
        logits_mC, _ = solve(trust_m=record.is_train_m & ~record.judgement.is_wrong_m)
        is_seeing = False

    # To a judge that sees nothing, every label is more likely wrong than right.
    is_seeing |= run.others is not None and run.others.lead >= USEFUL_RECOGNITION  # an owner may have a single class
    is_blind = not (is_seeing or beats_chance(unjudged, left_out_mC, unjudged.part_m != TEST))
    if is_blind:
        record = replace(unjudged, judgement=withhold_verdicts(record), margin_m=record.margin_m)
    record = replace(record, run=run, has_check=True, seen_tests=count_seen_tests(judge.job))
    result = measure_judge(record, name, logits_mC.argmax(1).numpy())
    return replace(record, judge=result._replace(is_blind=is_blind))


def replace_inputs(run: CheckedRun, features_mF: Tensor) -> CheckedRun:
    """Return the run with features for its images."""
    job, data = run.job, run.job.dataset
    ids = torch.cat([job.train_ids, job.val_ids])
    by_id = features_mF.new_zeros(len(data.targets_n), features_mF.shape[1])
    by_id[ids] = features_mF[: len(ids)]
    samples, test_samples = (
        FeatureSamples(features, labels, torch.zeros(1), torch.ones(1), task=data.task)
        for features, labels in ((by_id, data.targets_n), (features_mF[len(ids) :], data.test_targets_m))
    )
    job = replace(job, samples=samples, test_samples=test_samples, _kept={})
    return replace(run, job=job, is_of_judge=True, is_brief=False)


def revise_verdicts(refitted: Refitted, record: SampleRecord) -> Judgement:
    """Return the verdicts of a refit with the points 2 and 3 above."""
    judgement = refitted.judgement
    is_estimated_m = np.asarray(judgement.rule_m) == Rule.ESTIMATED_MISTAKES
    odds_m = judgement.suspicion_m.copy()
    if is_estimated_m.any() and not judgement.is_weighted:
        # Right labels are about as probable as checked ones. What the mean lacks must come from wrong labels.
        probability_m = judgement.probability_m
        least_rate = 1 - probability_m[is_estimated_m].mean() / probability_m[record.part_m == VAL].mean()
        odds_m[is_estimated_m] += find_shift(odds_m[is_estimated_m], least_rate)

    others_mC = refitted.true_mC.numpy().copy()
    others_mC[np.arange(len(odds_m)), record.labels_m] = 0
    is_wrong_m = odds_m > 0
    suggested_m = np.where(is_wrong_m, others_mC.argmax(1), record.labels_m)
    return replace(
        judgement, suspicion_m=odds_m, is_wrong_m=is_wrong_m, suggested_m=suggested_m, expected_m=expit(odds_m)
    )


def judge_spared_labels(judge: CheckedRun, judgement: Judgement) -> Judgement:
    """Return an owner's verdicts with those of the check without checked samples for the classes that these lack.

    In a team, such a class is usually rare at this owner, and known from the others. Its labels are often wrong."""
    places_k = np.flatnonzero(judgement.rule_m == Rule.SPARED)
    if not len(places_k):
        return judgement
    unchecked = judge_together(judge, has_test=False, may_refit=False).judgement
    columns = {name: values_m.copy() for name, values_m in vars(judgement).items() if isinstance(values_m, np.ndarray)}
    for name, values_m in columns.items():
        values_m[places_k] = getattr(unchecked, name)[places_k]
    return replace(judgement, **columns)  # type: ignore[arg-type]


def find_shift(odds_k: np.ndarray, least_rate: float) -> float:
    """Return what the log odds of being wrong need, so that this share of the labels is expected to be."""
    rate = min(least_rate, MOST_RAISE * expit(odds_k).mean())

    def measure_excess(shift: float) -> float:
        return expit(odds_k + shift).mean() - rate

    if measure_excess(0) >= 0:
        return 0.0
    return MOST_SHIFT if measure_excess(MOST_SHIFT) <= 0 else brentq(measure_excess, 0, MOST_SHIFT)


def beats_chance(record: SampleRecord, outputs_mC: Tensor, is_tested_m: np.ndarray) -> bool:
    """Return whether held-out outputs rank the samples of each class above the others, clearly and by a useful margin.
    Unlike an accuracy, this also sees rare classes. A scene counts once."""
    places_k = np.flatnonzero(is_tested_m)
    places_k = places_k[np.unique(load_related(record.run.job).scene_m[places_k], return_index=True)[1]]
    k, labels_k = len(places_k), record.labels_m[places_k]
    ranks_k = rankdata(outputs_mC[places_k].log_softmax(1).numpy(), axis=0)[np.arange(k), labels_k]
    _, class_k, size_K = np.unique(labels_k, return_inverse=True, return_counts=True)
    if len(size_K) < 2:
        return False
    lead_K = (np.bincount(class_k, ranks_k) / size_K - (k + 1) / 2) / (k - size_K)  # the AUROC minus 0.5
    scores_K = lead_K / np.sqrt((k + 1) / (12 * size_K * (k - size_K)))  # of Mann and Whitney's test
    score = scores_K.mean() * np.sqrt(len(size_K) - 1)
    return bool(score > CLEAR_SCORE and np.average(lead_K, weights=size_K) > USEFUL_LEAD)


def withhold_verdicts(record: SampleRecord) -> Judgement:
    """Return a judgement that calls no label wrong, and cannot tell."""
    m = len(record.ids_m)
    rule_m = np.where(record.judgement.rule_m == Rule.CHECKED, Rule.CHECKED, Rule.NO_EVIDENCE)
    probability_m = record.judgement.probability_m
    return Judgement(np.zeros(m), np.zeros(m, bool), record.labels_m, probability_m, np.zeros(m), True, rule_m=rule_m)


def measure_judge(record: SampleRecord, name: str, predicted_m: np.ndarray) -> JudgeResult:
    """Test the judge as a classifier, and compare it with stage 1 by a sign test on the validation samples."""
    job = record.run.job
    is_right_m = predicted_m == record.labels_m
    is_right_v = is_right_m[record.part_m == VAL]
    outputs_vC = compute_outputs(job.engine, record.run.read_final_models(), job.samples, job.val_ids).mean(0)
    is_stage1_right_v = outputs_vC.argmax(1).cpu().numpy() == record.labels_m[record.part_m == VAL]
    wins = (is_right_v & ~is_stage1_right_v).sum()
    return JudgeResult(
        name=name,
        test_accuracy=float(is_right_m[record.part_m == TEST].mean()),
        val_accuracy=float(is_right_v.mean()),
        stage1_val_accuracy=float(is_stage1_right_v.mean()),
        is_worse=bool(binom.cdf(wins, (is_right_v != is_stage1_right_v).sum(), 0.5) < CHANCE),
    )
