"""Fit the simple model of an owner's table with scikit-learn: a tuned linear model or a random forest, whichever has
the lower loss on rows that it was not fitted to.

Legend: n rows, F features, C outputs, S classes that the owner has, M nodes.
"""

from __future__ import annotations

import math
import warnings
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.extras.personal.simple_model import (
    Forest,
    LinearModel,
    SimpleModel,
    flatten_rows,
    smooth_probabilities,
)

FOLDS = 4
INVERSE_PENALTIES = (0.01, 0.1, 1.0, 10.0)  # of the logistic regression
PENALTIES = np.logspace(-2, 4, 13)  # of the linear regression
TREES = 40
FEWEST_FOR_FOREST = 10  # rows
SMALLEST_LEAF = 3  # rows
DEEPEST_TREE = 32
# Two limits keep the forest of a large table small and its cost in proportion to the rows.
MOST_LEAF_VALUES = 100_000  # of a tree, roughly: beyond it leaves get more rows
MOST_SPLIT_CELLS = 100_000  # rows x features that a regression tree tries at its root


@dataclass(frozen=True)
class SimpleFit:
    """Hold a simple model, and its mean loss on rows that were held out: the log loss, or the squared error of
    standardized targets."""

    model: SimpleModel
    held_out_loss: float


@dataclass(frozen=True)
class Rows:
    """Hold the rows of a table with their targets (classes [n], or regression targets [n, C]) and weights."""

    features_nF: np.ndarray
    targets_n: np.ndarray
    weights_n: np.ndarray

    def select(self, is_chosen_n: np.ndarray) -> Rows:
        """Return some of the rows."""
        return Rows(self.features_nF[is_chosen_n], self.targets_n[is_chosen_n], self.weights_n[is_chosen_n])


def fit_simple_model(inputs_n: Tensor, targets_n: Tensor, weights_n: Tensor, num_outputs: int) -> SimpleFit | None:
    """Return the better simple model of these rows; None where no row has all its regression targets.

    ``inputs_n``: as the network takes them. ``targets_n``: classes as int64 [n], or regression targets [n, C].
    """
    rows = Rows(flatten_rows(inputs_n).numpy(), targets_n.numpy(), weights_n.double().numpy())
    is_regression = targets_n.is_floating_point()
    if is_regression:
        rows = rows.select(np.isfinite(rows.targets_n).all(1))
    if not len(rows.targets_n):
        return None
    with warnings.catch_warnings(action="ignore"):  # a solver that stops early still gives a usable model
        fits = [fit_linear_regression(rows) if is_regression else fit_logistic_regression(rows, num_outputs)]
        if len(rows.targets_n) >= FEWEST_FOR_FOREST and len(np.unique(rows.targets_n)) > 1:
            fits.append(fit_regression_forest(rows) if is_regression else fit_class_forest(rows, num_outputs))
    return min(fits, key=lambda fit: fit.held_out_loss)


def count_classes(rows: Rows, num_classes: int) -> Tensor:
    """Return the number of rows in each class [C]; nothing for 0 classes, as in a regression."""
    if not num_classes:
        return torch.zeros(0, dtype=torch.int64)
    return torch.from_numpy(np.bincount(rows.targets_n, minlength=num_classes))


def compute_log_losses(p_nS: np.ndarray, fitted_n: np.ndarray, classes_n: np.ndarray, num_classes: int) -> np.ndarray:
    """Return the loss [n] of each row. ``fitted_n``: the classes of the rows that the model was fitted to."""
    is_right_nS = classes_n[:, None] == np.unique(fitted_n)
    right_n = torch.from_numpy(np.where(is_right_nS, p_nS, 0.0).sum(1))
    return -smooth_probabilities(right_n, len(fitted_n), num_classes).log().numpy()


# ---- linear models ------------------------------------------------------------------------------------


def rescale_features(rows: Rows) -> tuple[Rows, np.ndarray, np.ndarray]:
    """Return centred rows whose deviations are at most 1, with the means and divisors [F].

    Features come scaled by the statistics of all owners, unless the run has ``--no-scale``. One that hardly varies at
    this owner is not enlarged: its weight would be huge for a row that differs.
    """
    features_nF = rows.features_nF.astype(np.float64)
    mean_F = features_nF.mean(0)
    divisor_F = features_nF.std(0).clip(min=1.0)
    return Rows((features_nF - mean_F) / divisor_F, rows.targets_n, rows.weights_n), mean_F, divisor_F


def convert_linear(weight_SF: np.ndarray, bias_S: np.ndarray, mean_F: np.ndarray, divisor_F: np.ndarray) -> LinearModel:
    """Return the model for the features as they were before :func:`rescale_features`."""
    weight_SF = weight_SF / divisor_F
    return LinearModel(torch.tensor(weight_SF).float(), torch.tensor(bias_S - weight_SF @ mean_F).float())


def fit_linear_regression(rows: Rows) -> SimpleFit:
    """Return the ridge regression with the lowest leave-one-out error."""
    from sklearn.linear_model import RidgeCV

    scaled, mean_F, divisor_F = rescale_features(rows)
    n, C = rows.targets_n.shape
    if n == 1:
        weight_CF, bias_C = np.zeros((C, len(mean_F))), rows.targets_n[0]
        loss = math.inf
    else:
        ridge = RidgeCV(PENALTIES).fit(scaled.features_nF, scaled.targets_n, scaled.weights_n)
        weight_CF, bias_C = ridge.coef_.reshape(C, -1), ridge.intercept_
        loss = -float(ridge.best_score_)
    return SimpleFit(SimpleModel(convert_linear(weight_CF, bias_C, mean_F, divisor_F), count_classes(rows, 0)), loss)


