"""The pooled verdict of an experiment and the bold results of its table, on simulated results.

Legend: A values of alpha, K shares, S seeds, M kinds of pruning.
"""

import numpy as np
import pytest
import scipy.stats

from decentralized.storage.run_result import Metric
from decentralized.utils.significance import LEVEL, find_ties, judge_interaction
from decentralized.visualization.experiment_results import ALL, Entry, Setting
from decentralized.visualization.experiment_table import find_best
from decentralized.visualization.experiment_verdict import (
    BEST_OTHER,
    describe_smallest_shares,
    judge_methods,
    list_findings,
    tabulate_verdicts,
)

METHODS = ("random", "random_scores", "if", "dice", "delete")
SHARES = (0.1, 0.3, 0.6)
ACCURACY, RMSE = Metric(), Metric("rmse", higher_is_better=False)


def simulate(generator, seeds):
    """Return results without any effect. A method's luck in a seed lasts through all rows. Small shares vary most."""
    luck_SM = generator.normal(0, 0.02, (seeds, 1)) + generator.normal(0, 0.004, (seeds, len(METHODS)))
    noise_AKSM = generator.normal(size=(2, len(SHARES), seeds, len(METHODS))) * np.c_[[0.012, 0.006, 0.004]][..., None]
    return np.round(359 * (0.9 + luck_SM + noise_AKSM)) / 359


def make_rows(values_AKSM, metric=ACCURACY, of_all=0.9):
    """Return the rows of a table. A seed with NaN has not finished."""
    rows = []
    for alpha, k in np.ndindex(values_AKSM.shape[:2]):
        seeds = np.flatnonzero(np.isfinite(values_AKSM[alpha, k]).all(1)).tolist()
        entries = {ALL: Entry(ALL, None, False, records_S=[{"value": of_all}] * len(seeds), seeds_S=seeds)}
        for method, values_S in zip(METHODS, values_AKSM[alpha, k, seeds].T, strict=True):
            records = [{"value": value} for value in values_S]
            selection = None if method == "random" else "triage"
            entries[method] = Entry(method, selection, True, records_S=records, seeds_S=seeds)
        rows.append(Setting("", {"alpha": str(alpha)}, SHARES[k], metric, entries, False, seeds))
    return rows


def list_marks(verdict, other):
    return {method: comparison.mark for method, comparison in verdict.comparisons[other].items() if comparison.mark}


def count_false_marks(generator, seeds):
    """Return for each question whether an experiment without any effect has a mark."""
    [verdict] = judge_methods(make_rows(simulate(generator, seeds)))
    is_marked = [bool(list_marks(verdict, other)) for other in verdict.comparisons]
    return [*is_marked, min(verdict.dependences.values()) < LEVEL]


@pytest.mark.parametrize(
    ("seeds", "repeats"),
    [pytest.param(3, 200, marks=pytest.mark.slow), pytest.param(3, 4000, marks=pytest.mark.release),
     pytest.param(5, 4000, marks=pytest.mark.release)],
)  # fmt: skip
def test_without_any_effect_each_question_has_at_most_five_percent_false_marks(seeds, repeats):
    generator = np.random.default_rng(0)
    counts = np.sum([count_false_marks(generator, seeds) for _ in range(repeats)], axis=0)
    assert len(counts) == 4 and counts.max() <= scipy.stats.binom.ppf(0.95, repeats, LEVEL)


def test_a_seed_gives_one_number_to_a_paired_t_test():
    values_AKSM = simulate(np.random.default_rng(0), 4) + [0, 0, 0.03, 0.01, 0]
    [verdict] = judge_methods(make_rows(values_AKSM))
    means_MS = values_AKSM.mean((0, 1)).T
    for method, other, a, b in ("IF", "random", 2, 0), ("IF", "random scores", 2, 1), ("Delete", BEST_OTHER, 4, 2):
        test = scipy.stats.ttest_rel(means_MS[a], means_MS[b])
        difference = verdict.comparisons[other][method].difference
        assert difference.p_value == pytest.approx(test.pvalue)
        assert difference.interval[1:] == pytest.approx(test.confidence_interval())
    assert {method: one.other for method, one in verdict.comparisons[BEST_OTHER].items()} == {
        "IF": "DICE", "DICE": "IF", "Delete": "IF",
    }  # fmt: skip


