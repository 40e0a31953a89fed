"""Group workers with similar batch sizes, since ``vmap`` pads all batches of a chunk to one width."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

CALL_COST = 8_000_000  # of one more chunk, in samples times parameters: measured on MLPs, on a CPU
GPU_CALL_COST = 1000 * CALL_COST  # a GPU computes the padding in less time than the host needs to launch a chunk


def choose_widths(sizes: Sequence[int], parameters: int, is_on_gpu: bool = False) -> list[int]:
    """Return the ascending widths at which padding and further chunks cost the least."""
    call_cost = GPU_CALL_COST if is_on_gpu else CALL_COST
    counts = Counter(sizes)
    best: list[tuple[int, int, list[int]]] = [(0, 0, [])]  # for the workers so far: the cost, their number, the widths
    for width in sorted(counts):
        workers = best[-1][1] + counts[width]
        cost, widths = min(
            (cost + call_cost + (workers - before) * width * parameters, widths) for cost, before, widths in best
        )
        best.append((cost, workers, [*widths, width]))
    return best[-1][2]
