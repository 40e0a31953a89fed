"""Judge the methods of an experiment over all rows of its table at once.

The rows of one seed share their test samples and their initial weights, so they are no independent evidence. Each seed
therefore gives one number: its mean difference over the rows. Each question has its own level of 5 %.

Legend: R rows, S seeds, M methods and controls, L values of a flag.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from decentralized.storage.pruning_sentences import EQUAL_STEPS, format_share
from decentralized.storage.run_result import Metric
from decentralized.utils.registry import AUTO, RANDOM_SCORES, Share
from decentralized.utils.significance import (
    FEWEST_SEEDS,
    LEVEL,
    Difference,
    correct_by_holm,
    judge_interaction,
    subtract_seeds,
)
from decentralized.utils.wording import count_noun, spell_list
from decentralized.visualization.experiment_results import ALL, RANDOM, Entry, Setting, compares_selections
from decentralized.visualization.reading.run_names import spell_flag
from decentralized.visualization.table_formats import UNKNOWN

BY_RANDOM_SCORES, BEST_OTHER = "random scores", "the best other method"
TOLERANCE = 0.01  # one point, or this share of a result that is no percentage
POOLED_TEST = (
    "pooled marks: (+) measurably better, (-) measurably worse (t-tests over the seeds, at 5 % with Holm's correction "
    "in each column; the intervals are not corrected)"
)


@dataclass
class Comparison:
    """Hold the difference of a method from ``other``, over so many rows and seeds. ``gain``: positive if better."""

    method: str
    other: str
    difference: Difference
    gain: float
    rows: int
    seeds: int
    mark: str = ""


class Verdict(NamedTuple):
    """Hold what the rows with one metric show together.

    comparisons: by what the methods are compared with, and then by the method
    dependences: by the name of a flag, the corrected p-value of differences that do not depend on it
    """

    metric: Metric
    rows: int
    seeds: int
    comparisons: dict[str, dict[str, Comparison]]
    dependences: dict[str, float]


def judge_methods(settings: Sequence[Setting]) -> list[Verdict]:
    """Return a verdict for each metric that has enough seeds."""
    verdicts = [judge_rows(rows) for rows in group_judged_rows(settings)]
    return [verdict for verdict in verdicts if verdict.comparisons]


def group_judged_rows(settings: Sequence[Setting]) -> list[list[Setting]]:
    """Return the rows that have prunings and may get a verdict, with a list for each metric."""
    groups = defaultdict(list)
    for setting in settings:
        if setting.has_verdict and any(entry.is_pruned for entry in setting.entries.values()):
            groups[setting.metric].append(setting)
    return list(groups.values())


def collect_prunings(rows: Sequence[Setting]) -> dict[str, dict[int, Entry]]:
    """Return the prunings by their name, and then by the number of their row."""
    has_several_selections = compares_selections(rows)
    prunings: dict[str, dict[int, Entry]] = defaultdict(dict)
    for number, row in enumerate(rows):
        for entry in row.entries.values():
            name = f"{entry.label} ({entry.selection})" if entry.selection and has_several_selections else entry.label
            if entry.is_pruned:
                prunings[name][number] = entry
    return dict(prunings)


def judge_rows(rows: Sequence[Setting]) -> Verdict:
    """Compare each method with both controls and with the other methods. The rows have one metric."""
    metric = rows[0].metric
    seeds_S = sorted({seed for row in rows for seed in row.seeds_S})

    def tabulate(entries: Mapping[int, Entry | None]) -> np.ndarray:
        """Return the results of one entry for each row, with NaN where one is missing."""
        values_RS = np.full((len(rows), len(seeds_S)), np.nan)
        for number, entry in entries.items():
            if entry:
                values_RS[number, np.searchsorted(seeds_S, entry.seeds_S)] = entry.values_S
        return values_RS

    prunings = collect_prunings(rows)
    methods = {}
    controls = {}
    for name, entries in prunings.items():
        if all(entry.is_by_scores for entry in entries.values()):
            methods[name] = tabulate(entries)
            controls[name] = tabulate({number: rows[number].find_control(entry) for number, entry in entries.items()})

    # 1. Against the controls. Under a plain ranking, random scores are the same as random.
    others = {RANDOM: dict.fromkeys(methods, tabulate(prunings.get(RANDOM, {})))}
    if any(entry.method == RANDOM_SCORES for row in rows for entry in row.entries.values()):
        others[BY_RANDOM_SCORES] = controls
    comparisons = {}
    for other, results in others.items():
        family = mark_family([compare(name, other, methods[name], results[name], metric) for name in methods])
        comparisons[other] = {comparison.method: comparison for comparison in family}

    # 2. Against each other. The results choose the best other method, so the correction counts all pairs.
    pairs = [compare(a, b, methods[a], methods[b], metric) for a, b in itertools.combinations(methods, 2)]
    family = mark_family(pairs)
    family += [reverse(comparison) for comparison in family]
    family.sort(key=lambda comparison: -comparison.gain)
    comparisons[BEST_OTHER] = {comparison.method: comparison for comparison in family}  # its lowest gain stays

    # 3. By the flags. Several methods have the same control, which counts once.
    columns = {values_RS.tobytes(): values_RS for values_RS in (*methods.values(), *controls.values())}
    dependences = judge_flags(rows, list(columns.values()))
    comparisons = {other: by_method for other, by_method in comparisons.items() if by_method}
    return Verdict(metric, len(rows), len(seeds_S), comparisons, dependences)


def find_complete(is_known_RS: np.ndarray) -> tuple[np.ndarray, np.ndarray] | None:
    """Return the numbers of rows and of seeds that give the most results without a gap; None with too few seeds.

    With gaps, each seed would average other rows, and their differences would count as noise."""
    blocks = []
    for has_seed_S in np.unique(is_known_RS, axis=0):
        if has_seed_S.sum() >= FEWEST_SEEDS:
            blocks.append((np.flatnonzero(is_known_RS[:, has_seed_S].all(1)), np.flatnonzero(has_seed_S)))
    return max(blocks, key=lambda block: len(block[0]) * len(block[1]), default=None)


def compare(method: str, other: str, values_RS: np.ndarray, others_RS: np.ndarray, metric: Metric) -> Comparison | None:
    """Return the paired difference of each seed's mean over the rows."""
    if (block := find_complete(np.isfinite(values_RS) & np.isfinite(others_RS))) is None:
        return None
    values_S, others_S = (results_RS[np.ix_(*block)].mean(0) for results_RS in (values_RS, others_RS))
    difference = subtract_seeds(values_S, others_S, [None])
    gain = difference.interval[0] if metric.higher_is_better else -difference.interval[0]
    return Comparison(method, other, difference, gain, rows=len(block[0]), seeds=len(block[1]))


