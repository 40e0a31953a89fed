"""Decide what ``--augment auto`` means.

defaults.py chooses by the length of a new run, and stores the choice as ``--photo_augment``. A stage 2 or an extended
run has other epochs, but keeps it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.utils.config.network_kinds import QUICK_NETWORKS, is_fine_tuning
from decentralized.utils.registry import PHOTOGRAPHS, get_reader_name

# Stored runs have made crops in the place of a recorded "shift_flip".
UNMIRRORED = {"none": "none", "flip": "none", "crop_flip": "crop", "shift_flip": "crop"}


def resolve_augmentation(settings: Mapping[str, Any], has_colour_images: bool, has_direction: bool = False) -> str:
    """Return the augmentation of a run with these settings. ``has_direction``: mirroring would change some class."""
    if settings["augment"] != "auto":
        return settings["augment"]
    if not has_colour_images or not may_augment_photos(settings):
        return "none"
    augmentation = choose_photo_augmentation(settings)
    if not has_direction:
        return augmentation
    return "shift" if augmentation == "shift_flip" and not settings["photo_augment"] else UNMIRRORED[augmentation]


def choose_photo_augmentation(settings: Mapping[str, Any]) -> str:
    """Return the augmentation of photographs."""
    if settings["model"] == "resnet_quick":  # without shifts, it memorizes half of CIFAR-10 in the steps of ten epochs
        return settings["photo_augment"] or "shift_flip"
    if settings["model"] == "resnet_quick_64":  # on images of twice the side, a crop is such a shift
        return settings["photo_augment"] or "crop_flip"
    is_usually_short = settings["model"] in QUICK_NETWORKS or is_fine_tuning(settings)
    return settings["photo_augment"] or ("flip" if is_usually_short else "crop_flip")


def may_augment_photos(flags: Mapping[str, Any]) -> bool:
    """Return whether ``--augment auto`` would augment the colour images of a run. Arrays may hold anything."""
    name = flags.get("dataset_name")
    has_images = name in PHOTOGRAPHS or get_reader_name(name) == "imagefolder"
    return flags.get("augment", "auto") == "auto" and flags.get("trainable") != "head" and has_images
