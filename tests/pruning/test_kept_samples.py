"""The cover and the growth choose what they are meant to, on a whole run. These tests belong to `make test`."""


import numpy as np
import pytest

from decentralized.labels.label_check import measure_margins
from decentralized.labels.pruning_doubts import find_contradicted, find_memorized, suspect_labels
from decentralized.pruning.choosing.kept_samples import keep_share
from decentralized.pruning.rules import growth
from decentralized.pruning.rules.cover import place_in_covers
from decentralized.pruning.rules.growth import describe_pool
from decentralized.scoring.score_cache import load_pruning_scores
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import arguments


@pytest.fixture(scope="module")
def stage1(tmp_path_factory):
    return open_stage1(parse(PruningConfig, arguments(tmp_path_factory.mktemp("kept"), "--epochs", "10"), ""))


def test_each_worker_keeps_the_first_samples_of_its_cover(stage1):
    scores_n = stage1.scores("random")[0]
    places_n = place_in_covers(stage1, scores_n.numpy(), suspect_labels(stage1))
    assert places_n[keep_share(stage1, scores_n, 0.25, "cover")].max() < 0.3


def test_a_growth_adds_the_classes_that_the_kept_samples_lack(stage1):
    job = stage1.job
    labels_n = job.dataset.targets_n.numpy()
    is_kept_n = (labels_n < 7) & (np.arange(len(labels_n)) % 2 == 0)
    kept_ids = np.intersect1d(job.train_ids.numpy(), np.flatnonzero(is_kept_n))
    rows_ND = growth.train_briefly(stage1, kept_ids, stage1.run.rounds, lambda _: None)
    orders = [shard.numpy() for shard in job.shards]
    added = growth.find_additions(stage1, rows_ND, describe_pool(stage1), orders, is_kept_n, [2] * 4, ratio=1)
    assert len(added) == 8 and (labels_n[added] >= 7).sum() >= 7


@pytest.mark.filterwarnings("ignore:scores of .if. may be unreliable")
def test_a_small_cover_has_no_weights_where_many_samples_are_memorized(stage1, monkeypatch):
    def cover(method, share):
        return keep_share(stage1, load_pruning_scores(stage1, method), share, "cover").tolist()

    weighted = cover("if", 0.2), cover("if", 0.5)
    assert weighted[0] != cover("random_scores", 0.2)
    assert not (find_memorized(stage1) & ~find_contradicted(stage1)).any()
    memorizing = stage1.run.worker_of_n.numpy() == 0
    monkeypatch.setattr("decentralized.pruning.rules.cover.find_memorized", lambda stage1: memorizing)
    assert weighted[0] != cover("if", 0.2) == cover("random_scores", 0.2)
    assert weighted[1] == cover("if", 0.5)


def test_a_margin_compares_the_label_with_the_likeliest_other_class():
    logits_mC = np.log([[0.5, 0.3, 0.2]] * 2)
    np.testing.assert_allclose(measure_margins(logits_mC, np.array([0, 2])), [0.2, -0.3])
