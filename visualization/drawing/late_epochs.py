"""Fit the axes of loss curves to the end of the training, since the first epochs would press the curves together."""

from __future__ import annotations

import numpy as np
from matplotlib.axes import Axes

from decentralized.visualization.drawing.stage_axis import list_marks

FEWEST_POINTS = 5  # of a curve that has an early and a late part
FLAT = 1 / 3  # of the whole range of the losses: if the late ones span more, the axis stays whole
MARGIN = 0.06  # of the range that an axis shows
SHORT_STAGE = 0.12  # of all epochs: a shorter stage 2 could hardly be seen
EARLIER_LENGTHS = 2  # of a short stage 2, which the axis shows before it


def fit_to_late_losses(axes: Axes) -> bool:
    """Fit the axes to the second half of each curve, also of panels with the same scale. Return whether it did."""
    panels = axes.get_shared_y_axes().get_siblings(axes)
    lines = [line for panel in panels for line in panel.lines]
    curves = [np.asarray(line.get_xydata()) for line in lines if np.size(line.get_xdata())]
    if len(axes.lines) < 2 or max(map(len, curves), default=0) < FEWEST_POINTS:
        return False
    lowest = min(curve_T2[:, 1].min() for curve_T2 in curves)
    highest = max(curve_T2[:, 1].max() for curve_T2 in curves)
    highest_late = max(curve_T2[len(curve_T2) // 2 :, 1].max() for curve_T2 in curves)
    if not 0 < highest_late - lowest < FLAT * (highest - lowest):
        return False
    lowest_edge = min(lowest, *(panel.dataLim.y0 for panel in panels))  # of the bands
    margin = MARGIN * (highest_late - lowest_edge)
    top = highest_late + margin
    axes.set_ylim(max(lowest_edge - margin, min(lowest, 0)), top)
    # The axis begins where the last curve has entered the panel, so that none is cut off.
    entries = [curve_T2[np.argmax(curve_T2[:, 1] <= top), 0] for curve_T2 in curves if curve_T2[0, 1] > top]
    first_epoch = max(entries, default=min(curve_T2[0, 0] for curve_T2 in curves))
    last_epoch = max(curve_T2[-1, 0] for curve_T2 in curves)
    axes.set_xlim(first_epoch, last_epoch + MARGIN * (last_epoch - first_epoch))
    return True


def fit_to_short_stage(axes: Axes) -> None:
    """Begin the axis of epochs shortly before a continued stage 2, if the whole axis would leave it too little room."""
    starts = [float(np.asarray(mark.get_paths()[0].vertices)[0, 0]) for mark in list_marks(axes)]
    end = max((float(np.max(line.get_xdata(), initial=0)) for line in axes.lines), default=0)
    if starts and 0 < (length := end - min(starts)) < SHORT_STAGE * end:
        axes.set_xlim(min(starts) - EARLIER_LENGTHS * length, end + 0.1 * length)
        axes.locator_params(axis="x", integer=False)
