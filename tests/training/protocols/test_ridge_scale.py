"""The outputs of ridge are nearly as good probabilities as at their best temperature. With -s the losses are shown."""

import pytest
import torch
from torch.nn.functional import cross_entropy, one_hot

from decentralized.training.protocols.ridge import Sums, choose_scale, solve_ridge


@pytest.mark.parametrize(("shares", "noise", "wrong"), [
    ([1] * 10, 2.5, 0), ([1] * 10, 1, 0.3), ([9, 1], 3, 0), ([6, 1, 1, 1, 1], 4, 0), ([1] * 30, 1.5, 0),
])  # fmt: skip
def test_the_scale_is_near_the_best(shares, noise, wrong):
    torch.manual_seed(0)
    C = len(shares)
    labels_n = torch.multinomial(torch.tensor(shares).float(), 2000, replacement=True)
    inputs_nD = torch.randn(C, 20)[labels_n] + noise * torch.randn(2000, 20)
    features_nF = (inputs_nD @ torch.randn(20, 64)).relu().double()
    labels_n = torch.where(torch.rand(2000) < wrong, torch.randint(C, (2000,)), labels_n)
    solution = solve_ridge(Sums.of_samples(features_nF[:600], one_hot(labels_n[:600]).double(), torch.ones(600)), 1)
    outputs_mC = features_nF[600:] @ solution.weight_CF.T + solution.bias_C
    scales = [choose_scale(solution), *torch.logspace(0, 2, 30)]
    loss, *others = (cross_entropy(scale * outputs_mC, labels_n[600:]) for scale in scales)
    print(f"loss: {loss:.2f}, best: {min(others):.2f}")
    assert loss < 1.2 * min(others)
