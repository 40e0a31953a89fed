"""Read the last linear layer of a run's model and its inputs, and put another layer in its place.

Legend: k samples, D floats a row, C classes, F features, A = F + 1 with a bias.
"""

from __future__ import annotations

import torch
from torch import Tensor

from decentralized.data.core.batches import Samples
from decentralized.extras.personal.owner_fit import (
    NoPersonalModel,
    check_last_layer,
    load_network,
    read_last_layer,
    widen_layer,
)
from decentralized.networks import find_head
from decentralized.training.core.final_pass import load_pass
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError
from decentralized.utils.influence import join_parameters

NO_LAST_LAYER = "the network does not end in a linear layer that it trains"


class NoLastLayer(UsageError):
    """Say why the last layer of a model cannot be refitted."""


def read_layer(job: Job, models_RD: Tensor) -> Tensor:
    """Return the last layer [C, A] of a model, on the CPU. Beside a single logit, the other one is zero."""
    if len(models_RD) > 1:
        raise NoLastLayer("the workers do not average their models")
    try:
        layer_CA = join_parameters(find_head(load_network(job, models_RD))[1]).cpu()
    except UsageError as error:
        raise NoLastLayer(NO_LAST_LAYER) from error
    return torch.nn.functional.pad(layer_CA, (0, 0, 1, 0)) if len(layer_CA) == 1 else layer_CA


@torch.no_grad()
def read_features(job: Job, model_1D: Tensor, samples: Samples, ids_k: Tensor) -> Tensor:
    """Return the inputs [k, F] of the last layer, on the CPU."""
    features_kF, outputs_kC = load_pass(job, model_1D[0], samples, ids_k)
    try:
        layer = widen_layer(read_last_layer(load_network(job, model_1D)), samples.task.num_outputs)
        if features_kF is None or features_kF.numel() != len(ids_k) * layer.weight_CH.shape[1]:
            raise NoLastLayer(NO_LAST_LAYER)
        features_kF = features_kF.reshape(len(ids_k), -1).cpu()
        check_last_layer(layer.apply(features_kF), outputs_kC.cpu().double(), samples.task.one_class)
    except NoPersonalModel as error:
        raise NoLastLayer(NO_LAST_LAYER) from error
    return features_kF


@torch.no_grad()
def replace_layer(job: Job, model_1D: Tensor, layer_CA: Tensor) -> Tensor:
    """Return a copy [1, D] of a model with this last layer."""
    changed_1D = model_1D.clone()
    head = find_head(load_network(job, changed_1D))[1]  # whose parameters are views of the row
    if head.out_features == 1:
        layer_CA = layer_CA.diff(dim=0)
    head.weight.copy_(layer_CA[:, : head.in_features])
    if head.bias is not None:
        head.bias.copy_(layer_CA[:, -1])
    stored_CA = read_layer(job, changed_1D)[-len(layer_CA) :]
    if not torch.allclose(stored_CA, layer_CA.double(), rtol=1e-2, atol=1e-4):  # it is frozen, or computed
        raise NoLastLayer(NO_LAST_LAYER)
    return changed_1D
