"""The defaults of published networks for images, from their weights and from random ones.

They are measured in docs/measurements/networks-results.md.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import compute_once
from decentralized.utils.registry import NETWORKS, PRETRAINED, RECOGNITION, get_reader_name, load
from decentralized.utils.stored.formats import FORMAT, Rules

FINE_TUNING = {"epochs": 3, "batch_size": 16, "warmup_step": 3}
FINE_TUNING_SGD = {"lr": 0.004, "momentum": 0.6}
FINE_TUNING_ADAM = {"lr": 1e-4}
# The hub's transformers diverge at those rates. Its families with BatchNorm learn better with the usual defaults.
BATCH_NORM_FAMILIES = re.compile(r"resnet|regnet|mobilenet|mobilevit|efficientnet|levit", re.IGNORECASE)
HUB_SGD = {"lr": 4e-5, "momentum": 0.6}
HUB_ADAM = {"lr": 5e-6}
HUB_FEATURE_LENGTH = 480  # at which a new head learns at those rates; DINOv2's own is about 60, and Swin's 17
HUB_ADAM_GAIN = 8  # a head's speed grows with the length under Adam, but with its square under SGD
# timm's recipes A1 to A3, its default for ResNets, leave larger weights. A step of the same size changes them less.
# ResNet50 is unstable at the higher rate.
LARGE_WEIGHTS = re.compile(r"timm:resnet18d?(\.a[123]_in1k)?")
LARGE_WEIGHTS_RATE = 0.01
FROM_RANDOM_WEIGHTS: dict[str, dict[str, Any]] = {
    "resnet18": {"warmup_step": 10},
    "resnet34": {"warmup_step": 10},
    "resnet50": {"warmup_step": 10},
    "squeezenet": {"warmup_step": 40},
}
RESNETS = ("resnet18", "resnet34", "resnet50")
GOSSIP_RECIPE = {"batch_size": 16, "worker_weights": "samples"}  # of the RESNETS from random weights
QUICK_NETWORKS = ("cnn_quick", "squeezenet_bn", "resnet_quick")


def is_published(model: str) -> bool:
    """Return whether a name means a network of torchvision or timm."""
    return model in PRETRAINED or model.startswith(("torchvision:", "timm:"))


def has_gossip_recipe(flags: Mapping[str, Any]) -> bool:
    """Return whether these flags of a user train a ResNet from random weights by gossip, and leave its optimizer open.

    An optimizer, a rate or a momentum is usually a paper's, and was chosen for the general defaults.
    """
    if not Rules(flags.get("rules") or FORMAT).has_resnet_recipe or flags.get("model") not in RESNETS:
        return False
    if flags.keys() & {"optimizer", "lr", "momentum"}:
        return False
    if flags.get("pretrained") or flags.get("weights") or flags.get("trainable", "all") != "all":
        return False
    is_gossip = flags.get("protocol", "gossip") == "gossip" and flags.get("num_workers") != 1
    # Noise and robust rules are made for steps of equal size, and the privacy of a run depends on its batch.
    return is_gossip and flags.get("dp_noise") is None and flags.get("aggregation", "mean") == "mean"


def is_fine_tuning(flags: Mapping[str, Any]) -> bool:
    """Return whether these flags train a whole published network from its weights, or continue such a training."""
    if not Rules(flags.get("rules") or FORMAT).has_fine_tuning or flags.get("trainable", "all") != "all":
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


def is_hub_fine_tuning(flags: Mapping[str, Any]) -> bool:
    """Return whether these flags train a whole image network of the hub from its weights, at a small rate."""
    if not Rules(flags.get("rules") or FORMAT).has_hub_fine_tuning or not str(flags.get("model")).startswith("hf:"):
        return False
    has_texts = get_reader_name(flags.get("dataset_name")) == "text"
    if flags.get("trainable") != "all" or not flags.get("pretrained", True) or has_texts:
        return False
    return not BATCH_NORM_FAMILIES.search(read_hub_family(flags["model"], Rules(flags.get("rules") or FORMAT)))


def read_hub_family(model: str, rules: Rules) -> str:
    """Return the family in the configuration of a hub's network. Up to format 16, its name stands for that."""
    if not rules.has_family_by_content:
        return Path(model).name
    try:
        return compute_once("family of the network", model, lambda: load(NETWORKS, model, "model").family)
    except UsageError:  # said where the network is built
        return ""


def choose_fine_tuning(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the defaults of a fine-tuning. With more momentum, the rate keeps the effective size of a step."""
    is_of_hub = flags["model"].startswith("hf:")
    if flags.get("optimizer") in ("adam", "adamw"):
        return FINE_TUNING | (HUB_ADAM if is_of_hub else FINE_TUNING_ADAM)
    defaults = FINE_TUNING | (HUB_SGD if is_of_hub else FINE_TUNING_SGD)
    if LARGE_WEIGHTS.fullmatch(flags["model"]):
        defaults["lr"] = LARGE_WEIGHTS_RATE
    if defaults["momentum"] < flags.get("momentum", 0) < 1:
        defaults["lr"] = round(defaults["lr"] * (1 - flags["momentum"]) / (1 - defaults["momentum"]), 9)
    return defaults
