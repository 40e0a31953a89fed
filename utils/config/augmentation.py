"""Decide what ``--augment auto`` means.

Crops slow learning down, and pay only once a network begins to memorize its images. So a new run chooses by its
length, and stores the choice as ``--photo_augment``: a stage 2 or an extended run has other epochs, but keeps it.
The limits are measured in docs/measurements/networks-results.md.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.utils.config.network_defaults import QUICK_NETWORKS, has_gossip_recipe, is_fine_tuning
from decentralized.utils.registry import get_reader_name
from decentralized.utils.stored.formats import FORMAT, Rules

NATURAL_IMAGES = ("cifar10", "cifar100", "tinyimagenet", "imagefolder")
FEWEST_EPOCHS_WITH_CROPS = 20


def choose_photo_augment(flags: Mapping[str, Any], epochs: float) -> dict[str, str]:
    """Return ``--photo_augment`` for a new run whose length asks for another augmentation than its network's usual one.

    ``flags``: those that the user has given, with the data set and the network.
    """
    if not Rules(flags.get("rules") or FORMAT).has_crops_by_length or not may_augment_photos(flags):
        return {}
    is_long = epochs >= FEWEST_EPOCHS_WITH_CROPS
    if is_long and flags["model"] == "resnet_quick":
        return {"photo_augment": "shift_flip"}
    if is_long and flags["model"] in QUICK_NETWORKS:
        return {"photo_augment": "crop_flip"}
    if not is_long and has_gossip_recipe(flags):
        return {"photo_augment": "flip"}
    return {}


def resolve_augmentation(settings: Mapping[str, Any], has_colour_images: bool) -> str:
    """Return the augmentation of a run with these settings."""
    if settings["augment"] != "auto":
        return settings["augment"]
    if not has_colour_images or not may_augment_photos(settings):
        return "none"
    is_usually_short = settings["model"] in QUICK_NETWORKS or is_fine_tuning(settings)
    return settings["photo_augment"] or ("flip" if is_usually_short else "crop_flip")


def may_augment_photos(flags: Mapping[str, Any]) -> bool:
    """Return whether ``--augment auto`` would augment the colour images of a run."""
    is_auto = flags.get("augment", "auto") == "auto"
    return is_auto and flags.get("trainable") != "head" and get_reader_name(flags.get("dataset_name")) in NATURAL_IMAGES
