"""What a personal model adds to the common one, and how it answers.

Legend: B samples, C outputs, H inputs of the last layer.
"""

from __future__ import annotations

from dataclasses import dataclass

from torch import Tensor, nn

from decentralized.extras.personal.adapted_layer import Layer
from decentralized.extras.personal.simple_model import SimpleModel
from decentralized.networks import find_head


@dataclass(frozen=True)
class PersonalModel:
    """Hold the parts of a personal model.

    layer: takes the place of the common model's last layer
    simple: the owner's simple model; None unless the data are a table
    simple_share: the weight of the simple model in the mean of both answers
    """

    layer: Layer
    simple: SimpleModel | None = None
    simple_share: float = 0.0


class BlendedNetwork(nn.Module):
    """Answer with the weighted mean of a network and a simple model."""

    def __init__(self, simple: SimpleModel, simple_share: float, network: nn.Module):
        super().__init__()
        self.network = network
        self.simple = simple
        self.simple_share = simple_share

    def forward(self, inputs: Tensor) -> Tensor:
        """Return the outputs [B, C]."""
        return blend_outputs(self.network(inputs), self.simple(inputs), self.simple_share, self.simple.total > 0)


def blend_outputs(adapted_BC: Tensor, simple_BC: Tensor, simple_share: float, has_classes: bool) -> Tensor:
    """Return the weighted mean of two outputs. Of classes the probabilities are averaged, and not the logits."""
    if not simple_share:
        return adapted_BC
    if not has_classes:
        return (1 - simple_share) * adapted_BC + simple_share * simple_BC
    # The simple model gives no class the probability 0, so the logarithm is finite.
    return ((1 - simple_share) * adapted_BC.softmax(1) + simple_share * simple_BC.exp()).log()


def personalize_network(network: nn.Module, personal: PersonalModel) -> nn.Module:
    """Give the common network the adapted last layer, in place, and return the network of the personal model."""
    head = find_head(network)[1]
    dtype = head.weight.dtype
    head.weight = nn.Parameter(personal.layer.weight_CH.to(dtype), head.weight.requires_grad)
    head.bias = nn.Parameter(personal.layer.bias_C.to(dtype), head.weight.requires_grad)
    if personal.simple is None or not personal.simple_share:
        return network
    return BlendedNetwork(personal.simple, personal.simple_share, network).eval()
