"""The size of the images that a pretrained network was trained on, read without its weights."""

from __future__ import annotations

import importlib

from decentralized.utils.registry import NETWORKS, PRETRAINED, load


def read_input_size(name: str) -> int | None:
    """Return the pixels a side that a published network takes, of an oblong input the longer side. Return None for
    other networks."""
    load(NETWORKS, name, "model")  # refuses an unknown name, and names a missing package
    library, _, name_in_library = name.partition(":")
    if name in PRETRAINED:
        return read_torchvision_size(PRETRAINED[name])
    if library == "torchvision":
        return read_torchvision_size(name_in_library)
    if library == "timm":
        return read_timm_size(name_in_library)
    if library == "hf":
        from decentralized.extras.hub.hub_image_size import read_hub_size

        return read_hub_size(name_in_library)
    return None


def read_required_size(name: str) -> int | None:
    """Return the input size of a network whose published weights are tied to it, as those of transformers are."""
    if name.startswith("timm:"):
        load(NETWORKS, name, "model")
        settings = importlib.import_module("timm").get_pretrained_cfg(name.removeprefix("timm:"))
        is_tied = settings is not None and settings.fixed_input_size
    else:
        is_tied = name.startswith(("torchvision:vit_", "torchvision:maxvit_"))
    return read_input_size(name) if is_tied else None


def read_torchvision_size(name: str) -> int:
    """Return the size to which torchvision crops images for its default weights."""
    from decentralized.utils.torchvision_shim import torchvision  # takes seconds

    return int(max(torchvision.models.get_model_weights(name).DEFAULT.transforms().crop_size))


def read_timm_size(name: str) -> int | None:
    """Return the size that timm records for these weights."""
    settings = importlib.import_module("timm").get_pretrained_cfg(name)
    return None if settings is None else int(max(settings.input_size[1:]))
