"""Whether scores will predict retraining, before any are computed: a warning from what is known of the run, and
``--smoothness``, which measures it.

Metasmoothness says how straight the way is on which trained models move as weights of samples change, at the price of
two retrainings a group: a derivative predicts retraining where that way is nearly straight. Engstrom et al. 2025 (arXiv
2503.13751, definition 2) train at z, z + h v and z + 2 h v and ask whether consecutive finite differences of the
parameters have the same signs, each parameter weighted by how far it moved:

    S = sum_d |a_d| sign(a_d) sign(b_d) / sum_d |a_d|
    a = theta(z + h v) - theta(z),   b = theta(z + 2 h v) - theta(z + h v)

1: straight; 0: the second half of the way knows nothing of the first. Here z are the weights of the training samples,
v = -1 on a random group and h = 1/2: the group is switched off in two halves, which is the step that the audit takes.
The size of the step matters: gradients of a ReLU network jump where a unit switches, so that with smaller steps the
jumps, not the slope, decide (digits, MLP: 0.9 at the size of a group, 0.4 at a thousandth of it).

Legend: M groups, g samples of a group, n samples, N workers, P trainable floats.
"""

from __future__ import annotations

import math
import warnings
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import torch
from torch import Tensor

from decentralized.attribution.if_variants import doubt_convergence, read_last_layer
from decentralized.attribution.method import get_limits
from decentralized.scoring import retrain
from decentralized.scoring.formulas import describe_doubt, is_centred, strip_formula
from decentralized.scoring.method_limits import (
    SMOOTH,
    choose_explainer,
    count_planned_steps,
    doubt_flags,
    find_rough_part,
    find_scoring_obstacle,
    plan_explainer,
)
from decentralized.scoring.own_methods import label_method
from decentralized.scoring.retrain import StoredResults
from decentralized.scoring.selections import announce_selections, choose_selection
from decentralized.scoring.stage1 import (
    FEW_VALIDATION_SAMPLES,
    Stage1,
    choose_objective,
    describe_objective,
    warn_of_small_validation,
)
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import UNSCORED, spell_method
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.score_files import describe_weights, is_outdated, read_scores
from decentralized.storage.score_sentences import relate_to_ceiling
from decentralized.storage.sentences import describe_guessing
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.validation_set import advise_more_validation
from decentralized.training.measuring.guessing import is_guessing
from decentralized.training.run_start import list_deviations
from decentralized.utils.config.network_kinds import is_fine_tuning
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.config.recipes import PUBLISHED, PUBLISHED_PRUNING, PUBLISHED_SELECTIONS, describe_variant
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import Progress, bar, ignored, say_once
from decentralized.utils.registry import AUTO, BASELINES, EXACT_METHOD, RANDOM_SCORES, get_selection_entry
from decentralized.utils.statistics import mean_interval

DIRECTIONS = 4  # random groups along which smoothness is measured; each adds two retrainings
FAIR_LDS = 0.5  # below it scores predict retraining badly
FEW_TO_PRUNE_BY = 300  # validation samples; with 143 pruning clean digits gained nothing
WEAK = 0.5  # test accuracy; with 0.45 the lowest scores of photographs had few wrong labels
MOST_REMOVED = 0.4  # at once: without the 40 % lowest-scored samples the loss was worse than without random ones


def introduce_stage1(stage1: Stage1) -> None:
    """Name the selection, unless that was done before the training, and say if the model only guesses."""
    if stage1.config.recipe == PUBLISHED and not stage1.config.quiet:  # which cannot change a finished training
        say_once(describe_variant("training", stage1.config.recipe, list_deviations(stage1.job)))
    announce_variant(stage1.config, stage1.job)
    announce_selections(stage1.config, stage1.job)
    warn_of_guessing(stage1)


def warn_of_guessing(stage1: Stage1) -> None:
    """Warn where stage 1 has learned nothing that a pruning could keep or lose."""
    if is_guessing(stage1.job.dataset, stage1.summary):
        warnings.warn(describe_guessing(stage1.summary, stage1.config.to_json()), stacklevel=2)


