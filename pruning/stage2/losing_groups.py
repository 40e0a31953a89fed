"""Find the classes and the workers that lost measurably from stage 1 to stage 2, which a mean over all can hide.

Each is tested for a loss, one-sided, at 5 % divided by the number of classes, or of workers (Bonferroni).

Legend: m test samples, G classes or workers, S seeds.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from scipy import stats

from decentralized.data.tasks.multilabel import UNKNOWN
from decentralized.storage.pruning_sentences import find_unpruned
from decentralized.storage.run_result import Metric, Result
from decentralized.storage.schema import Loser
from decentralized.storage.sentences import shorten_name

LEVEL = 0.05
BY_CLASS = {"test_accuracy_by_class": Metric("recall"), "test_auroc_by_class": Metric("auroc")}  # keys of summaries
Summary = Mapping[str, Any]


@dataclass(frozen=True)
class Groups:
    """The classes or the workers (``kind``) of a run, with their results."""

    kind: str
    names: list[str]
    metric: Metric
    values_G: np.ndarray

    def measure_loss(self, after: Groups) -> np.ndarray:
        """Return by how much each has become worse [G]."""
        return (self.values_G - after.values_G) * (1 if self.metric.higher_is_better else -1)

    def list_losers(self, after: Groups, p_values_G: np.ndarray) -> list[Loser]:
        """List those whose loss is significant, the largest loss first. A p-value of NaN says: not tested."""
        is_lost_G = p_values_G * np.isfinite(p_values_G).sum() < LEVEL
        return [
            Loser(
                kind=self.kind, name=self.names[g], metric=self.metric.name, before=float(self.values_G[g]),
                after=float(after.values_G[g]),
            )
            for g in np.argsort(-self.measure_loss(after), kind="stable") if is_lost_G[g]
        ]  # fmt: skip


def read_classes(summary: Summary) -> Groups | None:
    """Return the result of each class or finding; None where a run has none."""
    for key, metric in BY_CLASS.items():
        if values := summary.get(key):
            return Groups("class", list(values), metric, np.array(list(values.values()), float))
    return None


def list_missed_classes(summary: Summary) -> list[str]:
    """List the classes of which a model gets no test sample right."""
    return [name for name, recall in (summary.get("test_accuracy_by_class") or {}).items() if recall == 0]


def read_workers(summary: Summary) -> Groups | None:
    """Return the result of each worker's own model; None where there are not several."""
    result = Result.of(summary)
    if result.workers_N is None or len(result.workers_N) < 2:
        return None
    owners = result.worker_names
    names = [f"{k} ({shorten_name(owners[k])})" if k in owners else str(k) for k in range(len(result.workers_N))]
    return Groups("worker", names, result.metric, result.workers_N)


def find_losers(
    before: Summary, after: Summary, names: Sequence[str], targets_m: np.ndarray, predicted: Sequence[np.ndarray] = ()
) -> list[Loser]:
    """List the classes and workers that lost from one summary to another. ``names``: of the outputs. ``predicted``:
    by both runs for the test samples; without that, classes are tested unpaired and findings not at all."""
    losers = find_losing_classes(before, after, names, targets_m, predicted)
    if (workers := read_workers(before)) and (later := read_workers(after)):
        errors_2 = estimate_errors(before, workers), estimate_errors(after, later)
        losers += workers.list_losers(later, compare_unpaired(workers.measure_loss(later), *errors_2))
    return losers


def find_losing_classes(
    before: Summary, after: Summary, names: Sequence[str], targets_m: np.ndarray, predicted: Sequence[np.ndarray] = ()
) -> list[Loser]:
    """List only the classes that lost."""
    classes, later = read_classes(before), read_classes(after)
    if not classes or not later:
        return []
    has_recalls, place_of = classes.metric.is_share, {name: c for c, name in enumerate(names)}
    places = [place_of[name] for name in classes.names]
    if predicted:
        compare = compare_recall if has_recalls else compare_area
        return classes.list_losers(later, np.array([compare(c, targets_m, *predicted) for c in places]))
    if not has_recalls:
        return []
    counts_G = np.bincount(targets_m, minlength=len(names))[places]
    errors = (estimate_share_errors(one.values_G, counts_G) for one in (classes, later))
    return classes.list_losers(later, compare_unpaired(classes.measure_loss(later), *errors))


