"""The table of an experiment: a row for each setting, share and selection, and a column for each method."""

from __future__ import annotations

import itertools
import math
import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.storage import pruning_sentences, sentences
from decentralized.storage.run_result import Metric
from decentralized.storage.schema import Experiment
from decentralized.utils.registry import AUTO, RANDOM_SCORES, get_selection_entry
from decentralized.utils.significance import FEWEST_SEEDS, find_ties
from decentralized.utils.wording import count_noun
from decentralized.visualization import table_formats
from decentralized.visualization.experiment_results import EXPERIMENT, OF_WORKERS, RANDOM, Entry, Setting
from decentralized.visualization.experiment_verdict import judge_methods, list_findings, tabulate_verdicts
from decentralized.visualization.reading.run_names import (
    name_data_and_network,
    number_alike,
    phrase_flags,
    spell_flag,
    spell_value,
)
from decentralized.visualization.reading.varied_settings import spell_setting
from decentralized.visualization.spreadsheet import write_table
from decentralized.visualization.table_formats import (
    LONGEST_HEADING,
    LONGEST_VALUE,
    UNKNOWN,
    LatexCell,
    LatexColumn,
    make_column,
    make_text,
    name_metric,
)

FLIPPED = "flipped labels left in the training data"
KEPT = "share of the training samples kept"
CONTROLS = {
    RANDOM: "'random' keeps as many samples, drawn at random",
    RANDOM_SCORES: "'random scores' is the same selection, with random numbers as scores",
}
HEADINGS = {"alpha": "alpha", "num_workers": "workers"}  # shorter than the words of legends
BOLD = (
    "bold: the prunings that tie with the best of their row, down to the last one that no other beats measurably "
    "(one-sided t-tests paired by seed, at 5 % with Bonferroni's correction)"
)
MINUS = re.compile(r"(?<![\w=])-(?=[\d)])")  # of a number or a mark, and no hyphen of a name
LONGEST_DIFFERENCE = 24  # letters of a line

Row = tuple[Setting, str]  # with its selection


def format_table(settings: Sequence[Setting], experiment: Experiment) -> str:
    """Return the table with its caption and its notes, as it is printed."""
    columns = sentences.align_columns(tabulate_settings(settings), is_left=True)
    lines = [describe_table(settings), columns]
    verdicts = judge_methods(settings)
    for caption, rows in tabulate_verdicts(verdicts).items():
        lines += [f"{caption}:", sentences.align_columns(rows, is_left=True)]
    lines += [*list_findings(settings, verdicts), *list_table_notes(settings, experiment)]
    for caption, rows in tabulate_counts(settings).items():
        lines += [f"{caption}:", sentences.align_columns(rows, is_left=True)]
    return "\n".join(lines)


def list_rows(settings: Sequence[Setting]) -> list[Row]:
    """Return each setting with each of its selections."""
    return [(setting, selection) for setting in settings for selection in setting.list_selections()]


def list_entries(settings: Sequence[Setting]) -> list[Entry]:
    """Return the trainings of all settings."""
    return [entry for setting in settings for entry in setting.entries.values()]


def list_columns(settings: Sequence[Setting]) -> list[str]:
    """Return the labels of all kinds of training."""
    entries = sorted(list_entries(settings), key=lambda entry: entry.is_by_scores)  # the controls come first
    return list(dict.fromkeys(entry.label for entry in entries))


def tabulate_settings(settings: Sequence[Setting]) -> list[list[str]]:
    """Return the head of the table and its rows."""
    headings = {label: name_heading(settings, label) for label in list_columns(settings)}

    def format_cell(setting: Setting, entry: Entry) -> str:
        return format_entry(setting, entry) + (" *" if has_star(headings[entry.label], entry) else "")

    head, *rows = tabulate_entries(settings, format_cell)
    return [[headings.get(name, name) for name in head], *rows]


