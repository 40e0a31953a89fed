"""The interface of training algorithms, and how a round is carried out.

An algorithm is a subclass of :class:`Protocol` and a line in ``utils.registry.PROTOCOLS``. It says how many rounds
there are and what happens in each; it never logs, evaluates or saves. A whole one:

    class MeanOfAll(Protocol):
        def rounds(self, job):
            return job.total_steps

        def plan(self, job, r):
            N = job.config.num_workers
            steps_N = torch.ones(N, dtype=torch.int64)
            lr = job.learning_rate(r, self.rounds(job))
            return RoundPlan(steps_N, r * steps_N, lr, mixing=averaging(N), messages=N * (N - 1))

Most derive from :class:`.gossip.Gossip` or :class:`.server.FedAvg` and add the lines of their paper.

Legend: N workers, R rows of the fleet (N, times replicas), M replicas, D floats a row.
"""

from __future__ import annotations

import dataclasses
import inspect
import math
import reprlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import torch
from scipy import sparse
from torch import Tensor

from decentralized.attribution.trajectory import Step
from decentralized.communication.linear_round import Line, LinearRound, Lines, Nonlinear, check_sources
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols.links import average_without, is_final_average
from decentralized.training.protocols.round_lengths import RoundLengths
from decentralized.utils.args import Config
from decentralized.utils.config.algorithm_flags import is_robust
from decentralized.utils.config.conditions import asks_graph, check_options
from decentralized.utils.errors import UsageError
from decentralized.utils.process.devices import send
from decentralized.utils.registry import PROTOCOLS, is_of_user, load
from decentralized.utils.user_code import choose_options, list_options, parse_options, short
from decentralized.workers.mixing import without_workers
from decentralized.workers.rounds import begin_round, end_round
from decentralized.workers.worker_vision import Fleet

MOST_STEPS = 10**8  # of a worker; even a linear model needs most of a day for them


def load_protocol(name: str | Config) -> Protocol:
    """Return the algorithm of a configuration, with its ``--option``; or the one of a name, with its defaults."""
    name, words = (name, ()) if isinstance(name, str) else (name.protocol, name.option)
    make = load(PROTOCOLS, name, "algorithm")
    if not is_of_user(PROTOCOLS, name):
        return make()
    if inspect.isabstract(make):
        missing = " and ".join(sorted(make.__abstractmethods__))
        raise UsageError(
            f"the algorithm {short(name)} lacks {missing}: write them, or derive it from Gossip or FedAvg."
        )
    options = choose_options(list_options(make), parse_options(words), f"the algorithm {short(name)}")
    protocol: Any = make(**options) if callable(make) else None
    if not hasattr(protocol, "run"):
        raise UsageError(f"the algorithm {short(name)} must be a class that derives from Gossip, FedAvg or Protocol.")
    return protocol


def check_algorithm(job: Job) -> None:
    """Raise :class:`UsageError` where something that the algorithm needs is missing or does not fit."""
    config, protocol = job.config, load_protocol(job.config)
    check_options(config, config.option)
    protocol.check(job)
    if protocol.has_steps and job.total_steps > MOST_STEPS and not config.max_rounds:
        raise UsageError(
            f"--epochs {config.epochs:g} would take {job.total_steps:.2g} steps, but a run may have at most "
            f"{MOST_STEPS:,}: use fewer --epochs, or a larger --batch_size."
        )
    first_rounds = range(min(protocol.rounds(job), 10))  # an algorithm may leave out some averages
    if is_of_user(PROTOCOLS, config.protocol) and has_no_state(protocol):  # said before a folder is made
        for around in (protocol.plan(job, r).linear for r in first_rounds):
            check_sources((*around.begin, *around.lines), ("rows", "momentum", *around.kept, "drift"))
    if is_robust(config) and any(protocol.plan(job, r).end is not None for r in first_rounds):
        raise UsageError(
            "--aggregation, --byzantine and --on_bad_worker isolate need plain averages, unlike --protocol "
            f"{config.protocol}: remove them."
        )


def has_no_state(protocol: Protocol) -> bool:
    """Return whether an algorithm overrides none of the methods by which it could keep anything between rounds."""
    names = ("states", "start", "run", "decide")
    return all(getattr(type(protocol), name, None) is getattr(Protocol, name) for name in names)


