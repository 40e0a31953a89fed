"""The cache of the features that frozen networks have computed: a file for each network and data set.

Its name follows from the network's layers and tensors and from the inputs. What these do not show, such as changed
code, is noticed by probes: the features of a few samples, which are computed whenever the file is read.

Legend: p probes, F features.
"""

from __future__ import annotations

import contextlib
import os
import re
import warnings
from collections.abc import Mapping

import torch
from torch import Tensor, nn

from decentralized.data.cache_space import LIMIT_VARIABLE, locate_features, make_room, read_limit
from decentralized.data.core.batches import Samples
from decentralized.storage.tensor_files import read_tensors, write_tensors
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.wording import format_bytes

OF_SPREAD, OF_SIZE = 1e-4, 1e-5  # rounding: shares of a feature's deviation over the probes, and of the size of all
HEADER = 1024  # bytes of a file beside its tensors, at most


def make_cache_key(
    body: nn.Module,
    parts: Mapping[str, Samples],
    device: torch.device,
    is_unpadded: bool = False,
    is_mixed: bool = False,
) -> str:
    """Return the key of the features that a network computes of these samples. Devices round differently, so each kind
    has its own, and so have texts without padding and features in bfloat16."""
    tensors = {f"network {name}": tensor for name, tensor in (*body.named_parameters(), *body.named_buffers())}
    for name, part in parts.items():
        tensors |= {f"{name} {key}": getattr(part, key) for key in ("inputs_n", "mean_C", "std_C")}
    layers = re.sub(r" at 0x[0-9a-fA-F]+", "", repr(body))  # addresses differ from process to process
    facts = [digest_tensors(tensors), layers, device.type]
    if is_unpadded:
        facts.append("unpadded, long texts alone")
    if is_mixed:
        facts.append("bfloat16")
    return digest_json(facts)


def read_features(key: str, probes_pF: Tensor) -> dict[str, Tensor] | None:
    """Return the cached features, NaN where a sample has none yet; None where there is no cache, or a damaged one, or
    where the network has changed, so that the probes have other features."""
    file = locate_features() / f"{key}.safetensors"
    if not file.is_file():
        return None
    try:
        found = read_tensors(file)
    except (OSError, ValueError):
        return None
    if "probes" not in found or not has_same_features(found["probes"], probes_pF):
        return None
    with contextlib.suppress(OSError):  # a cache may be read-only
        os.utime(file)  # it was used now
    return found


def has_same_features(then_pF: Tensor, now_pF: Tensor) -> bool:
    """Return whether the probes have the same features but for rounding. Runs standardize features, so a change counts
    by how much they vary."""
    if then_pF.shape != now_pF.shape:
        return False
    allowed_F = OF_SPREAD * now_pF.std(0) + OF_SIZE * now_pF.square().mean().sqrt()
    return bool(((then_pF - now_pF).abs() <= allowed_F).all())


def count_bytes(features: Mapping[str, Tensor]) -> int:
    """Return the size of the file of these features, at most."""
    return HEADER + sum(tensor.nbytes for tensor in features.values())


def write_features(key: str, features: Mapping[str, Tensor]) -> bool:
    """Keep features in the cache, and return whether they are. Warn where they exceed its limit, or where nothing can
    be written."""
    file = locate_features() / f"{key}.safetensors"
    size = count_bytes(features)
    limit = read_limit()
    reason = f"their {format_bytes(size)} exceed the limit of {format_bytes(limit)}: raise {LIMIT_VARIABLE}"
    if size <= limit:
        try:
            make_room(file, size)
            write_tensors(file, features)
            return True
        except OSError as error:
            reason = str(error)
    warnings.warn(f"features are not cached ({reason}); they are computed again next time", stacklevel=2)
    return False
