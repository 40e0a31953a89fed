"""Compare the models of a pruning on all owners' test samples, by masked sums, and word the verdict.

Legend: M models (stage 1, stage 2 and its controls; only the first if nothing was trained), N owners, k own test
samples, D floats of a row.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import astuple, dataclass, field, replace
from typing import Annotated, Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.tasks.task import Task
from decentralized.peers.exchange.pools import LinkedPool
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.peers.upgrade import sums_verdict_guards
from decentralized.pruning.stage2.fallback import ValidationSums, should_fall_back, sum_validation
from decentralized.pruning.stage2.losing_groups import find_losing_classes, list_missed_classes
from decentralized.pruning.stage2.paired_results import compare
from decentralized.storage.checked_json import Count, Key
from decentralized.storage.pruning_sentences import (
    EQUAL_STEPS,
    NOTHING_REMOVED,
    SUBJECTS,
    describe_fallback,
    describe_losers,
    describe_missed_classes,
    describe_verdict,
    spell_method,
)
from decentralized.storage.run_result import Metric
from decentralized.storage.sentences import WORSE, align_columns, describe_relation
from decentralized.training.measuring.final_result import figures_of, measure_lead
from decentralized.training.measuring.guessing import is_guessing_classes
from decentralized.training.measuring.owner_figures import compute_answers
from decentralized.utils.registry import AUTO, AUTO_SELECTION
from decentralized.utils.statistics import FEWEST_TO_COMPARE
from decentralized.workers.evaluation import compute_outputs, losses_of_each, predictions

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
    epochs: list[float] | None = None  # of both stages, if stage 2 has its own length
    has_picked_checks: Annotated[bool, Key(default=False)] = False  # at any owner
    is_guessing: Annotated[bool, Key(default=False)] = False  # stage 1
    validation_losses: list[float] | None = None  # of both stages, if they make auto hand back stage 1
    is_by_label_check: Annotated[bool, Key(default=False)] = False  # auto has found no harm

    @property
    def has_new_model(self) -> bool:
        """Return whether the result is another model than that of stage 1."""
        return len(self.team.losses) > PRUNED and self.validation_losses is None

    @property
    def is_withheld(self) -> bool:
        """Return whether the test cannot tell which model is better."""
        return self.has_picked_checks or self.is_guessing


def compare_models(
    job: TeamJob,
    models: Sequence[Tensor],
    kept_counts: Sequence[int],
    pool: LinkedPool,
    notes: list[str],
    controls: Mapping[str, Sequence[int]] | None = None,
    has_picked_checks: bool = False,
) -> Verdict:
    """Test the models [1, D] with the other owners. ``controls``: the owners' samples [N] in each, by its method.
    ``has_picked_checks``: this owner has."""
    controls = {"random": kept_counts} if controls is None else controls
    M = len(models)
    labels_k = job.dataset.test_targets_m
    ids_k = torch.arange(len(labels_k))
    models_MD = torch.cat(list(models))
    predicted_Mk = predictions(job.engine, models_MD, job.test_samples, ids_k).cpu().numpy()
    hits_Mk = predicted_Mk == labels_k.numpy()
    losses_Mk = losses_of_each(job.engine, models_MD, job.test_samples, ids_k).cpu().numpy()
    if M > 1:
        notes = notes + describe_own_losses(job.dataset.task, labels_k.numpy(), predicted_Mk)
    sizes_MN = np.array([job.whole_N.tolist(), kept_counts, *controls.values()][:M])
    own = Results(len(ids_k), sizes_MN[:, pool.post.me].tolist(), hits_Mk.mean(1).tolist(), losses_Mk.mean(1).tolist())

    count = sum(outline.test for outline in job.outlines.values())
    accuracies_M = pool.count([hits_Mk.sum(1)]) / count
    losses_M = pool.add([losses_Mk.sum(1)]) / count
    team = Results(count, sizes_MN.sum(1).tolist(), accuracies_M.tolist(), losses_M.tolist())
    if M == 1 or count < FEWEST_TO_COMPARE:
        return Verdict(team, own, None, None, notes, controls=list(controls))

    tables = [pd.DataFrame({"is_right": hits_Mk[model], "loss": losses_Mk[model]}) for model in range(M)]

    def compare_with(other: int) -> Lead:
        changes = compare(tables[PRUNED], tables[other], count, pool)
        return Lead(accuracy=Change(*changes["is_right"]), loss=Change(*changes["loss"]))

    over_stage1 = compare_with(ALL)
    leads = {method: compare_with(model) for model, method in enumerate(controls, start=PRUNED + 1)}
    verdict = Verdict(team, own, over_stage1, leads.get("random"), notes, leads.get("noprune"), list(controls))
    if not sums_verdict_guards(pool.team_format):
        return replace(verdict, has_picked_checks=has_picked_checks)
    [picking_owners] = pool.count([[int(has_picked_checks)]])
    is_guessing = is_team_guessing(job, models[ALL], pool)
    return replace(verdict, has_picked_checks=bool(picking_owners), is_guessing=is_guessing)


def check_for_fallback(job: TeamJob, models: Sequence[Tensor], size: int, pool: LinkedPool) -> list[float] | None:
    """Return the validation losses of both stages if ``auto`` hands back stage 1. ``size``: own samples that judge."""
    own_sums = ValidationSums(0, 0, 0, 0, 0)
    if size:
        ids_v = job.val_ids[:size]
        stage1_1vC = compute_outputs(job.engine, models[ALL], job.samples, ids_v)
        stage2_1vC = compute_outputs(job.engine, models[PRUNED], job.samples, ids_v)
        own_sums = sum_validation(stage1_1vC, stage2_1vC, job.dataset.targets_n[ids_v])
    sums = ValidationSums(*pool.add([np.array(own_sums, dtype=float)]).tolist())
    return [sums.stage1_loss / sums.samples, sums.stage2_loss / sums.samples] if should_fall_back(sums) else None


def describe_own_losses(task: Task, labels_k: np.ndarray, predicted_Mk: np.ndarray) -> list[str]:
    """Return what this owner has lost by stage 2, which the team's mean can hide. A simulation tests the classes on all
    test samples. Sums of paired results by class would be too few to hide an owner's part."""
    if not len(labels_k):
        return []
    predicted = predicted_Mk[ALL], predicted_Mk[PRUNED]
    before, after = (figures_of(task, predicted_k, labels_k) for predicted_k in predicted)
    lines = describe_missed_classes(list_missed_classes(after), "test sample of yours")
    if losers := find_losing_classes(before, after, task.names, labels_k, predicted):
        lines.append(f"on your test samples, {describe_losers(losers, ACCURACY)}")
    lead = measure_lead(task, predicted_Mk[PRUNED], predicted_Mk[ALL], labels_k)
    if len(labels_k) >= FEWEST_TO_COMPARE and describe_relation(lead, ACCURACY) == WORSE:
        lines.append(f"on your test samples, the new model is worse than stage 1 ({ACCURACY.format_change(lead)})")
    return lines


