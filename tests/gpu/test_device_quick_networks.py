"""``squeezenet_bn`` and ``resnet_quick`` on the stand-in accelerator."""

import pytest

from tests.gpu.device_runs import a_job, rounds_of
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