def is_label_check(settings: Sequence[Setting], label: str) -> bool:
    """Return whether only the label check has removed samples, in all cells of a column."""
    entries = [entry for entry in list_entries(settings) if entry.label == label]
    return bool(entries) and all(entry.is_by_label_check for entry in entries)


def name_heading(settings: Sequence[Setting], label: str) -> str:
    """Return the heading of a column. It says if the sign of the scores had no say, in all cells or in starred ones."""
    entries = [entry for entry in list_entries(settings) if entry.label == label]
    if is_label_check(settings, label):
        return f"label check (for {label})"
    is_by_magnitude = [flag for entry in entries for flag in entry.is_by_magnitude_S]
    if not any(is_by_magnitude):
        return label
    return f"{label} (magnitude)" if all(is_by_magnitude) else f"{label} (magnitude*)"


def has_star(heading: str, entry: Entry) -> bool:
    """Return whether a cell is one of those that the star in its heading refers to."""
    return heading.endswith("*)") and any(entry.is_by_magnitude_S)


def describe_statistics(settings: Sequence[Setting]) -> list[str]:
    """Return what "magnitude" means, and whether the methods were ranked by different statistics."""
    notes = []
    headings = [name_heading(settings, label) for label in list_columns(settings)]
    if any(heading.endswith("(magnitude*)") for heading in headings):
        notes.append("* magnitude: in some or all seeds, only the absolute scores mattered, not their signs")
    if any(heading.endswith("(magnitude)") for heading in headings):
        notes.append("magnitude: only the absolute scores mattered, not their signs")
    ranked = {
        entry.method
        for entry in list_entries(settings)
        if any(pruning_sentences.INFLUENTIAL in (record.get("triage") or ()) for record in entry.records_S)
    }
    if ranked & {"if", "kfac"} and ranked - {"if", "kfac", RANDOM_SCORES}:
        notes.append(
            "the methods are ranked by different statistics: IF and kfac by the root mean square of their influences "
            "on the validation samples, and the others by their absolute scores"
        )
    return notes


def tabulate_counts(settings: Sequence[Setting]) -> dict[str, list[list[str]]]:
    """Return the further tables that apply, by their captions."""
    tables = {}
    scope = ", mean of the seeds" if any(setting.seeds > 1 for setting in settings) else ""
    if automatic := [setting for setting in settings if setting.share == AUTO]:
        tables[KEPT + scope] = tabulate_entries(automatic, lambda _, entry: f"{100 * entry.share:.1f} %")
    if flipped := tabulate_flipped(settings):
        tables[FLIPPED + scope] = flipped
    return tables


def tabulate_flipped(settings: Sequence[Setting]) -> list[list[str]]:
    """Return a table of the flipped labels that are kept; nothing without simulated noise."""
    if not any(entry.flipped for entry in list_entries(settings)):
        return []
    return tabulate_entries(settings, lambda _, entry: f"{entry.flipped or 0:,.0f}")


def tabulate_entries(settings: Sequence[Setting], format_cell: Callable[[Setting, Entry], str]) -> list[list[str]]:
    """Return a head, and a row for each setting and selection."""
    columns = list_columns(settings)
    rows = [["setting", "selection", *columns]]
    for setting, selection in list_rows(settings):
        entries = setting.select_entries(selection)
        cells = [format_cell(setting, entries[name]) if name in entries else UNKNOWN for name in columns]
        rows.append([setting.name, selection or UNKNOWN, *cells])
    return rows if has_prunings(settings) else [[name, *cells] for name, _, *cells in rows]


def has_prunings(settings: Sequence[Setting]) -> bool:
    """Return whether the table has more than the trainings of a grid."""
    return any(len(setting.entries) > 1 for setting in settings)


def format_entry(setting: Setting, entry: Entry) -> str:
    """Return mean and deviation, and the mark."""
    text = sentences.format_value(setting.metric, entry.mean, entry.deviation)
    return f"{text} ({mark})" if (mark := setting.choose_mark(entry)) else text


