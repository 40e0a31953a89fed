"""The interface to a training run: its states, its steps and their derivatives.

``scoring.recorded_run`` implements it. Attribution methods know neither networks nor data sets, and take every
algorithm whose rounds are local steps and linear maps (:mod:`communication.linear_round`).

Legend: N workers, P trainable floats, D floats a row (parameters, then BatchNorm statistics), S = D - P, B batch,
n samples of the data set, T local steps of the run, Q objectives, R models, C outputs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, Protocol, runtime_checkable

from scipy import sparse
from torch import Tensor, nn

from decentralized.attribution.lazy_rows import LazyRows
from decentralized.communication.linear_round import Coefficient, LinearRound
from decentralized.storage.tensor_files import Unfinished
from decentralized.utils.process.progress import Progress, ignored


@dataclass(frozen=True)
class Step:
    """One local step of the run.

        g_k = grad_k + wd x_k + drift_k;   m_k <- beta m_k + g_k;   x_k <- x_k - lr m_k    for the active workers

    (Nesterov: x_k <- x_k - lr (g_k + beta m_k); Adam: :mod:`attribution.adjoint`). ``numbers_N`` counts each worker's
    own steps, which selects its batch. ``active`` workers train (None: all). The momentum of the workers in ``reset``
    is set to zero before the step. The step is the ``first`` or ``last`` of its ``round``, both, or neither.
    ``multiply_back``: what multiplies adjoints by its transposed coefficients, where other rows lie elsewhere.
    ``own_floats``: so many at the end of a row are not mixed.
    """

    lr: float
    numbers_N: Tensor
    active: tuple[int, ...] | None = None
    reset: tuple[int, ...] = ()
    round: LinearRound = field(default_factory=LinearRound)
    first: bool = True
    last: bool = True
    multiply_back: Callable[[Coefficient | None, Tensor], Tensor] | None = None
    own_floats: int = 0

    @property
    def mixing(self) -> sparse.csr_array | None:
        """The matrix that averages rows, or their statistics alone, after the step."""
        return self.round.mixing if self.last else None


@dataclass(frozen=True)
class AdamStep:
    """The derivative of a step of Adam: dx'/dm', dx'/dv' and the gradient g [N, P], and b1, b2 and d of each worker.

    The symbols are those of :mod:`attribution.adjoint`. For workers that did not train, slopes are 0, and b1, b2
    and d are 1."""

    first_slope_NP: Tensor
    second_slope_NP: Tensor
    gradient_NP: Tensor
    beta1_N1: Tensor
    beta2_N1: Tensor
    decay_N1: Tensor

    @property
    def slope_NP(self) -> Tensor:
        """The derivative dx'/dg of this step alone, -lr in plain gradient descent."""
        second_NP = (2 * (1 - self.beta2_N1)) * self.gradient_NP * self.second_slope_NP
        return second_NP.addcmul_(self.first_slope_NP, 1 - self.beta1_N1)


@dataclass
class StepAdjoint:
    """The transposed derivative of one local step, applied to the adjoints of its results.

    ``rows_ND``: the adjoint of the rows before the step, without the identity part. That is H rho and what the adjoint
    of the batch statistics adds for the parameters, and all of it for the statistics. ``products_NB`` = <rho_k, grad
    loss_i(x_k)> / B_k for the samples ``ids_NB`` (padded with -1).
    """

    rows_ND: Tensor
    products_NB: Tensor
    ids_NB: Tensor


@dataclass
class LastLayer:
    """The last linear layer of a model, with its inputs [m, F] of training and [v, F] of validation samples.

    Training samples are in ascending order. Residuals [m, C], [v, C] and curvatures [m, C] are the first and second
    derivatives of the losses with respect to the outputs; curvatures are None where outputs depend on each other."""

    head: nn.Linear
    train_features: Tensor
    train_targets: Tensor
    val_features: Tensor
    val_targets: Tensor
    train_curvatures: Tensor | None
    train_residuals: Tensor | LazyRows
    val_residuals: Tensor
    train_weights: Tensor | None = None
    val_weights: Tensor | None = None
    has_own_loss: bool = False
    fits: dict[str, Any] = field(default_factory=dict)  # to the training samples; all readers of one model share them


@dataclass
class Sent:
    """The messages at the end of a round: what each matrix of its lines multiplies [N, P], by the line's place and by
    source, and the statistics of BatchNorm [N, S]."""

    sources: dict[tuple[int, str], Tensor]
    statistics_NS: Tensor


