"""Scores that are known to be wrong are not written. A default method gives way to another."""

import pytest

import decentralized as dl
from decentralized import main_pruned
from decentralized.attribution import cascade
from decentralized.utils.errors import WrongScores
from decentralized.workers.derivatives import Derivatives
from tests.command import load, refused

pytestmark = pytest.mark.filterwarnings("ignore:scores of", "ignore:only . validation")
SMALL = {"workers": 3, "epochs": 2, "max_train": 150, "quiet": True, "threads": 1}


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    return dl.train("digits", model="mlp", results_dir=tmp_path_factory.mktemp("runs"), **SMALL).folder


@pytest.fixture
def run(trained, copy_run):
    return dl.open(copy_run(trained))


@pytest.fixture
def chaos(monkeypatch):
    differentiate_run = cascade.differentiate_run
    monkeypatch.setattr(cascade, "differentiate_run", lambda *arguments: 1e6 * differentiate_run(*arguments))


def command(run, words):
    return main_pruned.main(["--stage1_dir", str(run.folder), "--no-plots", "--quiet", *words.split()])


def list_scores(run):
    return sorted(path.name for path in run.folder.glob("influence/*") if path.suffix in (".zarr", ".unfinished"))


def test_sound_scores_stay_those_of_cascade(run):
    assert run.scores().name == "cascade"


@pytest.mark.usefixtures("chaos")
def test_impossible_scores_give_way_to_if_unless_they_are_named(run, capsys):
    assert run.scores().name == "if" and "IF scores instead of cascade, because" in capsys.readouterr().err
    with pytest.raises(WrongScores):
        run.scores("cascade")
    assert "impossible" in refused(capsys, command(run, "--pruning_algorithm cascade"))
    assert list_scores(run) == ["if.zarr"] and not list(run.folder.glob("stage2*"))


def test_kfac_explains_where_second_derivatives_are_wrong(run, monkeypatch):
    def refuse(*_):
        raise WrongScores("they differ: use another method.")

    monkeypatch.setattr(Derivatives, "_trusted", refuse)
    with pytest.raises(WrongScores):
        run.explain([0], "cascade")
    assert not (run.folder / "explain.json").exists()
    assert run.explain([0]).attrs["method"] == load(run.folder / "explain.json")["method"] == "kfac"


@pytest.mark.slow
@pytest.mark.usefixtures("chaos")
def test_an_audit_leaves_out_only_a_method_that_was_not_named(run, capsys):
    audit = "--audit --audit_groups 3 --audit_queries 2"
    refused(capsys, command(run, f"{audit} --methods if cascade"))
    assert command(run, audit) == 0 and "the audit leaves out cascade" in capsys.readouterr().err
    record = load(run.folder / "audit.json")
    assert "if" in record["methods"] and "cascade" not in [*record["methods"], *record["queries"]["methods"]]
    assert "cascade.zarr" not in list_scores(run)


OLD_FUNCTION = """
import torch
from torch import nn

class Double(torch.autograd.Function):
    forward = staticmethod(lambda ctx, x: 2 * x)
    backward = staticmethod(lambda ctx, gradient: 2 * gradient)

class Layer(nn.Module):
    def forward(self, x):
        return Double.apply(x)

def build(outputs, shape):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, 8), Layer(), nn.Linear(8, outputs))
"""


@pytest.mark.slow
@pytest.mark.parametrize("method", ["cascade", "kfac", "if"])
def test_a_function_without_setup_context_is_refused_in_one_line(tmp_path, capsys, method):
    (tmp_path / "net.py").write_text(OLD_FUNCTION)
    model = f"{tmp_path / 'net.py'}:build"
    run = dl.train("digits", model=model, results_dir=tmp_path, **SMALL)
    capsys.readouterr()
    code = command(run, f"--model {model} --explain 1 --pruning_algorithm {method}")
    assert "Function without setup_context" in refused(capsys, code)
