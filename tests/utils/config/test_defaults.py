"""Defaults that suit the data and the network, and what a run says where they do not."""

import numpy as np
import pytest
import torch
from torch import nn

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.data.dataset_loader import load_dataset
from decentralized.training.setup.execution import set_tf32
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningCommand
from decentralized.utils.process.command import restore_settings
from decentralized.utils.registry import NETWORKS
from decentralized.valuation.args import ValuationConfig
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.command import load, metrics, train
from tests.own_process import in_own_process

DATA = ROOT / "tests" / "released" / "23af286" / "data"
TABLE = ROOT / "tests" / "released" / "5cf48c2" / "data" / "table"


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize(("path", "name", "model"), [
    (TABLE, "table", "mlp_table"), (DATA / "text", "text", "transformer"), (DATA / "series", "timeseries", "lstm_ar"),
    (DATA / "sound", "audiofolder", "cnn"), (DATA / "pictures", "imagefolder", "cnn_smooth_stem"),
])  # fmt: skip
def test_recognized_data_are_pruned_with_the_defaults_of_their_kind(path, name, model):
    words = ["--dataset_path", str(path)]
    recognized = parse(PruningCommand, words, "")
    assert recognized.model == model and recognized == parse(PruningCommand, [*words, "--dataset_name", name], "")


@pytest.mark.slow
def test_a_recognized_table_is_pruned(tmp_path):
    """Also by the name of a run of main.py, with the settings of that run."""
    words = ["--dataset_path", TABLE, "--num_workers", 2, "--results_dir", tmp_path, "--no-plots", "--quiet"]
    assert main_pruned.main([*words, "--run_name", "a", "--max_rounds", 6]) == 0
    assert main.main([*words, "--run_name", "b", "--epochs", 3]) == main_pruned.main([*words, "--run_name", "b"]) == 0
    found = [load(tmp_path / name / "stage2_cascade_0.95" / "config.json")["config"] for name in "ab"]
    assert [(one["model"], one["epochs"]) for one in found] == [("mlp_table", found[0]["epochs"]), ("mlp_table", 3)]


ADAMW, SGD = ("adamw", 0.002, 8), ("sgd", 0.05, 32)


@pytest.mark.parametrize(("words", "expected"), [
    ("", ADAMW), ("--protocol fedavg", ADAMW), ("--optimizer adamw", ADAMW), ("--batch_size 4", ("adamw", 0.002, 4)),
    ("--lr 0.01", ("sgd", 0.01, 32)), ("--optimizer sgd", SGD), ("--protocol scaffold", SGD),
    ("--protocol fedprox", SGD), ("--trainable head", SGD), ("--recipe skewed", ("sgd", 0.2, 16)),
])  # fmt: skip
def test_squeezenet_trains_with_adamw_unless_flags_are_for_sgd(words, expected):
    config = parse(Config, ["--model", "squeezenet", *words.split()], "")
    assert (config.optimizer, config.lr, config.batch_size) == expected
    assert parse(ValuationConfig, ["--model", "squeezenet"], "").optimizer == "sgd"


@pytest.mark.release
def test_squeezenet_learns_the_digits(tmp_path):
    """In three epochs it learns them. Under SGD it stays near chance (docs/manual/networks.md)."""
    run = dl.train("digits", "squeezenet", epochs=3, num_workers=2, results_dir=tmp_path, quiet=True)
    assert run.summary["test_accuracy"] > 0.7 and len(run.history) >= 5