def describe_table(settings: Sequence[Setting]) -> str:
    """Return the caption of the table."""
    caption = "test " + " or ".join(dict.fromkeys(setting.metric.words for setting in settings))
    shares = {setting.share for setting in settings}
    if shares == {AUTO}:
        caption += " with the kept share chosen automatically"
    elif len(shares) == 1 and has_prunings(settings):
        caption += f" with {pruning_sentences.format_share(settings[0].share)} of the samples kept"
    seeds = max(setting.seeds for setting in settings)
    return f"{caption}: mean ± standard deviation of {seeds} seeds" if seeds > 1 else f"{caption}: one seed"


def name_unequal_trainings(settings: Sequence[Setting]) -> dict[str, dict[str, Any]]:
    """Return what the rows differ in besides their flags, by the words of only those flags that it follows from."""

    def phrase(setting: Setting, flags: Sequence[str]) -> str:
        return phrase_flags({flag: value for flag, value in setting.flags.items() if flag in flags})

    flags = list(dict.fromkeys(flag for setting in settings for flag in setting.flags))
    for flag in list(flags):
        fewer = [other for other in flags if other != flag]
        trainings = {phrase(setting, fewer): setting.training for setting in settings}
        if fewer and all(trainings[phrase(setting, fewer)] == setting.training for setting in settings):
            flags = fewer
    return {phrase(setting, flags): setting.training for setting in settings if setting.training}


def describe_unequal_trainings(settings: Sequence[Setting]) -> list[str]:
    """Return a line for each kind of row, if the rows differ in more than was varied."""
    lines = []
    for rows, training in name_unequal_trainings(settings).items():
        if values := [f"{name} {spell_setting(value)}" for name, value in training.items() if value is not None]:
            lines.append(f"{rows} trains with {', '.join(values)}")
    return lines


def list_unfinished(settings: Sequence[Setting]) -> list[str]:
    """Return a line for each row that has fewer seeds than others."""
    seeds = max(setting.seeds for setting in settings)
    return [f"{row.name} has only {count_noun(row.seeds, 'seed')}" for row in settings if row.seeds < seeds]


