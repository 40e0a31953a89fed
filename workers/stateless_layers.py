"""Networks whose derivatives can be taken: BatchNorm without hidden state, GroupNorm and recurrent cells of plain
operators, convolutions that know what has tangents."""

from __future__ import annotations

from functools import partial

import torch
from torch import Tensor, nn
from torch.autograd import forward_ad
from torch.nn.utils import parametrizations

from decentralized.networks.frozen_parts import is_fixed
from decentralized.networks.winograd import use_winograd
from decentralized.workers.engines.batch_statistics import Call, MeasuringNorm, mix_in
from decentralized.workers.engines.row_layout import shell


class OpenBatchNorm(MeasuringNorm):
    """BatchNorm whose running statistics are inputs and outputs instead of hidden state.

    Training: normalizes as usual, updates nothing, and reports the batch's statistics. Evaluation: normalizes by the
    running statistics, differentiably (PyTorch's own kernel treats them as constants).
    """

    def normalize(
        self, x: Tensor, mean: Tensor, variance: Tensor, weight: Tensor | None, bias: Tensor | None, training: bool,
        momentum: float, eps: float,
    ) -> Tensor:  # fmt: skip
        """Return what ``batch_norm`` would."""
        shape = (1, -1) + (1,) * (x.dim() - 2)
        if training:  # from plain operations: the forward-mode rule of F.batch_norm takes its statistics for constants
            dims = [d for d in range(x.dim()) if d != 1]
            wide = x if x.dtype == torch.float64 else x.float()
            variance, mean = torch.var_mean(wide, dims, correction=0)
            count = x.numel() // x.shape[1]
            self.report(Call(mean, variance * (count / (count - 1))))
        scale = (variance + eps).rsqrt()
        if weight is not None:
            scale = scale * weight
        shift = -mean * scale if bias is None else bias - mean * scale
        is_plain_pass = not (training or torch.is_grad_enabled() or torch._C._are_functorch_transforms_active())
        if is_plain_pass and x.dtype == torch.bfloat16:
            return scale_channels(x, scale, shift)
        return (x * scale.view(shape) + shift.view(shape)).to(x.dtype)


def scale_channels(x: Tensor, scale: Tensor, shift: Tensor) -> Tensor:
    """Return x * scale + shift by BatchNorm's kernel. Plain operators would write all of bfloat16 as float32, twice.

    The tangent is written out, because PyTorch's rule for that kernel does the same."""
    (x, x_tangent), (scale, scale_tangent), (shift, shift_tangent) = map(forward_ad.unpack_dual, (x, scale, shift))
    zeros, ones = torch.zeros_like(scale), torch.ones_like(scale)
    apply = partial(nn.functional.batch_norm, x, zeros, ones, eps=torch.finfo(scale.dtype).tiny)
    if x_tangent is None and scale_tangent is None and shift_tangent is None:
        return apply(scale, shift)
    tangent = apply(*(zeros if one is None else one for one in (scale_tangent, shift_tangent)))
    if x_tangent is not None:
        tangent.addcmul_(x_tangent, scale.to(x.dtype).view(-1, *[1] * (x.dim() - 2)))
    return forward_ad.make_dual(apply(scale, shift), tangent)


class OpenConv2d(nn.Conv2d):
    """A convolution that knows when its input has no tangent, as images have none: PyTorch's rule would
    convolve zeros, and lose the memory layout over it."""

    def forward(self, x: Tensor) -> Tensor:
        weight, weight_tangent = forward_ad.unpack_dual(self.weight)
        if weight_tangent is None or forward_ad.unpack_dual(x).tangent is not None:
            return super().forward(x)
        bias, bias_tangent = (None, None) if self.bias is None else forward_ad.unpack_dual(self.bias)
        tangent = self._conv_forward(x, weight_tangent, bias_tangent)
        return forward_ad.make_dual(self._conv_forward(x, weight, bias), tangent)


