"""Score each training sample by IF, DICE or Delete. Read next: visualization/plot_utils.py.

A score estimates by how much the validation objective L would rise if the sample were left out. So a positive score
means that the sample helps. For classes, L is the mean of 1 - p(label). Its gradient is that of the cross-entropy with
the weight p(label) for each sample. For other tasks, L is the loss (--objective).

Each method gets the finished stage 1 as a ``Trajectory`` (attribution/trajectory.py), which replays it and computes
gradients. Its ``sample_products(rows, directions)`` returns <direction_j, grad loss_i(row_j)> for every sample.
The exact derivative of the whole training, ``cascade``, is in attribution/cascade.py, and the influence function
through all layers in attribution/kfac.py.

In the formulas, worker j holds sample i among its n_j samples. x_j^t are its parameters before step t, and W is the
mixing matrix. w_i is the weight of the sample in training, and q_j = 1/N that of the worker in the objective (--target
can name one worker instead). A scored step stands for S_t steps of the training.

DICE and Delete have two formulas each (--score_formula). Their sections give the published ones. The last section gives
our centred ones, and says how and why they differ. They are the default unless the training is short
(scoring/formulas.py).

DICE and Delete take a sample's gradient in evaluation mode. So unlike the real step, it omits BatchNorm's batch
statistics. The effect on the ranks was not measured.

Legend: N workers, P trainable floats, D floats a row, n training samples, v validation samples, B batch, F features,
A = F + 1 with a bias, C outputs.
"""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple, cast

import torch
from torch import Tensor, nn

from decentralized.attribution import if_variants
from decentralized.attribution.adjoint import (
    Adjoint,
    backpropagate_step,
    compute_gradient_adjoint,
    multiply_by_applied_weights,
)
from decentralized.attribution.if_variants import ConvergenceWarning
from decentralized.attribution.lazy_rows import LazyRows, split_rows
from decentralized.attribution.method import (
    Limits,
    Memory,
    Method,
    Options,
    average_rows,
    compute_objective,
    weigh_workers,
)
from decentralized.attribution.trajectory import LastLayer, SamplingTrajectory, StoredTrajectory, Trajectory
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import Progress

# ---- IF: the influence function of the last layer --------------------------------------------------------------------
#
#     score_i = (1/n) <grad L, (G + delta I)^-1 grad loss_i>                        (Koh and Liang, ICML 2017)
#
# Gradients are taken for the last linear layer of the final averaged model. G is the curvature of the training loss,
# and delta damps its inverse. With a the inputs of the layer, p the softmax output and r = p - onehot(label), a
# sample's gradient is the outer product r a'. G is the second moment of z a', where z = sum_c sqrt(p_c) (e_c - p).
# EKFAC (George et al., NeurIPS 2018) keeps its diagonal d in the eigenvectors Q_g of z z' and Q_a of a a':
#
#     d = mean over training of (Q_g' z)^2 (Q_a' a)^2'
#     V = mean over validation of (Q_g' r)(Q_a' a)'
#     score_i = (1/n) (Q_g' r_i)' [V / (d + delta)] (Q_a' a_i)
#
# Where workers count alike (--worker_weights equal), a sample has the weight 1/(N n_j) in the training. That takes the
# place of 1/n, except with --score_formula published.
#
# All this takes O(n + v) work, in float64 because the inverse magnifies rounding. With the objective "loss", the
# numbers equal those of pyDVL's EkfacInfluence with update_diagonal=True and hessian_regularization=delta.
# attribution/if_variants.py has other losses than cross-entropy, and the call of pyDVL itself.


