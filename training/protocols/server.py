"""Algorithms with a server: it sends its model to workers, which train it for some epochs and send theirs back.

A class is an algorithm. Its docstring has the equations of its paper, and ``before`` and ``after`` have the same lines
as data (:mod:`communication.linear_round`), but for :class:`FedAsync`, whose rounds are no such lines.

FedAvg keeps the published bias towards small workers under --fraction_fit. An unbiased server would multiply some
updates by more than 1, so the parameters and BatchNorm's statistics would overshoot.

Legend: N workers, T rounds, B of them, M replicas, D floats a row.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
import torch
from scipy import sparse
from torch import Tensor

from decentralized.communication.linear_round import Line, Lines
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import (
    Protocol,
    Round,
    RoundPlan,
    finished,
    fit_rounds,
    measure_rounds,
    train_round,
)
from decentralized.training.protocols.gossip import per_rate
from decentralized.training.protocols.recurrence import Carried
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.random import permutations
from decentralized.workers.worker_vision import Fleet


class FedAvg(Protocol):
    """Train with federated averaging (McMahan et al., AISTATS 2017), with server momentum (Hsu et al. 2019).

    The server samples a share of the workers. Each starts from the server's model, trains for E local epochs and sends
    its model back. The server averages these models, weighted by shard size (or equally, with ``--server_weights
    equal``). As in the paper, the weights are normalized over the sampled workers. The fewer workers are sampled, the
    more small shards count.

    Between rounds, every worker's row holds the server's model. So averaging is a mixing matrix with equal rows, and
    sampling is a mask of the workers that train. ``cascade`` can differentiate both. Other algorithms override
    ``before`` and ``after``.
    """

    further_rows = 4
    shared = True
    rows_a_message = 1

    def rounds(self, job: Job) -> int:
        """Return epochs / (E share): a round gives E epochs to the sampled share of the data."""
        return fit_rounds(job, self).count

    def count_needed_rounds(self, job: Job, epochs: float) -> float:
        """Return how many full rounds so many epochs take."""
        share = count_sampled_workers(job.config) / job.config.num_workers
        return epochs / (job.config.local_epochs * share)

    def workers_at_once(self, config: Config) -> int:
        """Return how many workers are sampled."""
        return count_sampled_workers(config)

    def samples_of(self, job: Job) -> Tensor:
        """Return which workers each round samples [T, N], bool: a pure function of the seed, computed once."""

        def draw() -> Tensor:
            config, rounds_at_a_time = job.config, 256  # a permutation takes many times what is kept of it
            chosen_TN = torch.zeros(self.rounds(job), config.num_workers, dtype=torch.bool)
            for start in range(0, len(chosen_TN), rounds_at_a_time):
                chosen_BN = chosen_TN[start : start + rounds_at_a_time]
                rounds_B1 = torch.arange(start, start + len(chosen_BN))[:, None]
                lengths_B = torch.full((len(chosen_BN),), config.num_workers)
                order_BN = permutations(lengths_B, config.seed, "fedavg", rounds_B1)
                chosen_BN.scatter_(1, order_BN[:, : count_sampled_workers(config)], True)
            return chosen_TN

        return job.once("fedavg samples", draw)

    def rounds_before(self, job: Job, r: int) -> Tensor:
        """Return in how many rounds before r each worker was sampled [N]."""
        chosen_TN = self.samples_of(job)
        none_N = torch.zeros(chosen_TN.shape[1], dtype=torch.int64)
        return job.once("fedavg rounds before", lambda: Carried(none_N, lambda r, count_N: count_N + chosen_TN[r]))[r]

    def plan(self, job: Job, r: int) -> RoundPlan:
        """Let the sampled workers train E epochs from the server's model; then all rows become their average."""
        config, clock = job.config, job.virtual_time
        chosen_N, epoch_steps_N = self.samples_of(job)[r], job.count_local_steps()
        length = measure_rounds(job, self).measure_round(r)
        steps_N, workers = job.count_local_steps(length) * chosen_N, chosen_N.nonzero()[:, 0].numpy()
        lr, row_bytes = job.learning_rate(r, self.rounds(job)), self.message_bytes(job)
        broadcast = average_of(job, workers)
        return RoundPlan(
            steps_N=steps_N,
            first_N=epoch_steps_N * self.rounds_before(job, r),
            lr=lr,
            mixing=broadcast,
            messages=2 * len(workers) * self.rows_a_message,
            seconds=float(clock.compute_N(steps_N.numpy()).max()) + 2 * clock.transfer(1, row_bytes),
            reset=() if config.keep_momentum else tuple(workers.tolist()),
            begin=self.before(job),
            end=self.after(job, broadcast, steps_N.numpy(), lr),
            sent_bytes=2 * len(workers) * row_bytes,
        )

    def message_bytes(self, job: Job) -> int:
        """Return the bytes that the server and a worker send each other, one way."""
        return job.virtual_time.row_bytes

    def before(self, job: Job) -> Lines:
        """Return the lines that precede the local steps: none."""
        return ()

    def after(self, job: Job, broadcast: sparse.csr_array, steps_N: np.ndarray, lr: float) -> Lines | None:
        """Return the lines that follow the local steps (None: the average alone). With server momentum the server moves
        by an average of its past moves, V. (Every row has the server's.)"""
        beta = job.config.server_momentum
        if not beta:
            return None
        return (
            Line("average", rows=broadcast),
            Line("move", before=1, average=-1),
            Line("velocity", velocity=beta, move=1),
            Line("rows", before=1, velocity=-1),
        )

    def states(self, fleet: Fleet, job: Job) -> dict[str, Tensor]:
        """Return V, if there is server momentum."""
        return {"velocity": fleet.zeros()} if job.config.server_momentum else {}

    def run(self, fleet: Fleet, job: Job, first: int = 0) -> Iterator[Round]:
        """Train round by round."""
        if first == 0 and job.config.init == "per_worker":
            fleet.mix(self.plan(job, 0).mixing)  # the server has one model to begin with
        yield from super().run(fleet, job, first)

    def not_linear(self, config: Config) -> str | None:
        """Return why the run is not linear (an average precedes the first round), or None if it is."""
        if config.init == "per_worker":
            return "with --init per_worker, --protocol fedavg averages the models once before the first round"
        return None


