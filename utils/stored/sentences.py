"""Sentences about results, for the terminal and for reports."""

from __future__ import annotations

import math
import re
import unicodedata
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.utils.process.progress import say
from decentralized.utils.process.shell_words import join_words, quote_word
from decentralized.utils.registry import AUTO, RANDOM_SCORES, Share, get_selection_entry, list_selections
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_result import Interval, Metric, Result, spell_metric
from decentralized.utils.stored.schema import Loser
from decentralized.utils.wording import count_noun

DIFFERENT = 0.02  # of accuracy, or as a share of another metric: workers that differ by more are mentioned
BETTER, WORSE, NO_DIFFERENCE = "better than", "worse than", "not significantly different from"
COMMON = 0.6  # share of the test samples from which a class may drown out the others
FAR_APART = 0.05  # accuracies of the best and the worst worker, from which other settings are suggested
CLEANINGS = {"drop": "dropping wrong labels", "relabel": "replacing wrong labels"}  # by the value of --wrong_labels
EQUAL_STEPS = "all samples for as many steps"
REFITS = {
    "alone": "a new last layer on the checked samples alone",
    "stage1": "stage 1, refitted",
    "stage2": "stage 2, refitted",
}
MOST_LOSERS = 2  # classes, and workers, that a verdict names
MOST_MISSED = 5  # classes that it names as never right
DRAWING = "drawing the plots and the report (--no-plots skips this)"
LONGEST_NAME = 36  # letters of an owner's name that are printed

# ---- a run ----------------------------------------------------------------------------------------------------------


def format_value(metric: Metric, value: float | None, deviation: float | None) -> str:
    """Return a value, or a mean over seeds with its standard deviation."""
    if deviation is None:
        return metric.format(value)
    return f"{metric.format(value)} ± {f'{100 * deviation:.1f}' if metric.is_share else f'{deviation:.2g}'}"


def shorten_name(name: str) -> str:
    """Return a name on one line, without control characters, and without its middle where it is long."""
    letters = " ".join(name.split())
    name = "".join(letter for letter in letters if unicodedata.category(letter) not in ("Cc", "Cf", "Cs"))
    half = LONGEST_NAME // 2
    return name if len(name) <= LONGEST_NAME else f"{name[: half - 1]}...{name[2 - half :]}"


def describe_result(result: Result, has_one_worker: bool = False) -> str:
    """Return how good the model of a run is, or the mean over seeds."""
    whose = "averaged model" if result.has_consensus else "mean of the workers' own models"
    if has_one_worker:
        whose = ""
    others = [f"{spell_metric(name)} {Metric(name).format(other)}" for name, other in result.others.items()]
    seeds = f"mean and standard deviation of {result.seeds} seeds" if result.deviation is not None else ""
    constant = (
        (f"the same prediction for all samples{' in some seeds' * (result.seeds > 1)}") if result.is_constant else ""
    )
    differs = "the stored model predicts differently" if result.model_difference else ""
    details = "; ".join(filter(None, (whose, ", ".join(others), seeds, constant, differs)))
    line = f"test {result.metric.words} {format_value(result.metric, result.value, result.deviation)}"
    return f"{line} ({details})" if details else line


def describe_workers(result: Result, alone: float | None = None) -> str:
    """Return the result of the worst worker, where workers differ, and the mean of workers that were trained ``alone``;
    empty where there is neither."""
    parts, metric, values_N = [], result.metric, result.workers_N
    if values_N is not None and len(values_N) > 1 and np.isfinite(values_N).any():
        worst = int(np.nanargmin(values_N) if metric.higher_is_better else np.nanargmax(values_N))
        scale = 1.0 if metric.is_share else max(float(np.nanmax(np.abs(values_N))), 1e-9)
        if float(np.nanmax(values_N) - np.nanmin(values_N)) > DIFFERENT * scale:
            name = result.worker_names.get(worst)
            who = f"(worker {worst})" if name is None else f"({shorten_name(name)}, on the test samples of all owners)"
            parts.append(f"worst worker {metric.format(values_N[worst])} {who}")
    if alone is not None:
        parts.append(f"trained alone, the workers reach {metric.format(alone)} on average on all test samples")
    return "; ".join(parts)


def advise_on_workers(result: Result) -> str:
    """Return which flag would bring the workers together, by the measurements in
    docs/measurements/algorithms-results.md; empty where they agree."""
    if result.workers_N is None or not result.metric.is_share or not np.isfinite(result.workers_N).any():
        return ""
    if np.nanmax(result.workers_N) - np.nanmin(result.workers_N) < FAR_APART:
        return ""
    return (
        "the workers' results differ widely: --recipe skewed usually brings them together (other ways: "
        "docs/manual/algorithms.md)"
    )


def describe_constant_answer(summary: Mapping[str, Any], config: Mapping[str, Any]) -> str:
    """Return that a model gives one answer whatever the sample is, and which flags may help."""
    fact = f"the model always gives the same prediction ({summary['constant_answer']})"
    team = summary.get("team")
    if team and team.get("epsilon"):  # such a team has no training flags, and its budget is spent
        return f"{fact} on your test samples: do not rely on it for your data"
    tries = ["more --epochs", "a smaller --lr"]
    if config.get("optimizer") in ("sgd", "nesterov"):
        tries.append("--optimizer adamw with --lr 0.001")
    if config.get("protocol") == "ridge":
        tries = ["a pretrained --model"]
    commonest = summary.get("commonest") or {}
    if commonest.get("name") == summary["constant_answer"] and commonest["share"] > COMMON:
        tries = ["--class_weights balanced"] * (not config.get("class_weights")) + tries
    action = "make a new team file with the command 'next', and try" if team else "try"
    return f"{fact}: {action} {', or '.join(tries)}"


