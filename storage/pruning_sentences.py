"""Sentences about prunings and corrections, for the terminal and for reports."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from decentralized.storage.run_result import Interval, Metric
from decentralized.storage.schema import Loser
from decentralized.storage.sentences import (
    BETTER,
    NO_DIFFERENCE,
    WORSE,
    align_columns,
    describe_relation,
    format_value,
    shorten_name,
)
from decentralized.utils.process.shell_words import join_words
from decentralized.utils.registry import AUTO, RANDOM_SCORES, Share, get_selection_entry, list_recorded_selections
from decentralized.utils.wording import count_noun

DROP_WORKERS = "drop_workers"
CLEANINGS = {  # the values of --wrong_labels, and --drop_workers
    "drop": "dropping wrong labels",
    "relabel": "relabelling",
    DROP_WORKERS: "dropping workers",
}
EQUAL_STEPS = "all samples for as many steps"
REFITS = {
    "alone": "a new last layer on the trusted samples alone",
    "stage1": "stage 1, refitted",
    "stage2": "stage 2, refitted",
}
MEANING_OF_REFIT = (
    "refitted: the last layer was fine-tuned on the trusted validation samples; a new last layer starts from zero, on "
    "the features of stage 1"
)
MOST_LOSERS = 2  # classes, and workers, that a verdict names
MOST_MISSED = 5  # classes that it names as never right
OTHER_NAMES_OF_IF = {"if_published": "published IF", "if_weighted": "weighted IF"}  # if both formulas score a run
SHORT_METHODS = {
    "dice": "DICE",
    "delete": "Delete",
    "dice_centred": "centred DICE",
    "delete_centred": "centred Delete",
    "dice_published": "published DICE",
    "delete_published": "published Delete",
    "if": "IF",
    **OTHER_NAMES_OF_IF,
    "el2n": "EL2N",
    "grand": "GraNd",
    "random_scores": "random scores",
    "noprune": "unchanged data",
    "drop": "wrong labels dropped",
    "relabel": "wrong labels replaced",
    DROP_WORKERS: "workers dropped",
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
LABELS_IN_WEIGHTS = "stage 2 began with the weights of stage 1, so the old labels may still affect it"
TOO_FEW_SEEDS = "two seeds are too few to tell"
NO_VERDICT = "no verdict, because the model of stage 1 is no better than guessing"
PICKED = "no verdict, because the trusted samples that validate and test seem picked, not drawn at random"
USE_PICKED = "mark these rows train in a column split, and also verify a random sample"
FURTHER_STEPS = "the further steps alone may explain a gain: remove --no-control to measure that"
ONLY_CONTINUED = "nothing was removed, so no difference is due to the pruning"
NOTHING_REMOVED = "no sample is measurably harmful or called wrong, so nothing was removed or trained again"
NOBODY_DROPPED = "no worker was dropped, so nothing was trained again"
WITHOUT_OWN_TESTS = (
    "only the remaining owners' test samples count, since the others share the dropped labels' mistakes; if those "
    "labels are right, the dropped owners may lose"
)
LOSS = Metric("loss", higher_is_better=False)
NO_CHECK = "the samples were chosen without the label check"
REWEIGHTED = (
    "each worker's loss was weighted by its number of samples in stage 2 but not in stage 1, which alone can change "
    "the result (to avoid this, give stage 1 --worker_weights samples)"
)
COVER, INFLUENTIAL = "cover", "influential"  # the rules of triage, as records name them
OF_TRIAGE = {
    COVER: "a representative subset of each class, as it does with small data, and preferred large absolute scores",
    INFLUENTIAL: "the most influential samples, after removing the hardest ones",
}
OF_TRIAGE_WITH_RANDOM_SCORES = {
    COVER: "a representative subset of each class",
    INFLUENTIAL: "hard samples, partly at random, after removing the hardest ones",
}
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
    if is_by_label_check(pruning):
        name = "label check"
    elif selection := get_selection(pruning):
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
    return f"{name}, which judges the labels, itself has a test accuracy of {100 * accuracy:.1f} %"


def describe_removers(counts: Mapping[str, int]) -> str:
    """Return how many samples went by a pretrained judge, and how many by the scores."""
    return f"the judge removed {count_noun(counts['judge'], 'sample')}, and the scores {counts['scores']:,} more"


def format_share(share: Share) -> str:
    """Return a share of the samples as a percentage."""
    return AUTO if share == AUTO else f"{100 * share:.4g} %"


def describe_kept(share: Share) -> str:
    """Return a share as part of a name, such as "20 % kept"."""
    return "automatic share" if share == AUTO else f"{format_share(share)} kept"


def is_unchanged(record: Mapping[str, Any]) -> bool:
    """Return whether ``auto`` or ``--drop_workers`` has removed nothing, so that stage 1 stands for stage 2."""
    may_find_nothing = bool(record.get("is_auto")) or record.get("algorithm") == DROP_WORKERS
    return may_find_nothing and record["runs"]["stage2"] == record["runs"]["stage1"]


def has_fallen_back(record: Mapping[str, Any]) -> bool:
    """Return whether ``auto`` has given up its stage 2 in all seeds of a comparison, and so removes no sample."""
    return record.get("fallbacks") == record.get("seeds", 1)


def find_unpruned(record: Mapping[str, Any]) -> str:
    """Return the stage of a comparison that has trained the network of stage 2 on all samples."""
    return "equal_steps" if record.get("models") else "stage1"


def find_result(record: Mapping[str, Any]) -> str:
    """Return the stage of a comparison whose model the user gets."""
    if is_unchanged(record):
        return "stage1"
    return find_unpruned(record) if has_fallen_back(record) else "stage2"


def name_unpruned(record: Mapping[str, Any]) -> dict[str, str]:
    """Return the names of the trainings on all samples in a comparison or a sweep, by their stages."""
    if models := record.get("models"):
        return {"stage1": f"{models[0]} on all samples", "equal_steps": f"{models[1]} on all samples"}
    return {"stage1": "all samples", "equal_steps": EQUAL_STEPS}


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


def describe_verdict(record: Mapping[str, Any], metric: Metric, subject: str = "", scope: str = "") -> str | None:
    """Return what a comparison shows: a heading, and an indented line for each difference and each caveat.

    ``subject`` replaces the usual beginning, "pruning by IF (cover)", and ``scope`` what the intervals cover. Return
    None where nothing could be compared.
    """
    subject = subject or SUBJECTS.get(record["algorithm"]) or f"pruning by {name_pruning(record)}"
    if is_unchanged(record):
        finding = NOBODY_DROPPED if record["algorithm"] == DROP_WORKERS else NOTHING_REMOVED
        return "\n  ".join([f"{subject}: {finding}", *_describe_missing_evidence(record)])
    fallback = _describe_fallback(record)
    if record.get("has_picked_checks"):
        return "\n  ".join([f"{subject}: {PICKED}", USE_PICKED, *fallback])
    if record.get("is_guessing") and not record.get("refits"):  # which need no good stage 1
        return "\n  ".join([f"{subject}: {NO_VERDICT}", *fallback])
    if training := describe_stage2_training(record):
        subject += f" with {training}"
    if record.get("refits") and not has_too_few_seeds(record):
        refits = _describe_refits(record, metric, subject)
        return "\n  ".join([*refits, *_describe_loss(record), *_list_caveats(record)])
    losers, seeds = record.get("losers") or (), record.get("seeds", 1)
    if has_too_few_seeds(record):
        lines = [f"{subject}: {TOO_FEW_SEEDS}; use --seeds 5"]
        for other, change in list_changes(record).items():
            lines.append(f"on average {metric.format_change((change[0], math.nan, math.nan))} over {other}")
        text: str | None = "\n  ".join([*lines, *describe_losers(losers, metric).splitlines()])
    else:
        scope = scope or (f"over {seeds} seeds" if seeds > 1 else "over the test samples")
        text = describe_differences(record, metric, subject, scope)
    if text is None:
        return "\n  ".join([f"{subject}:", *fallback]) if fallback else None
    return "\n  ".join([text, *fallback, *_list_caveats(record)])


def _describe_fallback(record: Mapping[str, Any]) -> list[str]:
    """Return a line if ``auto`` has given up its stage 2."""
    if not record.get("fallbacks"):
        return []
    model = name_unpruned(record)["equal_steps"] if record.get("models") else "stage 1"
    if (losses := record.get("validation_losses")) is None:
        return [f"in {record['fallbacks']} of {record['seeds']} seeds, {describe_fallback(model)}"]
    return [describe_fallback(model, losses)]


def describe_fallback(model: str = "stage 1", losses: Sequence[float] | None = None) -> str:
    """Return why ``auto`` keeps a model on all samples. ``losses``: the validation losses of it and of stage 2."""
    numbers = "" if losses is None else f" (error {LOSS.format(losses[1])} against {LOSS.format(losses[0])})"
    reason = f"on the validation set, stage 2 has worse probabilities{numbers}, and no clearly higher accuracy"
    return f"auto keeps {model} and removes no sample: {reason}"


def _describe_loss(record: Mapping[str, Any]) -> list[str]:
    """Return a line on how the test loss differs from that on all samples, if it was measured."""
    if (change := record.get("loss_change")) is None:
        return []
    before, after = map(LOSS.format, record["test_losses"])
    verb = {BETTER: "got better", WORSE: "got worse"}.get(describe_relation(change, LOSS), "did not change measurably")
    difference = LOSS.format_change(change).replace(f" {LOSS.words}", "")
    return [f"the test loss {verb}: {after}, against {before} with all samples ({difference})"]


def _describe_refits(record: Mapping[str, Any], metric: Metric, subject: str) -> list[str]:
    """Return how the refitted stage 2 compares with what else could be made of the same checked samples."""
    seeds = record.get("seeds", 1)
    scope = f"{seeds} seeds" if seeds > 1 else "the test samples"
    lines = [f"{subject} and refitting ({REFITS['stage2']}); 95 % intervals over {scope}:"]
    stage1, equal_steps = _name_baselines(record)
    for name, other in (("stage2", stage1), ("alone", REFITS["alone"]), ("stage1", REFITS["stage1"])):
        lead = record["refits"][name]["lead"]
        lines.append(f"{describe_relation(lead, metric)} {other} ({metric.format_change(lead)})")
    if (lead := record.get("over_equal_steps")) is not None:
        relation = describe_relation(lead, metric)
        lines.append(f"before the refit, {relation} {equal_steps} ({metric.format_change(lead)})")
    return [*lines, MEANING_OF_REFIT]


def _describe_missing_evidence(record: Mapping[str, Any]) -> list[str]:
    lines = list(record.get("no_harm") or ())
    if record.get("check_failure"):
        lines.append(f"{NO_CHECK}: {record['check_failure']}")
    return lines


def describe_triage(shares_of_rule: Mapping[str, Sequence[float]] | None, method: str = "") -> list[str]:
    """Return a line for each rule by which triage has chosen. Of several, each names its shares."""
    kept = OF_TRIAGE_WITH_RANDOM_SCORES if method == RANDOM_SCORES else OF_TRIAGE
    lines = []
    for rule, shares in (shares_of_rule or {}).items():
        where = f" at {', '.join(map(format_share, shares))}" if len(shares_of_rule or ()) > 1 else ""
        lines.append(f"triage{where} kept {kept.get(rule, rule)}")
    return lines


def _has_same_samples(record: Mapping[str, Any]) -> bool:
    """Return whether a pruning has kept all samples."""
    before, after = (record.get("saved") or {}).get("samples") or (0, 0)  # the oldest records lack them
    return 0 < before == after and record["algorithm"] != "relabel"


def _list_caveats(record: Mapping[str, Any]) -> list[str]:
    """Return what the result hides, and what else than the pruning may explain it."""
    caveats = describe_missed_classes(record.get("missed_classes") or ())
    if record.get("lacks_own_tests"):
        caveats.append(WITHOUT_OWN_TESTS)
    if record.get("is_distilled"):
        caveats.append(STILL_ACTING)
    if record.get("removed_by"):
        caveats.append(describe_removers(record["removed_by"]))
    caveats += describe_triage(record.get("triage"), record["algorithm"])
    caveats += _describe_missing_evidence(record)
    if has_joint_causes(record) and not is_by_label_check(record):
        caveats.append(describe_joint_causes(record["selection"]))
    if record.get("is_reweighted"):
        caveats.append(REWEIGHTED)
    if record["algorithm"] != "noprune":
        caveats += _describe_continuation(record) if record.get("is_continued") else _describe_shorter_stage2(record)
    entry = get_selection_entry(get_selection(record))
    if (doubt := record.get("doubt")) and not entry.has_harm_test:  # which needs no exact ranks
        caveats.append(describe_doubt(doubt))
        if entry.reassurance:
            caveats[-1] += f"; {entry.reassurance}"
    return caveats


def _describe_continuation(record: Mapping[str, Any]) -> list[str]:
    """Return the caveats of a stage 2 that starts from the model of stage 1."""
    caveats = []
    if record["algorithm"] == "relabel":
        caveats.append(LABELS_IN_WEIGHTS)
    elif record["ratio"] < 1:
        caveats.append(STILL_IN_WEIGHTS)
    if record.get("over_equal_steps") is None:
        caveats.append(ONLY_CONTINUED if _has_same_samples(record) else FURTHER_STEPS)
    return caveats


def _describe_shorter_stage2(record: Mapping[str, Any]) -> list[str]:
    """Return the caveat of a stage 2 with fewer steps than stage 1, if it had fewer."""
    before, after, _ = _get_lengths(record)
    if after >= before or record.get("models"):  # which is not compared with stage 1
        return []
    caveat = "stage 2 was shorter, and that alone may explain a worse result than with all samples"
    if record.get("over_equal_steps") is None:
        caveat += "; remove --no-control to measure this effect too"
    return [caveat]


def recommend_stage1(lead: Interval | None, metric: Metric, model: Path) -> str:
    """Return a line with stage 1's model if the new one, which has this lead over it, is significantly worse."""
    is_worse = lead is not None and describe_relation(lead, metric) == WORSE
    return f"this model is significantly worse than stage 1, whose model is {model}" if is_worse else ""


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


