"""The benchmarks of pruning, and its aims on the digits."""

from __future__ import annotations

import numpy as np
import pytest

from decentralized.benchmarks.pruning import against_chance, cover_cost
from decentralized.pruning.rules.score_strata import draw_evenly
from decentralized.utils.registry import INFLUENCE
from tests.command import load


def measure_means(tmp_path, *flags):
    out = tmp_path / "out.json"
    assert against_chance.main(["--model", "mlp", "--runs", "2", "--cutoffs", "0", "--out", str(out), *flags]) == 0
    return {name: np.mean(values) for name, values in load(out)["results"].items()}


@pytest.mark.release
def test_a_fifth_of_the_digits_beats_chance_with_each_method(tmp_path, monkeypatch):
    def list_compared(*arguments):  # the next test trains on the other selections too
        return (one for one in list_all(*arguments) if one[0] in INFLUENCE)

    list_all = against_chance.list_selections
    monkeypatch.setattr(against_chance, "list_selections", list_compared)
    means = measure_means(tmp_path, "--shares", "0.2", "--dice_rounds", "4")
    assert all(means[f"{name}, 0.2"] > means["random, 0.2"] + 0.01 for name in ("if", "cascade", "dice", "delete"))
    assert means["if, 0.2"] > means["all, 1"] - 0.015


@pytest.mark.release
def test_a_cover_after_a_short_training_is_no_worse_than_chance(tmp_path):
    means = measure_means(tmp_path, "--epochs", "3", "--methods", "if")
    assert all(means[f"if, {share}"] > means[f"random, {share}"] - 0.01 for share in (0.5, 0.2))


def test_ccs_drops_the_hardest_and_draws_evenly_from_the_ranges_of_the_margin():
    margins = np.repeat([-1.0, 0.0, 0.5, 1.0], [10, 3, 37, 50])
    drawn = draw_evenly(margins, 23, 0.1, np.random.default_rng(0))
    assert len(set(drawn)) == 23 and np.unique(margins[drawn], return_counts=True)[1].tolist() == [3, 10, 10]


@pytest.mark.release
@pytest.mark.usefixtures("forked_processes")
def test_the_cost_of_a_cover_is_measured(tmp_path):
    assert cover_cost.main(["--samples", "200", "--workers", "1", "--out", str(tmp_path / "out.json")]) == 0
    (row,) = load(tmp_path / "out.json")["rows"]
    assert row["samples"] == 200 and row["cover"] > 0
