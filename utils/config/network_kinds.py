"""Tell which kind of network a name means, and what counts as a fine-tuning. Some of these functions read files."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import compute_once
from decentralized.utils.registry import NETWORKS, PRETRAINED, RECOGNITION, is_of_user, knows, load

# The hub's families with BatchNorm learn better with the general defaults than with those of a fine-tuning.
BATCH_NORM_FAMILIES = re.compile(r"resnet|regnet|mobilenet|mobilevit|efficientnet|levit", re.IGNORECASE)
HUB_FEATURE_LENGTH = 480  # at which a new head learns at the default rates; DINOv2's own is about 60, and Swin's 17
HUB_ADAM_GAIN = 8  # a head's speed grows with the length under Adam, but with its square under SGD
RESNETS = ("resnet18", "resnet34", "resnet50")
QUICK_RESNETS = ("resnet_quick", "resnet_quick_64")  # they train alike
QUICK_NETWORKS = ("cnn_quick", "squeezenet_bn", *QUICK_RESNETS)
SMOOTH_NETWORKS = ("resnet9_smooth", "resnet9_pooled", "resnet18_smooth", "gpt_smooth")  # made for reliable scores
TABLE_NETWORKS = ("mlp_table", "mlp_wide")  # they train alike
LONGEST_CONTEXT = 512  # of a default: some encoders state 32,768 tokens, and every text is padded to the longest


def is_published(model: str) -> bool:
    """Return whether a name means a network of torchvision or timm."""
    return model in PRETRAINED or model.startswith(("torchvision:", "timm:"))


def is_fine_tuning(flags: Mapping[str, Any]) -> bool:
    """Return whether these flags train a whole published network from its weights, or continue such a training."""
    if flags.get("trainable", "all") != "all":
        return False
    model = str(flags.get("model"))
    if meaning := getattr(NETWORKS.get(model), "meaning", None):  # the run.model of an earlier run
        return "has_fixed_statistics" in meaning.blueprint.get("adaptation", {})
    if not is_published(model):
        return False
    if flags.get("pretrained"):
        return True
    path = Path(flags.get("weights") or "")
    return path.is_file() and load(RECOGNITION, "fine-tuning", "recognition")(path)


def read_hub_family(model: str) -> str:
    """Return the family in the configuration of a hub's network."""
    try:
        return compute_once("family of the network", model, lambda: load(NETWORKS, model, "model").family)
    except UsageError:  # said where the network is built
        return ""


def has_large_weights(model: str) -> bool:
    """Return whether a step changes the published weights unusually little, as after timm's recipes A1 to A3.

    ResNet50 has such weights too, but is unstable at a higher rate."""
    return bool(re.fullmatch(r"timm:resnet18d?(\.a[123]_in1k)?", model))


def find_table_network(weights: str) -> str | None:
    """Return the network for tables whose weights a file holds."""
    return load(RECOGNITION, "weights", "recognition")(Path(weights))


def models_language(model: str) -> bool:
    """Return whether a network says that it models language. An unknown one is refused where it is built."""
    try:
        return knows(NETWORKS, model) and getattr(load(NETWORKS, model, "model"), "learns", "") == "language"
    except UsageError:
        return False


def find_context(model: str) -> int | None:
    """Return the length at which the publisher of a sentence encoder cuts texts; None for other networks."""
    try:
        length = load(NETWORKS, model, "model").find_text_length()
    except UsageError:  # said where the network is built
        return None
    return None if length is None else min(length, LONGEST_CONTEXT)


def is_new_squeezenet(settings: Any) -> bool:
    """Return whether these settings train all of the built-in SqueezeNet from random weights."""
    is_built_in = settings.model == "squeezenet" and not is_of_user(NETWORKS, settings.model)
    return is_built_in and settings.trainable == "all" and not (settings.pretrained or settings.weights)
