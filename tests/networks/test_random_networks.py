"""Dropout and its like follow from seed, worker and step, on every engine and through derivatives; other draws are
refused; the generators stay where they are."""

import random

import numpy as np
import pytest
import torch
import torch.nn.functional as F
from torch import nn

from decentralized.attribution.method import score_samples
from decentralized.networks.randomness import drawn_by, is_random
from decentralized.utils.errors import UsageError
from decentralized.utils.random import chances
from decentralized.utils.registry import NETWORKS
from tests.runs import digits_job, finite_difference, recorded


class Recurrent(nn.Module):
    """A stacked LSTM over the rows of a picture."""

    def __init__(self, dropout):
        super().__init__()
        self.lstm, self.head = nn.LSTM(8, 6, 2, batch_first=True, dropout=dropout), nn.Linear(6, 10)

    def forward(self, images):
        return self.head(self.lstm(images[:, 0])[0][:, -1])


class Then(nn.Module):
    """Pixels, a function of them, and a linear layer."""

    def __init__(self, function):
        super().__init__()
        self.function, self.head = function, nn.Linear(64, 10)

    def forward(self, images):
        return self.head(self.function(self, images.flatten(1)))


class Transformer(nn.Module):
    """An encoder layer over the rows of a picture."""

    def __init__(self, batch_first):
        super().__init__()
        self.layer = nn.TransformerEncoderLayer(8, 2, 16, dropout=0.2, batch_first=batch_first)
        self.time, self.head = 1 if batch_first else 0, nn.Linear(8, 10)

    def forward(self, images):
        steps = images[:, 0] if self.time else images[:, 0].transpose(0, 1)
        return self.head(self.layer(steps).mean(self.time))


def attention(dropout):
    def function(module, x):
        x = x.unflatten(1, (8, 8))
        rate = dropout if module.training else 0.0
        return F.scaled_dot_product_attention(x, x, x, dropout_p=rate).flatten(1)

    return Then(function)


def stochastic_depth(probability):
    from decentralized.utils.torchvision_shim import torchvision

    depth = torchvision.ops.StochasticDepth(probability, "row")
    return nn.Sequential(nn.Flatten(), depth, nn.Linear(64, 10))


def own_generator():
    generator = torch.Generator().manual_seed(0)
    return Then(lambda module, x: x + torch.rand(x.shape, generator=generator) * module.training)


SEEDED = {
    "dropout": lambda: nn.Sequential(nn.Flatten(), nn.Dropout(0.1), nn.Linear(64, 10)),
    "dropout of channels": lambda: nn.Sequential(nn.Dropout2d(0.1), nn.Flatten(), nn.Linear(64, 10)),
    "alpha dropout": lambda: nn.Sequential(nn.Flatten(), nn.AlphaDropout(0.1), nn.Linear(64, 10)),
    "in forward": lambda: Then(lambda module, x: F.dropout(x, 0.1, module.training)),
    "in an LSTM": lambda: Recurrent(0.1),
    "in attention": lambda: attention(0.1),
    "in a transformer": lambda: Transformer(True),
    "in a transformer, time first": lambda: Transformer(False),
    "stochastic depth": lambda: stochastic_depth(0.1),
}
class FirstBatch(nn.Module):
    """Does something else in its first pass."""

    def __init__(self):
        super().__init__()
        self.head = nn.Linear(64, 10)
        self.register_buffer("passes", torch.tensor(0))

    def forward(self, images):
        self.passes += self.training
        return self.head(images.flatten(1)) * (1 + (self.passes == 1))


RANDOM = {
    "a counter of passes": FirstBatch,
    "rrelu": lambda: nn.Sequential(nn.Flatten(), nn.Linear(64, 8), nn.RReLU(), nn.Linear(8, 10)),
    "torch.rand": lambda: Then(lambda module, x: x + torch.rand(len(x), 1) * module.training),
    "numpy": lambda: Then(lambda module, x: x * float(np.random.random() < 0.9 or not module.training)),
    "python": lambda: Then(lambda module, x: x * float(random.random() < 0.9 or not module.training)),
    "a generator of its own": own_generator,
}
PLAIN = {
    "dropout that drops nothing": lambda: nn.Sequential(nn.Flatten(), nn.Dropout(0.0), nn.Linear(64, 10)),
    "an LSTM without": lambda: Recurrent(0.0),
    "attention without": lambda: attention(0.0),
    "depth that is all there": lambda: stochastic_depth(0.0),
    "normalized by its batch": lambda: nn.Sequential(nn.Flatten(), nn.BatchNorm1d(64), nn.Linear(64, 10)),
    "spectral norm": lambda: nn.Sequential(nn.Flatten(), nn.utils.spectral_norm(nn.Linear(64, 10))),
}


