"""The baselines of data pruning: how hard a sample is to learn.

A high score means a hard sample, which the papers keep. These scores predict no retraining, and need no validation set.
Most come from the learning record (workers/learning_record.py). In a run without one, its kept models stand in.

Legend: n samples of the data set, m training samples in the order of the shards, k of them, H early draws, C classes,
F features, N workers, D floats a row.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import numpy as np
import torch
from numpy.lib.stride_tricks import sliding_window_view
from torch import Tensor

from decentralized.attribution.method import Limits, Method, Options
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.storage.kept_models import STATES, choose_rounds
from decentralized.utils.process.progress import Progress
from decentralized.workers.learning_record import EARLY_DRAWS, ERROR_DRAWS, Learning, measure_draws, read_learning

EARLY = 0.1  # of the training; Paul et al. score after 20 of 200 epochs
WINDOWS = 3  # DUAL's early draws are so many times as long as its window: 30 and 10 epochs in the paper
RECORD = "learning record"


# ---- the record ------------------------------------------------------------------------------------------------------


def attach_learning(job: Job, tensors: Mapping[str, Tensor]) -> None:
    """Give a finished job the record among these tensors, if its steps have written one."""
    if (stored := read_learning(tensors)) and stored.draws_m.any():
        records: list[Learning] = job.once(RECORD, list)
        records.append(Learning(*(values.copy() for values in stored)))


def get_learning(job: Job) -> Learning | None:
    """Return the record of a finished job, or None."""
    records: list[Learning] = job.once(RECORD, list)
    return records[-1] if records else None


def imitate_learning(outputs: Iterable[Tensor], labels_m: Tensor) -> Learning:
    """Return the record in which the outputs [m, C] of each of some models count as a draw of all samples."""
    learning = Learning.empty(len(labels_m))
    for outputs_mC in outputs:
        learning.add(np.arange(len(labels_m)), measure_draws(outputs_mC.float(), labels_m).numpy())
    return learning


def load_learning(run: RecordedRun) -> Learning:
    """Return the record of a run, or what stands in for it."""
    ids_m = torch.cat(run.job.shards)
    outputs = (run.sample_outputs(rows_ND)[ids_m] for rows_ND in read_kept_rows(run, STATES))
    return get_learning(run.job) or imitate_learning(outputs, run.targets_n[ids_m])


def read_kept_rows(run: RecordedRun, count: int) -> Iterator[Tensor]:
    """Yield the last models that a run keeps, as rows [N, D]. Workers that never average theirs are replayed."""
    if load_protocol(run.job.config).has_consensus(run.job):
        return (model_1D.expand(run.num_workers, -1) for model_1D in run.read_late_models(count, "consensus"))
    return (rows_ND for _, rows_ND in run.forwards(run.first_step[done] for done in choose_rounds(run.rounds)[-count:]))


def measure_el2n(learning: Learning) -> np.ndarray:
    """Return the norm [m] of softmax(outputs) - onehot(label) early in the training (Paul et al., NeurIPS 2021).

    That is at the first recorded draw after a tenth of the epochs, or else at a sample's last recorded one."""
    column = np.searchsorted(ERROR_DRAWS, max(2, EARLY * np.median(learning.draws_m)))
    columns_m = np.minimum(column, np.searchsorted(ERROR_DRAWS, learning.draws_m, "right") - 1).clip(min=0)
    return learning.errors_mE[np.arange(len(columns_m)), columns_m].astype(np.float64)


def count_forgetting(learning: Learning) -> np.ndarray:
    """Return how often [m] a sample went from classified correctly to wrongly (Toneva et al., ICLR 2019).

    A sample that is never learned gets the usual number of draws, and at least one more than any other."""
    is_never_learned_m = (learning.draws_m > 0) & (learning.forgotten_m == 0) & ~learning.is_right_m
    highest = max(np.median(learning.draws_m), learning.forgotten_m.max() + 1)
    return np.where(is_never_learned_m, highest, learning.forgotten_m).astype(np.float64)


