"""--model_B trains with its own defaults and weights."""

import pytest

from decentralized import main_pruned
from decentralized.storage.run_files import read_partition
from decentralized.training.core.data_split import resolve_workers
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.config.second_network import OF_A_NETWORK
from tests.command import load, prune


@pytest.mark.parametrize("both, first, second", [
    ("--model cnn_quick --model_B squeezenet", "--model cnn_quick", "--model squeezenet"),
    ("--model_B cnn_quick --lr 0.1 --epochs 4", "--lr 0.1 --epochs 4", "--model cnn_quick --lr 0.1 --epochs 4"),
    ("--model_B cnn_quick --lr 0.05 --epochs 40", "", "--model cnn_quick"),  # which restates stage 1
    ("--model_A cnn_quick --model_B resnet18 --pretrained", "--model cnn_quick", "--model resnet18 --pretrained"),
    ("--model resnet18 --model_B mlp --pretrained", "--model resnet18 --pretrained", "--model mlp"),
    ("--model resnet18 --model_B resnet50 --pretrained", "--model resnet18 --pretrained",
     "--model resnet50 --pretrained"),
    ("--model_B resnet18 --pretrained --trainable head", "", "--model resnet18 --pretrained --trainable head"),
    ("--model_B mlp --lr 0.1 --model_B_settings lr=0.2", "--lr 0.1", "--lr 0.2"),
    ("--model cnn_quick --model_B resnet_quick", "--model cnn_quick", "--model resnet_quick"),
    ("--model_A resnet_quick --model_B cnn_quick", "--model resnet_quick", "--model cnn_quick"),
    ("--model resnet_quick --model_B mlp --scheduler constant", "--model resnet_quick --scheduler constant",
     "--model mlp --scheduler constant"),
])  # fmt: skip
def test_each_network_has_the_settings_of_its_own_command(both, first, second):
    config = resolve_workers(parse(PruningConfig, both.split(), ""))
    for settings, flags in ((vars(config), first), (vars(config) | config.changes_for_model_b, second)):
        alone = vars(resolve_workers(parse(Config, flags.split(), "")))
        assert {name: settings[name] for name in OF_A_NETWORK} == {name: alone[name] for name in OF_A_NETWORK}


@pytest.mark.slow
def test_weights_belong_to_stage_1_and_later_flags_to_stage_2(tmp_path, finished_run):
    weights = finished_run / "stage1" / "model.safetensors"
    folder = prune(tmp_path, "--weights", weights, "--model_B", "cnn", "--pruning_algorithm", "random")
    assert load(folder / "stage2_random_0.95" / "config.json")["config"]["weights"] is None
    flags = "--model_B linear --lr 0.3 --pruning_algorithm random --train_ratio 0.5 --no-plots".split()
    assert main_pruned.main(["--stage1_dir", folder, *flags]) == 0
    config = load(folder / "stage2_random_0.5" / "config.json")["config"]
    assert (config["lr"], config["epochs"]) == (0.3, 2)


@pytest.mark.slow
def test_a_small_network_chooses_for_a_pretrained_one(tmp_path, publish, capsys):
    publish("squeezenet")
    flags = "--model_B squeezenet --pretrained --image_size 32 --engine loop --epochs 0.3 --no-control".split()
    folder = prune(tmp_path, *flags, "--pruning_algorithm", "if", "--train_ratio", "0.6")
    first, second = folder / "stage1", folder / "stage2_if_0.6"
    assert "published" in load(second / "config.json") and "published" not in load(first / "config.json")
    for shard, kept in zip(read_partition(first), read_partition(second), strict=True):
        assert set(kept) < set(shard) and len(kept) == round(0.6 * len(shard))
    replay = ["--config", str(first / "config.json"), "--results_dir", str(tmp_path), "--no-plots"]
    assert main_pruned.main(replay) == 0 and "have changed" not in capsys.readouterr().err
    assert "lr" not in parse(PruningConfig, [*replay, "--lr", "0.3"], "").changes_for_model_b
    assert parse(PruningConfig, [*replay, "--model_B", "resnet50"], "").changes_for_model_b["pretrained"]


def test_a_decay_follows_the_length_that_the_data_give_the_second_network():
    config = parse(PruningConfig, "--model cnn_quick --model_B resnet_quick --scheduler exponential".split(), "")
    settings = config.changes_for_model_b
    assert settings["epochs"] == 40 and settings["gamma"] ** 40 == pytest.approx(0.01, rel=0.01)
