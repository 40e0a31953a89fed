"""Algorithms without a server: every worker trains, then combines its parameters with its neighbours'.

A class is an algorithm. Its docstring has the equations of its paper, and ``after`` has the same lines as data, from
which rounds, messages between processes and derivatives follow (:mod:`communication.linear_round`). X is the matrix of
all workers' parameters, X' what it is after the local steps and X+ after the round, G the gradients with weight decay,
M the momentum, lr the learning rate, and W the mixing matrix of the graph (row = receiver).

Legend: N workers, P trainable floats, E messages.
"""

from __future__ import annotations

import dataclasses
import warnings
from functools import cached_property

import numpy as np
import torch
from scipy import sparse
from torch import Tensor

from decentralized.communication.linear_round import Line, Lines, Nonlinear, averaging
from decentralized.communication.matrix_checks import ROW_SUM_TOLERANCE
from decentralized.communication.mixing_weights import metropolis_hastings
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Protocol, RoundPlan, fit_rounds, measure_rounds
from decentralized.training.protocols.links import choose_exchange, is_final_average
from decentralized.training.protocols.recurrence import Carried
from decentralized.utils.args import Config
from decentralized.utils.config.skew_flags import is_used
from decentralized.utils.errors import UsageError
from decentralized.workers.compression import Compressor
from decentralized.workers.worker_vision import Fleet


class Gossip(Protocol):
    """Train with decentralized parallel SGD (D-PSGD; Lian et al., NeurIPS 2017): first train, then average.

        X' = X - lr M, for each local step;   X+ = W X'

    X has a row of parameters for each worker, M is the momentum, and W is the mixing matrix. With ``--order cta``, as
    in the paper, workers average the parameters from the start of the round while they compute: X+ = W X - lr M. Other
    algorithms override ``after``, and do not support that order.
    """

    rows_a_message = 1
    has_edges = True
    may_fail = True  # workers may be absent, messages may be lost, and the last round may average all workers

    def rounds(self, job: Job) -> int:
        """Return as many rounds as ``epochs`` take; an epoch is ceil(n / (N B)) steps."""
        return fit_rounds(job, self).count

    def count_needed_rounds(self, job: Job, epochs: float) -> float:
        """Return how many full rounds so many epochs take."""
        return job.count_steps(epochs) / job.config.local_steps

    def list_steps(self, job: Job, r: int) -> range:
        """Return the numbers of the local steps of round r: ``--local_steps`` of them, or those that are left."""
        lengths = measure_rounds(job, self)
        first, end = (round(lengths.measure_first(rounds) * job.config.local_steps) for rounds in (r, r + 1))
        return range(first, end)

    def mixing(self, job: Job, r: int) -> sparse.csr_array | None:
        """Return the matrix [N, N] with which the workers average in round r, or None if they send no messages.

        A graph with several matrices uses them in turn, by r. An algorithm that skips some averaging rounds should
        therefore count only the rounds in which it averages.
        """
        return job.topology.mixing(r)

    def after(self, job: Job, r: int, W: sparse.csr_array, lr: float) -> Lines | None:
        """Return the lines that follow the local steps of round r (None: X+ = W X')."""
        if job.config.order == "atc":
            return None
        return (Line("rows", before=minus_identity(job, W), rows=1),)  # X' = X - lr M, so W X - lr M = (W - I) X + X'

    def overlaps(self, config: Config) -> bool:
        """Return whether parameters are sent while the workers compute."""
        return config.order == "cta" and type(self).after is Gossip.after

    def message_bytes(self, job: Job) -> int:
        """Return the bytes that cross a link in a round."""
        return self.rows_a_message * job.virtual_time.row_bytes

    def plan(self, job: Job, r: int) -> RoundPlan:
        """Return the plan of round r: every worker trains, and averages with its neighbours."""
        config, clock = job.config, job.virtual_time
        steps = self.list_steps(job, r)
        steps_N = torch.full((config.num_workers,), len(steps))
        first_N = torch.full_like(steps_N, steps.start)
        computing = float(clock.compute_N(steps_N.numpy()).max())
        lr, W = job.learning_rate(r, self.rounds(job)), self.mixing(job, r)
        steps_N = steps_N * job.once("has samples", lambda: torch.tensor([len(shard) > 0 for shard in job.shards]))
        sent = W
        if self.may_fail:
            exchange = choose_exchange(job, r, self.rounds(job), W)
            sent, W = exchange.sent, exchange.mixing
            steps_N = steps_N * torch.from_numpy(exchange.present_N)
        if W is None or sent is None:
            return RoundPlan(steps_N, first_N, lr, seconds=computing, sent_bytes=0)
        received_N, link_bytes = np.diff(sent.indptr) - (sent.diagonal() != 0), self.message_bytes(job)
        links = int(received_N.sum())
        # A worker goes on when it and all its neighbours are done: the slowest link sets the pace.
        sending = clock.transfer(int(received_N.max()), link_bytes)
        return RoundPlan(
            steps_N=steps_N,
            first_N=first_N,
            lr=lr,
            mixing=W,
            messages=links * self.rows_a_message,
            seconds=max(computing, sending) if self.overlaps(config) else computing + sending,
            end=self.after(job, r, W, lr),
            sent_bytes=links * link_bytes,
        )

    def not_linear(self, config: Config) -> str | None:
        """Return why the rounds are not linear (an attack or a robust aggregation), or None if they are."""
        if config.aggregation != "mean" or config.byzantine is not None:
            return "--aggregation and --byzantine do not mix linearly"
        return None


