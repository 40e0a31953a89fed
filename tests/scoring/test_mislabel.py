"""Wrong labels among the lowest scores."""

from __future__ import annotations

import numpy as np
import pytest

from decentralized.pruning.outputs.across_seeds import summarize_flipped_labels
from decentralized.storage.score_sentences import describe_flipped_labels
from decentralized.utils.statistics import measure_detection


def test_the_share_of_wrong_labels_among_the_lowest_scores():
    bad_n = np.isin(np.arange(10), [0, 1, 5])
    found = measure_detection(np.arange(10.0), bad_n)
    expected = {"auroc": 18 / 21, "found_10": 1 / 3, "found_20": 2 / 3, "found_as_many": 2 / 3, "chance": 0.3}
    assert found == pytest.approx(expected)
    said = "67 % of the samples with the lowest scores by cascade, 30 % of all samples (AUROC 0.857)"
    assert describe_flipped_labels({"cascade": found}) == f"wrong labels: {said}"
    better = found | {"found_as_many": 1.0}
    assert "83 %" in summarize_flipped_labels(None, [{"cascade": found}, {"cascade": better}])