def score_by_last_layer(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
    """Return the scores at the final consensus model, which stands for the nodes (``target`` worker:K: at worker K's).
    Warn where the layer is far from the optimum that influence functions assume."""
    layer = if_variants.read_last_layer(trajectory, options.target)
    if options.if_backend == "pydvl":
        found_n = if_variants.score_with_pydvl(layer, if_variants.DAMPING)
    elif layer.train_curvatures is None:  # outputs depend on each other: cross-entropy
        found_n = score_with_ekfac(
            layer.head, layer.train_features, layer.train_targets, layer.val_features, layer.val_targets,
            train_weights_n=layer.train_weights, val_weights_v=layer.val_weights,
            residuals=(layer.train_residuals, layer.val_residuals) if layer.has_own_loss else None,
            get_curvature=lambda: load_curvature(layer),
        )  # fmt: skip
    else:
        found_n = if_variants.score_with_gauss_newton(layer)
    is_held_n = trajectory.worker_of_n.cpu() >= 0
    scores_n = torch.zeros(len(is_held_n), dtype=torch.float64)
    scores_n[is_held_n] = found_n.cpu()
    if options.is_weighted:
        scores_n *= weigh_samples(trajectory, len(found_n) / trajectory.num_workers)
    else:
        scores_n *= trajectory.sample_weights_n > 0
    if doubt := if_variants.doubt_convergence(layer, trajectory.weight_decay):
        warnings.warn(
            f"scores of 'if' may be unreliable: {doubt}. To rank single samples, train longer, average more often, or "
            "use 'kfac' or 'cascade' (docs/manual/influence.md)",
            ConvergenceWarning,
            stacklevel=2,
        )
    progress(1)
    return scores_n


IF = Method(
    score_by_last_layer,
    reads=("target",),
    reads_newer=("if_backend", "objective", "is_weighted"),
    needs_steps=True,
    title="influence function (if)",
    limits=Limits(needs_derivative=False, needs_converged_layer=True),
    memory=lambda options: None,
)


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
    residuals: tuple[Tensor | LazyRows, Tensor] | None = None,
    get_curvature: Callable[[], Curvature] | None = None,
) -> Tensor:
    """Return the influence of each training sample on the mean validation cross-entropy: [n], float64.

    ``features`` are the inputs of ``head`` in evaluation mode, computed once; they may live on another
    device and go to that of ``head`` by batches of ``batch_size``, which bounds the memory and changes
    scores by rounding only. ``regularization`` is delta, added to every eigenvalue of G; the default is
    0.1 times their mean, which adapts to the scale of the features. For a layer trained to convergence
    with weight decay, that decay is the natural delta. ``weights``: of the samples' losses (default: 1).
    ``residuals``: the derivatives [n, C] and [v, C] of another loss, with its weights. ``get_curvature``: a shared fit.

    Neither ``head`` nor a global random generator is changed or read. Raises :class:`UsageError` for data that do not
    fit the layer, a bad setting, and features or weights that are not finite."""
    parts = (train_features_nF, train_labels_n), (val_features_vF, val_labels_v)
    if_variants.check_inputs(head, *parts, batch_size, regularization)
    n, v = len(train_labels_n), len(val_labels_v)
    layer_CA = join_parameters(head)
    weights_n = torch.ones(n) if train_weights_n is None else train_weights_n
    weights_v = torch.ones(v) if val_weights_v is None else val_weights_v

    # 1. The eigenvectors Q, and the damped diagonal of G in their basis.
    if get_curvature:
        Q_CC, Q_AA, damped_CA = get_curvature()
    else:
        Q_CC, Q_AA, damped_CA = fit_curvature(layer_CA, train_features_nF, weights_n, regularization, batch_size)

    def read_gradients(part: int) -> Iterator[tuple[Tensor, Tensor]]:
        """Yield a [B, A] and the weighted r [B, C] of the training (0) or the validation samples (1)."""
        features, labels = parts[part]
        own = None if residuals is None else split_rows(residuals[part], batch_size)
        batches = read_batches(layer_CA, features, (weights_n, weights_v)[part], batch_size)
        for (a_BA, p_BC, w_B1), labels_B in zip(batches, labels.split(batch_size), strict=True):
            classes_B1 = labels_B.to(layer_CA.device, torch.int64)[:, None]
            r_BC = p_BC.scatter_add(1, classes_B1, -torch.ones_like(p_BC[:, :1]))
            yield a_BA, r_BC * w_B1 if own is None else next(own).to(layer_CA)

    # 2. The validation gradient, divided by d + delta, times the gradient of each training sample.
    V_CA = sum((r_BC @ Q_CC).T @ (a_BA @ Q_AA) for a_BA, r_BC in read_gradients(1)) / v
    direction_CA = Q_CC @ (V_CA / damped_CA) @ Q_AA.T
    scores = [(a_BA @ direction_CA.T * r_BC).sum(1) for a_BA, r_BC in read_gradients(0)]
    scores_n = torch.cat(scores) / n
    if not scores_n.isfinite().all():
        raise UsageError(if_variants.NOT_FINITE)
    return scores_n