def describe_joint_causes(selection: str) -> str:
    """Return that the scores alone do not decide which samples a selection keeps."""
    example = ", such as the label check" if get_selection_entry(selection).has_label_check else ""
    return f"{spell_selection(selection)} also has rules that ignore the scores{example}: they may explain a difference"


def is_by_label_check(record: Mapping[str, Any]) -> bool:
    """Return whether ``auto`` has removed samples although it found none harmful."""
    has_found_nothing = record.get("is_auto") and record.get("no_harm") and record.get("seeds", 1) == 1
    return bool(record.get("is_by_label_check") or has_found_nothing) and record["ratio"] < 1


def has_joint_causes(record: Mapping[str, Any]) -> bool:
    """Return whether the pruning of a comparison could also gain with random scores."""
    selection = get_selection(record)
    is_scored = selection is not None and record["algorithm"] != RANDOM_SCORES and record.get("ratio") != 1
    entry = get_selection_entry(selection)
    return is_scored and not (entry.is_ranking or entry.ignores_scores)


def advise_score_control(record: Mapping[str, Any], stage1: Path) -> str:
    """Return the command that shows what the scores alone gain; empty where the verdict names no other cause."""
    if not has_joint_causes(record) or record.get("is_guessing") or record.get("has_picked_checks"):
        return ""
    if find_result(record) != "stage2" or is_by_label_check(record):
        return ""
    if not (flags := record.get("control_flags")):  # older records lack them, and those of a program's objects
        return f"to see what the scores add, repeat the pruning with the method {RANDOM_SCORES}"
    if record.get("seeds", 1) > 1:
        return f"to see what the scores add, repeat the command with {join_words(flags[:3])}"
    run = stage1.parent if stage1.name == "stage1" else stage1
    return f"to see what the scores add: python main_pruned.py {join_words(['--stage1_dir', run, *flags])}"


