"""What a model of time series has to beat: the last value, and a linear regression on the windows that it learned from.

Legend: n training samples, m samples, T steps, F features, K inputs of the regression, H steps ahead.
"""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from decentralized.data.dataset_loader import Dataset
from decentralized.data.regression import Regression

MOST_WORK = 2e11  # multiplications, a minute on one core: of more windows a part is taken
BLOCK = 8192


def simple_forecasts(data: Dataset, train_ids: Tensor) -> dict[str, float]:
    """The RMSE of both on the test samples, in the unit of the data; empty where samples are no series."""
    found = predict_by_simple_forecasts(data, train_ids)
    return {name: data.task.score(forecast_mH, data.test_targets_m.numpy()) for name, forecast_mH in found.items()}


def predict_by_simple_forecasts(data: Dataset, train_ids: Tensor) -> dict[str, np.ndarray]:
    """Return both forecasts [m, H] for the test samples; nothing where samples are not series."""
    if not isinstance(data.task, Regression) or data.order_n is None or data.pictures:
        return {}
    stays_mH, linear_mH = data.test_targets_m[:, 1].double(), linear_regression(data, train_ids)
    return {"last value": stays_mH.numpy(), "linear regression": linear_mH.numpy()}


def linear_regression(data: Dataset, train_ids: Tensor) -> Tensor:
    """Forecasts [m, H] by least squares on all that training windows show: float64, summed in blocks of fixed size."""
    size = data.inputs_n.shape[1] * data.inputs_n.shape[2] + 1
    ids = train_ids[:: max(1, round(len(train_ids) * size**2 / MOST_WORK))]
    ids = ids[data.targets_n[ids, 0].isfinite().all(1)]
    squares_KK = torch.zeros(size, size, dtype=torch.float64)
    products_KH = torch.zeros(size, data.task.num_outputs, dtype=torch.float64)
    for part in ids.split(BLOCK):
        shown_nK = _shown(data, data.inputs_n[part])
        squares_KK += shown_nK.T @ shown_nK
        products_KH += shown_nK.T @ data.targets_n[part, 0].double()
    # Some inputs follow from others (the calendar): the smallest solution of all.
    solution = np.linalg.lstsq(squares_KK.numpy(), products_KH.numpy(), rcond=1e-10)[0]
    weights_KH = torch.from_numpy(solution)
    return torch.cat([_shown(data, part) @ weights_KH for part in data.test_inputs_m.split(BLOCK)])


def _shown(data: Dataset, inputs_mTF: Tensor) -> Tensor:
    """Standardized inputs as networks get them, with the mean for what is missing, and a constant: [m, K]."""
    flat_mK = ((inputs_mTF.double() - data.mean_C) / data.std_C).nan_to_num().flatten(1)
    return torch.cat([flat_mK, torch.ones(len(flat_mK), 1, dtype=torch.float64)], 1)
