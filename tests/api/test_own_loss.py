"""Losses of the user's: loss= and --loss."""

from __future__ import annotations

import numpy as np
import pytest
import torch
import torch.nn.functional as F
from torch import nn

import decentralized as dl
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.language import Language
from decentralized.data.tasks.multilabel import UNKNOWN, Multilabel
from decentralized.data.tasks.regression import Regression
from decentralized.data.tasks.task import NOTHING
from decentralized.extras.own_loss import replace_loss
from decentralized.main import main
from decentralized.main_pruned import main as main_pruned
from decentralized.scoring.retrain import retrain
from decentralized.training.predict import open_model
from decentralized.training.setup.build import build
from decentralized.utils import user_code
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import LOSSES
from decentralized.visualization.plots.several_runs import common_measures

DRAWS = np.random.default_rng(0)
X = DRAWS.normal(size=(120, 4))
CLASSES, VALUES = (X[:, 0] > 0) + 1 * (X[:, 1] > 0), 100 + X @ [5.0, -3.0, 1.0, 0.0] + DRAWS.normal(size=120)


def make_network(outputs: int) -> nn.Module:
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(4, 5), nn.Tanh(), nn.Linear(5, outputs))


def compute_focal_loss(outputs, targets):
    losses = F.cross_entropy(outputs, targets, reduction="none")
    return (1 - (-losses).exp()) ** 2 * losses


def compute_log_cosh(outputs, targets):
    return (outputs - targets).cosh().log()


@pytest.fixture
def train(tmp_path):
    def train_briefly(labels, outputs, **flags):
        usual = {"workers": 2, "epochs": 2, "batch_size": 16, "val_fraction": 0.25, "partition": "iid", "quiet": True}
        return dl.train((X, labels), make_network(outputs), results_dir=tmp_path, **usual | flags)

    return train_briefly


def build_job(run):
    return build(parse(Config, ["--config", str(run.stage / "config.json")], ""))


@pytest.mark.slow
def test_a_run_makes_the_steps_of_pytorch_with_the_loss(train):
    flags = {"workers": 1, "batch_size": 200, "epochs": 3, "scheduler": "constant", "momentum": 0.0, "wd": 0.0}
    run = train(VALUES, 1, loss=F.l1_loss, lr=0.1, **flags)
    job, network = build_job(run), make_network(1)
    inputs, targets = job.samples.plain(job.train_ids)
    optimizer = torch.optim.SGD(network.parameters(), lr=0.1)
    for _ in range(3):
        optimizer.zero_grad()
        F.l1_loss(network(inputs[:, 0, :-1]), targets[:, 0]).backward()
        optimizer.step()
    for found, expected in zip(run.model.parameters(), network.parameters(), strict=True):
        torch.testing.assert_close(found, expected)
    inputs, targets = job.test_samples.plain(torch.arange(len(run.test_samples)))
    expected = F.l1_loss(network(inputs[:, 0, :-1]), targets[:, 0]).item()
    assert run.summary["test_loss"] == pytest.approx(expected, rel=1e-4)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("labels", "outputs", "flags"),
    [
        (CLASSES, 3, {"loss": compute_focal_loss, "class_weights": "balanced"}),
        (VALUES, 1, {"loss": compute_log_cosh, "engine": "vmap"}),
        (CLASSES > 0, 1, {"loss": nn.BCEWithLogitsLoss(pos_weight=torch.tensor([3.0]))}),
    ],
)
def test_cascade_is_the_derivative_of_retraining_with_the_loss(train, labels, outputs, flags):
    run = train(labels, outputs, dtype="float64", **flags)
    job, scores = build_job(run), run.scores("cascade", target="consensus", quiet=True)
    ids, step = job.train_ids[:4], 1e-3
    weights_Mn = torch.ones(8, len(job.dataset.targets_n), dtype=torch.float64)
    weights_Mn[torch.arange(8), ids.repeat(2)] += torch.tensor([-step] * 4 + [step] * 4, dtype=torch.float64)
    weights_Mn *= job.sample_weights_n
    less, more = retrain(job, run.summary["rounds"], weights_Mn, "consensus").split(4)
    np.testing.assert_allclose(scores.iloc[run._rows(ids.numpy())], (less - more) / (2 * step), rtol=1e-4)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("labels", "outputs", "loss"), [(CLASSES, 3, nn.CrossEntropyLoss()), (CLASSES > 0, 1, nn.BCEWithLogitsLoss)]
)
def test_the_usual_loss_as_an_own_one_gives_the_same_scores(train, labels, outputs, loss):
    usual, own = train(labels, outputs), train(labels, outputs, loss=loss)
    assert usual.folder != own.folder and common_measures([usual.stage, own.stage]).loss.words == "loss"
    expected = usual.scores("if", objective="loss", quiet=True)
    np.testing.assert_allclose(own.scores("if", quiet=True), expected, rtol=1e-3, atol=1e-6)