def describe_guessing(summary: Mapping[str, Any], config: Mapping[str, Any]) -> str:
    """Return that a model has learned nothing, and which flags may help."""
    result = Result.of(summary)
    remedy = "a pretrained --model" if config.get("protocol") == "ridge" else "more --epochs, another --lr or --model"
    value = f"test {result.metric.words} {result.metric.format(result.value)}"
    return f"the model is no better than guessing ({value}): try {remedy}"


def describe_model_difference(summary: Mapping[str, Any]) -> str:
    """Return that the model file of a run does not give the answers that the run has measured."""
    return (
        f"the stored model is not the one that was tested: {summary['model_difference']}; do not rely on its "
        "predictions, and check that a network of your own keeps all its state in parameters and buffers"
    )


def describe_length(result: Result) -> str:
    """Return how long a run was."""
    is_best = result.rounds < result.rounds_trained
    best = f" (the best after {result.rounds:.4g} of {result.rounds_trained:.4g} rounds)" if is_best else ""
    return f"{result.epochs:.4g} epoch{'s' * (result.epochs != 1)}{best} in {result.seconds:.0f} s"


def describe_trainings(trainings: Sequence[str], seeds: int, is_resumed: bool) -> str:
    """Return the line that announces the trainings of a command; empty where there are none."""
    heading = f"trainings for each of {seeds} seeds" if seeds > 1 else "trainings"
    if is_resumed:
        heading += ", unless finished"
    return f"{heading}: {'; '.join(trainings)}" if trainings else ""


def compare_forecasts(result: Result) -> tuple[str, bool] | None:
    """Return how a model compares with simple models on the same samples, and whether it is better than all of them;
    None where there are none. Without intervals there are only the values. It is never better than all if one was
    left out."""
    metric, own = result.metric, result.value
    if result.compared_by:
        metric = Metric(result.compared_by)
        own = result.others.get(result.compared_by)
    if not result.forecasts or own is None:
        return None
    values = ", ".join(f"{name} {metric.format(value, False)}" for name, value in result.forecasts.items())
    values = f"{metric.words}: model {metric.format(own, False)}, {values}"
    if result.compared_by:
        values += " (all with the same class weights)"
    relations = relate_to_forecasts(result)
    if not relations:
        return f"test {values}", False
    parts = [f"{said} the {name} ({metric.format_change(result.leads[name])})" for name, said in relations.items()]
    text = f"the model is {' and '.join(parts)}; 95 % intervals over the test samples; {values}"
    return text, set(relations.values()) == {BETTER} and not result.left_out_models


def describe_left_out_models(summary: Mapping[str, Any]) -> str:
    """Return which simple models were too costly to fit, and how to add them; empty where there are none."""
    names = Result.of(summary).left_out_models
    if not names:
        return ""
    models = " and ".join(names)
    line = f"the model is not compared with {models}, which would take long to fit: add --all_simple_models"
    return line if summary.get("team") else f"{line}; a finished run also needs --resume"  # a real owner always resumes


def relate_to_forecasts(result: Result) -> dict[str, str]:
    """Return whether a model is better than each simple model, worse, or neither."""
    return {name: describe_relation(lead, result.metric) for name, lead in result.leads.items()}


def announce_drawing(is_quiet: bool) -> None:
    """Say that plots are being drawn, which can take longer than the training."""
    if not is_quiet:
        say(DRAWING)


def describe_old_report(folder: Path) -> str:
    """Return a further line on how to update the report in a folder; empty where there is none."""
    if not RunFolder(folder).report_path.is_file():
        return ""
    commands = [f"python -m visualization.{name} {quote_word(folder)}" for name in ("plot_utils", "report")]
    return "\n  ".join(["\nreport.html is out of date; to draw the plots and write it again:", *commands])


def describe_privacy(found: Mapping[str, Any]) -> str:
    """Return the privacy loss of a run, from ``privacy`` of its summary."""
    if found["epsilon"] is None:
        return f"privacy: none, gradients were only clipped to {found['clip']:g}"
    return (
        f"privacy: epsilon {found['epsilon']:.3g} at delta {found['delta']:.2g} for the samples of worker "
        f"{found['worker']}, the least protected (noise {found['noise']:g}, clip {found['clip']:g})"
    )


# ---- pruning --------------------------------------------------------------------------------------------------------

SHORT_METHODS = {
    "dice": "DICE",
    "delete": "Delete",
    "dice_centred": "centred DICE",
    "delete_centred": "centred Delete",
    "dice_published": "published DICE",
    "delete_published": "published Delete",
    "if": "IF",
    "el2n": "EL2N",
    "random_scores": "random scores",
    "noprune": "unchanged data",
    "drop": "wrong labels dropped",
    "relabel": "wrong labels replaced",
}
UNSCORED = ("random", "noprune", *CLEANINGS)  # prunings in which no score has a say
KEEPING_ALL = ("noprune", "relabel")  # these remove no sample, whatever share their records have
SUBJECTS = {"random": "random pruning", "noprune": "retraining without pruning", **CLEANINGS}  # of their verdicts
RANDOM_CONTROL, ALL_SAMPLES = "random pruning of the same size", "training on all samples"
CORRECTING = "correcting"
DISTILLATION = "distillation"
STILL_ACTING = "the removed samples still act through stage 1's probabilities, so distillation deletes no data"
CONTINUED = "continued from stage 1"
STILL_IN_WEIGHTS = (
    "removed samples still act through the weights: this neither deletes data, nor shows that the kept samples suffice"
)
LABELS_IN_WEIGHTS = "the former labels still act through the weights"
TOO_FEW_SEEDS = "two seeds are too few to tell"
NO_VERDICT = "no verdict, because the model of stage 1 is no better than guessing"
PICKED = "no verdict, because the checked samples that validate and test seem picked, not drawn at random"
USE_PICKED = "mark these rows train in a column split, and also check a random sample"
FURTHER_STEPS = "the further steps alone may explain a gain: remove --no-control to measure that"
ONLY_CONTINUED = "nothing was removed, so no difference is due to the pruning"
NOTHING_REMOVED = "no sample is measurably harmful or called wrong, so nothing was removed or trained again"
LOSS = Metric("loss", higher_is_better=False)
NO_CHECK = "the samples were chosen without the label check"
REWEIGHTED = "unlike in stage 1, workers are weighted by their samples: --worker_weights samples makes both alike"
SMALL_SHARE = 1 / 3  # up to here, grown samples are worth their cost