@dataclass(frozen=True)
class RoundPlan:
    """The plan of one round: preparations, local steps, and what workers exchange.

    First the optimizers of the workers ``reset`` forget, and the lines of ``begin`` (:mod:`communication.linear_round`)
    say what is added to the gradients. Then worker k makes ``steps_N[k]`` local steps at learning rate ``lr``, numbered
    from ``first_N[k]``: its own count, which selects its batches. In the end workers average, X <- ``mixing`` X, with
    ``mix_momentum`` also what their optimizers remember. Without ``mixing`` everybody keeps its own. Lines of ``end``
    take the place of the average of the parameters; the statistics of BatchNorm are averaged all the same.

    ``messages``: rows sent over links. ``sent_bytes``: all that is sent (None: these rows and nothing else).
    ``seconds``: the virtual time that the round takes.
    """

    steps_N: Tensor
    first_N: Tensor
    lr: float
    mixing: sparse.csr_array | None = None
    messages: int = 0
    seconds: float = 0.0
    reset: tuple[int, ...] = ()
    mix_momentum: bool = False
    begin: Lines = ()
    end: Lines | None = None
    sent_bytes: int | None = None

    def __post_init__(self) -> None:
        for name in ("begin", "end"):
            if isinstance(getattr(self, name), Line):  # a single one, without its comma
                object.__setattr__(self, name, (getattr(self, name),))

    @cached_property
    def linear(self) -> LinearRound:
        """All of the round but its local steps."""
        return LinearRound(self.mixing, self.mix_momentum, self.begin, self.end)

    @property
    def num_steps(self) -> int:
        """Local steps of the busiest worker."""
        return int(self.steps_N.max())

    def workers_at(self, s: int) -> list[int]:
        """Return the workers that make an ``s``-th local step, from 0."""
        return (self.steps_N > s).nonzero()[:, 0].tolist()

    def step(self, s: int) -> Step:
        """Return the ``s``-th local step as influence methods see it. A round in which no worker trains has one step
        without active workers."""
        workers, first, last = self.workers_at(s), s == 0, s + 1 >= self.num_steps
        active = None if len(workers) == len(self.steps_N) else tuple(workers)
        return Step(self.lr, self.first_N + s, active, self.reset if first else (), self.linear, first, last)


@dataclass
class Round:
    """What is known after a round. ``train_loss_R`` is the mean over the local steps of each row."""

    done: int  # rounds so far
    lr: float
    train_loss_R: Tensor
    trained_R: Tensor  # which rows made a step at all
    messages: int  # rows sent
    seconds: float  # of virtual time that it took
    samples: int  # trained on
    sent_bytes: int | None = None  # None: those of the rows


