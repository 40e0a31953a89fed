"""Measure how far the scores of an experiment agree, from what its runs have stored.

Two sets of scores are compared if they differ in the method, in the seed, or in one flag. Runs of one seed share their
weights and batches, which hides the noise of a training. So settings are also compared across seeds. Only that figure
can be held against the agreement between seeds. The pairs of runs share seeds, so its interval comes from a jackknife
that leaves out one seed at a time.

Legend: m training samples of a run, c samples that two runs share, S seeds.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from statistics import fmean
from typing import NamedTuple

import numpy as np
import pandas as pd

from decentralized.pruning.choosing.stored_tables import read_table_file
from decentralized.scoring.formulas import strip_formula
from decentralized.storage.pruning_sentences import INFLUENTIAL
from decentralized.storage.run_files import read_partition
from decentralized.storage.schema import Experiment, ExperimentRun, ExperimentStage
from decentralized.storage.score_files import read_scores
from decentralized.utils.registry import RANDOM_SCORES, Share, get_selection_entry
from decentralized.utils.significance import correct_by_holm, estimate_by_jackknife
from decentralized.visualization.experiment_agreement import COLUMNS, Between
from decentralized.visualization.experiment_results import RANDOM, get_share
from decentralized.visualization.reading.run_names import phrase_flags

NEAR_SEEDS = 4  # seeds further apart are not compared, so the cost grows only as fast as the experiment

Correlations = dict[tuple[int, int], float]  # by the seeds of both runs


@dataclass(frozen=True)
class Side:
    """Name the scores of one method in one run. ``folder``: of the run."""

    folder: Path
    run: ExperimentRun
    method: str

    @property
    def setting(self) -> str:
        """Return the run's flags in words."""
        return phrase_flags(self.run["settings"])

    def list_prunings(self, share: Share | None) -> list[ExperimentStage]:
        """Return the method's trainings at a share, one for each selection."""
        return [stage for stage in self.run["stages"] if stage["method"] == self.method and get_share(stage) == share]

    def find_control(self, pruning: ExperimentStage) -> ExperimentStage | None:
        """Return the same pruning by random scores. Under a plain ranking, that is the method ``random``."""
        for stage in self.run["stages"]:
            is_by_random_scores = (stage["method"], stage["selection"]) == (RANDOM_SCORES, pruning["selection"])
            is_random = stage["name"] == RANDOM and get_selection_entry(pruning["selection"]).is_ranking
            if get_share(stage) == get_share(pruning) and (is_by_random_scores or is_random):
                return stage
        return None


class Comparison(NamedTuple):
    """Say which pairs of scores make a row of the table."""

    between: Between
    method: str
    setting: str
    other_method: str
    other_setting: str


def tabulate_agreement(folder: Path, experiment: Experiment) -> pd.DataFrame:
    """Return the table of agreement.csv. Each figure is a mean over pairs of runs."""
    pairs: dict[Comparison, list[tuple[Side, Side]]] = defaultdict(list)
    for between, first, second in list_pairs(folder, experiment["runs"]):
        comparison = Comparison(between, first.method, first.setting, second.method, second.setting)
        pairs[comparison].append((first, second))
    reader = Reader()
    correlations: dict[Comparison, Correlations] = defaultdict(dict)
    for comparison, sides in pairs.items():
        for first, second in sides:
            seeds = first.run["seed"], second.run["seed"]
            correlations[comparison][seeds] = correlate(reader.read_scores(first), reader.read_scores(second))
    gaps = measure_gaps(correlations)
    rows = []
    for comparison in sorted(pairs, key=lambda comparison: list(Between).index(comparison.between)):
        sides = pairs[comparison]
        row = comparison._asdict() | {
            "pairs": len(sides),
            "is_same_split": all(first.run["split"] == second.run["split"] for first, second in sides),
            "correlation": fmean(correlations[comparison].values()),
            **gaps.get(comparison, {}),
        }
        rows += [row | kept for kept in compare_prunings(reader, sides) or [{}]]
    return pd.DataFrame(rows, columns=COLUMNS)


def measure_gaps(correlations: Mapping[Comparison, Correlations]) -> dict[Comparison, dict[str, float]]:
    """Return for each two settings the lower of their own ceilings, and the interval of how far they stay below it.

    The mean of both ceilings would not do: a noisy setting agrees with any other about as little as with itself."""
    ceilings = {}
    for comparison in [comparison for comparison in correlations if comparison.between == Between.BOTH]:
        sides = (comparison.method, comparison.setting), (comparison.other_method, comparison.other_setting)
        own = [correlations.get(Comparison(Between.SEEDS, *side, *side), {}) for side in sides]
        if all(np.isfinite(average(pairs)) for pairs in own):
            ceilings[comparison] = min(own, key=average)
    gaps = {}
    for comparison, ceiling in ceilings.items():
        across = correlations[comparison]
        seeds = sorted({seed for pair in (*ceiling, *across) for seed in pair})
        gaps_S = [average(ceiling, without=seed) - average(across, without=seed) for seed in seeds]
        gaps[comparison] = estimate_by_jackknife(average(ceiling) - average(across), gaps_S)
    columns = {}
    p_values = correct_by_holm([gap.p_value for gap in gaps.values()])
    for (comparison, gap), p_value in zip(gaps.items(), p_values, strict=True):
        _, low, high = gap.interval
        ceiling_value = average(ceilings[comparison])
        columns[comparison] = {"ceiling": ceiling_value, "gap_low": low, "gap_high": high, "gap_p": p_value}
    return columns


