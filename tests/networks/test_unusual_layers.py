"""Heads that are no nn.Linear, and SyncBatchNorm."""

import copy

import pytest
import torch
from torch import nn
from torch.nn import functional as F

import decentralized as dl
from decentralized.networks.trial_pass import check_network, has_head
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS
from tests.runs import digits_job, recorded


class Cosine(nn.Module):
    def __init__(self, features, classes):
        super().__init__()
        self.directions = nn.Linear(features, classes, bias=False)

    def forward(self, features):
        return 10 * F.linear(F.normalize(features), F.normalize(self.directions.weight))


def make_network(hidden, *head):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, hidden), nn.Tanh(), *head)


@pytest.mark.parametrize(
    ("hidden", "head", "is_linear"),
    [
        (16, [Cosine(16, 10)], False),
        (10, [Cosine(10, 10)], False),
        (16, [Cosine(16, 10), nn.LogSoftmax(1)], False),
        (16, [nn.Linear(16, 10)], True),
    ],
)
def test_a_hidden_layer_is_not_taken_for_the_head(hidden, head, is_linear):
    network = make_network(hidden, *head)
    check_network("mine", network, torch.eye(64)[:2], (10,), has_classes=True)
    assert has_head(network) == is_linear


@pytest.mark.parametrize(
    "head", [[Cosine(16, 10), nn.Softmax(1)], [Cosine(16, 10), nn.Sigmoid()], [nn.Linear(16, 10), nn.PReLU()]]
)
def test_what_follows_a_head_is_still_refused(head):
    with pytest.raises(UsageError, match="remove everything after it"):
        check_network("mine", make_network(16, *head), torch.eye(64)[:2], (10,), has_classes=True)


@pytest.mark.slow
def test_a_cosine_classifier_trains_opens_and_is_scored(tmp_path):
    torch.manual_seed(0)
    network = make_network(16, Cosine(16, 10))
    flags = {"workers": 2, "max_train": 300, "epochs": 4, "results_dir": tmp_path, "quiet": True}
    run = dl.train("digits", network, **flags)
    assert run.summary["test_accuracy"] > 0.7
    assert not has_head(dl.open(run.folder, model=network).model.network)
    assert run.scores("kfac").count() == 300
    for needs_linear in (lambda: run.scores("if"), lambda: dl.train("digits", network, trainable="head", **flags)):
        with pytest.raises(UsageError, match="ends with an nn.Linear"):
            needs_linear()


class Rectified(nn.SyncBatchNorm):
    def forward(self, features):
        return super().forward(features).relu()


@pytest.mark.parametrize("layers", [[nn.SyncBatchNorm(8), nn.ReLU()], [Rectified(8)]])
def test_sync_batch_norm_trains_as_batch_norm_does(layers, monkeypatch):
    def train(*middle):
        build = lambda outputs, shape: make_network(8, *copy.deepcopy(middle), nn.Linear(8, outputs))  # noqa: E731
        monkeypatch.setitem(NETWORKS, "mine", build)
        return recorded(digits_job(model="mine", epochs=1)).final()

    assert torch.equal(train(*layers), train(nn.BatchNorm1d(8), nn.ReLU()))
