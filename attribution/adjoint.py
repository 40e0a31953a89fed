"""One step of a run backwards: the transposed derivative of a local step and of what its round does besides.

With lambda the adjoint of the rows after the step and nu that of the momentum, for "adapt, then combine":

    mu    = W' lambda                     (the gossip step, transposed; parameters and statistics)
    rho   = nu - lr mu                    (adjoint of the gradient; Nesterov: nu - lr (1 + beta) mu)
    lambda <- mu + H rho + wd rho,  nu <- beta rho        (Nesterov: nu <- beta (rho + lr mu))

Other lines at the end of a round (:mod:`communication.linear_round`) give other mu and nu, and adjoints of the
protocol's own matrices. The adjoint of a drift, which is added to all gradients of a round, is the sum of their rho.

Adam, with t the steps that a worker has made, this one included, c1 = 1 - b1^t, c2 = 1 - b2^t and r = sqrt(v' / c2), is

    m' = b1 m + (1 - b1) g,   v' = b2 v + (1 - b2) g^2,   x' = d x - lr (m' / c1) / (r + eps)

where d = 1, and 1 - lr wd for AdamW. Floats of a row do not interact, so each derivative is one number for each. With
alpha and beta, the adjoints of m' and v', in the place of nu:

    alpha <- alpha + mu dx'/dm',   beta <- beta + mu dx'/dv'
    rho    = (1 - b1) alpha + 2 (1 - b2) g beta
    lambda <- d mu + H rho,   alpha <- b1 alpha,   beta <- b2 beta   (Adam's weight decay is part of g: + wd rho)

Where v' is tiny, eps alone bounds these slopes.

All of it also holds for Q adjoints at once, one for each of several objectives: they come first, as in [Q, N, D].

Legend: N workers, P trainable floats, D floats a row, S floats of an optimizer's state (P of momentum; m, v and the
number of steps of Adam), B batch, Q objectives.
"""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from dataclasses import dataclass, field

import numpy as np
import torch
from scipy import sparse
from torch import Tensor

from decentralized.attribution.trajectory import AdamStep, Step, StepAdjoint, Trajectory
from decentralized.communication.linear_round import KEPT, Coefficient, Line, LinearRound, transposed
from decentralized.utils.process.devices import send

# PyTorch warns about its sparse tensors, whose matrices here are valid by construction.
warnings.filterwarnings("ignore", "Sparse (CSR tensor support|invariant checks)", UserWarning)

Products = dict[tuple[int, str], Tensor]  # by the place of a line in its round, and by source, as in Sent.sources


@dataclass
class Adjoint:
    """The adjoints of the rows [N, D], of the optimizers' state [N, S] and of a protocol's other matrices [., P] at one
    instant of the run."""

    rows_ND: Tensor
    momentum_NS: Tensor
    others: dict[str, Tensor] = field(default_factory=dict)

    @classmethod
    def from_gradient(cls, gradient_ND: Tensor, S: int) -> Adjoint:
        """Return the adjoint at the end of the run, from the gradient of an objective of the rows."""
        return cls(gradient_ND.clone(), gradient_ND.new_zeros(*gradient_ND.shape[:-1], S))


def multiply_transposed(coefficient: Coefficient | None, adjoint_ND: Tensor) -> Tensor:
    """Return the product of a transposed coefficient (see :class:`communication.linear_round.Line`; None: the identity)
    with an adjoint."""
    device, dtype = adjoint_ND.device, adjoint_ND.dtype
    if coefficient is None:
        return adjoint_ND
    if isinstance(coefficient, np.ndarray):
        return send(torch.as_tensor(coefficient, dtype=dtype), device)[:, None] * adjoint_ND
    if not isinstance(coefficient, sparse.csr_array):
        return coefficient * adjoint_ND
    if coefficient.shape[0] <= 64:
        return send(torch.as_tensor(coefficient.T.toarray(), dtype=dtype), device) @ adjoint_ND
    matrix = coefficient.T.tocsr()
    parts = matrix.indptr, matrix.indices, matrix.data.astype(str(dtype).removeprefix("torch."))
    starts, columns, values = (send(torch.from_numpy(part), device) for part in parts)
    matrix_NN = torch.sparse_csr_tensor(starts, columns, values, matrix.shape)
    if adjoint_ND.dim() == 2:
        return matrix_NN @ adjoint_ND
    return torch.stack([matrix_NN @ one_ND for one_ND in adjoint_ND])