class Curvature(NamedTuple):
    """Hold G + delta I as the eigenvectors Q_g and Q_a, and d + delta."""

    Q_CC: Tensor
    Q_AA: Tensor
    damped_CA: Tensor

    def solve(self, gradient_CA: Tensor) -> Tensor:
        """Return (G + delta I)^-1 times a gradient."""
        return self.Q_CC @ (self.Q_CC.T @ gradient_CA @ self.Q_AA / self.damped_CA) @ self.Q_AA.T


def fit_curvature(
    layer_CA: Tensor, features_nF: Tensor, weights_n: Tensor, delta: float | None = None, batch_size: int = 1024
) -> Curvature:
    """Return the damped curvature of the cross-entropy of these training samples."""
    n = len(features_nF)
    batches = partial(read_batches, layer_CA, features_nF, weights_n, batch_size)
    Q_CC, Q_AA = (torch.linalg.eigh(factor / n)[1] for factor in sum_factors(layer_CA, batches()))
    d_CA = sum_diagonal(Q_CC, Q_AA, batches()) / n
    return damp_curvature(Q_CC, Q_AA, d_CA, delta)


def load_curvature(layer: LastLayer) -> Curvature:
    """Return the curvature of a run's last layer. The scores and the test of harm share one fit."""
    if "ekfac" not in layer.fits:
        weights_n = torch.ones(len(layer.train_targets)) if layer.train_weights is None else layer.train_weights
        layer.fits["ekfac"] = fit_curvature(join_parameters(layer.head), layer.train_features, weights_n)
    return layer.fits["ekfac"]


def sum_factors(layer_CA: Tensor, batches: Iterator[tuple[Tensor, Tensor, Tensor]]) -> tuple[Tensor, Tensor]:
    """Return the sums of z z' [C, C] and of a a' [A, A]. Real owners add theirs up, and likewise the diagonal."""
    C, A = layer_CA.shape
    factor_CC, factor_AA = layer_CA.new_zeros(C, C), layer_CA.new_zeros(A, A)
    for a_BA, p_BC, w_B1 in batches:
        z_BC = compute_z(p_BC)
        factor_CC.addmm_((z_BC * w_B1).T, z_BC)
        factor_AA.addmm_((a_BA * w_B1).T, a_BA)
    if not (factor_CC.isfinite().all() and factor_AA.isfinite().all()):
        raise UsageError(if_variants.NOT_FINITE)
    return factor_CC, factor_AA


def sum_diagonal(Q_CC: Tensor, Q_AA: Tensor, batches: Iterator[tuple[Tensor, Tensor, Tensor]]) -> Tensor:
    """Return n times d [C, A]."""
    total_CA = Q_CC.new_zeros(len(Q_CC), len(Q_AA))
    for a_BA, p_BC, w_B1 in batches:
        total_CA.addmm_(((compute_z(p_BC) @ Q_CC).square() * w_B1).T, (a_BA @ Q_AA).square())
    return total_CA


def compute_z(p_BC: Tensor) -> Tensor:
    """Return sum_c sqrt(p_c) (e_c - p) of each sample [B, C]."""
    root_BC = p_BC.sqrt()
    return root_BC - p_BC * root_BC.sum(1, keepdim=True)