def list_table_notes(settings: Sequence[Setting], experiment: Experiment) -> list[str]:
    """Return what the marks mean, what the selection gains, and which rows cannot be judged."""
    notes = [*explain_controls(settings), *explain_marks(settings)]
    notes += [*describe_statistics(settings), *describe_unequal_trainings(settings)]
    for metric in dict.fromkeys(setting.metric for setting in settings):
        notes += filter(None, [describe_rule_gains(settings, metric)])
    notes += [*list_withheld(settings), *list_unfinished(settings)]
    for training in filter(None, dict.fromkeys(run["training"] for run in experiment["runs"])):
        notes.append(f"stage 2 was trained with {training}")
        if pruning_sentences.CONTINUED in training:
            notes.append(pruning_sentences.STILL_IN_WEIGHTS)
        if training.endswith(pruning_sentences.DISTILLATION):
            notes.append(pruning_sentences.STILL_ACTING)
    stages = [stage for run in experiment["runs"] for stage in run["stages"]]
    if judged := [stage for stage in stages if stage.get("judge")]:
        accuracy = sum(stage["judge_accuracy"] or 0 for stage in judged) / len(judged)
        notes.append(pruning_sentences.describe_judge(str(judged[0]["judge"]), accuracy))
    removers = {stage["name"]: counts for stage in stages if (counts := stage.get("removed_by"))}
    for name, counts in removers.items():
        notes.append(f"in one run of {name}, {pruning_sentences.describe_removers(counts)}")
    shares_of_rule: dict[str, list[float]] = {}
    for stage in [stage for stage in stages if stage.get("method") != RANDOM_SCORES]:
        for rule, shares in (stage.get("triage") or {}).items():
            shares_of_rule[rule] = sorted({*shares_of_rule.get(rule, ()), *shares})
    notes += pruning_sentences.describe_triage(shares_of_rule)
    check_notes: list[str] = max((stage.get("check_notes") or [] for stage in stages), key=len, default=[])
    notes += check_notes
    if label_notes := [note for stage in stages if (note := stage.get("label_note"))]:
        notes.append(f"in one of the runs, {label_notes[0]}")
    tie_notes = {stage.get("method"): note for stage in stages if (note := stage.get("tie_note"))}
    notes += [f"in one of the runs, {note}" for note in tie_notes.values()]
    if failures := [failure for stage in stages if (failure := stage.get("check_failure"))]:
        notes.append(f"in {count_noun(len(failures), 'pruning')}, {pruning_sentences.NO_CHECK}: {failures[0]}")
    if unharmed := [lines for stage in stages if (lines := stage.get("no_harm"))]:
        finding, *advice = unharmed[0]
        notes += [f"in {count_noun(len(unharmed), 'pruning')}, {finding}", *advice]
    if reweighted := sum(bool(stage.get("is_reweighted")) for stage in stages):
        is_everywhere = reweighted == sum(bool(stage.get("method")) for stage in stages)
        where = "" if is_everywhere else f"in {count_noun(reweighted, 'pruning')}, "
        notes.append(where + pruning_sentences.REWEIGHTED)
    folders = [[stage["folder"] for stage in run["stages"]] for run in experiment["runs"]]
    if unchanged := sum(others.count(first) for first, *others in folders):
        notes.append(f"in {count_noun(unchanged, 'pruning')} nothing was removed, so the model on all samples is shown")
    fallbacks = Counter(stage["name"] for stage in stages if stage.get("fallbacks"))
    if fallbacks:
        prunings = ", ".join(f"{count_noun(count, 'run')} of {name}" for name, count in fallbacks.items())
        notes.append(f"in {prunings}, {pruning_sentences.describe_fallback('the model on all samples')}")
    if experiment["failed"]:
        notes.append(f"failed and left out: {', '.join(experiment['failed'])}")
    return notes


def list_withheld(settings: Sequence[Setting]) -> list[str]:
    """Return why rows have no verdict."""
    notes = []
    for setting in settings:
        if setting.is_guessing:
            notes.append(f"{setting.name}: no verdict, because a model on all samples is no better than guessing")
        if setting.has_picked_checks:
            notes.append(f"{setting.name}: {pruning_sentences.PICKED}")
    return notes


def spell_marks(settings: Sequence[Setting], labels: Mapping[str, str]) -> list[str]:
    """Return the verdict of the table in words, for the caption of a figure. ``labels``: new names of trainings."""
    marked_rows = []
    for setting, selection in list_rows(settings):
        marks = {name: setting.choose_mark(entry) for name, entry in setting.select_entries(selection).items()}
        if marked := [f"{labels.get(name, name)} ({mark})" for name, mark in marks.items() if mark]:
            row = f"{setting.name}, selection {selection}" if len(setting.list_selections()) > 1 else setting.name
            marked_rows.append(f"{row}: {', '.join(marked)}")
    notes = explain_marks(settings)
    if marked_rows:
        notes[0] = f"marks: {notes[0]}"
        notes.insert(1, "; ".join(marked_rows))
    return [*notes, *list_withheld(settings)]


def explain_controls(settings: Sequence[Setting]) -> list[str]:
    """Return what the columns of the controls are."""
    methods = {entry.method for entry in list_entries(settings)}
    meanings = [meaning for method, meaning in CONTROLS.items() if method in methods]
    return [f"controls: {'; '.join(meanings)}"] if meanings else []


