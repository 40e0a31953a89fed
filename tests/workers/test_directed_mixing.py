"""A row of the mixing matrix belongs to the receiver. Only a directed graph shows that."""

import torch

from decentralized.communication.topology import build_topology
from tests.helpers import small_fleet


def test_the_fleet_mixes_by_the_matrix_and_not_by_its_transpose():
    fleet = small_fleet(lengths=(8,) * 6)
    matrix = build_topology("exponential", 6).mixing(0)
    W = torch.from_numpy(matrix.toarray()).to(fleet.rows_RD)
    X = torch.randn(fleet.rows_RD.shape, generator=torch.Generator().manual_seed(0)).to(W)
    fleet.rows_RD.copy_(X)
    fleet.mix(matrix)
    assert not torch.allclose(W, W.T)
    torch.testing.assert_close(fleet.rows_RD, W @ X)
