"""Say which workers harm the others. A simulation and real owners both get their verdict here.

A worker's score is the sum of the IF scores of its samples (utils/influence.py). It is negative if the validation
objective would fall without them. docs/measurements/influence-results.md compares it with other measures.

The score is a sum over two kinds of samples, and its interval allows for the chance in both:

- Other validation samples would give another score. The spread over their folds shows by how much.
- So would other samples of the worker. A clean worker with few classes can owe a negative sum to a handful of them.

A worker is harmful if both of these hold:

1. Its whole interval is below what as many samples of the others score. This spares the workers of an overfitted model,
   in which all data seem to harm.
2. Its score is negative, and that is no chance. Either the whole interval is below zero, or the model also fits its
   samples worse than those of the others. A clean worker seldom has both a negative score and a poor fit: rare classes
   are fitted poorly but help, and common ones may harm but are fitted well.

Validation samples that are drawn from an owner's rows share its mistakes, so only those of the others judge it. They
have fewer of the classes that it specializes in, and right labels of these would seem to harm. So such classes do not
count. Owners who share a mistake still vouch for each other, so disputes.py looks for them.

Legend: N workers, m training samples of one worker, G folds of the validation set, C classes.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import scipy.stats

from decentralized.attribution.disputes import Dispute

LEVEL = 0.95  # of all workers' intervals together, so that more workers do not mean more accusations
SMALLEST_SHARE = 2 / 3  # of a class among the judging samples, relative to its share of all validation samples
LARGEST_SCORE = {"error": 10, "loss": 100}  # ten times what a classifier can lose; a short training overshoots that


@dataclass(frozen=True)
class WorkerSums:
    """Hold all that the verdict needs of a worker. Real owners tell each other just this."""

    score: float
    variance: float
    misfit: float  # the sum of the absolute residuals of its samples


class WorkerVerdict(NamedTuple):
    """Hold each worker's score with the ends of its interval, which are NaN for a worker with a single sample.

    ``others_N``: what as many samples of the others score. ``misfit_N``: its mean absolute residual over theirs."""

    score_N: np.ndarray
    low_N: np.ndarray
    high_N: np.ndarray
    is_harmful_N: np.ndarray
    others_N: np.ndarray
    misfit_N: np.ndarray
    disputes: Sequence[Dispute] = ()

    def weigh(self, weights_N: np.ndarray) -> WorkerVerdict:
        """Return the scores for samples of these weights. A weight says how much data count, not whether they harm."""
        names = ("score_N", "low_N", "high_N", "others_N")
        return self._replace(**{name: getattr(self, name) * weights_N for name in names})

    def add_disputes(self, disputes: Sequence[Dispute]) -> WorkerVerdict:
        """Return the verdict that also calls a minority with one mistake harmful."""
        is_harmful_N = self.is_harmful_N.copy()
        is_harmful_N[[owner for dispute in disputes if dispute.is_minority for owner in dispute.owners]] = True
        return self._replace(is_harmful_N=is_harmful_N, disputes=disputes)

    def is_possible(self, objective: str) -> bool:
        """Return whether a classifier's objective can change by these scores. If not, the model is broken."""
        return bool((np.abs(self.score_N) <= LARGEST_SCORE[objective]).all())


def find_judged_classes(judging_C: np.ndarray, all_C: np.ndarray) -> np.ndarray:
    """Return which classes [C] of a worker count, from the counts of the validation samples that judge it, and of all.
    A class that they lack could only harm them."""
    return (judging_C > 0) & (judging_C * all_C.sum() >= SMALLEST_SHARE * all_C * judging_C.sum())


def sum_influences(by_sample_m: np.ndarray, by_fold_G: np.ndarray, misfits_m: np.ndarray) -> WorkerSums:
    """Return a worker's sums. The first two arrays add up to its score: over its samples, and over the folds."""
    variance = sum(len(parts) * parts.var(ddof=1) for parts in (by_sample_m, by_fold_G) if len(parts) > 1)
    return WorkerSums(float(by_sample_m.sum()), float(variance), float(misfits_m.sum()))


def judge_workers(sums: Sequence[WorkerSums], sizes: Sequence[int], G: int | np.ndarray) -> WorkerVerdict:
    """Return the verdict on two or more workers, which have so many training samples. ``G`` may differ by worker."""
    score_N = np.array([one.score for one in sums])
    error_N = np.sqrt([one.variance for one in sums])
    misfit_N = np.array([one.misfit for one in sums])
    size_N = np.array(sizes)
    tail = (1 - LEVEL) / (2 * len(sums))  # Bonferroni
    margin_N = error_N * scipy.stats.t.isf(tail, np.minimum(size_N, G) - 1)
    high_N = score_N + margin_N

    others_N = expect_from_others(score_N, size_N)
    with np.errstate(divide="ignore", invalid="ignore"):  # a perfect fit
        relative_misfit_N = misfit_N / expect_from_others(misfit_N, size_N)
    is_negative_N = (high_N < 0) | ((score_N < 0) & (relative_misfit_N > 1))
    is_harmful_N = (high_N < others_N) & is_negative_N
    return WorkerVerdict(score_N, score_N - margin_N, high_N, is_harmful_N, others_N, relative_misfit_N)


def expect_from_others(sum_N: np.ndarray, size_N: np.ndarray) -> np.ndarray:
    """Return the sum that each worker would have if its samples were like those of the others."""
    return size_N * (sum_N.sum() - sum_N) / (size_N.sum() - size_N)