def count_sampled_workers(config: Config) -> int:
    """Return how many workers the server samples in a round: the share of N, one at least."""
    return max(1, round(config.fraction_fit * config.num_workers))


def average_of(job: Job, workers: np.ndarray) -> sparse.csr_array:
    """Return the matrix [N, N] that gives everybody the average of these workers, weighed as ``--server_weights`` says.
    That of all workers is one for all rounds: it is large, and whoever walks a run back holds the plans of all."""

    def build_matrix() -> sparse.csr_array:
        N, m = job.config.num_workers, len(workers)
        weights = np.ones(m)
        if job.config.server_weights == "samples":
            weights = job.batches.lengths_N[workers].double().numpy()
        weights /= weights.sum()
        ends = np.arange(0, N * m + 1, m)
        return sparse.csr_array((np.tile(weights, N), np.tile(workers, N), ends), shape=(N, N))

    return job.once("average of all", build_matrix) if len(workers) == job.config.num_workers else build_matrix()


class FedProx(FedAvg):
    """FedProx, whose workers stay near the model they were sent (Li et al., MLSys 2020, arXiv 1812.06127).

    A worker lowers its loss plus (mu / 2) |x - x_server|^2. The gradient of the second part, mu x - mu x_server, is
    more weight decay and something added to every gradient of the round. Every sampled worker makes all its local
    steps: how near they come to the minimum, the paper's gamma (0: there), follows from ``--local_epochs``. Workers are
    sampled and weighed as in FedAvg, which is what the paper's experiments do.
    """

    further_rows = 5
    rows_alone = False

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` of an optimizer whose weight decay is no part of the gradient."""
        if job.config.optimizer == "adamw":
            raise UsageError(
                "--protocol fedprox cannot be combined with the weight decay of adamw: use --optimizer sgd, nesterov "
                "or adam."
            )

    def weight_decay(self, config: Config) -> float:
        """Return the weight decay with the part of the gradient that grows with x."""
        return config.wd + config.prox

    def before(self, job: Job) -> Lines:
        """Add the part of the gradient that does not."""
        return (Line("drift", rows=-job.config.prox),)


class Scaffold(FedAvg):
    """SCAFFOLD, federated averaging with control variates (Karimireddy et al., ICML 2020, arXiv 1910.06378, Algorithm
    1, option II).

    A worker's steps go along g_k + c - c_k, where c_k estimates its own mean gradient and c everybody's:

        y_k   <-  x, then K steps of   y_k <- y_k - lr (g_k + c - c_k)
        c_k+  =   c_k - c + (x - y_k) / (K lr)                for the sampled workers
        x+    =   x + lr_server * mean of (y_k - x),    c+  =  c + (1 / N) * sum of (c_k+ - c_k)

    so that c is the mean of all c_k. Where it stops moving c is 0, which makes its weights those of the loss that is
    minimized: they are ``--server_weights``, as those of the models are (samples: n_k / n in the place of 1 / N),
    whoever is sampled.

    With ``--momentum`` K is what K steps along a constant gradient of 1 move by, so that c_k stays a mean of gradients;
    momentum begins anew in every round. Two rows go each way.
    """

    further_rows = 8
    rows_alone = False
    rows_a_message = 2

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` where c_k cannot be read off the move of plain steps."""
        config = job.config
        if config.optimizer not in ("sgd", "nesterov") or config.keep_momentum or config.dp_noise is not None:
            raise UsageError(
                "--protocol scaffold computes gradients from the changes of the models: use --optimizer sgd or "
                "nesterov, without --keep_momentum and --dp_noise."
            )

    def message_bytes(self, job: Job) -> int:
        """Return the bytes of the model and a control variate."""
        return job.virtual_time.row_bytes + job.parameter_bytes

    def states(self, fleet: Fleet, job: Job) -> dict[str, Tensor]:
        """Return c, of which every row has a copy, and c_k."""
        return {"common": fleet.zeros(), "own": fleet.zeros()}

    def before(self, job: Job) -> Lines:
        """Add c - c_k to every gradient."""
        return (Line("drift", common=1, own=-1),)

    def after(self, job: Job, broadcast: sparse.csr_array, steps_N: np.ndarray, lr: float) -> Lines | None:
        """Move the variates, and the server's model."""
        if not per_rate(lr):  # nobody moves, and nothing is learned of gradients
            return None
        sampled_N = (steps_N > 0).astype(np.float64)
        distance_of = {k: measure_steps(k, job.config) for k in set(steps_N.tolist())}
        distance_N = np.array([distance_of[k] for k in steps_N.tolist()])  # K of each worker
        per_move_N = sampled_N / np.maximum(distance_N, 1) * per_rate(lr)
        N, step = job.config.num_workers, job.config.server_lr
        everybody = job.once("mean", lambda: average_of(job, np.arange(N)))
        return (
            Line("change", before=per_move_N, rows=-per_move_N, common=-sampled_N),  # c_k+ - c_k
            Line("own", own=1, change=1),
            Line("changes", change=everybody),
            Line("common", common=1, changes=1),
            Line("average", rows=broadcast),
            Line("rows", before=1 - step, average=step),
        )


