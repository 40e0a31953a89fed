"""The simple model of an owner's table, linear or a forest, as a module of plain tensors.

So it is stored without pickle, applied without scikit-learn, and exported to ONNX with the network. It takes rows as
the network does, and gives outputs as the network does: logits, or standardized regression targets.

Legend: B rows, F features, C outputs, S classes that the owner has (or C regression targets), T trees, M nodes.
"""

from __future__ import annotations

from collections.abc import Mapping

import torch
from torch import Tensor, nn

PSEUDO_COUNT = 0.5  # rows that are added to each class, so that none is impossible


class LinearModel(nn.Module):
    """Predict by a linear or a logistic regression."""

    weight_SF: Tensor
    bias_S: Tensor

    def __init__(self, weight_SF: Tensor, bias_S: Tensor):
        super().__init__()
        self.register_buffer("weight_SF", weight_SF)
        self.register_buffer("bias_S", bias_S)

    def forward(self, rows_BF: Tensor) -> Tensor:
        """Return logits or regression targets [B, S]."""
        return rows_BF @ self.weight_SF.T + self.bias_S


class Forest(nn.Module):
    """Predict the mean of several trees, whose nodes are numbered through.

    A row goes to the first child of a node if its feature is at most the threshold. A leaf is its own child, so all
    rows can make ``depth`` steps.
    """

    root_T: Tensor
    feature_M: Tensor
    threshold_M: Tensor
    left_M: Tensor
    right_M: Tensor
    value_MS: Tensor

    def __init__(self, depth: Tensor, **nodes: Tensor):
        super().__init__()
        self.register_buffer("depth", depth)
        for name in ("root_T", "feature_M", "threshold_M", "left_M", "right_M", "value_MS"):
            self.register_buffer(name, nodes[name])
        self.steps = int(depth)

    def forward(self, rows_BF: Tensor) -> Tensor:
        """Return probabilities or regression targets [B, S]."""
        node_BT = self.root_T.expand(rows_BF.shape[0], -1)
        for _ in range(self.steps):
            is_left_BT = rows_BF.gather(1, self.feature_M[node_BT]) <= self.threshold_M[node_BT]
            node_BT = torch.where(is_left_BT, self.left_M[node_BT], self.right_M[node_BT])
        return self.value_MS[node_BT].mean(1)


class SimpleModel(nn.Module):
    """Turn the predictions of a linear model or a forest into outputs like those of the network.

    ``count_C``: the number of the owner's samples in each class; empty in a regression.
    """

    count_C: Tensor

    def __init__(self, estimator: LinearModel | Forest, count_C: Tensor):
        super().__init__()
        self.estimator = estimator
        self.register_buffer("count_C", count_C)
        self.total = int(count_C.sum())
        # The column of each class among those of the owner, counted from 1; 0 for a class that it lacks.
        self.register_buffer("column_C", torch.where(count_C > 0, (count_C > 0).cumsum(0), 0), persistent=False)

    @property
    def name(self) -> str:
        """Return what kind of model it is, in words."""
        if isinstance(self.estimator, Forest):
            return "random forest"
        return "logistic regression" if self.total else "linear regression"

    def forward(self, inputs: Tensor) -> Tensor:
        """Return the outputs [B, C] for inputs as the network takes them; of classes the log-probabilities."""
        predicted_BS = self.estimator(flatten_rows(inputs))
        if not self.total:
            return predicted_BS
        p_BS = predicted_BS.softmax(1) if isinstance(self.estimator, LinearModel) else predicted_BS
        p_BC = nn.functional.pad(p_BS, (1, 0)).index_select(1, self.get_buffer("column_C"))
        return smooth_probabilities(p_BC, self.total, p_BC.shape[1]).log()


def flatten_rows(inputs: Tensor) -> Tensor:
    """Return the features [B, F] of inputs as the network takes them. With ``--no-scale`` these may have NaN."""
    rows_BF = inputs.flatten(1).float()
    return torch.where(rows_BF.isnan(), 0.0, rows_BF)


def smooth_probabilities(p: Tensor, num_samples: int, num_classes: int) -> Tensor:
    """Return probabilities as if the samples that they were estimated from had a little more of each class."""
    return (p * num_samples + PSEUDO_COUNT) / (num_samples + PSEUDO_COUNT * num_classes)


def restore_simple_model(state: Mapping[str, Tensor]) -> SimpleModel:
    """Return the model with this ``state_dict``."""
    tensors = {name.removeprefix("estimator."): tensor for name, tensor in state.items()}
    count_C = tensors.pop("count_C")
    return SimpleModel(Forest(**tensors) if "depth" in tensors else LinearModel(**tensors), count_C)
