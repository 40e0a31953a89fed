"""A regression tells large values apart, and a mistyped cell does no harm."""

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized.data.core.transforms import standardize
from decentralized.extras.tables.columns.encoding import find_scaling
from tests.extras.tables.columns.made_up import read, read_new
from tests.peers.teams import SmallTeam

REVENUE = np.random.default_rng(0).lognormal(10, 1.5, 200).round()
GROWTH = np.random.default_rng(1).normal(1.05, 0.02, 200)


def make_firms(label=GROWTH * REVENUE, revenue=REVENUE):
    return pd.DataFrame({"sector": np.resize(list("abc"), 200), "revenue": revenue, "label": label, "split": "train"})


def scale_revenues(data, revenues):
    """Return what the network gets for these revenues."""
    inputs = torch.tensor([[[0, 0, 0, revenue]] for revenue in revenues], dtype=torch.float32)
    return standardize(inputs, *find_scaling(data.reading), True, data.reading.get("linear", ()))[:, 0, 3].tolist()


def test_large_values_stay_in_proportion_and_a_mistyped_cell_is_missing(tmp_path):
    firms = make_firms()
    firms.loc[1, "revenue"] *= 10_000
    firms.loc[190:, "split"] = "test"
    first, second, third, mistyped = scale_revenues(read(tmp_path, firms), [5e5, 1e6, 1.5e6, firms.revenue[1]])
    assert third - second == pytest.approx(second - first, rel=1e-4) and second > 1.9 * first and mistyped == 0


@pytest.mark.parametrize(("factor", "is_missing"), [(9, False), (11, True)])
def test_a_note_says_which_new_values_count_as_missing(tmp_path, factor, is_missing):
    firms = make_firms()
    firms.loc[190:, "split"] = "test"
    data = read(tmp_path, firms)
    revenue = factor * REVENUE[:190].max()
    _, notes = read_new(tmp_path, data, firms[:2].assign(revenue=[revenue, 100]))
    assert (scale_revenues(data, [revenue]) == [0]) == is_missing
    assert any("revenue count as missing" in note and "1 of 2" in note for note in notes) == is_missing


def test_an_isolated_value_counts_if_its_target_is_as_large(tmp_path):
    revenue = np.append(30 * REVENUE.max(), REVENUE[1:])
    firms = make_firms(GROWTH * revenue, revenue)
    firms.loc[190:, "split"] = "test"
    half, whole = scale_revenues(read(tmp_path, firms), [revenue[0] / 2, revenue[0]])
    assert whole == pytest.approx(2 * half, rel=0.01) and whole > 1


@pytest.mark.parametrize("label", [np.log(REVENUE), np.random.default_rng(1).normal(size=200), REVENUE > 3e5],
                         ids=["levels off", "unrelated", "classes"])  # fmt: skip
def test_other_targets_keep_the_clip(tmp_path, label):
    assert "linear" not in read(tmp_path, make_firms(label)).reading


def test_a_team_chooses_as_one_owner_with_all_rows(tmp_path):
    firms = make_firms().assign(split=np.resize(["train"] * 4 + ["test"], 200))
    job = SmallTeam(tmp_path, [firms[:80], firms[80:]], "--model linear --epochs 1", has_scores=False).simulate().job
    assert job.dataset.reading["linear"] == read(tmp_path, firms).reading["linear"]


@pytest.mark.slow
def test_a_model_predicts_large_values_also_when_it_is_trained_further(tmp_path):
    settings = {"workers": 2, "results_dir": tmp_path, "plots": False, "quiet": True}
    firms = make_firms().drop(columns="split")
    first = dl.train(firms, epochs=40, **settings)
    small = firms[firms.revenue < 5e4][["revenue", "sector", "label"]]
    further = dl.train(small, model=first.model, epochs=1, lr=1e-6, run_name="further", **settings)
    large = firms.nlargest(5, "revenue")
    for run in first, further:
        assert np.asarray(run.predict(large)).ravel() == pytest.approx(large.label, rel=0.15)
