"""What a pruning takes from the label check: the wrong labels, those next in line, and the memorized samples.

Legend: n samples of the data set, m checked samples, N workers.
"""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pandas as pd
import torch

from decentralized.training.labels.checked_run import prepare_check
from decentralized.training.labels.label_check import TRAIN, LabelCheck, check_task, judge_in_two_fits
from decentralized.training.labels.legacy import check_as_format_12
from decentralized.training.labels.suggested_labels import list_suggestions, write_suggestions
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.tensor_files import load_tensor, read_tensors, write_tensors

MANY_WRONG = 0.2  # the estimated share of wrong labels from which further samples are suspected
UNDERCOUNT = 1.25  # a worker's suspects over its estimated number of wrong labels


class LabelDoubts(NamedTuple):
    """What the check of labels says of each sample [n]. ``suspicion_n``: see :func:`suspect_labels`.
    ``is_contradicted_n``: the model prefers another label, once what it has memorized is taken out.
    ``is_memorized_n``: such a label seems right, and the final model predicts it. ``further_n``: the suspicion
    of the samples of :func:`list_further_suspects`. ``doubt_n``: the probability that the label is wrong.
    ``margin_n``: see :class:`LabelCheck`. ``failure``: why there was no check, so that all of these are zero."""

    suspicion_n: np.ndarray
    is_contradicted_n: np.ndarray
    is_memorized_n: np.ndarray = np.zeros(0, bool)
    further_n: np.ndarray = np.zeros(0)
    doubt_n: np.ndarray = np.zeros(0)
    margin_n: np.ndarray = np.zeros(0)
    failure: str = ""


STORED = [name for name in LabelDoubts._fields if name != "failure"]


def suspect_labels(stage1: Stage1) -> np.ndarray:
    """Return 0 for each sample [n], or up to 1 for those whose label is called wrong: the surer, the more. Test labels
    have no say, since they judge the result."""
    return load_doubts(stage1).suspicion_n


def load_doubts(stage1: Stage1) -> LabelDoubts:
    """Return the stored result of the label check. Compute and store it where it is missing or damaged."""
    path = RunFolder(stage1.folder).influence_path / f"doubts-{stage1.final_state[:12]}.safetensors"
    with contextlib.suppress(OSError, ValueError, KeyError):
        stored = read_tensors(path)
        arrays: dict[str, Any] = {name: stored[name].numpy() for name in STORED}
        return LabelDoubts(**arrays)
    doubts = stage1.job.once("doubts", lambda: judge_labels(stage1))
    if not doubts.failure:  # the next command may have more memory
        write_tensors(path, {name: torch.from_numpy(getattr(doubts, name)) for name in STORED})
    return doubts


def load_choice(stage1: Stage1, path: Path, name: str, compute: Callable[[], torch.Tensor]) -> torch.Tensor:
    """Return a tensor that follows from the label check. It is stored only if that check has worked."""
    return compute() if load_doubts(stage1).failure else load_tensor(path, name, compute)


def judge_labels(stage1: Stage1) -> LabelDoubts:
    """Check the training and validation labels, and return the doubts about the training samples."""
    n = len(stage1.job.dataset.targets_n)
    doubts = LabelDoubts(np.zeros(n), np.zeros(n, bool), np.zeros(n, bool), np.zeros(n), np.zeros(n), np.zeros(n))
    run = stage1.read_finished_run()
    try:
        check = check_training_labels(run)
    except UsageError as error:
        warnings.warn(f"the samples are chosen without a check of the labels: {error}", stacklevel=2)
        return doubts._replace(failure=str(error))
    doubts.doubt_n[check.ids_m] = check.judgement.expected_m
    wrong = [i for i in check.order_m if check.judgement.is_wrong_m[i] and check.part_m[i] == TRAIN]
    doubts.suspicion_n[check.ids_m[wrong]] = np.linspace(1, 0, len(wrong), endpoint=False)
    if check.judgement.is_contradicted_m is not None:
        doubts.is_contradicted_n[check.ids_m[check.judgement.is_contradicted_m & (check.part_m == TRAIN)]] = True
    if check.margin_m is not None:
        doubts.margin_n[check.ids_m] = check.margin_m
        fitted = check.ids_m[(check.margin_m > 0) & ~check.judgement.is_wrong_m]
        doubts.is_memorized_n[fitted] = doubts.is_contradicted_n[fitted]
    if stage1.job.execution.rules.has_further_suspects:
        further = list_further_suspects(check)
        doubts.further_n[further] = np.linspace(1, 0, len(further), endpoint=False)
    return doubts


def check_training_labels(run: FinishedRun) -> LabelCheck:
    """Return the check that ``check_labels`` makes too. Store its suggestions, which cleaned.csv needs."""
    if not run.job.execution.rules.has_one_label_check:
        return check_as_format_12(run)
    check_task(run.job.dataset.task)
    learned, whole = judge_in_two_fits(prepare_check(run))
    if run.job.dataset.task.one_class:
        write_suggestions(run, list_suggestions(whole))
    return learned


def list_further_suspects(check: LabelCheck) -> np.ndarray:
    """Return the ids of the samples that follow those called wrong, most suspicious first.

    There are some only where many labels are wrong. The model is then weak, and the check misses a third or more."""
    judgement, is_train_m = check.judgement, check.part_m == TRAIN
    if check.margin_m is None or judgement.expected_m[is_train_m].mean() < MANY_WRONG:
        return np.zeros(0, int)
    # A positive margin says little, since the label may be memorized.
    places = np.lexsort((-judgement.expected_m, np.minimum(check.margin_m, 0)))
    is_open_m = is_train_m & ~judgement.is_wrong_m & ~np.isin(check.labels_m, judgement.unknown)
    places = places[is_open_m[places]]

    missed_m = UNDERCOUNT * judgement.expected_m - judgement.is_wrong_m
    counts_N = np.bincount(check.worker_m[is_train_m], missed_m[is_train_m]).round()
    workers = check.worker_m[places]
    ranks = pd.Series(workers).groupby(workers).cumcount().to_numpy()
    return check.ids_m[places[ranks < counts_N[workers]]]
