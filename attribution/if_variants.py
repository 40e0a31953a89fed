"""The special cases of ``if`` (utils/influence.py, whose symbols are used here): other losses, checks, and pyDVL.

**Squared error and binary cross-entropy.** Outputs do not depend on each other. With h_ic the second derivative of the
loss with respect to output c, the Gauss-Newton matrix G has one block for each output, and the influence is exact:

    G_c = (1/n) sum_i h_ic a_i a_i',   V_c = mean over validation of r_c a
    score_i = (1/n) sum_c r_ic a_i' (G_c + delta I)^-1 V_c

One logit for two classes is binary cross-entropy.

**A user's loss** gives the r_i. G is that of the usual loss if outputs depend on each other, or if the loss has no
positive curvature.

**Weights.** With ``--worker_weights samples``, workers minimize the mean loss of all samples. So 1/n is the whole
weight of a sample. Where workers count alike, only the scores get a further factor, and G does not.

**pyDVL's Fisher matrix,** which the default follows, has no random draws. Its z z' is the usual diag(p) - p p' plus
cross terms, and vanishes where p is uniform or certain. On softmax regression its scores rank as well as those of the
usual Fisher matrix, except in an underfitted model (rank correlation with retraining 0.91 against 0.97).

Legend: n training samples, v validation samples, F features, A = F + 1 with a bias, C outputs.
"""

from __future__ import annotations

import copy
import dataclasses
import math
import warnings
from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.attribution.lazy_rows import BATCH_SIZE, LazyRows, split_rows
from decentralized.attribution.method import weigh_workers
from decentralized.attribution.trajectory import LastLayer, Trajectory
from decentralized.utils.errors import UsageError

DAMPING = 0.1  # default delta as a share of G's mean eigenvalue, Grosse et al., arXiv 2308.03296
# A gradient ratio. From it on, the mean LDS was 0.2, and below it 0.6 in smooth trainings (benchmarks.scores.trust).
UNRELIABLE = 0.08
PYDVL_FLOATS = 1 << 23  # of the gradients of a batch, of which pyDVL holds about seven copies in float64
NOT_FINITE = (
    "the influence scores are not finite: the features or the last layer contain NaN, infinite or very large values. "
    "Check that training did not diverge."
)


class ConvergenceWarning(UserWarning):
    """The last layer is far from the optimum that influence functions assume."""


def check_inputs(
    head: nn.Linear,
    train: tuple[Tensor, Tensor],
    val: tuple[Tensor, Tensor],
    batch_size: int,
    regularization: float | None,
) -> None:
    """Refuse features and labels that do not fit the layer, and bad settings."""
    if not isinstance(head, nn.Linear):
        raise UsageError(f"method 'if' needs a linear last layer: pass an nn.Linear, not {type(head)}.")
    F, C = head.in_features, head.out_features
    for name, features_nF, labels_n in (("training", *train), ("validation", *val)):
        if features_nF.dim() != 2 or features_nF.shape[1] != F or labels_n.shape != features_nF.shape[:1]:
            raise UsageError(
                f"{name} features {tuple(features_nF.shape)} and labels {tuple(labels_n.shape)} do not match the last "
                f"layer: pass features [n, {F}] and labels [n]."
            )
        if len(labels_n) == 0:
            raise UsageError(f"method 'if' needs {name} samples, but there are none.")
        if labels_n.min() < 0 or labels_n.max() >= C:
            raise UsageError(f"{name} labels must be classes of the last layer, from 0 to {C - 1}.")
    if batch_size < 1:
        raise UsageError(f"a batch needs at least one sample, not {batch_size}.")
    if regularization is not None and not 0 < regularization < math.inf:
        raise UsageError(f"the regularization of method 'if' must be positive, not {regularization}.")


def read_last_layer(trajectory: Trajectory, target: str) -> LastLayer:
    """Return the last layer of the model that is scored, with its inputs and derivatives."""
    layer = trajectory.last_layer(weigh_workers(trajectory.num_workers, target))
    if layer.head.out_features < layer.train_residuals.shape[1]:
        return select_one_logit(layer)
    return layer