class Protocol(ABC):
    """Define a training algorithm.

    ``rounds`` and ``plan`` must depend only on the configuration and on ``job.decisions``. Resuming, replaying and
    scoring ask for any round in any order.

    An algorithm takes the flags of the built-in algorithm that its class derives from
    (:func:`utils.config.conditions.find_built_in`).
    """

    # All rows are equal after a round, so that one evaluation serves all workers.
    shared = False

    # Rounds between two evaluations (None: an epoch).
    evaluate_every: int | None = None

    # Workers average by the mixing matrix of a graph, whose edges have a derivative (attribution.cascade).
    has_edges = False

    # Workers train in local steps, which attribution methods may look at.
    has_steps = True

    # Memory of a worker in rows of parameters, at most, beside its row, the row's twin, the optimizer's state and room
    # for a gradient, which the end of a round may use. tests/training/protocols/test_memory.py measures it.
    further_rows = 0

    # Workers send and mix their rows and nothing else. A ledger records these alone, and stages in processes of their
    # own mix them column by column.
    rows_alone = True

    @abstractmethod
    def rounds(self, job: Job) -> int:
        """Return how many rounds the run has."""

    def count_needed_rounds(self, job: Job, epochs: float) -> float:
        """Return how many full rounds so many epochs take. The result may be a fraction."""
        return self.rounds(job) * epochs / job.config.epochs

    @abstractmethod
    def plan(self, job: Job, r: int) -> RoundPlan:
        """Return what happens in round ``r``."""

    def run(self, fleet: Fleet, job: Job, first: int = 0) -> Iterator[Round]:
        """Carry out the rounds from ``first`` on.

        Scoring methods can differentiate this default implementation. If you override it in a way that they cannot
        differentiate, give the reason in ``not_linear``.
        """
        self.start(fleet, job)
        for r in range(first, self.rounds(job)):
            self.decide(fleet, job, r)
            plan = self.plan(job, r)
            yield finished(fleet, plan, r + 1, make_round(fleet, job, plan, r))

    def states(self, fleet: Fleet, job: Job) -> dict[str, Tensor]:
        """Return the matrices that the algorithm keeps from round to round, as they are at the start of the run."""
        return {}

    def start(self, fleet: Fleet, job: Job) -> None:
        """Put the matrices of :meth:`states` into ``fleet.extra``, unless a checkpoint has restored them.

        Raise :class:`UsageError` if the checkpoint has different matrices.
        """
        states = self.states(fleet, job)
        if not isinstance(states, dict) or not all(isinstance(state, Tensor) for state in states.values()):
            raise UsageError(
                f"states of {type(self).__name__} returns {reprlib.repr(states)}: return tensors by name, as in "
                "{'previous': fleet.zeros()}."
            )
        if set(fleet.extra) - set(states) or any(fleet.extra[n].shape != states[n].shape for n in fleet.extra):
            raise UsageError("the checkpoint was written by an older version: restart the run with --overwrite.")
        fleet.extra = states | fleet.extra

    def check(self, job: Job) -> None:  # noqa: B027, most algorithms need nothing more
        """Raise :class:`UsageError` where something that the algorithm needs is missing or does not fit. This comes
        before anything is trained."""

    def decide(self, fleet: Fleet, job: Job, r: int) -> None:  # noqa: B027, most algorithms have nothing to decide
        """Before round ``r``, record in ``job.decisions`` what its plan needs to know about the state of the run.

        Keep a decision that is already recorded.
        """

    def workers_at_once(self, config: Config) -> int:
        """Return how many workers train at a time."""
        return config.num_workers

    def weight_decay(self, config: Config) -> float:
        """Return the weight decay of the local steps."""
        return config.wd

    def not_linear(self, config: Config) -> str | None:
        """Return why influence methods cannot differentiate the run, or None where they can."""
        return None

    def differentiate(self, job: Job, gradient_ND: Tensor) -> Tensor | None:
        """Return the derivative [n] of an objective with respect to the weight of each sample, from its gradient at the
        end of the run, where the algorithm has a closed form. None: it follows from the local steps."""
        return None

    def has_consensus(self, job: Job) -> bool:
        """Return whether what each worker learns reaches all others, so that the run has an averaged model."""
        return self.shared or not asks_graph(job.config) or job.topology.is_connected

    def model(self, fleet: Fleet) -> Tensor:
        """Return the run's model for each replica [M, D]: the mean of the workers' rows."""
        return fleet.consensus()


def find_derivative_obstacle(config: Config) -> str | None:
    """Return why influence methods cannot differentiate a run, in a sentence, or None where they can."""
    if config.optimizer not in ("sgd", "nesterov", "adam", "adamw"):
        return (
            f"influence methods need --optimizer sgd, nesterov, adam or adamw: the derivative of {config.optimizer} is "
            "not available."
        )
    if config.dp_noise is not None:
        return (
            "influence methods cannot be combined with --dp_noise, which hides the effect of single samples: remove "
            "--dp_noise."
        )
    reason = load_protocol(config).not_linear(config)
    return None if reason is None else f"most influence methods need rounds that mix linearly: {reason}."


def has_nonlinear_lines(job: Job) -> bool:
    """Tell whether a user's algorithm plans a ``Nonlinear`` line for its first rounds or its last one. Other rounds,
    and plans that wait for ``decide``, are refused when a method meets them."""
    protocol = load_protocol(job.config)
    if not is_of_user(PROTOCOLS, job.config.protocol) or getattr(type(protocol), "decide", None) is not Protocol.decide:
        return False
    rounds = range(protocol.rounds(job))
    plans = (protocol.plan(job, r).linear for r in (*rounds[:10], *rounds[-1:]))
    return any(isinstance(line, Nonlinear) for around in plans for line in (*around.begin, *around.lines))


def check_differentiable(config: Config) -> None:
    """Raise :class:`UsageError` where influence methods cannot differentiate the run."""
    obstacle = find_derivative_obstacle(config)
    if obstacle is not None:
        raise UsageError(obstacle)