@pytest.mark.slow
def test_a_constant_answer_gets_a_warning(tmp_path, capsys, monkeypatch):
    """Of classes and of values, but not of the baseline, whose workers may have one class each."""
    dead = nn.Sequential(nn.Linear(3, 4), nn.Threshold(1e9, 0.0), nn.Linear(4, 2))
    nn.init.zeros_(dead[2].bias)
    inputs = np.random.default_rng(0).normal(size=(200, 3))
    flags = dict(workers=2, epochs=2, partition="iid", results_dir=tmp_path, quiet=True)
    with pytest.warns(UserWarning, match=r"the same prediction \(usual\): try class_weights balanced, or more"):
        run = dl.train((inputs, np.where(inputs[:, 0] > 1, "rare", "usual")), dead, **flags)
    assert run.summary["constant_answer"] == "usual"
    with pytest.warns(UserWarning, match="optimizer adamw"):
        run = dl.train((inputs, inputs[:, 0]), nn.Sequential(*dead[:2], nn.Linear(4, 1)), **flags)
    assert "constant_answer" in run.summary
    monkeypatch.setitem(NETWORKS, "dead", lambda *_: nn.Sequential(nn.Flatten(), dead[1], nn.Linear(64, 10)))
    run_dir = train(tmp_path, "--model", "dead", "--compare_alone")
    assert capsys.readouterr().err.count("same prediction") == 1
    assert "constant_answer" in load(run_dir / "../alone/summary.json")
    assert "The model always gives the same prediction" in write_report(run_dir).read_text()
    for _ in range(2):  # also when it has ended already
        folder = train(tmp_path, "--model", "dead", "--seeds", 2, "--resume", name="seeds").parent
        assert "the same prediction for all samples in some seeds" in capsys.readouterr().out
    assert "seed-1: The model always gives" in write_report(folder).read_text()


@pytest.mark.slow
def test_a_run_whose_evaluation_costs_much_has_a_curve(tmp_path):
    run_dir = train(tmp_path, "--max_train", 80, "--batch_size", 2)
    assert [line["round"] for line in metrics(run_dir)] == [0, 4, 8, 12, 16, 20]


def test_names_of_data_sets_are_taken_in_any_letter_case(tmp_path, monkeypatch):
    assert Config(dataset_name="SVHN").dataset_name == "svhn" and load_dataset("Digits").name == "digits"
    assert parse(Config, ["--dataset_name", "TinyImageNet"], "").dataset_name == "tinyimagenet"
    assert parse(PruningCommand, ["--dataset_name", "Air"], "") == parse(PruningCommand, ["--dataset_name", "air"], "")
    flags = dict(model="mlp", epochs=1, max_train=100, workers=2, results_dir=tmp_path, quiet=True)
    assert dl.train("DIGITS", **flags).folder == dl.train("digits", **flags).folder
    monkeypatch.chdir(tmp_path)
    (tmp_path / "Text").mkdir()
    assert dl.api.name_data("Text", {}) == (None, {"dataset_path": "Text"})


@pytest.mark.slow
@in_own_process
def test_a_programs_settings_of_precision_are_taken_and_restored(tmp_path):
    cudnn = torch.backends.cudnn

    def read_settings():
        try:
            older = cudnn.allow_tf32
        except RuntimeError:
            older = None
        return older, cudnn.conv.fp32_precision, cudnn.rnn.fp32_precision

    for owner, name, value in (
        (cudnn, "allow_tf32", False), (cudnn, "allow_tf32", True), (cudnn.conv, "fp32_precision", "ieee"),
        (cudnn.rnn, "fp32_precision", "ieee"), (torch.backends, "fp32_precision", "tf32"),
        (torch.backends, "fp32_precision", "ieee"),
    ):  # fmt: skip
        setattr(owner, name, value)
        before = read_settings()
        for is_allowed, precision in ((True, "tf32"), (False, "ieee")):
            with restore_settings():
                set_tf32(is_allowed)
                assert read_settings() == (is_allowed, precision, precision)
            assert read_settings() == before
    run = dl.train("digits", "mlp", epochs=1, max_train=100, workers=2, results_dir=tmp_path, quiet=True)
    assert run.summary["rounds"] == 2 and read_settings() == before


def test_the_help_names_the_objective_of_scores(capsys):
    with pytest.raises(SystemExit):
        main_pruned.main(["--help"])
    text = " ".join(capsys.readouterr().out.split())
    assert "lowers the expected error on the validation samples" in text
    assert "lowers the validation loss" not in text and "effect on the validation loss" not in text
