"""Frozen layers have published weights where these exist."""

import pytest

from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse


@pytest.mark.parametrize(
    ("flags", "is_pretrained"),
    [
        ("--model torchvision:vit_b_32 --trainable lora", True),
        ("--model resnet18 --trainable head", True),
        ("--model resnet18 --protocol ridge", True),
        ("--model torchvision:vit_b_32 --trainable lora --no-pretrained", False),
        ("--model resnet18", False),
        ("--model mlp --trainable lora", False),
    ],
)
def test_frozen_layers_take_published_weights(flags, is_pretrained):
    assert parse(Config, flags.split(), "").pretrained == is_pretrained
