"""Notice checked samples that a person has picked, such as the top of label_check.csv. They must have cheap labels.

A refit takes them for a random draw, and concludes that most cheap labels are wrong. A test on them flatters it.

1. One cheap label is far commoner among them than a random or a balanced draw would make it.
2. Or stage 1 rates their cheap labels lower, or higher, than the same labels of unchecked samples.
   Memorization does that too, since only the unchecked samples have trained. So a ridge regression must agree. It reads
   the features of the untrained network, and leaves each sample out, so it treats both kinds alike.

A draw with as many samples of each true class is sound. It is tested with the weights that repair it (checked_draw.py).
On three tables, it called 1 of 300 random draws picked, none of 40 balanced ones, and all 15 picked sets.

Legend: n unchecked training samples, v checked samples of one part, m = n + v, C classes, K of them, F features.
"""

from __future__ import annotations

import contextlib

import numpy as np
import scipy.stats
import torch
from torch import Tensor
from torch.nn.functional import one_hot

from decentralized.data.core.batches import Samples
from decentralized.extras.checked.refit.checked_correction import FEWEST_PAIRS
from decentralized.extras.checked.refit.checked_draw import CHANCE, weigh_checked
from decentralized.extras.checked.refit.checked_judgement import has_changed_labels
from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.checked_samples import find_checked
from decentralized.labels.model_outputs import list_parts
from decentralized.training.core.final_pass import attach_network, compute_pass, load_pass
from decentralized.training.core.prepared_job import Job
from decentralized.utils.random import numpy_rng
from decentralized.workers.evaluation import compute_outputs

FAR_COMMONER = 1.5
SMALLEST_SHIFT = 0.1  # of the mean rank of a rating, which is 0.5 in a random draw
MOST_COMPARED = 3000  # unchecked samples in the ridge regression
MOST_FEATURES = 512  # more are projected at random


def are_checks_picked(run: CheckedRun) -> bool:
    """Return whether the checked validation samples, or the test samples, fail either test."""
    job = run.job
    if has_changed_labels(job):
        return False
    return job.once("has picked checks", lambda: any(is_part_picked(run, *part) for part in list_parts(job)[1:]))


def is_part_picked(run: CheckedRun, samples: Samples, ids: Tensor) -> bool:
    """Return whether these checked samples were picked."""
    job, data = run.job, run.job.dataset
    assert data.checks is not None
    is_test = samples is job.test_samples
    sources, numbers = data.test_sources if is_test else data.sources, {n: c for c, n in enumerate(data.task.names)}
    cheap = torch.tensor([numbers.get(data.checks.cheap_labels.get(sources[i]) or "", -1) for i in ids.tolist()])
    is_unchecked = torch.from_numpy(~find_checked(job, job.train_ids))
    ids_n = job.train_ids[is_unchecked]
    cheap_n = data.targets_n[ids_n]
    is_compared = torch.isin(cheap, cheap_n)
    if is_compared.sum() < FEWEST_PAIRS or len(ids_n) < FEWEST_PAIRS:
        return False
    ids_v, cheap_v = ids[is_compared], cheap[is_compared]
    checked_v = (data.test_targets_m if is_test else data.targets_n)[ids_v]
    groups = data.test_group_m if is_test else data.group_n
    draws = len(ids_v) if groups is None else len(groups[ids_v].unique())  # whole groups are drawn

    C = data.task.num_outputs
    weights_v = weigh_checked(cheap_n, checked_v, one_hot(cheap_n, C), one_hot(cheap_v, C))
    if weights_v is None and has_favourite_label(cheap_n, cheap_v, checked_v, draws):
        return True
    models_RD = run.read_final_models()
    outputs_nC = read_outputs(job, models_RD, job.samples, job.train_ids)[is_unchecked]
    outputs_vC = read_outputs(job, models_RD, samples, ids)[is_compared]
    shift = measure_shift(outputs_nC, cheap_n, outputs_vC, cheap_v, weights_v, draws)
    if abs(shift) < SMALLEST_SHIFT:
        return False

    kept = torch.from_numpy(np.sort(numpy_rng("compared").permutation(len(ids_n))[:MOST_COMPARED]))
    features_mF = torch.cat([read_untrained(job, job.samples, ids_n[kept]), read_untrained(job, samples, ids_v)])
    fair_mC = regress_leaving_out(features_mF, one_hot(torch.cat([cheap_n[kept], cheap_v]), C).double())
    fair_nC, fair_vC = fair_mC.split([len(kept), len(ids_v)])
    return shift * measure_shift(fair_nC, cheap_n[kept], fair_vC, cheap_v, weights_v, draws) > 0