def spell_method(method: str, is_centred: bool | None = None) -> str:
    """Return the short name of a method for legends, tables and verdicts, such as "IF". ``is_centred``: None where a
    record names no formula."""
    name = SHORT_METHODS.get(method, method)
    if is_centred is None:
        return name
    return SHORT_METHODS.get(f"{method}_{spell_formula(is_centred)}", name)


def spell_formula(is_centred: bool) -> str:
    """Return a formula of DICE and Delete as ``--score_formula`` names it."""
    return "centred" if is_centred else "published"


def spell_selection(selection: str) -> str:
    """Return a value of ``--selection`` as legends, tables and verdicts name it."""
    return get_selection_entry(selection).label or selection


def get_selection(pruning: Mapping[str, Any]) -> str | None:
    """Return the selection of a pruning; None where no scores select. A record that names none means ``top``."""
    if pruning.get("algorithm") in (None, *UNSCORED):
        return None
    return str(pruning.get("selection") or "top")


def name_pruning(pruning: Mapping[str, Any]) -> str:
    """Return the method of a pruning or a comparison with its selection, such as "IF (cover)" or "DICE (top) in 2
    steps"."""
    if pruning["algorithm"] == "noprune" and pruning.get("is_control"):
        return EQUAL_STEPS
    name = spell_method(pruning["algorithm"], pruning.get("is_centred"))
    if selection := get_selection(pruning):
        name += f" ({spell_selection(selection)})"
    if pruning.get("steps", 1) > 1:
        name += f" in {pruning['steps']} steps"
    if pruning.get("folds", 1) > 1:
        name += f" by {pruning['folds']} folds"
    if judge := pruning.get("judge"):
        name += f", judged by {judge}"
    return name


def name_stage2(record: Mapping[str, Any], method: str = "") -> str:
    """Return the method of a stage 2, its share, and how its training differs. ``method`` replaces its name."""
    parts = [method or name_pruning(record)]
    if record["algorithm"] not in KEEPING_ALL:
        parts.append(describe_kept(record["ratio"]))
    parts.append(describe_stage2_training(record))
    return ", ".join(filter(None, parts))


def name_change(algorithms: Sequence[str | None]) -> str:
    """Return what these stages have done to the data. None stands for a stage 1."""
    return CORRECTING if set(algorithms) - {None, "noprune"} == {"relabel"} else "pruning"


def describe_judge(name: str, accuracy: float) -> str:
    """Return how well a pretrained judge classifies. It may be a better model than any stage."""
    return f"the judge {name} itself has a test accuracy of {100 * accuracy:.1f} %"


def describe_removers(counts: Mapping[str, int]) -> str:
    """Return how many samples went by a pretrained judge, and how many by the scores."""
    return f"{count_noun(counts['judge'], 'sample')} went by the judge, and {counts['scores']:,} more by the scores"


def format_share(share: Share) -> str:
    """Return a share of the samples as a percentage."""
    return AUTO if share == AUTO else f"{100 * share:.4g} %"


def describe_kept(share: Share) -> str:
    """Return a share as part of a name, such as "20 % kept"."""
    return "automatic share" if share == AUTO else f"{format_share(share)} kept"


def is_unchanged(record: Mapping[str, Any]) -> bool:
    """Return whether ``auto`` has removed nothing in a comparison, so that stage 1 stands for stage 2."""
    return bool(record.get("is_auto")) and record["runs"]["stage2"] == record["runs"]["stage1"]


def describe_stage2_training(record: Mapping[str, Any]) -> str:
    """Return how stage 2 of a comparison or a sweep was trained differently, such as "2 epochs instead of 5"; empty
    where it was trained like stage 1."""
    changes = []
    before, after, unit = _get_lengths(record)
    if record.get("is_continued"):
        changes.append(f"{count_noun(round(after, 2), unit)} {CONTINUED}" if after else CONTINUED)
    elif after != before:
        changes.append(f"{count_noun(round(after, 2), unit)} instead of {round(before, 2):,g}")
    if models := record.get("models"):
        changes.append(f"{models[1]} instead of {models[0]}")
    if record.get("is_distilled"):
        changes.append(DISTILLATION)
    return " and ".join(changes)


def _get_lengths(record: Mapping[str, Any]) -> tuple[float, float, str]:
    """Return the lengths of both stages, and their unit. Older records have only rounds, the oldest nothing."""
    if epochs := record.get("epochs"):
        return epochs[0], epochs[1], "epoch"
    rounds = (record.get("saved") or {}).get("rounds") or (0, 0)
    return rounds[0], rounds[1], "round"


def has_too_few_seeds(record: Mapping[str, Any]) -> bool:
    """Return whether a comparison is over two seeds, whose 95 % interval is too wide to say anything."""
    return record.get("seeds") == 2


