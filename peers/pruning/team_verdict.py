"""Compare the models of a pruning on all owners' test samples, by masked sums, and word the verdict.

Legend: M models (all samples, pruned, random; only the first if nothing went), k own test samples, D floats of a row.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import astuple, dataclass

import numpy as np
import scipy.stats
import torch
from torch import Tensor

from decentralized.peers.exchange.pools import LinkedPool
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.utils.registry import AUTO
from decentralized.utils.statistics import FEWEST_TO_COMPARE, paired_interval
from decentralized.utils.stored.checked_json import Count
from decentralized.utils.stored.run_result import Metric
from decentralized.utils.stored.sentences import (
    NOTHING_REMOVED,
    describe_differences,
    describe_missed_classes,
    spell_method,
)
from decentralized.workers.evaluation import losses_of_each, predictions

ALL, PRUNED, RANDOM = range(3)
ACCURACY = Metric()


@dataclass(frozen=True)
class Results:
    """Hold the test results [M] of the team or of one owner, and on how many of its samples each model has trained."""

    test_samples: Count
    training_samples: list[Count]
    accuracies: list[float]
    losses: list[float]


@dataclass(frozen=True)
class Change:
    """Hold a mean difference, and the ends of its paired 95 % interval."""

    mean: float
    low: float
    high: float

    def __str__(self) -> str:
        return f"{self.mean:+.3f} [{self.low:+.3f}, {self.high:+.3f}]"


@dataclass(frozen=True)
class Lead:
    """Hold the pruned model's results minus those of another."""

    accuracy: Change
    loss: Change


@dataclass(frozen=True)
class Verdict:
    """Hold what a pruning has shown. The leads are None if nothing went, or the test samples are too few."""

    team: Results
    own: Results
    over_stage1: Lead | None
    over_random: Lead | None
    notes: list[str]


def compare_models(
    job: TeamJob, models: Sequence[Tensor], kept_counts: Sequence[int], pool: LinkedPool, notes: list[str]
) -> Verdict:
    """Test the models [1, D] with the other owners."""
    M = len(models)
    labels_k = job.dataset.test_targets_m
    ids_k = torch.arange(len(labels_k))
    models_MD = torch.cat(list(models))
    hits_Mk = (predictions(job.engine, models_MD, job.test_samples, ids_k).cpu() == labels_k).numpy()
    losses_Mk = losses_of_each(job.engine, models_MD, job.test_samples, ids_k).cpu().numpy()
    if M > 1:
        missed = [c for c in labels_k.unique().tolist() if not hits_Mk[PRUNED, labels_k.numpy() == c].any()]
        notes = notes + describe_missed_classes([job.dataset.task.names[c] for c in missed], "test sample of yours")
    own_sizes_M = [len(job.train_ids)] + [kept_counts[pool.post.me]] * (M - 1)
    own = Results(len(ids_k), own_sizes_M, hits_Mk.mean(1).tolist(), losses_Mk.mean(1).tolist())

    count = sum(outline.test for outline in job.outlines.values())
    sizes_M = [int(job.whole_N.sum())] + [sum(kept_counts)] * (M - 1)
    accuracies_M = pool.count([hits_Mk.sum(1)]) / count
    losses_M = pool.add([losses_Mk.sum(1)]) / count
    team = Results(count, sizes_M, accuracies_M.tolist(), losses_M.tolist())
    if M == 1 or count < FEWEST_TO_COMPARE:
        return Verdict(team, own, None, None, notes)

    def measure_lead(other: int) -> Lead:
        return Lead(
            accuracy=compare_hits(hits_Mk[PRUNED], hits_Mk[other], count, pool),
            loss=compare_losses(losses_Mk[PRUNED] - losses_Mk[other], count, pool),
        )

    return Verdict(team, own, measure_lead(ALL), measure_lead(RANDOM), notes)


def compare_hits(hits_k: np.ndarray, other_hits_k: np.ndarray, count: int, pool: LinkedPool) -> Change:
    """Return the lead in accuracy on all ``count`` test samples, from those that only one model gets right."""
    won, lost = pool.count([[np.sum(hits_k & ~other_hits_k), np.sum(other_hits_k & ~hits_k)]])
    differences = np.repeat([1, -1, 0], [won, lost, count - won - lost])
    return Change(*paired_interval(differences > 0, differences < 0))


def compare_losses(differences_k: np.ndarray, count: int, pool: LinkedPool) -> Change:
    """Return the mean difference of the losses on all ``count`` test samples, with Student's interval."""
    total, squares = pool.add([np.array([differences_k.sum(), np.square(differences_k).sum()])]).tolist()
    mean = total / count
    variance = max(squares - count * mean**2, 0) / (count - 1)
    half = float(scipy.stats.t.ppf(0.975, count - 1)) * math.sqrt(variance / count)
    return Change(mean, mean - half, mean + half)


def name_models(pruning: Pruning) -> list[str]:
    """Return what tables and figures call the three models."""
    return ["all samples", spell_method(pruning.method), "random"]


def describe_team_verdict(verdict: Verdict, pruning: Pruning) -> list[str]:
    """Return the notes, a table of the models, and what follows from it."""
    return [*verdict.notes, *tabulate_results(verdict, name_models(pruning)), *conclude_verdict(verdict, pruning)]


def conclude_verdict(verdict: Verdict, pruning: Pruning) -> list[str]:
    """Return how the pruned model compares with the others."""
    lines = []
    over_stage1, over_random = verdict.over_stage1, verdict.over_random
    if len(verdict.team.losses) == 1:
        lines.append(NOTHING_REMOVED if pruning.share == AUTO else "this share removes nothing, so nothing was trained")
    elif over_stage1 is None or over_random is None:
        lines.append(f"no verdict: that needs {FEWEST_TO_COMPARE} test samples in the team")
    else:
        scope = "over all owners' test samples"
        leads = astuple(over_stage1.accuracy), astuple(over_random.accuracy)
        lines.append(str(describe_differences(pruning.method, ACCURACY, *leads, scope)))
        lines.append(f"  loss: {over_random.loss} against random, {over_stage1.loss} against all samples")
    return lines


def tabulate_results(verdict: Verdict, names: Sequence[str]) -> list[str]:
    """Return a row for each model, with the team's results on the left and the owner's part on the right."""
    team_heading = f"team: {verdict.team.test_samples:,} tested"
    own_heading = f"you: {verdict.own.test_samples:,} tested"
    columns = f"{'samples':>12}{'accuracy':>10}{'loss':>8}"
    lines = [f"{'':11}{team_heading:>30}{own_heading:>30}", f"{'trained on':11}{columns}{columns}"]
    for model, name in enumerate(names[: len(verdict.team.losses)]):
        line = f"{name:11}"
        for results in verdict.team, verdict.own:
            accuracy = ACCURACY.format(results.accuracies[model])
            line += f"{results.training_samples[model]:12,}{accuracy:>10}{results.losses[model]:8.3f}"
        lines.append(line)
    return lines
