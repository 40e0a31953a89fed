"""SqueezeNet's initial weights."""

import pytest
import torch

from decentralized.data.tasks.classification import Classification
from decentralized.networks import load_model
from decentralized.storage.upgrade import upgrade_settings
from decentralized.training.setup.build import make_network, start_of
from decentralized.utils.args import Config
from tests.command import load, train


def make_squeezenet(shape=(3, 32, 32), seed=0, **settings):
    return make_network(Config(model="squeezenet", **settings), Classification("ab"), shape, seed)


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
    plain = load_model("squeezenet", 2, (3, 32, 32), seed=start_of(0))
    assert torch.equal(read(make_squeezenet(mirrored_weights=False)), read(plain))


def test_only_an_older_squeezenet_gets_the_setting():
    assert upgrade_settings({"model": "squeezenet"}, 19)["mirrored_weights"] is False
    assert "mirrored_weights" not in upgrade_settings({"model": "cnn"}, 19)


@pytest.mark.slow
def test_a_run_goes_on_from_the_weights_that_it_began_with(tmp_path):
    flags = "--model squeezenet --num_workers 2 --max_train 64 --no-plots".split()
    train(tmp_path, *flags, "--no-mirrored_weights", "--epochs", "1")
    settings = load(train(tmp_path, *flags, "--resume", "--epochs", "2") / "config.json")["config"]
    assert (settings["epochs"], settings["mirrored_weights"]) == (2, False)