def _name_baselines(record: Mapping[str, Any]) -> list[str]:
    """Return what a verdict calls stage 1, and the control on all samples."""
    return list(name_unpruned(record).values()) if record.get("models") else [ALL_SAMPLES, EQUAL_STEPS]


def list_changes(record: Mapping[str, Any]) -> dict[str, Interval]:
    """Return the differences that are known, by what stage 2 is compared with."""
    stage1, equal_steps = _name_baselines(record)
    changes = {RANDOM_CONTROL: record.get("over_random")}
    if not record.get("models") or record["algorithm"] == "noprune":  # another network says nothing of a pruning
        changes[stage1] = record.get("over_stage1")
    changes[equal_steps] = record.get("over_equal_steps")
    return {other: change for other, change in changes.items() if change is not None}


def describe_differences(record: Mapping[str, Any], metric: Metric, subject: str, scope: str) -> str | None:
    """Return whether training on the samples that a method keeps is better than on random ones and than on all, and who
    lost by it, each on a line of its own. ``scope``: the source of variation that the intervals cover."""
    changes = list_changes(record)
    losses = describe_losers(record.get("losers") or (), metric).splitlines()
    if not changes:
        return "\n  ".join([f"{subject}:", *_describe_loss(record), *losses]) if losses else None
    relations = {other: describe_relation(change, metric) for other, change in changes.items()}
    if {*relations.values(), judge_loss(record)} == {NO_DIFFERENCE}:
        subject += " made no measurable difference on average" if losses else " made no measurable difference"
        lines = [f"{metric.format_change(change)} over {other}" for other, change in changes.items()]
    else:
        lines = [f"{relations[other]} {other} ({metric.format_change(change)})" for other, change in changes.items()]
    return "\n  ".join([f"{subject}; 95 % intervals {scope}:", *lines, *_describe_loss(record), *losses])


