"""The reference for method ``if``: pyDVL on the frozen network, which computes the features again for every batch.

Legend: n training samples, v validation samples, B batch, F features, P parameters of the head.
"""

from __future__ import annotations

from collections.abc import Iterator

import torch
from torch import Tensor, nn

from decentralized.attribution.if_variants import DAMPING
from decentralized.networks import features, head

Data = tuple[Tensor, Tensor]  # images, labels


def batches(data: Data, batch_size: int) -> list[Data]:
    """Views of the data, ``batch_size`` samples each."""
    return list(zip(*(part.split(batch_size) for part in data), strict=True))


def features_of(model: nn.Module, data: Data, batch_size: int) -> Tensor:
    """The head's inputs [n, F], in evaluation mode."""
    model.eval()
    with torch.no_grad():
        return torch.cat([features(model, images) for images, _ in batches(data, batch_size)])


class FrozenNetwork:
    """The slow way: pyDVL's EKFAC on the whole network, all of it frozen but the head.

    In the default dtype, as pyDVL must. Float32 costs it digits: its scores for ResNet18 had a rank
    correlation with those in float64 of 0.9998 at the default regularization and of 0.985 at a thousandth of
    the mean eigenvalue.
    """

    def __init__(self, model: nn.Module, train: Data, val: Data, batch_size: int) -> None:
        from pydvl.influence.torch import EkfacInfluence

        model.eval().requires_grad_(False)
        head(model).requires_grad_(True)
        self.n, self.v = len(train[1]), len(val[1])
        self.train, self.val = batches(train, batch_size), batches(val, batch_size)
        self.ekfac = EkfacInfluence(model, update_diagonal=True).fit(self.train)
        ((_, (_, _, _, diagonal)),) = self.ekfac.ekfac_representation
        self.ekfac.hessian_regularization = DAMPING * diagonal.mean().item()

    def averaged(self) -> Tensor:
        """Scores [n] with validation averaged into one factor, which pyDVL offers the parts for."""
        factor_1P = sum(self.ekfac.influence_factors(*batch).sum(0, keepdim=True) for batch in self.val)
        factor_1P /= self.v
        rows = [self.ekfac.influences_from_factors(factor_1P, *batch) for batch in self.train]
        return torch.cat(rows, 1)[0] / self.n

    def columns(self) -> Iterator[Tensor]:
        """For each validation batch its influences [B, n]: pyDVL's sequential calculator."""
        from pydvl.influence import SequentialInfluenceCalculator

        for batch in self.val:
            blocks = SequentialInfluenceCalculator(self.ekfac).influences([batch], self.train)
            yield torch.cat([block for row in blocks.generator_factory() for block in row], 1)


def fit_head(model: nn.Module, data: Data, batch_size: int, weight_decay: float = 1e-3) -> None:
    """Train the head alone to the optimum of cross entropy and weight decay."""
    inputs_nF, layer = features_of(model, data, batch_size), head(model)
    optimizer = torch.optim.LBFGS(layer.parameters(), max_iter=50, line_search_fn="strong_wolfe")

    def loss() -> Tensor:
        optimizer.zero_grad()
        decay = sum(parameter.square().sum() for parameter in layer.parameters())
        value = nn.functional.cross_entropy(layer(inputs_nF), data[1]) + weight_decay / 2 * decay
        value.backward()
        return value

    optimizer.step(loss)