@pytest.mark.parametrize(("metric", "mark", "other_mark"), [(ACCURACY, "+", "-"), (RMSE, "-", "")])
def test_the_metric_says_which_side_is_better(metric, mark, other_mark):
    [verdict] = judge_methods(make_rows(simulate(np.random.default_rng(0), 5) + [0, 0, 0.04, 0, 0], metric))
    assert list_marks(verdict, "random scores") == {"IF": mark}
    assert [comparison.mark for comparison in map(verdict.comparisons[BEST_OTHER].get, ["IF", "DICE"])] == [
        mark, other_mark,
    ]  # fmt: skip


@pytest.mark.parametrize("has_gap", [False, True])
def test_only_the_flag_that_changes_the_differences_is_named(has_gap):
    values_AKSM = simulate(np.random.default_rng(0), 5)
    values_AKSM[1] -= 0.2  # all methods alike
    values_AKSM[:, 0, :, 2] += 0.1
    if has_gap:
        values_AKSM[0, 0, 1:] = np.nan
    rows = make_rows(values_AKSM)
    verdicts = judge_methods(rows)
    line = list_findings(rows, verdicts)[1]
    assert "depend on the kept share (p = " in line and line.endswith("not measurably on the Dirichlet concentration")
    assert ("in 5 rows and 5 seeds" in str(tabulate_verdicts(verdicts))) == has_gap


def test_the_interaction_of_two_by_two_is_a_paired_t_test():
    values_LSM = np.random.default_rng(0).normal(size=(2, 4, 2))
    assert judge_interaction(values_LSM) == pytest.approx(scipy.stats.ttest_rel(*np.diff(values_LSM)[..., 0]).pvalue)
    assert judge_interaction(np.ones((2, 4, 2))) == 1


@pytest.mark.parametrize("seeds", [1, 2])
def test_few_seeds_get_no_verdict_and_no_bold(seeds):
    rows = make_rows(simulate(np.random.default_rng(0), seeds) + [0, 0, 0.1, 0, 0])
    assert not judge_methods(rows) and not find_best(rows[0], rows[0].entries)


def test_the_smallest_share_holds_in_every_setting_and_at_all_larger_shares():
    values_AKSM = np.full((2, 3, 1, 5), 0.89)
    values_AKSM[1, 2, 0, 0] = values_AKSM[0, 1, 0, 1] = values_AKSM[1, 0, 0, 2] = 0.885
    line = describe_smallest_shares(make_rows(values_AKSM))
    assert line.endswith(": random none, random scores 60 %, IF 30 %, DICE 10 %, Delete 10 %")
    assert "within 1 % " in (line := describe_smallest_shares(make_rows(values_AKSM, RMSE, 0.88))) and "IF none" in line
    assert not describe_smallest_shares(make_rows(values_AKSM[:, :1]))
    for row in (rows := make_rows(values_AKSM)):
        row.entries["stage 1"] = row.entries.pop(ALL)  # of another network
    assert not describe_smallest_shares(rows)


def test_bold_marks_all_that_tie_with_the_best():
    values_AKSM = simulate(np.random.default_rng(0), 5) + [0, 0, 0.05, 0.051, 0]
    for metric, best in (ACCURACY, ["if", "dice"]), (RMSE, ["random", "random_scores", "delete"]):
        row = make_rows(values_AKSM, metric)[2]
        assert find_best(row, row.entries) == best


def test_one_of_equal_methods_seldom_loses_its_bold():
    generator = np.random.default_rng(0)
    deviations_M1 = np.c_[[5, 1, 1, 1, 1]]
    is_bold = [find_ties(deviations_M1 * generator.normal(size=(5, 3))) for _ in range(500)]
    assert np.mean(is_bold, axis=0).min() >= 1 - LEVEL
