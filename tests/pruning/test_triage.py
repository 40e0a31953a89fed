"""The order of ``--selection triage``, on arrays."""

import numpy as np
import pandas as pd
import pytest

from decentralized.pruning.rules.last_of_class import keep_every_class
from decentralized.pruning.rules.request import Request
from decentralized.pruning.rules.triage import WRONG, place_samples
from tests.pruning.tables import CLEAN, FEATURES, IDS


def place(features=FEATURES, **changes):
    return place_samples(CLEAN.assign(**changes), features)


def test_harmful_samples_go_first_and_then_wrong_labels():
    places = place(score=IDS - 10.0, is_harmful=IDS < 3, is_wrong=IDS < 6, doubt=IDS * (IDS < 6) / 6)
    assert np.argsort(-places)[:6].tolist() == [0, 1, 2, 5, 4, 3] and (places >= WRONG).sum() == 6


def test_a_helpful_sample_is_never_doubted():
    few = IDS < 30
    assert (place(is_helpful=few, is_wrong=few, doubt=few * 0.9, margin=1 - 2.0 * few) == place()).all()


def test_doubted_and_misclassified_samples_join_late():
    few = IDS < 30
    assert place()[few].min() < 0.3
    assert place(doubt=few * 0.3)[few].min() >= 0.6
    assert place(margin=np.where(few, -0.5, 1))[few].min() >= 0.5


def test_a_share_covers_every_cluster_of_every_class_of_every_worker():
    clusters = IDS // 60
    kept = np.argsort(place(FEATURES + 100 * np.eye(4, 3)[clusters]))[:24]
    assert len(set(zip(clusters[kept], kept % 6, strict=True))) == 24


def test_large_scores_come_early_and_concern_only_their_worker():
    is_large = (IDS < 30) & (IDS % 2 == 0)
    places = place(score=np.where(is_large, 1000.0, 1.0))
    assert places[is_large].max() < 0.3
    assert (np.sort(places[1::2].argsort()[:30]) == np.sort(place()[1::2].argsort()[:30])).all()


def test_no_class_and_no_worker_is_emptied():
    is_kept = place(is_harmful=(IDS % 3 == 0) | (IDS % 2 == 0), score=IDS - 300.0) < WRONG
    assert IDS[is_kept & (IDS % 3 == 0)].tolist() == [237] and IDS[is_kept & (IDS % 2 == 0)].tolist() == [236, 238]


@pytest.mark.parametrize("is_global", [False, True])
def test_a_class_moves_to_another_worker_to_make_room(is_global):
    """Only the first worker has the class 2, and its two places would go to the classes 0 and 1."""
    samples = pd.DataFrame({"worker": [0, 0, 0, 0, 1, 1, 1, 1], "label": [0, 1, 0, 2, 3, 3, 3, 1], "has_weight": True})
    request = Request(samples, 0.5, [4, 4], is_global=is_global)
    table = keep_every_class(request, request.keep_highest(-np.array([0, 1, 4, 5, 2, 3, 6, 7])))
    assert sorted(table.label[table.is_kept]) == [0, 1, 2, 3]
    assert is_global or table.index[table.is_kept].tolist() == [0, 3, 4, 7]
