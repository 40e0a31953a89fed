"""The marks of an experiment, on simulated results."""

from pathlib import Path

import numpy as np
import pytest
import scipy.stats

from decentralized.storage.run_result import Metric
from decentralized.utils.errors import UsageError
from decentralized.utils.significance import correct_by_holm, subtract_seeds
from decentralized.visualization.drawing.panel_grid import rename_curves
from decentralized.visualization.experiment_results import read_settings
from decentralized.visualization.experiment_table import format_table
from decentralized.visualization.experiment_verdict import judge_methods, tabulate_verdicts


def make_stage(method, value, selection=None, share=0.6):
    name = f"{method} ({selection})" if selection else method
    return {"name": name, "folder": name, "share": share, "value": value, "over_random": None}


def simulate(generator, seeds, gain=0.0, methods=("random_scores", "if", "dice", "delete")):
    """Four settings, in which the selection gains six points. Each training deviates by one point."""
    runs = []
    for alpha, seed in np.ndindex(4, seeds):
        level = generator.normal(0.8, 0.02)
        stages = [make_stage("all samples", level, share=None), make_stage("random", level - 0.06)]
        for method in methods:
            value = generator.normal(level + (gain if (alpha, method) == (0, "if") else 0), 0.01)
            stages.append(make_stage(method, value, "cover"))
        run = {"folder": "", "settings": {"alpha": str(alpha)}, "seed": seed, "stages": stages}
        runs.append(run | {"metric": vars(Metric()), "is_guessing": False, "training": ""})
    return {"runs": runs, "failed": []}


def list_marks(experiment):
    settings = read_settings(Path(), experiment)
    return [(one.method, mark) for row in settings for one in row.entries.values() if (mark := row.choose_mark(one))]


@pytest.mark.slow
def test_equal_methods_seldom_get_a_mark_and_a_large_gain_usually_does():
    generator = np.random.default_rng(0)
    false_marks = np.mean([bool(list_marks(simulate(generator, 3))) for _ in range(300)])
    true_marks = np.mean([("if", "+") in list_marks(simulate(generator, 5, gain=0.04)) for _ in range(100)])
    assert false_marks < 0.07 and true_marks > 0.5


def test_the_gain_of_the_selection_is_not_credited_to_the_scores():
    experiment = simulate(np.random.default_rng(0), 5)
    table = format_table(read_settings(Path(), experiment), experiment)
    assert not list_marks(experiment) and "from random scores" in table
    [[head, *rows]] = tabulate_verdicts(judge_methods(read_settings(Path(), experiment))).values()
    assert {name for row in rows for name, cell in zip(head, row, strict=True) if "(" in cell} == {"against random"}
    assert "gains without real scores: +6." in table and "for cover with its label check" in table


def test_the_legend_says_when_marks_compare_with_random():
    experiment = simulate(np.random.default_rng(0), 5, methods=["IF"])  # as format 10 stored it
    table = format_table(read_settings(Path(), experiment), experiment)
    assert "better than random, " in table and "random scores were not trained" in table


def test_the_legend_names_the_test_of_a_row_that_has_one_seed_left():
    experiment = simulate(np.random.default_rng(0), 2)
    del experiment["runs"][1]
    for stage in experiment["runs"][0]["stages"]:
        stage["over_random_scores"] = [-0.1, -0.12, -0.08]
    table = format_table(read_settings(Path(), experiment), experiment)
    assert "(-)" in table and "(over the test samples, at 5 %" in table and "paired by seed" not in table
    experiment["runs"] += simulate(np.random.default_rng(1), 3)["runs"][-1:]
    table = format_table(read_settings(Path(), experiment), experiment)
    assert "(paired by seed, but over the test samples in a cell with one seed" in table


def test_holm_by_hand():
    assert correct_by_holm([0.04, 0.01, 0.03, 0.5]) == pytest.approx([0.09, 0.04, 0.09, 0.5])


def test_the_p_value_is_that_of_a_paired_t_test():
    values = [0.9, 0.8, 0.85], [0.88, 0.79, 0.81]
    assert subtract_seeds(*values, [None] * 3).p_value == pytest.approx(scipy.stats.ttest_rel(*values).pvalue)


@pytest.mark.parametrize("seeds", [1, 3])
def test_equal_differences_get_the_interval_of_the_test_samples(seeds):
    hits = np.array([340, 331, 352][:seeds])
    difference = subtract_seeds((hits + 1) / 359, hits / 359, [(1 / 359, -0.01, 0.016)] * seeds)
    assert difference.interval == pytest.approx((1 / 359, -0.01, 0.016)) and difference.p_value > 0.5
    assert subtract_seeds((hits + 1) / 359, hits / 359, [None] * seeds).p_value == 1


def test_curves_are_renamed_by_pairs_or_in_order():
    labels = ["IF", "mine_power=2"]
    assert rename_curves(labels, ["mine_power=2=Ours", "if=Koh"]) == rename_curves(labels, ["Koh", "Ours"])
    for names in (["Ours"], {"DICE": "x"}, {"mine_power=2": "IF"}):
        with pytest.raises(UsageError):
            rename_curves(labels, names)
