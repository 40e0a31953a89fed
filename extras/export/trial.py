"""The trial of an export: it has to answer made-up inputs as the model does.

Legend: B batch, T tokens or steps, F features.
"""

from __future__ import annotations

import torch
from torch import Tensor, nn

from decentralized.extras.export.model_notes import describe_inputs, name_features, read_pixel_range
from decentralized.training.prediction.trained_model import TrainedModel
from decentralized.utils.errors import UsageError

TOLERANCE = 1e-3  # of the largest output; rounding makes about 1e-6


def make_inputs(trained: TrainedModel, count: int, shape: tuple[int, ...]) -> Tensor:
    """Make up raw inputs of this shape. Some lack values, or end early."""
    generator = torch.Generator().manual_seed(count)
    if "form" in trained.reading:  # any of them may be an id
        dtype = trained.reading["form"]["dtypes"][0]
        return torch.randint(2, (count, *shape), generator=generator).to(getattr(torch, dtype))
    if len(shape) == 3:
        low, high = read_pixel_range(trained)
        pixels = low + (high - low) * torch.rand(count, *shape, generator=generator)
        return pixels.to(torch.uint8) if (low, high) == (0, 255) else pixels
    if len(shape) == 1:
        embedded = [layer.num_embeddings for layer in trained.network.modules() if isinstance(layer, nn.Embedding)]
        filling = describe_inputs(trained).get("fill_token", min(embedded, default=2) - 1)
        tokens_BT = torch.randint(max(filling, 1), (count, *shape), generator=generator)
        tokens_BT[1::2, (shape[0] + 1) // 2 :] = filling
        return tokens_BT
    T, F = shape
    values_BTF = torch.randn(count, T, F, generator=generator)
    for place, mean, std in zip(trained.reading.get("places", range(F)), trained.mean_C, trained.std_C, strict=True):
        if place >= 0:
            values_BTF[..., place] = mean + std * values_BTF[..., place]
    if given := trained.reading.get("given"):  # the columns of a DataFrame of numbers, some of which may be unused
        features = name_features(trained.reading, F)
        values_BTF = values_BTF[..., [features.index(name) if name in features else 0 for name in given]]
    values_BTF[1::2, 0, 0] = torch.nan
    values_BTF[2::3, (T + 1) // 2 :] = torch.nan
    return values_BTF[:, 0] if T == 1 else values_BTF


def check_answers(found: Tensor, expected: Tensor, tolerance: float = TOLERANCE) -> None:
    """Raise UsageError where the outputs of an export differ from those of the model by more than rounding."""
    if found.shape != expected.shape:
        raise UsageError(f"the export gives outputs of shape {tuple(found.shape)}, the model {tuple(expected.shape)}")
    largest = float(expected.nan_to_num(0, 0, 0).abs().max())
    if not torch.allclose(found.to(expected.dtype), expected, rtol=0, atol=tolerance * largest, equal_nan=True):
        difference = float((found - expected).abs().max())
        raise UsageError(f"the export predicts differently, by {difference:.2g} in outputs of up to {largest:.2g}")
