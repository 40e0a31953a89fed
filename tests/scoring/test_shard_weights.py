"""Where workers count alike, IF allows for the sizes of their shards."""

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import decentralized as dl
from decentralized.pruning.choosing.stored_harm import load_fold_statistics, make_test
from decentralized.scoring import kfac_scores
from decentralized.scoring.shard_weights import weigh_shards
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.run_files import read_partition
from decentralized.storage.score_files import read_scores, write_scores
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.runs import digits_job

pytestmark = pytest.mark.filterwarnings("ignore:scores of")
SKEWED = {"workers": 2, "partition": "sizes", "sizes": (1, 3), "epochs": 4, "max_train": 200, "threads": 1}
PUBLISHED = {"score_formula": "published"}


def train(folder, worker_weights):
    return dl.train("digits", "linear", results_dir=folder, worker_weights=worker_weights, quiet=True, **SKEWED)


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    return train(tmp_path_factory.mktemp("runs"), "equal").folder


@pytest.fixture
def run(trained, copy_run):
    return dl.open(copy_run(trained))


def list_scores(run):
    return sorted(path.stem for path in run.folder.glob("influence/*.zarr"))


@pytest.mark.parametrize(
    "flags",
    [
        {"worker_weights": "equal"},
        {"worker_weights": "samples"},
        {"protocol": "fedavg"},
        {"protocol": "fedavg", "server_weights": "equal"},
    ],
)
def test_if_weighs_samples_as_kfac_does(flags):
    job = digits_job(num_workers=2, partition="sizes", sizes=(1, 3), **flags)
    small, large = weigh_shards(job.config, list(map(len, job.shards)))
    weights_n = kfac_scores.weigh_samples(job, job.shards)
    assert small / large == pytest.approx((weights_n[job.shards[0][0]] / weights_n[job.shards[1][0]]).item())


def test_scores_and_the_verdict_have_the_weights_unless_the_formula_is_the_published_one(run):
    published, weighted = run.scores("if", **PUBLISHED), run.scores("if")
    shards = read_partition(run.stage)
    for shard in shards:
        np.testing.assert_allclose(weighted[shard], published[shard] * published.count() / (2 * len(shard)))
    assert list_scores(run) == ["if", "if_published"]
    for scores, flags in (weighted, {}), (published, PUBLISHED):
        np.testing.assert_allclose(run.judge_workers(**flags).score, [scores[shard].sum() for shard in shards])


def test_weights_by_samples_are_not_corrected_twice(tmp_path):
    run = train(tmp_path, "samples")
    pd.testing.assert_series_equal(run.scores("if"), run.scores("if", **PUBLISHED))
    assert list_scores(run) == ["if"]


def test_scores_of_an_older_version_stay_as_the_published_ones(run):
    published = run.scores("if", **PUBLISHED)
    path = (run.folder / "influence/if_published.zarr").rename(run.folder / "influence/if.zarr")
    stored = read_scores(path)
    write_scores(path, stored, stored["settings"] | {"method": "if"})
    assert not np.allclose(run.scores("if").dropna(), published.dropna())
    pd.testing.assert_series_equal(run.scores("if", **PUBLISHED), published)
    assert list_scores(run) == ["if", "if_weighted"]


def test_the_test_for_harm_has_the_weights_in_its_influences_but_not_in_its_marks(run):
    weighted = open_stage1(parse(PruningConfig, ["--stage1_dir", str(run.folder), "--quiet"], ""))
    published = replace(weighted, config=replace(weighted.config, **PUBLISHED))
    factors = (run.scores("if") / run.scores("if", **PUBLISHED)).dropna()
    expected = load_fold_statistics(published, "if").mul(factors, axis=0)
    np.testing.assert_allclose(load_fold_statistics(weighted, "if"), expected)
    np.testing.assert_array_equal(make_test(weighted, "if"), make_test(published, "if"))


@pytest.mark.slow
def test_a_pruning_by_the_published_formula_has_its_own_name(run):
    for flags in {}, PUBLISHED:
        assert ("published IF" in run.prune("if", keep=0.8, control=False, **flags).verdict) == bool(flags)
    assert {"kept_if_0.8", "kept_if_published_0.8"} < set(pd.read_csv(run.folder / "scores.csv"))
