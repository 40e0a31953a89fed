"""A recorded run as the influence methods see it: its plan, its states by replay, its derivatives.

A run is a pure function of (config, seed, step), so any state is had by replaying from the nearest
snapshot: those that stage 1 kept on disk, and the start of the run. Other kernels may round in another way and drift
away, so a replay is compared with what the training has stored.

Legend: N workers, P trainable floats, D floats a row, T local steps, n samples.
"""

from __future__ import annotations

import contextlib
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import cached_property, lru_cache, partial
from itertools import accumulate, islice
from pathlib import Path

import torch
from torch import Tensor

from decentralized.attribution.adjoint import differentiate_adam_step
from decentralized.attribution.lazy_rows import BATCH_SIZE, LazyRows
from decentralized.attribution.method import average_rows, weigh_workers
from decentralized.attribution.trajectory import AdamStep, LastLayer, Sent, Step, StepAdjoint
from decentralized.data.core.batches import Samples
from decentralized.networks import head
from decentralized.networks.own_outputs import scale_head
from decentralized.scoring.adjoint_check import check_adjoint
from decentralized.scoring.training_draw import draw_training_samples
from decentralized.storage.tensor_files import Unfinished
from decentralized.training.core.final_pass import attach_network, compute_pass, load_pass
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.evaluation_plan import is_large_run
from decentralized.training.protocols import (
    check_differentiable,
    count_epochs,
    find_derivative_obstacle,
    load_protocol,
    make_round,
)
from decentralized.training.storage import checkpoint
from decentralized.training.storage.kept_models import choose_rounds, read_model
from decentralized.training.storage.same_run import MOST_DRIFT, measure_drift
from decentralized.utils.errors import UsageError, WrongScores
from decentralized.utils.process.devices import is_accelerator, send
from decentralized.utils.process.progress import Progress, ignored
from decentralized.utils.random import uniform
from decentralized.workers.derivatives import Derivatives
from decentralized.workers.evaluation import compute_outputs, losses_of_each
from decentralized.workers.optimizers import Adam, moments_of, state_size
from decentralized.workers.rounds import sent
from decentralized.workers.worker_vision import Fleet, State

PLANS = 8  # rounds whose plans are held: a matrix of many workers takes as much as their models
DRAWN = 1000  # samples from which a large run estimates a worker's mean gradient
NUDGE = 1e-4  # the step of a central difference, relative to the norm of a worker's parameters