def make_round(
    fleet: Fleet, job: Job, plan: RoundPlan, r: int, steps: range | None = None,
    after_steps: Callable[[], None] | None = None,
) -> Tensor:  # fmt: skip
    """Make round ``r`` for a training, an audit or a replay. Return the summed training loss [R].

    A replay reads the state between local steps. So it asks for only some ``steps`` at a time, and is called
    ``after_steps``, before the workers average."""
    loss_R = train_round(fleet, plan, steps)
    if after_steps is not None:
        after_steps()
    if steps is None or steps.stop >= plan.num_steps:
        if job.config.on_bad_worker == "isolate" and fleet.replicas == 1:  # one replica must not change another
            fleet.isolate(loss_R)
        mix_round(fleet, job, plan, r)
    return loss_R


def train_round(fleet: Fleet, plan: RoundPlan, steps: range | None = None) -> Tensor:
    """Make these local steps of a round (default: all), and what precedes the first. Return their summed loss [R]."""
    steps = range(plan.num_steps) if steps is None else steps
    if steps.start == 0:
        begin_round(fleet, plan.linear, plan.reset)
    loss_R = torch.zeros(fleet.num_rows, device=fleet.device)
    for s in steps:
        workers = [k for k in plan.workers_at(s) if k not in fleet.isolated]
        loss_R += fleet.step(plan.first_N + s, plan.lr, workers)
    if fleet.watch is not None and steps.stop >= plan.num_steps:
        fleet.watch()
    return loss_R


def mix_round(fleet: Fleet, job: Job, plan: RoundPlan, r: int) -> None:
    """Do what follows the local steps of round ``r``. A plain average leaves out isolated workers, and follows the
    robust rule of ``--aggregation``."""
    config, around = job.config, plan.linear
    averages = around.end is None and around.mixing is not None
    if averages and fleet.isolated:
        key = ("without workers", id(plan.mixing), *sorted(fleet.isolated))
        matrix = job.engine.kept(key, plan.mixing, lambda: without_workers(plan.mixing, fleet.isolated))
        rounds = load_protocol(config).rounds(job)
        if is_final_average(job, r, rounds):
            matrix = average_without(config.num_workers, fleet.isolated)
        around = dataclasses.replace(around, mixing=matrix)
    if averages and (config.aggregation != "mean" or job.byzantine is not None):
        isolate = config.on_bad_worker == "isolate"
        fleet.mix_robustly(around.mixing, config.aggregation, job.byzantine, r, isolate)
    else:
        end_round(fleet, around)


def finished(fleet: Fleet, plan: RoundPlan, done: int, loss_R: Tensor) -> Round:
    """Return what is known after a round that followed its plan. ``loss_R``: summed over the local steps."""
    steps_R = plan.steps_N.repeat(fleet.replicas)
    if fleet.isolated:
        steps_R[sorted(fleet.isolated)] = 0
    steps_R = send(steps_R, fleet.device)
    return Round(
        done,
        plan.lr,
        fleet.collect(loss_R) / steps_R,
        steps_R > 0,
        plan.messages,
        plan.seconds,
        int((plan.steps_N * fleet.batches.sizes_N).sum()),
        plan.sent_bytes,
    )


def fit_rounds(job: Job, protocol: Protocol) -> RoundLengths:
    """Return the rounds that end exactly at each of ``--restarts``, and at ``--epochs``."""
    ends = (*job.config.restarts, job.config.epochs)
    return RoundLengths.from_ends([protocol.count_needed_rounds(job, epochs) for epochs in ends])


def measure_rounds(job: Job, protocol: Protocol) -> RoundLengths:
    """Return the lengths of a run's rounds. If a subclass has its own number of rounds, all of them are full."""
    lengths = fit_rounds(job, protocol)
    rounds = protocol.rounds(job)
    return lengths if lengths.count == rounds else RoundLengths((rounds,))


def count_epochs(job: Job, protocol: Protocol, rounds: int) -> float:
    """Return the epochs that the first so many rounds of a run amount to."""
    lengths = measure_rounds(job, protocol)
    if rounds == lengths.count:
        return float(job.config.epochs)
    return job.config.epochs * lengths.measure_first(rounds) / sum(lengths.parts)


def has_whole_rounds(job: Job) -> bool:
    """Return whether rounding the rounds up, as versions up to format 18 did, would add nothing to a run."""
    protocol = load_protocol(job.config)
    ends = [protocol.count_needed_rounds(job, epochs) for epochs in (*job.config.restarts, job.config.epochs)]
    return all(math.isclose(end, math.ceil(end)) for end in ends)