def mark_family(comparisons: Sequence[Comparison | None]) -> list[Comparison]:
    """Return the comparisons that exist, and mark those that hold after the correction for their number."""
    family = [comparison for comparison in comparisons if comparison]
    p_values = correct_by_holm([comparison.difference.p_value for comparison in family])
    for comparison, p_value in zip(family, p_values, strict=True):
        if p_value < LEVEL:
            comparison.mark = "+" if comparison.gain > 0 else "-"
    return family


def reverse(comparison: Comparison) -> Comparison:
    """Return a comparison of two methods as the other one sees it."""
    mean, low, high = comparison.difference.interval
    return Comparison(
        method=comparison.other,
        other=comparison.method,
        difference=comparison.difference._replace(interval=(-mean, -high, -low)),
        gain=-comparison.gain,
        rows=comparison.rows,
        seeds=comparison.seeds,
        mark={"+": "-", "-": "+", "": ""}[comparison.mark],
    )


def judge_flags(rows: Sequence[Setting], columns: Sequence[np.ndarray]) -> dict[str, float]:
    """Return for each varied flag the corrected p-value of differences between the columns that do not depend on it."""
    columns = [values_RS for values_RS in columns if np.isfinite(values_RS).any(1).all()]
    if len(columns) < 2:
        return {}
    values_RSM = np.stack(columns, axis=-1)
    if (block := find_complete(np.isfinite(values_RSM).all(2))) is None:
        return {}
    numbers, seeds = block
    factors = {number: {**rows[number].flags, "kept": str(rows[number].share)} for number in numbers}
    p_values = {}
    for flag in dict.fromkeys(flag for flags in factors.values() for flag in flags):
        # Only rows that are alike in all other flags are compared, or a gap would credit one with another's effect.
        alike: dict[str, dict[str, int]] = defaultdict(dict)
        for number, flags in factors.items():
            if flag in flags:
                alike[str(flags | {flag: ""})][flags[flag]] = number
        levels = max(alike.values(), key=len)
        sets = [[group[level] for level in levels] for group in alike.values() if group.keys() == levels.keys()]
        if len(levels) > 1:
            p_values[flag] = judge_interaction(values_RSM[:, seeds][np.array(sets)].mean(0))
    return dict(zip(p_values, correct_by_holm(list(p_values.values())), strict=True))


# ---- in words ------------------------------------------------------------------------------------


