"""Compare the models of a pruning on all owners' test samples, by masked sums, and word the verdict.

Legend: M models (stage 1, stage 2 and its controls; only the first if nothing was trained), N owners, k own test
samples, D floats of a row.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import astuple, dataclass, field
from typing import Annotated

import numpy as np
import scipy.stats
import torch
from torch import Tensor

from decentralized.peers.exchange.pools import LinkedPool
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.utils.registry import AUTO
from decentralized.utils.statistics import FEWEST_TO_COMPARE, paired_interval
from decentralized.utils.stored.checked_json import Count, Key
from decentralized.utils.stored.pruning_sentences import (
    EQUAL_STEPS,
    NOTHING_REMOVED,
    describe_differences,
    describe_missed_classes,
    spell_method,
)
from decentralized.utils.stored.run_result import Metric
from decentralized.workers.evaluation import losses_of_each, predictions

ALL, PRUNED, RANDOM = range(3)
ACCURACY = Metric()
CLEANED = {"drop": "without wrong labels", "relabel": "corrected labels"}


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
    """Hold what a pruning has shown. The leads are None without such a model, or if the test samples are too few.
    ``controls``: their methods. ``pruning``: older verdicts have it in the name of their folder."""

    team: Results
    own: Results
    over_stage1: Lead | None
    over_random: Lead | None
    notes: list[str]
    over_equal_steps: Lead | None = None
    controls: Annotated[list[str], Key(default=["random"])] = field(default_factory=lambda: ["random"])
    pruning: Pruning | None = None


def compare_models(
    job: TeamJob,
    models: Sequence[Tensor],
    kept_counts: Sequence[int],
    pool: LinkedPool,
    notes: list[str],
    controls: Mapping[str, Sequence[int]] | None = None,
) -> Verdict:
    """Test the models [1, D] with the other owners. ``controls``: the owners' samples [N] in each, by its method."""
    controls = {"random": kept_counts} if controls is None else controls
    M = len(models)
    labels_k = job.dataset.test_targets_m
    ids_k = torch.arange(len(labels_k))
    models_MD = torch.cat(list(models))
    hits_Mk = (predictions(job.engine, models_MD, job.test_samples, ids_k).cpu() == labels_k).numpy()
    losses_Mk = losses_of_each(job.engine, models_MD, job.test_samples, ids_k).cpu().numpy()
    if M > 1:
        missed = [c for c in labels_k.unique().tolist() if not hits_Mk[PRUNED, labels_k.numpy() == c].any()]
        notes = notes + describe_missed_classes([job.dataset.task.names[c] for c in missed], "test sample of yours")
    sizes_MN = np.array([job.whole_N.tolist(), kept_counts, *controls.values()][:M])
    own = Results(len(ids_k), sizes_MN[:, pool.post.me].tolist(), hits_Mk.mean(1).tolist(), losses_Mk.mean(1).tolist())

    count = sum(outline.test for outline in job.outlines.values())
    accuracies_M = pool.count([hits_Mk.sum(1)]) / count
    losses_M = pool.add([losses_Mk.sum(1)]) / count
    team = Results(count, sizes_MN.sum(1).tolist(), accuracies_M.tolist(), losses_M.tolist())
    if M == 1 or count < FEWEST_TO_COMPARE:
        return Verdict(team, own, None, None, notes, controls=list(controls))

    def measure_lead(other: int) -> Lead:
        return Lead(
            accuracy=compare_hits(hits_Mk[PRUNED], hits_Mk[other], count, pool),
            loss=compare_losses(losses_Mk[PRUNED] - losses_Mk[other], count, pool),
        )

    over_stage1 = measure_lead(ALL)
    leads = {method: measure_lead(model) for model, method in enumerate(controls, start=PRUNED + 1)}
    return Verdict(team, own, over_stage1, leads.get("random"), notes, leads.get("noprune"), list(controls))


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


def name_models(pruning: Pruning, controls: Sequence[str] = ("random",)) -> list[str]:
    """Return what tables and figures call the models."""
    stage2 = CLEANED.get(pruning.method) or spell_method(pruning.method)
    return ["all samples", stage2, *(EQUAL_STEPS if method == "noprune" else method for method in controls)]


def describe_team_verdict(verdict: Verdict, pruning: Pruning) -> list[str]:
    """Return the notes, a table of the models, and what follows from it."""
    table = tabulate_results(verdict, name_models(pruning, verdict.controls))
    return [*verdict.notes, *table, *conclude_verdict(verdict, pruning)]


def conclude_verdict(verdict: Verdict, pruning: Pruning) -> list[str]:
    """Return how the new model compares with the others."""
    if len(verdict.team.losses) == 1:
        if pruning.is_cleaning:
            return ["no owner's training label is called wrong, so nothing was trained"]
        return [NOTHING_REMOVED if pruning.share == AUTO else "this share removes nothing, so nothing was trained"]
    if verdict.over_stage1 is None:
        return [f"no verdict: that needs {FEWEST_TO_COMPARE} test samples in the team"]
    leads = {"random": verdict.over_random, "all samples": verdict.over_stage1, EQUAL_STEPS: verdict.over_equal_steps}
    over_random, over_stage1, over_equal_steps = (astuple(lead.accuracy) if lead else None for lead in leads.values())
    scope = "over all owners' test samples"
    accuracies = describe_differences(pruning.method, ACCURACY, over_stage1, over_random, scope, over_equal_steps)
    losses = ", ".join(f"{lead.loss} against {name}" for name, lead in leads.items() if lead)
    return [str(accuracies), f"  loss: {losses}"]


def tabulate_results(verdict: Verdict, names: Sequence[str]) -> list[str]:
    """Return a row for each model, with the team's results on the left and the owner's part on the right."""
    team_heading = f"team: {verdict.team.test_samples:,} tested"
    own_heading = f"you: {verdict.own.test_samples:,} tested"
    columns = f"{'samples':>12}{'accuracy':>10}{'loss':>8}"
    names = names[: len(verdict.team.losses)]
    width = max(map(len, names))
    lines = [f"{'':{width}}{team_heading:>30}{own_heading:>30}", f"{'trained on':{width}}{columns}{columns}"]
    for model, name in enumerate(names):
        line = f"{name:{width}}"
        for results in verdict.team, verdict.own:
            accuracy = ACCURACY.format(results.accuracies[model])
            line += f"{results.training_samples[model]:12,}{accuracy:>10}{results.losses[model]:8.3f}"
        lines.append(line)
    return lines
