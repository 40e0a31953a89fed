"""``--objective error``: validation samples judge models by the probability of the wrong classes."""

import dataclasses
import functools

import pytest
import torch

from decentralized.attribution.method import score_samples
from decentralized.benchmarks.scores.mislabel import flip_everywhere, read_flipped
from decentralized.data.readers.published import digits
from decentralized.data.tasks.classification import Classification
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS
from decentralized.utils.statistics import measure_detection
from tests import ROOT
from tests.runs import digits_job, finite_difference, recorded


@pytest.mark.parametrize("is_balanced", [False, True])
def test_residuals_are_the_derivative_of_the_error(is_balanced):
    generator = torch.Generator().manual_seed(0)
    outputs_mC = torch.randn(6, 3, generator=generator, dtype=torch.float64, requires_grad=True)
    targets_m = torch.tensor([0, 1, 2, 1, 1, 0])
    task = Classification("abc").judge_by("error")
    task = task.balanced(targets_m) if is_balanced else task
    losses_m = task.losses(outputs_mC[None], targets_m[None])[0]
    wrong_m = 1 - outputs_mC.softmax(1)[torch.arange(6), targets_m]
    assert torch.allclose(losses_m, wrong_m * task.weights(targets_m))
    gradient_mC = torch.autograd.grad(losses_m.sum(), outputs_mC)[0]
    assert torch.allclose(task.residuals(outputs_mC.detach(), targets_m), gradient_mC)


def test_scores_are_the_derivative_of_the_error():
    job = digits_job(model="mlp_smooth", dtype="float64", num_workers=3, max_train=120, epochs=2)
    job = dataclasses.replace(job, objective="error")
    scores_n = score_samples("cascade", recorded(job))
    for i in job.train_ids[:3].tolist():
        assert -scores_n[i].item() == pytest.approx(finite_difference(job, i), rel=1e-4, abs=1e-12)


@pytest.mark.release
def test_wrong_labels_are_found_where_validation_samples_have_them_too(monkeypatch):
    monkeypatch.setitem(DATASETS, "wrong labels", functools.partial(read_flipped, digits, 0.1))
    settings = {"model": "mlp", "epochs": 20, "lr": 0.05, "wd": 5e-4, "val_fraction": 0.4, "max_train": None}
    job = digits_job(dataset_name="wrong labels", **settings)
    is_wrong_n = torch.isin(job.train_ids, flip_everywhere(job.dataset, 0.1)[1]).numpy()
    found = {}
    for objective in ("loss", "error"):
        scores_n = score_samples("cascade", recorded(dataclasses.replace(job, objective=objective)))
        found[objective] = measure_detection(scores_n[job.train_ids].numpy(), is_wrong_n)["auroc"]
    assert found["error"] > 0.9 > 0.75 > found["loss"]


@pytest.mark.slow
def test_values_have_no_error(tmp_path):
    words = "--dataset_name timeseries --model lstm --num_workers 3 --partition iid --epochs 1 --quiet".split()
    words += ["--dataset_path", str(ROOT / "tests/released/4877c18/data/series"), "--val_fraction", "0.3"]
    words += ["--results_dir", str(tmp_path), "--run_name", "series"]
    assert open_stage1(parse(PruningConfig, words, "")).config.objective == "loss"
    with pytest.raises(UsageError, match="needs one class per sample"):
        open_stage1(parse(PruningConfig, [*words, "--objective", "error"], ""))


@pytest.mark.slow
def test_classifiers_are_judged_by_the_error(tmp_path):
    words = ["--model", "mlp", "--epochs", "1", "--max_train", "200", "--quiet"]
    folder = ["--results_dir", str(tmp_path), "--run_name", "run"]
    stage1 = open_stage1(parse(PruningConfig, [*words, *folder], ""))
    assert stage1.config.objective == stage1.job.objective == "error"
    again = open_stage1(parse(PruningConfig, ["--stage1_dir", str(tmp_path / "run")], ""))
    assert again.config.objective == "error"
