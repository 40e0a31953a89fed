"""Magnify the ends of loss curves in an inset, since the high losses of the first epochs press them together."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from matplotlib.axes import Axes
from matplotlib.lines import Line2D
from matplotlib.ticker import MaxNLocator

from decentralized.visualization.drawing.stage_axis import list_marks
from decentralized.visualization.drawing.style import GREY

END = 0.6  # the share of the training after which the inset begins
APART = 0.3  # of a panel's height: curves that end further apart need no inset
INSET = (0.52, 0.58, 0.46, 0.4)  # left, bottom, width and height, as shares of the panel
SHORT_STAGE, INSET_OF_STAGE = 0.12, (0.33, 0.58, 0.42, 0.4)  # its share of the epochs; left of the mark's name
CLEARED = (0.3, 0.45)  # to the right of the first, the curves stay below the second
MOST_GROWTH = 0.35  # of a scale that other panels share, whose curves it would flatten too


def magnify_ends(axes: Axes) -> None:
    """Add the inset where the curves end close together. The panel grows upwards until the inset hides no curve."""
    if list_marks(axes):
        magnify_short_stage(axes)
        return
    lines = [line for line in axes.lines if np.size(line.get_xdata()) >= 5]
    if len(lines) < 2:
        return
    curves = [np.asarray(line.get_xydata()) for line in lines]
    epochs, losses = np.concatenate(curves).T
    scale = axes.yaxis.get_transform()
    low, high = scale.transform(np.array(axes.get_ylim()))
    if np.ptp(scale.transform(np.array([curve[-1, 1] for curve in curves]))) > APART * (high - low):
        return
    highest = scale.transform(losses[epochs >= CLEARED[0] * epochs.max()]).max()
    top = max(high, low + (highest - low) / CLEARED[1])
    if len(axes.get_shared_y_axes().get_siblings(axes)) > 1 and top - high > MOST_GROWTH * (high - low):
        return
    axes.set_ylim(*scale.inverted().transform(np.array([low, top])))
    ends = [curve[curve[:, 0] >= min(END * curve[-1, 0], curve[-2, 0])] for curve in curves]
    draw_inset(axes.inset_axes(INSET), lines, ends)


def magnify_short_stage(axes: Axes) -> None:
    """Give a continued stage 2 an inset of its own, if the axis of epochs leaves it too little room."""
    start = min(float(np.asarray(mark.get_paths()[0].vertices)[0, 0]) for mark in list_marks(axes))
    lines = [line for line in axes.lines if np.max(line.get_xdata(), initial=0) > start]
    curves = [np.asarray(line.get_xydata()) for line in lines]
    if curves and start > (1 - SHORT_STAGE) * max(curve[-1, 0] for curve in curves):
        draw_inset(axes.inset_axes(INSET_OF_STAGE), lines, [curve[curve[:, 0] >= start] for curve in curves])


def draw_inset(inset: Axes, lines: Sequence[Line2D], parts: Sequence[np.ndarray]) -> None:
    """Draw a part [T, 2] of each line, with its look."""
    for line, part in zip(lines, parts, strict=True):
        inset.plot(
            *part.T, color=line.get_color(), linestyle=line.get_linestyle(), linewidth=1.1, zorder=line.zorder,
            marker=line.get_marker(), fillstyle=line.get_fillstyle(), markersize=4, markevery=[-1],
        )  # fmt: skip
    inset.xaxis.set_major_locator(MaxNLocator(2))
    inset.yaxis.set_major_locator(MaxNLocator(3))
    inset.ticklabel_format(useOffset=False)
    inset.tick_params(length=2, pad=1)
    inset.grid(False)
    inset.spines[:].set(visible=True, color=GREY, linewidth=0.6)
