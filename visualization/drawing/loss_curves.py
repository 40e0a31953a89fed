"""The losses of several trainings over epochs: a panel for each kind of loss or for each setting.

Each curve is a mean over seeds.
"""

from __future__ import annotations

import math
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D

from decentralized.utils.errors import UsageError
from decentralized.visualization.drawing.measures import Measure
from decentralized.visualization.drawing.method_looks import Look
from decentralized.visualization.drawing.style import (
    Lines,
    choose_curve,
    loss_scale,
    note_if_empty,
    plain,
    round_ticks,
    series,
    styled,
)

LOSS_KINDS = ("test", "validation", "workers", "training")  # the values of --curves
SIZE = (4.25, 3.0)  # inches of a panel with its legend, on a screen
LONGEST_LINE = 24  # letters along the height of the panel
NARROWEST = 1.7  # inches of the panel of a setting
START = 0.25  # the share of a training whose test losses may lie above the panel, so that the ends can be told apart
TEST_LOSS = "consensus_test_loss"


@dataclass(frozen=True)
class Curve:
    """Hold a training: its entry in the legend, and the evaluations of each of its seeds."""

    label: str
    seeds: Sequence[Lines]
    look: Look


@dataclass(frozen=True)
class Panel:
    """Hold the trainings of one setting, and which of LOSS_KINDS is drawn. ``test_losses``: of each curve, or none."""

    title: str
    curves: Sequence[Curve]
    loss: Measure
    kind: str
    test_losses: Sequence[float]


def choose_loss_kind(runs: Sequence[Lines]) -> str:
    """Return "test" if all these runs have recorded their test loss, and "validation" otherwise."""
    return "test" if all(any(TEST_LOSS in line for line in lines) for lines in runs) else "validation"


