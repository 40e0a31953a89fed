"""Explain the mark at which a stage 2 continues."""

from __future__ import annotations

from collections.abc import Sequence

from matplotlib.axes import Axes
from matplotlib.collections import Collection

from decentralized.visualization.drawing.style import PRUNING


def list_marks(axes: Axes) -> list[Collection]:
    """Return the marks of the epochs at which a stage continues."""
    return [mark for mark in axes.collections if mark.get_gid() == PRUNING]


def explain_stage2(panels: Sequence[Axes]) -> list[str]:
    """Return the notes for a caption, which say why the loss jumps where a stage 2 continues."""
    is_continued = any(map(list_marks, panels))
    return ["the loss jumps because a continued stage 2 starts from partly reset weights"] if is_continued else []
