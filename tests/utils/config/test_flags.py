"""Flags as people type them: with dashes, and by the words of other tools."""

from __future__ import annotations

import dataclasses

import pytest

from decentralized import main
from decentralized.data import resize
from decentralized.homogeneous.args import PaperConfig, config_class as walk_class
from decentralized.ledger.__main__ import _parser as ledger_parser
from decentralized.training import grid, job, predict
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.config.suggestions import FLAG, HINTS, suggest_flag
from decentralized.utils.errors import UsageError
from decentralized.valuation.args import ValuationConfig
from decentralized.visualization import plot_command, runs, samples
from tests.command import arguments, refused

NAMES = [f.name for f in dataclasses.fields(PruningConfig)]


# ---- dashes ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", [Config, PruningConfig, ValuationConfig, PaperConfig, grid.GridConfig])
def test_every_flag_may_have_dashes(kind):
    words = ["--num-workers", "4", "--batch-size=16", "--no-keep-momentum", "--no_tf32", "--run_name", "num-workers"]
    config = parse(kind, words, "", varied=True)
    assert (config.num_workers, config.batch_size, config.keep_momentum, config.tf32) == (4, 16, False, False)
    assert config.run_name == "num-workers"


def test_values_stay_as_they_are():
    config = parse(Config, ["--run-name=--batch-size=3", "--results-dir", "num-workers=8"], "")
    assert (config.run_name, config.results_dir) == ("--batch-size=3", "num-workers=8")


def test_what_is_said_names_a_flag_as_it_is_documented(tmp_path, capsys):
    assert "--num_workers" in refused(capsys, main.main(arguments(tmp_path, "--num-workers", "many")))
    assert "--num_workers" in refused(capsys, main.main(arguments(tmp_path, "--num-workers", "-1")))
    with pytest.raises(UsageError, match="--base_neighbors has no effect here"):
        parse(Config, ["--base-neighbors", "2"], "")


def test_a_choice_is_taken_back(recwarn):
    assert parse(Config, ["--class-weights", "balanced", "--no-class-weights"], "") == parse(Config, [], "")
    assert not list(recwarn)


def test_a_grid_by_flags_with_dashes(capsys, tmp_path):
    words = ["--batch-size", "8", "16", "--class-weights", "balanced", "--results-dir", str(tmp_path), "--list"]
    assert grid.main(words) == 0
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) == 2 and "--batch_size 8 16 --class_weights balanced" in lines[0]


def test_flags_of_small_commands(tmp_path, capsys):
    asked = ledger_parser().parse_args(["judge", "a", "b", "--deadline-passed", "--dataset-path=x-y"])
    assert asked.deadline_passed and asked.dataset_path == "x-y"
    assert walk_class(["--paper"]) is PaperConfig
    for command, words, meant in (
        (predict.main, ["x", "--tempreture", "0"], "--temperature"), (job.main, ["x", "--prat", "0/1"], "--part"),
        (resize.main, ["x", "--sied", "4"], "--side"), (runs.main, ["--revers-e"], "--reverse"),
        (samples.main, ["x", "--lwoest", "3"], "--lowest"), (plot_command.main, ["x", "--sedes"], "--seeds"),
    ):  # fmt: skip
        assert f"Did you mean {meant}?" in refused(capsys, command(words))
    with pytest.raises(UsageError, match="Did you mean --workers?"):
        ledger_parser().parse_args(["keys", "--workers", "3", "--out", "x", "--num-workers", "3"])


# ---- the words of other tools ---------------------------------------------------------------------------------------


def test_the_words_are_not_flags_themselves_and_lead_to_flags():
    words = [word for several in HINTS.values() for word in several.split()]
    assert len(words) == len(set(words)) and not set(words) & set(NAMES)
    assert {flag for hint in HINTS for flag in FLAG.findall(hint)} <= set(NAMES)


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("graph", "--mode"), ("topology", "--mode"), ("clients", "--num_workers"), ("num-clients", "--num_workers"),
        ("learning_rate", "--lr"), ("algorithm", "--protocol"), ("bs", "--batch_size"), ("weight-decay", "--wd"),
        ("output_dir", "--results_dir"), ("num_epochs", "--epochs"), ("arch", "--model"), ("gpu", "--device cuda"),
        ("no_cuda", "--device cpu"),
        ("rounds", "--epochs (passes over the data) or --max_rounds (stop after N rounds)"),
        ("data", "--dataset_name (a data set by its name) or --dataset_path (your own files)"),
        ("participation", "--fraction_fit (the share of the workers that take part in a round)"),
        ("result_dir", "--results_dir"), ("topolgy", "--mode"), ("modle", "--model"), ("noniid", "--nonIID"),
    ],
)  # fmt: skip
def test_what_is_suggested(typed, hint):
    assert suggest_flag(typed, NAMES) == f"Did you mean {hint}?"


@pytest.mark.parametrize("typed", ["foo", "xyz", "attack", "dropout", "num_classes"])
def test_nothing_is_suggested_for_what_is_not_there(typed):
    assert suggest_flag(typed, NAMES) is None


def test_only_flags_of_the_command_are_suggested():
    assert suggest_flag("graph", ["side", "workers"]) is None
    assert suggest_flag("no-plot", ["plots", "no-plots"]) == "Did you mean --no-plots?"


def test_a_flag_without_its_dashes(capsys):
    assert "Did you mean --lr?" in refused(capsys, main.main(["lr=0.1"]))
