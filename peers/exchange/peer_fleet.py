"""The fleet of a real owner: it has one row, and products with a mixing matrix are exchanges with its neighbours.

Algorithms do not know of it. Products have the bits of a whole fleet's: where that multiplies matrices, whose bits
depend on their shapes, so does this one, with zeros for the rows that it does not need.

Legend: N owners, A and B rows of a result and of a source, r rows of a message, X floats of a row, D floats of a model.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from scipy import sparse
from torch import Tensor

from decentralized.attribution.adjoint import multiply_transposed
from decentralized.communication.linear_round import Coefficient
from decentralized.peers.exchange.post import TRAIN, Post
from decentralized.utils.errors import UsageError
from decentralized.workers.mixing import is_dense, mix_rows
from decentralized.workers.parallel.distributed import Group, ShardedFleet


@dataclass(frozen=True)
class Route:
    """Say which rows of a source this owner ``sends`` to each other one, and which it ``takes`` from each, itself
    included; rows have the numbers of the whole source."""

    sends: dict[int, np.ndarray]
    takes: dict[int, np.ndarray]


class PeerFleet(ShardedFleet):
    """Hold the row of the owner of a ``post``. ``may_skip``: absent neighbours may be left out of an average.
    ``left_out``: the rounds in which each one was. ``sent_rows``: those of all products so far."""

    def __init__(self, *arguments: Any, post: Post, may_skip: bool = False, **options: Any):
        super().__init__(*arguments, **options, among=Group(post.me, len(post.names)))
        self.post = post
        self.may_skip = may_skip
        self.uncounted = post.without
        self.sent_rows = 0
        self.left_out: dict[int, set[int]] = {}

    @property
    def part(self) -> tuple[int, int]:
        """Return that a checkpoint has this owner's rows alone."""
        return 0, 1

    def enter_round(self, r: int, is_end: bool = False) -> None:
        """Name the exchanges that precede the local steps of a round, or those that follow them."""
        self.post.enter(TRAIN, 2 * r + is_end)

    def collect(self, values_R: Tensor) -> Tensor:
        """Return the own value in every owner's place: losses are not sent."""
        return values_R.expand(self.num_workers, *values_R.shape[1:])

    def gather_rows(self, source: Tensor) -> Tensor:
        """Refuse, because an owner gets only the rows of its neighbours."""
        raise UsageError("a team cannot train with a Nonlinear line, which reads the rows of all owners: use Line.")

    # ---- products -------------------------------------------------------------------------------

    def mix_into(self, matrix: sparse.csr_array, source: Tensor, target: Tensor) -> None:
        """Put this owner's rows of ``matrix`` times all owners' ``source`` into ``target``. It gives itself the weights
        of those that are left out."""
        route = self.find_route(matrix)
        block = self.block_of(matrix.shape[0])
        r = self.post.place.step // 2

        def multiply(rows: dict[int, Tensor]) -> Tensor:
            applied = keep_weights(matrix, self.post.me, route.takes.keys() - rows.keys())
            if is_dense(applied):
                whole_AX = source.new_empty(matrix.shape[0], source.shape[1])
                mix_rows(self.engine, applied, place_rows(rows, route, matrix.shape[1]), whole_AX)
                return whole_AX[block.start : block.stop]
            at_hand = np.concatenate([route.takes[k] for k in rows])
            position_B = np.full(matrix.shape[1], -1)
            position_B[at_hand] = np.arange(len(at_hand))
            mix_rows(self.engine, applied, torch.cat(list(rows.values())), target, np.array(block), position_B)
            return target

        result, left_out = self._exchange_rows(route, matrix.shape[1], source, multiply, may_skip=self.may_skip)
        target.copy_(result.view(target.shape))
        sent_rows = sum(len(rows) for k, rows in route.sends.items() if k not in self.post.without)
        self.sent_rows += sent_rows
        self.crossed_bytes += sent_rows * source.shape[1] * source.element_size()
        for k in left_out:
            self.left_out.setdefault(k, set()).add(r)

    def multiply_back(self, r: int, coefficient: Coefficient | None, adjoint: Tensor) -> Tensor:
        """Return this owner's rows of the product of all adjoints with the transpose of a coefficient of round r, as
        each receiver has applied it: an owner whose row was not used gets an empty message."""
        if isinstance(coefficient, np.ndarray):
            block = self.block_of(len(coefficient))
            return multiply_transposed(coefficient[block.start : block.stop], adjoint)
        if not isinstance(coefficient, sparse.csr_array):
            return multiply_transposed(coefficient, adjoint)
        transposed = self.engine.kept(("transposed", id(coefficient)), coefficient, lambda: coefficient.T.tocsr())
        route = self.find_route(transposed)
        A, B = coefficient.shape
        unused = {k for k, rounds in self.left_out.items() if r in rounds} | self.post.without
        block = self.block_of(B)

        def multiply(rows: dict[int, Tensor]) -> Tensor:
            applied = keep_weights(coefficient, self.post.me, unused)
            return multiply_transposed(applied, place_rows(rows, route, A))[block.start : block.stop]

        return self._exchange_rows(route, A, adjoint, multiply, unused=unused)[0].view(len(block), adjoint.shape[1])

    def all_rows(self) -> Tensor:
        """Return the rows [N, D] of all owners, with zeros for those that are gone and for own statistics."""
        N = self.num_workers
        route = Route(
            sends=dict.fromkeys(self.post.others, np.array([self.post.me])),
            takes={k: np.array([k]) for k in range(N)},
        )
        sent_1X = self.layout.select_sent(self.rows_RD)
        rows, _ = self._exchange_rows(route, N, sent_1X, lambda rows: place_rows(rows, route, N))
        return self.layout.complete_rows(rows.view(N, -1))

    def consensus(self) -> Tensor:
        """Return the mean [1, D] of the owners' rows. All owners get the same bits: they add in the same order, and on
        the CPU, because a GPU divides differently."""
        counted_N = self.counted()
        rows_ND = self.all_rows().cpu()
        total_D = torch.zeros_like(rows_ND[0])
        for row_D in rows_ND[counted_N]:
            total_D.add_(row_D)
        return (total_D[None] / counted_N.sum()).to(self.device)

    # ---- messages -------------------------------------------------------------------------------

    def find_route(self, matrix: sparse.csr_array) -> Route:
        """Return which rows a product with this matrix sends and takes."""

        def find() -> Route:
            me = self.post.me
            result_blocks = self._divided[matrix.shape[0]]
            source_blocks = self._divided[matrix.shape[1]]
            needed = [np.unique(matrix[block.start : block.stop].indices) for block in result_blocks]  # by each owner
            sends = {k: np.intersect1d(rows, source_blocks[me]).astype(int) for k, rows in enumerate(needed) if k != me}
            takes = {k: np.intersect1d(needed[me], block).astype(int) for k, block in enumerate(source_blocks)}
            return Route(
                {k: rows for k, rows in sends.items() if len(rows)},
                {k: rows for k, rows in takes.items() if len(rows) or k == me},
            )

        return self.engine.kept(("route", id(matrix)), matrix, find)

    def _exchange_rows(
        self, route: Route, B: int, source: Tensor, multiply: Callable[[dict[int, Tensor]], Tensor], *,
        may_skip: bool = False, unused: Collection[int] | None = None,
    ) -> tuple[Tensor, tuple[int, ...]]:  # fmt: skip
        """Return what ``multiply`` makes of the rows of each owner, as a vector, and who was left out. ``unused``:
        receivers that get an empty message; where it is given, such messages may also arrive."""
        post = self.post
        first = self.block_of(B).start
        X = source.shape[1]
        sizes = {k: len(rows) * X * source.element_size() for k, rows in route.takes.items() if k != post.me}

        def compose() -> dict[int, bytes]:
            if not bool(source.isfinite().all()):
                raise UsageError("the numbers of this owner are no longer finite: make a team file with a lower --lr.")
            return {k: b"" if k in (unused or ()) else pack(source[rows - first]) for k, rows in route.sends.items()}

        def check_rows(k: int, data: bytes) -> Tensor:
            if len(data) != sizes[k]:
                raise post.refuse_message(k, f"has {len(data):,} bytes instead of {sizes[k]:,}")
            rows_rX = unpack(data, source).view(-1, X)
            if not bool(rows_rX.isfinite().all()):
                raise post.refuse_message(k, "has numbers that are not finite")
            return rows_rX

        def combine(received: dict[int, bytes]) -> bytes:
            rows = {k: check_rows(k, data) for k, data in received.items() if data or unused is None}
            rows[post.me] = source[route.takes[post.me] - first]
            return pack(multiply(dict(sorted(rows.items()))))

        entry = post.exchange(compose, list(sizes), max(sizes.values(), default=0), combine, may_skip)
        return unpack(entry.result, source), entry.left_out