def introduce_pruning(config: PruningConfig, job: Job) -> None:
    """Name the selection, and give the warnings that the flags determine. A command prints each of them only once."""
    announce_variant(config, job)
    announce_selections(config, job)
    warn_of_small_validation(config, job)
    is_measured = config.audit or config.smoothness  # which then decides
    steps = count_planned_steps(config, job)
    pruning = list_ranking_methods(config, choose_selection(config, job, config.train_ratio, config.selection))

    def doubt(method: str) -> str | None:
        return None if is_measured else doubt_flags(config, job, steps, method)

    warn_of_flags(config, job, pruning, doubt, plan_explainer(config, job) if config.explain else None)
    advise_on_network(config, job, pruning)


def announce_variant(config: PruningConfig, job: Job) -> None:
    """Say whether a pruning by scores is the published one."""
    if config.prunes_by in (None, *UNSCORED, RANDOM_SCORES) or config.stage == 1 or config.quiet:
        return
    settings = {
        "score_formula": "centred" if is_centred(config, str(config.prunes_by)) else "published",
        "objective": choose_objective(config, job),
        "selection": choose_selection(config, job, config.train_ratio, config.selection),
    }
    deviations = {name: value for name, value in settings.items() if value != PUBLISHED_PRUNING[name]}
    if settings["selection"] in PUBLISHED_SELECTIONS:
        deviations.pop("selection", None)
    say_once(describe_variant("pruning", config.recipe, deviations))


def advise_on_network(config: PruningConfig, job: Job, ranking_methods: set[str]) -> None:
    """Name a smooth network if the command uses ``cascade``, and no warning does so."""
    if config.audit or config.smoothness or config.edges or (config.prunes_by == EXACT_METHOD and not ranking_methods):
        suggest_smooth_network(job)


def suggest_smooth_network(job: Job) -> None:
    """Name a network that suits ``cascade``, if this one does not."""
    if find_rough_part(job) and not is_fine_tuning(vars(job.config)):
        say_once(f"cascade needs a smooth training, which {job.config.model} lacks: --model cnn_smooth_stem suits it")


def warn_of_unreliable_scores(stage1: Stage1) -> None:
    """Warn where the scores by which this run is about to be pruned or explained are unlikely to predict retraining."""
    pruning = list_ranking_methods(stage1.config, stage1.selection)
    explainer = find_explainer(stage1) if stage1.config.explain else None
    warn_of_flags(stage1.config, stage1.job, pruning, lambda method: find_doubt(stage1, method), explainer)
    advise_on_network(stage1.config, stage1.job, pruning)
    accuracy = stage1.summary.get("test_accuracy")
    if pruning and accuracy is not None and accuracy < WEAK:
        warnings.warn(
            f"the model is right for only {100 * accuracy:.0f} % of the test samples, and a weak model hardly finds "
            "wrong labels: use a better --model",
            stacklevel=2,
        )


def find_explainer(stage1: Stage1) -> str:
    """Return the method that explains the predictions of a finished run."""
    obstacle = find_scoring_obstacle(stage1.job, stage1.summary, stage1.run_dir)
    return choose_explainer(stage1.config, stage1.job, lambda method: obstacle or find_doubt(stage1, method))


def list_ranking_methods(config: PruningConfig, selection: str) -> set[str]:
    """Return the methods that prune by their highest scores. Other selections do not need reliable scores."""
    methods = {config.prunes_by or "noprune"} - {*UNSCORED, *BASELINES}
    return methods if get_selection_entry(selection).is_ranking else set()


