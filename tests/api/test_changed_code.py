"""A program's own code that changes under the same name: its stored run is neither returned nor touched."""

from __future__ import annotations

import json
import os
import shutil
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from sklearn.datasets import load_digits, load_iris
from torch import nn

import decentralized as dl
from decentralized.api import changed_code
from decentralized.communication.linear_round import Line
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.training.protocols.gossip import Gossip
from decentralized.training.trainer import Trainer
from decentralized.utils import registry
from decentralized.utils.errors import UsageError
from decentralized.workers.optimizers import sgd
from decentralized.workers.worker_vision import Fleet
from tests.command import read_files

X, y = (part[:300] for part in load_digits(return_X_y=True))
USUAL = dict(
    width=16, slope=0.01, gain=1.0, scale=1.0, start=0, is_trained=True, hook=1.0, muted=set(), last=1.0, dropout=0.0,
    limit=1e9, share=0.5, pause=1000, decay=0.0, late=1.0, own=0.5, shift=0,
)  # fmt: skip
now = SimpleNamespace()  # of which names of runs know nothing


@pytest.fixture(autouse=True)
def code(tmp_path, monkeypatch):
    vars(now).update(USUAL)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setitem(registry.PROTOCOLS, "halfway", Halfway)
    monkeypatch.setitem(registry.OPTIMIZERS, "own", lambda momentum, **_: sgd(momentum, now.decay))
    monkeypatch.setitem(registry.SCHEDULERS, "own", lambda epoch, progress, *_: now.late if progress > 0.7 else 1.0)
    monkeypatch.setitem(registry.TOPOLOGIES, "own", lambda N: [[now.own, 1 - now.own], [1 - now.own, now.own]])
    monkeypatch.setitem(registry.DATASETS, "own", read_own)
    monkeypatch.setitem(registry.NETWORKS, "own", lambda outputs, shape: nn.Sequential(Unpadded(), Net()))
    registry.NETWORKS["own"].takes = "anything"


class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.first, self.activation = nn.Linear(64, now.width), nn.LeakyReLU(now.slope)
        self.dropout, self.last = nn.Dropout(now.dropout), nn.Linear(now.width, 10)
        self.config = SimpleNamespace(gain=now.gain)
        self.muted, self.factors = set(now.muted), [1.0] * 1000 + [now.last]
        self.register_buffer("scale", torch.tensor(now.scale), persistent=False)
        self.first.requires_grad_(now.is_trained)
        self.first.register_forward_hook(lambda _, __, outputs, factor=now.hook: outputs * factor)
        nn.init.normal_(self.first.weight, std=0.1, generator=torch.Generator().manual_seed(now.start))

    def forward(self, inputs):
        hidden = self.first(inputs) * self.config.gain * self.scale * self.factors[-1] * (0.5 if self.muted else 1)
        return self.last(self.dropout(self.activation(hidden))).clamp(max=now.limit)


class Unpadded(nn.Module):
    def forward(self, inputs):
        return inputs[..., 0, :-1]


class Halfway(Gossip):
    def mixing(self, job, r):
        return None if r == now.pause else super().mixing(job, r)

    def after(self, job, r, W, lr):
        return Line("average", rows=W), Line("rows", rows=now.share, average=1 - now.share)


def read_own(path, options):
    labels = (y + now.shift) % 10
    return Arrays(X[:240], labels[:240], X[240:], labels[240:], Classification([str(k) for k in range(10)]))


def make_module() -> nn.Module:
    torch.manual_seed(0)
    return Net()


def train(results, model=Net, data=(X, y), **flags) -> dl.Run:
    model = make_module() if model is make_module else model
    length = {} if flags.get("protocol") == "ridge" else {"epochs": 2}
    return dl.train(data, model, results_dir=results, **{"workers": 2, "quiet": True, **length, **flags})


def make_older(run: dl.Run) -> None:
    """Remove what runs of older versions lack."""
    record = json.loads((run.stage / "config.json").read_text())
    del record["behaviour"]
    (run.stage / "config.json").write_text(json.dumps(record))
    (run.stage / "answers.json").unlink(missing_ok=True)


