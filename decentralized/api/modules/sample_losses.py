"""Turn the outputs and targets of a batch into a loss for each sample, as PyTorch counts it.

A sample's loss is the mean over its counted targets, with their class weights. The outputs that count are those on
which this loss depends (``find_counted`` in attribution/kfac.py).

Legend: B batch, C classes, T tokens.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.nn import functional as F
from torch.overrides import TorchFunctionMode

from decentralized.attribution.kfac import find_counted
from decentralized.utils.errors import UsageError, in_short
from decentralized.utils.process.devices import is_out_of_memory
from decentralized.utils.process.progress import say_once

IGNORED = -100  # PyTorch's default ignore_index
FAILURES = (RuntimeError, TypeError, ValueError, IndexError, AttributeError)


class Positions(NamedTuple):
    """Say how outputs meet their labels where each token or pixel has a class."""

    class_axis: int
    predicts_next: bool  # an output is for the label after it, as in a causal language model
    ignored: int = IGNORED

    def align_labels(self, inputs: Any, labels_BT: Tensor) -> Tensor:
        """Return the label of each output. Padding gets none."""
        mask_BT = inputs.get("attention_mask") if isinstance(inputs, Mapping) else None
        if mask_BT is None or mask_BT.shape != labels_BT.shape or "decoder_input_ids" in inputs:
            mask_BT = torch.ones_like(labels_BT)
        if (labels_BT[mask_BT == 0] != self.ignored).any():
            say_once("the labels at which attention_mask is 0 count as padding")
        labels_BT = labels_BT.long().masked_fill(mask_BT == 0, self.ignored)
        if not self.predicts_next:
            return labels_BT
        if not mask_BT[:, 0].all() and "position_ids" not in inputs:
            say_once("padding on the left moves the tokens for models such as GPT-2: pad on the right")
        next_BT = F.pad(labels_BT[:, 1:], (0, 1), value=self.ignored).masked_fill(mask_BT == 0, self.ignored)
        are_own_B, are_next_B = (match_tokens(inputs, labels_BT, offset, self.ignored) for offset in (0, 1))
        return labels_BT.where((are_next_B & ~are_own_B)[:, None], next_BT)  # the program may have shifted them


def match_tokens(inputs: Any, labels_BT: Tensor, offset: int, ignored: int = IGNORED) -> Tensor:
    """Tell for each text [B] whether its labels are its tokens, so many places further on."""
    fields = inputs if isinstance(inputs, Mapping) else {"input_ids": inputs[0] if isinstance(inputs, list) else inputs}
    tokens_BT = fields.get("input_ids")
    if not isinstance(tokens_BT, Tensor) or tokens_BT.dim() != 2 or tokens_BT.shape != labels_BT.shape:
        return labels_BT.new_zeros(len(labels_BT), dtype=torch.bool)
    is_padding_BT = fields.get("attention_mask", torch.ones_like(tokens_BT))[:, offset:] == 0
    labels_BT = labels_BT[:, : labels_BT.shape[1] - offset]
    return ((labels_BT == tokens_BT[:, offset:]) | (labels_BT == ignored) | is_padding_BT).all(1)


class KeptWeights(TorchFunctionMode):
    """Let a mean cross-entropy divide by the number of its targets. PyTorch divides by the sum of their class weights,
    which cancels the weight of a single sample."""

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        is_mean = func in (F.cross_entropy, F.nll_loss) and kwargs["reduction"] == "mean"
        if not is_mean or args[1].is_floating_point() or False in (kwargs["size_average"], kwargs["reduce"]):
            return func(*args, **kwargs)
        count = (args[1] != kwargs["ignore_index"]).sum()
        return func(*args, **kwargs | {"reduction": "sum"}) / count.clamp(min=1)


class SampleLosses:
    """Call a loss on one sample at a time, so that it may reduce a batch."""

    def __init__(self, loss: Callable[[Tensor, Tensor], Tensor], positions: Positions | None = None):
        self.loss = loss
        self.positions = positions
        self.needs_comparison = positions is None  # a loss with positions is one of PyTorch's

    def __call__(self, outputs: Tensor, targets: Tensor) -> Tensor:
        """Return the losses [B]."""
        try:
            losses_B = self.compute_each(outputs, targets)
        except FAILURES as error:
            if is_out_of_memory(error):
                raise
            raise UsageError(f"the loss fails on the outputs and targets: {in_short(error)}") from error
        if self.needs_comparison and len(outputs) > 1 and not self.is_separable(outputs.detach(), targets, losses_B):
            self.needs_comparison = False
            warnings.warn(
                "the loss of a batch is neither the mean nor the sum of its samples' losses, so weights may be lost: "
                'return a loss for each sample, as with reduction="none"',
                stacklevel=2,
            )
        return losses_B

    def compute_each(self, outputs: Tensor, targets: Tensor) -> Tensor:
        """Return the losses [B], without any check."""
        losses = []
        for output, target in zip(outputs.split(1), targets.split(1), strict=True):
            terms = self.call_loss(output, target)
            if 1 < terms.numel() <= target.numel() and not (target.is_floating_point() and target.min() >= 0):
                # A term that is zero for other outputs too belongs to an ignored target.
                is_counted = terms.ne(0) | self.call_loss(torch.full_like(output, 0.5), target).ne(0)
                terms = terms.sum() / is_counted.sum().clamp(min=1)
            losses.append(terms.mean())
        return torch.stack(losses)

    def call_loss(self, outputs: Tensor, targets: Tensor) -> Tensor:
        """Return what the loss makes of a batch."""
        if self.positions:
            outputs = outputs.movedim(self.positions.class_axis, -1).flatten(0, -2)
            targets = targets.flatten()
        elif outputs.numel() == targets.numel():
            outputs = outputs.reshape(targets.shape)
        with KeptWeights():
            return self.loss(outputs, targets.clone())  # which it may overwrite

    def is_separable(self, outputs: Tensor, targets: Tensor, losses_B: Tensor) -> bool:
        """Tell whether the loss of a batch is the sum or the mean over its samples, or the mean over their tokens."""
        try:
            total = self.call_loss(outputs, targets)
        except FAILURES:  # it is written for one sample
            return True

        def is_total(value: Tensor) -> bool:
            return torch.allclose(total.sum(), value, rtol=1e-3, atol=1e-6, equal_nan=True)

        if total.numel() > 1 or is_total(losses_B.mean()) or is_total(losses_B.sum()):
            return True
        counts_B = find_counted(self.compute_each, outputs, targets).flatten(1).sum(1)
        return is_total((counts_B * losses_B).sum() / counts_B.sum())
