"""The shortcuts by which large runs are scored."""


import numpy as np
import pytest

from decentralized.attribution.dice import score_worker_pairs
from decentralized.attribution.method import score_samples
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import arguments


@pytest.fixture(scope="module")
def noisy(tmp_path_factory):
    flags = "--flip_labels", "0.15", "--max_train", "700", "--epochs", "12", "--val_fraction", "0.3"
    return open_stage1(parse(PruningConfig, arguments(tmp_path_factory.mktemp("noisy"), *flags), ""))


@pytest.mark.slow
def test_the_shortcuts_of_a_large_run_hardly_change_the_results(noisy, monkeypatch):
    def measure():
        scores = [score_samples(method, noisy.run) for method in ("delete", "dice")]
        return *scores, score_worker_pairs(noisy.run).flatten()

    exact = measure()
    monkeypatch.setattr("decentralized.training.measuring.evaluation_plan.SHORT_PRODUCTS", 0)
    monkeypatch.setattr("decentralized.scoring.recorded_run.DRAWN", 120)
    for before, after, least in zip(exact, measure(), (0.999, 0.9, 0.9), strict=True):
        assert not np.array_equal(before, after) and np.corrcoef(before, after)[0, 1] > least
        assert np.linalg.norm(after) == pytest.approx(np.linalg.norm(before), rel=0.4)
