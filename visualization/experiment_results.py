"""Read the results of an experiment, and test each method against its control.

The control of a method is random scores under the same selection, because a selection and its label check gain much
with any scores. Under ``top``, that is the method ``random``.

Legend: S seeds.
"""

from __future__ import annotations

import re
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.storage import pruning_sentences
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_result import Metric
from decentralized.storage.schema import Experiment, ExperimentRun, ExperimentStage
from decentralized.utils.registry import AUTO, RANDOM_SCORES, Share, get_selection_entry, list_recorded_selections
from decentralized.utils.significance import FEWEST_SEEDS, LEVEL, Difference, correct_by_holm, subtract_seeds
from decentralized.visualization.reading.run_names import number_alike, phrase_flags, read_seeds_row
from decentralized.visualization.reading.varied_settings import (
    OF_MACHINE,
    OF_PRUNING,
    choose_settings,
    get_effective_setting,
)

ALL, RANDOM = "all samples", "random"
STAGE1 = "stage 1"  # if its network is not that of the other trainings
EXPERIMENT = "experiment"  # a further flag, in one table of several experiments
TRAINING_COSTS = ("rounds", "bytes", "seconds")
SCORING_COST = "scoring seconds"
COSTS = (*TRAINING_COSTS, SCORING_COST)
OF_WORKERS = {"workers": "mean worker", "worst_worker": "worst worker"}  # as flags and as tables name them


@dataclass
class Entry:
    """Hold one kind of training of a setting, for each seed. ``p_value``: of its test, corrected over the table.
    ``suffix``: what tells its label from that of another experiment in the same figure."""

    method: str
    selection: str | None
    is_pruned: bool
    stages: list[Path] = field(default_factory=list)
    records_S: list[ExperimentStage] = field(default_factory=list)
    over_random: Difference | None = None
    over_random_scores: Difference | None = None
    p_value: float | None = None
    suffix: str = ""
    costs_S: list[dict[str, float]] = field(default_factory=list)
    seeds_S: list[int] = field(default_factory=list)

    @property
    def is_by_scores(self) -> bool:
        """Return whether it is a pruning by a method's scores, and no control."""
        return bool(self.selection) and self.method != RANDOM_SCORES

    @property
    def label(self) -> str:
        """Return the name of its column in the printed table, and of its curve."""
        return pruning_sentences.spell_method(self.method, self.is_centred) + self.suffix

    @property
    def is_centred(self) -> bool | None:
        """Return whether DICE or Delete has used the centred formula; None for other methods."""
        formulas = {record.get("is_centred") for record in self.records_S} - {None}
        return formulas.pop() if len(formulas) == 1 else None

    @property
    def is_by_magnitude_S(self) -> list[bool]:
        """Return in which seeds the negated scores would have kept the same samples. Random ones do not count."""
        return [bool(record.get("is_by_magnitude")) and self.method != RANDOM_SCORES for record in self.records_S]

    @property
    def is_by_label_check(self) -> bool:
        """Return whether only the label check has removed samples, in all seeds."""
        prunings = [{**record, "ratio": record["share"] or 1} for record in self.records_S]
        return self.method != RANDOM_SCORES and all(map(pruning_sentences.is_by_label_check, prunings))

    @property
    def values_S(self) -> list[float]:
        """Return the test results."""
        return [np.nan if record["value"] is None else record["value"] for record in self.records_S]

    @property
    def mean(self) -> float:
        """Return the mean test result."""
        return float(np.mean(self.values_S))

    @property
    def deviation(self) -> float | None:
        """Return the standard deviation over the seeds; None for one seed, or if one has diverged."""
        return float(np.std(self.values_S, ddof=1)) if len(self.values_S) > 1 and np.isfinite(self.mean) else None

    @property
    def share(self) -> float:
        """Return the mean share of the samples that it keeps."""
        return statistics.mean(record["share"] or 1.0 for record in self.records_S)

    @property
    def flipped(self) -> float | None:
        """Return the mean number of its labels that were flipped on purpose; None where the data have none."""
        counts = [count for record in self.records_S if (count := record.get("flipped")) is not None]
        return float(np.mean(counts)) if counts else None

    @property
    def costs(self) -> dict[str, float]:
        """Return the mean of each cost that all seeds have recorded."""
        kinds = [kind for kind in COSTS if self.costs_S and all(kind in costs for costs in self.costs_S)]
        return {kind: statistics.fmean(costs[kind] for costs in self.costs_S) for kind in kinds}

    @property
    def tested(self) -> Difference | None:
        """Return the difference that a mark is about; None for a control."""
        return None if self.method == RANDOM_SCORES else self.over_random_scores or self.over_random

    def read_workers(self, metric: Metric) -> dict[str, list[float]]:
        """Read for each seed the mean and the worst test result of the workers' own models, by ``OF_WORKERS``.
        Return nothing where a training has not recorded them, or was deleted."""
        means_S = []
        worst_S = []
        for stage in self.stages:
            result = RunFolder(stage).read_result()
            if result is None or result.workers_N is None:
                return {}
            means_S.append(float(np.mean(result.workers_N)))
            worst_S.append(float(np.min(result.workers_N) if metric.higher_is_better else np.max(result.workers_N)))
        return dict(zip(OF_WORKERS, (means_S, worst_S), strict=True))


