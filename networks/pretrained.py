"""``--pretrained``: the start from torchvision's ImageNet weights.

The head is not loaded, and neither is a first convolution with another kernel, such as that of a ResNet for small
images. Where that layer is loaded, the model's ``pixels`` give the mean and deviation of each channel.
"""

from __future__ import annotations

import errno
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.networks.architectures.states import load_state, update_names
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError

UNWRITABLE = (errno.EROFS, errno.ENOSPC, errno.ENOTDIR)
# Their weights expect pixels from -1 to 1. torchvision rescales within the network, but only if it loads them itself.
INCEPTIONS = ("googlenet", "inception_v3")


def is_counter(key: str) -> bool:
    """BatchNorm's count of batches: no network here uses it (momentum is constant)."""
    return key.endswith("num_batches_tracked")


def find_stem(model: nn.Module) -> tuple[str, nn.Conv2d]:
    """Return the name of the first convolution, and the layer."""
    return next((name, module) for name, module in model.named_modules() if isinstance(module, nn.Conv2d))


def fit_channels(weights: dict[str, Tensor], model: nn.Module) -> None:
    """Fit the first convolution in ``weights`` to the network's channels. A grey image acts as three equal colours."""
    name, stem = find_stem(model)
    weight = weights.get(f"{name}.weight")
    if weight is not None and weight.dim() == 4 and weight.shape[1] != stem.in_channels:
        weights[f"{name}.weight"] = weight.sum(1, keepdim=True).repeat(1, stem.in_channels, 1, 1) / stem.in_channels


def load_pretrained(model: Any, torchvision_name: str, head_name: str) -> None:
    """Copy torchvision's default ImageNet weights into ``model``, all but the head and an unlike stem."""
    from decentralized.utils.torchvision_shim import torchvision

    published = torchvision.models.get_model_weights(torchvision_name).DEFAULT
    url = published.url
    file = Path(torch.hub.get_dir(), "checkpoints", url.rpartition("/")[2])
    was_there = file.exists()
    try:
        weights = torch.hub.load_state_dict_from_url(url, map_location="cpu", check_hash=True, weights_only=True)
    except Exception as error:  # a damaged file can raise anything: KeyError, UnpicklingError, ...
        if was_there:
            raise UsageError(f"the weights in {file} cannot be read: delete the file and try again.") from error
        if isinstance(error, PermissionError) or getattr(error, "errno", None) in UNWRITABLE:
            raise UsageError(
                f"cannot store the pretrained weights in {file.parent}: set TORCH_HOME to a writable folder."
            ) from error
        reason = str(error).partition("\n")[0]
        raise UsageError(
            f"cannot download the pretrained weights ({reason}): put {file.name} into {file.parent}, or remove "
            "--pretrained."
        ) from error

    weights = update_names(weights, model)
    stem_name, stem = find_stem(model)
    fit_channels(weights, model)
    fitting = {
        key: weights[key]
        for key, value in model.state_dict().items()
        if key in weights and weights[key].shape == value.shape and not key.startswith(head_name + ".")
    }
    unlike = [
        key
        for key in model.state_dict().keys() - fitting
        if not key.startswith((head_name + ".", stem_name + ".")) and not is_counter(key)
    ]
    if unlike and all(key in weights for key in unlike):
        raise UsageError(
            f"the pretrained weights of {torchvision_name} need another image size (see {unlike[0]}): add --image_size "
            f"{published.transforms().crop_size[0]}."
        )
    if unlike:
        raise UsageError(f"{file} does not contain weights of {torchvision_name}: delete the file and try again.")
    load_state(model, fitting, strict=False)
    model.has_new_head = True
    if f"{stem_name}.weight" in fitting:  # else nothing that was loaded sees pixels: the data's own mean
        expected = published.transforms()
        model.pixels = tuple(expected.mean), tuple(expected.std)
        if torchvision_name in INCEPTIONS:
            model.pixels = (0.5, 0.5, 0.5), (0.5, 0.5, 0.5)
        if stem.in_channels != len(expected.mean):
            model.pixels = tuple((sum(values) / len(values),) * stem.in_channels for values in model.pixels)
    model.published = {"revision": None, "digest": digest_published(fitting, getattr(model, "pixels", None))}


def digest_published(tensors: Mapping[str, Tensor], settings: Any = None) -> str:
    """Return the digest of published tensors and settings. Names do not count: versions of a library differ in them."""
    distinct = {(tensor.data_ptr(), tensor.shape): tensor for tensor in tensors.values() if tensor.is_floating_point()}
    digests = {digest_tensors({"": tensor.detach()}) for tensor in distinct.values()}
    return digest_json({"tensors": sorted(digests), "settings": settings})