def warn_of_flags(
    config: PruningConfig, job: Job, pruning: set[str], doubt: Callable[[str], str | None], explainer: str | None = None
) -> None:
    """Warn of each cause of unreliable scores in a line of its own."""
    doubts: dict[str, list[str]] = {}
    for method in sorted(pruning | ({explainer} if explainer else set())):
        if reason := doubt(method):
            doubts.setdefault(reason, []).append(spell_method(method))
    lines = [describe_doubt(names, why) for why, names in doubts.items()]
    kept = 1 if config.train_ratio == AUTO or config.chooses else config.train_ratio
    removed = 1 - kept ** (1 / config.prune_steps)
    if pruning and removed >= MOST_REMOVED:
        lines.append(
            f"removing {100 * removed:.0f} % of the samples at once is beyond what scores can predict: add "
            "--prune_steps, or for labelled data --selection cover"
        )
    count = len(job.val_ids)
    if pruning and FEW_VALIDATION_SAMPLES <= count < FEW_TO_PRUNE_BY and not job.corruption.get("flipped"):
        lines.append(
            f"with {count} validation samples pruning helps only where many labels are wrong: "
            f"{advise_more_validation(job.dataset)}"
        )
    for line in lines:
        warnings.warn(f"{line} (docs/manual/influence.md)", stacklevel=3)


def doubt_pruning_scores(stage1: Stage1, method: str) -> str | None:
    """Return what the warnings of a command hold against the scores of a pruning, for its verdict; None for nothing.

    It is found anew, since stored scores are used again without their warning.
    """
    return doubt_scores(stage1, strip_formula(method), has_ranks=get_selection_entry(stage1.selection).is_ranking)


def doubt_scores(stage1: Stage1, method: str, has_ranks: bool = True) -> str | None:
    """Return all reasons to doubt the scores of a method. ``has_ranks``: single scores are compared, as in a figure."""
    doubts = []
    limits = get_limits(method)
    if has_ranks and limits.needs_converged_layer:
        layer = read_last_layer(stage1.run, stage1.config.target)
        doubts.append(doubt_convergence(layer, stage1.run.weight_decay))
    if has_ranks and limits.is_influence:
        doubts.append(find_doubt(stage1, method))
    return "; ".join(filter(None, doubts)) or None


def find_doubt(stage1: Stage1, method: str) -> str | None:
    """Return the reason why scores of a method are unlikely to predict retraining; None where there is none. An audit
    of this run decides, then its metasmoothness, and where neither was measured its network and its settings."""
    if (audited := read_audited_lds(stage1, method)) is not None:
        lds, low = audited
        if lds < FAIR_LDS:
            return f"the audit of this run found a rank correlation of {lds:.2f}"
        return None if low > 0 else f"the rank correlation in the audit of this run, {lds:.2f}, is not significant"
    return doubt_flags(stage1.config, stage1.job, stage1.run.num_steps, method, read_measured_smoothness(stage1))


def read_audited_lds(stage1: Stage1, method: str) -> tuple[float, float] | None:
    """Return the LDS of a method and the lower end of its interval, where this run was audited. After an audit with
    repeats, both are shares of the ceiling."""
    path = RunFolder(stage1.folder).audit_path
    if not path.is_file():
        return None
    try:
        record = read_json(path)
        judged_by = {name: record[name] for name in ("target", "objective") if name in record}
        if record["run"] != stage1.job.identity["digest"] or judged_by != describe_objective(stage1.config):
            return None
        label = label_method(stage1.config, method)
        found = record["methods"][label]
        if is_of_outdated_scores(stage1, label, found.get("scores")):
            return None
        return relate_to_ceiling(float(found["lds"]), float(found["interval"][0]), record.get("ceiling"))
    except (UsageError, KeyError, TypeError, IndexError, ValueError):  # it is damaged, or of another version
        return None


def is_of_outdated_scores(stage1: Stage1, label: str, digest: str | None) -> bool:
    """Return whether the digest in an audit is that of scores which ignored the weights of the samples."""
    path = RunFolder(stage1.folder).locate_scores(label)
    if not describe_weights(vars(stage1.config)) or not path.is_dir():
        return False
    stored = read_scores(path)
    settings = stored.pop("settings")
    return is_outdated(settings, vars(stage1.config)) and digest in (None, digest_tensors(stored))


# ---- metasmoothness -------------------------------------------------------------------------------------------------


