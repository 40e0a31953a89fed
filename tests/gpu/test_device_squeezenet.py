"""``squeezenet_bn`` on the stand-in accelerator."""

import pytest

from tests.gpu.device_runs import a_job, rounds_of
from tests.gpu.stand_in import stand_in
from tests.own_process import in_own_process


def train_on(device):
    job = a_job(device, model="squeezenet_bn", engine="graph", dtype="float64", num_workers=2, max_train=96)
    return rounds_of(job, job.make_fleet())


@pytest.mark.slow
@in_own_process
def test_the_device_trains_as_the_cpu():
    expected_losses = train_on("cpu")
    with stand_in() as log:
        assert train_on("cuda") == pytest.approx(expected_losses)
        assert log.errors == []