def judge_loss(record: Mapping[str, Any]) -> str:
    """Return whether the test loss of a comparison is better than on all samples, worse, or neither."""
    change = record.get("loss_change")
    return NO_DIFFERENCE if change is None else describe_relation(change, LOSS)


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
    stage1, equal_steps = _name_baselines(record)
    others = {"over_random": "random pruning", "over_equal_steps": equal_steps, "over_stage1": stage1}
    for key, other in others.items():
        if record.get(key) is not None:
            return f"{subject}: {describe_relation(record[key], record['metric'])} {other}"
    return subject


def explain_selections(selections: Sequence[str | None]) -> list[str]:
    """Return what these selections do."""
    entries = {name: entry for name, entry in list_recorded_selections().items() if name in selections}
    return [f"{spell_selection(name)}: {entry.meaning}" for name, entry in entries.items() if not entry.is_ranking]


def suggest_pruning(record: Mapping[str, Any], share: float) -> list[str]:
    """Return what to try after a comparison whose ``share`` is small, unless nothing was lost."""
    if record.get("algorithm") in ("noprune", *CLEANINGS) or record.get("is_guessing") or has_fallen_back(record):
        return []
    if (change := record.get(f"over_{find_unpruned(record)}")) is not None:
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


def describe_comparison(record: Mapping[str, Any]) -> str:
    """Return a table of the trainings of a comparison, of one run or over seeds, and its verdict. What to try next is
    left to the report."""
    metric = Metric.of(record if "metric" in record else record["stage1"])
    rows = [["training", "samples", f"test {metric.words}", "test loss"], *_tabulate_stages(record, metric)]
    lines = [align_columns(rows), record["verdict"]]
    if (saved := record.get("saved")) and saved["rounds"][1] < saved["rounds"][0] and not has_fallen_back(record):
        lines.append(describe_savings(saved))
    lines.append(describe_growing_cost(record, record["ratio"]))
    return "\n".join(filter(None, lines))


def _tabulate_stages(record: Mapping[str, Any], metric: Metric) -> list[list[str]]:
    """Return the name, the samples, the test result and the test loss of each training of a comparison."""
    samples, kept = (f"{count:,}" for count in record["saved"]["samples"]) if "saved" in record else ("", "")
    share = "" if record["algorithm"] == "relabel" else f", {_name_share(record)}"
    stages = {
        **{stage: (name, samples) for stage, name in name_unpruned(record).items()},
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
    return describe_kept(AUTO if record.get("is_auto") else record["ratio"])


def list_sweep_notes(record: Mapping[str, Any]) -> list[str]:
    """Return what a stored sweep says of how its samples were chosen, and how its stages 2 were trained."""
    lines = describe_triage(record.get("triage")) + _describe_missing_evidence(record)
    if record.get("judge"):
        lines.append(describe_judge(record["judge"], record["judge_accuracy"]))
    if training := describe_stage2_training(record):
        lines.append(f"the pruned runs were trained with {training}")
    if record.get("is_distilled"):
        lines.append(STILL_ACTING)
    if record.get("is_continued"):
        lines.append(STILL_IN_WEIGHTS)
    return lines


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
