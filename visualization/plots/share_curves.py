"""Draw the test result against the kept share, for an experiment and for a stored sweep.

Legend: R shares.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import NamedTuple, cast

import numpy as np
from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import MaxNLocator, PercentFormatter
from matplotlib.transforms import offset_copy
from numpy.typing import ArrayLike

from decentralized.visualization.drawing.captions import add_caption
from decentralized.visualization.drawing.measures import Measure, metric_scale
from decentralized.visualization.drawing.method_looks import Look
from decentralized.visualization.drawing.panel_grid import Names, add_panels, finish_panels, rename_curves, share_scales
from decentralized.visualization.drawing.style import BLACK, note, styled

BARS: Look = {"elinewidth": 0.8, "capsize": 1.5, "capthick": 0.8}
SHIFT = 3.0  # points between the marks of one share
WIDEST_SHIFT = 0.07  # of a panel's width, between the outer ones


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


class SharePanel(NamedTuple):
    """Hold the results of a setting."""

    title: str
    metric: Measure
    levels: Sequence[Level]
    curves: Sequence[ShareCurve]
    whose: str = ""  # if the results are not those of the averaged model


@styled
def draw_share_panels(
    panels: Sequence[SharePanel], width: float, seeds: int, notes: Sequence[str], names: Names = None
) -> Figure:
    """Draw the panels with one legend, in a figure of this ``width`` in inches. ``notes`` go into its caption."""
    levels = [level.label for panel in panels for level in panel.levels]
    labels = rename_curves(levels + [curve.label for panel in panels for curve in panel.curves], names)
    figure = add_panels([panel.title for panel in panels], width)
    dashes = dict(zip(dict.fromkeys(levels), itertools.cycle([":", "-.", "--"])))
    for axes, panel in zip(figure.axes, panels, strict=True):
        for place, level in enumerate(panel.levels):
            draw_level(axes, level, labels[level.label], dashes[level.label], place)
        step = min(SHIFT, WIDEST_SHIFT * axes.get_position().width * 72 * width / max(1, len(panel.curves) - 1))
        for place, curve in enumerate(panel.curves):
            draw_curve(axes, curve, labels[curve.label], shift=step * (place - (len(panel.curves) - 1) / 2))
        axes.set(xlabel="samples kept", ylabel="\n".join(filter(None, [panel.metric.label("test"), panel.whose])))
        mark_shares(axes, sorted({share for curve in panel.curves for share in np.ravel(curve.shares_R)}))
        low, high = axes.get_xlim()
        axes.set_xlim(low - 0.05 * (high - low), high + 0.12 * (high - low))  # for the shifts, and the levels' bars
    for axes in share_scales(figure.axes, [panel.metric.label("test") for panel in panels]).values():
        metric_scale(axes, panels[figure.axes.index(axes)].metric)
    spread = f"mean ± standard deviation of {seeds} seeds" if seeds > 1 else "one seed"
    return add_caption(finish_panels(figure), [spread, "the marks of one share stand side by side", *notes])


def draw_level(axes: Axes, level: Level, label: str, dashes: str, place: int) -> None:
    """Draw a line across the panel, with its bar at the right end."""
    axes.axhline(level.mean, color=BLACK, linewidth=1.1, linestyle=dashes, label=label)
    if level.deviation is not None and np.isfinite(level.deviation):
        ends = level.mean - level.deviation, level.mean + level.deviation
        x = 0.98 - 0.03 * place
        axes.plot([x, x], ends, "_-", color=BLACK, linewidth=0.8, markersize=3, transform=axes.get_yaxis_transform())


def draw_curve(axes: Axes, curve: ShareCurve, label: str, shift: float) -> None:
    """Draw the means with their bars. They are moved to the right by ``shift`` points, so that no bar hides another."""
    order_R = np.argsort(curve.shares_R)
    shares_R, mean_R = np.take(curve.shares_R, order_R), np.take(curve.mean_R, order_R)
    artists: list[Artist] = [*axes.plot(shares_R, mean_R, label=label, linewidth=1.1, markersize=3.5, **curve.look)]
    if curve.deviation_R is not None:
        deviation_R = np.take(curve.deviation_R, order_R)
        bars = axes.errorbar(shares_R, mean_R, deviation_R, fmt="none", color=curve.look["color"], **BARS)
        artists += bars.get_children()
    for artist in artists:  # only now, because the limits of the panel ignore what is drawn with another transform
        artist.set_transform(offset_copy(axes.transData, cast(Figure, axes.figure), x=shift, units="points"))


def mark_shares(axes: Axes, shares: Sequence[float]) -> None:
    """Put ticks at the shares if they are far enough apart, and otherwise at round numbers."""
    if not shares:
        note(axes, "nothing was pruned")
    elif np.diff(shares).min(initial=1) >= np.ptp(shares) / 4:
        axes.set_xticks(shares, [f"{100 * share:.4g}%" for share in shares])
    else:
        axes.xaxis.set_major_locator(MaxNLocator(4, steps=[1, 2, 2.5, 5, 10]))
        axes.xaxis.set_major_formatter(PercentFormatter(1))
