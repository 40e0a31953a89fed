"""Say in a figure that its scores may be unreliable: a picture is passed on without the terminal's warning."""

from __future__ import annotations

import textwrap

from matplotlib.figure import Figure

from decentralized.storage.pruning_sentences import describe_doubt
from decentralized.visualization.drawing import style

LETTERS_AN_INCH = 13
LINE = 0.2  # inches
COLOUR = "#595959"


@style.styled
def add_caveat(figure: Figure, doubt: str | None) -> Figure:
    """Return the figure with a line above its panels, unless there is no doubt."""
    if not doubt:
        return figure
    width, height = figure.get_size_inches()
    caveat = describe_doubt(style.plain(doubt, 400))
    lines = textwrap.wrap(f"{caveat[0].upper()}{caveat[1:]}.", int(LETTERS_AN_INCH * width))
    taller = height + LINE * (len(lines) + 0.5)
    figure.set_size_inches(width, taller)
    if not figure.get_constrained_layout():  # a sheet whose parts were placed by hand
        for axes in figure.axes:
            left, bottom, across, up = axes.get_position(original=True).bounds
            axes.set_position((left, bottom * height / taller, across, up * height / taller))
        for text in figure.texts:
            text.set_y(text.get_position()[1] * height / taller)
    figure.suptitle("\n".join(lines), x=0.01, ha="left", fontsize=9, color=COLOUR)
    return figure