# ---- what the algorithms share -------------------------------------------------------------------------------


def minus_identity(job: Job, W: sparse.csr_array) -> sparse.csr_array:
    """Return W - I, the same matrix whenever it is asked for."""
    return job.engine.kept(
        ("minus identity", id(W)), W, lambda: sparse.csr_array(W - sparse.eye_array(W.shape[0], format="csr"))
    )


def per_rate(lr: float) -> float:
    """Return 1 / lr, or 0 where the rate has fallen to (nearly) nothing: such a move tells nothing of gradients."""
    return 1 / lr if lr > 1e-30 else 0.0


def check_one_local_step(job: Job, why: str) -> None:
    """Raise :class:`UsageError` where ``--local_steps`` is above 1."""
    if job.config.local_steps > 1:
        name = job.config.protocol
        raise UsageError(f"--protocol {name} supports one local step per round, because {why}: remove --local_steps.")


def check_doubly_stochastic(job: Job) -> None:
    """Raise :class:`UsageError` where averaging would not keep the mean."""
    if not job.topology.is_doubly_stochastic:
        raise UsageError(
            f"--protocol {job.config.protocol} needs averaging that preserves the mean of all workers, unlike --mode "
            f"{job.config.mode} here: use another --mode, or --protocol pushsum."
        )


# ---- against different shards --------------------------------------------------------------------------------