class RecordedRun:
    """A finished run of ``rounds`` rounds; implements ``attribution.trajectory.Trajectory``.

    ``run_dir``: where its snapshots are (None: only the start). ``memory_limit``: bytes that states
    held at once may take. Without ``is_differentiated``, any algorithm is accepted, for methods that read only models.
    """

    def __init__(
        self, job: Job, rounds: int, run_dir: Path | None = None, memory_limit: float = 4e9,
        is_differentiated: bool = True,
    ):  # fmt: skip
        self.job = job
        self.val_ids = job.val_ids
        self.objective_samples = job.objective_samples  # which these ids refer to
        self.unfinished: Unfinished | None = None
        self._each = False
        self._draw: int | None = None  # the key of the samples that stand for all
        self.device = job.initial_ND.device
        self.num_workers, self.P = len(job.batches.lengths_N), job.engine.layout.P
        optimizer = job.optimizer
        self._adam = optimizer if isinstance(optimizer, Adam) else None
        self.momentum, self.nesterov = optimizer.momentum, getattr(optimizer, "nesterov", False)
        self.weight_decay = 0.0 if self._adam and self._adam.decoupled else optimizer.weight_decay
        self.state_size = state_size(optimizer, job.engine.layout)
        self._protocol = load_protocol(job.config)
        if is_differentiated:
            check_differentiable(job.config)
        self.is_stepwise = self._protocol.has_steps and not find_derivative_obstacle(job.config)
        self.rounds = rounds
        self._plan = lru_cache(PLANS)(partial(self._protocol.plan, job))
        least = int(self._protocol.has_steps)  # a round in which all workers are absent still has its beginning and end
        self.first_step = [0, *accumulate(max(least, self._plan(r).num_steps) for r in range(rounds))]
        self.num_steps = self.first_step[-1]
        self.epochs = count_epochs(job, self._protocol, rounds)
        self.memory_limit = memory_limit
        self.run_dir = run_dir
        self._checked_rounds: dict[int, int] = {}  # by step: rounds whose stored state a replay has yet to meet
        self._now = 0
        self._on_disk: dict[int, Path] = {}
        if run_dir is not None:
            for path in checkpoint.stored(run_dir / checkpoint.TRAJECTORY):
                if checkpoint.round_of(path) <= rounds:
                    self._on_disk[self.first_step[checkpoint.round_of(path)]] = path
        self._final: Tensor | None = None
        self.layer_fits: dict[tuple[float, ...], dict] = {}  # by the workers' weights in the model
        self._replayed: Progress = ignored
        self._sent: dict[int, Sent] | None = None  # what was sent after steps, where that is asked for
        self._adam_steps: dict[int, AdamStep] = {}
        self._watched = range(0)  # steps of which what was sent, and what Adam did, is held

    # ---- memory -----------------------------------------------------------------------------------

    @cached_property
    def fleet(self) -> Fleet:
        """Return the workers that replay the run. They take no memory until a method asks for them."""
        fleet = self.job.make_fleet(self.job.sample_weights_n[None])  # whole: stages change no number
        self._start = State(fleet.rows_RD[: len(self.job.initial_ND)].clone(), fleet.state_RS[:1].clone(), {}, {})
        self._protocol.start(fleet, self.job)
        return fleet

    @cached_property
    def derivatives(self) -> Derivatives:
        """Return the derivatives of the workers' steps and losses."""
        return Derivatives(self.fleet)

    @cached_property
    def states_in_memory(self) -> int:
        """Return how many states may be held at once."""
        state_floats = self.fleet.rows_RD.numel() + (3 * self.fleet.num_rows * self.P if self._adam else 0)
        return max(2, int(min(self.memory_limit / (state_floats * self.fleet.rows_RD.element_size()), 1e12)))

    def release(self) -> None:
        """Give the device's memory back, for stage 2. What is needed again is built again."""
        if derivatives := vars(self).pop("derivatives", None):
            derivatives.close()
        vars(self).pop("fleet", None)
        self._adam_steps.clear()
        self._now = 0
        if self._final is not None:
            self._final = self._final.cpu()

    # ---- the plan ---------------------------------------------------------------------------------

    @cached_property
    def shard_sizes_N(self) -> Tensor:
        """Samples each worker holds."""
        return torch.tensor([len(s) for s in self.job.shards])

    @cached_property
    def worker_of_n(self) -> Tensor:
        """The worker that holds each sample of the data set; -1 outside training."""
        worker_n = torch.full((len(self.job.dataset.targets_n),), -1)
        for k, shard in enumerate(self.job.shards):
            worker_n[shard] = k
        return worker_n

    @cached_property
    def sample_weights_n(self) -> Tensor:
        """Return the weight of each sample in its worker's loss, float64 on the CPU."""
        return self.job.sample_weights_n.double()

    @cached_property
    def undrawn_ids(self) -> Tensor:
        """Return the training samples that were in no batch, because the run ended before their turn."""
        batches = self.job.batches
        if not self._protocol.has_steps or batches.poisson:
            return torch.arange(0)
        is_left_n = self.worker_of_n >= 0
        for step in map(self.step, range(self.num_steps)):
            ids_NB = batches.ids(step.numbers_N)[slice(None) if step.active is None else list(step.active)]
            is_left_n[ids_NB[ids_NB >= 0]] = False
            if not is_left_n.any():
                break
        return is_left_n.nonzero()[:, 0]

    def find_round(self, t: int) -> int:
        """Return the round of a local step."""
        return bisect_right(self.first_step, t) - 1

    def step(self, t: int) -> Step:
        """The plan of local step t."""
        r = self.find_round(t)
        return replace(self._plan(r).step(t - self.first_step[r]), own_floats=self.job.engine.layout.own_floats)

    def adam_step(self, t: int) -> AdamStep | None:
        """What local step t did, if by Adam."""
        return self._adam_steps[t] if self._adam else None

    # ---- states -------------------------------------------------------------------------------------

    def _advance(self) -> None:
        """One local step forward."""
        r = self.find_round(self._now)
        s = self._now - self.first_step[r]
        before_NP = self.fleet.state_RS[:, : self.P].clone() if self._adam and self._now in self._watched else None
        make_round(self.fleet, self.job, self._plan(r), r, range(s, s + 1), partial(self._note_step, before_NP))
        self._replayed(self._now)
        self._now += 1
        if done := self._checked_rounds.get(self._now):
            self._compare_with_stored(done)
            del self._checked_rounds[self._now]  # only now: the next method would miss it too

    def _compare_with_stored(self, done: int) -> None:
        """Raise :class:`WrongScores` if the replay has missed the final rows, or a model that the training has kept."""
        if done == self.rounds:
            stored_RD, replayed_RD = self._final, self.fleet.rows_RD
        else:
            stored_RD, replayed_RD = read_model(self.job, self.run_dir, done), self._protocol.model(self.fleet)
        if stored_RD is None:
            return
        drift = measure_drift(stored_RD.cpu()[:, : self.P], replayed_RD.cpu()[:, : self.P])
        if not drift <= MOST_DRIFT:
            raise WrongScores(
                f"the replay differs from the stored run by {100 * drift:.2g} % after round {done}, so its scores "
                "would describe another training: score with the run's own device and engine, train with "
                "--deterministic, or use --pruning_algorithm if."
            )

    def finish_replay(self) -> None:
        """Continue a replay to the end of the run, unless one has been compared with that end."""
        if self._now > 0 and self.num_steps in self._checked_rounds:
            self._go(self.num_steps)

    def _note_step(self, before_NP: Tensor | None) -> None:
        """Hold what derivatives need of the step that has just been made. ``before_NP``: Adam's first moments."""
        if self._now not in self._watched:
            return
        step = self.step(self._now)
        if self._adam and before_NP is not None:
            self._adam_steps[self._now] = self._differentiate_adam(self._adam, step, before_NP)
        if step.last and self._sent is not None:
            self._sent[self._now] = Sent(sent(self.fleet, step.round), self.fleet.rows_RD[:, self.P :].clone())

    def _differentiate_adam(self, adam: Adam, step: Step, before_NP: Tensor) -> AdamStep:
        """Return the derivative of a step. The beginning of its round may have reset the moments before it."""
        for row in self.fleet.rows_of(list(step.reset)):
            before_NP[row] = 0
        (first_NP, second_NP), steps_N1 = moments_of(adam, self.P, self.fleet.state_RS)
        active = set(self.fleet.owned if step.active is None else step.active)
        trained_N = torch.tensor([k in active for k in self.fleet.owned])
        return differentiate_adam_step(
            before_NP, first_NP, second_NP, steps_N1, send(trained_N, before_NP.device), lr=step.lr,
            beta1=adam.momentum, beta2=adam.beta2, eps=adam.eps, decay=adam.weight_decay if adam.decoupled else 0.0,
            weights_N=self.fleet.list_step_weights(self.fleet.rows_of()),
        )  # fmt: skip

    def _go(self, t: int, held: dict[int, State] | None = None) -> None:
        """Bring the fleet to the state before step t, from wherever that takes the fewest steps."""
        held = held or {}
        best = max([u for u in (*held, *self._on_disk) if u <= t], default=0)
        if not best <= self._now <= t:
            self.fleet.isolated = set()  # a row that is not finite is isolated again before it is averaged
            if best in held or best == 0 and 0 not in self._on_disk:
                self.fleet.put_back(held.get(best, self._start))
                if best not in held:
                    self._protocol.start(self.fleet, self.job)
            else:
                try:
                    found = checkpoint.read(self._on_disk[best], self.job.identity["digest"])
                    checkpoint.restore(self.fleet, found.tensors)
                    del found
                except ValueError:  # damaged, or of another run: the one before it serves as well
                    del self._on_disk[best]
                    return self._go(t, held)
            self._now = best
        while self._now < t:
            self._advance()
        return None

    def final(self, progress: Progress = ignored) -> Tensor:
        """Rows [N, D] at the end of the run; ``progress`` gets a tick a step that is replayed to it."""
        if self._final is None and not self.is_stepwise:  # only the algorithm's own rounds lead there
            fleet = self.job.make_fleet(self.job.sample_weights_n[None])
            self._protocol.start(fleet, self.job)
            for _ in islice(self._protocol.run(fleet, self.job), self.rounds):
                pass
            self._final = fleet.rows_RD
        if self._final is None:
            self._replayed = lambda t: progress(1)
            try:
                self._go(self.num_steps)
            finally:
                self._replayed = ignored
            self._final = self.fleet.rows_RD.clone()
        self._final = self._final.to(self.device)
        return self._final

    @contextlib.contextmanager
    def judged_by(
        self, ids: Tensor, samples: Samples | None = None, each: bool = False, unfinished: Unfinished | None = None
    ) -> Iterator[None]:
        """Within it a part of the validation set stands for all of it, or others of these samples do. ``each``: not by
        their mean, but each by itself, so that there are Q objectives of a model instead of one. ``unfinished``: where
        a method saves how far it is with these."""
        whole = self.val_ids, self.objective_samples, self._each, self.unfinished
        self.val_ids, self._each, self.unfinished = ids, each, unfinished
        self.objective_samples = samples or self.objective_samples
        try:
            yield
        finally:
            self.val_ids, self.objective_samples, self._each, self.unfinished = whole

    @contextlib.contextmanager
    def draw_samples(self, t: int) -> Iterator[None]:
        """Within it a large run estimates each worker's mean gradients from DRAWN samples, which t draws."""
        self._draw = t if is_large_run(self.job) else None
        try:
            yield
        finally:
            self._draw = None

    def _draw_from(self, ids: Tensor, worker: int) -> Tensor:
        """Return the samples that stand for these at a worker."""
        return ids[uniform(self.job.config.seed, "drawn samples", self._draw, worker, ids).argsort(stable=True)[:DRAWN]]

    def set_final(self, tensors: dict[str, Tensor]) -> None:
        """Take the end of the run from its last checkpoint instead of replaying to it."""
        self._final = self.job.engine.layout.from_canonical(tensors["rows"])  # on the CPU, until it is asked for
        if self.run_dir is not None:
            self._checked_rounds = {self.first_step[done]: done for done in choose_rounds(self.rounds)}

    def forwards(self, steps: Iterable[int]) -> Iterator[tuple[int, Tensor]]:
        """Rows before each of these steps, ascending; valid until the next one is asked for."""
        for t in steps:
            if t - 1 not in self._adam_steps:
                self._adam_steps.clear()
            self._go(t)
            rows_ND = self.fleet.rows_RD
            if self._adam and t < self.num_steps:
                rows_ND, self._watched = rows_ND.clone(), range(t, t + 1)
                self._advance()
            yield t, rows_ND

    def backwards(
        self, first: int = 0, progress: Progress = ignored, stop: int | None = None
    ) -> Iterator[tuple[int, Tensor]]:
        """Rows before step t for t = stop-1 .. first, in O(sqrt(T)) memory (``stop``: T unless given).

        Segments between snapshots are replayed, last first. A segment with more states than memory
        holds is cut again: states at the cuts are kept while it is walked. ``progress`` gets a tick a step, when it
        has been replayed for the first time, or been walked over.
        """
        counted = bytearray(self.num_steps)

        def replayed(t: int) -> None:
            if t >= first and not counted[t]:
                counted[t] = True
                progress(1)

        self._replayed = replayed
        self._adam_steps.clear()
        end = self.num_steps if stop is None else stop
        cuts = sorted({first, *(t for t in self._on_disk if first < t < end)})
        try:
            for start, until in reversed(list(zip(cuts, [*cuts[1:], end], strict=True))):
                for t, rows_ND in self._segment(start, until, {}, self.states_in_memory):
                    yield t, rows_ND
                    replayed(t)
        finally:
            self._replayed = ignored
            self._adam_steps.clear()

    def backwards_with_sent(
        self, progress: Progress = ignored
    ) -> Iterator[tuple[int, Tensor, Sent | None]]:
        """As :meth:`backwards`, with what the workers sent after each step that ended a round."""
        self._sent = {}
        try:
            for t, rows_ND in self.backwards(progress=progress):
                yield t, rows_ND, self._sent.pop(t, None)
        finally:
            self._sent = None

    def _segment(self, start: int, stop: int, held: dict, room: int) -> Iterator[tuple[int, Tensor]]:
        length = stop - start
        if length <= (room if self._sent is None else max(1, room // 2)):
            states, self._watched = [], range(start, stop)
            for t in range(start, stop):
                self._go(t, held)
                states.append(self.fleet.rows_RD.clone())
            if self._sent is not None or self._adam or stop in self._checked_rounds:
                self._advance()  # through the end of the last round, too, though its state may be on the disk
            while states:
                yield start + len(states) - 1, states.pop()
                self._adam_steps.pop(start + len(states), None)
            return
        # A state at a cut carries its momentum, so it takes the room of two (and what a protocol keeps, which is not
        # counted); the start is held already.
        # As few cuts as leave room for a whole piece; where none do, half of the room goes to cuts and
        # the pieces are cut again, at one more replay.
        whole = (c for c in range(1, room // 2) if self._sent is None and 2 * c - (-length // (c + 1)) <= room)
        cuts = next(whole, max(1, room // 4))
        held = dict(held)
        starts = [start + length * c // (cuts + 1) for c in range(cuts + 1)]
        for t in starts[1:]:
            self._go(t, held)
            held[t] = self.fleet.copied()
        for piece, piece_stop in reversed(list(zip(starts, [*starts[1:], stop], strict=True))):
            yield from self._segment(piece, piece_stop, held, max(2, room - 2 * cuts))
            if piece != start:
                del held[piece]

    def checkpoints(self, count: int) -> list[int]:
        """About ``count`` evenly spaced steps: where stage 1 keeps states, if it keeps enough. They follow from the
        configuration alone; states that are not on the disk are replayed."""
        count = min(count, self.num_steps)
        wanted = [int((c + 0.5) * self.num_steps / count) for c in range(count)]
        every = checkpoint.snapshot_interval(self._protocol.rounds(self.job))
        kept = [self.first_step[r] for r in range(every, self.rounds, every)]
        if len(kept) >= count:
            return sorted({min(kept, key=lambda t: abs(t - w)) for w in wanted})
        return wanted

    def read_late_models(self, count: int, target: str) -> Iterator[Tensor]:
        """Yield the last models [1, D] that a run keeps, or those of worker K. Missing ones are replayed."""
        q_N = weigh_workers(self.num_workers, target)
        is_mean = not target.startswith("worker:")
        for done in choose_rounds(self.rounds)[-count:-1]:
            model_1D = read_model(self.job, self.run_dir, done) if is_mean and self.run_dir else None
            if model_1D is None:
                self._go(self.first_step[done])
                model_1D = self._protocol.model(self.fleet) if is_mean else average_rows(self.fleet.rows_RD, q_N)
            yield model_1D
        yield average_rows(self.final(), q_N)

    # ---- single samples -------------------------------------------------------------------------------

    @property
    def targets_n(self) -> Tensor:
        """Return the target of each sample as it was trained on."""
        return self.job.samples.targets_n.cpu()

    def sample_losses(self, rows_ND: Tensor) -> Tensor:
        """Return the loss [n] of every training sample under its worker's row."""
        return self._evaluate_shards(losses_of_each, rows_ND, self.job.samples)

    def sample_outputs(self, rows_ND: Tensor) -> Tensor:
        """Return the outputs [n, C] for every training sample under its worker's row."""
        return self._evaluate_shards(compute_outputs, rows_ND, self.job.samples)

    def _evaluate_shards(self, evaluate: Callable[..., Tensor], rows_ND: Tensor, samples: Samples) -> Tensor:
        if rows_ND.shape != self.fleet.rows_RD.shape:
            raise UsageError(
                f"rows of the shape {list(rows_ND.shape)} are not those of the workers, "
                f"{list(self.fleet.rows_RD.shape)}: pass final(), or one model as row.expand_as(final())."
            )
        job, pairs = self.job, zip(rows_ND.split(1), self.job.shards, strict=True)
        found_m = torch.cat([evaluate(job.engine, row_1D, samples, shard)[0].cpu() for row_1D, shard in pairs])
        found_n = torch.zeros(len(self.worker_of_n), *found_m.shape[1:], dtype=torch.float64)
        return found_n.index_copy_(0, torch.cat(list(job.shards)), found_m.double())

    # ---- derivatives ----------------------------------------------------------------------------------

    def differentiate_solution(self, gradient_ND: Tensor) -> Tensor | None:
        """The derivative [n] with respect to sample weights where the algorithm solves instead of making steps."""
        return self._protocol.differentiate(self.job, gradient_ND)

    def validation_gradient(self, rows_RD: Tensor) -> tuple[Tensor, Tensor]:
        """Mean validation loss [R] and its gradient [R, D]."""
        if self._each:
            losses_Q, gradient_QD = self.derivatives.gradients_of(rows_RD, self.objective_samples, self.val_ids)
            return losses_Q[None], gradient_QD[:, None]
        if self._draw is None or len(rows_RD) == 1 or len(self.val_ids) <= DRAWN:
            return self.derivatives.validation_gradient(rows_RD, self.objective_samples, self.val_ids)
        loss_R = torch.empty_like(rows_RD[:, 0])
        gradient_RD = torch.empty_like(rows_RD)
        for k in range(len(rows_RD)):
            row = slice(k, k + 1)
            ids = self._draw_from(self.val_ids, k)
            loss_1, gradient_1D = self.derivatives.validation_gradient(rows_RD[row], self.objective_samples, ids)
            loss_R[row], gradient_RD[row] = loss_1, gradient_1D
        return loss_R, gradient_RD

    def training_gradient(self, row_1D: Tensor, size: int, key: int) -> Tensor:
        """Estimate the gradient [1, D] of all workers' training loss, from so many samples that ``key`` draws."""
        ids = draw_training_samples(self.job, size, key)
        return self.derivatives.validation_gradient(row_1D, self.job.trained_samples, ids)[1]

    def check_adjoint(self) -> None:
        """Raise :class:`WrongScores` where the adjoint is that of another step."""
        self.job.once("adjoint check", partial(check_adjoint, self.job.optimizer))

    def step_adjoint(self, t: int, rows_ND: Tensor, rho_NP: Tensor, statistics_NS: Tensor) -> StepAdjoint:
        """The transposed derivative of local step t."""
        step = self.step(t)
        active = None if step.active is None else list(step.active)
        several = self.derivatives.transposed_steps if rho_NP.dim() == 3 else self.derivatives.transposed_step
        return StepAdjoint(*several(rows_ND, rho_NP, statistics_NS, step.numbers_N, active))

    def sample_products(self, rows_ND: Tensor, direction_NP: Tensor, batch_size: int | None = None) -> Tensor:
        """<direction_j, grad loss_i(rows_j)> for every training sample [n]."""
        samples = self.job.trained_samples
        if direction_NP.dim() == 3:
            return self.derivatives.products_of_each(rows_ND, direction_NP, samples, self.job.shards)
        has_all_digits = not is_accelerator(self.device) and self.job.engine.autocast is None
        # A user's loss may stop gradients, which a difference would not notice.
        if has_all_digits and not self.job.samples.task.has_own_loss and is_large_run(self.job):
            return self._differentiate_losses(rows_ND, direction_NP)
        return self.derivatives.sample_products(rows_ND, direction_NP, samples, self.job.shards, batch_size)

    def _differentiate_losses(self, rows_ND: Tensor, direction_NP: Tensor) -> Tensor:
        """Return :meth:`sample_products` by a central difference. Two plain passes cost half as much as one pass in
        forward mode."""
        lengths_N = direction_NP.norm(dim=1)
        step_N = NUDGE * rows_ND[:, : self.P].norm(dim=1).clamp(min=1.0) / lengths_N.where(lengths_N > 0, 1.0)
        losses = []
        for sign in (1, -1):
            moved_ND = rows_ND.clone()
            moved_ND[:, : self.P].addcmul_(direction_NP, step_N[:, None], value=sign)
            losses.append(self._evaluate_shards(losses_of_each, moved_ND, self.job.trained_samples))
        return ((losses[0] - losses[1]) / (2 * step_N[self.worker_of_n])).to(rows_ND.dtype)

    def shard_gradient(self, rows_ND: Tensor) -> Tensor:
        """The weighted sum of the gradients of worker j's own samples at its own parameters [N, P]."""
        samples, weights_n = self.job.trained_samples, self.fleet.weights_Mn[0]
        if self._draw is None:
            return self.derivatives.shard_gradient(rows_ND, samples, self.job.shards, weights_n)
        drawn = [self._draw_from(shard, k) for k, shard in enumerate(self.job.shards)]
        factor_N = send((self.shard_sizes_N / DRAWN).clamp(min=1), rows_ND.device)
        return self.derivatives.shard_gradient(rows_ND, samples, drawn, weights_n).mul_(factor_N[:, None])

    @property
    def is_plain(self) -> bool:
        """Tell whether the run's model is the mean of all workers: no server holds it, and no worker is left out."""
        return self.is_stepwise and self.job.config.on_bad_worker != "isolate"

    def restore_final_fleet(self) -> Fleet:
        """Return the workers and the algorithm's state at the end of the run. A run without a folder trains again."""
        fleet = self.job.make_fleet(self.job.sample_weights_n[None])
        if self.run_dir is None:
            for event in self._protocol.run(fleet, self.job):
                if event.done >= self.rounds:
                    break
            return fleet
        final = checkpoint.read_round(self.run_dir / checkpoint.FOLDER, self.rounds, self.job.identity["digest"])
        checkpoint.restore(fleet, final.tensors)
        fleet.isolated = set(final.state.get("isolated", ()))
        return fleet

    def last_layer(self, weights_N: Tensor) -> LastLayer:
        """The last linear layer of the model that is this average of the final rows."""
        samples, task, objective = self.job.samples, self.job.samples.task, self.objective_samples.task
        final_ND = self.final()  # may be replayed, hence not inside no_grad
        is_mean = bool((weights_N == weights_N[0]).all())
        if is_mean and self.num_steps and not self.is_plain:
            row_D = self._protocol.model(self.restore_final_fleet())[0]
        elif is_mean:
            row_D = sum(final_ND) / len(final_ND)  # the bits of Fleet.consensus, whose pass the label check shares
        else:
            row_D = (send(weights_N, final_ND.device).to(final_ND)[:, None] * final_ND).sum(0)
        model = attach_network(self.job, row_D)
        layer = scale_head(model, head(model), samples.plain(send(self.job.train_ids[:2], self.device))[0])

        def of(samples: Samples, ids_m: Tensor) -> tuple[Tensor, Tensor, Tensor]:
            features_mF, outputs_mC = load_pass(self.job, row_D, samples, ids_m, network=model)
            if features_mF is None:
                raise UsageError("the network does not call its last linear layer with inputs of one shape.")
            features_mF = features_mF.to(self.device, copy=True)
            return features_mF, outputs_mC, samples.targets_n[send(ids_m, self.device)]

        train_mF, train_mC, targets_m = of(samples, self.job.train_ids)
        trained = self.job.trained_samples
        ids_m = send(self.job.train_ids, self.device)
        val_vF, val_vC, targets_v = of(self.objective_samples, self.val_ids)
        val_vC = val_vC.double()
        val_residuals_vC = objective.residuals(val_vC, targets_v)
        has_own_loss = task.has_own_loss or not has_loss_of_task(trained, train_mC, ids_m)

        def read_residuals(rows: slice | Tensor) -> Tensor:
            if has_own_loss:
                return differentiate_training_losses(trained, train_mC[rows].double(), ids_m[rows])
            return task.residuals(train_mC[rows].double(), targets_m[rows])

        is_softmax = task.one_class and task.num_outputs > 2  # which has no curvature by output
        curvatures_mC = None if is_softmax else task.curvatures(trained.adjust(train_mC.double(), ids_m), targets_m)
        return LastLayer(
            layer, train_mF, targets_m, val_vF, targets_v, curvatures_mC,
            LazyRows(train_mC.shape, read_residuals), val_residuals_vC,
            task.weights(targets_m), objective.weigh(val_vC, targets_v),
            has_own_loss,
            self.layer_fits.setdefault(tuple(weights_N.tolist()), {}),
        )  # fmt: skip

    def embed_shards(self, rows_ND: Tensor | None = None) -> Iterator[tuple[Tensor, Tensor]]:
        """Yield for each worker's samples the inputs [k, F] of the last linear layer of its own final model and the
        outputs [k, C], on the CPU. Without such a layer the outputs stand for its inputs. ``rows_ND``: other models
        than the final ones."""
        for row_D, shard in zip(self.final() if rows_ND is None else rows_ND, self.job.shards, strict=True):
            features_kF, outputs_kC = compute_pass(self.job, attach_network(self.job, row_D), self.job.samples, shard)
            has_rows = features_kF is not None and len(features_kF) == len(shard)
            yield (features_kF if has_rows else outputs_kC).flatten(1).float().cpu(), outputs_kC.double().cpu()


def has_loss_of_task(samples: Samples, outputs_mC: Tensor, ids_m: Tensor) -> bool:
    """Return whether the training's losses of all these samples are those of their task, whose derivative is known."""
    are_equal = []
    for outputs_BC, ids_B in zip(outputs_mC.split(BATCH_SIZE), ids_m.split(BATCH_SIZE), strict=True):
        outputs_1BC, ids_1B = outputs_BC[None], ids_B[None]
        targets_1B = samples.targets_n[ids_1B]
        of_task_1B = samples.task.losses(outputs_1BC, targets_1B)
        are_equal.append((samples.training_losses(outputs_1BC, targets_1B, ids_1B) == of_task_1B).all())
    return bool(torch.stack(are_equal).all())


@torch.enable_grad()
def differentiate_training_losses(samples: Samples, outputs_kC: Tensor, ids_k: Tensor) -> Tensor:
    """Return the derivative [k, C] of each sample's training loss with respect to its outputs."""
    outputs_kC = outputs_kC.detach().requires_grad_()
    losses_1k = samples.training_losses(outputs_kC[None], samples.targets_n[ids_k][None], ids_k[None])
    return torch.autograd.grad(losses_1k.sum(), outputs_kC)[0]