def multiply_by_applied_weights(around: LinearRound, adjoint_NP: Tensor) -> Tensor:
    """Return W' times an adjoint, for the weights that a round really applies: W[k, j] is the share of a move of worker
    j's parameters that its lines pass on to worker k. The move counts wherever they read these parameters, before or
    after the local steps. So both orders of gossip have the graph's W."""

    def multiply(line: Line, source: str, arriving_NP: Tensor) -> Tensor:
        return multiply_transposed(line.sources[source], arriving_NP)

    adjoints = transposed((*around.begin, *around.lines), {"rows": adjoint_NP}, multiply)
    parts = [adjoints[name] for name in ("rows", "before") if name in adjoints]
    return sum(parts, torch.zeros_like(adjoint_NP))


def backpropagate_round_end(step: Step, adjoint: Adjoint, P: int, arrived: Products | None = None) -> Adjoint:
    """Return mu and nu, the adjoints before what follows the last local step of a round. ``adjoint`` stays as it is.
    ``arrived`` is filled with the adjoint that each matrix multiplies."""
    around, multiply_back = step.round, step.multiply_back or multiply_transposed
    if not step.last:
        return adjoint

    def unmix_rows() -> Tensor:
        if not step.own_floats:
            return multiply_back(around.mixing, adjoint.rows_ND)
        sent_NX, own_NX = adjoint.rows_ND.tensor_split([-step.own_floats], -1)
        return torch.cat([multiply_back(around.mixing, sent_NX), own_NX], -1)

    if around.end is None and not around.mix_momentum and arrived is None:  # parameters and statistics at once
        return Adjoint(unmix_rows(), adjoint.momentum_NS, adjoint.others)

    def multiply(line: Line, source: str, adjoint_NP: Tensor) -> Tensor:
        if arrived is not None and isinstance(line.sources[source], sparse.csr_array):
            arrived[around.lines.index(line), source] = adjoint_NP
        return multiply_back(line.sources[source], adjoint_NP)

    after = {"rows": adjoint.rows_ND[..., :P], "momentum": adjoint.momentum_NS, **adjoint.others}
    before = transposed(around.lines, after, multiply)
    mu_NP, nu_NS = (
        before.pop(name) if name in before else torch.zeros_like(after[name]) for name in ("rows", "momentum")
    )
    if P == adjoint.rows_ND.shape[-1]:
        return Adjoint(mu_NP, nu_NS, before)
    rows_ND = unmix_rows().clone()  # statistics are averaged whatever lines do
    rows_ND[..., :P] = mu_NP
    return Adjoint(rows_ND, nu_NS, before)


def compute_gradient_adjoint(trajectory: Trajectory, t: int, adjoint: Adjoint) -> tuple[Adjoint, Tensor]:
    """Return the adjoints (mu, nu) before the end of the round, and rho [N, P], zero for workers that did not train.
    For Adam, the first ones have alpha and beta before the step already."""
    step, adam, P = trajectory.step(t), trajectory.adam_step(t), trajectory.P
    mixed = backpropagate_round_end(step, adjoint, P)
    mu_NP = mixed.rows_ND[..., :P]
    if adam is not None:
        state_NS = mixed.momentum_NS.clone()
        alpha_NP, beta_NP = state_NS[..., :P], state_NS[..., P : 2 * P]
        alpha_NP.addcmul_(mu_NP, adam.first_slope_NP)
        beta_NP.addcmul_(mu_NP, adam.second_slope_NP)
        rho_NP = (beta_NP * adam.gradient_NP).mul_(2 * (1 - adam.beta2_N1)).addcmul_(alpha_NP, 1 - adam.beta1_N1)
        alpha_NP.mul_(adam.beta1_N1)
        beta_NP.mul_(adam.beta2_N1)
        return Adjoint(mixed.rows_ND, state_NS, mixed.others), rho_NP
    rho_NP = torch.sub(mixed.momentum_NS, mu_NP, alpha=step.lr * (1 + trajectory.momentum * trajectory.nesterov))
    if step.active is not None:
        is_idle_N = torch.ones(rho_NP.shape[-2], dtype=torch.bool, device=rho_NP.device)
        is_idle_N[list(step.active)] = False
        rho_NP.masked_fill_(is_idle_N[:, None], 0.0)
    return mixed, rho_NP