@pytest.mark.slow
def test_audits_pruned_runs_and_private_steps_follow_the_loss(train):
    run = train(VALUES, 1, loss=lambda outputs, targets: 1000 + (outputs - targets).abs())
    assert run.audit(audit_groups=8, audit_queries=2, methods=["cascade"], quiet=True).loc["cascade", "lds"] > 0.7
    assert run.prune("if", quiet=True).summary["test_loss"] > 1000
    flags = {"dp_noise": 0.0, "dp_clip": 1e6, "wd": 0.0}
    doubled = train(VALUES, 1, loss=lambda outputs, targets: 2 * (outputs - targets) ** 2, lr=0.01, **flags)
    np.testing.assert_allclose(doubled.predict(X), train(VALUES, 1, lr=0.02, **flags).predict(X), rtol=1e-5)


def test_unknown_targets_do_not_count():
    outputs = torch.randn(1, 8, 3, generator=torch.Generator().manual_seed(0))
    findings, values = torch.ones(8, 3, dtype=torch.uint8), torch.ones(8, 2, 3)
    tokens = torch.ones(8, 4, dtype=torch.int32)
    findings[::2, 0], values[::2, 0, 1], tokens[::2, 2:] = UNKNOWN, torch.nan, NOTHING
    for task, loss, found, targets in (
        (Multilabel("abc"), nn.BCEWithLogitsLoss(), outputs, findings),
        (Regression("abc", [0] * 3, [1] * 3), nn.MSELoss(reduction="sum"), outputs, values),
        (Language(3, 1.0), F.cross_entropy, outputs[:, :, None] * torch.arange(4.0)[:, None], tokens),
    ):
        own = replace_loss(task, "loss", loss, (3,), targets)
        torch.testing.assert_close(own.losses(found, targets[None]), task.losses(found, targets[None]))
    with pytest.raises(UsageError, match="some targets are unknown"):
        replace_loss(Regression("abc", [0] * 3, [1] * 3), "loss", lambda a, b: (a - b).abs().sum(1), (3,), values)


@pytest.mark.parametrize("dtype", [torch.float32, torch.float64])
def test_a_loss_with_a_tensor_of_one_precision_takes_both(dtype):
    weight, targets = torch.tensor([1.0, 2.0, 3.0], dtype=dtype), torch.arange(9) % 3
    for loss in (nn.CrossEntropyLoss(weight), lambda a, b: F.cross_entropy(a, b, weight, reduction="none")):
        task = replace_loss(Classification("abc"), "loss", loss, (3,), targets)
        for outputs in (torch.zeros(1, 9, 3), torch.zeros(1, 9, 3).double()):
            np.testing.assert_allclose(task.losses(outputs, targets[None])[0], weight[targets] * np.log(3), rtol=1e-6)


