"""Break the texts of a figure that reach over its edge, or into those of the next panel.

The layout makes room for the height of a title or a label, but not for its length, and none for a legend that is wider
than the figure. How much room they have is known only after the layout, so this lays the figure out and measures.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import permutations

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.text import Text
from matplotlib.transforms import BboxBase

from decentralized.visualization.drawing.formula_text import fill_line

MOST_PASSES = 4
FEWEST_LETTERS = 8  # of a line
LINE_HEIGHT = 1.25 / 72  # inches for each point of a text's size


def fit_overhanging_texts(figure: Figure, may_grow: bool) -> None:
    """Give more lines to titles, labels and legends until they lie inside. ``may_grow``: the figure gets the height."""
    for _ in range(MOST_PASSES):
        figure.draw_without_rendering()
        lengths = dict(_find_overhanging_texts(figure)) | dict(_find_colliding_texts(figure))
        heights = [_break_lines(text, longest) for text, longest in lengths.items()]
        if not heights:
            return
        if may_grow:
            figure.set_figheight(figure.get_figheight() + sum(heights))


def _find_overhanging_texts(figure: Figure) -> Iterator[tuple[Text, float]]:
    """Find the texts that are too long, each with the length in pixels that it may have."""
    texts = list(figure.texts)
    legends = list(figure.legends)
    for axes in figure.axes:
        texts += _list_titles(axes)
        if axes.axison:
            texts += [axes.xaxis.label, axes.yaxis.label]
        if legend := axes.get_legend():
            legends.append(legend)
    for text in texts:
        if not text.get_visible() or not text.get_text():
            continue
        if overhang := _measure_overhang(text.get_window_extent(), figure.bbox, _is_upright(text)):
            is_centred = text.get_horizontalalignment() == "center"
            yield text, _measure_length(text) - (2 * overhang if is_centred else overhang)
    for legend in legends:
        if overhang := _measure_overhang(legend.get_window_extent(), figure.bbox, is_upright=False):
            entries = legend.get_texts()
            longest = max(map(_measure_length, entries)) - 2 * overhang
            title = legend.get_title()
            if _measure_length(title) > figure.bbox.width:
                yield title, figure.bbox.width - 2 * overhang
            else:
                yield from ((entry, longest) for entry in entries if _measure_length(entry) > longest)


def _find_colliding_texts(figure: Figure) -> Iterator[tuple[Text, float]]:
    """Find the titles and x labels that reach into those of another panel, each with the width of its own panel."""
    captions = [(axes, text) for axes in figure.axes for text in (*_list_titles(axes), axes.xaxis.label)]
    boxes = [(axes, text, text.get_window_extent()) for axes, text in captions if text.get_text()]
    for (axes, text, box), (other_axes, _, other_box) in permutations(boxes, 2):
        if axes is not other_axes and box.width > axes.bbox.width and box.overlaps(other_box):
            yield text, axes.bbox.width


def _list_titles(axes: Axes) -> list[Text]:
    return [child for child in axes.get_children() if isinstance(child, Text) and child not in axes.texts]


def _is_upright(text: Text) -> bool:
    return text.get_rotation() == 90


def _measure_length(text: Text) -> float:
    box = text.get_window_extent()
    return box.height if _is_upright(text) else box.width


def _measure_overhang(box: BboxBase, sheet: BboxBase, is_upright: bool) -> float:
    """Return by how many pixels a box reaches over the sheet, in the direction of its text."""
    if is_upright:
        return max(0.0, sheet.y0 - box.y0, box.y1 - sheet.y1)
    return max(0.0, sheet.x0 - box.x0, box.x1 - sheet.x1)


def _break_lines(text: Text, longest: float) -> float:
    """Break a text into lines of about ``longest`` pixels at most, and return the inches of height that this adds."""
    lines = text.get_text().split("\n")
    letters = max(FEWEST_LETTERS, int(max(map(len, lines)) * longest / _measure_length(text)) - 1)
    has_formula = "$" in text.get_text()  # which must stay in one piece
    broken = [fill_line(line, letters, break_long_words=not has_formula) for line in lines]
    text.set_text("\n".join(broken))
    added_lines = text.get_text().count("\n") + 1 - len(lines)
    return 0.0 if _is_upright(text) else added_lines * LINE_HEIGHT * float(text.get_fontsize())