def describe_verdict(record: Mapping[str, Any], metric: Metric, subject: str = "") -> str | None:
    """Return what a comparison shows: a heading, and an indented line for each difference and each caveat.

    ``subject`` replaces the usual beginning, "pruning by IF (cover)". Return None where nothing could be compared.
    """
    subject = subject or SUBJECTS.get(record["algorithm"]) or f"pruning by {name_pruning(record)}"
    if is_unchanged(record):
        return "\n  ".join([f"{subject}: {NOTHING_REMOVED}", *_describe_missing_evidence(record)])
    if record.get("has_picked_checks"):
        return f"{subject}: {PICKED}\n  {USE_PICKED}"
    if record.get("is_guessing") and not record.get("refits"):  # which need no good stage 1
        return f"{subject}: {NO_VERDICT}"
    if training := describe_stage2_training(record):
        subject += f" with {training}"
    if record.get("refits") and not has_too_few_seeds(record):
        return "\n  ".join([*_describe_refits(record, metric, subject), *_list_caveats(record)])
    over_stage1, over_random, over_equal_steps = (record.get(f"over_{n}") for n in ("stage1", "random", "equal_steps"))
    losers, seeds = record.get("losers") or (), record.get("seeds", 1)
    if has_too_few_seeds(record):
        lines = [f"{subject}: {TOO_FEW_SEEDS}; use --seeds 5"]
        for other, change in _list_changes(over_stage1, over_random, over_equal_steps).items():
            lines.append(f"on average {metric.format_change((change[0], math.nan, math.nan))} over {other}")
        text: str | None = "\n  ".join([*lines, *describe_losers(losers, metric).splitlines()])
    else:
        scope = f"over {seeds} seeds" if seeds > 1 else "over the test samples"
        text = describe_differences(
            record["algorithm"], metric, over_stage1, over_random, scope, over_equal_steps, losers, subject
        )
    if text is None:
        return None
    return "\n  ".join([text, *_list_caveats(record)])


def _describe_refits(record: Mapping[str, Any], metric: Metric, subject: str) -> list[str]:
    """Return how the refitted stage 2 compares with what else could be made of the same checked samples."""
    seeds = record.get("seeds", 1)
    lines = [f"{subject} and refitting; 95 % intervals over {f'{seeds} seeds' if seeds > 1 else 'the test samples'}:"]
    for name, other in (("stage2", ALL_SAMPLES), ("alone", REFITS["alone"]), ("stage1", REFITS["stage1"])):
        lead = record["refits"][name]["lead"]
        lines.append(f"{describe_relation(lead, metric)} {other} ({metric.format_change(lead)})")
    if (lead := record.get("over_equal_steps")) is not None:
        relation = describe_relation(lead, metric)
        lines.append(f"before the refit, {relation} {EQUAL_STEPS} ({metric.format_change(lead)})")
    return lines


def _describe_missing_evidence(record: Mapping[str, Any]) -> list[str]:
    lines = list(record.get("no_harm") or ())
    if record.get("check_failure"):
        lines.append(f"{NO_CHECK}: {record['check_failure']}")
    return lines


def _has_same_samples(record: Mapping[str, Any]) -> bool:
    """Return whether a pruning has kept all samples."""
    before, after = (record.get("saved") or {}).get("samples") or (0, 0)  # the oldest records lack them
    return 0 < before == after and record["algorithm"] != "relabel"


def _list_caveats(record: Mapping[str, Any]) -> list[str]:
    """Return what the result hides, and what else than the pruning may explain it."""
    caveats = describe_missed_classes(record.get("missed_classes") or ())
    if record.get("is_distilled"):
        caveats.append(STILL_ACTING)
    if record.get("removed_by"):
        caveats.append(describe_removers(record["removed_by"]))
    caveats += _describe_missing_evidence(record)
    if has_joint_causes(record):
        caveats.append(f"any gain comes from {name_causes(record['selection'])} together")
    if record.get("is_reweighted"):
        caveats.append(REWEIGHTED)
    before, after, _ = _get_lengths(record)
    if record.get("is_continued") and record["algorithm"] != "noprune":
        if record["algorithm"] == "relabel":
            caveats.append(LABELS_IN_WEIGHTS)
        elif record["ratio"] < 1:
            caveats.append(STILL_IN_WEIGHTS)
        if record.get("over_equal_steps") is None:
            caveats.append(ONLY_CONTINUED if _has_same_samples(record) else FURTHER_STEPS)
    elif after < before and record["algorithm"] != "noprune":
        caveat = "stage 2 was shorter, and that alone may explain a worse result than with all samples"
        if record.get("over_equal_steps") is None and not record.get("models"):  # which may have its own length
            caveat += "; remove --no-control to measure this effect too"
        caveats.append(caveat)
    entry = get_selection_entry(get_selection(record))
    if (doubt := record.get("doubt")) and not entry.has_harm_test:  # which needs no exact ranks
        caveats.append(describe_doubt(doubt))
        if entry.reassurance:
            caveats[-1] += f"; {entry.reassurance}"
    return caveats


def describe_doubt(doubt: str) -> str:
    """Return why scores may be unreliable, and what that concerns."""
    return f"the scores of single samples may be unreliable, but not the measured test results: {doubt}"


def describe_missed_classes(names: Sequence[str], samples: str = "test sample") -> list[str]:
    """Return a line on the classes that a new model never gets right, or none."""
    shown = [repr(shorten_name(name)) for name in names[:MOST_MISSED]]
    if len(names) > MOST_MISSED:
        shown.append(f"{len(names) - MOST_MISSED} more")
    classes = f"{'classes' if len(names) > 1 else 'class'} {', '.join(shown)}"
    return [f"the new model gets no {samples} of the {classes} right"] if names else []


def describe_causes(selection: str | None) -> str:
    """Return that the scores are not all that tells a pruning from a random one; empty where they are."""
    if selection is None or get_selection_entry(selection).is_ranking:
        return ""
    return f"a gain over random comes from {name_causes(selection)} together; an experiment also tries random scores"


def name_causes(selection: str) -> str:
    """Return all that decides which samples a selection keeps."""
    has_check = get_selection_entry(selection.partition(" or ")[0]).has_label_check
    return "scores, selection and label check" if has_check else "scores and selection"


def has_joint_causes(record: Mapping[str, Any]) -> bool:
    """Return whether the pruning of a comparison could also gain with random scores."""
    selection = get_selection(record)
    is_scored = selection is not None and record["algorithm"] != RANDOM_SCORES and record.get("ratio") != 1
    return is_scored and not get_selection_entry(selection).is_ranking