def is_team_guessing(job: TeamJob, model_1D: Tensor, pool: LinkedPool) -> bool:
    """Return whether a constant answer would do as well as this model, on all owners' test samples."""
    labels_k, C = job.dataset.test_targets_m.numpy(), job.dataset.task.num_outputs
    [answers] = compute_answers(job, job.make_fleet(), model_1D)
    own_2C = [np.bincount(labels, minlength=C) for labels in (labels_k, labels_k[answers.predicted_m == labels_k])]
    counts_C, hits_C = pool.count([np.concatenate(own_2C)]).reshape(2, C)
    own_auroc = answers.measure_auroc(labels_k)  # areas do not add up, so their mean stands for the team's
    auroc_sum, tested = pool.add([len(labels_k) * np.array([own_auroc, 1]) if np.isfinite(own_auroc) else np.zeros(2)])
    counts_C, hits_C = counts_C[counts_C > 0], hits_C[counts_C > 0]
    accuracy, balanced_accuracy = hits_C.sum() / counts_C.sum(), np.mean(hits_C / counts_C)
    return is_guessing_classes(counts_C, accuracy, balanced_accuracy, auroc_sum / tested if tested else 0)


def name_models(pruning: Pruning, verdict: Verdict) -> list[str]:
    """Return what tables and figures call the models."""
    controls = [EQUAL_STEPS if method == "noprune" else method for method in verdict.controls]
    return ["all samples", CLEANED.get(pruning.method) or name_remover(pruning, verdict), *controls]


