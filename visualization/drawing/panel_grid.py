"""Lay out panels of the same kind at a given width, with one legend below them."""

from __future__ import annotations

import math
import textwrap
from collections.abc import Hashable, Mapping, Sequence
from typing import cast

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.gridspec import GridSpec
from matplotlib.lines import Line2D

from decentralized.utils.errors import UsageError, unknown_name
from decentralized.visualization.drawing import style

Names = Mapping[str, str] | Sequence[str] | None  # new names by the old ones, as words OLD=NEW, or for all curves

NARROWEST = 1.7  # inches of a panel


def count_columns(panels: int, width: float) -> int:
    """Return how many panels stand side by side."""
    wanted = panels if panels <= 3 else math.ceil(math.sqrt(panels))
    return max(1, min(wanted, int(width / NARROWEST)))


def choose_font_size(panels: int, width: float) -> int:
    """Return the points of the smallest text: fewer in a column of a paper, and in narrow panels."""
    return 9 if width > 5 and width / count_columns(panels, width) > 3 else 7


def add_panels(titles: Sequence[str], width: float, together: int = 1) -> Figure:
    """Return a figure of this width in inches, with an empty panel for each title. Rows hold whole groups of
    ``together`` panels."""
    columns = together * max(1, count_columns(len(titles), width) // together)
    rows = math.ceil(len(titles) / columns)
    figure = Figure(figsize=(width, 0.3 + rows * min(3.4, max(1.6, 0.7 * width / columns))))
    points = choose_font_size(len(titles), width) + 1
    for place, title in enumerate(titles):
        axes = figure.add_subplot(rows, columns, place + 1)
        if title:
            axes.set_title(textwrap.fill(style.plain(title, 120), int(96 / points * width / columns)), fontsize=points)
    return figure


def share_scales(panels: Sequence[Axes], quantities: Sequence[Hashable]) -> dict[Hashable, Axes]:
    """Give panels of the same quantity one y axis. Return the first panel of each quantity."""
    first_panels: dict[Hashable, Axes] = {}
    for axes, quantity in zip(panels, quantities, strict=True):
        if (first := first_panels.setdefault(quantity, axes)) is not axes:
            axes.sharey(first)
            first.autoscale_view(scalex=False)
    return first_panels


def finish_panels(figure: Figure, notes: Sequence[str]) -> Figure:
    """Remove repeated labels, and add the legend with these lines above it. Return the figure."""
    width = figure.get_figwidth()
    columns = cast(GridSpec, figure.axes[0].get_gridspec()).ncols
    points = choose_font_size(len(figure.axes), width)
    has_one_quantity = len({axes.get_ylabel() for axes in figure.axes}) == 1
    handles: dict[str, Line2D] = {}
    for place, axes in enumerate(figure.axes):
        for part in (axes, *axes.child_axes):
            part.tick_params(which="both", labelsize=points)
        axes.set_xlabel(axes.get_xlabel() if place + columns >= len(figure.axes) else "", fontsize=points + 1)
        axes.set_ylabel("" if place % columns and has_one_quantity else axes.get_ylabel(), fontsize=points + 1)
        handles |= {str(line.get_label()): line for line in axes.lines}
    letters = int(120 / points * width)  # that fit into a line
    labels = [style.plain(label, max(12, letters - 9)) for label in handles]
    entries_a_line = max(1, letters // (8 + max(map(len, labels))))
    if sum(8 + len(label) for label in labels) <= letters:
        entries_a_line = len(labels)
    lines = [line for note in notes if note for line in textwrap.wrap(style.plain(note, 200), letters)]
    figure.legend(
        handles.values(), labels, loc="outside lower center", ncols=entries_a_line, fontsize=points,
        title="\n".join(lines), title_fontsize=points,
    )  # fmt: skip
    legend_lines = len(lines) + math.ceil(len(labels) / entries_a_line)
    figure.set_figheight(figure.get_figheight() + 0.023 * points * legend_lines)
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