def damp_curvature(Q_CC: Tensor, Q_AA: Tensor, d_CA: Tensor, delta: float | None = None) -> Curvature:
    """Return G + delta I. The default delta is a share of the mean of d."""
    if delta is None:
        delta = if_variants.DAMPING * d_CA.mean().item()
    if delta < 1e-24:  # rounding is all that is left of G
        raise UsageError(
            "the Fisher matrix of 'if' is zero: the last layer predicts all classes equally (train the model first) or "
            "is certain of every sample. Pass a regularization to replace it."
        )
    return Curvature(Q_CC, Q_AA, d_CA + delta)


def join_parameters(head: nn.Linear) -> Tensor:
    """Return the weights of a layer with its bias as the last column [C, A], in float64."""
    parameters = [head.weight] if head.bias is None else [head.weight, head.bias[:, None]]
    return torch.cat(parameters, 1).detach().double()


def read_batches(
    layer_CA: Tensor, features_nF: Tensor, weights_n: Tensor, batch_size: int
) -> Iterator[tuple[Tensor, Tensor, Tensor]]:
    """Yield a [B, A], p [B, C] and the weights [B, 1]. (A DataLoader would draw from the global generator.)"""
    ones = layer_CA.shape[1] - features_nF.shape[1]
    for features_BF, weights_B in zip(features_nF.split(batch_size), weights_n.split(batch_size), strict=True):
        a_BA = nn.functional.pad(features_BF.detach().to(layer_CA), (0, ones), value=1.0)
        yield a_BA, (a_BA @ layer_CA.T).softmax(1), weights_B.to(layer_CA)[:, None]


# ---- DICE: the influence that spreads to the neighbours --------------------------------------------------------------
#
#     score_i = (w_i / n_j) sum_t S_t lr_t <v_j, grad loss_i(x_j^t)>                (Zhu et al., ICLR 2025)
#     v_j = q_j grad L(x_j^t) + sum_k q_k W[k, j] grad L(x_k^{t+1})                 (one hop)
#
# A step on sample i moves worker j, and the averaging passes the share W[k, j] of that move on to worker k. DICE adds
# up by how much L falls at j before the averaging, and at all receivers after it, j included. It scores --dice_rounds
# evenly spaced steps t (default 5). With the default of one hop, momentum has not yet acted on the sample's gradient.
#
# For r = --dice_hops > 1, the gradients of L after up to r rounds are propagated back to step t, through the averaging,
# the momentum and the Hessians of the steps between (attribution/adjoint.py). That costs r Hessian-vector products for
# each worker, instead of the sum over paths in the paper's Theorem 2. The Hessian is that of the worker which the
# change has reached, as a test against all paths confirms. The paper prints the index of the next worker.