def name_remover(pruning: Pruning, verdict: Verdict) -> str:
    """Return what has removed the samples: the scores of a method, or the label check alone."""
    return "label check" if verdict.is_by_label_check else spell_method(pruning.method)


def describe_team_verdict(verdict: Verdict, pruning: Pruning) -> list[str]:
    """Return the notes, a table of the models, and what follows from it."""
    table = tabulate_results(verdict, name_models(pruning, verdict))
    return [*verdict.notes, *table, *conclude_verdict(verdict, pruning)]


def conclude_verdict(verdict: Verdict, pruning: Pruning) -> list[str]:
    """Return how the new model compares with the others."""
    if len(verdict.team.losses) == 1:
        if pruning.is_cleaning:
            return ["no owner's training label is called wrong, so nothing was trained"]
        return [NOTHING_REMOVED if pruning.share == AUTO else "this share removes nothing, so nothing was trained"]
    if verdict.over_stage1 is None:
        lines = [f"no verdict: that needs {FEWEST_TO_COMPARE} test samples in the team"]
        return lines if verdict.has_new_model else [*lines, describe_fallback(losses=verdict.validation_losses)]
    subject = SUBJECTS.get(pruning.method) or f"pruning by {name_remover(pruning, verdict)}"
    text = str(describe_verdict(make_comparison(verdict, pruning), ACCURACY, subject, "over all owners' test samples"))
    if verdict.is_withheld:
        return [text]
    leads = {"random": verdict.over_random, "all samples": verdict.over_stage1, EQUAL_STEPS: verdict.over_equal_steps}
    return [text, "  loss: " + ", ".join(f"{lead.loss} against {name}" for name, lead in leads.items() if lead)]


def make_comparison(verdict: Verdict, pruning: Pruning) -> dict[str, Any]:
    """Return the verdict as a simulation records it, so that it gets the same words and the same caveats.

    It names no command that separates scores and selection, since a team has no method ``random_scores``."""
    samples = verdict.team.training_samples
    leads = {"stage1": verdict.over_stage1, "random": verdict.over_random, "equal_steps": verdict.over_equal_steps}
    return {
        "algorithm": pruning.method,
        "ratio": samples[PRUNED] / samples[ALL],
        "selection": None if pruning.is_cleaning else AUTO_SELECTION,
        "is_by_label_check": verdict.is_by_label_check,
        "is_continued": pruning.is_continued,
        "epochs": verdict.epochs,
        "saved": {"samples": samples[: PRUNED + 1]},
        "has_picked_checks": verdict.has_picked_checks,
        "is_guessing": verdict.is_guessing,
        "fallbacks": int(verdict.validation_losses is not None),
        "validation_losses": verdict.validation_losses,
        **{f"over_{name}": astuple(lead.accuracy) for name, lead in leads.items() if lead},
    }


def tabulate_results(verdict: Verdict, names: Sequence[str]) -> list[str]:
    """Return a row for each model, with the team's results on the left and the owner's part on the right."""
    columns = ["\n".join(["", "trained on", *names[: len(verdict.team.losses)]])]
    for whose, results in ("team", verdict.team), ("you", verdict.own):
        rows = [["   samples", "accuracy", "loss"]]  # the indentation parts the two sides
        for samples, accuracy, loss in zip(results.training_samples, results.accuracies, results.losses, strict=False):
            rows.append([f"{samples:,}", ACCURACY.format(accuracy), f"{loss:.3f}"])
        columns.append(f"{whose}: {results.test_samples:,} tested\n{align_columns(rows, sides=())}")
    return align_columns([columns]).split("\n")
