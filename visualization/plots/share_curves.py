"""Draw the test result against the kept share, for an experiment and for a stored sweep.

Legend: R shares.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import MaxNLocator, PercentFormatter
from numpy.typing import ArrayLike

from decentralized.visualization.drawing.bands import choose_bands, describe_bands
from decentralized.visualization.drawing.captions import add_caption
from decentralized.visualization.drawing.measures import Measure, metric_scale
from decentralized.visualization.drawing.method_looks import Look
from decentralized.visualization.drawing.panel_grid import Names, add_panels, finish_panels, rename_curves, share_scales
from decentralized.visualization.drawing.style import BLACK, note, styled


class Level(NamedTuple):
    """Hold the result of a training on all samples."""

    label: str
    mean: float
    deviation: float | None


class ShareCurve(NamedTuple):
    """Hold the results of a method."""

    label: str
    shares_R: ArrayLike
    mean_R: ArrayLike
    deviation_R: ArrayLike | None
    look: Look
    is_control: bool = False


class SharePanel(NamedTuple):
    """Hold the results of a setting."""

    title: str
    metric: Measure
    levels: Sequence[Level]
    curves: Sequence[ShareCurve]


@styled
def draw_share_panels(
    panels: Sequence[SharePanel], width: float, seeds: int, notes: Sequence[str], names: Names = None
) -> Figure:
    """Draw the panels with one legend, in a figure of this ``width`` in inches. ``notes`` go into its caption."""
    levels = [level.label for panel in panels for level in panel.levels]
    labels = rename_curves(levels + [curve.label for panel in panels for curve in panel.curves], names)
    figure = add_panels([panel.title for panel in panels], width)
    bands = []
    for axes, panel in zip(figure.axes, panels, strict=True):
        has_band = choose_bands([True] * len(panel.levels) + [curve.is_control for curve in panel.curves])
        bands += has_band
        for level, dashes in zip(panel.levels, itertools.cycle([":", "-.", "--"])):
            axes.axhline(level.mean, color=BLACK, linewidth=1.1, linestyle=dashes, label=labels[level.label])
            if level.deviation is not None and has_band[0]:
                ends = level.mean - level.deviation, level.mean + level.deviation
                axes.axhspan(*ends, color=BLACK, alpha=0.06, linewidth=0)
        for curve, is_banded in zip(panel.curves, has_band[len(panel.levels) :], strict=True):
            draw_curve(axes, curve if is_banded else curve._replace(deviation_R=None), labels[curve.label])
        axes.set(xlabel="samples kept", ylabel=panel.metric.label("test"))
        mark_shares(axes, sorted({share for curve in panel.curves for share in np.ravel(curve.shares_R)}))
    for axes in share_scales(figure.axes, [panel.metric.label("test") for panel in panels]).values():
        metric_scale(axes, panels[figure.axes.index(axes)].metric)
    return add_caption(finish_panels(figure), [*describe_bands(seeds, bands), *notes])


def draw_curve(axes: Axes, curve: ShareCurve, label: str) -> None:
    """Draw the means with their band, or with a bar where there is one share."""
    order_R = np.argsort(curve.shares_R)
    shares_R, mean_R = np.take(curve.shares_R, order_R), np.take(curve.mean_R, order_R)
    axes.plot(shares_R, mean_R, label=label, linewidth=1.3, markersize=4, **curve.look)
    if curve.deviation_R is None:
        return
    deviation_R = np.take(curve.deviation_R, order_R)
    ends = mean_R - deviation_R, mean_R + deviation_R
    if len(shares_R) > 1:
        axes.fill_between(shares_R, *ends, color=curve.look["color"], alpha=0.08, linewidth=0)
    else:
        axes.vlines(shares_R, *ends, color=curve.look["color"], linewidth=1)


def mark_shares(axes: Axes, shares: Sequence[float]) -> None:
    """Put ticks at the shares if they are far enough apart, and otherwise at round numbers."""
    if not shares:
        note(axes, "nothing was pruned")
    elif np.diff(shares).min(initial=1) >= np.ptp(shares) / 4:
        axes.set_xticks(shares, [f"{100 * share:.4g}%" for share in shares])
    else:
        axes.xaxis.set_major_locator(MaxNLocator(4, steps=[1, 2, 2.5, 5, 10]))
        axes.xaxis.set_major_formatter(PercentFormatter(1))