@dataclass
class Setting:
    """Hold the trainings with the same flags and the same share, by the name of their column in table.csv."""

    name: str
    flags: dict[str, str]
    share: Share
    metric: Metric
    entries: dict[str, Entry]
    is_guessing: bool
    seeds_S: list[int]
    has_picked_checks: bool = False
    first_stages: list[Path] = field(default_factory=list)
    scoring_seconds: dict[str, float] = field(default_factory=dict)  # of the methods that have pruned nothing
    training: dict[str, Any] = field(default_factory=dict)  # of stage 1: what else than flags differs between rows

    @property
    def seeds(self) -> int:
        """Return how many seeds have finished."""
        return len(self.seeds_S)

    @property
    def has_verdict(self) -> bool:
        """Return whether its test results can judge the methods."""
        return not self.is_guessing and not self.has_picked_checks

    def find_control(self, entry: Entry) -> Entry | None:
        """Return the same pruning by random scores. Under a plain ranking, that is the method ``random``."""
        for other in self.entries.values():
            if (other.method, other.selection) == (RANDOM_SCORES, entry.selection):
                return other
        return self.entries.get(RANDOM) if get_selection_entry(entry.selection).is_ranking else None

    def list_costs(self) -> dict[str, dict[str, float]]:
        """Return the mean costs of each training, and of each method that has only scored."""
        costs = {name: entry.costs for name, entry in self.entries.items() if entry.costs}
        return costs | {name: {SCORING_COST: seconds} for name, seconds in self.scoring_seconds.items()}

    def list_selections(self) -> list[str]:
        """Return the selections by which scores have pruned, or one empty name."""
        return list(dict.fromkeys(entry.selection for entry in self.entries.values() if entry.selection)) or [""]

    def select_entries(self, selection: str) -> dict[str, Entry]:
        """Return the trainings of a selection, and those without any, by their labels."""
        return {entry.label: entry for entry in self.entries.values() if entry.selection in (None, selection)}

    def choose_mark(self, entry: Entry) -> str:
        """Return + or - for a method that is measurably better or worse than its control, and otherwise nothing."""
        if entry.tested is None or entry.p_value is None or entry.p_value >= LEVEL:
            return ""
        return "+" if (entry.tested.interval[0] > 0) == self.metric.higher_is_better else "-"


def compares_selections(settings: Sequence[Setting]) -> bool:
    """Return whether some setting has several selections."""
    return any(len(setting.list_selections()) > 1 for setting in settings)


def name_column(pruning: Mapping[str, Any]) -> str:
    """Return the name of a pruning in table.csv, such as "IF (influence)"."""
    by_method = {**pruning, "is_auto": False, "is_by_label_check": False}  # a column has one name in all seeds
    return pruning_sentences.name_pruning(by_method).replace(" selection)", ")")


def read_settings(folder: Path, experiment: Experiment) -> list[Setting]:
    """Read the results of each setting at each share, and test them."""
    groups: dict[tuple[str, Share], list[ExperimentRun]] = {}
    for run in experiment["runs"]:
        shares = [share for stage in run["stages"] if (share := get_share(stage))]
        for share in dict.fromkeys(shares or [1.0]):
            groups.setdefault((str(run["settings"]), share), []).append(run)
    settings = [read_setting(folder, runs, share) for (_, share), runs in groups.items()]
    has_several_shares = len({setting.share for setting in settings}) > 1
    for setting in settings:
        if has_several_shares or not setting.name:
            setting.name = ", ".join(filter(None, [setting.name, pruning_sentences.describe_kept(setting.share)]))
    names = number_alike([setting.name for setting in settings], range(len(settings)))
    for setting, name in zip(settings, names, strict=True):
        setting.name = name
    note_unequal_trainings(settings)

    tests = [(entry, entry.tested) for setting in settings for entry in setting.entries.values() if entry.tested]
    for (entry, _), p_value in zip(tests, correct_by_holm([test.p_value for _, test in tests]), strict=True):
        entry.p_value = p_value
    return settings


