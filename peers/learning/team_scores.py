"""The ``cascade`` scores of the samples of the owners here. The recursion (:mod:`attribution.cascade`) goes backwards
over the links of the training, and each owner replays only itself, from its journal.

F is the mean over the owners' final models of their loss (of classes: their error) on all validation samples. Its
gradient would give these samples away, so it is a masked sum, and each owner gets only the part for its own model.

Legend: N owners, H owners here, n samples here, D floats of a row, T local steps.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Collection, Iterator
from functools import partial
from pathlib import Path
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution.cascade import check_possible, count_ticks, differentiate_run
from decentralized.attribution.trajectory import Step, StepAdjoint, Trajectory
from decentralized.peers.exchange.masked_rounds import MaskedFleet, MaskedPeerFleet
from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.pools import Pool, TeamRefusal
from decentralized.peers.exchange.post import SCORE
from decentralized.peers.learning.own_rounds import count_rounds
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.learning.team_ridge import add_sums, differentiate_together
from decentralized.peers.upgrade import has_further_exchanges
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.storage.tensor_files import Unfinished
from decentralized.training.protocols import load_protocol
from decentralized.utils.errors import UsageError, WrongScores
from decentralized.utils.process.progress import Progress, bar, ignored
from decentralized.workers.derivatives import Derivatives
from decentralized.workers.worker_vision import Fleet

WHOLE_BITS = 24  # of a scaled gradient: the words have 31 before the point, and 64 owners take 6 of them
ADJOINT_BITS = 10  # of the gradient from which masked adjoints start; they may grow on their way back
NO_SCORES = "no scores are written"
USE_IF = "a classifier can use 'prune' with its default method, IF."


class JournalRun(RecordedRun):
    """Replay the run of a real owner. The results of its exchanges come from its journal."""

    fleet: PeerFleet

    def _advance(self) -> None:
        self.fleet.enter_round(self.find_round(self._now))
        super()._advance()

    def _note_step(self, before_NP: Tensor | None) -> None:
        self.fleet.enter_round(self.find_round(self._now), is_end=True)
        super()._note_step(before_NP)


class MaskedRun(RecordedRun):
    """Replay the simulation of a team with ``--secure_aggregation``, whose transposed products are rounded too."""

    fleet: MaskedFleet

    def step(self, t: int) -> Step:
        """Return the plan of local step t."""
        return dataclasses.replace(super().step(t), multiply_back=self.fleet.multiply_back)


class OwnTrajectory:
    """Show the run of a real owner to the recursion as that of one worker, whose transposed products are exchanges."""

    def __init__(self, run: JournalRun):
        self.run, self.me = run, run.fleet.post.me

    def __getattr__(self, name: str) -> Any:
        return getattr(self.run, name)

    def step(self, t: int) -> Step:
        """Return the plan of local step t, in which the owner is worker 0."""
        step = self.run.step(t)
        return dataclasses.replace(
            step,
            active=None if step.active is None else self._select_own(step.active),
            reset=self._select_own(step.reset),
            multiply_back=partial(self.run.fleet.multiply_back, self.run.find_round(t)),
        )

    def _select_own(self, workers: tuple[int, ...]) -> tuple[int, ...]:
        """Return worker 0 if this owner is among the workers, and else no worker."""
        return (0,) if self.me in workers else ()

    def backwards(
        self, first: int = 0, progress: Progress = ignored, stop: int | None = None
    ) -> Iterator[tuple[int, Tensor]]:
        """Yield the row before each step, the last one first, and name the exchanges of that step back."""
        for t, row_1D in self.run.backwards(first, progress, stop):
            self.run.fleet.post.enter(SCORE, self.run.num_steps - t)
            yield t, row_1D

    def step_adjoint(self, t: int, row_1D: Tensor, rho_1P: Tensor, statistics_1S: Tensor) -> StepAdjoint:
        """Return the transposed derivative of the owner's local step t."""
        step = self.step(t)
        active = None if step.active is None else list(step.active)
        back_1D, products_NB, ids_NB = self.run.derivatives.transposed_step(
            row_1D, rho_1P, statistics_1S, step.numbers_N, active
        )
        return StepAdjoint(back_1D, products_NB[:1], ids_NB[self.me][None])  # by row, and by worker


