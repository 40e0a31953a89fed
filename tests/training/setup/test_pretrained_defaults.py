"""Pretrained networks get fitting sizes and rates in new runs."""

import pytest
import torch
from safetensors.torch import load_file
from torch import nn

from decentralized.extras.hub.new_head import measure_feature_length, start_new_head
from decentralized.networks import head, load_model
from decentralized.training.setup.adaptation import plan_adaptation
from decentralized.training.setup.build import build
from decentralized.training.setup.first_network import list_network_sizes
from decentralized.utils.args import Config
from decentralized.utils.config.network_kinds import HUB_FEATURE_LENGTH
from decentralized.utils.config.parser import make_config
from tests.command import train
from tests.extras.hub.test_published_networks import SIZES, import_beside_torchvision, publish


@pytest.mark.parametrize("flags, pixels, side", [({}, 32, 128), ({"image_size": 64}, 64, None), ({}, 200, None)])
def test_a_frozen_network_of_torchvision_enlarges_small_images(flags, pixels, side):
    config = Config(model="resnet18", pretrained=True, trainable="head", **flags)
    assert plan_adaptation(config, None, (3, pixels, pixels)).get("side") == side


@pytest.mark.slow
@pytest.mark.parametrize("flags, is_gentle", [({}, True), ({"pretrained": False}, False)])
def test_an_image_network_of_the_hub_is_fine_tuned_gently(flags, is_gentle, tmp_path):
    publish(tmp_path, "dinov2")
    job = build(make_config(Config, {"model": f"hf:{tmp_path}", "trainable": "all", **flags}))
    assert job.config.lr == (4e-5 if is_gentle else Config.lr)
    assert bool(head(job.model).weight.any()) != is_gentle


@pytest.mark.slow
def test_a_frozen_transformer_of_timm_follows_the_image_size():
    config = make_config(Config, {"model": "timm:vit_small_patch14_dinov2", "protocol": "ridge", "image_size": 56})
    assert load_model(config.model, 2, (3, 56, 56), sizes=list_network_sizes(config, {})).patch_embed.num_patches == 16


@pytest.mark.slow
@pytest.mark.parametrize("family, folder, is_gentle", [("resnet", "best", False), ("dinov2", "after_resnet", True)])
def test_the_configuration_decides_on_the_rate_and_not_the_folder(family, folder, is_gentle, tmp_path):
    publish(tmp_path / folder, family)
    config = make_config(Config, {"model": f"hf:{tmp_path / folder}", "trainable": "all"})
    assert config.lr == (4e-5 if is_gentle else Config.lr)


def publish_family(folder, kind, **options):
    publish(folder, "dinov2")  # for its processor
    kind = getattr(import_beside_torchvision("transformers"), kind)
    torch.manual_seed(0)
    kind(kind.config_class(**options)).save_pretrained(folder)
    return make_config(Config, {"model": f"hf:{folder}", "trainable": "all"})


@pytest.mark.slow
@pytest.mark.parametrize("kind, options", [
    ("SwinModel", {"embed_dim": 32, "depths": [2], "num_heads": [1], "window_size": 2}),
    ("ConvNextModel", {"num_stages": 1, "hidden_sizes": [8], "depths": [2]}),
    ("BeitModel", SIZES | {"num_hidden_layers": 2}),
])  # fmt: skip
def test_other_families_get_features_of_one_length_and_a_seeded_stochastic_depth(kind, options, tmp_path):
    config = publish_family(tmp_path / "hub", kind, image_size=16, patch_size=4, drop_path_rate=0.5, **options)
    job = build(config)
    length = measure_feature_length(job.model, job.samples.plain(job.train_ids[:1])[0])
    assert HUB_FEATURE_LENGTH / 3 < length < 3 * HUB_FEATURE_LENGTH
    flags = "--model", config.model, "--trainable", "all", "--max_rounds", 2, "--engine", "threads"
    first, second = (train(tmp_path, *flags, name=name) / "model.safetensors" for name in "ab")
    assert job.model.draws
    torch.testing.assert_close(load_file(first), load_file(second), rtol=0, atol=0)


def test_a_norm_that_does_not_feed_the_head_stays_as_published():
    model = nn.Sequential(nn.Flatten(), nn.LayerNorm(1024), nn.Tanh(), nn.Linear(1024, 2))
    model.has_new_head = True
    with pytest.warns(UserWarning, match="head learns slowly"):
        start_new_head(model, "sgd", torch.zeros(4, 1, 32, 32))
    assert model[1].weight.eq(1).all() and model.training
