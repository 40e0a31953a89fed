"""Ask for further evidence before a correction changes a label.

A correction takes out of a sample's logits what the model has memorized of it. Under a deep network that estimate
overshoots: cnn_quick then changed 15 to 21 % of clean labels, and none under this rule. Checked samples with both
labels would show that, and the rule does not help them. Without such samples, a change needs one of these:

1. The refitted model overrules the label even though it has trained on it.
2. The check that trusts no label calls it wrong too. It finds random mistakes, which the test of harm can miss.
3. The test of harm by kfac finds harm, and this sample's influence is below minus one standard error. Right samples of
   a confused class harm too, so the change must also hold with half of the estimate.

A real owner finds all three from its own samples.

Legend: n training samples, k of them with a cheap label, m judged samples, C classes, G folds, R models, D a row.
"""

from __future__ import annotations

import dataclasses

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution import harm, kfac
from decentralized.extras.checked.refit.checked_correction import weigh_without_pairs
from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.label_noise import Judgement
from decentralized.labels.sample_record import Rule
from decentralized.scoring.kfac_scores import batch_folds, batch_training, score_model, weigh_samples
from decentralized.scoring.score_cache import draw_harm_folds
from decentralized.storage.tensor_files import load_tensor
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar, say_once


def limit_changes(
    run: CheckedRun,
    judgement: Judgement,
    unchecked: Judgement,
    labels_m: np.ndarray,
    cheap_k: np.ndarray,
    logits_kC: Tensor,
    fair_kC: Tensor,
) -> Judgement:
    """Return a verdict without the changes that lack further evidence. Its ranking stays.

    ``unchecked``: the verdict of the check that trusts no label. ``cheap_k``: the places of the cheap labels.
    ``logits_kC`` and ``fair_kC``: of the refitted model, with and without what it has memorized.
    """
    labels_k = labels_m[cheap_k]
    cautious_kC = weigh_without_pairs(logits_kC, torch.from_numpy(labels_k)).numpy()
    halfway_kC = weigh_without_pairs((logits_kC + fair_kC) / 2, torch.from_numpy(labels_k)).numpy()
    rule_k = np.where(unchecked.is_wrong_m[cheap_k], Rule.BOTH_CHECKS, Rule.NO_EVIDENCE)
    rule_k[cautious_kC.argmax(1) != labels_k] = Rule.OVERRULED
    is_open_k = judgement.is_wrong_m[cheap_k] & (rule_k == Rule.NO_EVIDENCE) & (halfway_kC.argmax(1) != labels_k)
    if is_open_k.any():
        rule_k[is_open_k & find_harmful(run)[cheap_k]] = Rule.HARM_BY_KFAC
    has_evidence_k = rule_k != Rule.NO_EVIDENCE

    rule_m = np.full(len(labels_m), Rule.ESTIMATED_MISTAKES) if judgement.rule_m is None else judgement.rule_m.copy()
    rule_m[cheap_k] = np.where(judgement.is_wrong_m[cheap_k], rule_k, rule_m[cheap_k])
    is_wrong_m = judgement.is_wrong_m.copy()
    is_wrong_m[cheap_k] &= has_evidence_k
    # The estimated number of wrong labels would overshoot too.
    doubt_k = np.maximum(1 - cautious_kC[np.arange(len(labels_k)), labels_k], unchecked.expected_m[cheap_k])
    expected_m = judgement.expected_m.copy()
    expected_m[cheap_k] = np.minimum(expected_m[cheap_k], np.where(has_evidence_k, 1.0, doubt_k))
    suggested_m = np.where(is_wrong_m, judgement.suggested_m, labels_m)
    return dataclasses.replace(
        judgement, is_wrong_m=is_wrong_m, suggested_m=suggested_m, expected_m=expected_m, rule_m=rule_m
    )


def find_harmful(run: CheckedRun) -> np.ndarray:
    """Return which training samples [n] harm by over one standard error; none unless the test of harm finds harm."""
    job = run.job
    try:
        influences_nG = measure_influences(run)
    except UsageError as error:
        say_once(f"fewer labels are corrected, because the test for harmful samples failed: {error}")
        return np.zeros(len(job.train_ids), bool)
    labels = job.dataset.targets_n
    is_tested_n = torch.isin(labels[job.train_ids], labels[job.val_ids]).numpy()
    is_counted_n = job.sample_weights_n[job.train_ids].numpy() > 0
    result = harm.examine_influences(influences_nG, len(job.val_ids), is_tested_n, is_counted_n)
    t_n = harm.compute_t(result.influences_mG)
    return (t_n < -1) & result.is_found


def measure_influences(run: CheckedRun) -> np.ndarray:
    """Return the influence [n, G] of each training sample on folds of the checked validation samples."""
    job = run.job
    models_RD = run.read_final_models()

    def compute_influences() -> Tensor:
        train = batch_training(job)
        folds = batch_folds(job, models_RD, draw_harm_folds(job.val_ids, job.config.seed))
        weights = weigh_samples(job, run.shards)
        total = len(models_RD) * kfac.count_ticks(len(job.train_ids))
        with bar(total, "testing for harm with kfac", "step", job.config.quiet) as ticks:
            scores = [
                score_model(job, model_1D, train, folds, weights, run.memory, ticks.update)
                for model_1D in models_RD.split(1)
            ]
        return torch.stack(scores).mean(0).float()

    if run.folds_path and len(models_RD) == 1:
        influences = load_tensor(run.folds_path, "influences", compute_influences)
    else:
        influences = compute_influences()
    return influences[:, job.train_ids].T.double().numpy()
