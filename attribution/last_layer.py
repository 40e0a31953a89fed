"""``if``: the influence function on the last linear layer, in closed form.

With a_i the inputs of the layer (and a 1 for its bias) and r_i the derivative of sample i's loss with respect to the
outputs, the gradient of the loss is the outer product r_i a_i'. The influence function (Koh and Liang, ICML 2017) of
removing sample i from the mean training loss is, for the mean validation loss L,

    score_i = (1/n) <grad L, (G + delta I)^-1 grad l_i>          positive = helpful: removal raises L

``--worker_weights samples`` makes that mean the loss which workers minimize, so 1/n is the whole weight of a sample
there, and no further factor belongs into its score. A sample of weight 0 has score 0.

**Cross-entropy.** With p_i the softmax output, r_i = p_i - onehot(y_i).
G is the second moment of z_i a_i', where z = sum_c sqrt(p_c) (e_c - p) stands for the gradient by the outputs.
EKFAC (George et al., NeurIPS 2018) writes it in the basis Q_g (x) Q_a, the eigenvectors of the second moments of z
and of a, as the diagonal d that it has there. In that basis the whole method is

    d = mean over training of (Q_g' z)^2 (Q_a' a)^2'
    V = mean over validation of (Q_g' r)(Q_a' a)'
    score_i = (1/n) (Q_g' r_i)' [V / (d + delta)] (Q_a' a_i)

so validation is one matrix before it meets training: O(n + v) work, nothing of size n x v, no gradient of a
single sample. The numbers are those of pyDVL 0.10's ``EkfacInfluence`` on the frozen network, averaged over
validation (tested where it is installed).

That Fisher has no random draws, hence is reproducible, and is not the usual one: z z' is the usual diag(p) - p p'
plus cross terms of each two classes. It vanishes where p is uniform or certain, so that scores need a trained
layer. On L2-regularized softmax regression its scores rank as well as those of the usual Fisher, except in a
strongly regularized, underfitted model (rank correlation with retraining 0.91 against 0.97).

**Squared error and binary cross-entropy.** Outputs do not depend on each other. With h_ic the second derivative of the
loss with respect to output c, the Gauss-Newton matrix G falls into one block an output, and the influence function is
exact:

    G_c = (1/n) sum_i h_ic a_i a_i',   V_c = mean over validation of r_c a
    score_i = (1/n) sum_c r_ic a_i' (G_c + delta I)^-1 V_c

One logit for two classes is binary cross-entropy.

**A loss of the user's** gives the r_i. G is that of the usual loss where outputs depend on each other, and where the
loss has no curvature, or a negative one.

All in float64, a batch at a time for cross-entropy: the inverse would magnify float32's rounding.

Legend: n training samples, v validation samples, B batch, F features, A = F + 1 with a bias, C outputs.
"""

from __future__ import annotations

import copy
import dataclasses
import math
import warnings
from collections.abc import Iterator
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.attribution.method import Method, Options, weigh_workers
from decentralized.attribution.trajectory import LastLayer, Trajectory
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import Progress

DAMPING = 0.1  # default delta as a share of G's mean eigenvalue, Grosse et al., arXiv 2308.03296
UNRELIABLE = 0.08  # gradient ratio from which on scores predicted retraining badly (benchmarks.scores.trust)
NOT_FINITE = (
    "the influence scores are not finite: the features or the last layer contain NaN, infinite or very large values. "
    "Check that training did not diverge."
)


class ConvergenceWarning(UserWarning):
    """The last layer is far from the optimum that influence functions assume."""


def score_by_last_layer(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
    """Return the scores at the final consensus model, which stands for the nodes (``target`` worker:K: at worker K's).
    Warn where the layer is far from the optimum that influence functions assume."""
    layer = read_last_layer(trajectory, options.target)
    if options.if_backend == "pydvl":
        found_n = score_with_pydvl(layer, DAMPING)
    elif layer.train_curvatures is None:  # outputs depend on each other: cross-entropy
        found_n = score_with_ekfac(
            layer.head, layer.train_features, layer.train_targets, layer.val_features, layer.val_targets,
            train_weights_n=layer.train_weights, val_weights_v=layer.val_weights,
            residuals=(layer.train_residuals, layer.val_residuals) if layer.has_own_loss else None,
        )  # fmt: skip
    else:
        found_n = score_with_gauss_newton(layer)
    is_held_n = trajectory.worker_of_n.cpu() >= 0
    scores_n = torch.zeros(len(is_held_n), dtype=torch.float64)
    scores_n[is_held_n] = found_n.cpu()
    scores_n *= trajectory.sample_weights_n > 0
    if doubt := doubt_convergence(layer, trajectory.weight_decay):
        warnings.warn(
            f"scores of 'if' may be unreliable: {doubt}. This matters only for --selection top "
            "and for single scores: train longer, average more often, or use 'cascade' (docs/manual/influence.md)",
            ConvergenceWarning,
            stacklevel=2,
        )
    progress(1)
    return scores_n


METHOD = Method(score_by_last_layer, reads=("target",), reads_newer=("if_backend", "objective"), needs_steps=True)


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
        layer, train_curvatures=curvatures_n1, train_residuals=layer.train_residuals[:, 1:],
        val_residuals=layer.val_residuals[:, 1:],
    )  # fmt: skip


