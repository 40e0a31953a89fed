"""Arrays as programs have them, brought to the forms in which data sets hold samples.

Legend: n samples, C channels or outputs, H height, W width, T steps, F features.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.pixel_scales import match_tensor_scales
from decentralized.utils.errors import UsageError

FORMS = (
    "pass images [n, C, H, W] as uint8 or as numbers from 0 to 1 (use ToTensor() without Normalize(): a run normalizes "
    "them), sequences [n, T, F], or a table [n, F]"
)
TOKENS = "pass the tokens of each text as whole numbers [n, T]"
CHANNELS = (1, 3)


def given(arrays: Arrays) -> Arrays:
    """The same data with tensors of the types that :class:`data.core.arrays.Arrays` names. Raises UsageError where that
    cannot be."""
    if not isinstance(arrays, Arrays):
        what = "nothing" if arrays is None else f"a {type(arrays).__name__}"
        raise UsageError(
            f"the reader of the data set returned {what}: return "
            'data.arrays.Arrays(inputs, targets, test inputs, test targets, task) '
            '(docs/manual/api.md, "Your own data").'
        )
    inputs = [arrays.inputs_n, arrays.test_inputs_m]
    notes: tuple[str, ...] = ()
    if arrays.vocabulary:
        inputs_n, test_inputs_m = (_tensor(part, "texts", TOKENS).to(torch.int32) for part in inputs)
    else:
        (inputs_n, test_inputs_m), notes = samples_of(inputs)
    targets = [_labels(part, arrays.task.kind) for part in (arrays.targets_n, arrays.test_targets_m)]
    if arrays.task.kind == "regression" and targets[0].dim() == 2:  # nothing to beat is named: the mean is
        mean_C = targets[0].nanmean(0)
        targets = [torch.stack([values, mean_C.expand_as(values)], 1) for values in targets]
    return replace(
        arrays, inputs_n=inputs_n, test_inputs_m=test_inputs_m, targets_n=targets[0], test_targets_m=targets[1],
        notes=(*arrays.notes, *notes), test_sources=tuple(map(str, arrays.test_sources)),
        test_owners=tuple(map(str, arrays.test_owners)),
    )  # fmt: skip


def samples_of(parts: Sequence[Any]) -> tuple[list[Tensor], tuple[str, ...]]:
    """Inputs of one kind as images (uint8 [n, C, H, W]) or sequences (float32 [n, T, F]), and a note on what they
    lose."""
    tensors = [_tensor(part, "inputs", FORMS) for part in parts]
    dims = {part.dim() for part in tensors}
    if not dims <= {2, 3, 4} or len(dims) > 1:
        raise UsageError(f"inputs differ in shape ({', '.join(str(tuple(part.shape)) for part in tensors)}): {FORMS}.")
    tensors = match_tensor_scales(tensors)
    if dims == {2}:
        tensors = [part[:, None] for part in tensors]
    if dims == {3} and all(part.dtype == torch.uint8 for part in tensors):  # grey images
        tensors = [part[:, None] for part in tensors]
    if tensors[0].dim() == 4:
        return _images(tensors)
    tensors = [part.float() for part in tensors]
    if any(part.isinf().any() for part in tensors):
        raise UsageError("some inputs are infinite: use finite numbers, and NaN for missing values.")
    return tensors, ()


def _images(parts: list[Tensor]) -> tuple[list[Tensor], tuple[str, ...]]:
    if all(part.shape[-1] in CHANNELS and part.shape[1] not in CHANNELS for part in parts):  # as PIL and NumPy have it
        parts = [part.movedim(-1, 1).contiguous() for part in parts]
    if all(part.dtype == torch.uint8 for part in parts):
        return parts, ()
    ends = [float(end) for part in parts if part.numel() for end in part.aminmax()]
    if not all(0 <= end <= 255 for end in ends):  # NaN, too
        raise UsageError(f"pixel values range from {min(ends):.4g} to {max(ends):.4g}: {FORMS}.")
    fractions = [part for part in parts if part.is_floating_point() and part.numel()]
    scale = 255 if all(float(part.max()) <= 1 for part in fractions) else 1
    scaled = [part * scale if part.is_floating_point() else part for part in parts]
    whole = [part.round().to(torch.uint8) if part.is_floating_point() else part.to(torch.uint8) for part in scaled]
    if all(float((a - b).abs().max()) < 0.01 for a, b in zip(scaled, whole, strict=True) if len(a)):  # bytes before
        return whole, ()
    return whole, ("images are stored with 256 levels per channel: finer differences are lost",)


def _labels(values: Any, kind: str) -> Tensor:
    """Targets of a task in its type. What does not fit stays as it is: the task says what is wrong."""
    targets = _tensor(values, "labels", "pass one number per sample, with classes numbered from 0")
    if kind == "regression":
        return targets.float()[:, None] if targets.dim() == 1 else targets.float()
    wanted = {"classification": torch.int64, "language": torch.int32}.get(kind, torch.uint8)
    if kind == "classification" and targets.dim() == 2 and targets.shape[1] == 1:
        targets = targets[:, 0]
    whole = targets.to(wanted)
    return whole if bool((whole == targets).all()) else targets


def _tensor(values: Any, what: str, forms: str) -> Tensor:
    if isinstance(values, Tensor):
        return values.detach().cpu()
    try:
        return torch.from_numpy(np.ascontiguousarray(values))
    except (TypeError, ValueError) as error:
        raise UsageError(f"{what} are not an array of numbers ({error}): {forms}.") from error
