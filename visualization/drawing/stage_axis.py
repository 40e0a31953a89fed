"""Give a short stage 2 half of the axis of epochs, since its curves are what a reader compares."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import numpy as np
from matplotlib.axes import Axes
from matplotlib.collections import Collection
from matplotlib.ticker import MaxNLocator
from numpy.typing import ArrayLike

from decentralized.visualization.drawing.style import PRUNING


def stretch_stage2(axes: Axes) -> None:
    """Stretch the epochs after the mark of a pruning. A panel with no mark, or several, stays as it is."""
    marks = list_marks(axes)
    if len(marks) != 1:
        return
    start = float(np.asarray(marks[0].get_paths()[0].vertices)[0, 0])
    end = max(np.max(line.get_xdata(), initial=0) for line in axes.lines)
    if not start < end < 2 * start:
        return
    factor = start / (end - start)
    functions = partial(stretch_epochs, start, factor), partial(stretch_epochs, start, 1 / factor)
    axes.set_xscale("function", functions=functions)
    axes.set_xlim(-0.05 * start, end + 0.05 * (end - start))

    locator = MaxNLocator(2, steps=[1, 2, 4, 5, 10])
    ticks = [0, start, end]
    for low, high in (0, start), (start, end):
        ticks += [tick for tick in locator.tick_values(low, high) if 0.3 < (tick - low) / (high - low) < 0.7]
    axes.set_xticks(sorted(ticks), [f"{round(tick, 2):g}" for tick in sorted(ticks)])


def list_marks(axes: Axes) -> list[Collection]:
    """Return the marks of the epochs at which a stage continues."""
    return [mark for mark in axes.collections if mark.get_gid() == PRUNING]


def explain_stage2(panels: Sequence[Axes]) -> list[str]:
    """Return the notes for a legend, which say why the loss jumps where a stage 2 continues."""
    if any(axes.get_xscale() == "function" for axes in panels):
        return ["stage 2 is stretched; it starts from partly reset weights"]
    return ["stage 2 starts from partly reset weights"] if any(map(list_marks, panels)) else []


def stretch_epochs(start: float, factor: float, epochs: ArrayLike) -> np.ndarray:
    """Return the places of epochs on an axis that is longer by this factor after ``start``."""
    return np.minimum(epochs, start) + factor * (np.maximum(epochs, start) - start)