def score_with_ekfac(
    head: nn.Linear,
    train_features_nF: Tensor,
    train_labels_n: Tensor,
    val_features_vF: Tensor,
    val_labels_v: Tensor,
    *,
    regularization: float | None = None,
    batch_size: int = 1024,
    train_weights_n: Tensor | None = None,
    val_weights_v: Tensor | None = None,
    residuals: tuple[Tensor, Tensor] | None = None,
) -> Tensor:
    """Return the influence of each training sample on the mean validation cross-entropy: [n], float64.

    ``features`` are the inputs of ``head`` in evaluation mode, computed once; they may live on another
    device and go to that of ``head`` by batches of ``batch_size``, which bounds the memory and changes
    scores by rounding only. ``regularization`` is delta, added to every eigenvalue of G; the default is
    0.1 times their mean, which adapts to the scale of the features. For a layer trained to convergence
    with weight decay, that decay is the natural delta. ``weights``: of the samples' losses (default: 1).
    ``residuals``: the derivatives [n, C] and [v, C] of another loss, with its weights.

    Neither ``head`` nor a global random generator is changed or read. Raises :class:`UsageError` for data that do not
    fit the layer, a bad setting, and features or weights that are not finite."""
    if not isinstance(head, nn.Linear):
        raise UsageError(f"method 'if' needs a linear last layer: pass an nn.Linear, not {type(head)}.")
    F, C, n, v = head.in_features, head.out_features, len(train_labels_n), len(val_labels_v)
    for name, features_nF, labels_n in (
        ("training", train_features_nF, train_labels_n), ("validation", val_features_vF, val_labels_v),
    ):  # fmt: skip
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
    parameters = [head.weight] if head.bias is None else [head.weight, head.bias[:, None]]
    layer_CA = torch.cat(parameters, 1).detach().double()
    A = layer_CA.shape[1]
    weights_n = torch.ones(n) if train_weights_n is None else train_weights_n
    weights_v = torch.ones(v) if val_weights_v is None else val_weights_v
    train, val = (train_features_nF, train_labels_n, weights_n), (val_features_vF, val_labels_v, weights_v)

    def read_batches(*data: Tensor, is_pseudo: bool = False) -> Iterator[tuple[Tensor, Tensor, Tensor]]:
        """Yield a [B, A], r [B, C] (z where ``is_pseudo``) and the weights [B, 1]. (A DataLoader would draw from the
        global generator.)"""
        for features_BF, labels_B, weights_B in zip(*(part.split(batch_size) for part in data), strict=True):
            a_BA = nn.functional.pad(features_BF.detach().to(layer_CA), (0, A - F), value=1.0)
            p_BC = (a_BA @ layer_CA.T).softmax(1)
            if is_pseudo:
                root_BC = p_BC.sqrt()
                r_BC = root_BC - p_BC * root_BC.sum(1, keepdim=True)
            else:
                classes_B1 = labels_B.to(layer_CA.device, torch.int64)[:, None]
                r_BC = p_BC.scatter_add(1, classes_B1, -torch.ones_like(p_BC[:, :1]))
            yield a_BA, r_BC, weights_B.to(layer_CA)[:, None]

    factor_CC, factor_AA = layer_CA.new_zeros(C, C), layer_CA.new_zeros(A, A)
    for a_BA, z_BC, w_B1 in read_batches(*train, is_pseudo=True):
        factor_CC.addmm_((z_BC * w_B1).T, z_BC)
        factor_AA.addmm_((a_BA * w_B1).T, a_BA)
    if not (factor_CC.isfinite().all() and factor_AA.isfinite().all()):
        raise UsageError(NOT_FINITE)
    Q_CC, Q_AA = (torch.linalg.eigh(factor / n)[1] for factor in (factor_CC, factor_AA))
    d_CA = torch.zeros_like(layer_CA)
    for a_BA, z_BC, w_B1 in read_batches(*train, is_pseudo=True):
        d_CA.addmm_(((z_BC @ Q_CC).square() * w_B1).T, (a_BA @ Q_AA).square())
    d_CA /= n
    delta = DAMPING * d_CA.mean().item() if regularization is None else regularization
    if delta < 1e-24:  # rounding is all that is left of G
        raise UsageError(
            "the Fisher matrix of 'if' is zero: the last layer predicts all classes equally (train the model first) or "
            "is certain of every sample. Pass a regularization to replace it."
        )

    def read_gradients(part: int) -> Iterator[tuple[Tensor, Tensor]]:
        """Yield a [B, A] and the weighted r [B, C] of the training (0) or the validation samples (1)."""
        own = None if residuals is None else iter(residuals[part].split(batch_size))
        for a_BA, r_BC, w_B1 in read_batches(*(train, val)[part]):
            yield a_BA, r_BC * w_B1 if own is None else next(own).to(layer_CA)

    V_CA = sum((r_BC @ Q_CC).T @ (a_BA @ Q_AA) for a_BA, r_BC in read_gradients(1)) / v
    factor_CA = V_CA / (d_CA + delta)
    scores = [((r_BC @ Q_CC @ factor_CA) * (a_BA @ Q_AA)).sum(1) for a_BA, r_BC in read_gradients(0)]
    scores_n = torch.cat(scores) / n
    if not scores_n.isfinite().all():
        raise UsageError(NOT_FINITE)
    return scores_n