@pytest.mark.fast_cases(14)
@pytest.mark.parametrize(
    ("outputs", "flags", "words"),
    [
        (3, {"loss": 5}, "loss is 5: pass a function"),
        (3, {"loss": "mae"}, "FILE.py:FUNCTION, or in Python a function"),
        (3, {"loss": lambda a, b: F.cross_entropy(a, b)}, "one number for a batch.*reduction='none'"),
        (3, {"loss": lambda a: a}, r"does not accept outputs float32 \[B, 3\] and targets int64 \[B\]"),
        (3, {"loss": nn.BCEWithLogitsLoss()}, "does not accept outputs"),
        (3, {"loss": nn.NLLLoss()}, "gets logits: pass nn.CrossEntropyLoss"),
        (3, {"loss": nn.PoissonNLLLoss()}, "needs counts"),
        (1, {"loss": lambda a, b: a[:, 0] - b}, r"returns float32 \[B, B\].*in the same shape"),
        (3, {"loss": lambda a, b: 1.0}, "returns a float"),
        (3, {"loss": lambda a, b: (a.argmax(1) != b).float()}, "has no gradient"),
        (3, {"loss": lambda a, b: a.log()}, "not finite"),
        (3, {"loss": lambda a, b: a - a.mean(0)}, "depends on the others in its batch"),
        (3, {"loss": nn.Linear(3, 3)}, "has parameters"),
        (3, {"loss": F.cross_entropy, "protocol": "ridge", "trainable": "head"}, "ridge solves for the squared error"),
        (3, {"loss": lambda a, b: a[:, 0] if b[0] < 5 else a[:, 1], "dp_noise": 1.0}, "torch.vmap"),
        (1, {"loss": nn.CrossEntropyLoss()}, "always 0"),
    ],
)
def test_a_loss_that_does_not_fit_is_one_line(train, outputs, flags, words):
    with pytest.raises(UsageError, match=words):
        train(CLASSES if outputs == 3 else CLASSES > 0, outputs, **flags)


@pytest.mark.slow
def test_the_loss_belongs_to_the_run(train):
    class Power:
        def compute(self, outputs, targets):
            return (outputs - targets).abs() ** self.power

    folders = {train(VALUES, 1, loss=nn.HuberLoss(delta=delta), epochs=1).folder for delta in (1.0, 2.0, 1.0)}
    power = Power()
    for power.power in (2, 3):  # the method has the same name and code for both
        folders.add(train(VALUES, 1, loss=power.compute, epochs=1).folder)
    assert len(folders) == 4


@pytest.mark.slow
def test_a_reopened_run_predicts_without_its_loss_and_scores_with_it(train):
    run = train(CLASSES, 3, loss=compute_focal_loss)
    expected, objects = run.scores("delete", quiet=True), {"data": (X, CLASSES), "model": make_network(3)}
    LOSSES.clear()
    opened = dl.open(run.folder, **objects)
    np.testing.assert_array_equal(opened.predict_proba(X), run.predict_proba(X))
    with pytest.raises(UsageError, match=r"dl.open\(folder, loss=...\)"):
        opened.scores("delete", quiet=True)
    with pytest.raises(UsageError, match="was trained with the loss compute_focal_loss-"):
        dl.open(run.folder, loss=F.cross_entropy)
    found = dl.open(run.folder, loss=compute_focal_loss, **objects).scores("delete", overwrite=True, quiet=True)
    np.testing.assert_array_equal(found, expected)


@pytest.mark.slow
def test_a_loss_in_a_file_runs_only_where_it_is_named(tmp_path, monkeypatch, capsys):
    file, folder = tmp_path / "my_loss.py", tmp_path / "run"
    file.write_text("from torch import nn\nhinge = lambda a, b: 50 + nn.MultiMarginLoss(reduction='none')(a, b)\n")
    loss = ["--loss", f"{file}:hinge"]
    flags = "--model mlp --epochs 1 --max_train 100 --num_workers 2 --no-plots --quiet --run_name run".split()
    flags += ["--results_dir", str(tmp_path)]
    assert main([*flags, *loss]) == 0
    assert dl.open(folder).summary["test_loss"] > 50
    monkeypatch.setattr(user_code, "_named", {})
    assert open_model(folder).task.num_outputs == 10
    scoring = ["--stage1_dir", str(folder), "--pruning_algorithm", "cascade", "--no-plots", "--quiet"]
    assert main_pruned(scoring) != 0
    assert "runs only if you allow it" in capsys.readouterr().err
    assert main_pruned([*scoring, *loss]) != 0
    assert "no second derivative of this loss" in capsys.readouterr().err
    assert main_pruned([*scoring, *loss, "--pruning_algorithm", "if"]) == 0
    file.write_text(file.read_text().replace("50", "60"))
    assert main([*flags, *loss, "--resume"]) != 0
    assert "loss" in capsys.readouterr().err