def compare_unpaired(losses_G: np.ndarray, before_G: np.ndarray, after_G: np.ndarray) -> np.ndarray:
    """Return the p-values [G] of losses from the standard errors of both results, which errs on the side of silence."""
    with np.errstate(divide="ignore", invalid="ignore"):
        return stats.norm.sf(losses_G / np.hypot(before_G, after_G))


def compare_recall(c: int, targets_m: np.ndarray, before_m: np.ndarray, after_m: np.ndarray) -> float:
    """Return the p-value of a lower recall of a class, by McNemar's exact test."""
    was_right, is_right = before_m[targets_m == c] == c, after_m[targets_m == c] == c
    lost, changed = int((was_right & ~is_right).sum()), int((was_right != is_right).sum())
    return float(stats.binom.sf(lost - 1, changed, 0.5)) if len(was_right) else np.nan


def compare_area(c: int, targets_mC: np.ndarray, before_mC: np.ndarray, after_mC: np.ndarray) -> float:
    """Return the p-value of a smaller area under the ROC curve of a finding, by the test of DeLong et al. (1988)."""
    is_known_m = targets_mC[:, c] != UNKNOWN
    is_there = targets_mC[is_known_m, c] == 1
    fewer = min(is_there.sum(), (~is_there).sum())
    if fewer < 2:
        return np.nan

    def place(scores: np.ndarray, is_side: np.ndarray) -> np.ndarray:
        """Return for the samples of one side the share of the other side that has a lower score."""
        return (stats.rankdata(scores)[is_side] - stats.rankdata(scores[is_side])) / (~is_side).sum()

    before, after = before_mC[is_known_m, c], after_mC[is_known_m, c]
    changes = [place(before, is_side) - place(after, is_side) for is_side in (is_there, ~is_there)]
    error = np.sqrt(sum(change.var(ddof=1) / len(change) for change in changes))
    return float(stats.t.sf(changes[0].mean() / max(error, 1e-12), fewer - 1))


def estimate_errors(summary: Summary, workers: Groups) -> np.ndarray:
    """Return the standard error [G] of each worker's result over the test samples; NaN where it is not known."""
    count = summary.get("worker_test_samples") or np.nan
    if workers.metric.is_share:
        return estimate_share_errors(workers.values_G, count)
    low, high = np.array(summary.get(f"test_{workers.metric.name}_interval") or [np.nan] * 2, float)
    return np.full(len(workers.names), (high - low) / (2 * 1.96) * np.sqrt(summary.get("test_samples", 0) / count))


def estimate_share_errors(shares_G: np.ndarray, count: float | np.ndarray) -> np.ndarray:
    """Return the standard errors [G] of shares of so many samples; those of 0 and 1 have one too."""
    smoothed_G = (shares_G * count + 1) / (count + 2)
    return np.sqrt(smoothed_G * (1 - smoothed_G) / np.maximum(count, 1))


def find_losers_over_seeds(records: Sequence[Mapping[str, Any]]) -> list[Loser]:
    """List those that lost by a paired t-test over the comparisons of several seeds, or within most of the seeds."""
    losers: list[Loser] = []
    stages = find_unpruned(records[0]), "stage2"
    if not all(stages[0] in one for one in records):
        return losers
    for read in (read_classes, read_workers):
        before_S, after_S = ([g for one in records if (g := read(one[stage]))] for stage in stages)
        if len(before_S + after_S) < 2 * len(records) or len({tuple(one.names) for one in before_S + after_S}) > 1:
            continue
        first, S = before_S[0], len(records)
        losses_SG = np.array([before.measure_loss(after) for before, after in zip(before_S, after_S, strict=True)])
        error_G = losses_SG.std(0, ddof=1) / np.sqrt(S)
        # Few test samples can give all seeds the very same loss, which says nothing of its spread.
        p_values_G = stats.t.sf(losses_SG.mean(0) / np.where(error_G > 1e-9, error_G, np.inf), S - 1)
        named = [loser["name"] for one in records for loser in one["losers"] if loser["kind"] == first.kind]
        p_values_G[[2 * named.count(name) > S for name in first.names]] = 0
        before, after = (
            Groups(first.kind, first.names, first.metric, np.mean([one.values_G for one in each], 0))
            for each in (before_S, after_S)
        )
        losers += before.list_losers(after, p_values_G)
    return losers
