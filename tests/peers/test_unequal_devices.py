"""Owners with a GPU, the stand-in of tests/gpu, train with owners that have none, and may change their device."""

import contextlib
import dataclasses
import tempfile
import warnings
from pathlib import Path
from unittest import mock

import numpy as np
import pytest
import torch

from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.page import describe_result
from tests.gpu import stand_in
from tests.own_process import in_own_process
from tests.peers import teams
from tests.peers.teams import Killed, SmallTeam, make_patients, write_images

pytestmark = pytest.mark.slow


@contextlib.contextmanager
def use_devices(devices):
    """Yield a folder. Owners take their device from a dictionary, and the GPU divides as CUDA does."""
    launch = stand_in.launch
    join_team = teams.join_team

    def launch_as_cuda(func, name, ours, args, kwargs):
        is_division = name in ("div", "div_") and not kwargs and isinstance(args[0], stand_in.DeviceTensor)
        if is_division and args[0].dtype == torch.float32 and not isinstance(args[1], stand_in.DeviceTensor):
            name = name.replace("div", "mul")  # by the reciprocal, which can change the last bit
            func = getattr(torch.ops.aten, name).Tensor
            args = (args[0], float(torch.tensor(1.0) / torch.tensor(float(args[1]))))
        return launch(func, name, ours, args, kwargs)

    def join_on_device(team, key, folder, choices, links):
        flags = choices.flags | {"device": devices.get(key.name, "cpu")}
        return join_team(team, key, folder, dataclasses.replace(choices, flags=flags), links)

    with (
        mock.patch.object(stand_in, "launch", launch_as_cuda),
        mock.patch.multiple(teams, join_team=join_on_device, ThreadPoolExecutor=stand_in._Threads),
        tempfile.TemporaryDirectory() as folder,
        warnings.catch_warnings(action="ignore"),
    ):
        yield Path(folder)


def check_one_model_and_right_scores(team):
    assert len(team.read_models()) == 1
    for run in team.runs:
        assert "all owners have this file" in "\n".join(describe_result(run)[0])
    simulated = team.simulate()
    expected = simulated.scores_n[simulated.job.train_ids].numpy()
    np.testing.assert_allclose(team.read_scores(), expected, rtol=0, atol=1e-3 * np.abs(expected).max())


@pytest.mark.ci_every(3)
@pytest.mark.parametrize(
    "flags", ["--epochs 2", "--model linear --protocol ridge", "--model cnn_smooth --epochs 1 --protocol scaffold"]
)
@in_own_process
def test_a_gpu_beside_two_cpus(flags):
    with use_devices({"graz": "cuda"}) as folder:
        data = [make_patients(k) for k in range(3)]
        if "cnn" in flags:
            data = [write_images(folder / f"images{k}", "ab", seed=k) for k in range(3)]
        team = SmallTeam(folder, data, flags)
        with stand_in.stand_in():
            owners = team.finish("train", "score")
            assert [owner.fleet.device.type for owner in owners] == ["cpu", "cuda", "cpu"]
        check_one_model_and_right_scores(team)


@in_own_process
def test_an_owner_changes_its_device_in_the_training_and_again_for_the_scores():
    devices = {"graz": "cpu"}

    def move_to_gpu(k, moment, place, messages, senders):
        if (k, moment, place[:2], devices["graz"]) == (1, "received", (TRAIN, 7), "cpu"):
            devices["graz"] = "cuda"
            raise Killed

    with use_devices(devices) as folder:
        team = SmallTeam(folder, [make_patients(k) for k in range(2)], "--model mlp --epochs 2 --batch_size 16")
        with stand_in.stand_in():
            owners = team.finish("train", watch=move_to_gpu, flags={"checkpoint_every": 2})
            assert owners[1].fleet.device.type == "cuda"
            devices.update(bonn="cuda", graz="cpu")
            team.finish("score")
        check_one_model_and_right_scores(team)
