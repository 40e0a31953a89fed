"""What a round does beside its local steps, as lines that read like the equations of a paper.

    Line("half", rows=1)                       X'  =  X, after the local steps
    Line("sum", rows=1, correction=1)          S   =  X' + C
    Line("rows", sum=W)                        X  <-  W S
    Line("correction", rows=1, half=-1)        C  <-  X - X'

A line replaces one named matrix by a sum of others, each times a number, a number for each row, or a sparse matrix.
From such lines follow the round itself (:mod:`workers.rounds`), what several processes exchange, and the adjoint that
influence methods walk back through (:func:`transposed`). Names that mean something:

    rows             X, the parameters of the workers; statistics of BatchNorm are no part of it: they are mixed
    momentum         what the optimizers remember
    before           X at the start of the round
    momentum_before  the optimizers' state at the start of the round
    drift            set by the lines before the local steps: added to every gradient of the round

Others are a protocol's own: kept from round to round where its ``states`` returns them, else forgotten at the end of
the round.

Legend: N workers, A, B rows of two matrices, P floats of a row.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, TypeAlias

import numpy as np
from scipy import sparse
from torch import Tensor

from decentralized.utils.errors import UsageError, nearest

Coefficient: TypeAlias = float | np.ndarray | sparse.csr_array
KEPT = {"before": "rows", "momentum_before": "momentum"}  # what is kept from the start of a round, and of what
NOT_LINEAR = (
    "dice, cascade and --edges need rounds that mix linearly, but the algorithm has a Nonlinear line: score by if, "
    "kfac or delete."
)


@dataclass(frozen=True, eq=False, init=False)
class Line:
    """Describe one assignment of a round: ``target`` becomes the sum of the ``sources``, each times its coefficient.

    A coefficient is a number, a number for each row [A], or a matrix [A, B] for a target of A rows and a source of B
    rows. Each row of such a matrix belongs to a receiver. The sources have their values from before this line.
    """

    target: str
    sources: Mapping[str, Coefficient]

    def __init__(self, target: str, **sources: Coefficient):
        object.__setattr__(self, "target", target)
        object.__setattr__(self, "sources", sources)


@dataclass(frozen=True, eq=False)
class Nonlinear:
    """Set ``target`` to ``function(fleet, target)``. DICE and ``cascade`` cannot differentiate such a line.

    The function gets a row for each worker of one training, and returns a new tensor of that shape. With ``is_local``,
    it treats each row by itself, and gets just the rows that the fleet holds.
    """

    target: str
    function: Callable[[Any, Tensor], Tensor]
    sources: Mapping[str, Coefficient] = field(default_factory=dict)
    is_local: bool = False


Lines = tuple[Line | Nonlinear, ...]


@dataclass(frozen=True, eq=False)
class LinearRound:
    """Describe a round apart from its local steps. The lines of ``begin`` come before them, and ``end`` after them.

    ``mixing`` [N, N] averages the statistics of BatchNorm. They are never extrapolated, because a variance could become
    negative. With None, every worker keeps its own statistics. If ``end`` is None, ``mixing`` also averages the
    parameters and, with ``mix_momentum``, the optimizers' state.
    """

    mixing: sparse.csr_array | None = None
    mix_momentum: bool = False
    begin: Lines = ()
    end: Lines | None = None

    @cached_property
    def lines(self) -> Lines:
        """``end``, or the averages that stand for it."""
        if self.end is not None or self.mixing is None:
            return self.end or ()
        rows = (Line("rows", rows=self.mixing),)
        return (*rows, Line("momentum", momentum=self.mixing)) if self.mix_momentum else rows

    @property
    def kept(self) -> list[str]:
        """What must be kept from the start of the round, since a line asks for it."""
        return [name for name in KEPT if any(name in line.sources for line in self.end or ())]

    @property
    def drifts(self) -> bool:
        """Whether something is added to the gradients."""
        return any(line.target == "drift" for line in self.begin)


def check_sources(lines: Lines, names: Iterable[str]) -> None:
    """Raise :class:`UsageError` where a line reads a matrix that is neither among these nor set by an earlier line."""
    known = set(names)
    for line in lines:
        if not isinstance(line, Line | Nonlinear):
            raise UsageError(f"the algorithm gives a {type(line).__name__} as a line: use Line('rows', rows=W).")
        for name in line.sources if isinstance(line, Line) else (line.target,):
            if name not in known:
                near = nearest(name, known | set(KEPT), 0.8)
                raise UsageError(
                    f"the algorithm reads '{name}' before a line of the round sets it: to keep it from round to round, "
                    f"override states(self, fleet, job) and return {{'{name}': fleet.zeros()}}."
                    + f" Or did you mean '{near}'?" * (near not in (None, name))
                )
        known.add(line.target)


def transposed(
    lines: Lines, adjoints: dict[str, Tensor], times: Callable[[Line, str, Tensor], Tensor]
) -> dict[str, Tensor]:
    """Return the adjoints before the lines, from those after them: a new dictionary, without the names that nobody asks
    for. ``times(line, source, adjoint)``: the product of the target's adjoint with the source's transposed
    coefficient."""
    adjoints = dict(adjoints)
    for line in reversed(lines):
        arriving = adjoints.pop(line.target, None)  # the target was replaced: what it was counts only as a source
        if arriving is None:
            continue
        if isinstance(line, Nonlinear):
            raise UsageError(NOT_LINEAR)
        for name in line.sources:
            part = times(line, name, arriving)
            adjoints[name] = adjoints[name] + part if name in adjoints else part
    return adjoints


def averaging(num_workers: int) -> sparse.csr_array:
    """Return the mixing matrix [N, N] that gives every worker the mean of all workers."""
    return sparse.csr_array(np.full((num_workers, num_workers), 1.0 / num_workers))