def has_favourite_label(cheap_n: Tensor, cheap_v: Tensor, checked_v: Tensor, draws: int) -> bool:
    """Return whether a cheap label is far commoner than in the training, and than in a draw with equal classes. Those
    that the checker has skipped do not count. ``draws``: how many of the checked samples are independent."""
    classes_K = torch.cat([cheap_v, checked_v]).unique()
    counts_K, checked_K = ((cheap[:, None] == classes_K).sum(0).numpy() for cheap in (cheap_n, cheap_v))
    highest_K = np.maximum(counts_K / counts_K.sum(), 1 / len(checked_v.unique()))
    shares_K = checked_K / len(cheap_v)
    chance_K = scipy.stats.binom.sf(np.floor(shares_K * draws) - 1, draws, highest_K)
    is_far_K = shares_K / FAR_COMMONER > highest_K
    return bool((is_far_K & (chance_K < CHANCE / len(classes_K))).any())


def measure_shift(
    outputs_nC: Tensor, cheap_n: Tensor, outputs_vC: Tensor, cheap_v: Tensor, weights_v: Tensor | None, draws: int
) -> float:
    """Return by how much the ratings of checked samples rank above those of others with their cheap label, from -0.5 to
    0.5. Return 0 if chance explains that, with these weights or without."""
    cheap_m = torch.cat([cheap_n, cheap_v])
    ratings_m = torch.cat([outputs_nC, outputs_vC]).log_softmax(1).gather(1, cheap_m[:, None])[:, 0].numpy()
    n, v = len(cheap_n), len(cheap_v)
    ranks_v = np.full(v, 0.5)
    for label in cheap_v.unique():
        others, is_own_v = np.sort(ratings_m[:n][cheap_n == label]), (cheap_v == label).numpy()
        below, up_to = (others.searchsorted(ratings_m[n:][is_own_v], side) for side in ("left", "right"))
        ranks_v[is_own_v] = (below + up_to + 1) / 2 / (len(others) + 1)

    shifts = []
    for shares_v in np.full(v, 1 / v), *([] if weights_v is None else [(weights_v / weights_v.sum()).numpy()]):
        shift = float(shares_v @ ranks_v - 0.5)
        deviation = np.sqrt((shares_v @ shares_v + 1 / n) * v / draws / 12)
        shifts.append(shift if 2 * scipy.stats.norm.sf(abs(shift) / deviation) < CHANCE else 0.0)
    return min(shifts, key=abs)


def read_outputs(job: Job, models_RD: Tensor, samples: Samples, ids_m: Tensor) -> Tensor:
    """Return the outputs [m, C] of a run's result. The refit shares the pass of a single model."""
    if len(models_RD) == 1:
        return load_pass(job, models_RD[0], samples, ids_m).outputs_mC.double().cpu()
    return compute_outputs(job.engine, models_RD, samples, ids_m).double().mean(0).cpu()


def read_untrained(job: Job, samples: Samples, ids_m: Tensor) -> Tensor:
    """Return what the last layer [m, F] gets before the training, or else the outputs."""
    features, outputs_mC = compute_pass(job, attach_network(job, job.initial_ND[0]), samples, ids_m)
    features_mF = outputs_mC.cpu()
    with contextlib.suppress(AttributeError, RuntimeError):  # no last layer, or not one row for each sample
        features_mF = features.reshape(len(ids_m), -1)  # type: ignore[union-attr]
    F = features_mF.shape[1]
    if F > MOST_FEATURES:
        return features_mF.float() @ torch.randn(F, MOST_FEATURES, generator=torch.Generator().manual_seed(0))
    return features_mF.float()


def regress_leaving_out(features_mF: Tensor, targets_mC: Tensor) -> Tensor:
    """Return each sample's outputs by a ridge regression on all others."""
    m, F = features_mF.shape
    centred_mF = features_mF.double() - features_mF.double().mean(0)
    scaled_mF = (centred_mF / centred_mF.std(0).clamp(min=1e-9)).nan_to_num()
    solved_Fm = torch.linalg.solve(scaled_mF.T @ scaled_mF + F * torch.eye(F), scaled_mF.T)
    leverage_m = (scaled_mF * solved_Fm.T).sum(1) + 1 / m
    centred_mC = targets_mC - targets_mC.mean(0)
    return targets_mC - (centred_mC - scaled_mF @ (solved_Fm @ centred_mC)) / (1 - leverage_m[:, None])
