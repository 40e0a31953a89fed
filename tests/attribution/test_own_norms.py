"""Scores follow a subclass of BatchNorm that does more than normalize."""

import pytest
import torch
from torch import nn

from decentralized.attribution.method import score_samples
from tests.runs import digits_job, recorded


class ActivatedNorm(nn.BatchNorm1d):
    def forward(self, x):
        return super().forward(x).tanh()


class FunctionalNorm(nn.BatchNorm1d):
    """Call the function itself, as the layers of timm do."""

    def forward(self, x):
        statistics = self.running_mean, self.running_var
        return nn.functional.batch_norm(x, *statistics, self.weight, self.bias, self.training, self.momentum).tanh()


def score(*layers):
    torch.manual_seed(0)
    network = nn.Sequential(nn.Flatten(), nn.Linear(64, 8), *layers, nn.Linear(8, 10))
    job = digits_job(network.double(), num_workers=2, epochs=1, max_train=100, batch_norm="local")
    return score_samples("cascade", recorded(job))


@pytest.mark.parametrize("norm", [ActivatedNorm, FunctionalNorm])
def test_a_subclass_keeps_its_activation(norm):
    torch.testing.assert_close(score(norm(8)), score(nn.BatchNorm1d(8), nn.Tanh()))
