"""Inputs that reach a network as a program gave them (``--no-scale``), whatever their shape and type.

Data sets hold them as sequences of floats. Their form, which is part of ``Arrays.reading``, leads back:

    shape       of a sample
    dtypes      the types in which the network may get them: the given one, then those that hold the same numbers;
                'float' is the precision of the network
    is_image    channels are moved to the front, for a network that is not the program's

Legend: n samples, T steps, F features.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.kinds import arrange_channels, check_whole_numbers
from decentralized.data.core.user_arrays import given


@dataclass(frozen=True)
class Unscaled:
    """Ask for inputs that are not scaled. ``takes_any_shape``: the network is a module of the program; others take
    only images in their form. ``dtype``: the precision of the run."""

    takes_any_shape: bool = False
    dtype: torch.dtype = torch.float32


def keep_form(arrays: Arrays, asked: Unscaled) -> Arrays | None:
    """Return the data with the inputs that a program gave, as sequences; None where there are none, or the network
    takes them in the usual form. Raise UsageError for whole numbers that floats do not hold."""
    if getattr(arrays, "given_inputs", None) is None:
        return None
    assert arrays.given_inputs is not None
    parts, is_image = list(arrays.given_inputs), not asked.takes_any_shape
    if is_image and not arrays.pictures:
        return None
    parts = [arrange_channels(part) for part in parts] if is_image else parts
    shape = list(parts[0].shape[1:])
    form = {"shape": shape, "dtypes": list_dtypes(parts), "is_image": is_image}
    for part in parts:
        check_whole_numbers(part, asked.dtype)
    inputs_nTF, test_inputs_mTF = (part.reshape(len(part), math.prod(shape[:-1]), -1).to(asked.dtype) for part in parts)
    reading = {key: arrays.reading[key] for key in ("columns", "labels") if key in arrays.reading} | {"form": form}
    checked = given(replace(arrays, inputs_n=inputs_nTF, test_inputs_m=test_inputs_mTF, reading=reading))
    return replace(checked, inputs_n=inputs_nTF, test_inputs_m=test_inputs_mTF)


def list_dtypes(parts: list[Tensor]) -> list[str]:
    """Return the types that hold these inputs, their own one first."""
    if any(part.is_floating_point() for part in parts):
        return ["float", "int64"] if all(bool((part == part.round()).all()) for part in parts) else ["float"]
    dtype = parts[0].dtype if parts[0].dtype == parts[-1].dtype else torch.int64
    return list(dict.fromkeys([str(dtype).removeprefix("torch."), "int64", "float"]))
