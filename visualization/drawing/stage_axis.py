"""The x axis of the losses: what it counts, and the mark at which a stage 2 continues."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from matplotlib.axes import Axes
from matplotlib.collections import Collection

from decentralized.visualization.drawing.style import PRUNING, Lines


class XAxis(NamedTuple):
    """Say what an axis counts: a ``key`` of metrics.jsonl, in this ``unit``."""

    key: str
    unit: float
    label: str
    words: str

    def place(self, lines: Lines) -> Lines:
        """Return the evaluations that have this count, with it as ``x``."""
        return [{**line, "x": line[self.key] / self.unit} for line in lines if line.get(self.key) is not None]


X_AXES = {
    "epoch": XAxis("epoch", 1, "epoch", "epochs"),
    "bytes": XAxis("bytes", 1e6, "MB sent by all workers", "bytes sent"),
    "time": XAxis("virtual_seconds", 1, "simulated seconds", "simulated time"),
}


def list_marks(axes: Axes) -> list[Collection]:
    """Return the marks of the epochs at which a stage continues."""
    return [mark for mark in axes.collections if mark.get_gid() == PRUNING]


def explain_stage2(panels: Sequence[Axes]) -> list[str]:
    """Return the notes for a caption, which say why the loss jumps where a stage 2 continues."""
    is_continued = any(map(list_marks, panels))
    return ["the loss jumps because a continued stage 2 starts from partly reset weights"] if is_continued else []