def backpropagate_step(
    trajectory: Trajectory, t: int, rows_ND: Tensor, adjoint: Adjoint
) -> tuple[Adjoint, StepAdjoint]:
    """Return the adjoints before step t, from those after it and the rows before it, and what the step did with them.

    ``adjoint`` is overwritten: a large fleet's row is tens of megabytes, and fresh memory costs more than the
    arithmetic on it."""
    step, adam, P = trajectory.step(t), trajectory.adam_step(t), trajectory.P
    mixed, rho_NP = compute_gradient_adjoint(trajectory, t, adjoint)
    back = trajectory.step_adjoint(t, rows_ND, rho_NP, mixed.rows_ND[..., P:])
    lambda_ND, nu_NS, others = mixed.rows_ND, mixed.momentum_NS, dict(mixed.others)
    lambda_NP = lambda_ND[..., :P]
    if step.round.drifts:
        others["drift"] = others["drift"] + rho_NP if "drift" in others else rho_NP.clone()
    if adam is not None:
        lambda_NP.mul_(adam.decay_N1)
    elif trajectory.nesterov:  # rho + lr mu
        nu_NS = torch.sub(nu_NS, lambda_NP, alpha=step.lr * trajectory.momentum)
    else:
        nu_NS = rho_NP
    lambda_NP.add_(back.rows_ND[..., :P]).add_(rho_NP, alpha=trajectory.weight_decay)
    lambda_ND[..., P:] = back.rows_ND[..., P:]
    if adam is None:
        nu_NS.mul_(trajectory.momentum)
        if step.active is not None:  # workers that did not train kept their momentum
            idle = sorted({*range(nu_NS.shape[-2])} - {*step.active})
            nu_NS[..., idle, :] = mixed.momentum_NS[..., idle, :]
    if step.reset:
        nu_NS[..., list(step.reset), :] = 0.0
    if step.first and others:  # what the round kept from its start, and the lines before its local steps
        before = {"rows": lambda_NP, "momentum": nu_NS, **others}
        for name, source in KEPT.items():
            if name in before:
                before[source] = before[source] + before.pop(name)
        multiply = step.multiply_back or multiply_transposed
        others = transposed(step.round.begin, before, lambda line, name, one_NP: multiply(line.sources[name], one_NP))
        lambda_NP.copy_(others.pop("rows"))
        nu_NS = others.pop("momentum")
    return Adjoint(lambda_ND, nu_NS, others), back


def differentiate_adam_step(
    before_NP: Tensor, first_NP: Tensor, second_NP: Tensor, steps_N1: Tensor, trained_N: Tensor, *,
    lr: float, beta1: float, beta2: float, eps: float, decay: float, weights_N: Sequence[float] = (),
) -> AdamStep:  # fmt: skip
    """Return the derivative of the step from the first moment ``before_NP`` to these moments. ``steps_N1``: the number
    of steps that each worker has made by then; ``decay``: wd where it is no part of the gradient;
    ``weights_N``: what multiplies the lr and the eps of each worker (default: 1)."""
    weights_N1 = send(torch.tensor(weights_N, dtype=first_NP.dtype)[:, None], first_NP.device) if weights_N else 1.0
    idle_N1 = ~trained_N[:, None]
    steps_N1 = steps_N1.double().clamp(min=1)  # 1 - b2^t would lose digits
    c1_N1, c2_N1 = ((1 - beta**steps_N1).to(first_NP) for beta in (beta1, beta2))
    root_NP = (second_NP / c2_N1).sqrt_()
    bounded_NP = root_NP + eps * weights_N1
    first_slope_NP = (-lr * weights_N1 / c1_N1).masked_fill(idle_N1, 0.0) / bounded_NP
    second_slope_NP = (first_slope_NP * first_NP).div_(root_NP).div_(bounded_NP).div_(-2 * c2_N1)
    second_slope_NP.masked_fill_(root_NP == 0, 0.0)
    gradient_NP = torch.sub(first_NP, before_NP, alpha=beta1).div_(1 - beta1)
    numbers = (torch.ones_like(steps_N1) * value for value in (beta1, beta2, 1 - lr * decay * weights_N1))
    scales = (number_N1.to(first_NP).masked_fill(idle_N1, 1.0) for number_N1 in numbers)
    return AdamStep(first_slope_NP, second_slope_NP, gradient_NP, *scales)
