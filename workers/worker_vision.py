"""The workers: their SGD step, and how they average with their neighbours. Read next: training/trainer.py.

A worker is a row of the matrix X (``rows_RD``): its parameters, followed by the statistics of BatchNorm. Its momentum
is a row of a second matrix (``state_RS``). One network is called with views into the rows. A round has two parts:

1. ``Fleet.step``. Each worker k draws a batch from its own shard, and makes an SGD step on the mean loss:

       g = grad loss(x_k) + wd x_k,    m_k <- momentum m_k + g,    x_k <- x_k - lr m_k

2. ``Fleet.mix``. All workers average at once, X <- W X. So worker k gets the sum over j of W[k, j] x_j, and keeps its
   momentum. On a ring, row k of W has 1/3 for the worker and for each of its two neighbours. With all-to-all, every
   entry is 1/N. communication/named_graphs.py builds these matrices.

The model of a run is the mean of all rows (``Fleet.consensus``), without those of faulty workers.

An audit trains M replicas of all workers side by side. They have the same batches, but other sample weights.

Legend: N workers, M replicas, R = M N rows (row = replica * N + worker), P trainable floats, D floats a row,
S floats of an optimizer's state, B batch, n samples of the data set (or workers of a chunk, as in _nD), C outputs.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np
import torch
from scipy import sparse
from torch import Tensor, nn

from decentralized.data.core.batches import PADDING, Batches, Samples, Visits, augmentation_keys
from decentralized.utils.errors import UsageError
from decentralized.utils.process import devices
from decentralized.utils.process.devices import send
from decentralized.utils.process.progress import Progress, ignored
from decentralized.workers.engines.batch_widths import choose_widths
from decentralized.workers.engines.engine import Engine, add_passes
from decentralized.workers.engines.shared_statistics import ServerRounds
from decentralized.workers.engines.step_batch import Backward, Batch, Gradients, Schedule
from decentralized.workers.engines.step_graph import GRAPH_ERRORS, StepGraph
from decentralized.workers.evaluation import evaluate_rows
from decentralized.workers.learning_record import Recorder
from decentralized.workers.mixing import mix_replicas, mix_rows, without_workers
from decentralized.workers.optimizers import SGD, Optimizer, descend, state_size
from decentralized.workers.private_step import Privacy
from decentralized.workers.robust import Byzantine, robust_mix, sent_rows

PLAIN = SGD()
COLUMNS = 1 << 16  # floats of a sum over rows that stay in a CPU's cache


class Fleet:
    """N workers (times M replicas) that train on their own shards and mix rows.

    ``initial_ND``: a row to start from, [D] for a common start or [N, D]. ``weights_Mn``: weight of
    every sample of the data set in each replica (default: one replica, all ones). ``owned``: the workers
    whose rows live here (default: all; :mod:`workers.parallel.distributed` gives each process a part). ``privacy``: how
    much of a sample local steps may show (default: all of it; :mod:`workers.private_step`). ``step_weights_N``: the
    weight of each worker's loss, where Adam must not cancel it (:func:`workers.optimizers.weigh_step`).
    ``worker_weights_N``: the same for any optimizer, by which workers count in shared statistics (default: 1).
    ``server_rounds``: given if a server averages these statistics.
    """

    def __init__(
        self,
        engine: Engine,
        initial_ND: Tensor,
        samples: Samples,
        batches: Batches,
        *,
        optimizer: Optimizer = PLAIN,
        seed: int = 0,
        weights_Mn: Tensor | None = None,
        owned: range | None = None,
        privacy: Privacy | None = None,
        step_weights_N: Sequence[float] = (),
        worker_weights_N: Sequence[float] = (),
        server_rounds: ServerRounds | None = None,
    ):
        self.engine, self.layout = engine, engine.layout
        self.privacy, self.step_weights_N = privacy, step_weights_N
        self.server_rounds = server_rounds
        self.samples, self.batches = samples, batches
        self.optimizer, self.seed = optimizer, seed
        self.device, self.dtype = initial_ND.device, initial_ND.dtype
        self.num_workers = len(batches.lengths_N)
        self._worker_weights_N = torch.tensor(worker_weights_N or [1.0] * self.num_workers, dtype=self.dtype)
        if weights_Mn is None:
            weights_Mn = torch.ones(1, len(samples.targets_n))
        self.weights_Mn = weights_Mn.to(self.device, self.dtype)
        self._all_count = bool((self.weights_Mn == 1).all())
        self.replicas = len(weights_Mn)
        self.owned = range(self.num_workers) if owned is None else owned
        self.num_rows = self.replicas * len(self.owned)
        self._widths: list[int] = []  # a worker's bits must not depend on the others in its chunk
        sizes = batches.sizes_N.tolist()
        cannot_pad = (self.layout.buffers or getattr(engine.model, "draws", "") == "batch") and privacy is None
        if engine.batched and batches.ragged and not batches.poisson and not isinstance(batches, Visits):
            is_on_gpu = devices.is_accelerator(self.device)
            self._widths = sorted(set(sizes)) if cannot_pad else choose_widths(sizes, self.layout.P, is_on_gpu)
        elif engine.batched and batches.ragged and cannot_pad:
            raise UsageError(
                "--engine vmap cannot train this network on batches of different sizes: use --engine threads, or a "
                "--batch_size no larger than the smallest shard"
            )
        start_ND = initial_ND.expand(self.num_workers, -1)
        self.rows_RD = start_ND[self.owned.start : self.owned.stop].repeat(self.replicas, 1)
        size = state_size(optimizer, self.layout)
        self.state_RS = torch.zeros(self.num_rows, size, device=self.device, dtype=self.dtype)
        self.extra: dict[str, Tensor] = {}  # further state of a protocol, such as a server's model
        self.of_round: dict[str, Tensor] = {}  # what a protocol keeps for the length of a round (linear_round.py)
        self.isolated: set[int] = set()  # workers that nobody hears any more
        self.uncounted: frozenset[int] = frozenset()  # workers that the consensus leaves out from the start
        self.watch: Callable[[], None] | None = None  # told when the local steps of a round have been made
        self.recorder: Recorder | None = None  # of how each sample is learned; set it before the first step
        self._spare_RD = torch.empty(0)
        self._step_graph: StepGraph | None = None

    # ---- the algorithm --------------------------------------------------------------------------

    def step(self, steps_N: Tensor, lr: float, workers: list[int] | None = None) -> Tensor:
        """One local step of the given workers (default: all), worker k at its own step ``steps_N[k]``, as the optimizer
        (:mod:`workers.optimizers`) makes it.

        Returns the training loss [R] before the step (0 for rows that did not step).
        """
        if workers is not None and len(workers) == self.num_workers:
            workers = None
        rows = self.rows_of(workers)
        if self.engine.recorded and workers is None:
            schedule, losses_R = self._replay_step(steps_N, lr)
        else:
            schedule = self.schedule(steps_N)  # which samples each worker draws
            losses_R = self._train_rows(rows, schedule, lr)
        if self.recorder is not None:
            self.recorder.add_step(schedule.ids_NB, rows)
        return losses_R

    def _replay_step(self, steps_N: Tensor, lr: float) -> tuple[Schedule, Tensor]:
        """Let a GPU replay a recording of :meth:`train_chunk` for all rows."""

        def prepare(steps_N: Tensor) -> tuple[Schedule, Batch]:
            schedule = self.schedule(steps_N)
            return schedule, self.batch(self.rows_of(), schedule)

        try:
            self._step_graph = self._step_graph or StepGraph(self)
            schedule, batch = self._step_graph.upcoming.take(steps_N, prepare)
            return schedule, self._step_graph(self, batch, lr)
        except GRAPH_ERRORS as error:
            self._step_graph = None
            self.engine.give_up_graph(error)
        schedule = self.schedule(steps_N)
        return schedule, self._train_rows(self.rows_of(), schedule, lr)

    def _train_rows(self, rows: list[int], schedule: Schedule, lr: float) -> Tensor:
        losses_R = torch.zeros(self.num_rows, device=self.device)

        def run(chunk: list[int]) -> None:
            self.train_chunk(chunk, self.batch(chunk, schedule), lr, losses_R)

        self.engine.map(run, self.divide_rows(rows))  # a chunk is one worker, or several that are batched
        return losses_R

    def train_chunk(self, chunk: list[int], batch: Batch, lr: float | Tensor, losses_R: Tensor) -> None:
        """Make the SGD step of a chunk of workers on their batch, and write their losses into ``losses_R``.

        This is the one training step, for all networks, engines and algorithms. Before you change it, read which scores
        follow: docs/development/extending.md#change-the-step."""
        is_contiguous = chunk[-1] - chunk[0] + 1 == len(chunk)
        part = slice(chunk[0], chunk[-1] + 1) if is_contiguous else send(torch.tensor(chunk), self.device)
        rows_nD, state_nS = self.rows_RD[part], self.state_RS[part]

        def make_pass(piece: Batch) -> Gradients:
            # 1. The forward pass. Shared statistics correct BatchNorm in it.
            parameters = self.engine.leaves(rows_nD)
            outputs_nBC, backward = self.forward(parameters, rows_nD, piece)
            if self.recorder is not None:
                self.recorder.put(outputs_nBC, part, piece.first)

            # 2. The loss. Change it in Samples.training_losses (data/core/batches.py), which the scores call too.
            loss_n = piece.mean(self.samples.training_losses(outputs_nBC, piece.targets, piece.ids))

            # 3. The gradients of this piece of the batch.
            return Gradients(parameters, backward(loss_n.sum()), loss_n.detach())

        # A large batch takes several passes. DP-SGD makes one for each sample, clips its gradient, and adds noise.
        one_pass = make_pass
        if self.privacy is not None:
            one_pass = partial(self.privacy.gradients, self.engine, self.samples, rows_nD)  # type: ignore[assignment]
        parameters, gradients, loss_n = add_passes(self.engine, one_pass, rows_nD, batch)

        # Change the gradients here, as by clipping. There is one for each parameter: [*shape] of one worker, or
        # [n, *shape] if ``engine.batched``. Under --worker_weights samples, they include the weight of the worker.

        # 4. The update of momentum and parameters, in place. Plain gossip has no drift.
        drift_nP = self.of_round["drift"][part] if "drift" in self.of_round else None
        descend(
            self.engine, self.optimizer, parameters, gradients, rows_nD, state_nS, lr, drift_nP=drift_nP,
            weights_n=self.list_step_weights(chunk),
        )  # fmt: skip
        if not is_contiguous:  # then these are copies
            self.rows_RD[part], self.state_RS[part] = rows_nD, state_nS
        losses_R[part] = loss_n.to(losses_R.dtype)

    def forward(self, parameters: list[Tensor], rows_nD: Tensor, batch: Batch) -> tuple[Tensor, Backward]:
        """Return the outputs [n, B, C] in training, and a function that gives the gradients of a loss of them."""
        with self.engine.drawing(batch):  # dropout
            if self.engine.sharing is not None:
                return self.engine.share_statistics(parameters, rows_nD, batch)
            outputs_nBC = self.engine.outputs(parameters, rows_nD, batch.inputs, train=True)
        return outputs_nBC, partial(torch.autograd.grad, inputs=parameters, materialize_grads=True)

    def mix(self, matrix: sparse.csr_array, state: bool = False) -> None:
        """X <- W X in every replica (row = receiver); ``state``: that of the optimizers too."""
        self.rows_RD = self._mixed(matrix, self.rows_RD, self.layout.own_floats)
        if state:
            self.state_RS = self._mixed(matrix, self.state_RS)

    def _mixed(self, matrix: sparse.csr_array, source: Tensor, own_floats: int = 0) -> Tensor:
        target = self._spare(source)
        self.mix_sent(matrix, source, target, own_floats)
        self._spare_RD = source  # the two matrices take turns: no copy back
        return target

    def mix_sent(self, matrix: sparse.csr_array, source: Tensor, target: Tensor, own_floats: int) -> None:
        """Mix as :meth:`mix_into` does, but copy the last ``own_floats`` columns, which no worker sends."""
        if own_floats:
            target[:, -own_floats:] = source[:, -own_floats:]
            source, target = source[:, :-own_floats], target[:, :-own_floats]
        self.mix_into(matrix, source, target)

    def mix_into(self, matrix: sparse.csr_array, source: Tensor, target: Tensor) -> None:
        """``target`` [A, X] = W ``source`` [B, X] in every replica, for a matrix [A, B]; of several processes, the
        rows that live here."""
        if self.replicas == 1:
            mix_rows(self.engine, matrix, source, target)
        else:
            mix_replicas(self.engine, matrix, self._block_diagonal(matrix), source, target)

    def consensus(self) -> Tensor:
        """Return the averaged model: the mean row of each replica [M, D]."""
        total_MD = torch.zeros(self.replicas, self.layout.D, device=self.device, dtype=self.dtype)
        for total_D, rows_ND in zip(total_MD, self.rows_RD.view(self.replicas, self.num_workers, -1), strict=True):
            self._add_counted(total_D, rows_ND)
        return total_MD / self.counted().sum()

    # ---- which rows are here --------------------------------------------------------------------

    def rows_of(self, workers: list[int] | None = None) -> list[int]:
        """The rows here of these workers (default: all) in every replica, ascending."""
        if workers is None:
            return list(range(self.num_rows))
        here = [k - self.owned.start for k in workers if k in self.owned]
        return [m * len(self.owned) + i for m in range(self.replicas) for i in here]

    def list_step_weights(self, rows: Sequence[int]) -> list[float]:
        """Return the weights of the steps of these rows; none where steps have no weights."""
        return [self.step_weights_N[self.owned[row % len(self.owned)]] for row in rows] if self.step_weights_N else []

    @property
    def row_sizes(self) -> list[int]:
        """Samples in the batch of each row here."""
        return self.batches.sizes_N[self.owned.start : self.owned.stop].tolist() * self.replicas

    def collect(self, values_R: Tensor) -> Tensor:
        """Values of the rows here as values of all rows, wherever they live."""
        return values_R

    @property
    def others(self) -> str:
        """The processes that this one cannot go on without, in words."""
        return "nobody"

    @property
    def part(self) -> tuple[int, int] | None:
        """Which part of how many of a checkpoint this process writes (None: none)."""
        return 0, 1

    def restack(self) -> None:
        """Make sure that this process's rows are complete. Call it before anything but :meth:`step` reads them."""

    # ---- batches --------------------------------------------------------------------------------

    def schedule(self, steps_N: Tensor) -> Schedule:
        """What worker k trains on at its step ``steps_N[k]``."""
        ids_NB = self.batches.ids(steps_N)
        if self.samples.augmentation == "none" and self.privacy is None and not self.engine.draws:
            return Schedule(steps_N, ids_NB, None)
        keys_NB = augmentation_keys(self.seed, self.batches.workers_N, steps_N, ids_NB.shape[-1])
        return Schedule(steps_N, ids_NB, keys_NB)

    def batch(self, rows: list[int], schedule: Schedule) -> Batch:
        """The batch of a chunk, as the schedule says. The schedule of a block of steps gives a block of batches."""
        steps_N, ids_NB, keys_NB = schedule
        workers = [self.owned[row % len(self.owned)] for row in rows]
        workers_n = slice(workers[0], workers[0] + 1) if len(rows) == 1 else torch.tensor(workers)  # a slice is quicker
        sizes_n = self.batches.sizes_N[workers_n]
        drawn_n = (ids_NB[workers_n] != PADDING).sum(1) if self.batches.poisson else sizes_n
        size = max(1, self.batch_width(drawn_n))  # of an empty draw padding is left
        ids_nB = send(ids_NB[..., workers_n, :size], self.device)
        padded = None
        if self.batches.ragged:
            padded = ids_nB == PADDING
            ids_nB = ids_nB.clamp(min=0)
        keys_nB = None if keys_NB is None else send(keys_NB[..., workers_n, :size], self.device)
        inputs, targets_nB = self.samples.training(ids_nB, keys_nB)
        if self.samples.soft_targets_n is not None:
            targets_nB = self.samples.soft_targets_n[ids_nB]
        if self._all_count:
            weights_nB = torch.ones(ids_nB.shape, dtype=self.dtype, device=self.device)
        else:
            replicas_n = send(torch.tensor(rows) // self.num_workers, self.device)
            weights_nB = self.weights_Mn[replicas_n[:, None], ids_nB]
        if padded is not None:
            weights_nB = weights_nB.masked_fill(padded, 0.0)
        keys_n = keys_nB[..., 0] if self.privacy is not None or self.engine.draws else None
        batch = Batch(inputs, targets_nB, weights_nB, send(sizes_n.to(self.dtype), self.device), ids_nB, keys_n)
        if self.engine.sharing is not None:
            batch.worker_weights = send(self._worker_weights_N[workers_n], self.device)
            if self.server_rounds is not None:
                is_last_N, is_corrected_N = self.server_rounds.locate(steps_N)
                batch.ends_round = send(is_last_N[..., workers_n], self.device)
                batch.is_corrected = send(is_corrected_N[..., workers_n], self.device)
        return batch

    def batch_width(self, sizes_n: Tensor) -> int:
        """Slots of a batch of a chunk whose workers take so many samples."""
        largest = int(sizes_n.max())
        return self._widths[bisect_left(self._widths, largest)] if self._widths else largest

    def divide_rows(self, rows: list[int]) -> list[list[int]]:
        """Return the chunks of a step. The batches of a chunk have one width."""
        if len(self._widths) < 2:
            return self.engine.chunks(rows)
        groups: list[list[int]] = [[] for _ in self._widths]
        sizes = self.row_sizes
        for row in rows:
            groups[bisect_left(self._widths, sizes[row])].append(row)
        return [chunk for group in groups for chunk in self.engine.chunks(group)]

    # ---- robust mixing, and further state --------------------------------------------------------

    def mix_robustly(
        self, matrix: sparse.csr_array, rule: str, byzantine: Byzantine | None, round_index: int, isolate: bool = False
    ) -> None:
        """A gossip step under a robust rule, in which bad workers send what they please. ``isolate``: who
        sends a row that is not finite is heard no more, from this step on."""
        target, receivers = self._spare(self.rows_RD), np.arange(self.owned.start, self.owned.stop)
        for source_ND, target_nD in zip(self.all_rows().chunk(self.replicas), target.chunk(self.replicas), strict=True):
            sent = {} if byzantine is None else sent_rows(byzantine, source_ND, round_index, self.seed, self.layout)
            garbage = {k for k, row_D in sent.items() if not bool(row_D.isfinite().all())} if isolate else set()
            if garbage - self.isolated:
                self.isolated |= garbage
                matrix = without_workers(matrix, self.isolated)
            sent = {k: row_D for k, row_D in sent.items() if k not in self.isolated}
            robust_mix(self.engine, rule, matrix, source_ND, target_nD, receivers, sent=sent)
        self.rows_RD, self._spare_RD = target, self.rows_RD

    def all_rows(self) -> Tensor:
        """The rows of all workers [M N, D], wherever they live."""
        return self.rows_RD

    def gather_rows(self, source: Tensor) -> Tensor:
        """Return a matrix of one replica with the rows of all workers, wherever they live."""
        return source

    def isolate(self, loss_R: Tensor) -> None:
        """Isolate every worker whose loss or row is not finite. It trains no more, and the others ignore it."""
        sound_R = self.collect(loss_R.isfinite() & self.rows_RD.isfinite().all(1))
        self.isolated |= set((~sound_R).nonzero()[:, 0].tolist())

    def _spare(self, source: Tensor) -> Tensor:
        return self._spare_RD if self._spare_RD.shape == source.shape else torch.empty_like(source)

    def spare(self) -> Tensor:
        """A second matrix [R, D], for the rows after a round."""
        return self._spare(self.rows_RD)

    def swap(self, rows_RD: Tensor) -> None:
        """Make the matrix from :meth:`spare` the current rows. The two matrices take turns."""
        self.rows_RD, self._spare_RD = rows_RD, self.rows_RD

    def divide(self, owner_A: np.ndarray) -> None:
        """Register that an algorithm has A rows, which belong to these workers [A] in ascending order.

        With several processes, each process holds the rows of its own workers.
        """

    def block_of(self, rows: int) -> range:
        """Return which of an algorithm's ``rows`` this process holds: all of them."""
        return self.owned if rows == self.num_workers else range(rows)

    def _block_diagonal(self, matrix: sparse.csr_array) -> sparse.csr_array:
        def blocks() -> sparse.csr_array:
            return sparse.csr_array(sparse.kron(sparse.eye_array(self.replicas), matrix, format="csr"))

        return self.engine.kept(("blocks", self.replicas, id(matrix)), matrix, blocks)

    def reset_state(self, workers: list[int]) -> None:
        """Reset the optimizer state of these workers."""
        if len(workers) == self.num_workers:
            self.state_RS.zero_()
        else:
            rows = torch.tensor(self.rows_of(workers), dtype=torch.int64)  # none, maybe, in one of several processes
            self.state_RS.index_fill_(0, send(rows, self.device), 0.0)

    def zeros(self, rows: int | None = None) -> Tensor:
        """Return a matrix of zeros [R, P] for an algorithm's own state. With ``rows``, return this process's part of a
        matrix with that many rows."""
        here = len(self.block_of(self.num_workers if rows is None else rows)) * self.replicas
        return torch.zeros(here, self.layout.P, device=self.device, dtype=self.dtype)

    def copied(self) -> State:
        """Return a copy of everything that the next steps depend on."""
        kept = ({name: tensor.clone() for name, tensor in store.items()} for store in (self.extra, self.of_round))
        return State(self.rows_RD.clone(), self.state_RS.clone(), *kept)

    def put_back(self, state: State) -> None:
        """Go to a state that was :meth:`copied`. In place: a recorded step knows where all of it lies."""
        self.rows_RD.copy_(state.rows_RD)
        self.state_RS.copy_(state.state_RS)
        self.extra = {name: tensor.clone() for name, tensor in state.extra.items()}
        for name, tensor in state.of_round.items():
            if name in self.of_round:
                self.of_round[name].copy_(tensor)
            else:
                self.of_round[name] = tensor.clone()

    # ---- looking --------------------------------------------------------------------------------

    def counted(self) -> Tensor:
        """Return which workers the averaged model includes [N], bool, on the CPU: all but isolated and Byzantine ones.
        """
        counted_N = torch.ones(self.num_workers, dtype=torch.bool)
        counted_N[sorted(self.isolated | self.uncounted)] = False
        return counted_N

    def _add_counted(self, total_D: Tensor, rows_nD: Tensor) -> None:
        """Add the counted ones of the rows of the workers here, one after the other: their sum must not depend
        on how many processes hold them."""
        left_out = self.isolated | self.uncounted

        def add(columns: slice) -> None:
            for worker, x_D in zip(self.owned, rows_nD, strict=True):
                if worker not in left_out:
                    total_D[columns].add_(x_D[columns])

        step = self.layout.D if devices.is_accelerator(self.device) else COLUMNS
        self.engine.map(add, [slice(i, i + step) for i in range(0, self.layout.D, step)])

    def consensus_distance(self) -> Tensor:
        """Root mean square distance of the workers' parameters to their mean, for each replica [M]
        (Kong et al. 2021), on the CPU: sqrt(1/N sum_k ||x_k - mean||^2)."""
        mean_MP = self.consensus()[:, : self.layout.P]
        step = self.layout.P if devices.is_accelerator(self.device) else 16 * COLUMNS  # no copy of a long row
        squares_R = []
        for row, x_D in enumerate(self.rows_RD):
            pieces = zip(x_D[: self.layout.P].split(step), mean_MP[row // len(self.owned)].split(step), strict=True)
            first, *others = ((x - mean).square().sum(dtype=torch.float64) for x, mean in pieces)
            squares_R.append(sum(others, start=first))
        squares_MN = self.collect(torch.stack(squares_R)).cpu().view(self.replicas, self.num_workers)
        return squares_MN[:, self.counted()].mean(1).sqrt()

    def evaluate(
        self, samples: Samples, ids_n: Tensor, rows_RD: Tensor | None = None, batch_size: int | None = None,
        progress: Progress = ignored,
    ) -> dict[str, Tensor]:
        """The mean 'loss' [R] and the task's metrics [R] of every row (default: the workers) on these samples.
        ``progress``: gets the forward passes that have been made."""
        if rows_RD is not None:
            return evaluate_rows(self.engine, rows_RD, samples, ids_n, batch_size, progress)
        own = evaluate_rows(self.engine, self.rows_RD, samples, ids_n, batch_size, progress)
        return dict(zip(own, self.collect(torch.stack(list(own.values()), 1)).unbind(1), strict=True))

    def module(self, row: int, model: nn.Module) -> nn.Module:
        """``model`` with its parameters and float buffers as views into a row of the fleet."""
        return self.layout.attach(model, self.rows_RD[row])


class State(NamedTuple):
    """A fleet's rows [R, D], its optimizers' state [R, S], and a protocol's matrices, by name."""

    rows_RD: Tensor
    state_RS: Tensor
    extra: dict[str, Tensor]
    of_round: dict[str, Tensor]