def average(correlations: Correlations, without: int | None = None) -> float:
    """Return the mean over the pairs of runs, ``without`` those of a seed; NaN if none is left."""
    return fmean([value for seeds, value in correlations.items() if without not in seeds] or [np.nan])


def list_pairs(folder: Path, runs: Sequence[ExperimentRun]) -> Iterator[tuple[Between, Side, Side]]:
    """Yield what each pair differs in, and its two sides."""
    settings: dict[tuple[tuple[str, str], ...], list[ExperimentRun]] = defaultdict(list)
    for run in runs:
        settings[tuple(run["settings"].items())].append(run)
        yield from ((Between.METHODS, *pair) for pair in itertools.combinations(list_sides(folder, run), 2))

    pairs = [(Between.SEEDS, *pair) for seeds in settings.values() for pair in itertools.combinations(seeds, 2)]
    for flags, other_flags in itertools.combinations(settings, 2):
        if len(set(flags) - set(other_flags)) <= 1:
            for run, other in itertools.product(settings[flags], settings[other_flags]):
                pairs.append((Between.SETTINGS if run["seed"] == other["seed"] else Between.BOTH, run, other))
    for between, run, other in pairs:
        if run["samples"] == other["samples"] and abs(run["seed"] - other["seed"]) <= NEAR_SEEDS:
            for first, second in itertools.product(list_sides(folder, run), list_sides(folder, other)):
                if strip_formula(first.method) == strip_formula(second.method):  # a recipe may change the formula
                    yield between, first, second


def list_sides(folder: Path, run: ExperimentRun) -> list[Side]:
    """Return the scores of each method in a run."""
    return [Side(folder / run["folder"], run, method) for method in run["scores"] or () if method != RANDOM_SCORES]


def compare_prunings(reader: Reader, sides: Sequence[tuple[Side, Side]]) -> list[dict[str, object]]:
    """Return how far the kept samples agree, for each share and selection."""
    rows: dict[tuple[Share, str], list[dict[str, float]]] = defaultdict(list)
    for first, second in sides:
        for share in dict.fromkeys(share for stage in first.run["stages"] if (share := get_share(stage))):
            for pruning, other in zip(first.list_prunings(share), second.list_prunings(share), strict=False):
                selection = ", ".join(dict.fromkeys(str(stage["selection"]) for stage in (pruning, other)))
                rows[share, selection].append(compare_pruning(reader, (first, pruning), (second, other)))
    return [
        {"kept": share, "selection": selection, **pd.DataFrame(figures).mean().to_dict()}
        for (share, selection), figures in rows.items()
    ]


def compare_pruning(reader: Reader, *prunings: tuple[Side, ExperimentStage]) -> dict[str, float]:
    """Return the overlap of two prunings, that of each with the other's control, and how their magnitudes agree."""
    kept = [reader.read_kept(side, stage) for side, stage in prunings]
    figures = {"overlap": measure_overlap(*kept)}
    controls = [reader.read_kept(side, control) for side, stage in prunings if (control := side.find_control(stage))]
    if len(controls) == len(kept):
        figures["random_overlap"] = fmean(map(measure_overlap, kept, reversed(controls)))
    if any(stage["is_by_magnitude"] or INFLUENTIAL in (stage["triage"] or ()) for _, stage in prunings):
        figures["magnitude_correlation"] = correlate(*(reader.read_magnitudes(*pruning) for pruning in prunings))
    return figures


def correlate(first_m: pd.Series, second_m: pd.Series) -> float:
    """Return Spearman's correlation over the samples that both have; NaN where one side is constant."""
    both_c2 = pd.concat([first_m, second_m], axis=1, join="inner")
    return float(both_c2.rank().corr().iloc[0, 1])


def measure_overlap(first_m: pd.Series, second_m: pd.Series) -> float:
    """Return the Jaccard index of two kept sets, among the samples that both runs have."""
    first_c, second_c = first_m.align(second_m, join="inner")
    either = (first_c | second_c).sum()
    return float((first_c & second_c).sum() / either) if either else np.nan


class Reader:
    """Read what runs have stored of their samples, by id. Recent files are kept in memory."""

    def __init__(self) -> None:
        self._read_scores = lru_cache(200)(read_score_series)
        self._read_ids = lru_cache(200)(lambda stage: np.concatenate(read_partition(stage)))

    def read_scores(self, side: Side) -> pd.Series:
        """Return the scores."""
        return self._read_scores(side.folder / (side.run["scores"] or {})[side.method]["path"])

    def read_kept(self, side: Side, stage: ExperimentStage) -> pd.Series:
        """Return whether a training has each sample."""
        ids_m = self.read_scores(side).index
        return pd.Series(ids_m.isin(self._read_ids(side.folder / stage["folder"])), ids_m)

    def read_magnitudes(self, side: Side, stage: ExperimentStage) -> pd.Series:
        """Return what triage ranks by: the sizes of large data, and otherwise the absolute scores."""
        table = read_table_file(side.folder / stage["table"]) if stage["table"] else None
        return table["size"] if table is not None and "size" in table else self.read_scores(side).abs()


def read_score_series(path: Path) -> pd.Series:
    """Return stored scores by the id of their sample."""
    stored = read_scores(path)
    return pd.Series(stored["scores"], stored["sample_id"])
