"""The cover and the growth choose what they are meant to, on a whole run. These tests belong to `make test`."""


import numpy as np
import pytest

from decentralized.labels.label_check import measure_margins
from decentralized.labels.pruning_doubts import find_contradicted, find_memorized
from decentralized.pruning.choosing.kept_samples import keep_share
from decentralized.pruning.choosing.sample_table import make_request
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
    request = make_request(stage1, "random", scores_n, 0.25, "cover")
    is_kept_m = request.samples.index.isin(keep_share(stage1, scores_n, 0.25, "cover").tolist())
    assert place_in_covers(request)[is_kept_m].max() < 0.3


def test_a_growth_adds_the_classes_that_the_kept_samples_lack(stage1):
    request = make_request(stage1, "random", stage1.scores("random")[0], 0.4, "grow")
    samples = request.samples
    table = samples.assign(is_kept=(samples.label < 7) & (samples.index % 3 == 0), priority=0.0)
    pool = describe_pool(request)._replace(is_doubted_m=np.zeros(len(table), bool))
    added = growth.add_samples(request, table, pool, request.list_shards(), done=0)
    assert len(added) >= 8 and (samples.label.iloc[added] >= 7).mean() > 0.6  # 0.3 by chance


@pytest.mark.filterwarnings("ignore:scores of .if. may be unreliable")
def test_a_small_cover_has_no_weights_where_many_samples_are_memorized(stage1, monkeypatch):
    def cover(method, share):
        return keep_share(stage1, load_pruning_scores(stage1, method), share, "cover").tolist()

    weighted = cover("if", 0.2), cover("if", 0.5)
    assert weighted[0] != cover("random_scores", 0.2)
    assert not (find_memorized(stage1) & ~find_contradicted(stage1)).any()
    memorizing = stage1.run.worker_of_n.numpy() == 0
    monkeypatch.setattr("decentralized.pruning.choosing.sample_table.find_memorized", lambda stage1: memorizing)
    assert weighted[0] != cover("if", 0.2) == cover("random_scores", 0.2)
    assert weighted[1] == cover("if", 0.5)


def test_a_margin_compares_the_label_with_the_likeliest_other_class():
    logits_mC = np.log([[0.5, 0.3, 0.2]] * 2)
    np.testing.assert_allclose(measure_margins(logits_mC, np.array([0, 2])), [0.2, -0.3])
