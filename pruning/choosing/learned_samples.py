"""Say how stage 1 has learned each sample, for the selections of a simulation and of a real owner.

Legend: m training samples in the order of the shards, v validation samples, C classes.
"""

from __future__ import annotations

import dataclasses

import numpy as np
import pandas as pd
import torch
from scipy.special import softmax

from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.model_outputs import collect_outputs
from decentralized.scoring import difficulty_scores
from decentralized.workers.learning_record import Learning


def find_learning(run: CheckedRun) -> Learning:
    """Return the learning record. In a run without one, the models of the label check stand in."""

    def imitate() -> Learning:
        rows_m = find_rows(run)
        outputs = (torch.from_numpy(outputs_mC[rows_m]) for outputs_mC in collect_outputs(run, has_test=False))
        return difficulty_scores.imitate_learning(outputs, run.job.dataset.targets_n[torch.cat(list(run.shards))])

    return difficulty_scores.get_learning(run.job) or run.job.once("imitated learning", imitate)


def find_rows(run: CheckedRun) -> np.ndarray:
    """Return the row [m] of each sample among the outputs of the label check."""
    return pd.Index(run.job.train_ids.numpy()).get_indexer(torch.cat(list(run.shards)).numpy())


def measure_learned(run: CheckedRun) -> pd.DataFrame:
    """Return by id the mean probability of each label over the training, whether the final model misclassifies the
    sample, and its error on the validation samples of the run or of the whole team."""
    job, ids_m = run.job, torch.cat(list(run.shards))
    labels_n = job.dataset.targets_n
    last = dataclasses.replace(run, moments=1, read_models=lambda: [run.read_final_models()])
    [outputs] = collect_outputs(last, has_test=False)
    outputs_mC, labels_m = outputs[find_rows(run)], labels_n[ids_m].numpy()

    learning = find_learning(run)
    learned_m = softmax(outputs_mC, 1)[np.arange(len(ids_m)), labels_m].astype(np.float64)  # if no step drew a sample
    np.divide(learning.probability_sums_m, learning.draws_m, out=learned_m, where=learning.draws_m > 0)

    is_right_v = outputs[len(job.train_ids) :].argmax(1) == labels_n[job.val_ids].numpy()
    right, tested = is_right_v.sum(), len(is_right_v)
    if run.others is not None:
        right += run.others.recognized_C.sum()
        tested += run.others.samples_C.sum()
    columns = {
        "learned": learned_m,
        "is_misclassified": outputs_mC.argmax(1) != labels_m,
        "validation_error": 1 - right / max(1, tested),
    }
    return pd.DataFrame(columns, index=ids_m.numpy())


def tabulate_record(run: CheckedRun) -> pd.DataFrame:
    """Return the learning record by id, as DUAL and a user's selection get it."""
    learning = find_learning(run)
    dual_m, early_m = difficulty_scores.measure_dual(learning)
    columns = {
        "draws": learning.draws_m,
        "learned": measure_learned(run).learned.to_numpy(),
        "early_learned": early_m,
        "el2n": difficulty_scores.measure_el2n(learning),
        "forgetting": difficulty_scores.count_forgetting(learning),
        "dual": dual_m,
    }
    return pd.DataFrame(columns, index=pd.Index(torch.cat(list(run.shards)).numpy(), name="id"))