def explain_marks(settings: Sequence[Setting]) -> list[str]:
    """Return what the marks compare, or why there are none."""
    seeds = max(setting.seeds for setting in settings)
    entries = list_entries(settings)
    methods = {entry.method for entry in entries}
    if not any(entry.is_by_scores for entry in entries):
        return []
    if not methods & {RANDOM, RANDOM_SCORES}:
        return ["no marks, because neither random nor random scores were trained to compare with"]
    control = "random scores under the same selection" if RANDOM_SCORES in methods else RANDOM
    tested = [entry for entry in entries if entry.tested]
    if not tested:
        return [f"{pruning_sentences.TOO_FEW_SEEDS} the methods from {control}; use --seeds 5"] if seeds == 2 else []
    test = f"{name_tests(tested)}, at 5 % with Holm's correction for {count_noun(len(tested), 'comparison')}"
    if any(setting.choose_mark(entry) for setting in settings for entry in setting.entries.values()):
        notes = [f"(+) measurably better than {control}, (-) measurably worse ({test})"]
    else:
        where = "taken row by row, " if len(settings) > 1 else ""
        notes = [f"{where}no method differs measurably from {control} ({test})"]
    against_random = {entry.selection for entry in tested if not entry.over_random_scores}
    rankings = {selection for selection in against_random if get_selection_entry(selection).is_ranking}
    for ranking in sorted(rankings, key=str):
        notes.append(f"under {ranking}, random is the control, because the highest random scores are a random choice")
    if against_random - rankings:
        notes.append("random scores were not trained, so a gain may come from the selection and not from the scores")
    return notes


def name_tests(tested: Sequence[Entry]) -> str:
    """Return over what the differences were tested. That is decided for each cell."""
    is_by_seed = {math.isfinite(entry.tested.freedom) for entry in tested if entry.tested}
    if len(is_by_seed) == 1:
        return "paired by seed" if True in is_by_seed else "over the test samples"
    return "paired by seed, but over the test samples in a cell with one seed or with the same difference in all seeds"


def describe_rule_gains(settings: Sequence[Setting], metric: Metric) -> str:
    """Return by how much random scores differ from random under each selection, in the mean over its rows."""
    gains: dict[str | None, list[float]] = {}
    unchecked = set()
    for setting in settings:
        if setting.metric == metric and RANDOM in setting.entries:
            for entry in setting.entries.values():
                if entry.method == RANDOM_SCORES:
                    gains.setdefault(entry.selection, []).append(entry.mean - setting.entries[RANDOM].mean)
                    if any(record.get("check_failure") for record in entry.records_S):
                        unchecked.add(entry.selection)
    parts = []
    for selection, values in gains.items():
        has_check = get_selection_entry(selection).has_label_check and selection not in unchecked
        rule = f"{selection} with its label check" if has_check else selection
        parts.append(f"{format_gain(metric, float(np.mean(values)))} for {rule}")
    meaning = "'random scores' minus 'random' is what a selection gains without real scores"
    return f"{meaning}: {'; '.join(parts)}" if parts else ""


def format_gain(metric: Metric, gain: float) -> str:
    """Return a difference without an interval."""
    return metric.format_change((gain, math.nan, math.nan))


def write_csv(path: Path, settings: Sequence[Setting]) -> None:
    """Write a row for each setting and share. Its 95 % intervals are not corrected, and its p-values are."""
    rows = []
    for setting in settings:
        row: dict[str, object] = {
            **setting.flags,
            **{name: spell_setting(value) for name, value in setting.training.items()},
            "kept": setting.share,
            "metric": setting.metric.name,
            "seeds": setting.seeds,
        }
        for name, entry in setting.entries.items():
            row[f"{name} mean"] = entry.mean
            if entry.deviation is not None:
                row[f"{name} std"] = entry.deviation
            for kind, values_S in entry.read_workers(setting.metric).items():
                row[f"{name} {OF_WORKERS[kind]}"] = float(np.mean(values_S))
            for control, difference in (("random", entry.over_random), ("random scores", entry.over_random_scores)):
                for end, value in zip(("", " low", " high"), difference.interval if difference else (), strict=False):
                    row[f"{name} minus {control}{end}"] = value
            if setting.share == AUTO and entry.is_pruned:
                row[f"{name} kept"] = entry.share
            if entry.flipped is not None:
                row[f"{name} flipped"] = entry.flipped
            if entry.is_centred is not None:
                row[f"{name} formula"] = pruning_sentences.spell_formula(entry.is_centred)
            if entry.p_value is not None:
                row[f"{name} Holm p"] = entry.p_value
        for name, costs in setting.list_costs().items():
            row |= {f"{name} {kind}": value for kind, value in costs.items()}
        rows.append(row)
    head = list(dict.fromkeys(name for row in rows for name in row))
    write_table(path, [head, *([row.get(name, "") for name in head] for row in rows)])