class Trajectory(Protocol):
    """Give a scoring method access to a recorded run, which it can replay and differentiate.

    A row is the flat vector of one worker's model: P trainable numbers, followed by the statistics of BatchNorm, D
    numbers in all. N is the number of workers, n the number of samples, and T the number of local steps.
    """

    num_workers: int
    num_steps: int
    epochs: float
    P: int
    state_size: int  # floats that the optimizer remembers of a worker
    momentum: float
    nesterov: bool
    weight_decay: float  # as part of the gradient
    unfinished: Unfinished | None  # where a method may save how far it is, if it takes long

    @property
    def worker_of_n(self) -> Tensor:
        """The worker that holds each sample, -1 for samples outside training."""

    @property
    def shard_sizes_N(self) -> Tensor:
        """The number of samples of each worker."""

    @property
    def sample_weights_n(self) -> Tensor:
        """Return the weight w of each sample in its worker's loss, float64 on the CPU. A removal changes it by -w."""

    @property
    def targets_n(self) -> Tensor:
        """Return the target of each sample as it was trained on, on the CPU: for classes, the number of its class."""

    def sample_losses(self, rows_ND: Tensor) -> Tensor:
        """Return the loss of every training sample under its worker's row, in evaluation mode: [n], float64 on the CPU,
        zero outside training."""

    def sample_outputs(self, rows_ND: Tensor) -> Tensor:
        """Return the outputs [n, C] for every training sample under its worker's row. For classes, they are logits."""

    def step(self, t: int) -> Step:
        """Return the plan of local step t."""

    def adam_step(self, t: int) -> AdamStep | None:
        """Return the derivative of local step t of Adam, None for other optimizers. It is known for the step at which
        ``backwards`` is, and for the last consecutive ones from ``forwards``."""

    def final(self) -> Tensor:
        """Return the rows [N, D] at the end of the run."""

    def forwards(self, steps: Iterable[int]) -> Iterator[tuple[int, Tensor]]:
        """Yield the rows [N, D] before each of these steps (ascending; T is the end), replayed where needed."""

    def backwards(
        self, first: int = 0, progress: Progress = ignored, stop: int | None = None
    ) -> Iterator[tuple[int, Tensor]]:
        """Yield the rows before step t for t = stop-1 .. first (``stop``: T unless given). ``progress`` gets a tick for
        each step that is replayed."""

    def backwards_with_sent(self, progress: Progress = ignored) -> Iterator[tuple[int, Tensor, Sent | None]]:
        """Yield the same for all steps, with the messages after each step that ended a round."""

    def checkpoints(self, count: int) -> list[int]:
        """Return about ``count`` steps, evenly spaced, whose states are cheap to restore."""

    def differentiate_solution(self, gradient_ND: Tensor) -> Tensor | None:
        """Return dF/dw [n] from the gradient of F at the end, where the run has solved for its model. None: it has made
        steps."""

    def validation_gradient(self, rows_RD: Tensor) -> tuple[Tensor, Tensor]:
        """Return the mean validation loss [R] of each row in evaluation mode, and its gradient [R, D]: fresh tensors
        that the caller may overwrite. (For one row and Q objectives: [1, Q] and [Q, 1, D].)"""

    def check_adjoint(self) -> None:
        """Raise ``WrongScores`` where :mod:`attribution.adjoint` differentiates another step than the workers make."""

    def step_adjoint(self, t: int, rows_ND: Tensor, rho_NP: Tensor, statistics_NS: Tensor) -> StepAdjoint:
        """Return the :class:`StepAdjoint` for the adjoints of the gradient and of the updated statistics. The caller
        may overwrite ``rho_NP`` afterwards."""

    def sample_products(self, rows_ND: Tensor, direction_NP: Tensor) -> Tensor:
        """Return <direction_j, grad loss_i(rows_j)> for every training sample i, j its worker, in evaluation mode: [n],
        zero outside training. (For Q directions [Q, N, P]: [Q, n].)"""

    def last_layer(self, weights_N: Tensor) -> LastLayer:
        """Return the last linear layer of the weighted average of the final rows, with its inputs."""

    def shard_gradient(self, rows_ND: Tensor) -> Tensor:
        """Return the sum of w_i grad loss_i(rows_j) over the samples i of worker j, in evaluation mode: [N, P]."""


@runtime_checkable
class SamplingTrajectory(Protocol):
    """Mark a trajectory that can estimate the workers' mean gradients from a part of the samples."""

    def draw_samples(self, t: int) -> AbstractContextManager[None]:
        """Let ``validation_gradient`` and ``shard_gradient`` read only some samples for each worker, drawn by t."""


class StoredTrajectory(Trajectory, Protocol):
    """Mark a simulated run, which has the samples of all workers and some of its models at hand."""

    def read_late_models(self, count: int, target: str) -> Iterator[Tensor]:
        """Yield the last models [1, D] that a run keeps, or those of worker K. Missing ones are replayed."""

    def training_gradient(self, row_1D: Tensor, size: int, key: int) -> Tensor:
        """Estimate the gradient [1, D] of all workers' training loss, from so many samples that ``key`` draws."""
