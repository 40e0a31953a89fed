"""Networks whose influence scores predict retraining, and others made smooth."""

import copy
import json
from unittest import mock

import pytest
import safetensors.torch
import torch
from sklearn.datasets import load_digits
from torch import nn

import decentralized as dl
from decentralized import main
from decentralized.data.tasks.task import task_of
from decentralized.networks import load_model
from decentralized.networks.architectures.smooth import ENLARGED, SCALE, ResidualBlock, enlarge_weights, smooth_layers
from decentralized.training.setup.first_network import make_network, warn_of_large_rate
from decentralized.utils.args import Config
from decentralized.utils.config.defaults import choose_defaults
from decentralized.utils.errors import UsageError
from tests.command import refused

ROUGH = (nn.ReLU, nn.ReLU6, nn.Hardswish, nn.Hardsigmoid, nn.MaxPool2d)


@pytest.mark.parametrize("name", ["resnet9_pooled", "resnet18_smooth"])
def test_the_inputs_of_the_head_are_scaled(name):
    model = load_model(name, 4, (1, 16, 16), seed=0).eval()
    assert not any(isinstance(layer, ROUGH) for layer in model.modules())
    [head] = [layer for layer in model.modules() if isinstance(layer, nn.Linear)]
    pooled = next(layer for layer in model.modules() if isinstance(layer, nn.AdaptiveAvgPool2d))
    maps, inputs, outputs = [], [], []
    pooled.register_forward_hook(lambda _, given, __: maps.append(given[0]))
    head.register_forward_hook(lambda _, given, __: inputs.append(given[0]))
    head.register_forward_hook(lambda _, __, made: outputs.append(made))
    assert model(torch.randn(3, 1, 16, 16)) is outputs[0]
    assert torch.allclose(inputs[0], SCALE * maps[0].mean((2, 3)))


def test_the_blocks_of_a_deep_network_begin_as_their_shortcuts():
    model = load_model("resnet18_smooth", 4, (1, 16, 16), seed=0).eval()
    blocks = [layer for layer in model if isinstance(layer, ResidualBlock)]
    assert len(blocks) == 8
    inputs = torch.randn(2, 16, 8, 8)
    assert torch.equal(blocks[0](inputs), nn.functional.gelu(inputs))


def test_weights_before_batch_norm_are_enlarged():
    """Check that the network computes the same."""
    torch.manual_seed(0)
    layers = nn.Conv2d(1, 4, 3), nn.BatchNorm2d(4), nn.GELU(), nn.Conv2d(4, 2, 3), nn.Flatten(), nn.Linear(32, 3)
    plain, images = nn.Sequential(*layers), torch.randn(8, 1, 8, 8)
    large = copy.deepcopy(plain)
    enlarge_weights(large, images[:1])
    assert torch.equal(large[0].weight, ENLARGED * plain[0].weight)
    assert all(map(torch.equal, [*large.parameters()][2:], [*plain.parameters()][2:]))
    for mode in (False, True):
        torch.testing.assert_close(large.train(mode)(images), plain.train(mode)(images), rtol=1e-3, atol=1e-3)


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("name", ["resnet9_smooth", "resnet18"])
def test_networks_begin_with_larger_weights(name):
    task = task_of({"kind": "classification", "names": ["a", "b"]})
    config = Config(model=name, smooth_layers=True)
    enlarged = next(make_network(config, task, (1, 16, 16), seed=3).parameters())
    with mock.patch(f"{make_network.__module__}.enlarge_weights"):
        plain = next(make_network(config, task, (1, 16, 16), seed=3).parameters())
    assert torch.equal(enlarged, ENLARGED * plain)


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("name", ["cnn", "vgg11", "torchvision:mobilenet_v3_small"])
def test_any_network_becomes_smooth_and_keeps_its_weights(name):
    rough, smooth = (load_model(name, 4, (3, 32, 32), seed=0, smooth=smooth).eval() for smooth in (False, True))
    assert any(isinstance(layer, ROUGH) for layer in rough.modules())
    assert not any(isinstance(layer, ROUGH) for layer in smooth.modules())
    state = smooth.state_dict()
    assert all(torch.equal(tensor, state[key]) for key, tensor in rough.state_dict().items())
    images = torch.randn(2, 3, 32, 32)
    assert rough(images).shape == smooth(images).shape and not torch.equal(rough(images), smooth(images))


def test_average_pooling_sees_the_same_windows():
    layers = nn.Sequential(nn.MaxPool2d(3, 2, 1, ceil_mode=True), nn.ReLU())
    smooth_layers(layers)
    inputs = torch.full((1, 1, 7, 7), 3.0)
    assert torch.allclose(layers[0](inputs), torch.full((1, 1, 4, 4), 3.0)) and isinstance(layers[1], nn.GELU)
    with pytest.raises(UsageError, match="no layers of ReLU or max-pooling"):
        smooth_layers(layers)