def check_change(results, change: dict, **flags) -> None:
    """The changed code gets the run of an empty folder, and each code finds its own run again."""
    [first] = results.iterdir()
    before = read_files(first)
    vars(now).update(change)
    second, fresh = train(results, **flags), train(results.with_name("empty"), **flags)
    assert second.folder.name == f"{first.name}_code2" and second.summary["test_loss"] == fresh.summary["test_loss"]
    assert train(results, **flags).folder == second.folder
    vars(now).update(USUAL)
    assert train(results, **flags).folder == first and read_files(first) == before


CHANGES = [
    ({"width": 24}, {}, "the layers"),
    ({"slope": 0.02}, {}, "the outputs at the start"),
    ({"start": 1}, {}, "the initial weights"),
    ({"gain": 0.9}, {"model": make_module}, "the outputs at the start"),
    ({"scale": 2.0}, {"model": make_module}, "the initial weights"),
    ({"is_trained": False}, {"model": make_module}, "the frozen weights"),
    ({"hook": 1.1}, {"model": make_module}, "the outputs at the start"),
    ({"muted": {3}}, {"model": make_module}, "the outputs at the start"),
    ({"last": 2.0}, {"model": make_module}, "the outputs at the start"),
    ({"slope": 0.2}, {"model": "own"}, "the outputs at the start"),
    ({"share": 0.501}, {"model": "mlp", "protocol": "halfway"}, "the plans of the algorithm"),
    ({"pause": 6}, {"protocol": "halfway"}, "the plans of the algorithm"),
    ({"decay": 0.1}, {"optimizer": "own"}, "the weights after round 1"),
    ({"late": 0.5}, {"scheduler": "own"}, "the learning rates"),
    ({"own": 0.6}, {"graph": "own"}, "the graph"),
    ({"shift": 1}, {"data": "own"}, "the data"),
    ({"limit": 2.5}, {"epochs": 6}, "the predictions of the stored model"),
    ({"dropout": 0.2}, {}, "the weights after round 1"),
    ({"slope": 0.2}, {"init": "per_worker"}, "the outputs at the start"),
    ({"slope": 0.2}, {"trainable": "head"}, "the initial weights"),
    ({"slope": 0.2}, {"protocol": "ridge"}, "the initial weights"),
    ({"slope": 0.2}, {"trainable": "lora", "lora_rank": 2}, "the outputs at the start"),
    ({"slope": 0.2}, {"seeds": 2}, "the outputs at the start"),
]


@pytest.mark.slow
@pytest.mark.ci_every(3)
@pytest.mark.parametrize(("change", "flags", "what"), CHANGES)
@pytest.mark.filterwarnings("ignore:.*trainable lora keeps random weights")
def test_changed_code_gets_a_folder_of_its_own(change, flags, what, tmp_path, capsys):
    first = train(tmp_path, **flags).folder
    assert train(tmp_path, **flags).folder == first
    before = read_files(first)
    vars(now).update(change)
    assert train(tmp_path, **flags).folder.name == f"{first.name}_code2"
    assert read_files(first) == before
    [line] = [line for line in "".join(capsys.readouterr()).splitlines() if "other code" in line]
    assert f"(a difference in {what}" in line and line.endswith("_code2")


@pytest.mark.slow
@pytest.mark.parametrize("flags", [{"seeds": 2}, {"trainable": "head"}, {"protocol": "ridge"}])
def test_changed_code_takes_nothing_from_the_first_run_and_finds_its_own_again(flags, tmp_path):
    train(tmp_path / "runs", **flags)
    check_change(tmp_path / "runs", {"slope": 0.2}, **flags)


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize("change", [{"width": 24}, {"slope": 0.2}, {"start": 1}, {"share": 0.9}, {"limit": 2.5}])
def test_older_runs_are_compared_by_what_they_have(change, tmp_path):
    make_older(train(tmp_path / "runs", protocol="halfway", epochs=6))
    check_change(tmp_path / "runs", change, protocol="halfway", epochs=6)


@pytest.mark.slow
def test_an_interrupted_run_is_continued_by_its_own_code_alone(tmp_path, monkeypatch):
    def save_and_stop(trainer, save=Trainer.save):
        save(trainer)
        raise KeyboardInterrupt

    results, flags = tmp_path / "runs", {"checkpoint_every": 2}
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(Trainer, "save", save_and_stop)
        train(results, **flags)
    [first] = results.iterdir()
    before, now.slope = read_files(first), 0.2
    assert train(results, **flags).folder != first and read_files(first) == before
    now.slope = USUAL["slope"]
    run = train(results, **flags)
    assert run.folder == first and run.summary["test_loss"] == train(tmp_path / "empty").summary["test_loss"]


