"""kfac on the stand-in accelerator."""

from unittest.mock import patch

import pytest
import torch
from torch import nn

import decentralized as dl
from decentralized.attribution import kfac
from decentralized.attribution.method import Options
from decentralized.scoring import kfac_scores
from decentralized.utils.process.progress import ignored
from tests.gpu.stand_in import stand_in
from tests.own_process import in_own_process
from tests.runs import digits_job, recorded


def score_on(device):
    run = recorded(
        digits_job(model="cnn", device=device, epochs=2, max_train=80, num_workers=2, class_weights="balanced")
    )
    options = Options(kfac_checkpoints=2)
    scores = kfac_scores.score_folds(run, options, ignored, run.val_ids.tensor_split(3))
    with run.judged_by(torch.arange(3), run.job.test_samples):
        explained = kfac_scores.score_queries(run, options, ignored)
    torch.manual_seed(0)
    inputs, labels = torch.randn(20, 2, 5).double(), torch.arange(20) % 3
    module = nn.Sequential(nn.Conv1d(2, 4, 3, groups=2), nn.ReLU(True), nn.Flatten(), nn.Linear(12, 3)).double()
    return *scores, explained, dl.influence(module.to(run.device), (inputs, labels), inputs[:2]).to_numpy()


@pytest.mark.slow
@in_own_process
def test_the_device_gives_the_scores_of_the_cpu():
    expected = score_on("cpu")
    with stand_in() as log, patch.object(kfac, "plan_passes", wraps=kfac.plan_passes) as plan:
        with patch("torch.cuda.mem_get_info", return_value=(10**9, 10**10)):
            torch.testing.assert_close(score_on("cuda"), expected)
        assert log.errors == [] and log.kernels["cholesky_inverse"]
        assert {call.args[2].memory for call in plan.call_args_list} == {0.9e9}  # of the free memory