@styled
def draw_setting_panels(panels: Sequence[Panel], width: float, notes: Sequence[str]) -> Figure:
    """Draw a panel for each setting, with one legend, in a figure of this ``width`` in inches."""
    columns = max(1, min(math.ceil(math.sqrt(len(panels))), int(width / NARROWEST)))
    rows = -(-len(panels) // columns)
    figure = Figure()
    handles: dict[str, Line2D] = {}
    models = []
    has_one_loss = len({(panel.kind, panel.loss.units) for panel in panels}) == 1
    for place, panel in enumerate(panels):
        axes = figure.add_subplot(rows, columns, place + 1)
        for curve, test_loss in zip(panel.curves, panel.test_losses, strict=False):
            axes.scatter(curve.seeds[0][-1]["epoch"], test_loss, marker="x", s=16, color=curve.look["color"], zorder=4)
        models.append(_draw_panel(axes, panel.curves, panel.loss, panel.kind, linewidth=1.1))
        axes.set_title(textwrap.fill(plain(panel.title, 120), int(13 * width / columns)), fontsize=8)
        axes.tick_params(which="both", labelsize=7)
        axes.set_xlabel("epoch" if place + columns >= len(panels) else "", fontsize=8)
        axes.set_ylabel("" if place % columns and has_one_loss else axes.get_ylabel(), fontsize=8)
        round_ticks(axes, most=4)
        handles |= {plain(str(line.get_label()), 60): line for line in axes.lines}
    heading = _describe_seeds([curve for panel in panels for curve in panel.curves])
    if len(set(models)) == 1:
        heading = f"{models[0]}: {heading}"
    entries_a_line = max(1, int(width / (0.45 + 0.055 * max(map(len, handles)))))
    figure.legend(
        handles.values(), handles, loc="outside lower center", ncols=entries_a_line, fontsize=7,
        title="\n".join([heading, *notes]), title_fontsize=7,
    )  # fmt: skip
    legend_lines = 1 + len(notes) + -(-len(handles) // entries_a_line)
    figure.set_size_inches(width, 0.3 + rows * max(1.5, 0.6 * width / columns) + 0.16 * legend_lines)
    return figure


@styled
def draw_loss_curves(curves: Sequence[Curve], loss: Measure, kinds: Sequence[str], notes: Sequence[str] = ()) -> Figure:
    """Draw a panel for each of these LOSS_KINDS. ``notes`` are lines above the legend."""
    figure = Figure(figsize=(SIZE[0] * len(kinds), SIZE[1]))
    panels = figure.subplots(1, len(kinds), squeeze=False)[0]
    models = [_draw_panel(axes, curves, loss, kind) for axes, kind in zip(panels, kinds, strict=True)]
    heading = _describe_seeds(curves)
    if len(kinds) == 1:
        heading = f"{models[0]}: {heading}"
    else:
        for axes, model in zip(panels, models, strict=True):
            axes.set_title(model.capitalize())
    title = "\n".join([heading, *notes])
    figure.legend(*panels[0].get_legend_handles_labels(), loc="outside lower center", title=title, title_fontsize=9)
    return figure


def _describe_seeds(curves: Sequence[Curve]) -> str:
    most_seeds = max(len(curve.seeds) for curve in curves)
    return f"mean ± standard deviation of {most_seeds} seeds" if most_seeds > 1 else "one seed"


def _draw_panel(axes: Axes, curves: Sequence[Curve], loss: Measure, kind: str, linewidth: float = 1.8) -> str:
    """Draw one kind of loss, and return whose loss it is."""
    runs = [lines for curve in curves for lines in curve.seeds]
    if kind == "test":
        if choose_loss_kind(runs) != "test":
            raise UsageError(
                "only simulated runs with an averaged model record their test loss, from format 10 on: use --curves "
                "validation"
            )
        key, model = TEST_LOSS, "averaged model"
    elif kind == "validation":
        key, model = choose_curve(runs, loss.name)
    else:
        key = "train_loss" if kind == "training" else "val_loss"
        model = "workers' own models"
    for curve in curves:
        _draw_curve(axes, curve, key, linewidth)
    samples = "validation" if kind == "workers" else kind
    axes.set(xlabel="epoch", ylabel=textwrap.fill(f"{samples} loss{loss.units}", LONGEST_LINE))
    round_ticks(axes)
    if kind == "test":
        _zoom_past_start(axes)
    else:
        loss_scale(axes)
    note_if_empty(axes)
    return model


def _draw_curve(axes: Axes, curve: Curve, key: str, linewidth: float) -> None:
    """Draw the mean and the standard deviation over the seeds, at the epochs that all of them have logged."""
    import seaborn  # takes a second, which other figures need not wait for

    seeds = [dict(zip(*series(lines, "epoch", key), strict=True)) for lines in curve.seeds]
    epochs = sorted(set.intersection(*map(set, seeds)))
    look = {"label": curve.label, "linewidth": linewidth, "markersize": 4, **curve.look}
    if not epochs:
        axes.plot([], [], **look)  # for the legend
        return
    if len(epochs) <= 3:
        look = {"marker": "o"} | look | {"markevery": None}
    seaborn.lineplot(
        x=epochs * len(seeds), y=[losses[epoch] for losses in seeds for epoch in epochs], ax=axes, legend=False,
        errorbar="sd" if len(seeds) > 1 else None, err_kws={"alpha": 0.12, "linewidth": 0},
        markeredgecolor=look["color"], **look,
    )  # fmt: skip


def _zoom_past_start(axes: Axes) -> None:
    """Fit the y axis to the curves after their START, where they are long enough."""
    epochs, losses = np.concatenate([line.get_xydata() for line in axes.lines]).T
    later = losses[epochs >= START * epochs.max(initial=0)]
    if len(set(epochs)) < 5 or not 0 < losses.min() < later.max() < 10 * losses.min():
        loss_scale(axes)
        return
    margin = 0.15 * (later.max() - losses.min())
    axes.set_ylim(max(0, losses.min() - margin), later.max() + margin)
