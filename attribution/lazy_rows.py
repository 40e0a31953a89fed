"""Stand for a table of samples by outputs without holding it. With many classes, it would fill the memory.

Legend: m samples, C outputs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from torch import Tensor

BATCH_SIZE = 1024


@dataclass(frozen=True)
class LazyRows:
    """Compute the rows of a table [m, C] when they are read. ``table[:]`` gives all of them as a tensor."""

    shape: tuple[int, ...]
    compute: Callable[[slice | Tensor], Tensor]

    def __getitem__(self, rows: slice | Tensor) -> Tensor:
        return self.compute(rows)


def split_rows(table_mC: Tensor | LazyRows, size: int = BATCH_SIZE) -> Iterator[Tensor]:
    """Yield the rows of a table in batches."""
    for start in range(0, table_mC.shape[0], size):
        yield table_mC[start : start + size]