def keep_weights(matrix: sparse.csr_array, me: int, unheard: Collection[int]) -> sparse.csr_array:
    """Return a mixing matrix in which one owner gives itself the weights of some others."""
    if not unheard:
        return matrix
    entries = matrix.tocoo()
    columns = np.where((entries.row == me) & np.isin(entries.col, list(unheard)), me, entries.col)
    return sparse.coo_array((entries.data, (entries.row, columns)), shape=matrix.shape).tocsr()


def place_rows(rows: dict[int, Tensor], route: Route, B: int) -> Tensor:
    """Return the whole source [B, X] with the rows that are at hand, and zeros for the others."""
    like = next(iter(rows.values()))
    whole_BX = like.new_zeros(B, like.shape[1])
    for k, rows_rX in rows.items():
        whole_BX[route.takes[k]] = rows_rX
    return whole_BX


def pack(tensor: Tensor) -> bytes:
    """Return the floats of a tensor as bytes. The receiver knows their type and shape."""
    return tensor.detach().cpu().numpy().tobytes()


def unpack(data: bytes, like: Tensor) -> Tensor:
    """Return bytes as a vector of the type and on the device of another tensor."""
    return torch.from_numpy(np.frombuffer(data, f"<f{like.element_size()}").copy()).to(like.device)
