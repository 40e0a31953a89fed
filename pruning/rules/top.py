"""``--selection top``: keep the samples with the highest scores, as the papers do."""

from __future__ import annotations

from torch import Tensor

from decentralized.pruning.rules.request import Request


def keep_top(request: Request) -> Tensor:
    """Return the ids of the samples to keep."""
    return request.keep_highest(request.scores_n)
