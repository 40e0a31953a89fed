"""A run says which presets it has taken, and keeps the origin of each setting."""

import itertools
import re

import pytest

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.utils.args import Config
from decentralized.utils.config.origins import describe_presets
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.presets import PRESETS
from decentralized.utils.config.pruning_flags import PruningCommand
from tests.command import load

NETWORKS = (None, "cnn", "mlp", "cnn_quick", "resnet_quick", "squeezenet", "squeezenet_bn", "resnet18", "mlp_table")
RESTATED = ("model", "epochs", "batch_size", "lr", "optimizer", "momentum", "wd")
TINY = "--num_workers 2 --max_train 100 --max_rounds 1 --no-plots --run_name run --results_dir"


def describe(command, **given):
    return describe_presets(make_config(command, given, varied=True), command.apply_presets(given))


def test_a_restated_default_names_itself_and_what_it_changes():
    surprises = 0
    for command, network, flag in itertools.product((Config, PruningCommand), NETWORKS, RESTATED):
        given = {"dataset_name": "cifar10"} | ({"model": network} if network else {})
        before = make_config(command, given, varied=True)
        restated = given | {flag: getattr(before, flag)}
        after = make_config(command, restated, varied=True)
        changed = [name for name, value in after.changing_results().items() if value != before.to_json()[name]]
        changed = [name for name in changed if name != "eps" or "adam" in after.optimizer]
        causes = " ".join(line for line in describe(command, **restated) if f"--{flag}" in line.partition(":")[0])
        assert [name for name in changed if f"{name} " not in causes] == [], (command, network, flag)
        surprises += bool(changed)
    assert surprises == 19


def test_a_command_without_presets_says_nothing():
    assert describe(Config) == describe(Config, model="mlp", lr=0.1, epochs=3) == []


def test_a_preset_whose_values_are_all_given_is_not_named():
    assert describe(Config, model="resnet18") == ["presets   warm-up of a ResNet, ResNet under gossip"]
    assert describe(Config, model="resnet18", warmup_step=3) == ["presets   ResNet under gossip"]


def test_a_switch_that_changes_nothing_is_not_named():
    given = {"model": "resnet18", "batch_size": 16, "worker_weights": "samples", "lr": 0.1}
    assert describe(Config, **given) == ["presets   warm-up of a ResNet"]


def test_a_switch_names_the_augmentation_only_if_it_differs():
    *_, same = describe(PruningCommand, dataset_name="cifar10", model="resnet_quick")
    *_, other = describe(PruningCommand, dataset_name="cifar10", model="cnn_quick")
    assert "epochs 10 (not 20)" in same and "augment" not in same
    assert "photo_augment flip (not crop_flip)" in other


def test_a_switch_names_what_follows_from_it_through_further_presets():
    *_, line = describe(Config, dataset_name="table", momentum=0.9)
    assert line.startswith("--momentum switches off the preset 'network for tables': model mlp (not mlp_table)")
    assert "optimizer sgd (not adamw)" in line


def test_presets_have_their_own_names_and_real_flags():
    assert len({preset.name for preset in PRESETS}) == len(PRESETS)
    flags = {flag for preset in PRESETS for flag in (*preset.values, *preset.unless)}
    assert flags <= PruningCommand.__dataclass_fields__.keys()


def test_the_command_prints_the_cause_and_records_the_origins(tmp_path, capsys):
    assert main_pruned.main(f"--epochs 20 --stage 1 {TINY} {tmp_path}") == 0
    assert re.search(r"--epochs switches off .*'reliable scores': model cnn \(not", capsys.readouterr().err)
    origins = dl.open(tmp_path / "run").origins
    assert (origins["epochs"], origins["lr"]) == ("given", "default")


@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_a_python_run_tells_the_origins(tmp_path):
    flags = {"workers": 2, "max_train": 100, "max_rounds": 1, "results_dir": tmp_path, "plots": False, "quiet": True}
    origins = dl.train("digits", model="cnn_quick", wd=0.01, **flags).origins
    expected = {"wd": "given", "epochs": "quick network", "lr": "quick SGD", "mode": "default"}
    assert {name: origins[name] for name in expected} == expected


@pytest.mark.slow
def test_a_second_network_takes_what_was_given_even_if_it_restates_a_default(tmp_path):
    assert main.main(f"--model mlp --batch_size 32 {TINY} {tmp_path}") == 0
    pruning = "--pruning_algorithm random --train_ratio 0.5 --model_B cnn_quick --no-plots"
    assert main_pruned.main(f"--stage1_dir {tmp_path / 'run'} {pruning}") == 0
    record = load(tmp_path / "run/stage2_random_0.5/config.json")
    assert (record["config"]["batch_size"], record["config"]["lr"]) == (32, 0.5)
    assert (record["origins"]["batch_size"], record["origins"]["lr"]) == ("given", "quick SGD")