def advise_score_control(record: Mapping[str, Any], stage1: Path) -> str:
    """Return the command that shows what the scores alone gain; empty where the verdict names no other cause."""
    if not has_joint_causes(record) or record.get("is_guessing") or record.get("has_picked_checks"):
        return ""
    if is_unchanged(record):
        return ""
    if not (flags := record.get("control_flags")):  # older records lack them, and those of a program's objects
        return f"to see what the scores add, repeat the pruning with the method {RANDOM_SCORES}"
    if record.get("seeds", 1) > 1:
        return f"to see what the scores add, repeat the command with {join_words(flags[:3])}"
    run = stage1.parent if stage1.name == "stage1" else stage1
    return f"to see what the scores add: python main_pruned.py {join_words(['--stage1_dir', run, *flags])}"


def _list_changes(
    over_stage1: Interval | None, over_random: Interval | None, over_equal_steps: Interval | None
) -> dict[str, Interval]:
    """Return the differences that are known, by what stage 2 is compared with."""
    changes = {RANDOM_CONTROL: over_random, ALL_SAMPLES: over_stage1, EQUAL_STEPS: over_equal_steps}
    return {other: change for other, change in changes.items() if change is not None}


def describe_differences(
    method: str,
    metric: Metric,
    over_stage1: Interval | None,
    over_random: Interval | None,
    scope: str,
    over_equal_steps: Interval | None = None,
    losers: Sequence[Loser] = (),
    subject: str = "",
) -> str | None:
    """Return whether training on the samples that a method keeps is better than on random ones and than on all, and who
    lost by it, each on a line of its own. ``scope``: the source of variation that the intervals cover."""
    subject = subject or SUBJECTS.get(method) or f"pruning by {spell_method(method)}"
    changes = _list_changes(over_stage1, over_random, over_equal_steps)
    losses = describe_losers(losers, metric).splitlines()
    if not changes:
        return "\n  ".join([f"{subject}:", *losses]) if losses else None
    relations = {other: describe_relation(change, metric) for other, change in changes.items()}
    if set(relations.values()) == {NO_DIFFERENCE}:
        subject += " made no measurable difference on average" if losses else " made no measurable difference"
        lines = [f"{metric.format_change(change)} over {other}" for other, change in changes.items()]
    else:
        lines = [f"{relations[other]} {other} ({metric.format_change(change)})" for other, change in changes.items()]
    return "\n  ".join([f"{subject}; 95 % intervals {scope}:", *lines, *losses])


def describe_losers(losers: Sequence[Loser], first: Metric) -> str:
    """Return a line on the classes that lost most, and one on the workers; empty where none did. ``first``: the metric
    of the run."""
    lines = []
    for kind, plural in (("class", "classes"), ("worker", "workers")):
        found = [one for one in losers if one["kind"] == kind]
        parts = []
        for one in found[:MOST_LOSERS]:
            metric = first if one["metric"] == first.name else Metric(one["metric"])
            change = f"from {metric.format(one['before'])} to {metric.format(one['after'])}"
            parts.append(f"{kind} {repr(one['name']) if kind == 'class' else one['name']} ({metric.words} {change})")
        if (more := len(found) - MOST_LOSERS) > 0:
            parts.append(count_noun(more, f"more {kind}", f"more {plural}"))
        if parts:
            lines.append(f"measurably worse than with all samples: {', '.join(parts)}")
    return "\n".join(lines)


def title_comparison(record: Mapping[str, Any]) -> str:
    """Return the title of the figure of a comparison that ``RunFolder.read_comparison`` has read: what was trained, and
    how it compares with random pruning or else with all samples."""
    subject = name_stage2(record)
    if record.get("has_picked_checks"):
        return f"{subject}: {PICKED}"
    if record.get("is_guessing"):
        return f"{subject}: {NO_VERDICT}"
    if has_too_few_seeds(record):
        return f"{subject}: {TOO_FEW_SEEDS}"
    others = {"over_random": "random pruning", "over_equal_steps": EQUAL_STEPS, "over_stage1": ALL_SAMPLES}
    for key, other in others.items():
        if record.get(key) is not None:
            return f"{subject}: {describe_relation(record[key], record['metric'])} {other}"
    return subject


def explain_selections(selections: Sequence[str | None]) -> list[str]:
    """Return what these selections do."""
    entries = {name: entry for name, entry in list_selections().items() if name in selections}
    return [f"{spell_selection(name)}: {entry.meaning}" for name, entry in entries.items() if not entry.is_ranking]


def suggest_pruning(record: Mapping[str, Any], share: float) -> list[str]:
    """Return what to try after a comparison or sweep whose smallest ``share`` is small, unless nothing was lost."""
    if record.get("algorithm") in ("noprune", *CLEANINGS) or record.get("is_guessing"):
        return []
    if (change := record.get("over_stage1")) is not None:
        metric = record.get("metric")
        if not isinstance(metric, Metric):
            metric = Metric.of(record if metric else record.get("stage1", {}))
        if describe_relation(change, metric) != WORSE:
            return []
    selection = record.get("selection")  # none is recorded where only the highest scores can be kept
    if share <= SMALL_SHARE and selection and not get_selection_entry(selection).count_trainings:
        return [
            "with a third of the samples or less, --selection grow often keeps better samples, at the cost of up to 4 "
            "trainings"
        ]
    return []


def describe_growing_cost(record: Mapping[str, Any], share: float) -> str:
    """Return how many trainings ``--selection grow`` takes for a share; empty for other selections."""
    if not record.get("trainings") or share == 1:
        return ""
    return (
        f"cost: up to {record['trainings']:.2g} trainings for each share: stage 2, and the trainings that choose its "
        "samples"
    )


