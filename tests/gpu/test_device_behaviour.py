"""Own code on the stand-in accelerator: it is recognized, and trying it does not change the training."""

import tempfile
from types import SimpleNamespace
from unittest import mock

import pytest
import torch
from torch import nn

import decentralized as dl
from decentralized.utils.digest import digest_tensors
from decentralized.utils.process.devices import send
from tests.gpu.stand_in import stand_in
from tests.own_process import in_own_process

now = SimpleNamespace(slope=0.01)


def make_network(outputs, shape):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, 15), nn.LeakyReLU(now.slope), nn.Linear(15, outputs))


@pytest.mark.slow
@pytest.mark.parametrize("flags", [{"engine": "graph"}, {"engine": "loop", "trainable": "head"}], ids=str)
@in_own_process
def test_code_is_compared_on_the_device(flags):
    with tempfile.TemporaryDirectory() as folder, stand_in() as log:

        def train(**more):
            settings = dict(workers=2, epochs=1, max_train=200, device="cuda", results_dir=folder, quiet=True)
            return dl.train("digits", make_network, **settings, **flags, **more)

        now.slope = 0.01
        run = train()
        with mock.patch("decentralized.api.has_own_code", return_value=False):
            assert train(run_name="plain").summary["test_loss"] == run.summary["test_loss"]
        assert train().folder == run.folder and train(run_name="plain").folder.name == "plain"
        now.slope = 0.2
        assert train().folder.name == f"{run.folder.name}_code2" and log.errors == []


@in_own_process
def test_a_tensor_of_the_device_is_sent_again_and_hashed():
    values = torch.arange(4.0)
    with stand_in():
        there = send(values, torch.device("cuda"))
        with pytest.raises(RuntimeError, match="pinned"):
            there.pin_memory()
        assert send(there, torch.device("cuda")).tolist() == values.tolist()
        assert digest_tensors({"rows": there}) == digest_tensors({"rows": values})
