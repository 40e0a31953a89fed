"""``team --secure_aggregation``: every average of the owners' rows is one masked sum, so no row travels in the open.

This needs mixing matrices whose rows are all the same weights w. Forwards, all owners get the sum of w[k] times row k.
Backwards, for scores, owner k gets w[k] times the sum of all adjoints. After each round all owners have the same model,
so it need not be sent at the end either.

It hides whose update it was. The average itself can still reveal a person.

Legend: N owners, H owners here, X floats of a row, D floats of a model.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import torch
from scipy import sparse
from torch import Tensor

from decentralized.attribution.adjoint import multiply_transposed
from decentralized.communication.linear_round import Coefficient
from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.pools import Pool
from decentralized.utils.errors import UsageError
from decentralized.workers.worker_vision import Fleet


class MaskedPeerFleet(PeerFleet):
    """Hold the row of a real owner, which it only ever adds to masked sums."""

    def __init__(self, *arguments: Any, pool: Pool, **options: Any):
        super().__init__(*arguments, **options)
        self.pool = pool

    def mix_into(self, matrix: sparse.csr_array, source: Tensor, target: Tensor) -> None:
        """Put the weighted mean of all owners' ``source`` into ``target``."""
        target.copy_(average_rows(self.pool, matrix, source))
        receivers = len(self.post.others)
        self.sent_rows += receivers
        self.crossed_bytes += receivers * TENSORS.width * source.shape[1]

    def multiply_back(self, r: int, coefficient: Coefficient | None, adjoint: Tensor) -> Tensor:
        """Return this owner's row of the product of all adjoints with the transpose of a coefficient."""
        if isinstance(coefficient, sparse.csr_array):
            return average_back(self.pool, coefficient, adjoint)
        return super().multiply_back(r, coefficient, adjoint)

    def all_rows(self) -> Tensor:
        """Return the rows [N, D] of all owners after a round. They equal the own row."""
        return self.rows_RD.repeat(self.num_workers, 1)

    def consensus(self) -> Tensor:
        """Return the model [1, D] that all owners have after a round."""
        return copy_common_part(self)


class MaskedFleet(Fleet):
    """Hold the rows of all owners in a simulation, and round their averages as masked sums do."""

    def __init__(self, *arguments: Any, pool: Pool, **options: Any):
        super().__init__(*arguments, **options)
        self.pool = pool

    def mix_into(self, matrix: sparse.csr_array, source: Tensor, target: Tensor) -> None:
        """Put the weighted mean of ``source`` into every row of ``target``."""
        target.copy_(average_rows(self.pool, matrix, source))

    def multiply_back(self, coefficient: Coefficient | None, adjoint: Tensor) -> Tensor:
        """Return the product of the adjoints with the transpose of a coefficient."""
        if isinstance(coefficient, sparse.csr_array):
            return average_back(self.pool, coefficient, adjoint)
        return multiply_transposed(coefficient, adjoint)

    def consensus(self) -> Tensor:
        """Return the model [1, D] that all owners have after a round."""
        return copy_common_part(self)


def copy_common_part(fleet: Fleet) -> Tensor:
    """Return the first row [1, D] with zeros for the statistics that an owner keeps for itself."""
    return fleet.layout.complete_rows(fleet.layout.select_sent(fleet.rows_RD[:1]))


def average_rows(pool: Pool, matrix: sparse.csr_array, source_HX: Tensor) -> Tensor:
    """Return the weighted mean [1, X] of all owners' rows."""
    weights_N = read_mean_weights(matrix)
    parts = [weights_N[k] * row_X for k, row_X in zip(pool.here, to_numpy(source_HX), strict=True)]
    return torch.from_numpy(pool.add(parts, TENSORS))[None].to(source_HX)


def average_back(pool: Pool, matrix: sparse.csr_array, adjoint_HX: Tensor) -> Tensor:
    """Return the rows [H, X] of the transposed product for the owners here."""
    weights_H = read_mean_weights(matrix)[list(pool.here)]
    total_X = pool.add(list(to_numpy(adjoint_HX)), TENSORS)
    return torch.from_numpy(np.outer(weights_H, total_X)).to(adjoint_HX)


def read_mean_weights(matrix: sparse.csr_array) -> np.ndarray:
    """Return the weights [N] of a matrix that gives everybody the same mean of all. Raise UsageError of any other."""
    matrix_NN = matrix.toarray()
    weights_N = matrix_NN[0]
    if matrix_NN.shape[0] != len(weights_N) or (weights_N <= 0).any() or not np.allclose(matrix_NN, weights_N):
        raise UsageError("--secure_aggregation needs an algorithm that averages all owners in every round.")
    return weights_N


def to_numpy(rows_HX: Tensor) -> np.ndarray:
    """Return rows in float64 on the CPU."""
    return rows_HX.detach().cpu().double().numpy()