def doubt_convergence(layer: LastLayer, weight_decay: float) -> str | None:
    """Return in words that a layer is far from its optimum; None where it is near enough."""
    ratio = compute_gradient_ratio(layer.head, layer.train_features, layer.train_residuals, weight_decay)
    if not ratio >= UNRELIABLE:
        return None
    shown = max(ratio, UNRELIABLE + 0.001)  # rounding must not give the limit itself
    return f"the last layer has not converged (gradient ratio {shown:.3f}, should be below {UNRELIABLE:g})"


@torch.no_grad()
def select_one_logit(layer: LastLayer) -> LastLayer:
    """Return a layer of one output for two classes with the derivatives by that output, the second of the task's."""
    if layer.train_curvatures is None:
        p_n1 = layer.head(layer.train_features).double().sigmoid()
        curvatures_n1 = p_n1 * (1 - p_n1) * (1.0 if layer.train_weights is None else layer.train_weights[:, None])
    else:
        curvatures_n1 = layer.train_curvatures[:, 1:]
    return dataclasses.replace(
        layer, train_curvatures=curvatures_n1, train_residuals=layer.train_residuals[:][:, 1:],
        val_residuals=layer.val_residuals[:, 1:],
    )  # fmt: skip


@torch.no_grad()
def score_with_gauss_newton(layer: LastLayer, regularization: float | None = None) -> Tensor:
    """Return the influence of each training sample on the mean validation loss, for outputs that do not depend on each
    other: [n], float64. ``regularization`` is delta; the default is 0.1 times the mean eigenvalue of G."""
    ones = 0 if layer.head.bias is None else 1
    train_nA, val_vA = (
        nn.functional.pad(features_mF.double(), (0, ones), value=1.0)
        for features_mF in (layer.train_features, layer.val_features)
    )
    V_CA = layer.val_residuals.double().T @ val_vA / len(val_vA)
    solved_CA = fit_gauss_newton(layer, regularization)(V_CA)
    return (layer.train_residuals[:].double() * (train_nA @ solved_CA.T)).sum(1) / len(train_nA)


@torch.no_grad()
def fit_gauss_newton(layer: LastLayer, regularization: float | None = None) -> Callable[[Tensor], Tensor]:
    """Return the function that multiplies a gradient [C, A] by (G + delta I)^-1."""
    train_nA = nn.functional.pad(layer.train_features.double(), (0, int(layer.head.bias is not None)), value=1.0)
    n, A = train_nA.shape
    assert layer.train_curvatures is not None
    G_CAA = [(train_nA * h_n[:, None]).T @ train_nA / n for h_n in layer.train_curvatures.double().unbind(1)]
    mean_eigenvalue = float(sum(G_AA.trace() for G_AA in G_CAA)) / (len(G_CAA) * A)
    delta = DAMPING * mean_eigenvalue if regularization is None else regularization
    eye_AA = torch.eye(A, dtype=torch.float64, device=train_nA.device)
    factors = []
    while G_CAA:  # each block gives way to its factors, which are as large
        factors.append(torch.linalg.lu_factor(G_CAA.pop(0) + delta * eye_AA))

    def solve(gradient_CA: Tensor) -> Tensor:
        pairs = zip(factors, gradient_CA, strict=True)
        return torch.stack([torch.linalg.lu_solve(*factor, row_A[:, None])[:, 0] for factor, row_A in pairs])

    return solve


