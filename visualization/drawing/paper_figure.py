"""Fit a figure into a paper: the panels that it needs, the width of a column, and text that stays readable.

Panels that would become too narrow side by side go below each other.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.collections import PathCollection
from matplotlib.figure import Figure
from matplotlib.gridspec import GridSpec, GridSpecBase, GridSpecFromSubplotSpec
from matplotlib.legend import Legend
from matplotlib.lines import Line2D
from matplotlib.mathtext import MathTextParser
from matplotlib.patches import FancyArrowPatch, Patch
from matplotlib.text import Text
from matplotlib.ticker import MaxNLocator

from decentralized.utils.errors import UsageError
from decentralized.visualization.drawing.fonts import add_fonts, measure_text
from decentralized.visualization.drawing.formula_text import FORMULA, fill_line
from decentralized.visualization.drawing.overhang import fit_overhanging_texts
from decentralized.visualization.drawing.style import style

NARROWEST, LEAST_WIDTH = 0.4, 1.9  # of its own width, and inches, at which a panel can still be read
LOWEST, LEAST_HEIGHT = 0.6, 1.6  # of its own height, and inches
MARGIN = 0.6  # of the width of the panel before it, below which a panel of the same rows belongs to that one
SMALLEST_TEXT = 0.8  # of the size on a screen: 8 instead of 10 points
LEAST_POINTS = 7.0
ONE_COLUMN = 3.4  # inches of a column of many journals
COLUMN = 4.5  # inches: figures up to this width all have the small size, so that they look alike in a paper
BESIDE = 0.5  # inches of a panel that numbers and labels at its axes take
LETTER = 0.56  # width of a letter, in heights of it


def fit_figure(
    figure: Figure,
    width: float | None = None,
    height: float | None = None,
    panels: Sequence[int] = (),
    titles: Sequence[str] | None = None,
) -> Figure:
    """Change a figure for a paper, and return it.

    ``width`` and ``height``: in inches; without a height it follows the width. ``panels``: those to keep, from 1 on.
    ``titles``: one for the figure, or one for each panel; a single empty one removes all. Raises UsageError where the
    figure has no such panel, or another number of panels than of titles.
    """
    with style():
        _fit_figure(figure, width, height, panels, titles)
        add_fonts(figure)  # to new legends and titles
        fit_overhanging_texts(figure, may_grow=height is None)
    return figure


def _fit_figure(
    figure: Figure, width: float | None, height: float | None, panels: Sequence[int], titles: Sequence[str] | None
) -> None:
    parts = [_Panel.measure(axes) for axes in find_panels(figure)]
    if unknown := [number for number in panels if not 1 <= number <= len(parts)]:
        raise UsageError(f"there is no panel {unknown[0]}: the figure has {len(parts)}, which count from 1")
    kept = [part for number, part in enumerate(parts, start=1) if not panels or number in panels]
    labels = _remove_panels(figure, [part.axes for part in parts if part not in kept], [part.axes for part in kept])
    _number_titles([part.axes for part in kept], len(parts))
    if titles is not None:
        _set_titles(figure, [part.axes for part in kept], titles)
    if len(kept) == len(parts) and width is None and height is None:
        return
    _arrange_panels(figure, kept, width, height)
    if len(kept) < len(parts):
        _explain_colours(figure, [part.axes for part in kept])
    more = _fit_legends(figure, kept, labels) + _wrap_others(figure, kept)
    if height is None:
        figure.set_figheight(figure.get_figheight() + more)


def find_panels(figure: Figure) -> list[Axes]:
    """Return the axes of a figure without its colour bars."""
    return [axes for axes in figure.axes if axes.get_label() != "<colorbar>"]


@dataclass
class _Panel:
    """Hold a panel, and its place and size in inches in the figure as it was drawn."""

    axes: Axes
    rows: range
    columns: range
    width: float
    height: float

    @property
    def least(self) -> float:
        """Return the inches below which it is too narrow."""
        return max(NARROWEST * self.width, min(LEAST_WIDTH, 0.8 * self.width))

    @classmethod
    def measure(cls, axes: Axes) -> _Panel:
        place = axes.get_subplotspec()
        assert place is not None
        grid, root = place.get_gridspec(), axes.get_figure(root=True)
        assert root is not None
        width, height = root.get_size_inches()
        rows, columns = place.rowspan, place.colspan
        widths, heights = _measure_grid(grid, width, height)
        return cls(axes, rows, columns, float(widths[list(columns)].sum()), float(heights[list(rows)].sum()))


def _measure_grid(grid: GridSpecBase, width: float, height: float) -> tuple[np.ndarray, np.ndarray]:
    """Return the widths of the columns and the heights of the rows in a figure of this size."""
    widths, heights = np.asarray(grid.get_width_ratios(), float), np.asarray(grid.get_height_ratios(), float)
    return width * widths / widths.sum(), height * heights / heights.sum()


# ---- panels -------------------------------------------------------------------------------------


def _find_owners(panels: Sequence[Axes]) -> dict[Axes, Axes]:
    """Return the panel that each colour bar explains."""
    bars = {getattr(artist, "colorbar", None): axes for axes in panels for artist in axes.get_children()}
    return {bar.ax: axes for bar, axes in bars.items() if bar is not None}


def _remove_panels(figure: Figure, removed: Sequence[Axes], kept: Sequence[Axes]) -> set[str]:
    """Remove panels with their colour bars, and return the labels that only they had in a legend."""
    labels = {label for axes in removed for label in axes.get_legend_handles_labels()[1]}
    labels -= {label for axes in kept for label in axes.get_legend_handles_labels()[1]}
    for scale, owner in _find_owners((*removed, *kept)).items():
        if owner in removed:
            _place_scale(scale, [])
            figure.delaxes(scale)
        elif removed:
            _place_scale(scale, [axes for axes in kept if axes in _read_parents(scale)])
    for axes in removed:
        for other in kept:
            if other.get_shared_y_axes().joined(axes, other) and not _has_numbers(other):
                _label_rows(other, axes)
        figure.delaxes(axes)
    return labels


def _read_parents(scale: Axes) -> list[Axes]:
    """Return the panels beside which a colour bar stands; matplotlib has no public name for them."""
    return list(getattr(scale, "_colorbar_info", {}).get("parents", []))


def _place_scale(scale: Axes, panels: Sequence[Axes]) -> None:
    """Let a colour bar stand beside these panels."""
    for other in _read_parents(scale):
        if other not in panels and scale in getattr(other, "_colorbars", []):
            other._colorbars.remove(scale)  # type: ignore[attr-defined]
    if info := getattr(scale, "_colorbar_info", None):
        info["parents"] = list(panels)


def _number_titles(panels: Sequence[Axes], before: int) -> None:
    """Count the titles that begin with a number from 1 on again; a single panel has no number."""
    titles = [re.fullmatch(r"(\d+)  (.+)", axes.get_title(loc="left"), re.DOTALL) for axes in panels]
    if len(panels) < before and all(titles):
        for number, (axes, title) in enumerate(zip(panels, titles, strict=True), start=1):
            assert title is not None
            _find_title(axes).set_text(f"{number}  {title[2]}" if len(panels) > 1 else title[2])


def _find_title(axes: Axes) -> Text:
    """Return the text at the left above a panel."""
    title = axes.get_title(loc="left")
    return next(text for text in axes.get_children() if isinstance(text, Text) and text.get_text() == title)


def _has_numbers(axes: Axes) -> bool:
    return bool(axes.yaxis.get_tick_params().get("labelleft", True))


def _label_rows(axes: Axes, other: Axes) -> None:
    """Give a panel the labels of its rows, which it had from another one beside it."""
    axes.tick_params(axis="y", labelleft=True)
    axes.set_ylabel(axes.get_ylabel() or other.get_ylabel())


def _arrange_panels(figure: Figure, kept: Sequence[_Panel], width: float | None, height: float | None) -> None:
    """Place the panels as they were, or below each other where that is too narrow, and set the size of the figure."""
    grid = kept[0].axes.get_gridspec()
    assert grid is not None
    widths, heights = _measure_grid(grid, *figure.get_size_inches())
    columns = sorted({column for part in kept for column in part.columns})
    rows = sorted({row for part in kept for row in part.rows})
    width = width or float(widths[columns].sum())
    if width >= max(sum(part.least for part in kept if row in part.rows) for row in rows):
        scale = width / float(widths[columns].sum())
        more = _fit_texts(figure, [(part, scale) for part in kept], width)
        tall = [max(min(heights[row], LEAST_HEIGHT), heights[row] * min(1.0, max(scale, LOWEST)))
                + max([more[k] for k, part in enumerate(kept) if part.rows[0] == row], default=0.0)
                for row in rows]  # fmt: skip
        new = GridSpec(len(rows), len(columns), figure, width_ratios=widths[columns].tolist(), height_ratios=tall)
        for part in kept:
            down, across = [rows.index(row) for row in part.rows], [columns.index(column) for column in part.columns]
            part.axes.set_subplotspec(new[down[0] : down[-1] + 1, across[0] : across[-1] + 1])
            part.height = sum(tall[k] for k in down)
    else:
        tall = _stack_panels(figure, kept, width)
    if height is not None:
        for part in kept:
            part.height *= height / sum(tall)
    figure.set_size_inches(width, height or sum(tall))
    for bar, owner in _find_owners([part.axes for part in kept]).items():
        box = owner.get_position()  # the layout widens margins by what a colour bar exceeds its panel at first
        bar.set_position((box.x1, box.y0 + 0.1 * box.height, 0.02, 0.8 * box.height))
        bar.set_in_layout(True)


def _stack_panels(figure: Figure, kept: Sequence[_Panel], width: float) -> list[float]:
    """Place as many panels side by side as there is room for, and return the height of each line."""
    lines: list[list[_Panel]] = []
    for part in kept:
        beside = [*lines[-1], part] if lines else []
        is_margin = bool(beside) and not _has_numbers(part.axes) and part.width < MARGIN * beside[-2].width
        least = NARROWEST * sum(one.width for one in beside) if is_margin else sum(one.least for one in beside)
        if beside and least <= width:
            lines[-1] = beside
        else:
            lines.append([part])
    scales = [width / sum(part.width for part in line) for line in lines]
    more = iter(_fit_texts(
        figure, [(part, scale) for line, scale in zip(lines, scales, strict=True) for part in line], width
    ))  # fmt: skip
    shrink = min(1.0, max(LOWEST, min(scales)))
    tall = [max(LEAST_HEIGHT, shrink * max(part.height for part in line)) + max(next(more) for _ in line)
            for line in lines]  # fmt: skip
    for bar, owner in _find_owners([part.axes for part in kept]).items():
        beside = next(line for line in lines if any(part.axes is owner for part in line))
        _place_scale(bar, [part.axes for part in beside if part.axes in _read_parents(bar)])
    outer = GridSpec(len(lines), 1, figure, height_ratios=tall)
    for k, line in enumerate(lines):
        inner = GridSpecFromSubplotSpec(1, len(line), outer[k, 0], width_ratios=[part.width for part in line])
        for place, part in enumerate(line):
            part.axes.set_subplotspec(inner[0, place])
            part.height = tall[k]
            if place == 0 and not _has_numbers(part.axes):
                for other in kept:
                    if part.axes.get_shared_y_axes().joined(part.axes, other.axes) and other is not part:
                        _label_rows(part.axes, other.axes)
    return tall


# ---- sizes --------------------------------------------------------------------------------------


def _fit_texts(figure: Figure, panels: Sequence[tuple[_Panel, float]], width: float) -> list[float]:
    """Scale panels by their factors, and return for each the inches that the new lines of its title and label need."""
    scale = min(1.0, *(scale for _, scale in panels))
    _scale_artists(figure, scale, SMALLEST_TEXT if width <= COLUMN else max(scale, SMALLEST_TEXT))
    more = []
    for part, factor in panels:
        part.width *= factor
        room = part.width - (BESIDE if _has_numbers(part.axes) else 0.1)
        more.append(_wrap_text(_find_title(part.axes), room) + _wrap_text(part.axes.xaxis.label, room))
        locator = part.axes.xaxis.get_major_locator()
        if part.width < LEAST_WIDTH and isinstance(locator, MaxNLocator):
            locator.set_params(nbins=max(1, int(part.width / 0.6)))
    return more


def _scale_artists(figure: Figure, scale: float, of_text: float) -> None:
    """Make marks and lines smaller with the panels, and texts as far as they stay readable."""

    def scale_points(points: float) -> float:
        return max(points * of_text, min(points, LEAST_POINTS))

    for axes in figure.axes:
        for axis in (axes.xaxis, axes.yaxis):
            if labels := axis.get_ticklabels():
                axis.set_tick_params(labelsize=scale_points(float(labels[0].get_fontsize())))
    ticks = {label for axes in figure.axes for label in (*axes.get_xticklabels(), *axes.get_yticklabels())}
    for text in figure.findobj(Text):
        if text not in ticks:
            text.set_fontsize(scale_points(float(text.get_fontsize())))
    lines = max(scale, LOWEST)
    for line in figure.findobj(Line2D):
        line.set(linewidth=lines * line.get_linewidth(), markersize=scale * line.get_markersize())
    for dots in figure.findobj(PathCollection):
        dots.set_sizes(scale**2 * dots.get_sizes())
    for arrow in figure.findobj(FancyArrowPatch):
        arrow.set(linewidth=lines * arrow.get_linewidth(), mutation_scale=lines * arrow.get_mutation_scale())
        arrow.shrinkA, arrow.shrinkB = scale * arrow.shrinkA, scale * arrow.shrinkB


def _explain_colours(figure: Figure, panels: Sequence[Axes]) -> None:
    """Add a legend where the panel that named the curves is gone."""
    named = {label: handle for axes in panels for handle, label in zip(*axes.get_legend_handles_labels(), strict=True)}
    if len(named) > 1 and not figure.legends and not any(axes.get_legend() for axes in panels):
        points = min(9.0, float(panels[0].xaxis.label.get_fontsize()))
        figure.legend(list(named.values()), list(named), fontsize=points)


def _fit_legends(figure: Figure, kept: Sequence[_Panel], gone: set[str]) -> float:
    """Lay out legends again, which may be too wide, and return how many inches of height they need besides.

    A legend of the figure goes below it.
    """
    named = {label: handle for part in kept for handle, label in
             zip(*part.axes.get_legend_handles_labels(), strict=True)}  # fmt: skip
    more = 0.0
    for legend in list(figure.legends):
        legend.remove()
        if entries := {label: named.get(label, handle) for label, handle in _read_legend(legend) if label not in gone}:
            look = _lay_out(legend, entries, figure.get_figwidth())
            below = figure.legend(list(entries.values()), list(entries), loc="outside lower center", **look)
            more += look["fontsize"] / 72 * 1.5 * (-(-len(entries) // look["ncols"]) - 1)
            for text in below.get_texts():
                text.set_text(text.get_text().replace("\n", " "))
                more += _wrap_text(text, figure.get_figwidth() - BESIDE)
            _wrap_text(below.get_title(), figure.get_figwidth())
    for part in kept:
        if (own := part.axes.get_legend()) is None:
            continue
        x, y = part.axes.transAxes.inverted().transform(own.get_bbox_to_anchor().p0)
        entries = dict(_read_legend(own))
        if y <= 0 and abs(x - 0.5) < 0.01:
            look = _lay_out(own, entries, part.width)
            part.axes.legend(list(entries.values()), list(entries), loc="upper center", bbox_to_anchor=(x, y), **look)
            more += look["fontsize"] / 72 * 1.5 * (-(-len(entries) // look["ncols"]) - 1)
        else:
            look = _lay_out(own, entries, 0.8 * part.width)
            look["ncols"] = min(look["ncols"], getattr(own, "_ncols", 1))
            part.axes.legend(list(entries.values()), list(entries), loc=getattr(own, "_loc", "best"), **look)
    return more


def _read_legend(legend: Legend) -> list[tuple[str, Any]]:
    return [(text.get_text(), handle) for text, handle in zip(legend.get_texts(), legend.legend_handles, strict=True)]


def _lay_out(legend: Legend, entries: dict[str, Any], room: float) -> dict[str, Any]:
    """Return size, title and number of columns with which a legend fits into so many inches."""
    points = float(legend.get_texts()[0].get_fontsize())
    sign = 0.9 if all(isinstance(handle, Patch) for handle in entries.values()) else 2.0
    entry = points / 72 * (LETTER * max(map(measure_text, entries)) + sign + 0.5 + 1.0)
    title = legend.get_title().get_text()
    found = {"fontsize": points, "ncols": max(1, min(len(entries), int(room / entry))), "handlelength": sign,
             "handletextpad": 0.5, "columnspacing": 1.0}  # fmt: skip
    return found | ({"title": title, "title_fontsize": points} if title else {})


# ---- texts --------------------------------------------------------------------------------------


def _set_titles(figure: Figure, panels: Sequence[Axes], titles: Sequence[str]) -> None:
    if len(titles) not in (1, len(panels)):
        raise UsageError(f"give one title, or one for each of the {len(panels)} panels, not {len(titles)}")
    if len(titles) == 1 and titles[0] and len(panels) > 1:
        figure.suptitle(_escape(titles[0]), x=0.01, ha="left", fontsize=11)
        return
    figure.suptitle("").set_in_layout(False)
    for axes, title in zip(panels, titles if len(titles) > 1 else [titles[0]] * len(panels), strict=True):
        axes.set_title(_escape(title), loc="left")


def _escape(title: str) -> str:
    r"""Return a title whose dollars are text unless they enclose a formula. Outside these, \n begins a line."""
    parts = FORMULA.split(title)
    for formula in parts[1::2]:
        try:
            MathTextParser("path").parse(formula)
        except ValueError as error:
            raise UsageError(
                f"Matplotlib cannot draw the formula {formula} in the title: simplify it, or write \\$ for a dollar."
            ) from error
    parts[::2] = [re.sub(r"\\?\$", r"\\$", text.replace("\\n", "\n")) for text in parts[::2]]
    return "".join(parts)


def _wrap_others(figure: Figure, kept: Sequence[_Panel]) -> float:
    """Break titles of the figure and labels along heights, and return how many inches of height that needs besides."""
    for part in kept:
        _wrap_text(part.axes.yaxis.label, part.height - BESIDE)
        for bar in _find_owners([part.axes]):
            _wrap_text(bar.yaxis.label, 0.8 * (part.height - BESIDE))
    return sum(_wrap_text(text, 0.97 * figure.get_figwidth()) for text in figure.texts)


def _wrap_text(text: Text, room: float) -> float:
    letters = max(8, int(room * 72 / (LETTER * float(text.get_fontsize()))))
    letters += len("$^{}$") * text.get_text().count("$10^{")  # what a power of ten has besides its letters
    lines = [fill_line(line, letters, break_long_words=False) for line in text.get_text().split("\n")]
    more = "\n".join(lines).count("\n") - text.get_text().count("\n")
    text.set_text("\n".join(lines))
    return 1.2 * float(text.get_fontsize()) / 72 * more