def test_a_smooth_run_is_read_again(tmp_path, capsys):
    words = ["--smooth_layers", "--max_train", "60", "--num_workers", "2", "--epochs", "1", "--quiet", "--no-plots"]
    assert main.main([*words, "--model", "cnn", "--results_dir", str(tmp_path), "--run_name", "a"]) == 0
    model = load_model(tmp_path / "a" / "stage1" / "model.safetensors")
    assert isinstance(model[1], nn.AvgPool2d) and isinstance(model[2], nn.GELU)
    code = main.main([*words, "--model", "mlp_smooth", "--results_dir", str(tmp_path)])
    assert "remove the flag" in refused(capsys, code)


@pytest.mark.slow
def test_the_network_has_its_own_settings(tmp_path):
    words = ["--model", "resnet9_smooth", "--max_train", "64", "--num_workers", "2", "--epochs", "1"]
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "a", "--quiet", "--no-plots"]) == 0
    config = dl.open(tmp_path / "a").config
    assert (config["lr"], config["wd"], config["batch_size"]) == (0.004, 0.1, 32)
    assert load_model(tmp_path / "a" / "stage1" / "model.safetensors")[-1].in_features == 256


def test_a_large_rate_causes_a_warning(recwarn):
    for settings in ({"lr": 0.008}, {"lr": 0.04, "momentum": 0.0}):
        warn_of_large_rate(Config(model="resnet9_smooth", **settings))
    assert not recwarn
    with pytest.warns(UserWarning, match="tuned for --lr 0.004"):
        warn_of_large_rate(Config(model="resnet9_smooth", lr=0.05))


def test_the_scored_network_has_its_defaults():
    assert choose_defaults(Config, {"model": "resnet9_smooth"})["lr"] == 0.004


@pytest.mark.parametrize("layer", [nn.MaxPool2d(3, dilation=(1, 2)), nn.AdaptiveMaxPool1d(1, return_indices=True)])
def test_pooling_without_a_smooth_equivalent_is_refused(layer):
    with pytest.raises(UsageError, match="layer '0' has dilation or return_indices"):
        smooth_layers(nn.Sequential(layer))


@pytest.mark.slow
def test_a_regression_is_stable_at_the_default_rate(tmp_path):
    images = load_digits().images[:300, None].astype("float32") / 16
    run = dl.train(
        (images, 10 * images[:, 0, :4].mean((1, 2))), "resnet9_smooth", workers=2, partition="iid", max_train=64,
        epochs=30, batch_size=16, scheduler="constant", eval_every=99, quiet=True, results_dir=str(tmp_path),
    )  # fmt: skip
    assert run.summary["test_skill"] > 0.6


def test_a_model_file_of_format_6_has_global_pooling(tmp_path):
    model, images = load_model("resnet9_pooled", 4, (1, 8, 8), seed=1).eval(), torch.randn(2, 1, 8, 8)
    metadata = {"model": "resnet9_smooth", "num_outputs": 4, "input_shape": [1, 8, 8], "format": 6}
    safetensors.torch.save_file(model.state_dict(), tmp_path / "old.safetensors", {"network": json.dumps(metadata)})
    assert torch.equal(load_model(tmp_path / "old.safetensors")(images), model(images))


@pytest.mark.parametrize("size", [(8, 8), (9, 14), (28, 28), (17, 70)])
def test_the_last_layer_reads_a_map_of_one_norm_at_every_size(size):
    torch.manual_seed(0)
    model = load_model("resnet9_smooth", 10, (3, *size), seed=0)
    features = model[:-1](torch.randn(3, 3, *size))
    assert features.shape[1] <= 64 * 4 * 4 and not model[-1](features).any()
    torch.testing.assert_close(features.norm(dim=1), torch.full((3,), 32.0), rtol=1e-3, atol=0)


def test_reused_layers_and_all_poolings_are_replaced():
    relu = nn.ReLU()
    now = nn.Sequential(relu, nn.MaxPool1d(2), relu, nn.AdaptiveMaxPool1d(1), nn.Hardsigmoid())
    then, inputs, gelu = copy.deepcopy(now), torch.linspace(-2, 1, 8).view(1, 2, 4), nn.functional.gelu
    smooth_layers(now)
    pooled = gelu(gelu(inputs).view(1, 2, 2, 2).mean(3)).mean(2, keepdim=True)
    torch.testing.assert_close(now(inputs), torch.sigmoid(2 / 3 * pooled))
    smooth_layers(then, is_partial=True)
    assert [*map(type, then)] == [nn.GELU, nn.MaxPool1d, nn.ReLU, nn.AdaptiveMaxPool1d, nn.Hardsigmoid]
