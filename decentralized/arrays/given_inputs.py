"""Make tensors of the inputs: numbers as they are, sequences of one length, and images as bytes.

Legend: n samples, T steps, F features.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.arrays.given_parts import (
    COPIES,
    UnfitInputs,
    convert_array,
    describe_object,
    get_shape,
    list_objects,
    measure_shapes,
)
from decentralized.data.core.file_search import listed
from decentralized.data.core.kinds import arrange_channels, quantize_pixels
from decentralized.data.readers.image_files import Reading
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import memory

NUMBERS = "pass numbers, a DataFrame, a list of texts, or a list of images"


def pad_sequences(parts: Sequence[Any]) -> tuple[list[Tensor], tuple[str, ...]]:
    """Return inputs as tensors, and a note where sequences [T, F] of different lengths are filled up with NaN."""
    lists = [list_objects(part) or [] for part in parts]
    shapes = measure_shapes([one for items in lists for one in items]) if all(lists) else set()
    widths = {shape[1] if shape and len(shape) == 2 else None for shape in shapes}
    if len(shapes) < 2 or len(widths) > 1 or None in widths:
        return [convert_inputs(part) for part in parts], ()
    T = max(shape[0] for shape in shapes if shape)
    return [fill_steps(items, T) for items in lists], (f"sequences are filled up to the longest, of {T:,} steps",)


def fill_steps(sequences: Sequence[Any], T: int) -> Tensor:
    """Return sequences [n, T, F] with NaN after the end of each."""
    if 4 * len(sequences) * T * sequences[0].shape[1] > memory() / COPIES:
        raise UsageError(f"{len(sequences):,} sequences of up to {T:,} steps do not fit into memory: cut the longest.")
    filled_nTF = torch.full((len(sequences), T, sequences[0].shape[1]), torch.nan)
    for filled_TF, one in zip(filled_nTF, sequences, strict=True):
        filled_TF[: len(one)] = convert_inputs(one)
    return filled_nTF


def take_columns(values: Any, reading: Mapping[str, Any]) -> Any:
    """Return a table with the columns that ``reading`` names, in their order, and anything else as it is."""
    names = reading.get("columns")
    if names is None or not isinstance(values, pd.DataFrame):
        return values
    places = {str(name): place for place, name in enumerate(values.columns)}
    if missing := [name for name in names if name not in places]:
        raise UsageError(f"X lacks columns that the training samples have: {', '.join(missing[:5])}.")
    return values.iloc[:, [places[name] for name in names]]


def convert_inputs(values: Any, name: str = "X") -> Tensor:
    """Return inputs, an array or table of numbers, as a tensor."""
    if isinstance(values, Tensor):
        if values.is_complex():
            raise UsageError(f"{name} must be real, not complex: torch.view_as_real makes two numbers of each.")
        return _widen_unsigned(values.detach().cpu())
    if isinstance(values, pd.DataFrame):
        words = [str(column) for column, kind in values.dtypes.items() if kind.kind not in "biuf"]
        if words:
            raise UsageError(
                f"X has columns that are not numeric ({', '.join(words[:5])}): remove them, or encode them, for "
                "example with pandas.get_dummies."
            )
        values = values.to_numpy(dtype=np.float64, na_value=np.nan)
    items = list_objects(values)
    try:
        array = np.asarray(values if items is None or getattr(values, "ndim", 1) > 1 else _detach(items))
    except (ValueError, TypeError, RuntimeError) as error:
        shapes = [str(get_shape(one)) for one in (items or ())[:1000] if get_shape(one) is not None]
        found = f" ({listed(list(dict.fromkeys(shapes)), 3)})" if shapes else ""
        raise UsageError(
            f"the samples of {name} differ in shape{found}: fill them up to one length; images need to be arrays or of "
            "PIL, and waveforms dataset_name='audiofolder' with their sample_rate."
        ) from error
    if array.dtype == object and all(isinstance(one, int | float | np.number | None) for one in array.flat):
        array = array.astype(np.float64)
    if array.dtype.kind not in "biuf" or array.ndim == 0:
        if name != "X":
            raise UnfitInputs(describe_object(values))
        raise UsageError(f"X is {describe_object(values)}, which is not numeric: {NUMBERS}.")
    array = array.astype(np.float64) if array.dtype.kind == "f" else array
    array = np.require(array, array.dtype.newbyteorder("="), ["C", "W"])  # PyTorch warns of arrays that are read-only
    return _widen_unsigned(torch.from_numpy(array))


def _widen_unsigned(values: Tensor) -> Tensor:
    """Return unsigned integers of more than 8 bits as signed ones, since PyTorch can hardly compute with them."""
    wider = {torch.uint16: torch.int32, torch.uint32: torch.int64, torch.uint64: torch.int64}
    return values.to(wider.get(values.dtype, values.dtype))


def _detach(items: list[Any]) -> list[Any]:
    return [convert_array(one) for one in items] if items and isinstance(items[0], Tensor) else items


def scale_images(parts: Sequence[Tensor]) -> tuple[list[Tensor], dict[str, Any]]:
    """Return images as bytes, and which range of pixels these cover: runs keep images with 256 levels."""
    if parts[0].dim() != 4 and parts[0].dtype != torch.uint8 or parts[0].dim() < 3:
        return list(parts), {}
    parts = [arrange_channels(part) for part in parts]
    low, high = (float(end) for end in parts[0].aminmax())
    if not np.isfinite([low, high]).all():
        raise UsageError("some pixel values are not finite.")
    if low >= 0 and high <= 1 and parts[0].is_floating_point():
        low, high = 0.0, 1.0
    elif low >= 0 and high <= 255 and bool((parts[0] == parts[0].round()).all()):
        low, high = 0.0, 255.0
    reading = Reading(fit="stretch", ground=255).record() | {"range": [low, high]}
    for part in parts[1:]:
        _check_range(part, low, high)
    return [part if part.dtype == torch.uint8 else quantize_pixels(part, low, high) for part in parts], reading


def _check_range(images: Tensor, low: float, high: float) -> None:
    """Refuse test images that would lose their content in the range of the training images."""
    if images.dtype == torch.uint8 or not images.numel():
        return
    own_low, own_high = (float(end) for end in images.aminmax())
    margin = (own_high - own_low) / 10
    is_outside = (images < low - margin) | (images > high + margin)
    if 0 < own_high - own_low <= (high - low) / 255 or is_outside.count_nonzero() > images.numel() / 4:
        raise UsageError(
            f"the training images range from {low:.4g} to {high:.4g}, but the test images from {own_low:.4g} to "
            f"{own_high:.4g}: give all images one scale."
        )