def tabulate_verdicts(verdicts: Sequence[Verdict]) -> dict[str, list[list[str]]]:
    """Return a table for each verdict, by its caption: a head, and a row for each method."""
    tables = {}
    for verdict in verdicts:
        table = [["method", *(f"against {other}" for other in verdict.comparisons)]]
        for method in dict.fromkeys(method for by_method in verdict.comparisons.values() for method in by_method):
            table.append([method, *(format_comparison(verdict, other, method) for other in verdict.comparisons)])
        scope = f"{count_noun(verdict.rows, 'row')} and {verdict.seeds} seeds"
        subject = f"test {verdict.metric.words}" + (" in points" if verdict.metric.is_share else "")
        tables[f"difference of {subject}, pooled over {scope}, with its 95 % interval"] = table
    return tables


def format_comparison(verdict: Verdict, other: str, method: str) -> str:
    """Return a difference with its interval and its mark. It says if it rests on fewer results than the verdict."""
    if (comparison := verdict.comparisons[other].get(method)) is None:
        return UNKNOWN
    text = verdict.metric.format_change(comparison.difference.interval).replace(" points", "")
    if comparison.mark:
        text += f" ({comparison.mark})"
    if other == BEST_OTHER:
        text += f", {comparison.other}"
    if (comparison.rows, comparison.seeds) != (verdict.rows, verdict.seeds):
        text += f", in {count_noun(comparison.rows, 'row')} and {comparison.seeds} seeds"
    return text


def list_findings(settings: Sequence[Setting], verdicts: Sequence[Verdict]) -> list[str]:
    """Return the lines below the pooled table: its test, the flags that matter, and the smallest shares."""
    lines = [POOLED_TEST] if verdicts else []
    lines += [describe_dependences(verdict.dependences) for verdict in verdicts if verdict.dependences]
    return lines + [line for rows in group_judged_rows(settings) if (line := describe_smallest_shares(rows))]


def describe_dependences(p_values: Mapping[str, float]) -> str:
    """Return on which flags the differences between the methods and their controls depend."""
    names = {flag: "the kept share" if flag == "kept" else f"the {spell_flag(flag)}" for flag in p_values}
    found = [f"{names[flag]} (p = {p_value:.2g})" for flag, p_value in p_values.items() if p_value < LEVEL]
    others = [names[flag] for flag, p_value in p_values.items() if p_value >= LEVEL]
    if not found:
        return f"the methods' differences do not measurably depend on {spell_list(others, 'or')}"
    line = f"the methods' differences depend on {spell_list(found)}"
    return f"{line}, and not measurably on {spell_list(others, 'or')}" if others else line


def describe_smallest_shares(rows: Sequence[Setting]) -> str:
    """Return down to which share each pruning stays near the training on all samples; nothing with one share."""
    rows = [row for row in rows if row.share != AUTO and ALL in row.entries]  # stage 1 may have another network
    if len({row.share for row in rows}) < 2:
        return ""
    parts = []
    for name, entries in collect_prunings(rows).items():
        is_near: dict[Share, bool] = {}
        for number, entry in entries.items():
            share = rows[number].share
            is_near[share] = is_near.get(share, True) and is_near_all_samples(rows[number], entry)
        shares = list(itertools.takewhile(is_near.get, sorted(is_near, reverse=True)))
        parts.append(f"{name} {format_share(shares[-1]) if shares else 'none'}")
    tolerance = "1 point" if rows[0].metric.is_share else "1 %"
    return f"smallest share whose mean stays within {tolerance} of all samples in every setting: {', '.join(parts)}"


def is_near_all_samples(row: Setting, entry: Entry) -> bool:
    """Return whether a pruning loses at most the tolerance against an equally long training on all samples."""
    reference = (row.entries.get(EQUAL_STEPS) or row.entries[ALL]).mean
    loss = reference - entry.mean if row.metric.higher_is_better else entry.mean - reference
    return loss <= TOLERANCE * (1 if row.metric.is_share else abs(reference)) + 1e-6  # the rounding of float32


def spell_pooled_marks(verdicts: Sequence[Verdict], labels: Mapping[str, str]) -> list[str]:
    """Return the marks of the verdicts over several rows, for a caption. ``labels``: new names of trainings."""
    lines = []
    for verdict in verdicts:
        marks = [
            f"{labels.get(one.method, one.method)} ({one.mark}) against {labels.get(one.other, one.other)}"
            for by_method in verdict.comparisons.values()
            for one in by_method.values()
            if one.mark
        ]
        if marks and verdict.rows > 1:
            lines.append(f"pooled over the settings and shares, measurably better (+) or worse (-): {', '.join(marks)}")
    return lines
