"""Subsets of the training samples as format 1 drew them."""

from __future__ import annotations

import torch
from torch import Tensor

from decentralized.data.core.holdout import split_validation


def first_subset(labels_n: Tensor, count: int, seed: int) -> Tensor:
    """Draw a subset as format 1 did: each class rounds by itself, so that there may be more or fewer."""
    if count >= len(labels_n):
        return torch.arange(len(labels_n))
    return split_validation(labels_n, count / len(labels_n), seed)[1]
