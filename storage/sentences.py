"""Sentences about the result of a run, for the terminal and for reports."""

from __future__ import annotations

import unicodedata
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from tabulate import tabulate

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_result import Interval, Metric, Result, spell_metric
from decentralized.utils.process.progress import say
from decentralized.utils.process.shell_words import quote_word

DIFFERENT = 0.02  # of accuracy, or as a share of another metric: workers that differ by more are mentioned
BETTER, WORSE, NO_DIFFERENCE = "better than", "worse than", "not significantly different from"
COMMON = 0.6  # share of the test samples from which a class may drown out the others
FAR_APART = 0.05  # accuracies of the best and the worst worker, from which other settings are suggested
DRAWING = "drawing the plots and the report (--no-plots skips this)"
FIRST_TRAINING = "train on all samples (stage 1)"
LONGEST_NAME = 36  # letters of an owner's name that are printed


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
            parts.append(f"worst worker {metric.format(values_N[worst])} ({describe_worker_test(result, worst)})")
    if alone is not None:
        parts.append(f"trained alone, the workers reach {metric.format(alone)} on average on all test samples")
    return "; ".join(parts)


def describe_worker_test(result: Result, worker: int) -> str:
    """Return which worker was tested on which samples. A long test set is too costly for the models of all workers."""
    is_part = 0 < result.worker_test_samples < result.test_samples
    samples = "the test samples"
    if is_part:
        samples = f"{result.worker_test_samples:,} of the {result.test_samples:,} test samples"
    if (name := result.worker_names.get(worker)) is not None:
        return f"{shorten_name(name)}, on {samples} of all owners"
    return f"worker {worker}, on {samples}" if is_part else f"worker {worker}"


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
    if defence := summary.get("attack_remedy"):
        tries = [defence]
    action = "make a new team file with the command 'next', and try" if team else "try"
    return f"{fact}: {action} {', or '.join(tries)}"


def describe_guessing(summary: Mapping[str, Any], config: Mapping[str, Any]) -> str:
    """Return that a model has learned nothing, and which flags may help."""
    result = Result.of(summary)
    remedy = "a pretrained --model" if config.get("protocol") == "ridge" else "more --epochs, another --lr or --model"
    value = f"test {result.metric.words} {result.metric.format(result.value)}"
    return f"the model is no better than guessing ({value}): try {summary.get('attack_remedy', remedy)}"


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
    heading = f"plan for each of {seeds} seeds" if seeds > 1 else "plan"
    if is_resumed:
        heading += ", skipping what is finished"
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


def describe_relation(change: Interval, metric: Metric) -> str:
    """Return whether a difference is a gain, a loss or neither."""
    _, low, high = change
    if not low > 0 and not high < 0:
        return NO_DIFFERENCE
    return BETTER if (low > 0) == metric.higher_is_better else WORSE


def align_columns(rows: Sequence[Sequence[str]], is_left: bool = False, sides: Sequence[str] = ("left",)) -> str:
    """Return rows as a table. ``sides`` aligns the first columns; the others end at the right unless ``is_left``."""
    other_side = "left" if is_left else "right"
    return tabulate(
        rows, tablefmt="plain", colalign=sides, stralign=other_side, disable_numparse=True, preserve_whitespace=True
    )