class QuasiGlobalMomentum(Gossip):
    """Quasi-global momentum (Lin et al., ICML 2021, arXiv 2102.04761, Algorithm 1).

    Local momentum remembers a worker's own gradients, which pull away from its neighbours' where shards differ. This
    one remembers how the averaged model moved:

        V  =  beta M + G;   X' = X - lr V;   X+ = W X';   M+ = mu M + (1 - mu) (X - X+) / lr

    (``--optimizer nesterov``: X' = X - lr (G + beta V), the paper's QG-DSGDm-N.) With tau local steps V goes on within
    the round, and the move is divided by them, (X - X+) / (tau lr).

    X - X+ also holds what averaging changed, (I - W) X', and dividing it by a rate that falls to 0 makes M as large as
    one likes. The steps stay bounded all the same: a round that lies s rounds back adds at most
    beta (1 - mu) nu^s lr / lr_back times its disagreement |(I - W) X'| to the next step, with nu = mu + (1 - mu) beta
    (a move is part of the next move, and so is remembered again), and lr / lr_back is at most 1 while the rate falls.
    """

    further_rows = 2
    rows_alone = False

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` where there is no momentum of SGD to replace."""
        if job.config.optimizer not in ("sgd", "nesterov") or not job.config.momentum:
            raise UsageError(
                "--protocol qg replaces the momentum of SGD: use --optimizer sgd or nesterov, with a --momentum above "
                "0."
            )

    def after(self, job: Job, r: int, W: sparse.csr_array, lr: float) -> Lines:
        """Average, and remember the move."""
        mu, per_move = job.config.qg_momentum, per_rate(lr) / len(self.list_steps(job, r))
        return (
            Line("rows", rows=W),
            Line("momentum", momentum_before=mu, before=(1 - mu) * per_move, rows=-(1 - mu) * per_move),
        )


class D2(Gossip):
    """D2, decentralized training over decentralized data (Tang et al., ICML 2018, arXiv 1803.07068, Algorithm 1).

        X+ = W (2 X - X_prev - (lr G - lr_prev G_prev)),   first round: X+ = W (X - lr G)

    The gradients of the round before cancel what makes workers disagree in the long run: their different shards. (The
    products with the rates, because these change.) With X' = X - lr G this is

        X+ = W (X' + C),   C+ = X+ - X',   C = 0 at the start

    so a worker keeps one matrix, and G may be whatever a local step takes: with ``--momentum`` it is M.

    W must be symmetric, the same in all rounds, and its smallest eigenvalue above -1/3 (their Assumption 1): rings of
    an even number of workers are at -1/3, tori below. Then s I + (1 - s) W takes its place, whose smallest eigenvalue
    is -0.27: the share s is 5 % on even rings, and more would only mix more slowly. One local step a round: with more
    the correction would have to enter each of them, which is another algorithm (local exact diffusion).
    """

    further_rows = 4
    rows_alone = False
    smallest_eigenvalue = -1 / 3  # all of W must be above it
    safe_eigenvalue = -0.27  # of a matrix that takes the place of W

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` of a graph, or of local steps, that D2 is not proven for."""
        check_one_local_step(job, "its correction covers a single step")
        W = job.topology.matrices[0]
        if job.topology.period > 1 or np.abs((W - W.T).data).max(initial=0) > ROW_SUM_TOLERANCE:
            raise UsageError(
                f"--protocol d2 needs an undirected graph that does not change, unlike --mode {job.config.mode} here: "
                "use --mode ring, grid, torus, tree, line, star or random."
            )
        if self.mixing(job, 0) is not W:
            warnings.warn(
                f"--protocol d2 adjusts the weights of --mode {job.config.mode} so that it converges: each worker "
                f"keeps {100 * self.choose_share(job):.0f} % more of its own parameters (the mixing matrix has an "
                "eigenvalue of -1/3 or less)",
                stacklevel=2,
            )

    def mixing(self, job: Job, r: int) -> sparse.csr_array:
        """Return W, or s I + (1 - s) W."""

        def choose_matrix() -> sparse.csr_array:
            W, share = job.topology.matrices[0], self.choose_share(job)
            if share == 0:
                return W
            return sparse.csr_array(share * sparse.eye_array(W.shape[0], format="csr") + (1 - share) * W)

        return job.once("d2 mixing", choose_matrix)

    def choose_share(self, job: Job) -> float:
        """Return the share of the identity that W needs, 0 where it needs none."""

        def compute_share() -> float:
            smallest = float(np.linalg.eigvalsh(job.topology.matrices[0].toarray())[0])
            if smallest > self.smallest_eigenvalue + 1e-9:
                return 0.0
            return (self.safe_eigenvalue - smallest) / (1 - smallest)

        return job.once("d2 share", compute_share)

    def states(self, fleet: Fleet, job: Job) -> dict[str, Tensor]:
        """Return C."""
        return {"correction": fleet.zeros()}

    def after(self, job: Job, r: int, W: sparse.csr_array, lr: float) -> Lines:
        """Average corrected parameters, and correct by what that changed."""
        return (
            Line("half", rows=1),
            Line("corrected", rows=1, correction=1),
            Line("rows", corrected=W),
            Line("correction", rows=1, half=-1),
        )


class GradientTracking(Gossip):
    """Gradient tracking (Di Lorenzo and Scutari 2016; stochastic: Zhang and You 2019, arXiv 1909.02712; Pu and Nedic,
    arXiv 1805.11454; local momentum is ours).

        X+ = W X - lr Y,   Y+ = W Y + G+ - G,   Y = G in the first round

    Y follows the mean gradient of all workers: with a doubly stochastic W its mean is that of G at every step. A worker
    keeps T = W Y - G, so that Y+ = T + G+, and G is read off its local step, (X - X') / lr: with ``--momentum`` it is
    M. Two rows cross each link. One local step a round: with more, T would have to enter each of them (K-GT, Liu et al.
    2023).
    """

    further_rows = 3
    rows_alone = False
    rows_a_message = 2

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` where the mean of Y would not be the mean gradient."""
        check_one_local_step(job, "the tracked gradient covers a single step")
        check_doubly_stochastic(job)

    def message_bytes(self, job: Job) -> int:
        """Return the bytes of X and Y; the statistics of BatchNorm count once."""
        return job.virtual_time.row_bytes + job.parameter_bytes

    def states(self, fleet: Fleet, job: Job) -> dict[str, Tensor]:
        """Return T."""
        return {"tracked": fleet.zeros()}

    def after(self, job: Job, r: int, W: sparse.csr_array, lr: float) -> Lines:
        """Step along Y from the averaged parameters; before a final average, so that it ends in one model."""
        move: Lines = (Line("rows", before=W, direction=-lr),)
        if is_final_average(job, r, self.rounds(job)):
            move = (Line("half", before=1, direction=-lr), Line("rows", half=W))
        return (
            Line("direction", tracked=1, before=per_rate(lr), rows=-per_rate(lr)),  # Y = T + G
            *move,
            Line("tracked", direction=minus_identity(job, W), tracked=1),  # W Y - G, and G = Y - T
        )


# ---- with shorter messages, on trees, on directed graphs ------------------------------------------------------


class Choco(Gossip):
    """CHOCO-SGD, gossip with compressed differences (Koloskova et al., ICML 2019, arXiv 1902.00340, Algorithm 2; for
    deep networks: ICLR 2020, arXiv 1907.09356).

        X' = X - lr G;   H+ = H + Q(X' - H);   X+ = X' + gamma (W - I) H+;   H = X at the start

    H is what the neighbours know of a worker; only Q of a difference crosses a link, and what Q leaves out stays in the
    difference. (Every worker also holds the sum of its neighbours' H, which costs no message; here they are read where
    they are.) The start is known to everybody, so H begins there. Q (:mod:`workers.compression`) works on a worker's
    whole model; the statistics of BatchNorm are averaged as they are. ``--compression none`` with
    ``--consensus_step 1`` is gossip.
    """

    may_fail = False
    further_rows = 4
    rows_alone = False

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` where neighbours change: they add up the differences that they were sent."""
        if job.topology.period > 1:
            raise UsageError(
                f"--protocol choco needs a graph that does not change; that of --mode {job.config.mode} changes in "
                "every round. Use another --mode, such as ring."
            )
        check_doubly_stochastic(job)

    def compressor(self, job: Job) -> Compressor:
        """Return Q."""
        config = job.config
        return Compressor(config.compression, config.compression_share, config.compression_bits, config.seed)

    def message_bytes(self, job: Job) -> int:
        """Return the bytes of a compressed difference and of the statistics of BatchNorm."""
        parameters, width = job.engine.layout.num_parameters, job.samples.dtype.itemsize
        statistics_bytes = job.virtual_time.row_bytes - job.parameter_bytes
        return self.compressor(job).message_bytes(parameters, width) + statistics_bytes

    def states(self, fleet: Fleet, job: Job) -> dict[str, Tensor]:
        """Return H."""
        return {"known": fleet.rows_RD[:, : fleet.layout.P].clone()}

    def after(self, job: Job, r: int, W: sparse.csr_array, lr: float) -> Lines:
        """Send differences, and move towards what is known of the neighbours."""
        gamma, compressor = job.config.consensus_step, self.compressor(job)
        compress: Lines = ()
        if compressor.kind != "none":
            compress = (Nonlinear("change", lambda fleet, change: compressor(fleet, change, r), is_local=True),)
        return (
            Line("change", rows=1, known=-1),
            *compress,
            Line("known", known=1, change=1),
            Line("mixed", known=W),
            Line("rows", rows=1, mixed=gamma, known=-gamma),
        )

    def not_linear(self, config: Config) -> str | None:
        """Return why rounds are not linear: where Q leaves something out."""
        if config.compression != "none":
            return f"--compression {config.compression} does not mix linearly"
        return None


class RelaySGD(Gossip):
    """RelaySGD, the exact average of a tree, a few rounds late (Vogels et al., NeurIPS 2021, arXiv 2110.04175).

    After its local step a worker i sends to each neighbour j in a tree what it got from the others, and its own:

        m_ij  <-  x'_i + sum over k != j of m_ki (of the round before),      c_ij alike, with 1 for x'_i
        x_i+  =   (x'_i + sum over j of m_ji + (N - 1 - sum over j of c_ji) x'_i) / N

    So a model reaches everybody once, a hop a round, with weight 1 / N whatever the distance, and one's own stands for
    those that are not here yet (in the authors' code the common start does). With x' held fixed the result is the exact
    average once there have been as many rounds as the tree's diameter. The counts follow from the tree. The statistics
    of BatchNorm are averaged with the neighbours', with the weights of ``--mode``.
    """

    may_fail = False
    further_rows = 5
    rows_alone = False
    has_edges = False

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` where the graph is not a tree."""
        W = job.topology.matrices[0]
        N, links = job.topology.num_workers, W.nnz - np.count_nonzero(W.diagonal())
        if job.topology.period > 1 or job.topology.directed or links != 2 * (N - 1) or not job.topology.is_connected:
            raise UsageError(
                f"--protocol relay needs a tree, which --mode {job.config.mode} is not: use --mode tree, line or star."
            )
        if abs(W - metropolis_hastings(W)).max() > ROW_SUM_TOLERANCE:
            warnings.warn(
                "--protocol relay gives all models the same weight: the weights in --topology_file affect only the "
                "statistics of BatchNorm",
                stacklevel=2,
            )

    def relays(self, job: Job) -> Relays:
        """Return the messages of the run."""
        return job.once("relays", lambda: Relays.of(job.topology.matrices[0]))

    def states(self, fleet: Fleet, job: Job) -> dict[str, Tensor]:
        """Return the messages m of the round before: none."""
        receiver_E = self.relays(job).receiver_E
        fleet.divide(receiver_E)
        return {"messages": fleet.zeros(len(receiver_E))} if len(receiver_E) else {}

    def after(self, job: Job, r: int, W: sparse.csr_array, lr: float) -> Lines | None:
        """Relay, and average all that arrived."""
        N, relays = W.shape[0], self.relays(job)
        if N == 1:
            return None
        own_N = (N - relays.counts(r)) / N
        return (
            Line("messages", rows=relays.own_EN, messages=relays.relayed_EE),
            Line("arrived", messages=relays.got_NE),
            Line("rows", rows=own_N, arrived=1 / N),
        )


@dataclasses.dataclass(frozen=True, eq=False)
class Relays:
    """The messages of RelaySGD, two for each link of a tree, ordered by receiver.

    ``receiver_E``: who gets each; ``got_NE``: the same as a matrix. ``own_EN``: which sender's model is in it.
    ``relayed_EE``: the messages of the round before that it passes on.
    """

    receiver_E: np.ndarray
    own_EN: sparse.csr_array
    relayed_EE: sparse.csr_array
    got_NE: sparse.csr_array

    @classmethod
    def of(cls, W: sparse.csr_array) -> Relays:
        """Return those of the tree whose links are the nonzero weights off the diagonal."""
        links = W.tocoo()
        apart = links.row != links.col
        receiver_E, sender_E = links.row[apart], links.col[apart]
        order = np.lexsort((sender_E, receiver_E))
        receiver_E, sender_E = receiver_E[order], sender_E[order]
        N, E, e = W.shape[0], len(receiver_E), np.arange(len(receiver_E))
        own_EN = sparse.csr_array((np.ones(E), (e, sender_E)), shape=(E, N))
        got_NE = sparse.csr_array((np.ones(E), (receiver_E, e)), shape=(N, E))
        relayed = (own_EN @ got_NE).tocoo()  # all that the sender got ...
        onward = sender_E[relayed.col] != receiver_E[relayed.row]  # ... but from the receiver
        relayed_EE = sparse.csr_array((relayed.data[onward], (relayed.row[onward], relayed.col[onward])), shape=(E, E))
        return cls(receiver_E, own_EN, relayed_EE, got_NE)

    @cached_property
    def _models_E(self) -> Carried[np.ndarray]:
        """How many models a message holds, before each round."""
        return Carried(np.zeros(len(self.receiver_E)), lambda r, count_E: 1 + self.relayed_EE @ count_E)

    def counts(self, r: int) -> np.ndarray:
        """Return how many models each worker has got with round r [N], from 0."""
        return self.got_NE @ self._models_E[min(r + 1, len(self.receiver_E))]  # no tree has a longer way


class PushSum(Gossip):
    """Stochastic gradient push, averages over directed graphs (Assran et al., ICML 2019, arXiv 1811.10792, Algorithm
    1).

    Who only knows whom it sends to cannot make the rows of W sum to 1, but it can make its column: it splits what it
    has. Then the mean stays, while weights w drift apart, and a worker's model is z = x / w:

        x' = x - lr G(z),   x+ = P x',   w+ = P w,   z+ = x+ / w+,   w = 1 at the start

    Rows of the fleet are z, what is evaluated and differentiated. w follows from the graph alone, so the division is by
    known numbers and a round is linear: z+ = (1 / w+) P (w z - lr G). P is the topology's W with every column divided
    by its sum: W itself where that is doubly stochastic, and then this is gossip. w crosses each link as well. The
    statistics of BatchNorm are averaged by W.
    """

    may_fail = False
    further_rows = 3
    rows_alone = False
    has_edges = False

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` of several local steps: a step is taken at z and moves x."""
        check_one_local_step(job, "a second step would need parameters that no worker stores")

    def push(self, job: Job, r: int) -> sparse.csr_array:
        """Return P of round r."""

        def split_columns() -> sparse.csr_array:
            W = (job.topology.pushed or job.topology.matrices)[r % job.topology.period]
            return sparse.csr_array(W @ sparse.diags_array(1 / W.sum(axis=0)))

        return job.once(f"push {r % job.topology.period}", split_columns)

    def weights(self, job: Job, r: int) -> np.ndarray:
        """Return w before round r [N]."""
        start_N = np.ones(job.config.num_workers)
        return job.once("push weights", lambda: Carried(start_N, lambda r, w_N: self.push(job, r) @ w_N))[r]

    def message_bytes(self, job: Job) -> int:
        """Return the bytes of x and w."""
        return job.virtual_time.row_bytes + job.samples.dtype.itemsize

    def after(self, job: Job, r: int, W: sparse.csr_array, lr: float) -> Lines:
        """Push x', and divide by the weights."""
        return (
            Line("numerator", rows=1, before=self.weights(job, r) - 1),  # x' = w z - lr G = z' + (w - 1) z
            Line("pushed", numerator=self.push(job, r)),
            Line("rows", pushed=1 / self.weights(job, r + 1)),
        )


# ---- without a graph -----------------------------------------------------------------------------------------


class Local(Gossip):
    """Training without communication, each worker alone on its shard.

    With one worker it is the ordinary baseline: SGD on all the data.
    """

    has_edges = may_fail = False
    further_rows = -1  # no twin

    def has_consensus(self, job: Job) -> bool:
        """Return whether there is a single worker."""
        return job.config.num_workers == 1

    def mixing(self, job: Job, r: int) -> None:
        """Return None: there are no messages."""

    def plan(self, job: Job, r: int) -> RoundPlan:
        """Return the plan of round r. Nobody has to keep pace, so a large shard gets more steps, not larger batches."""
        plan = super().plan(job, r)
        if not is_used(job.config, "batches"):
            return plan
        usual = job.steps_per_epoch
        epoch_N = (-(-job.whole_N // job.config.batch_size)).clamp(min=usual)
        first_N, end_N = (steps_N * epoch_N // usual for steps_N in (plan.first_N, plan.first_N + plan.steps_N))
        seconds = float(job.virtual_time.compute_N((end_N - first_N).numpy()).max())
        return dataclasses.replace(plan, steps_N=end_N - first_N, first_N=first_N, seconds=seconds)


class DiLoCo(Gossip):
    """DiLoCo, many local steps and an outer step with Nesterov momentum (Douillard et al. 2023, arXiv 2311.08105,
    Algorithm 1).

    Every worker makes ``--local_steps`` steps from the common model theta (the paper's H, about 500, by AdamW:
    ``--optimizer adamw``), and keeps what its optimizer remembers; the mean of their moves is the gradient of the outer
    step:

        delta = mean over k of (theta - theta_k);   V <- mu V + delta;   theta <- theta - alpha (delta + mu V)

    Every worker makes the outer step itself, from the same average, so that all hold theta and V. The statistics of
    BatchNorm are averaged, and no step is taken along them.
    """

    further_rows = 4
    rows_alone = False
    shared, has_edges = True, False
    may_fail = False  # a worker that misses an average would no longer hold the common model

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` where workers do not start from one model."""
        if job.config.init == "per_worker":
            raise UsageError("--protocol diloco starts all workers from one shared model: remove --init per_worker.")

    def mixing(self, job: Job, r: int) -> sparse.csr_array:
        """Return the matrix that gives everybody the mean."""
        return job.once("mean", lambda: averaging(job.config.num_workers))

    def plan(self, job: Job, r: int) -> RoundPlan:
        """Let all train and average, with a row up and one down for each, as over a server."""
        plan, clock = super().plan(job, r), job.virtual_time
        messages = 2 * job.config.num_workers if job.config.num_workers > 1 else 0
        seconds = float(clock.compute_N(plan.steps_N.numpy()).max()) + (2 * clock.transfer() if messages else 0.0)
        return dataclasses.replace(plan, messages=messages, sent_bytes=None, seconds=seconds)

    def states(self, fleet: Fleet, job: Job) -> dict[str, Tensor]:
        """Return V."""
        return {"velocity": fleet.zeros()}

    def after(self, job: Job, r: int, W: sparse.csr_array, lr: float) -> Lines:
        """Make the outer step."""
        alpha, mu = job.config.outer_lr, job.config.outer_momentum
        return (
            Line("average", rows=W),
            Line("delta", before=1, average=-1),
            Line("velocity", velocity=mu, delta=1),
            Line("rows", before=1, delta=-alpha, velocity=-alpha * mu),
        )
