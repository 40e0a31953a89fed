"""What is left of a data set's files once they are decoded: samples, and what a run should print about them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeVar

from decentralized.utils.errors import UsageError

if TYPE_CHECKING:
    from torch import Tensor

T = TypeVar("T")


class Damaged(UsageError):
    """A file that cannot be read. Others of its data set may be whole."""


@dataclass(frozen=True, eq=False)
class Decoded:
    """Samples of k files. ``inputs``: of those that could be read, in their order; ``damaged``: the others, by their
    place. ``notes`` and ``reading`` are those of :class:`data.core.arrays.Arrays`."""

    inputs: Tensor
    damaged: Mapping[int, Damaged] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    reading: Mapping[str, Any] = field(default_factory=dict)

    def whole(self) -> Decoded:
        """Itself. Raises the first :class:`Damaged`, if there is one."""
        for error in self.damaged.values():
            raise error
        return self

    def kept(self, items: Sequence[T]) -> list[T]:
        """Of k items those whose files could be read."""
        return [item for place, item in enumerate(items) if place not in self.damaged]