# ---- for a paper ---------------------------------------------------------------------------------


def write_latex(path: Path, settings: Sequence[Setting], notes: Sequence[str]) -> None:
    """Write the table for a paper: a column for each factor that varies, and one for each training.

    A factor that all rows share is stated once, in the heading. The prunings that tie with the best of their row
    are bold. The caption and the notes are comments.
    """
    tabulars, size = make_tabulars(settings)
    if len(tabulars) > 1 and EXPERIMENT in settings[0].flags:  # split by columns, each part would have all rows
        names = dict.fromkeys(setting.flags[EXPERIMENT] for setting in settings)
        parts = [make_tabulars([row for row in settings if row.flags[EXPERIMENT] == name]) for name in names]
        tabulars, size = [tabular for own, _ in parts for tabular in own], min(size for _, size in parts)
    body = table_formats.stack_tabulars([*tabulars, *tabulate_unequal_trainings(settings, size)], size)
    subject = name_data_and_network([entry.stages[0] for entry in list_entries(settings)])
    comments = [subject, describe_table(settings), BOLD if r"\mathbf" in body else "", *notes]
    table_formats.write_latex_file(path, body, [comment for comment in comments if comment])


def make_tabulars(settings: Sequence[Setting]) -> tuple[list[str], int]:
    """Return the results in as many tabulars as the page's width needs, each with the controls, and their font size."""
    rows = list_rows(settings)
    factors, constants = split_factors(rows)
    factor_columns = [make_column(heading, values) for heading, values in factors]
    headings, statistic = name_headings(settings)
    metrics = {setting.metric for setting in settings}
    title = ", ".join([f"test {name_metric(metrics.pop()) if len(metrics) == 1 else 'result'}", *constants, *statistic])
    if has_prunings(settings):
        results = [make_results(heading, label, rows) for label, heading in headings.items()]
    else:  # the one column of a grid needs no title above it
        results = [[make_text(title, 2 * LONGEST_VALUE), *make_results("", next(iter(headings)), rows)[1:]]]
        title = ""
    size = table_formats.choose_font_size([*factor_columns, *results])
    controls = len({entry.label for entry in list_entries(settings) if not entry.is_by_scores})
    return table_formats.format_parts(factor_columns, results, title, size, repeated=controls), size


def write_verdict(path: Path, tables: Mapping[str, list[list[str]]], notes: Sequence[str]) -> None:
    """Write the pooled differences for a paper, each table below its caption. The notes are comments."""
    size = table_formats.FONT_SIZES[-1]
    tabulars = []
    for caption, table in tables.items():
        columns = [[MINUS.sub("−", text) for text in column] for column in zip(*table, strict=True)]
        methods, *results = ([make_text(text, LONGEST_DIFFERENCE) for text in column] for column in columns)
        tabulars += table_formats.format_parts([methods], results, caption, size)
    table_formats.write_latex_file(path, table_formats.stack_tabulars(tabulars, size), notes)