def describe_savings(saved: Mapping[str, Sequence[int]]) -> str:
    """Return what stage 2 has less than stage 1, from the samples and rounds of both; empty where it is nothing."""
    (samples, kept), (rounds, made) = saved["samples"], saved["rounds"]
    removed = f"removed {samples - kept:,} of {samples:,} samples"
    if made < rounds:
        time = f"stage 2 made {made:,} rounds after the {rounds:,} of stage 1"
        return f"{removed}, and {time}" if kept < samples else time
    steps = "as many steps as stage 1 (--stage2_epochs makes fewer)" if made == rounds else "more steps than stage 1"
    return f"{removed}, but saved no time: stage 2 makes {steps}" if kept < samples else ""


def describe_relation(change: Interval, metric: Metric) -> str:
    """Return whether a difference is a gain, a loss or neither."""
    _, low, high = change
    if not low > 0 and not high < 0:
        return NO_DIFFERENCE
    return BETTER if (low > 0) == metric.higher_is_better else WORSE


def describe_comparison(
    record: Mapping[str, Any], has_advice: bool = True, smaller: Mapping[str, Any] | None = None
) -> str:
    """Return a table of the trainings of a comparison, of one run or over seeds, and its verdict. ``has_advice``: also
    suggest what to try next. ``smaller``: the comparison of a further share."""
    metric = Metric.of(record if "metric" in record else record["stage1"])
    rows = [["training", "samples", f"test {metric.words}", "test loss"], *_tabulate_stages(record, metric)]
    verdict = record["verdict"]
    if smaller:
        rows += [row for row in _tabulate_stages(smaller, metric) if row not in rows]
        verdict = _join_verdicts(record, smaller, metric)
    lines = [align_columns(rows), verdict]
    if (saved := record.get("saved")) and saved["rounds"][1] < saved["rounds"][0]:
        lines.append(describe_savings(saved))
    lines.append(describe_growing_cost(record, record["ratio"]))
    if has_advice:
        lines += suggest_pruning(record, record["ratio"])
    return "\n".join(filter(None, lines))


def _join_verdicts(record: Mapping[str, Any], smaller: Mapping[str, Any], metric: Metric) -> str:
    """Return the verdicts on two shares in few words."""
    if record.get("no_harm"):
        record, smaller = ({**share, "no_harm": ["no sample proved harmful"]} for share in (record, smaller))
    first, second = (
        (describe_verdict(share, metric, f"keeping {_name_share(share)}") or "").splitlines()
        for share in (record, smaller)
    )
    if first and second:
        second[0] = re.sub("; 95 % intervals .*", ":", second[0])  # the first heading has said it
    shared = set(_list_caveats(smaller))  # said once, at the end
    return "\n".join([*(line for line in first if line.strip() not in shared), *second])


def _tabulate_stages(record: Mapping[str, Any], metric: Metric) -> list[list[str]]:
    """Return the name, the samples, the test result and the test loss of each training of a comparison."""
    samples, kept = (f"{count:,}" for count in record["saved"]["samples"]) if "saved" in record else ("", "")
    share = "" if record["algorithm"] == "relabel" else f", {_name_share(record)}"
    stages = {
        "stage1": ("all samples", samples),
        "equal_steps": (EQUAL_STEPS, samples),
        "stage2": (name_pruning({**record, "judge": None}) + share, kept),
        "control": (f"random, {_name_share(record)}", kept),
    }

    def format_cell(stage: str, shown: Metric) -> str:
        if spread := record.get(f"{stage}_test_{shown.name}"):
            return format_value(shown, spread["mean"], spread["std"])
        return shown.format(record[stage].get(f"test_{shown.name}")) if record.get(stage) else ""

    rows = [[*head, format_cell(stage, metric), format_cell(stage, LOSS)] for stage, head in stages.items()]
    for name, refit in (record.get("refits") or {}).items():
        results = [(shown, f"test_{shown.name}") for shown in (metric, LOSS)]
        cells = [format_value(shown, refit[key], refit.get(f"{key}_std")) for shown, key in results]
        rows.append([REFITS[name], "" if name == "alone" else samples, *cells])
    if record.get("judge"):
        rows.append([f"the judge itself, {record['judge']}", "", metric.format(record["judge_accuracy"]), ""])
    return [row for row in rows if row[2]]


def _name_share(record: Mapping[str, Any]) -> str:
    return AUTO if record.get("is_auto") else format_share(record["ratio"])


def describe_sweep(record: Mapping[str, Any], has_advice: bool = True) -> str:
    """Return a table of the test metric, with a row for each method and a column for each share of samples kept.
    ``has_advice``: as of :func:`describe_comparison`."""
    metric = Metric.of(record)
    key = f"test_{metric.name}"
    rows = [[f"test {metric.words}", *(f"{format_share(ratio)} kept" for ratio in record["ratios"])]]
    for method, entry in record["methods"].items():
        deviations = entry.get(f"{key}_std") or [None] * len(entry[key])
        cells = [format_value(metric, value, std) for value, std in zip(entry[key], deviations, strict=True)]
        rows.append([name_swept_method(method, record), *cells])
    unpruned = [
        f"{name} {format_value(metric, record[stage][key], record[stage].get(f'{key}_std'))}"
        for stage, name in (("stage1", "all samples"), ("equal_steps", EQUAL_STEPS))
        if stage in record
    ]
    lines = [align_columns(rows), ", ".join(unpruned), *list_sweep_notes(record, has_advice)]
    return "\n".join(filter(None, lines))


