"""Language modelling: at each place of a text, which token comes next.

Legend: n workers of a chunk, B batch, T tokens of a sample, V vocabulary, R rows, m samples.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Sequence
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F
from torch import Tensor

from decentralized.data.tasks.task import NOTHING, Metric, Task, wide
from decentralized.utils.errors import UsageError


class Language(Task):
    """Predict the next token at each position, from logits [m, T, V] with cross-entropy.

    Targets are int32 [m, T], with -1 where no token follows. The loss of a sample is the mean over its tokens. The
    metric, bits per byte, is comparable across vocabularies. ``token_bytes`` [V] is the number of bytes that each token
    stands for. If that is not known, ``bytes_a_token`` is the average.
    """

    kind = "language"
    metrics = (Metric("bits_a_byte", higher_is_better=False), Metric("perplexity", higher_is_better=False))
    summed = True
    per_position = True

    def __init__(
        self, vocabulary: int, bytes_a_token: float, names: Sequence[str] = (), token_bytes: Sequence[float] = ()
    ):
        super().__init__(names)
        self.vocabulary, self.bytes_a_token = vocabulary, bytes_a_token
        self.bytes_V = torch.tensor(token_bytes, dtype=torch.float64) if len(token_bytes) else None

    @property
    def num_outputs(self) -> int:
        """Return the number of outputs at each position: one for each token of the vocabulary."""
        return self.vocabulary

    @property
    def what(self) -> str:
        """The number of tokens."""
        return f"of text, {self.vocabulary:,} tokens"

    def output_shape(self, input_shape: tuple[int, ...]) -> tuple[int, ...]:
        """Outputs at each place."""
        return *input_shape, self.vocabulary

    def record(self) -> dict[str, Any]:
        """Return the task as JSON values."""
        record = {**super().record(), "vocabulary": self.vocabulary, "bytes_a_token": self.bytes_a_token}
        if self.bytes_V is None:
            return record
        return record | {"token_bytes": [int(n) if n.is_integer() else n for n in self.bytes_V.tolist()]}

    def to(self, device: torch.device) -> Language:
        """With what it knows of tokens on the device."""
        if self.bytes_V is None or self.bytes_V.device == device:
            return self
        moved = copy.copy(self)
        moved.bytes_V = self.bytes_V.to(device)
        return moved

    def misfit(self, targets_m: Tensor) -> str | None:
        """Return why the targets are not tokens, with at least one in each sample, or None if they are."""
        if targets_m.dim() != 2 or targets_m.dtype != torch.int32:
            return "targets are not tokens (int32)"
        if targets_m.min() < NOTHING or targets_m.max() >= self.vocabulary:
            return f"tokens range from {targets_m.min()} to {targets_m.max()}, but the vocabulary has {self.vocabulary}"
        return None if bool((targets_m != NOTHING).any(1).all()) else "some samples have no token to predict"

    def losses(self, outputs_nBC: Tensor, targets_nB: Tensor) -> Tensor:
        """The mean over the tokens of each sample [n, B]."""
        nats_nB, tokens_nB = self._sums_of_each(outputs_nBC, targets_nB)
        return nats_nB / tokens_nB

    def _counted(self, outputs_nBTV: Tensor, targets_nBT: Tensor) -> list[Tensor]:
        """The same, and the bytes that these tokens stand for, where that is known."""
        parts = [*self._sums_of_each(outputs_nBTV, targets_nBT)]
        if self.bytes_V is not None:
            there_nBT = targets_nBT != NOTHING
            parts.append((self.bytes_V[targets_nBT.long().clamp(min=0)] * there_nBT).sum(-1))
        return parts

    def _sums_of_each(self, outputs_nBTV: Tensor, targets_nBT: Tensor) -> tuple[Tensor, Tensor]:
        """The cross-entropies of a sample's tokens, added, and how many they are [n, B]."""
        flat, targets = wide(outputs_nBTV).flatten(0, -2), targets_nBT.flatten().long()
        nats_nBT = F.cross_entropy(flat, targets, ignore_index=NOTHING, reduction="none").view_as(targets_nBT)
        return nats_nBT.sum(-1), (targets_nBT != NOTHING).sum(-1)

    def sums(self, outputs_nBC: Tensor, targets_nB: Tensor) -> Tensor:
        """Cross-entropies and tokens, and bytes where they are known [n, 2 or 3]."""
        parts = self._counted(outputs_nBC, targets_nB)
        return torch.stack([part.sum(1, dtype=torch.float64) for part in parts], 1)

    def of_sums(self, sums_RK: Tensor, count: int) -> dict[str, Tensor]:
        """Return the metrics. Every token has the same weight, whichever sample it is in."""
        nats_R = sums_RK[:, 0] / sums_RK[:, 1]
        bits_R = nats_R / math.log(2) / self.bytes_a_token
        if sums_RK.shape[1] > 2:
            bits_R = sums_RK[:, 0] / math.log(2) / sums_RK[:, 2].clamp(min=1)
        return {"bits_a_byte": bits_R, "perplexity": nats_R.exp()}

    def kept(self, outputs: Tensor, targets: Tensor) -> Tensor:
        """The sums of each sample [..., 2 or 3]: probabilities of all tokens would fill disks."""
        return torch.stack([part.double() for part in self._counted(outputs, targets)], -1)

    def score(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> float:
        """Bits a byte, of what :meth:`kept` gave."""
        nats, tokens, *size = predicted_m.sum(0)
        if size:
            return float(nats / math.log(2) / max(size[0], 1))
        return float(nats / tokens / math.log(2) / self.bytes_a_token)

    def strata(self, targets_m: Tensor) -> Tensor:
        """Put all samples into one stratum."""
        return torch.zeros(len(targets_m), dtype=torch.int64)

    def stratum_names(self, targets_m: Tensor) -> list[str]:
        """Return the name of the single stratum."""
        return ["text"]

    def predicted(self, outputs: Tensor) -> Tensor:
        """The likeliest next token at each place."""
        return outputs.argmax(-1)

    def probabilities(self, outputs: Tensor) -> Tensor:
        """Return the probabilities of the next token at each position."""
        return wide(outputs).softmax(-1)

    def by_output(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> dict[str, dict[str, float]]:
        """Return no metrics by output, because there are too many tokens."""
        return {}

    def residuals(self, outputs_mC: Tensor, targets_m: Tensor) -> Tensor:
        """Outputs at many places have no single one."""
        raise UsageError("method 'if' does not support language models: use cascade, dice or delete.")