def job_with(monkeypatch, network):
    monkeypatch.setitem(NETWORKS, "mine", lambda classes, shape: network())
    return digits_job(model="mine", max_train=100, partition="iid")


@pytest.mark.parametrize("name", RANDOM)
def test_it_is_refused(monkeypatch, name):
    with pytest.raises(UsageError, match="mine is not reproducible"):
        job_with(monkeypatch, RANDOM[name])


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("name", SEEDED)
def test_draws_follow_from_seed_worker_and_step(monkeypatch, name):
    """The same steps give the same rows on every engine, whatever global generators do meanwhile, and other keys other
    draws."""
    found = {}
    for engine in ("loop", "threads", "vmap", "graph"):
        if engine == "vmap" and name in ("in an LSTM", "stochastic depth"):
            continue  # PyTorch cannot batch these
        monkeypatch.setitem(NETWORKS, "mine", lambda classes, shape: SEEDED[name]())
        job = digits_job(model="mine", max_train=60, partition="iid", num_workers=3, epochs=1, batch_size=8,
                         engine="loop" if engine == "graph" else engine)  # fmt: skip
        job.engine.name = engine
        fleet = job.make_fleet()
        for t in range(2):
            torch.rand(t + 1)
            fleet.step(torch.full((3,), t), 0.1)
        found[engine] = fleet.rows_RD
    for engine, rows_ND in found.items():
        torch.testing.assert_close(rows_ND, found["loop"], rtol=0, atol=0 if engine != "vmap" else 1e-12)
    inputs_n = job.samples.plain(job.train_ids)[0]
    trained = job.model.double().train()
    outputs = []
    for key in (1, 1, 2):
        with drawn_by(torch.tensor([key]), len(inputs_n)), torch.no_grad():
            outputs.append(trained(inputs_n))
    assert torch.equal(outputs[0], outputs[1]) and not torch.equal(outputs[0], outputs[2])


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("name", ["dropout", "in an LSTM", "in a transformer", "in a transformer, time first"])
def test_scores_are_derivatives_with_the_same_draws(monkeypatch, name):
    monkeypatch.setitem(NETWORKS, "mine", lambda classes, shape: SEEDED[name]())
    job = digits_job(model="mine", max_train=60, partition="iid", num_workers=3, epochs=1, batch_size=8)
    scores_n = score_samples("cascade", recorded(job))
    i = int(job.train_ids[7])
    assert -scores_n[i].item() == pytest.approx(finite_difference(job, i, 1e-5), rel=1e-5)


def test_parts_of_a_batch_draw_as_the_whole_does(monkeypatch):
    monkeypatch.setitem(NETWORKS, "mine", lambda classes, shape: SEEDED["in a transformer"]())
    rows = []
    for parts in (1, 3):
        job = digits_job(model="mine", max_train=60, partition="iid", num_workers=1, epochs=1, batch_parts=parts)
        fleet = job.make_fleet()
        fleet.step(torch.tensor([0]), 0.1)
        rows.append(fleet.rows_RD)
    torch.testing.assert_close(*rows, rtol=0, atol=1e-12)


def test_chances():
    drawn = chances(0.3, 100_000, "test", torch.tensor([[1], [2]]))
    assert drawn.shape == (2, 100_000) and (drawn.double().mean(1) - 0.3).abs().max() < 0.005
    assert not torch.equal(drawn[0], drawn[1])
    assert torch.equal(chances(0.3, 50, "test", torch.tensor([[1]]), start=7)[0], drawn[0, 7:57])
    assert chances(1.0, 9, 1).all() and not chances(0.0, 9, 1).any()


@pytest.mark.parametrize("name", PLAIN)
def test_what_draws_nothing_is_not(monkeypatch, name):
    job = job_with(monkeypatch, PLAIN[name])
    assert all(int(count) == 0 for key, count in job.model.state_dict().items() if key.endswith("tracked"))


def test_the_generators_stay_where_they_are():
    def states():
        return torch.get_rng_state().tolist(), random.getstate(), np.random.get_state()[1].tolist()

    network = Then(lambda module, x: x + torch.rand(1) + random.random() + np.random.random())
    before = states()
    assert is_random(network, torch.zeros(2, 64))
    assert states() == before