def measure_steps(steps: int, config: Config) -> float:
    """Return how far ``steps`` steps at rate 1 go along a constant gradient of 1, from no momentum."""
    beta, momentum, distance = config.momentum, 0.0, 0.0
    for _ in range(steps):
        momentum = beta * momentum + 1
        distance += 1 + beta * momentum if config.optimizer == "nesterov" else momentum
    return distance


@dataclass(frozen=True)
class Update:
    """One update of FedAsync's server: the workers that arrived, how many updates each had missed, how often each had
    arrived before, and the virtual time at which it happens."""

    workers: tuple[int, ...]
    staleness: tuple[int, ...]
    visits: tuple[int, ...]
    time: float


@dataclass(frozen=True)
class Arrivals:
    """The simulation of FedAsync's arrivals after an ``update``. ``queue``: a heap of (arrival, worker, version that it
    trains); ``visits_N``: how often each worker has arrived."""

    update: Update
    queue: list[tuple[float, int, int]]
    visits_N: list[int]


class FedAsync(Protocol):
    """Asynchronous federated optimization (Xie et al. 2019), with a buffer like that of FedBuff (Nguyen et al. 2022).

    Every worker trains E local epochs from the server's model that it last got and sends the result when it is done, at
    a virtual time of its own. The server mixes each arriving model at once,

        x_server <- (1 - a_s) x_server + a_s x,   a_s = alpha (s + 1)^-exponent

    with s the number of server updates since the worker got its model; or it waits for K models and mixes their average
    with the average of their weights (FedBuff adds the average of the workers' moves). The worker gets the new model
    and goes on. Its loss has no proximal term, which Xie et al. add.

    A round is one server update. The order of arrivals depends on virtual time alone, never on training, so it is
    computed beside them: the rounds are a pure function of the configuration here too. Row k of the fleet is the model
    that worker k trains; the server's is extra state.
    """

    server = "server"  # the extra state that holds the server's model [M, D]

    def rounds(self, job: Job) -> int:
        """Return as many updates as N workers need for the epochs, K arrivals each."""
        return fit_rounds(job, self).count

    def count_needed_rounds(self, job: Job, epochs: float) -> float:
        """Return how many full updates so many epochs take."""
        arrivals = epochs * job.config.num_workers / job.config.local_epochs
        return arrivals / job.config.buffer_size

    def workers_at_once(self, config: Config) -> int:
        """Return how many models one update waits for."""
        return config.buffer_size

    def update(self, job: Job, r: int) -> Update:
        """Return server update r, from 0; that of -1 is the start."""
        return job.once("fedasync arrivals", lambda: self._simulate_arrivals(job))[r + 1].update

    def _simulate_arrivals(self, job: Job) -> Carried[Arrivals]:
        """Return the arrivals of all rounds."""
        config, clock = job.config, job.virtual_time
        work_N = (clock.compute_N(job.count_local_steps().numpy()) + 2 * clock.transfer()).tolist()
        if config.buffer_size > len(work_N):
            raise UsageError(
                f"--buffer_size {config.buffer_size} must be at most {len(work_N)}, the number of workers that train "
                "at the same time."
            )

        lengths = measure_rounds(job, self)

        def advance(version: int, before: Arrivals) -> Arrivals:
            queue, visits_N = before.queue.copy(), before.visits_N.copy()
            arrived = [heapq.heappop(queue) for _ in range(config.buffer_size)]
            now = arrived[-1][0]
            if (length := lengths.measure_round(version)) < 1:  # the same workers, but they are done earlier
                saved_N = clock.compute_N((job.count_local_steps() - job.count_local_steps(length)).numpy()).tolist()
                now = max(before.update.time, *(arrival - saved_N[k] for arrival, k, _ in arrived))
            update = Update(
                workers=tuple(k for _, k, _ in arrived),
                staleness=tuple(version - trained for _, _, trained in arrived),
                visits=tuple(visits_N[k] for _, k, _ in arrived),
                time=now,
            )
            for _, k, _ in arrived:
                visits_N[k] += 1
                heapq.heappush(queue, (now + work_N[k], k, version + 1))
            return Arrivals(update, queue, visits_N)

        queue = [(seconds, k, 0) for k, seconds in enumerate(work_N)]
        heapq.heapify(queue)
        return Carried(Arrivals(Update((), (), (), 0.0), queue, [0] * len(queue)), advance)

    def plan(self, job: Job, r: int) -> RoundPlan:
        """Let the workers train that arrive with update r: a worker's training is simulated when it arrives."""
        before, update = self.update(job, r - 1), self.update(job, r)
        epoch_steps_N = job.count_local_steps()
        round_steps_N = job.count_local_steps(measure_rounds(job, self).measure_round(r))
        steps_N, first_N = torch.zeros_like(epoch_steps_N), torch.zeros_like(epoch_steps_N)
        for k, visits in zip(update.workers, update.visits, strict=True):
            steps_N[k], first_N[k] = round_steps_N[k], visits * epoch_steps_N[k]
        return RoundPlan(
            steps_N=steps_N,
            first_N=first_N,
            lr=job.learning_rate(r, self.rounds(job)),
            messages=2 * len(update.workers),
            seconds=update.time - before.time,
            reset=() if job.config.keep_momentum else update.workers,
        )

    def run(self, fleet: Fleet, job: Job, first: int = 0) -> Iterator[Round]:
        """Train and mix, update by update."""
        config, N = job.config, fleet.num_workers
        if len(fleet.owned) != N:
            raise UsageError("--protocol fedasync needs a run in one process: remove torchrun.")
        if self.server not in fleet.extra:
            fleet.extra[self.server] = fleet.consensus()
            fleet.rows_RD.copy_(fleet.extra[self.server].repeat_interleave(N, 0))
        server_MD = fleet.extra[self.server]
        for r in range(first, self.rounds(job)):
            plan, update = self.plan(job, r), self.update(job, r)
            loss_R = train_round(fleet, plan)
            rows_MND = fleet.rows_RD.view(fleet.replicas, N, -1)
            weights = [config.async_alpha * (s + 1) ** -config.staleness_exponent for s in update.staleness]
            server_MD.mul_(1 - sum(weights) / len(weights))
            # Ascending workers, whatever order they arrived in: the same sum as fedavg's.
            for k, weight in sorted(zip(update.workers, weights, strict=True)):
                server_MD.add_(rows_MND[:, k], alpha=weight / len(weights))
            for k in update.workers:
                rows_MND[:, k] = server_MD
            yield finished(fleet, plan, r + 1, loss_R)

    def model(self, fleet: Fleet) -> Tensor:
        """Return the server's model [M, D]."""
        return fleet.extra[self.server] if self.server in fleet.extra else super().model(fleet)

    def not_linear(self, config: Config) -> str | None:
        """Return why rounds are not linear: the server's row and the workers' ages are not in the recursion."""
        return "--protocol fedasync does not mix linearly"