def score_own_samples(
    job: TeamJob,
    fleet: Fleet,
    pool: Pool,
    stage: Path | None = None,
    unfinished: Unfinished | None = None,
    val_owners: Collection[int] = (),
) -> Tensor:
    """Return the scores [n], float64 and zero outside training. ``fleet``: at the end of the run; ``stage``: the folder
    with states to replay from; ``unfinished``: where the recursion keeps how far it is; ``val_owners``: whose
    validation samples count (default: all)."""
    has_steps = load_protocol(job.config).has_steps
    total_S = None if has_steps else add_sums(job, pool)
    pool.enter(SCORE)
    value, gradient_HD, norm_exponent = differentiate_objective(job, fleet, pool, val_owners)
    if total_S is not None:  # all models are one, and each owner has the gradient of its part of F
        slopes_n = differentiate_together(job, total_S, gradient_HD[0].double() * len(pool.present))
        pool.enter(SCORE, 1)
    else:
        trajectory = open_trajectory(job, fleet, stage)
        if has_further_exchanges(pool.team_format):  # older owners do not send this count
            check_second_derivatives(trajectory, fleet.rows_RD, pool)
        is_masked = isinstance(fleet, MaskedFleet | MaskedPeerFleet)  # words would round small adjoints to zero
        scale = math.ldexp(1.0, ADJOINT_BITS - norm_exponent) if is_masked else 1.0
        with bar(count_ticks(trajectory), "scoring with cascade", "step", job.config.quiet) as ticks:
            slopes_n = differentiate_run(trajectory, scale * gradient_HD, ticks.update, unfinished).cpu() / scale
        pool.enter(SCORE, trajectory.num_steps + 1)
    scores_n = -slopes_n * job.sample_weights_n.double()
    if not bool(scores_n.isfinite().all()):
        raise UsageError("the scores are not finite: make a team file with a lower --lr.")
    squares = [scores_n[share.train_ids].square().sum()[None].clamp(max=1e40).numpy() for share in job.shares]
    try:
        check_possible(float(pool.add(squares)[0]) ** 0.5, value, has_steps)
    except WrongScores as error:
        raise TeamRefusal(f"{error.describe_remedy(NO_SCORES)}: {USE_IF}") from error
    return scores_n


def check_second_derivatives(trajectory: Trajectory, rows_HD: Tensor, pool: Pool) -> None:
    """Raise TeamRefusal at all owners if one finds them wrong. A first step back tests them, on a few own samples."""
    rho_HP, statistics_HS = torch.zeros_like(rows_HD).tensor_split([trajectory.P], 1)
    is_wrong = False
    try:
        trajectory.check_adjoint()
        trajectory.step_adjoint(trajectory.num_steps - 1, rows_HD, rho_HP, statistics_HS)
    except WrongScores:
        is_wrong = True
    if pool.count([[int(is_wrong)] for _ in pool.here])[0]:
        reason = "the second derivatives of this network are wrong, or the training step was changed"
        raise TeamRefusal(f"{NO_SCORES}, because {reason}: {USE_IF}")


def differentiate_objective(
    job: TeamJob, fleet: Fleet, pool: Pool, val_owners: Collection[int] = ()
) -> tuple[float, Tensor, int]:
    """Return F, its gradient [H, D] with respect to the final rows of the owners here, and about the binary logarithm
    of the norm of all owners' gradient."""
    rows_ND = fleet.all_rows()
    derivatives = Derivatives(fleet)
    present = list(pool.present)
    val_owners = val_owners or present
    values = []
    gradients = []
    for share in job.shares:
        value_N, gradient_ND = derivatives.validation_gradient(rows_ND, job.objective_samples, share.val_ids)
        count = len(share.val_ids) if share.owner in val_owners else 0
        values.append(np.array([count * value_N[present].double().sum().item()]))
        gradients.append(count * gradient_ND.double().cpu().numpy())
    terms = len(present) * sum(job.outlines[k].val for k in val_owners)
    scale = choose_scale(gradients, pool)
    total_HD = pool.add_for_each([scale * gradient for gradient in gradients], TENSORS) / scale
    norm_exponent = WHOLE_BITS - math.frexp(scale * terms)[1]
    return float(pool.add(values)[0]) / terms, torch.from_numpy(total_HD / terms).to(rows_ND), norm_exponent


def choose_scale(gradients: list[np.ndarray], pool: Pool) -> float:
    """Return a power of two by which the owners' gradients fill the words of a masked sum. Where a model is sure of all
    validation samples, its gradient would otherwise be rounded to zero."""
    squared_norm = float(pool.add([np.array([np.square(gradient).sum()]) for gradient in gradients])[0])
    _, exponent = math.frexp(math.sqrt(squared_norm))  # no number of any owner reaches 2 ** exponent
    return math.ldexp(1.0, WHOLE_BITS - exponent)


def open_trajectory(job: TeamJob, fleet: Fleet, stage: Path | None) -> Trajectory:
    """Return the run as the recursion sees it."""
    if isinstance(fleet, MaskedFleet):
        return MaskedRun(job, count_rounds(job), stage)
    if not isinstance(fleet, PeerFleet):
        return RecordedRun(job, count_rounds(job), stage)
    run = JournalRun(job, count_rounds(job), stage)
    run.fleet.left_out = fleet.left_out
    return cast(Trajectory, OwnTrajectory(run))
