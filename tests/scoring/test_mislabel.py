"""Wrong labels among the lowest scores, and scores summed by worker."""

from __future__ import annotations

from types import SimpleNamespace

import numpy as np
import pytest
import torch

from decentralized.pruning.outputs.across_seeds import summarize_flipped_labels
from decentralized.scoring.audit import sum_by_worker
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


def test_scores_are_summed_by_worker():
    """Sample 1 is not trained on."""
    run = SimpleNamespace(worker_of_n=torch.tensor([1, -1, 0, 1]), num_workers=3)
    stage1 = SimpleNamespace(job=SimpleNamespace(train_ids=torch.tensor([0, 2, 3])), run=run)
    scores_Qn = torch.tensor([[1.0, 9.0, 2.0, 3.0], [0.0, 9.0, -1.0, 0.5]], dtype=torch.float64)
    assert sum_by_worker(stage1, scores_Qn).tolist() == [[2.0, 4.0, 0.0], [-1.0, 0.5, 0.0]]