def score_by_dice(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
    """Return the sum over the scored steps of lr <v_j, grad loss_i(x_j^t)> times the factor of :func:`weigh_samples`.

    At a scored step every training sample is scored at its own worker's parameters, as if it were in that batch."""
    if options.is_centred:
        return score_by_centred_dice(cast(StoredTrajectory, trajectory), options, progress)
    scores_n = torch.zeros((), dtype=torch.float64)
    for t, num_steps in select_steps(trajectory.num_steps, options.dice_hops, options.dice_rounds):
        products_n = differentiate_step(trajectory, t, options)
        scores_n = scores_n - products_n * weigh_samples(trajectory, num_steps)
        progress(1)
    return scores_n


def estimate_dice_memory(options: Options) -> Memory:
    """Return the memory of DICE, which holds a state for each hop."""
    if options.is_centred or options.dice_hops == 1:
        return Memory(4, 5, has_snapshots=not options.is_centred)
    return Memory(4, 5 + options.dice_hops, has_hessians=True, remedy="fewer --dice_hops")


def count_dice_ticks(trajectory: Trajectory, options: Options) -> int:
    """Return the length of DICE's progress bar."""
    if options.is_centred:
        return 2
    return len(select_steps(trajectory.num_steps, options.dice_hops, options.dice_rounds))


DICE = Method(
    score_by_dice,
    reads=("target", "dice_hops", "dice_rounds"),
    reads_newer=("objective", "is_centred"),
    ticks=count_dice_ticks,
    is_batched=True,
    needs_steps=True,
    title="DICE (dice)",
    limits=Limits(needs_linear_lines=True, needs_short_training=True),
    memory=estimate_dice_memory,
)


def differentiate_step(trajectory: Trajectory, t: int, options: Options) -> Tensor:
    """Return -lr <v_j, grad loss_i(x_j^t)> for each sample [n]."""
    states = replay_rows(trajectory, t, options.dice_hops)

    def compute_gradient(s: int) -> Tensor:
        with allow_sampling(trajectory, t):
            return compute_objective(trajectory, states[s], options.target)[1]  # row k: q_k grad L(x_k^{t+s})

    rho_NP = propagate_gradients(trajectory, t, states, compute_gradient)
    return trajectory.sample_products(states[0], rho_NP).double().cpu()


def propagate_gradients(
    trajectory: Trajectory, t: int, states: list[Tensor], compute_gradient: Callable[[int], Tensor]
) -> Tensor:
    """Return rho [N, P], whose row j is -lr v_j.

    ``states[s]``: the rows before step t + s. ``compute_gradient(s)`` returns a new tensor [N, D] with the gradient of
    the objective there. Each is computed only when it is needed, to save memory.
    """
    # The receivers' term. An adjoint is the derivative of the objective with respect to the rows and their momentum.
    gradient_ND = compute_gradient(len(states) - 1)
    adjoint = Adjoint(gradient_ND, gradient_ND.new_zeros(()).expand(*gradient_ND.shape[:-1], trajectory.state_size))
    for s in range(len(states) - 2, 0, -1):  # only for more than one hop
        trajectory.check_adjoint()
        adjoint = backpropagate_step(trajectory, t + s, states[s], adjoint)[0]
        adjoint.rows_ND += compute_gradient(s)
    rho_NP = compute_gradient_adjoint(trajectory, t, adjoint)[1]  # -lr times the transposed W times the adjoint
    del adjoint, gradient_ND

    # The term of the sample's own worker, before the averaging.
    own_NP = compute_gradient(0)[..., : trajectory.P]
    if (adam := trajectory.adam_step(t)) is not None:
        return rho_NP.add_(adam.slope_NP * own_NP)
    step = trajectory.step(t)
    lr = step.lr * (1 + trajectory.momentum * trajectory.nesterov)
    active = slice(None) if step.active is None else list(step.active)
    rho_NP[..., active, :] = rho_NP[..., active, :].sub_(own_NP[..., active, :], alpha=lr)
    return rho_NP


def replay_rows(trajectory: Trajectory, t: int, hops: int) -> list[Tensor]:
    """Return the rows [N, D] before steps t .. t + hops. The last is no copy, and lasts until the next replay."""
    replay = trajectory.forwards(range(t, t + hops + 1))
    return [rows_ND.clone() if s < t + hops else rows_ND for s, rows_ND in replay]


def allow_sampling(trajectory: Trajectory, t: int) -> contextlib.AbstractContextManager[None]:
    """Allow estimated gradients at step t. Their errors average out over the workers and the scored steps."""
    return trajectory.draw_samples(t) if isinstance(trajectory, SamplingTrajectory) else contextlib.nullcontext()


def select_steps(num_steps: int, hops: int, rounds: int) -> list[tuple[int, float]]:
    """Return evenly spaced steps with the number of steps that each stands for. Each is the middle of these, the last
    with ``hops`` steps after it."""
    last = num_steps - hops
    if last < 0 or hops < 1:
        raise UsageError(f"--dice_hops {hops} must be from 1 to {num_steps}, the number of training steps of this run.")
    rounds = min(rounds, last + 1)
    each = num_steps / rounds
    return [(min(int((c + 0.5) * each), last), each) for c in range(rounds)]


def weigh_samples(trajectory: Trajectory, num_steps: float) -> Tensor:
    """Return w_i num_steps / n_j for the samples [n] of worker j: a step has i in its batch with probability
    B / n_j, and counts it w_i / B."""
    sizes_N, worker_n = trajectory.shard_sizes_N.double().cpu(), trajectory.worker_of_n.cpu()
    return torch.where(worker_n >= 0, num_steps / sizes_N[worker_n], 0.0) * trajectory.sample_weights_n


# ---- Delete: what the steps on a sample did, to first order ----------------------------------------------------------
#
#     score_i = (w_i / (N n_j)) sum_t S_t lr_t <grad L(averaged model at t), grad loss_i(x_j^t)>
#
# The sum runs over --delete_checkpoints steps t. This is TracIn (Pruthi et al., NeurIPS 2020): it estimates the effect
# of deleting a sample without retraining, and knows neither curvature nor neighbours. Under Adam, the derivative of
# Adam's step takes the place of lr. SGD's momentum is left out. So at a momentum of 0.9, the scores are about ten times
# smaller than the change of L. Their ranks stay.


def score_by_delete(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
    """Return the sum over checkpoints of the products of gradients, weighted by learning rate and steps.

    The validation gradient is taken once a checkpoint, at the consensus model, which stands for the nodes (``target``
    'worker:K': at worker K's)."""
    if options.is_centred:
        return score_by_centred_delete(cast(StoredTrajectory, trajectory), options, progress)
    steps = trajectory.checkpoints(options.delete_checkpoints)
    q_N = weigh_workers(trajectory.num_workers, options.target)
    weight_n = weigh_samples(trajectory, trajectory.num_steps / len(steps)) / trajectory.num_workers
    scores_n = torch.zeros((), dtype=torch.float64)
    for t, rows_ND in trajectory.forwards(steps):
        _, gradient_1D = trajectory.validation_gradient(average_rows(rows_ND, q_N))
        direction_NP = gradient_1D[..., : trajectory.P].expand(*gradient_1D.shape[:-2], len(rows_ND), -1)
        lr, adam = trajectory.step(t).lr, trajectory.adam_step(t)
        if adam is not None:
            direction_NP, lr = -(adam.slope_NP * direction_NP), 1.0
        products_n = trajectory.sample_products(rows_ND, direction_NP).double().cpu()
        scores_n = scores_n + lr * products_n * weight_n
        progress(1)
    return scores_n


def count_delete_ticks(trajectory: Trajectory, options: Options) -> int:
    """Return the length of Delete's progress bar."""
    return LATE_MODELS if options.is_centred else len(trajectory.checkpoints(options.delete_checkpoints))


DELETE = Method(
    score_by_delete,
    reads=("target", "delete_checkpoints"),
    reads_newer=("objective", "is_centred"),
    ticks=count_delete_ticks,
    is_batched=True,
    needs_steps=True,
    title="TracIn (delete)",
    limits=Limits(needs_short_training=True),
    memory=lambda options: Memory(2, 3, has_snapshots=not options.is_centred),
)


# ---- centred DICE and Delete: our formulas ---------------------------------------------------------------------------
#
#     c(x) = grad L(x) - beta grad (training loss of all workers)(x)     beta: 1 if L is the loss, 0.1 for the error
#     DICE:    score_i = (w_i / n_j) R <q_j c(x_j) + sum_k q_k W[k, j] c(x_k), grad loss_i(x_j)>   x_k: the final models
#     Delete:  score_i = (w_i / (N n_j)) R mean over x of <c(x), grad loss_i(x)>                 x: late averaged models
#
# At a high learning rate, grad L mostly shows how the model happens to swing at that step, and little of what the data
# have taught it. The published sums give just these steps the largest weights. So three things differ from the papers:
#
# 1. c replaces grad L. The training gradient at the same parameters shares the swing, so the difference has less of it.
# 2. Only late models count, and all alike. R, the sum of the rates of all steps, replaces lr_t and Adam's derivative.
#    It only keeps the published scale.
# 3. These are models that every run stores, so nothing is replayed. DICE takes the workers' final models for both
#    x^t and x^{t+1}, and as W the weights that the last round has applied. Delete takes both gradients at the averaged
#    model.
#
# Point 2 brings most of the gain if the rate decays. Single predictions, real owners and payments keep the
# published formulas. So does a method whose hops, rounds or checkpoints a flag changes.
# So does a short training: there the early steps still count, and the published sums predict a retraining better.

# beta. The error swings less than the loss. Subtracting the gradient of the training error instead hides wrong labels.
CENTRING = {"loss": 1.0, "error": 0.1}
LATE_MODELS = 4  # after 39, 56, 77 and 100 % of the rounds
DRAWN_FOR_ONE, DRAWN_FOR_EACH = 1000, 250  # training samples for a single model, and for each worker's


def centre_gradient(trajectory: StoredTrajectory, rows_MD: Tensor, objective: str, key: int = 0) -> Tensor:
    """Return c(x) [M, P] of M models. Each has its own draw of training samples, which ``key`` seeds."""
    with allow_sampling(trajectory, key):
        _, gradient_MD = trajectory.validation_gradient(rows_MD)
    size = DRAWN_FOR_ONE if len(rows_MD) == 1 else DRAWN_FOR_EACH
    for k, row_1D in enumerate(rows_MD.split(1)):
        gradient_MD[k] -= CENTRING[objective] * trajectory.training_gradient(row_1D, size, key + k)[0]
    return gradient_MD[:, : trajectory.P]


def score_by_centred_dice(trajectory: StoredTrajectory, options: Options, progress: Progress) -> Tensor:
    """Return what a step on each sample would do to the final models of its worker and of the neighbours."""
    own_NP = centre_final_gradients(trajectory, options)
    progress(1)
    passed_on_NP = multiply_by_applied_weights(trajectory.step(trajectory.num_steps - 1).round, own_NP)
    products_n = trajectory.sample_products(trajectory.final(), own_NP + passed_on_NP).double().cpu()
    progress(1)
    return products_n * weigh_samples(trajectory, sum_rates(trajectory))


def centre_final_gradients(trajectory: StoredTrajectory, options: Options) -> Tensor:
    """Return q_k c(x_k) for each worker [N, P]. For the target 'consensus', x_k is the averaged model."""
    rows_ND = trajectory.final()
    q_N = weigh_workers(trajectory.num_workers, options.target)
    models_MD = rows_ND if options.target == "nodes" else average_rows(rows_ND, q_N)
    return q_N.to(rows_ND)[:, None] * centre_gradient(trajectory, models_MD, options.objective)


def score_by_centred_delete(trajectory: StoredTrajectory, options: Options, progress: Progress) -> Tensor:
    """Return the mean product of each sample's gradient with c, over the late models."""
    N = trajectory.num_workers
    products = []
    for key, model_1D in enumerate(trajectory.read_late_models(LATE_MODELS, options.target)):
        centred_1P = centre_gradient(trajectory, model_1D, options.objective, key)
        products.append(trajectory.sample_products(model_1D.repeat(N, 1), centred_1P.expand(N, -1)).double().cpu())
        progress(1)
    progress(LATE_MODELS - len(products))  # a run of very few rounds has fewer
    return torch.stack(products).mean(0) * weigh_samples(trajectory, sum_rates(trajectory)) / N


def sum_rates(trajectory: Trajectory) -> float:
    """Return R, estimated from at most 100 steps."""
    return sum(count * trajectory.step(t).lr for t, count in select_steps(trajectory.num_steps, 1, 100))