def fit_logistic_regression(rows: Rows, num_classes: int) -> SimpleFit:
    """Return the logistic regression with the lowest loss in a cross-validation."""
    from scipy.special import softmax

    scaled, mean_F, divisor_F = rescale_features(rows)
    n = len(rows.targets_n)
    fold_n = np.random.default_rng(0).permutation(n) % FOLDS
    losses = np.zeros(len(INVERSE_PENALTIES))
    for fold in range(min(FOLDS, n)):
        fitted, held_out = scaled.select(fold_n != fold), scaled.select(fold_n == fold)
        for k, (weight_SF, bias_S) in enumerate(solve_logistic_path(fitted, INVERSE_PENALTIES)):
            p_nS = softmax(held_out.features_nF @ weight_SF.T + bias_S, axis=1)
            losses_n = compute_log_losses(p_nS, fitted.targets_n, held_out.targets_n, num_classes)
            losses[k] += held_out.weights_n @ losses_n

    best = int(losses.argmin())
    [(weight_SF, bias_S)] = solve_logistic_path(scaled, INVERSE_PENALTIES[best : best + 1])
    model = SimpleModel(convert_linear(weight_SF, bias_S, mean_F, divisor_F), count_classes(rows, num_classes))
    return SimpleFit(model, float(losses[best] / rows.weights_n.sum()))


def solve_logistic_path(rows: Rows, inverse_penalties: tuple[float, ...]) -> list[tuple[np.ndarray, np.ndarray]]:
    """Return the weights [S, F] and the biases [S] for each penalty. Each solution starts the next one."""
    from sklearn.linear_model import LogisticRegression

    if len(np.unique(rows.targets_n)) < 2:
        return [(np.zeros((1, rows.features_nF.shape[1])), np.zeros(1))] * len(inverse_penalties)
    model = LogisticRegression(max_iter=60, tol=1e-3, warm_start=True)
    solutions = []
    for inverse_penalty in inverse_penalties:
        model.C = inverse_penalty
        model.fit(rows.features_nF, rows.targets_n, rows.weights_n)
        weight_SF, bias_S = model.coef_.copy(), model.intercept_.copy()
        if len(bias_S) == 1:  # of two classes, scikit-learn has the log-odds of the second
            weight_SF, bias_S = np.pad(weight_SF, ((1, 0), (0, 0))), np.pad(bias_S, (1, 0))
        solutions.append((weight_SF, bias_S))
    return solutions


# ---- forests ------------------------------------------------------------------------------------------


def choose_forest_settings(num_rows: int, num_values: int) -> dict[str, Any]:
    """Return the arguments of a forest whose leaves hold this many values each."""
    leaf = max(SMALLEST_LEAF, num_rows * num_values // MOST_LEAF_VALUES)
    return dict(n_estimators=TREES, min_samples_leaf=leaf, max_depth=DEEPEST_TREE, oob_score=True, random_state=0)


def fit_regression_forest(rows: Rows) -> SimpleFit:
    """Return a forest, with its error out of bag."""
    from sklearn.ensemble import RandomForestRegressor

    (n, F), C = rows.features_nF.shape, rows.targets_n.shape[1]
    tried_features = max(1, min(int(0.33 * F), max(math.isqrt(F), MOST_SPLIT_CELLS // n)))
    forest = RandomForestRegressor(max_features=tried_features, **choose_forest_settings(n, C))
    forest.fit(rows.features_nF, rows.targets_n)
    errors_n = np.square(forest.oob_prediction_.reshape(n, C) - rows.targets_n).mean(1)
    return SimpleFit(SimpleModel(convert_forest(forest), count_classes(rows, 0)), float(errors_n.mean()))


def fit_class_forest(rows: Rows, num_classes: int) -> SimpleFit:
    """Return a forest, with its loss out of bag."""
    from sklearn.ensemble import RandomForestClassifier

    count_C = count_classes(rows, num_classes)
    forest = RandomForestClassifier(**choose_forest_settings(len(rows.targets_n), int(count_C.count_nonzero())))
    forest.fit(rows.features_nF, rows.targets_n, rows.weights_n if np.ptp(rows.weights_n) else None)
    p_nS = np.nan_to_num(forest.oob_decision_function_)
    losses_n = compute_log_losses(p_nS, rows.targets_n, rows.targets_n, num_classes)
    return SimpleFit(SimpleModel(convert_forest(forest), count_C), float(np.average(losses_n, weights=rows.weights_n)))


def convert_forest(forest: Any) -> Forest:
    """Return a fitted forest of scikit-learn as tensors."""
    trees = [estimator.tree_ for estimator in forest.estimators_]
    sizes = [tree.node_count for tree in trees]
    root_T = np.cumsum([0, *sizes[:-1]])
    root_M = np.repeat(root_T, sizes)
    node_M = np.arange(len(root_M))

    def join(attribute: str) -> np.ndarray:
        return np.concatenate([getattr(tree, attribute) for tree in trees])

    is_leaf_M = join("children_left") < 0
    # Thresholds are rounded down, so that features in float32 fall on the same side as before.
    threshold_M = join("threshold").astype(np.float32)
    threshold_M = np.where(threshold_M > join("threshold"), np.nextafter(threshold_M, np.float32(-np.inf)), threshold_M)
    arrays = {
        "root_T": root_T,
        "feature_M": np.where(is_leaf_M, 0, join("feature")),
        "threshold_M": threshold_M,
        "left_M": np.where(is_leaf_M, node_M, root_M + join("children_left")),
        "right_M": np.where(is_leaf_M, node_M, root_M + join("children_right")),
        "value_MS": join("value").reshape(len(node_M), -1).astype(np.float32),
    }
    depth = torch.tensor(max(tree.max_depth for tree in trees))
    return Forest(depth, **{name: torch.from_numpy(array) for name, array in arrays.items()})
