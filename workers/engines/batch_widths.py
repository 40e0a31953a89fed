"""Group workers with similar batch sizes, since ``vmap`` pads all batches of a chunk to one width."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

CALL_COST = 8_000_000  # of one more chunk, in samples times parameters: measured on MLPs, on a CPU


def choose_widths(sizes: Sequence[int], parameters: int) -> list[int]:
    """Return the ascending widths at which padding and further chunks cost the least."""
    counts = Counter(sizes)
    best: list[tuple[int, int, list[int]]] = [(0, 0, [])]  # for the workers so far: the cost, their number, the widths
    for width in sorted(counts):
        workers = best[-1][1] + counts[width]
        cost, widths = min(
            (cost + CALL_COST + (workers - before) * width * parameters, widths) for cost, before, widths in best
        )
        best.append((cost, workers, [*widths, width]))
    return best[-1][2]
