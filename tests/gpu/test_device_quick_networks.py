"""``squeezenet_bn`` and ``resnet_quick`` on the stand-in accelerator."""

from unittest import mock

import pytest
import torch
from torch._subclasses import FakeTensorMode

from decentralized.benchmarks.device.gpu_checks import COMMANDS
from decentralized.benchmarks.device.gpu_probes import build_command
from decentralized.training.core.data_split import split_data
from decentralized.training.setup.build import build_on_split
from decentralized.training.setup.execution import choose_new_execution
from decentralized.workers.engines.batch_statistics import MeasuringNorm, collect_calls
from tests.gpu.device_runs import a_job, measure, rounds_of, trained
from tests.gpu.stand_in import stand_in
from tests.own_process import in_own_process


def train_on(device, model):
    job = a_job(device, model=model, engine="graph", dtype="float64", num_workers=2, max_train=96)
    return rounds_of(job, job.make_fleet())


@pytest.mark.slow
@pytest.mark.parametrize("model", ["squeezenet_bn", "resnet_quick"])
@in_own_process
def test_the_device_trains_as_the_cpu(model):
    expected_losses = train_on("cpu", model)
    with stand_in() as log:
        assert train_on("cuda", model) == pytest.approx(expected_losses)
        assert log.errors == []


@pytest.mark.slow
@in_own_process
def test_the_remedies_for_skew_train_as_on_the_cpu():
    settings = dict(model="normed", engine="graph", dtype="float64", epochs=6, worker_weights="samples")
    settings |= dict(batches="proportional", batch_norm="shared", logit_adjustment=0.5)
    job = a_job("cpu", **settings)
    expected_losses = rounds_of(job, job.make_fleet())
    with stand_in() as log:
        job = a_job("cuda", **settings)
        assert rounds_of(job, job.make_fleet()) == pytest.approx(expected_losses)
        assert log.errors == []


@pytest.mark.slow
@pytest.mark.parametrize("flags", COMMANDS)
@in_own_process
def test_under_the_defaults_of_a_command_a_step_is_aligned_and_never_waits(flags):
    with stand_in() as log:
        job = build_command(flags, "cuda")
        fleet, steps_N = job.make_fleet(), torch.zeros(job.config.num_workers, dtype=torch.int64)
        fleet.step(steps_N, 0.0625)
        (waits, launches), where = measure(log, lambda: fleet.step(steps_N, 0.0625))
        assert job.batches.ragged and log.errors == []
    assert waits == 0 and launches < 50, where


@pytest.mark.slow
@pytest.mark.parametrize("batch_norm", ["shared", "local"])
@in_own_process
def test_the_rows_of_real_owners_need_no_gaps(batch_norm):
    with stand_in() as log:
        config = a_job("cuda", model="cnn_quick", engine="loop", batch_norm=batch_norm).config
        job = build_on_split(config, split_data(config), may_pad_rows=False)
        assert trained(job)["rows"].shape[1] == job.engine.layout.num_floats
        assert log.errors == []


@in_own_process
def test_the_device_refuses_a_misaligned_scale():
    with stand_in(), pytest.raises(RuntimeError, match="misaligned"):
        scale_K = torch.ones(6, device="cuda")[2:]
        torch.nn.functional.batch_norm(torch.ones(3, 4, device="cuda"), None, None, scale_K, training=True)


@pytest.mark.slow
@in_own_process
def test_under_cudas_autocast_the_mean_of_a_batch_needs_no_cast_of_the_whole_input():
    layer = MeasuringNorm()
    layer.layer_name, layer.is_batched = "norm", True
    torch.set_autocast_enabled("cuda", True)
    torch.set_autocast_dtype("cuda", torch.bfloat16)
    with FakeTensorMode(), collect_calls() as calls, mock.patch("torch.nn.functional.batch_norm"):
        x = torch.empty(4, 8, 5, 5, dtype=torch.bfloat16, device="cuda")
        layer.normalize(x, *(torch.empty(8, device="cuda") for _ in range(4)), True, 1.0, 1e-5)
        assert x.sum(0).dtype == torch.float32
    assert calls["norm"][0].mean_K.dtype == torch.bfloat16


@pytest.mark.slow
@in_own_process
def test_the_size_of_a_pass_does_not_depend_on_the_device():
    flags = "--model cnn --image_size 32 --max_train 100 --num_workers 2 --batch_size 8"
    on_cpu = build_command(flags, "cpu")
    with stand_in():
        job = build_command(flags, "cuda")
        again = choose_new_execution(job.config, job.model, job.samples, job.batches)  # now the samples are there too
    assert job.execution.largest_pass == again.largest_pass == on_cpu.execution.largest_pass == 384