@pytest.mark.slow
def test_a_named_run_is_refused_or_gets_more_epochs(tmp_path):
    flags = {"run_name": "mine", "scheduler": "cosine"}
    train(tmp_path, **flags)
    for epochs in (3, 4):
        before, now.slope = read_files(tmp_path), 0.2
        with pytest.raises(UsageError, match=r"other code \(a difference in the outputs .* choose another run_name"):
            train(tmp_path, epochs=epochs, **flags)
        assert read_files(tmp_path) == before
        now.slope = USUAL["slope"]
        assert train(tmp_path, epochs=epochs, **flags).summary["epochs"] == epochs
    now.slope = 0.2
    replaced = train(tmp_path, overwrite=True, **flags).summary["test_loss"]
    assert replaced == train(tmp_path / "empty", **flags).summary["test_loss"]
    assert replaced == train(tmp_path, **flags).summary["test_loss"]


@pytest.mark.slow
def test_folders_are_found_after_others_were_deleted_and_overwrite_spares_other_code(tmp_path):
    runs = []
    for now.slope in (0.1, 0.2, 0.3):
        runs.append(train(tmp_path).folder)
    before = read_files(runs[0])
    shutil.rmtree(runs[1])
    assert train(tmp_path, overwrite=True).folder == runs[2] and read_files(runs[0]) == before
    shutil.rmtree(runs[0])
    assert train(tmp_path).folder == runs[2] and runs[2].name.endswith("_code3")


def normed() -> nn.Module:
    return nn.Sequential(nn.Linear(64, 16), nn.BatchNorm1d(16), nn.ReLU(), nn.Linear(16, 10))


WAYS = [
    *({"protocol": name} for name in registry.BUILT_IN),
    {"model": normed, "optimizer": "adam"},  # whose steps of the first bias are rounding alone
    {"lr": 1e-12, "workers": 3},
    {"protocol": "choco", "compression": "sign"},
    {"protocol": "fedavg", "local_epochs": 2, "fraction_fit": 0.5},
    {"patience": 1, "final_average": True, "epochs": 4},
    {"aggregation": "median", "byzantine": "1:noise", "workers": 4, "graph": "all"},
    {"dtype": "float64", "engine": "vmap"},
    {"stages": 2, "model": "mlp", "protocol": "halfway"},
    {"class_weights": "balanced", "worker_weights": "samples"},
    {"trainable": "head", "init": "per_worker"},
]


@pytest.mark.ci_every(4)
@pytest.mark.slow
@pytest.mark.parametrize("flags", WAYS, ids=lambda way: str([getattr(one, "__name__", one) for one in way.values()]))
@pytest.mark.filterwarnings("ignore:.*microbatches 1 is less than")
def test_unchanged_code_is_the_same_whatever_the_rounding_and_trains_as_without_records(flags, tmp_path, monkeypatch):
    run = train(tmp_path / "runs", **flags)
    with monkeypatch.context() as patch:
        patch.setattr("decentralized.api.has_own_code", lambda config: False)
        plain = train(tmp_path / "plain", **flags)
    assert (run.stage / "model.safetensors").read_bytes() == (plain.stage / "model.safetensors").read_bytes()

    def add_otherwise(inputs, weight, bias=None):  # as on another machine
        outputs = inputs.flip(-1) @ weight.flip(-1).T
        return outputs if bias is None else outputs + bias

    monkeypatch.setattr(nn.functional, "linear", add_otherwise)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "other cache"))
    for stored in (run, plain):
        before = read_files(stored.folder.parent)
        assert train(stored.folder.parent, threads=3, **flags).folder == stored.folder
        assert read_files(stored.folder.parent) == before


@pytest.mark.slow
def test_initial_weights_that_no_seed_decides_are_no_change(tmp_path):
    now.draws = np.random.default_rng(0)

    def draw() -> nn.Module:
        layer = nn.Linear(64, 10)
        layer.weight.data = torch.from_numpy(now.draws.normal(0, 0.1, (10, 64))).float()
        return layer

    assert train(tmp_path, draw).folder == train(tmp_path, draw).folder


