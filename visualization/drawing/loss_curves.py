"""The losses of several trainings over epochs: a panel for each kind of loss, and a mean over seeds for each curve."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from dataclasses import dataclass

from matplotlib.axes import Axes
from matplotlib.figure import Figure

from decentralized.visualization.drawing.measures import Measure
from decentralized.visualization.drawing.method_looks import Look
from decentralized.visualization.drawing.style import (
    Lines,
    choose_curve,
    draw_mean_curve,
    loss_scale,
    note_if_empty,
    round_ticks,
    styled,
)

LOSS_KINDS = ("validation", "workers", "training")  # the values of --curves
SIZE = (4.25, 3.0)  # inches of a panel with its legend, on a screen
LONGEST_LINE = 24  # letters along the height of the panel


@dataclass(frozen=True)
class Curve:
    """Hold a training: its entry in the legend, and the evaluations of each of its seeds."""

    label: str
    seeds: Sequence[Lines]
    look: Look


@styled
def draw_loss_curves(curves: Sequence[Curve], loss: Measure, kinds: Sequence[str], notes: Sequence[str] = ()) -> Figure:
    """Draw a panel for each of these LOSS_KINDS. ``notes`` are lines above the legend."""
    figure = Figure(figsize=(SIZE[0] * len(kinds), SIZE[1]))
    panels = figure.subplots(1, len(kinds), squeeze=False)[0]
    models = [_draw_panel(axes, curves, loss, kind) for axes, kind in zip(panels, kinds, strict=True)]
    most_seeds = max(len(curve.seeds) for curve in curves)
    heading = f"mean ± standard deviation of {most_seeds} seeds" if most_seeds > 1 else "one seed"
    if len(kinds) == 1:
        heading = f"{models[0]}: {heading}"
    else:
        for axes, model in zip(panels, models, strict=True):
            axes.set_title(model.capitalize())
    title = "\n".join([heading, *notes])
    figure.legend(*panels[0].get_legend_handles_labels(), loc="outside lower center", title=title, title_fontsize=9)
    return figure


def _draw_panel(axes: Axes, curves: Sequence[Curve], loss: Measure, kind: str) -> str:
    """Draw one kind of loss, and return whose loss it is."""
    if kind == "validation":
        key, model = choose_curve([lines for curve in curves for lines in curve.seeds], loss.name)
    else:
        key = "train_loss" if kind == "training" else "val_loss"
        model = "workers' own models"
    for curve in curves:
        draw_mean_curve(axes, curve.seeds, "epoch", key, alpha=0.15, label=curve.label, linewidth=1.8, **curve.look)
    samples = "training" if kind == "training" else "validation"
    axes.set(xlabel="epoch", ylabel=textwrap.fill(f"{samples} loss{loss.units}", LONGEST_LINE))
    round_ticks(axes)
    loss_scale(axes)
    note_if_empty(axes)
    return model