class OpenGroupNorm(nn.GroupNorm):
    """GroupNorm of plain operators: PyTorch's forward-mode rule views its input as if it were NCHW, and raises in
    channels_last."""

    def forward(self, x: Tensor) -> Tensor:
        wide = x if x.dtype == torch.float64 else x.float()
        grouped = wide.reshape(len(x), self.num_groups, -1)
        variance, mean = torch.var_mean(grouped, 2, correction=0, keepdim=True)
        normalized = ((grouped - mean) * (variance + self.eps).rsqrt()).view(x.shape)
        if self.affine:
            shape = (1, -1) + (1,) * (x.dim() - 2)
            normalized = normalized * self.weight.view(shape) + self.bias.view(shape)
        return normalized.to(x.dtype)


class OpenHardsigmoid(nn.Module):
    """Hardsigmoid, of which PyTorch has no second derivative."""

    def forward(self, x: Tensor) -> Tensor:
        return (x / 6 + 0.5).clamp(0, 1)


class OpenEmbeddingBag(nn.EmbeddingBag):
    """Pool embeddings by plain operators: PyTorch's own kernel has no second derivative."""

    def forward(self, input: Tensor, offsets: Tensor | None = None, per_sample_weights: Tensor | None = None) -> Tensor:
        """Return a vector for each row of ids, or for each bag that begins at one of the offsets."""
        ids = input.flatten()
        if input.dim() == 2:
            offsets = torch.arange(len(input), device=ids.device) * input.shape[1]
        assert offsets is not None
        bags = len(offsets) - (self.include_last_offset and input.dim() == 1)
        bag = (torch.searchsorted(offsets, torch.arange(len(ids), device=ids.device), right=True) - 1)[:, None]
        vectors = nn.functional.embedding(ids, self.weight, self.padding_idx, None, 2.0, self.scale_grad_by_freq)
        if per_sample_weights is not None:
            vectors = vectors * per_sample_weights.reshape(-1, 1)
        is_there = (ids != (-1 if self.padding_idx is None else self.padding_idx))[:, None]
        counts = bag.new_zeros(bags, 1).scatter_add(0, bag, is_there.long())
        zeros, places = vectors.new_zeros(bags, self.embedding_dim), bag.expand_as(vectors)
        if self.mode == "max":
            largest = zeros.scatter_reduce(0, places, vectors.where(is_there, -torch.inf), "amax", include_self=False)
            return largest.where(counts > 0, 0.0)
        sums = zeros.scatter_add(0, places, vectors * is_there)
        return sums if self.mode == "sum" else sums / counts.clamp(min=1)


class OpenWeightNorm(nn.Module):
    """The parametrization ``weight_norm`` of plain operators: the second derivative of PyTorch's own takes the norm of
    the direction for a constant, and has no forward mode."""

    dim: int

    def forward(self, weight_g: Tensor, weight_v: Tensor) -> Tensor:
        return weight_v * (weight_g / torch.norm_except_dim(weight_v, 2, self.dim))


def opened(model: nn.Module, train: bool, vmapped: bool = False, winograd: bool = False) -> nn.Module:
    """A :func:`shell` of the network with the Open modules in place of PyTorch's (same names)."""
    model = use_winograd(shell(model, train)) if winograd else shell(model, train)
    for name, module in list(model.named_modules()):
        if hasattr(module, "fused"):
            module.fused = False
        if type(module) is nn.Conv2d and not vmapped:  # vmap cannot look at tangents
            module.__class__ = OpenConv2d
        if type(module) is nn.Hardsigmoid:
            module.__class__ = OpenHardsigmoid
        if type(module) is parametrizations._WeightNorm:
            module.__class__ = OpenWeightNorm
        if type(module) is nn.EmbeddingBag:
            module.__class__ = OpenEmbeddingBag
        if type(module) is nn.GroupNorm:
            module.__class__ = OpenGroupNorm
        if is_fixed(module):  # its statistics are constants, as PyTorch's kernel assumes
            continue
        if isinstance(module, nn.modules.batchnorm._BatchNorm) and module.running_mean is not None:
            mix_in(module, OpenBatchNorm, name)
    return model