@pytest.mark.slow
def test_built_in_names_cost_nothing_and_own_code_six_steps(tmp_path, monkeypatch):
    steps, step = [], Fleet.step
    monkeypatch.setattr(Fleet, "step", lambda *given: steps.append(1) or step(*given))
    flags = {"protocol": "fedavg", "epochs": 3, "batch_size": 8}
    with monkeypatch.context() as patch:
        patch.delattr(changed_code, "compare_run")
        run = train(tmp_path, "mlp", **flags)
        assert train(tmp_path, "mlp", **flags).folder == run.folder
    assert "behaviour" not in run.record and not (run.stage / "answers.json").exists()
    usual = len(steps)
    train(tmp_path, **flags), train(tmp_path, **flags)
    assert len(steps) == 2 * usual + 2 * 6


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("is_older", [False, True])
def test_a_run_is_not_opened_with_a_changed_network(is_older, tmp_path):
    run = train(tmp_path, make_module)
    if is_older:
        make_older(run)
    expected, now.gain = dl.open(run.folder, model=make_module()).predict_proba(X), 0.5
    with pytest.raises(UsageError, match="restore (its|the) code"):
        dl.open(run.folder, data=(X, y), model=make_module())
    assert np.array_equal(dl.open(run.folder).predict_proba(X), expected)


@pytest.mark.slow
def test_an_older_run_object_does_not_apply_changed_code(tmp_path):
    run, unused = (train(tmp_path, protocol="halfway") for _ in range(2))
    expected, now.slope = run.predict_proba(X), 0.5
    assert np.array_equal(run.predict_proba(X), expected)  # its network was made before
    for use in (lambda: unused.predict(X), lambda: unused.model, lambda: run.scores("if")):
        with pytest.raises(UsageError, match="restore (its|the) code"):
            use()
    now.slope, now.limit = USUAL["slope"], 0.1  # which the open network reads
    with pytest.raises(UsageError, match="other predictions"):
        run.predict(X)
    now.limit, now.share = USUAL["limit"], 0.9
    with pytest.raises(UsageError, match="plans of the algorithm"):
        run.scores("cascade")
    assert np.array_equal(unused.predict_proba(X), expected) and not (run.folder / "influence").exists()


@pytest.mark.slow
def test_a_pruned_run_does_not_apply_changed_code(tmp_path):
    pruned = train(tmp_path).prune("random", keep=0.8, quiet=True)
    now.slope = 0.5
    for use in (lambda: pruned.predict(X), lambda: pruned.scores("if")):
        with pytest.raises(UsageError, match="restore (its|the) code"):
            use()


@pytest.mark.slow
def test_modules_of_one_name_each_keep_their_run(tmp_path):
    alone = train(tmp_path / "empty", make_module)
    expected = alone.predict_proba(X), alone.scores("cascade")
    first, now.gain = train(tmp_path, make_module), 0.5
    second = train(tmp_path, make_module)
    assert first.config["model"] == second.config["model"] and len(list(second.folder.glob("start-*"))) == 1
    assert np.array_equal(first.predict_proba(X), expected[0]) and first.scores("cascade").equals(expected[1])
    test = second.test_samples
    assert np.mean(second.predict(X[test]) == y[test]) == pytest.approx(second.summary["test_accuracy"])


@pytest.mark.slow
def test_trained_models_of_equal_weights_and_other_scaling_are_told_apart(tmp_path):
    runs = [train(tmp_path / "starts", "mlp", (X * factor, y)) for factor in (1, 2)]
    assert torch.equal(*(next(run.model.parameters()) for run in runs))
    first, second = (train(tmp_path, run.model, lr=1e-12) for run in runs)
    assert first.folder != second.folder and train(tmp_path, runs[0].model, lr=1e-12).folder == first.folder
    for run, start in zip((first, second), runs, strict=True):
        np.testing.assert_allclose(run.predict_proba(X), start.predict_proba(X), atol=1e-5)


@pytest.mark.slow
def test_weights_that_numpy_draws_are_compared(tmp_path, monkeypatch):
    def build():
        layer = nn.Linear(4, 3)
        layer.weight.data = torch.tensor(np.random.randn(3, 4) * float(os.environ["SCALE"])).float()
        return layer

    def train_with(scale):
        monkeypatch.setenv("SCALE", scale)
        return dl.train(load_iris(return_X_y=True), build, workers=2, epochs=1, results_dir=tmp_path, quiet=True).folder

    assert train_with("0.1") == train_with("0.1") != train_with("10")