def list_sweep_notes(record: Mapping[str, Any], has_advice: bool = True) -> list[str]:
    """Return the lines under the table of a sweep: how its stages 2 were trained, what they cost, and advice."""
    smallest = min(record["ratios"], default=1)
    lines = _describe_missing_evidence(record)
    if record.get("judge"):
        lines.append(describe_judge(record["judge"], record["judge_accuracy"]))
    if training := describe_stage2_training(record):
        lines.append(f"the pruned runs were trained with {training}")
    if has_too_few_seeds(record):
        lines.append(f"{TOO_FEW_SEEDS} the methods apart; use --seeds 5")
    if record.get("is_distilled"):
        lines.append(STILL_ACTING)
    if record.get("is_continued"):
        lines.append(STILL_IN_WEIGHTS)
    if causes := describe_causes(record.get("selection")):
        lines.append(causes)
    if cost := describe_growing_cost(record, smallest):
        lines.append(cost)
    if has_advice:
        lines += explain_selections(str(record.get("selection")).split(" or "))
    if has_advice and smallest <= SMALL_SHARE:
        lines += suggest_pruning(record, smallest)
    return lines


def name_swept_method(method: str, sweep: Mapping[str, Any]) -> str:
    """Return a method of a sweep with its selection. Where a sweep compares selections, its methods are called like
    "if (cover)"."""
    for selection in list_selections():
        if method.endswith(f" ({selection})"):
            return name_pruning({"algorithm": method.removesuffix(f" ({selection})"), "selection": selection})
    return name_pruning({"algorithm": method, **{key: sweep.get(key) for key in ("selection", "is_centred")}})


def align_columns(rows: list[list[str]], is_left: bool = False) -> str:
    """Return rows as a table: the first column begins at the left, the others end at the right unless ``is_left``."""
    pad = str.ljust if is_left else str.rjust
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = []
    for first, *others in rows:
        cells = [pad(cell, width) for cell, width in zip(others, widths[1:], strict=True)]
        lines.append("  ".join([first.ljust(widths[0]), *cells]).rstrip())
    return "\n".join(lines)


def describe_choice(record: Mapping[str, Any]) -> str:
    """Return the share of samples that ``--choose_ratio`` keeps, and why."""
    judged = f"{record['folds']} held-out parts of {record['validation_samples']} validation samples"
    chosen = next((row for row in record["shares"] if row["share"] == record["chosen"]), None)
    if chosen is not None and record["chosen"] != 1:
        return f"keeping {100 * record['chosen']:g} %: the loss on {judged} changes by {_format_row(chosen)}"
    finite = [row for row in record["shares"] if math.isfinite(row["change"])]
    if not finite:
        return "keeping all samples: the retrainings without some of them diverged"
    best = min(finite, key=lambda row: row["change"])
    return (
        f"keeping all samples: no pruning lowers the loss on {judged} significantly (the best, {100 * best['share']:g} "
        f"% kept, changes it by {_format_row(best)})"
    )


def _format_row(row: Mapping[str, Any]) -> str:
    low, high = row["interval"]
    return f"{row['change']:+.4f} [{low:+.4f}, {high:+.4f}]"


# ---- scores ---------------------------------------------------------------------------------------------------------

GOOD_LDS, FAIR_LDS = 0.8, 0.5  # from which on scores predict retraining well, and partly
LOWEST_CEILING = 0.5  # 40 groups often reach it by chance
QUANTITIES = {
    "loss": "a positive score lowers the loss",
    "margin": "a positive score raises the margin, log p - log(1 - p),",
}
METHODS = {  # for records before format 14, which lack the titles
    "cascade": "exact derivative (cascade)",
    "dice": "DICE (dice)",
    "delete": "TracIn (delete)",
    "if": "influence function (if)",
    "random": "random baseline",
}


def name_method(method: str, record: Mapping[str, Any] | None = None) -> str:
    """Return a scoring method under the title that its record has."""
    record = record or {}
    title = record.get("title") or METHODS.get(method, method)
    if method.endswith(("_centred", "_published")):
        return spell_method(method)
    is_centred = record.get("is_centred")
    return title if is_centred is None else f"{title}, {spell_formula(is_centred)}"


def relate_to_ceiling(lds: float, low: float, ceiling: float | None) -> tuple[float, float] | None:
    """Return an LDS and the lower end of its interval as shares of the ceiling; None where noise hides everything."""
    if ceiling is None:
        return lds, low
    if ceiling < LOWEST_CEILING and low <= 0:
        return None
    best = max(ceiling, LOWEST_CEILING, lds)
    return lds / best, low / best


def judge_correlation(lds: float, low: float, high: float, ceiling: float | None = None) -> str:
    """Return how well scores predict retraining, from their rank correlation, its 95 % interval and its ceiling."""
    shares = relate_to_ceiling(lds, low, ceiling)
    if shares is None:
        return "hidden by the seeds' noise"
    if high < 0:
        return "opposite to retraining"
    if low <= 0:
        return "no better than chance"
    return "good" if shares[0] >= GOOD_LDS else "fair" if shares[0] >= FAIR_LDS else "poor"


def describe_audit(record: Mapping[str, Any]) -> str:
    """Return an audit as a table of methods and a few lines."""
    share = f"{100 * record['fraction']:.3g} %"
    rows = [["rank correlation (LDS)", "all samples", "95 % interval", "prediction"]]
    for method, entry in record["methods"].items():
        low, high = entry["interval"]
        judged = judge_correlation(entry["lds"], low, high, record.get("ceiling"))
        rows.append([name_method(method, entry), f"{entry['lds']:.3f}", f"[{low:.3f}, {high:.3f}]", judged])
    lines = [f"scores compared with {record['groups']} retrainings, each without {share} of the samples:"]
    if queries := record.get("queries"):
        rows[0].append(f"mean of {len(queries['samples'])} test samples")
        for row, method in zip(rows[1:], record["methods"], strict=True):
            one = queries["methods"].get(method)
            row.append("" if one is None else f"{one['mean']:.3f} [{one['interval'][0]:.3f}, {one['interval'][1]:.3f}]")
    if "ceiling" in record:
        rows.append(["ceiling", f"{record['ceiling']:.3f}", "", ""])
        if queries:
            rows[-1].append(f"{queries['ceiling']:.3f}")
    lines.append(align_columns(rows))
    if queries and any(entry.get("is_centred") for entry in record["methods"].values()):
        lines.append("single test samples are scored by the published formulas")
    if "ceiling" in record:
        lines.append(describe_ceiling(record["ceiling"]))
    if record["diverged"]:
        groups = ", ".join(map(str, record["diverged"]))
        lines.append(
            f"retraining diverged without group {groups}, which counts as the largest increase in loss: use a smaller "
            "--lr"
        )
    (low, high), mean = record["metasmoothness"]["interval"], record["metasmoothness"]["mean"]
    lines.append(
        f"metasmoothness {mean:.2f} [{low:.2f}, {high:.2f}]; the rank correlations above are the better evidence"
    )
    if record["mislabel"]:
        lines.append(describe_flipped_labels(record["mislabel"]))
    return "\n".join(lines)


