"""Pretrained networks get fitting sizes and rates in new runs."""

import pytest

from decentralized.networks import head, load_model
from decentralized.training.setup.adaptation import plan_adaptation
from decentralized.training.setup.build import build, sizes_of
from decentralized.utils.args import Config
from decentralized.utils.config.network_defaults import HUB_SGD
from decentralized.utils.config.parser import make_config
from tests.networks.test_published_networks import publish


@pytest.mark.parametrize(
    "flags, pixels, side", [({}, 32, 128), ({"image_size": 64}, 64, None), ({}, 200, None), ({"rules": 15}, 32, None)]
)
def test_a_frozen_network_of_torchvision_enlarges_small_images(flags, pixels, side):
    config = Config(model="resnet18", pretrained=True, trainable="head", **flags)
    assert plan_adaptation(config, None, (3, pixels, pixels)).get("side") == side


@pytest.mark.slow
@pytest.mark.parametrize("flags, is_gentle", [({}, True), ({"rules": 15}, False), ({"pretrained": False}, False)])
def test_an_image_network_of_the_hub_is_fine_tuned_gently(flags, is_gentle, tmp_path):
    publish(tmp_path, "dinov2")
    job = build(make_config(Config, {"model": f"hf:{tmp_path}", "trainable": "all", **flags}))
    assert job.config.lr == (HUB_SGD["lr"] if is_gentle else Config.lr)
    assert bool(head(job.model).weight.any()) != is_gentle


@pytest.mark.slow
def test_a_frozen_transformer_of_timm_follows_the_image_size():
    config = make_config(Config, {"model": "timm:vit_small_patch14_dinov2", "protocol": "ridge", "image_size": 56})
    assert load_model(config.model, 2, (3, 56, 56), sizes=sizes_of(config, 0)).patch_embed.num_patches == 16


def test_a_resnet_of_the_hub_keeps_the_usual_rate():
    hub = Config.choose_defaults({"model": "hf:microsoft/resnet-50", "trainable": "all"})
    assert hub.get("lr", Config.lr) == Config.lr
