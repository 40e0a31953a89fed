"""SqueezeNet's initial weights."""

import json

import pytest
import torch

from decentralized import main_pruned
from decentralized.data.tasks.classification import Classification
from decentralized.networks import load_model
from decentralized.training.setup.first_network import derive_start_seed, make_network
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from tests.command import load, train


def make_squeezenet(shape=(3, 32, 32), seed=0, flags=()):
    return make_network(parse(Config, ["--model", "squeezenet", *flags], ""), Classification("ab"), shape, seed)


def subtract_twins(features):
    return features[:, ::2] - features[:, 1::2]


@pytest.mark.parametrize("shape", [(3, 32, 32), (1, 28, 28), (4, 80, 70)])
def test_between_its_poolings_it_is_linear_and_keeps_the_size_of_its_input(shape):
    last_four = make_squeezenet(shape).features[-4:]
    generator = torch.Generator().manual_seed(0)

    def apply(x):
        return subtract_twins(last_four(torch.stack([x, -x], 2).flatten(1, 2).relu()))

    first, second = torch.randn(2, 2, 128, 6, 6, generator=generator)
    torch.testing.assert_close(apply(first - 2 * second), apply(first) - 2 * apply(second), atol=1e-4, rtol=0)
    assert 0.3 < apply(first).std() < 3


def test_the_seed_decides_the_weights_and_the_flag_gives_those_of_torchvision():
    def read(network):
        return torch.nn.utils.parameters_to_vector(network.features.parameters())

    assert torch.equal(read(make_squeezenet()), read(make_squeezenet()))
    assert not torch.equal(read(make_squeezenet()), read(make_squeezenet(seed=1)))
    plain = load_model("squeezenet", 2, (3, 32, 32), seed=derive_start_seed(0))
    assert torch.equal(read(make_squeezenet(flags=["--no-mirrored_weights"])), read(plain))


@pytest.mark.parametrize("flags, is_mirrored", [
    ("squeezenet", True), ("squeezenet --pretrained", False), ("squeezenet --smooth_layers", False), ("cnn", False),
])  # fmt: skip
def test_it_is_the_default_only_where_it_acts(flags, is_mirrored):
    assert parse(Config, ["--model", *flags.split()], "").mirrored_weights == is_mirrored


@pytest.mark.slow
def test_a_run_whose_record_lacks_the_setting_keeps_its_start(tmp_path):
    flags = "--model squeezenet --num_workers 2 --max_train 64 --no-plots".split()
    stage = train(tmp_path, *flags, "--no-mirrored_weights", "--epochs", "1")
    record = load(stage / "config.json")
    del record["config"]["mirrored_weights"]
    (stage / "config.json").write_text(json.dumps(record))
    pruning = "--pruning_algorithm delete --train_ratio 0.5 --no-control --no-plots --quiet".split()
    assert main_pruned.main(["--stage1_dir", str(stage), *pruning]) == 0  # which replays it
    assert load(stage.parent / "stage2_delete_0.5/config.json")["config"]["mirrored_weights"] is False
    settings = load(train(tmp_path, *flags, "--resume", "--epochs", "2") / "config.json")["config"]
    assert settings["epochs"] == 2 and not settings.get("mirrored_weights")