def note_unequal_trainings(settings: Sequence[Setting]) -> None:
    """Give each setting its values of what differs without being varied, such as the defaults of its network."""
    stages = [next(iter(setting.entries.values())).stages[0] for setting in settings]
    if len(set(stages)) < 2:
        return
    rows = [read_seeds_row([stage]) for stage in stages]
    recorded = [row for row, stage in zip(rows, stages, strict=True) if RunFolder(stage).has_run]  # not deleted
    shown = {"data", "seed", *OF_MACHINE, *OF_PRUNING, *(flag for setting in settings for flag in setting.flags)}
    options = {name for row in rows for name in row.options}
    names = [name for name in choose_settings(recorded) if name not in shown | options]
    for setting, row in zip(settings, rows, strict=True):
        setting.training = {name: get_effective_setting(row, name) for name in names}


def get_share(stage: ExperimentStage) -> Share | None:
    """Return the share that a training was asked to keep."""
    return AUTO if stage.get("is_auto") else stage["share"]


def is_in_row(stage: ExperimentStage, share: Share) -> bool:
    """Return whether a training is compared at this share."""
    if shares := stage.get("for_shares"):
        return (AUTO if share == AUTO else f"{share:g}") in shares
    return get_share(stage) in (None, share)


def read_setting(folder: Path, runs: Sequence[ExperimentRun], share: Share) -> Setting:
    """Read the results of these seeds at one share, and compare each method with the controls."""
    entries: dict[str, Entry] = {}
    for run in runs:
        stages = {stage["name"]: stage for stage in run["stages"] if is_in_row(stage, share)}
        for name, stage in stages.items():
            entry = entries.setdefault(name, Entry(*identify_stage(stage), is_pruned=stage["share"] is not None))
            entry.stages.append(folder / run["folder"] / stage["folder"])
            entry.records_S.append(stage)
            entry.seeds_S.append(run["seed"])
            entry.costs_S.append(list_costs(run, stage))
    has_guessed = any(run["is_guessing"] for run in runs)
    has_picked_checks = any(run.get("has_picked_checks") for run in runs)
    if not has_guessed and not has_picked_checks:
        subtract_controls(entries)
    flags = runs[0]["settings"]
    seeds_S = [run["seed"] for run in runs]
    metric = Metric(**runs[0]["metric"])
    name = phrase_flags(flags)
    first_stages = [folder / run["folder"] / run["stages"][0]["folder"] for run in runs]
    seconds = time_scores(runs) if len(entries) == 1 else {}
    return Setting(name, flags, share, metric, entries, has_guessed, seeds_S, has_picked_checks, first_stages, seconds)


def time_scores(runs: Sequence[ExperimentRun]) -> dict[str, float]:
    """Return the mean seconds of each method's scores."""
    seconds: dict[str, list[float]] = {}
    for run in runs:
        for method, scores in (run.get("scores") or {}).items():
            if scores["seconds"] is not None:
                seconds.setdefault(pruning_sentences.spell_method(method), []).append(scores["seconds"])
    return {name: statistics.fmean(values) for name, values in seconds.items()}


def list_costs(run: ExperimentRun, stage: ExperimentStage) -> dict[str, float]:
    """Return the costs of a training, and of the scores that it was pruned by."""
    costs = dict(stage.get("costs") or {})
    scores = (run.get("scores") or {}).get(stage.get("method") or "")
    if scores and scores["seconds"] is not None:
        costs[SCORING_COST] = scores["seconds"]
    return costs


def identify_stage(stage: ExperimentStage) -> tuple[str, str | None]:
    """Return the method and the selection of a training. Format 10 has them only in the name of its column."""
    if method := stage.get("method"):
        return method, stage["selection"]
    if not (parts := re.match(r"(.+) \((\w+)\)", stage["name"])):
        return stage["name"], None
    methods = {label: name for name, label in pruning_sentences.SHORT_METHODS.items()}
    selections = {entry.label: name for name, entry in list_recorded_selections().items()}
    return methods.get(parts[1], parts[1]), selections.get(parts[2], parts[2])


def subtract_controls(entries: Mapping[str, Entry]) -> None:
    """Give each pruning by scores its differences from random and from random scores."""
    random_scores = {entry.selection: entry for entry in entries.values() if entry.method == RANDOM_SCORES}
    for entry in entries.values():
        if entry.selection and RANDOM in entries:
            entry.over_random = subtract(entry, entries[RANDOM], "over_random")
        if entry.is_by_scores and entry.selection in random_scores:
            entry.over_random_scores = subtract(entry, random_scores[entry.selection], "over_random_scores")


def subtract(entry: Entry, control: Entry, interval: str) -> Difference | None:
    """Return the difference in the seeds that both have; None if these are none or two. ``interval``: the field of the
    records that has it over the test samples."""
    _, own, others = np.intersect1d(entry.seeds_S, control.seeds_S, return_indices=True)
    if len(own) != 1 and len(own) < FEWEST_SEEDS:
        return None
    intervals_S = [entry.records_S[place].get(interval) for place in own]
    return subtract_seeds([entry.values_S[k] for k in own], [control.values_S[k] for k in others], intervals_S)