def tabulate_unequal_trainings(settings: Sequence[Setting], size: int) -> list[str]:
    """Return further tables with what the settings differ in besides the factors, such as the defaults of networks."""
    if not (by_flags := name_unequal_trainings(settings)):
        return []
    names = [make_column("setting", list(by_flags))]
    columns = [
        make_column(spell_flag(name), [spell_value(name, training[name]) for training in by_flags.values()])
        for name in settings[0].training
    ]
    return table_formats.format_parts(names, columns, "", size)


def split_factors(rows: Sequence[Row]) -> tuple[list[tuple[str, list[str]]], list[str]]:
    """Return the heading and the values of each factor that varies, and a phrase for each of the others."""
    factors = []  # the heading, the values, and the phrase for the first value
    for flag in dict.fromkeys(flag for setting, _ in rows for flag in setting.flags):
        typed = [setting.flags.get(flag, UNKNOWN) for setting, _ in rows]
        values = number_alike([spell_value(flag, value) for value in typed], typed)
        factors.append((HEADINGS.get(flag, spell_flag(flag)), values, phrase_flags({flag: typed[0]})))
    first, first_selection = rows[0]
    shares = [pruning_sentences.format_share(setting.share) for setting, _ in rows]
    factors.append(("kept", shares, pruning_sentences.describe_kept(first.share) if first.share != 1 else ""))
    selections = [selection or UNKNOWN for _, selection in rows]
    factors.append(("selection", selections, first_selection and f"selection: {first_selection}"))
    factors.append(("metric", [name_metric(setting.metric) for setting, _ in rows], ""))
    varied = [(heading, values) for heading, values, _ in factors if len(set(values)) > 1]
    return varied, [phrase for _, values, phrase in factors if phrase and len(set(values)) == 1]


def name_headings(settings: Sequence[Setting]) -> tuple[dict[str, str], list[str]]:
    """Return the heading of each training by its label, and a phrase for what those of all methods would repeat."""
    headings = {label: name_heading(settings, label) for label in list_columns(settings)}
    entries = list_entries(settings)
    methods = [entry for entry in entries if entry.is_by_scores]
    if methods and all(all(entry.is_by_magnitude_S) and not entry.is_by_label_check for entry in methods):
        return {label: label for label in headings}, ["by the magnitude of the scores"]
    return headings, []


def make_results(heading: str, label: str, rows: Sequence[Row]) -> LatexColumn:
    """Return the column of one kind of training."""
    column = [make_text(heading, LONGEST_HEADING)]
    for setting, selection in rows:
        entries = setting.select_entries(selection)
        if label not in entries:
            column.append(make_text(UNKNOWN, 1))
            continue
        column.append(make_result(setting, entries[label], heading, label in find_best(setting, entries)))
    return column


def make_result(setting: Setting, entry: Entry, heading: str, is_best: bool) -> LatexCell:
    """Return the mean and the deviation without their unit, and the marks."""
    if not math.isfinite(entry.mean):
        return make_text("not finite", LONGEST_VALUE)
    mean = setting.metric.format(entry.mean, with_unit=False).removesuffix(" %")
    text = sentences.format_value(setting.metric, entry.mean, entry.deviation)
    deviation = "" if entry.deviation is None else text.rpartition(" ± ")[2]
    marks = setting.choose_mark(entry) + ("*" if has_star(heading, entry) else "")
    return table_formats.make_number(mean, deviation, marks, is_best)


def find_best(setting: Setting, entries: Mapping[str, Entry]) -> list[str]:
    """Return the prunings that tie with the best; none where the seeds cannot tell."""
    values = {
        name: entry.values_S
        for name, entry in entries.items()
        if entry.is_pruned and entry.seeds_S == setting.seeds_S and math.isfinite(entry.mean)
    }
    if not setting.has_verdict or setting.seeds < FEWEST_SEEDS or len(values) < 2:
        return []
    values_MS = np.array(list(values.values()))
    return list(itertools.compress(values, find_ties(values_MS if setting.metric.higher_is_better else -values_MS)))
