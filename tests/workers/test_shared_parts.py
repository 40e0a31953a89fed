"""Frozen parts of a network exist once: rows, checkpoints and messages hold what is trained."""

from unittest import mock

import pytest
import torch
from torch import nn

import decentralized as dl
from decentralized import main
from decentralized.networks.frozen_parts import list_frozen_modules
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.training.storage import checkpoint
from decentralized.utils.args import Config
from decentralized.utils.registry import NETWORKS
from tests.command import refused

SETTINGS = dict(workers=3, epochs=2, max_train=200, quiet=True)


def make_network(outputs, shape):
    """Convolutions and a layer behind them are frozen, with BatchNorm and dropout."""
    body = [nn.Conv2d(shape[0], 4, 3), nn.BatchNorm2d(4), nn.ReLU(), nn.Dropout(0.5), nn.Flatten(), nn.Linear(144, 24)]
    return nn.Sequential(nn.Sequential(*body).requires_grad_(False), nn.ReLU(), nn.Linear(24, outputs))


def make_plain_network(outputs, shape):
    """A frozen layer whose mode does not matter."""
    frozen = nn.Linear(shape[1] * shape[2], 24).requires_grad_(False)
    return nn.Sequential(nn.Flatten(), frozen, nn.ReLU(), nn.Linear(24, outputs))


@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_rows_hold_what_is_trained_and_the_file_is_whole(tmp_path):
    run = dl.train("digits", model=make_network, results_dir=tmp_path, **SETTINGS)
    rows_ND = checkpoint.read_round(run.stage / checkpoint.FOLDER, run.summary["rounds"]).tensors["rows"]
    assert rows_ND.shape == (3, 25 * 10)
    model = run.model
    assert sum(parameter.numel() for parameter in model.parameters()) == 40 + 8 + 145 * 24 + 250
    inputs = dl.open(run.folder, model=make_network).predict(torch.zeros(1, 1, 8, 8).numpy())
    assert inputs.shape == (1,)
    assert run.workers[1].model(torch.zeros(2, 1, 8, 8)).shape == (2, 10)


def test_networks_train_as_with_frozen_parts_in_rows(monkeypatch):
    """Rows hold them if workers start differently, or in a pipeline."""
    monkeypatch.setitem(NETWORKS, "plain", make_plain_network)
    config = Config(model="plain", num_workers=3, max_train=200, epochs=2)
    with mock.patch("decentralized.training.setup.first_network.share_frozen_parts"):
        unshared = build(config)
    ends = []
    for job in (unshared, build(config)):
        fleet = job.make_fleet()
        assert list(load_protocol("gossip").run(fleet, job))
        ends.append(fleet.layout.state_dict(fleet.rows_RD[1]))
    in_rows, shared = ends
    assert set(in_rows) - set(shared) == {"1.weight", "1.bias"}
    for name, tensor in shared.items():
        torch.testing.assert_close(tensor, in_rows[name])


def test_frozen_modules_stay_in_evaluation_mode():
    network = make_network(10, (1, 8, 8))
    assert len(list_frozen_modules(network)) == 4  # the sequence, and its layers with parameters
    job = build(Config(max_train=100, num_workers=2))
    assert not list_frozen_modules(job.model)


@pytest.mark.slow
def test_other_frozen_weights_are_refused(tmp_path, monkeypatch, capsys):
    """They are not in checkpoints, so a run would continue with another network."""
    words = ["--model", "plain", "--num_workers", "3", "--max_train", "200", "--results_dir", str(tmp_path)]
    words += ["--run_name", "a", "--quiet", "--no-plots", "--epochs"]
    monkeypatch.setitem(NETWORKS, "plain", make_plain_network)
    assert main.main([*words, "2"]) == 0

    def make_other_network(outputs, shape):
        network = make_plain_network(outputs, shape)
        network[1].weight.mul_(1.1)
        return network

    monkeypatch.setitem(NETWORKS, "plain", make_other_network)
    assert "pretrained weights differ" in refused(capsys, main.main([*words, "3", "--resume"]))
    monkeypatch.setitem(NETWORKS, "plain", make_plain_network)
    assert main.main([*words, "3", "--resume"]) == 0