@torch.no_grad()
def compute_gradient_ratio(
    head: nn.Linear, features_nF: Tensor, residuals_nC: Tensor | LazyRows, weight_decay: float = 0.0
) -> float:
    """Return how far the layer is from its optimum: the norm of the gradient of the training objective, over the root
    mean square of the samples' own. It is 0 at an optimum, where these cancel, and 1 where all are equal."""
    parameters = [head.weight] if head.bias is None else [head.weight, head.bias[:, None]]
    gradient_CA = weight_decay * torch.cat(parameters, 1).double()
    n, mean_square = len(features_nF), gradient_CA.new_zeros(())
    for features_BF, residuals_BC in zip(features_nF.split(BATCH_SIZE), split_rows(residuals_nC), strict=True):
        inputs_BA = nn.functional.pad(features_BF.double(), (0, len(parameters) - 1), value=1.0)
        gradient_CA += residuals_BC.double().T @ inputs_BA / n
        mean_square += (residuals_BC.double().square().sum(1) * inputs_BA.square().sum(1)).sum() / n
    typical = mean_square.sqrt()
    return torch.where(typical > 0, gradient_CA.norm() / typical, 0.0).item()  # 0: every sample fits


# ---- --if_backend pydvl ---------------------------------------------------------------------------------------------


def load_ekfac() -> Any:
    """Return pyDVL's ``EkfacInfluence``. It needs NumPy 1, hence an environment of its own: requirements/numpy1.txt.
    Raises :class:`UsageError` where it cannot be imported."""
    try:
        with warnings.catch_warnings(action="ignore"):  # of pyDVL about its own code
            from pydvl.influence.torch import EkfacInfluence
    except (ImportError, AttributeError) as error:  # AttributeError: of names that NumPy 2 has no more
        raise UsageError(
            "--if_backend pydvl needs pyDVL, which needs NumPy 1: run 'make .venv-numpy1/done' in the project's "
            "folder, then run this command with .venv-numpy1/bin/python."
        ) from error
    return EkfacInfluence


def score_with_pydvl(layer: LastLayer, damping: float) -> Tensor:
    """Return what :func:`score_with_ekfac` returns, computed by pyDVL. ``damping``: delta as a share of the mean
    eigenvalue. Raises :class:`UsageError` for losses that pyDVL does not know."""
    ekfac_class = load_ekfac()
    batch_size = min(1024, max(1, PYDVL_FLOATS // layer.head.weight.numel()))
    is_weighted = layer.train_weights is not None and bool((layer.train_weights != 1).any())
    if layer.has_own_loss or layer.train_curvatures is not None or is_weighted:
        raise UsageError("--if_backend pydvl knows only the plain cross-entropy: remove the flag.")
    train, val = (
        list(zip(features_nF.detach().double().split(batch_size), labels_n.long().split(batch_size), strict=True))
        for features_nF, labels_n in (
            (layer.train_features, layer.train_targets), (layer.val_features, layer.val_targets),
        )
    )  # fmt: skip
    # The gradient of the expected error is that of the loss, with a weight for each validation sample.
    weights_v = torch.ones(len(layer.val_targets)) if layer.val_weights is None else layer.val_weights
    dtype = torch.get_default_dtype()
    torch.set_default_dtype(torch.float64)  # in which pyDVL allocates
    try:
        with warnings.catch_warnings(action="ignore"):
            model = nn.Sequential(copy.deepcopy(layer.head).double().requires_grad_())
            ekfac = ekfac_class(model, update_diagonal=True).fit(train)
            ((_, (_, _, _, diagonal_P)),) = ekfac.ekfac_representation
            ekfac.hessian_regularization = damping * diagonal_P.mean().item()
            weighted = zip(weights_v.to(diagonal_P).split(batch_size), val, strict=True)
            factor_1P = sum(weights_B[None] @ ekfac.influence_factors(*batch) for weights_B, batch in weighted)
            factor_1P = factor_1P / len(layer.val_targets)
            scores = [ekfac.influences_from_factors(factor_1P, *batch)[0] for batch in train]
    finally:
        torch.set_default_dtype(dtype)
    scores_n = torch.cat(scores).detach() / len(layer.train_targets)
    if not scores_n.isfinite().all():
        raise UsageError("the influence scores of pyDVL are not finite: check that training did not diverge.")
    return scores_n