def describe_ceiling(ceiling: float) -> str:
    """Return what the ceiling of an audit means."""
    meaning = "each group was retrained with several other seeds, whose noise limits all methods to the ceiling"
    if ceiling < LOWEST_CEILING:
        return f"{meaning}; a larger --audit_fraction, such as 0.5, raises it"
    return f"{meaning}; the words judge against it"


def describe_metasmoothness(record: Mapping[str, Any]) -> str:
    """Return whether scores should predict retraining, from the metasmoothness."""
    (low, high), mean = record["interval"], record["mean"]
    if not math.isfinite(mean):
        return (
            "No: scores cannot predict retraining here, since a retraining diverged or nothing changed (metasmoothness "
            "not defined). Use a smaller --lr (docs/manual/influence.md)"
        )
    share = f"{100 * record['fraction']:.3g} %"
    measured = f"metasmoothness {mean:.2f} [{low:.2f}, {high:.2f}] for removing {share} of the samples"
    if record["smooth"]:
        return f"Yes: scores should predict retraining ({measured})"
    eps = "a larger --eps, " if record.get("optimizer") in ("adam", "adamw") else ""
    return (
        f"No: scores are unlikely to predict retraining ({measured}). Use kfac, {eps}a smaller --lr, fewer --epochs, "
        "or a smooth --model such as cnn_smooth_stem or mlp_smooth (docs/manual/influence.md)"
    )


def describe_flipped_labels(found: Mapping[str, Mapping[str, float]]) -> str:
    """Return a line for each method on how many flipped labels are among its lowest scores."""
    return "\n".join(
        f"wrong labels: {100 * one['found_as_many']:.0f} % of the samples with the lowest scores by "
        f"{spell_method(method)}, {100 * one['chance']:.0f} % of all samples (AUROC {one['auroc']:.3f})"
        for method, one in found.items()
    )


def describe_edge_scores(
    total_E: np.ndarray, sender_E: np.ndarray, receiver_E: np.ndarray, owners: Mapping[int, str] | None = None
) -> str:
    """Return the influence of the edges of a graph over a whole run; a positive score lowers the loss. ``owners``: the
    names of workers."""
    if not len(total_E):
        return "the graph has no edges"

    def describe_edge(e: int) -> str:
        change = "lowered" if total_E[e] > 0 else "raised"
        sender, receiver = (shorten_name((owners or {}).get(int(k), str(k))) for k in (sender_E[e], receiver_E[e]))
        return f"{sender} -> {receiver} ({change} it by {abs(total_E[e]):.3g})"

    together = "lowered" if total_E.sum() > 0 else "raised"
    return (
        f"{np.sum(total_E > 0)} of {len(total_E)} edges lowered the validation loss; together the edges {together} it "
        f"by {abs(total_E.sum()):.3g} (first-order estimate)\n"
        f"best edge: {describe_edge(int(total_E.argmax()))}; worst edge: {describe_edge(int(total_E.argmin()))}"
    )


def describe_explainer(record: Mapping[str, Any]) -> str:
    """Return the method of explain.json, and what it measures. Before format 14 that was always the same."""
    title = name_method(record.get("method", "cascade"), record)
    effect = QUANTITIES.get(str(record.get("quantity")), QUANTITIES["loss"])
    has_labels = all(query.get("truth") is not None for query in record["queries"])
    return f"method: {title}; {effect} of the {'true label' if has_labels else 'prediction'}"


def describe_explanations(record: Mapping[str, Any], most: int | None = None) -> str:
    """Return the training samples and the workers behind each prediction, or behind the first ``most`` of them."""

    has_rows, names = record.get("has_rows"), [shorten_name(name) for name in record.get("owners", ())]

    def quote(entry: Mapping[str, Any]) -> str:
        if has_rows:
            return f"\n      {entry['text']}"
        return f' "{entry["text"][:40]}"' if "text" in entry else ""

    def name_worker(k: int) -> str:
        return f"worker {k} ({names[k]})" if names else f"worker {k}"

    lines = [describe_explainer(record)]
    for query in record["queries"][:most]:
        probability = f" ({100 * query['probability']:.0f} %)" if "probability" in query else ""
        truth = f", label {query['truth']}" if query["truth"] is not None else ""
        name = query["query"].replace("test ", "test sample ", 1)
        if "source" in query:
            name += f" ({query['source']})"
        lines.append(f"{name}: predicted {query['predicted']}{probability}{truth}{quote(query)}")
        for key, effect in (("harmed", "lowest scores"), ("helped", "highest scores")):
            samples = [
                f"sample {one['id']} (label {one['label']}, {name_worker(one['worker'])}, {one['source']}){quote(one)}"
                for one in query[key][:3]
            ]
            listed = "".join(f"\n    {one}" for one in samples)
            lines.append(f"  {effect}:{listed if samples else ' none'}")
        largest = sorted(enumerate(query["workers"]), key=lambda pair: -abs(pair[1]))[:3]
        lines.append(f"  by worker: {', '.join(f'{name_worker(k)} {total:+.2g}' for k, total in largest)}")
    return "\n".join(lines)
