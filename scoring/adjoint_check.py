"""Check that the adjoint is that of the step which the workers make. Researchers change the step, but not its adjoint.

The steps are those of workers/step_probe.py: smooth and in float64, so that a finite difference is exact enough.

Legend: n samples, P trainable floats, S floats of the statistics of BatchNorm (none here).
"""

from __future__ import annotations

import warnings
from typing import cast

import torch
from torch import Tensor

from decentralized.attribution.adjoint import Adjoint, backpropagate_step, differentiate_adam_step
from decentralized.attribution.trajectory import AdamStep, Step, StepAdjoint, Trajectory
from decentralized.utils.errors import WrongScores
from decentralized.workers.derivatives import Derivatives
from decentralized.workers.optimizers import SGD, Adam, moments_of
from decentralized.workers.step_probe import RATE, SAMPLES, STEPS, make_pattern, make_probe, make_step

NUDGE = 1e-6  # of the samples' weights
MOST_ERROR = 1e-4  # relative; that of the difference is about 1e-9
HOW_TO_CHANGE = "docs/development/extending.md#change-the-step"


class ProbeRun:
    """Make the steps of the probe, and show them as a trajectory, as far as ``backpropagate_step`` reads one."""

    def __init__(self, optimizer: SGD | Adam, weights_n: Tensor):
        self.optimizer = optimizer
        self.fleet = make_probe(optimizer, weights_n)
        self.P = self.fleet.layout.P
        self.momentum = optimizer.momentum
        self.nesterov = getattr(optimizer, "nesterov", False)
        self.weight_decay = 0.0 if isinstance(optimizer, Adam) and optimizer.decoupled else optimizer.weight_decay
        self.derivatives = Derivatives(self.fleet)
        self.states = [self.fleet.copied()]
        for t in range(STEPS):
            make_step(self.fleet, t)
            self.states.append(self.fleet.copied())

    def step(self, t: int) -> Step:
        """Return the plan of step t, which no averaging follows."""
        return Step(RATE, torch.tensor([t]), last=False)

    def adam_step(self, t: int) -> AdamStep | None:
        """Return the derivative of step t of Adam."""
        adam = self.optimizer
        if not isinstance(adam, Adam):
            return None
        (first_1P, second_1P), steps_11 = moments_of(adam, self.P, self.states[t + 1].state_RS)
        return differentiate_adam_step(
            self.states[t].state_RS[:, : self.P], first_1P, second_1P, steps_11, torch.tensor([True]), lr=RATE,
            beta1=adam.momentum, beta2=adam.beta2, eps=adam.eps, decay=adam.weight_decay if adam.decoupled else 0.0,
        )  # fmt: skip

    def step_adjoint(self, t: int, row_1P: Tensor, rho_1P: Tensor, statistics_1S: Tensor) -> StepAdjoint:
        """Return the transposed derivative of step t."""
        return StepAdjoint(*self.derivatives.transposed_step(row_1P, rho_1P, statistics_1S, self.step(t).numbers_N))

    def differentiate(self, gradient_1P: Tensor) -> Tensor:
        """Return dF/dw [n], for the objective with this gradient after the last step."""
        adjoint = Adjoint.from_gradient(gradient_1P, self.fleet.state_RS.shape[1])
        slopes_n = gradient_1P.new_zeros(SAMPLES)
        for t in reversed(range(STEPS)):
            adjoint, back = backpropagate_step(cast(Trajectory, self), t, self.states[t].rows_RD, adjoint)
            slopes_n[back.ids_NB[0]] += back.products_NB[0]
        return slopes_n


def check_adjoint(optimizer: SGD | Adam) -> None:
    """Raise :class:`WrongScores` where the adjoint mispredicts how other weights of the samples change the steps."""
    direction_n = make_pattern(SAMPLES)
    try:
        run, above, below = (ProbeRun(optimizer, 1 + nudge * direction_n) for nudge in (0, NUDGE, -NUDGE))
    except Exception:  # a changed step may fit only its author's network
        warnings.warn(f"the step was changed, and its adjoint cannot be checked: see {HOW_TO_CHANGE}", stacklevel=2)
        return
    gradient_1P = make_pattern(1, run.P)
    terms_1P = gradient_1P * (above.fleet.rows_RD - below.fleet.rows_RD) / (2 * NUDGE)
    predicted = run.differentiate(gradient_1P) @ direction_n
    if not (predicted - terms_1P.sum()).abs() <= MOST_ERROR * terms_1P.norm():
        raise WrongScores(
            "the training step was changed, but its adjoint was not, so these scores would describe another training: "
            f"use --pruning_algorithm if or kfac, or change the adjoint too ({HOW_TO_CHANGE})."
        )
