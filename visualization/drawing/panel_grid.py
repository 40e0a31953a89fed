"""Lay out panels of the same kind at a given width, with one legend below them."""

from __future__ import annotations

import math
import re
import textwrap
from collections.abc import Hashable, Mapping, Sequence
from typing import cast

from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.gridspec import GridSpec

from decentralized.utils.errors import UsageError, unknown_name
from decentralized.visualization.drawing import style
from decentralized.visualization.drawing.paper_figure import ONE_COLUMN

Names = Mapping[str, str] | Sequence[str] | None  # new names by the old ones, as words OLD=NEW, or for all curves

NARROWEST = 1.35  # inches of a panel
MOST_COLUMNS = 4
TEXT_WIDTH = 5.5  # inches of the text in many papers with one column
PANELS_HEIGHT, LOWEST = 7.0, 1.15  # inches that a page leaves for all panels, and of one of them


def choose_width(panels: int) -> float:
    """Return the inches of a figure for a paper: a column for one or two panels, and otherwise the whole text."""
    return ONE_COLUMN if panels <= 2 else TEXT_WIDTH


def count_columns(panels: int, width: float) -> int:
    """Return how many panels stand side by side, so that the rows are few and about equally full."""
    if panels == MOST_COLUMNS and 2 * NARROWEST <= width <= 2 * ONE_COLUMN:  # in one row, their titles would break
        return 2
    rows = math.ceil(panels / max(1, min(MOST_COLUMNS, int(width / NARROWEST))))
    return math.ceil(panels / rows)


def choose_font_size(columns: int, width: float) -> int:
    """Return the points of the smallest text: fewer in a column of a paper, and in narrow panels."""
    return 9 if width > 5 and width / columns > 3 else 7


def add_panels(titles: Sequence[str], width: float, widths: Sequence[float] = (1,), abreast: int = 0) -> Figure:
    """Return a figure of this width in inches. Each title gets empty panels side by side, of these relative
    ``widths``, and stands above the first. So many titles stand ``abreast``, if they then fit a page."""
    groups = count_columns(len(titles), width / sum(widths))
    if 1 < abreast <= width / sum(widths) / NARROWEST and len(titles) / abreast <= PANELS_HEIGHT / LOWEST:
        groups = abreast
    rows = math.ceil(len(titles) / groups)
    columns = groups * len(widths)
    height = min(3.4, max(1.6, 0.7 * width / columns), max(LOWEST, PANELS_HEIGHT / rows))
    figure = Figure(figsize=(width, 0.3 + rows * height))
    grid = figure.add_gridspec(rows, columns, width_ratios=[*widths] * groups)
    points = choose_font_size(columns, width) + 1
    for place in range(len(titles) * len(widths)):
        figure.add_subplot(grid[place])
    for title, axes in zip(titles, figure.axes[:: len(widths)], strict=True):
        if title:
            axes.set_title(wrap_title(title, int(110 / points * (width / groups - 0.3))), fontsize=points)
    return figure


def wrap_title(title: str, letters: int) -> str:
    """Return a title in lines of so many letters. It breaks after commas where that is enough."""
    lines: list[str] = []
    for phrase in re.split("(?<=,) ", style.plain(title, 120)):
        if lines and len(lines[-1]) + len(phrase) < letters:
            lines[-1] += f" {phrase}"
        else:
            lines += textwrap.wrap(phrase, max(letters, 8) + 1)
    return "\n".join(lines)


def share_scales(panels: Sequence[Axes], quantities: Sequence[Hashable]) -> dict[Hashable, Axes]:
    """Give panels of the same quantity one y axis. Return the first panel of each quantity."""
    first_panels: dict[Hashable, Axes] = {}
    for axes, quantity in zip(panels, quantities, strict=True):
        if (first := first_panels.setdefault(quantity, axes)) is not axes:
            axes.sharey(first)
            first.autoscale_view(scalex=False)
    return first_panels


def finish_panels(figure: Figure) -> Figure:
    """Remove repeated labels, and add the legend. Return the figure."""
    width = figure.get_figwidth()
    columns = cast(GridSpec, figure.axes[0].get_gridspec()).ncols
    points = choose_font_size(columns, width)
    has_one_quantity = len({axes.get_ylabel() for axes in figure.axes} - {""}) == 1
    handles: dict[str, Artist] = {}
    for place, axes in enumerate(figure.axes):
        axes.tick_params(which="both", labelsize=points)
        labels_below = [other.get_xlabel() for other in figure.axes[place + columns :: columns]]
        axes.set_xlabel("" if axes.get_xlabel() in labels_below else axes.get_xlabel(), fontsize=points + 1)
        axes.set_ylabel("" if place % columns and has_one_quantity else axes.get_ylabel(), fontsize=points + 1)
        if place % columns and axes.get_shared_y_axes().joined(axes, figure.axes[place - 1]):
            axes.tick_params(axis="y", labelleft=False)
        for text in axes.texts:
            text.set_fontsize(points)
        handles |= {label: line for line, label in zip(*axes.get_legend_handles_labels(), strict=True)}
    letters = int(120 / points * width)  # that fit into a line
    labels = [style.plain(label, max(12, letters - 9)) for label in handles]
    legend_lines = math.ceil(len(labels) / max(1, letters // (6 + max(map(len, labels)))))
    if sum(6 + len(label) for label in labels) <= letters:
        legend_lines = 1
    figure.legend(
        handles.values(), labels, loc="outside lower center", ncols=math.ceil(len(labels) / legend_lines),
        fontsize=points, columnspacing=1.2, handletextpad=0.5,
    )  # fmt: skip
    title_lines = max(len(axes.get_title("left").splitlines()) for axes in figure.axes)
    rows = math.ceil(len(figure.axes) / columns)
    figure.set_figheight(figure.get_figheight() + 0.023 * points * (legend_lines + rows * max(0, title_lines - 2)))
    return figure


def rename_curves(labels: Sequence[str], names: Names) -> dict[str, str]:
    """Return the name of each curve by its label. Raise :class:`UsageError` where the names do not fit."""
    renamed = {label: label for label in labels}
    if names is None:
        return renamed
    if not isinstance(names, Mapping):
        names = read_names(list(renamed), names)
    spellings = {label.lower().replace(" ", "_"): label for label in labels} | renamed
    for old, new in names.items():
        if old not in spellings:
            raise unknown_name("curve", old, renamed)
        renamed[spellings[old]] = new
    if len(set(renamed.values())) < len(renamed):
        raise UsageError("two curves would have the same name: give different names.")
    return renamed


def read_names(labels: Sequence[str], words: Sequence[str]) -> dict[str, str]:
    """Return new names by the old ones, from words OLD=NEW or from one word for each curve."""
    if all("=" in word for word in words):
        names = {}
        for word in words:  # a label may hold options, as in mine_power=2
            olds = [label for label in labels if word.startswith(f"{label}=")]
            old = max(olds, key=len, default=word.partition("=")[0])
            names[old] = word.removeprefix(f"{old}=")
        return names
    if len(words) != len(labels):
        raise UsageError(f"--names takes OLD=NEW, or a name for each of the {len(labels)} curves: {'; '.join(labels)}")
    return dict(zip(labels, words, strict=True))