def measure_dual(learning: Learning) -> tuple[np.ndarray, np.ndarray]:
    """Return the DUAL score [m] (Cho et al. 2025), and the mean probability [m] of the label, over the early draws.

    The score is the mean over sliding windows of the deviation of that probability, times one minus its mean. Of a
    single draw, it is one minus the probability. A sample that no step drew counts as easy."""
    scores_m, means_m = np.zeros(len(learning.draws_m)), np.ones(len(learning.draws_m))
    lengths_m = np.minimum(learning.draws_m, EARLY_DRAWS)
    for H in np.unique(lengths_m[lengths_m > 0]):
        rows_k = np.flatnonzero(lengths_m == H)
        probabilities_kH = np.exp(-learning.losses_mH[rows_k, :H].astype(np.float64))
        means_m[rows_k] = probabilities_kH.mean(1)
        windows = sliding_window_view(probabilities_kH, min(H, max(2, H // WINDOWS)), axis=1).swapaxes(0, 1)
        for window in windows:
            deviations_k = window.std(1, ddof=1) if H > 1 else 1
            scores_m[rows_k] += deviations_k * (1 - window.mean(1)) / len(windows)
    return scores_m, means_m


# ---- the methods -----------------------------------------------------------------------------------------------------


def index_by_id(run: RecordedRun, scores_m: np.ndarray | Tensor) -> Tensor:
    """Return the scores [n] of all samples, with 0 outside the training."""
    scores_n = torch.zeros(len(run.worker_of_n), dtype=torch.float64)
    return scores_n.index_copy_(0, torch.cat(run.job.shards), torch.as_tensor(scores_m).double())


def score_by_el2n(run: RecordedRun, options: Options, progress: Progress) -> Tensor:
    """Return :func:`measure_el2n`."""
    scores_m = measure_el2n(load_learning(run))
    progress(1)
    return index_by_id(run, scores_m)


def score_by_forgetting(run: RecordedRun, options: Options, progress: Progress) -> Tensor:
    """Return :func:`count_forgetting`."""
    scores_m = count_forgetting(load_learning(run))
    progress(1)
    return index_by_id(run, scores_m)


def score_by_margin(run: RecordedRun, options: Options, progress: Progress) -> Tensor:
    """Return one minus the lead of the label's probability over the likeliest other class, in the final model."""
    probabilities_nC = run.sample_outputs(next(read_kept_rows(run, 1))).softmax(1)
    labels_n1 = run.targets_n[:, None]
    margins_n = probabilities_nC.gather(1, labels_n1)[:, 0] - probabilities_nC.scatter(1, labels_n1, 0).amax(1)
    progress(1)
    return (1 - margins_n) * (run.worker_of_n >= 0)


def score_by_grand(run: RecordedRun, options: Options, progress: Progress) -> Tensor:
    """Return the norm of the cross-entropy's gradient for the last linear layer with a bias (Paul et al. 2021), in the
    first kept model after a tenth of the training. That gradient is the outer product of the error and the features."""
    rows_ND = next(read_kept_rows(run, sum(done >= EARLY * run.rounds for done in choose_rounds(run.rounds))))
    norms = []
    for shard_k, (features_kF, outputs_kC) in zip(run.job.shards, run.embed_shards(rows_ND), strict=True):
        errors_k = measure_draws(outputs_kC, run.targets_n[shard_k])[1]
        norms.append(errors_k * (features_kF.square().sum(1) + 1).sqrt())
    progress(1)
    return index_by_id(run, torch.cat(norms))


LIMITS = Limits(needs_classes=True, is_influence=False)
EL2N = Method(score_by_el2n, needs_steps=True, limits=LIMITS, memory=lambda _: None)
FORGETTING = Method(score_by_forgetting, needs_steps=True, limits=LIMITS._replace(has_ties=True), memory=lambda _: None)
MARGIN = Method(score_by_margin, needs_steps=True, limits=LIMITS, memory=lambda _: None)
GRAND = Method(score_by_grand, needs_steps=True, limits=LIMITS, memory=lambda _: None)
