"""The table of an experiment: a row for each setting, and a column for all samples, random and each method.

Legend: S seeds.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np

from decentralized.utils.statistics import mean_interval
from decentralized.utils.stored import sentences
from decentralized.utils.stored.run_result import Interval, Metric
from decentralized.utils.stored.schema import Experiment, ExperimentRun
from decentralized.utils.wording import count_noun
from decentralized.visualization.paper_table import UNKNOWN, write_latex_table
from decentralized.visualization.reading.run_names import number_alike, phrase_flags
from decentralized.visualization.spreadsheet import write_table

ALL, RANDOM = "all samples", "random"
MARKS = {sentences.BETTER: " (+)", sentences.WORSE: " (-)"}


@dataclass
class Entry:
    """Hold one kind of training of a setting, for each seed. ``over_random``: None where nothing can be told."""

    is_pruned: bool
    stages: list[Path] = field(default_factory=list)
    values_S: list[float] = field(default_factory=list)
    over_random: Interval | None = None

    @property
    def mean(self) -> float:
        """Return the mean test result."""
        return float(np.mean(self.values_S))

    @property
    def deviation(self) -> float | None:
        """Return the standard deviation over the seeds; None for one seed."""
        return float(np.std(self.values_S, ddof=1)) if len(self.values_S) > 1 else None


@dataclass
class Setting:
    """Hold a row of the table: the trainings with the same flags and the same share, by the name of their column."""

    name: str
    flags: dict[str, str]
    share: float
    metric: Metric
    entries: dict[str, Entry]
    is_guessing: bool

    @property
    def seeds(self) -> int:
        """Return how many seeds have finished."""
        return len(self.entries[ALL].stages)

    def find_best(self) -> list[str]:
        """Return the prunings with the best mean, as far as the table shows it."""
        means = {name: one.mean for name, one in self.entries.items() if one.is_pruned and np.isfinite(one.mean)}
        if self.is_guessing or not means:
            return []
        best = max(means.values()) if self.metric.higher_is_better else min(means.values())
        return [name for name, mean in means.items() if self.metric.format(mean) == self.metric.format(best)]

    def format_entry(self, column: str) -> str:
        """Return mean and deviation, with a mark where the result differs measurably from random."""
        if (entry := self.entries.get(column)) is None:
            return UNKNOWN
        mark = MARKS.get(sentences.describe_relation(entry.over_random, self.metric), "") if entry.over_random else ""
        return sentences.format_value(self.metric, entry.mean, entry.deviation) + mark


def read_settings(folder: Path, experiment: Experiment) -> list[Setting]:
    """Read the rows of the table."""
    groups: dict[tuple[str, float], list[ExperimentRun]] = {}
    for run in experiment["runs"]:
        shares = [stage["share"] for stage in run["stages"] if stage["share"]]
        for share in dict.fromkeys(shares or [1.0]):
            groups.setdefault((str(run["settings"]), share), []).append(run)
    settings = [read_setting(folder, runs, share) for (_, share), runs in groups.items()]
    has_several_shares = len({setting.share for setting in settings}) > 1
    for setting in settings:
        if has_several_shares or not setting.name:
            setting.name = ", ".join(filter(None, [setting.name, f"{sentences.format_share(setting.share)} kept"]))
    names = number_alike([setting.name for setting in settings], range(len(settings)))
    for setting, name in zip(settings, names, strict=True):
        setting.name = name
    return settings


def read_setting(folder: Path, runs: Sequence[ExperimentRun], share: float) -> Setting:
    """Read the results of these seeds at one share, and compare each method with random."""
    has_guessed = any(run["is_guessing"] for run in runs)
    entries = {ALL: Entry(is_pruned=False)}
    for run in runs:
        stages = {stage["name"]: stage for stage in run["stages"] if stage["share"] in (None, share)}
        for name, stage in stages.items():
            entry = entries.setdefault(name, Entry(is_pruned=stage["share"] is not None))
            entry.stages.append(folder / run["folder"] / stage["folder"])
            entry.values_S.append(np.nan if stage["value"] is None else stage["value"])
            if len(runs) == 1 and stage["over_random"] is not None and not has_guessed:
                entry.over_random = tuple(stage["over_random"].tolist())
    if len(runs) > 2 and RANDOM in entries and not has_guessed:
        for name, entry in entries.items():
            if entry.is_pruned and name != RANDOM:
                entry.over_random = mean_interval(np.subtract(entry.values_S, entries[RANDOM].values_S).tolist())
    flags = runs[0]["settings"]
    return Setting(phrase_flags(flags), flags, share, Metric(**runs[0]["metric"]), entries, has_guessed)


def list_columns(settings: Sequence[Setting]) -> list[str]:
    """Return the names of all kinds of training."""
    return list(dict.fromkeys(name for setting in settings for name in setting.entries))


def tabulate_settings(settings: Sequence[Setting]) -> list[list[str]]:
    """Return the head of the table and its rows."""
    columns = list_columns(settings)
    rows = [["setting", *columns, "best pruned mean"]]
    for setting in settings:
        rows.append([setting.name, *map(setting.format_entry, columns), ", ".join(setting.find_best()) or UNKNOWN])
    return rows


def describe_table(settings: Sequence[Setting]) -> str:
    """Return the caption of the table."""
    caption = "test " + " or ".join(dict.fromkeys(setting.metric.words for setting in settings))
    if len({setting.share for setting in settings}) == 1:
        caption += f" with {sentences.format_share(settings[0].share)} of the samples kept"
    seeds = max(setting.seeds for setting in settings)
    return f"{caption}: mean ± standard deviation of {seeds} seeds" if seeds > 1 else f"{caption}: one seed"


def list_table_notes(settings: Sequence[Setting], experiment: Experiment) -> list[str]:
    """Return what the marks mean, and which rows cannot be judged."""
    seeds = max(setting.seeds for setting in settings)
    notes = []
    scope = "paired by seed" if seeds > 1 else "over the test samples"
    relations = {
        sentences.describe_relation(entry.over_random, setting.metric)
        for setting in settings
        for entry in setting.entries.values()
        if entry.over_random
    }
    if relations & MARKS.keys():
        notes.append(f"(+) measurably better than random, (-) measurably worse (95 % interval of each, {scope})")
        notes.append("a method without a mark does not differ measurably from random, even if its mean is the best")
    elif relations:
        notes.append(f"no method differs measurably from random (95 % intervals, {scope})")
    elif seeds == 2:
        notes.append(f"{sentences.TOO_FEW_SEEDS} the methods from random; use --seeds 5")
    for setting in settings:
        if setting.is_guessing:
            notes.append(f"{setting.name}: no verdict, because a model of stage 1 is no better than guessing")
        if setting.seeds < seeds:
            notes.append(f"{setting.name}: only {count_noun(setting.seeds, 'seed')} finished")
    for training in filter(None, dict.fromkeys(run["training"] for run in experiment["runs"])):
        notes.append(f"stage 2 was trained with {training}")
    if experiment["failed"]:
        notes.append(f"failed and left out: {', '.join(experiment['failed'])}")
    return notes


def write_csv(path: Path, settings: Sequence[Setting]) -> None:
    """Write the table with a number in each cell, and with the intervals of the differences from random."""
    rows = []
    for setting in settings:
        row: dict[str, object] = {
            **setting.flags,
            "kept": setting.share,
            "metric": setting.metric.name,
            "seeds": setting.seeds,
        }
        for name, entry in setting.entries.items():
            row[f"{name} mean"] = entry.mean
            if entry.deviation is not None:
                row[f"{name} std"] = entry.deviation
            for end, value in zip(("", " low", " high"), entry.over_random or (), strict=False):
                row[f"{name} minus random{end}"] = value
        rows.append(row)
    head = list(dict.fromkeys(name for row in rows for name in row))
    write_table(path, [head, *([row.get(name, "") for name in head] for row in rows)])


def write_latex(path: Path, settings: Sequence[Setting], notes: Sequence[str]) -> None:
    """Write the table for a paper. The best pruning of each row is bold, and the notes are comments."""
    head, *rows = (row[:-1] for row in tabulate_settings(settings))
    is_bold = [[name in setting.find_best() for name in head] for setting in settings]
    write_latex_table(path, head, rows, is_bold, [describe_table(settings), *notes])
