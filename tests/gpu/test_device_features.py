"""The features of a frozen network on the stand-in accelerator."""

import gc
import os
import tempfile
from pathlib import Path

import pytest
import torch
from torch import nn

from decentralized.data.cache_space import list_features
from decentralized.storage.run_files import read_predictions
from decentralized.training.prediction.trained_model import open_model
from decentralized.training.setup.build import build
from decentralized.training.trainer import train
from decentralized.utils.args import Config
from decentralized.utils.registry import NETWORKS
from tests.gpu.stand_in import DeviceTensor, stand_in
from tests.own_process import in_own_process

SETTINGS = dict(max_train=100, num_workers=2, epochs=2, trainable="head", engine="loop", quiet=True)


@pytest.mark.slow
@in_own_process
def test_features_are_computed_on_the_device_which_does_not_keep_the_network():
    with tempfile.TemporaryDirectory() as folder:
        os.environ["XDG_CACHE_HOME"] = folder
        expected = build(Config(device="cpu", **SETTINGS))
        with stand_in() as log:
            job = build(Config(device="cuda", **SETTINGS))
            assert log.kernels["convolution"] >= (243 + 359) / 32 and len(list_features()) == 2
            assert torch.equal(job.samples.inputs_n.cpu(), expected.samples.inputs_n)
            new = job.take_samples(job.dataset.test_inputs_m[:3], job.dataset.test_targets_m[:3])
            assert torch.equal(new.inputs_n.cpu(), expected.test_samples.inputs_n[:3])
            gc.collect()
            assert not [one for one in gc.get_objects() if type(one) is DeviceTensor and one.dim() == 4]
            train(job, Path(folder, "run"))
            assert log.errors == []
        predicted_m = open_model(Path(folder, "run")).predicted(job.dataset.test_inputs_m)
        assert predicted_m.tolist() == read_predictions(Path(folder, "run"))[1].tolist()


class Shift(nn.Module):
    def __init__(self):
        super().__init__()
        self.shift = torch.ones(64)  # no buffer, so it stays on the CPU

    def forward(self, inputs):
        return inputs.flatten(1) + self.shift


@pytest.mark.slow
@in_own_process
def test_a_network_that_fails_on_the_device_computes_on_the_cpu():
    NETWORKS["shift"] = lambda outputs, shape: nn.Sequential(Shift(), nn.Linear(64, outputs))
    with tempfile.TemporaryDirectory() as folder:
        os.environ["XDG_CACHE_HOME"] = folder
        with stand_in(), pytest.warns(UserWarning, match="computed on the CPU"):
            found = build(Config(device="cuda", model="shift", **SETTINGS)).samples.inputs_n.cpu()
        assert torch.equal(found, build(Config(device="cpu", model="shift", **SETTINGS)).samples.inputs_n)
