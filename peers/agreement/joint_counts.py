"""Let many columns share their masked sums, so that a wide table needs few exchanges.

A column needs several sums, and each depends on the total before it. So its work is a generator: it yields what the
owners here add, and receives the total. The totals are the same whether they travel alone or together.

Legend: X counts.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Sequence
from typing import Any, TypeVar

import numpy as np

from decentralized.peers.exchange.masks import COUNTS
from decentralized.peers.exchange.pools import LARGEST_RELAYED, Pool

T = TypeVar("T")
Counting = Generator[Sequence[Any], np.ndarray, T]

MOST_AT_ONCE = 200  # columns, whose histograms just fit into one message
MOST_COUNTS = LARGEST_RELAYED // COUNTS.width - 1  # of a message, beside its check word


def count_jointly(countings: Iterable[Counting[T]], pool: Pool) -> list[T]:
    """Carry out the countings, and return their results in order."""
    results: dict[int, T] = {}
    waiting: dict[int, tuple[Counting[T], Sequence[Any]]] = {}

    def advance(number: int, counting: Counting[T], total_X: Any) -> None:
        try:
            waiting[number] = counting, counting.send(total_X)
        except StopIteration as end:
            results[number] = end.value

    def exchange() -> None:
        ends = np.cumsum([len(parts[0]) for _, parts in waiting.values()])
        numbers = list(waiting)[: max(1, int((ends <= MOST_COUNTS).sum()))]
        asked = [waiting.pop(number) for number in numbers]
        parts_by_owner = zip(*(parts for _, parts in asked), strict=True)
        total_X = pool.count([np.concatenate(parts) for parts in parts_by_owner])
        totals = np.split(total_X, ends[: len(numbers) - 1])
        for number, (counting, _), total in zip(numbers, asked, totals, strict=True):
            advance(number, counting, total.copy())  # a view would keep the whole message

    for number, counting in enumerate(countings):
        advance(number, counting, None)
        while len(waiting) >= MOST_AT_ONCE:
            exchange()
    while waiting:
        exchange()
    return [results[number] for number in sorted(results)]