def measure_smoothness(stage1: Stage1) -> dict[str, Any]:
    """Measure the metasmoothness of a run along the first groups of an audit. Return the record with its mean and
    interval, which is also written. What was measured before is read."""
    config, job, rounds = stage1.config, stage1.job, stage1.run.rounds
    removed = retrain.draw_groups(stage1)[:DIRECTIONS].tolist()
    results = open_smoothness(stage1)
    room = retrain.choose_fleet_size(job, 1 + 2 * len(removed), config.memory_gb * 1e9)
    parts = [part.tolist() for part in torch.arange(len(removed)).split(max(1, (room - 1) // 2))]
    parts = results.list_missing(parts)

    def describe_work(part: list[int]) -> dict[str, Any]:
        return {"rounds": rounds, "removed": [removed[i] for i in part], "side_by_side": room}

    def count_rounds(part: list[int]) -> int:
        return rounds * -(-(1 + 2 * len(part)) // room)

    with bar(sum(map(count_rounds, parts)), "metasmoothness", "round", config.quiet) as ticks:

        def compute_here(part: list[int]) -> list[float]:
            return compute_smoothness(job, **describe_work(part), progress=ticks.update)

        results.compute("smoothness", parts, describe_work, compute_here, lambda part: ticks.update(count_rounds(part)))
    values = [results.values[i] for i in range(len(removed))]
    mean, low, high = mean_interval(values)
    record = {
        "mean": mean, "interval": [low, high], "values": values, "smooth": mean >= SMOOTH,
        "optimizer": config.optimizer, "fraction": config.audit_fraction,
    }  # fmt: skip
    write_json(RunFolder(stage1.folder).smoothness_path, record)
    return record


def open_smoothness(stage1: Stage1) -> StoredResults:
    """Open the results that were measured along the first groups."""
    digest = digest_tensors({"groups": retrain.draw_groups(stage1)[:DIRECTIONS]})
    return StoredResults(stage1, "smoothness", {"rounds": stage1.run.rounds, "groups": digest})


def read_measured_smoothness(stage1: Stage1) -> float | None:
    """Return the metasmoothness of a run where it was measured already; None elsewhere."""
    values = list(open_smoothness(stage1).values.values())
    return sum(values) / len(values) if values and all(map(math.isfinite, values)) else None


def compute_smoothness(
    job: Job, rounds: int, removed: Sequence[Sequence[int]], side_by_side: int, progress: Progress = ignored
) -> list[float]:
    """Train with each group of ``removed`` samples at full, half and no weight, ``side_by_side`` trainings at once, and
    return the metasmoothness along each."""
    weights_n = job.sample_weights_n
    off_Mn = retrain.mask_samples(weights_n, removed)
    both_Mn = torch.stack([(weights_n + off_Mn) / 2, off_Mn], dim=1).flatten(0, 1)
    masks_Mn = torch.cat([weights_n[None], both_Mn])

    def train_each() -> Iterator[Tensor]:
        for part_Mn in masks_Mn.split(side_by_side):
            fleet = retrain.train_replicas(job, rounds, part_Mn, progress)
            yield from fleet.rows_RD[:, : fleet.layout.P].unflatten(0, (len(part_Mn), -1))

    parameters_NP = train_each()
    whole_NP = next(parameters_NP)
    return [compare_steps(whole_NP, next(parameters_NP), next(parameters_NP)) for _ in removed]


def compare_steps(whole_NP: Tensor, half_NP: Tensor, without_NP: Tensor) -> float:
    """Return S in [-1, 1] from the final parameters of three trainings, with the group at full weight, at half of it
    and at none; NaN where the first step moved nothing, or a training diverged."""
    first_NP, second_NP = (half_NP - whole_NP).double(), (without_NP - half_NP).double()
    return float((first_NP * second_NP.sign()).sum() / first_NP.abs().sum())


def run_smoothness(job: Job, work: dict[str, Any]) -> list[float | str]:
    """Do the ``work`` of a recipe: return the metasmoothness along each group of ``removed`` samples."""
    is_sound = retrain.is_complete(work, len(job.sample_weights_n), rounds=int, side_by_side=int)
    if not is_sound or work["side_by_side"] < 1:
        raise UsageError("smoothness is 'rounds', 'side_by_side', and for each direction the ids of 'removed' samples.")
    arguments = {name: work[name] for name in ("rounds", "removed", "side_by_side")}
    return retrain.to_json(compute_smoothness(job, **arguments))