@torch.no_grad()
def score_with_gauss_newton(layer: LastLayer, regularization: float | None = None) -> Tensor:
    """Return the influence of each training sample on the mean validation loss, for outputs that do not depend on each
    other: [n], float64. ``regularization`` is delta; the default is 0.1 times the mean eigenvalue of G."""
    ones = 0 if layer.head.bias is None else 1
    train_nA, val_vA = (
        nn.functional.pad(features_mF.double(), (0, ones), value=1.0)
        for features_mF in (layer.train_features, layer.val_features)
    )
    n, A = train_nA.shape
    assert layer.train_curvatures is not None
    V_CA = layer.val_residuals.double().T @ val_vA / len(val_vA)
    G_CAA = [(train_nA * h_n[:, None]).T @ train_nA / n for h_n in layer.train_curvatures.double().unbind(1)]
    mean_eigenvalue = float(sum(G_AA.trace() for G_AA in G_CAA)) / (len(G_CAA) * A)
    delta = DAMPING * mean_eigenvalue if regularization is None else regularization
    eye_AA = torch.eye(A, dtype=torch.float64, device=train_nA.device)
    solved_CA = torch.stack(
        [torch.linalg.solve(G_AA + delta * eye_AA, V_A) for G_AA, V_A in zip(G_CAA, V_CA, strict=True)]
    )
    return (layer.train_residuals.double() * (train_nA @ solved_CA.T)).sum(1) / n


@torch.no_grad()
def compute_gradient_ratio(
    head: nn.Linear, features_nF: Tensor, residuals_nC: Tensor, weight_decay: float = 0.0
) -> float:
    """Return how far the layer is from its optimum: the norm of the gradient of the training objective, over the root
    mean square of the samples' own. It is 0 at an optimum, where these cancel, and 1 where all are equal."""
    features_nF, residuals_nC = features_nF.double(), residuals_nC.double()
    layer, sizes_n = [head.weight], (features_nF**2).sum(1)
    mean = [residuals_nC.T @ features_nF / len(features_nF)]
    if head.bias is not None:
        layer, sizes_n = [*layer, head.bias], sizes_n + 1
        mean.append(residuals_nC.mean(0))
    gradient = torch.cat([(g + weight_decay * w.double()).flatten() for g, w in zip(mean, layer, strict=True)])
    typical = ((residuals_nC**2).sum(1) * sizes_n).mean().sqrt()
    return torch.where(typical > 0, gradient.norm() / typical, 0.0).item()  # 0: every sample fits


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


def score_with_pydvl(layer: LastLayer, damping: float, batch_size: int = 1024) -> Tensor:
    """Return what :func:`score_with_ekfac` returns, computed by pyDVL. ``damping``: delta as a share of the mean
    eigenvalue. Raises :class:`UsageError` for losses that pyDVL does not know."""
    ekfac_class = load_ekfac()
    weights = [one for one in (layer.train_weights, layer.val_weights) if one is not None]
    if layer.has_own_loss or layer.train_curvatures is not None or any(bool((one != 1).any()) for one in weights):
        raise UsageError("--if_backend pydvl supports only cross-entropy without class weights: remove the flag.")
    train, val = (
        list(zip(features_nF.detach().double().split(batch_size), labels_n.long().split(batch_size), strict=True))
        for features_nF, labels_n in (
            (layer.train_features, layer.train_targets), (layer.val_features, layer.val_targets),
        )
    )  # fmt: skip
    dtype = torch.get_default_dtype()
    torch.set_default_dtype(torch.float64)  # in which pyDVL allocates
    try:
        with warnings.catch_warnings(action="ignore"):
            model = nn.Sequential(copy.deepcopy(layer.head).double().requires_grad_())
            ekfac = ekfac_class(model, update_diagonal=True).fit(train)
            ((_, (_, _, _, diagonal_P)),) = ekfac.ekfac_representation
            ekfac.hessian_regularization = damping * diagonal_P.mean().item()
            factor_1P = sum(ekfac.influence_factors(*batch).sum(0, keepdim=True) for batch in val)
            factor_1P = factor_1P / len(layer.val_targets)
            scores = [ekfac.influences_from_factors(factor_1P, *batch)[0] for batch in train]
    finally:
        torch.set_default_dtype(dtype)
    scores_n = torch.cat(scores).detach() / len(layer.train_targets)
    if not scores_n.isfinite().all():
        raise UsageError("the influence scores of pyDVL are not finite: check that training did not diverge.")
    return scores_n
