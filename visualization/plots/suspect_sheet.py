"""The samples whose labels are most likely wrong, each with its label and the suggested one.

Legend: k samples.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np
from matplotlib.figure import Figure

from decentralized.storage.run_files import PathLike
from decentralized.storage.schema import Suspect
from decentralized.visualization.drawing.fonts import plain
from decentralized.visualization.drawing.style import BLACK, RED, save, styled
from decentralized.visualization.plots.contact_sheet import painter

SHOWN, COLUMNS = 32, 8
CELL, CAPTION, HEADING, MARGIN = 1.4, 0.62, 0.55, 0.1  # inches
LETTERS = 19  # of a line in a cell

Samples = np.ndarray | Sequence[np.ndarray]


def plot_suspects(inputs_k: Samples, suspects: Sequence[Suspect], out: PathLike) -> Path:
    """Draw the samples, and write the sheet to ``out``."""
    return save(draw_suspects(inputs_k, suspects), out)


@styled
def draw_suspects(inputs_k: Samples, suspects: Sequence[Suspect]) -> Figure:
    """Draw images or sequences, as the contact sheet takes them, in the order of the ranking."""
    is_images = np.ndim(inputs_k[0]) == 3  # which may differ in size
    paint, painted = painter(np.asarray(inputs_k[:1] if is_images else inputs_k))
    width, height = MARGIN + COLUMNS * CELL, HEADING + -(-len(suspects) // COLUMNS) * (CELL + CAPTION)
    figure = Figure(figsize=(width, height))
    figure.set_layout_engine("none")
    title = f"The most suspicious labels{painted}\ngiven label, suggested label (→), source"
    figure.text(MARGIN / width, 1 - MARGIN / height, title, va="top", fontsize=11)
    for place, (sample, suspect) in enumerate(zip(inputs_k, suspects, strict=True)):
        row, column = divmod(place, COLUMNS)
        x = MARGIN + column * CELL
        y = height - HEADING - (row + 1) * (CELL + CAPTION) + MARGIN
        side = CELL - MARGIN
        paint(figure.add_axes((x / width, y / height, side / width, side / height)), sample)
        source = suspect["source"]
        lines = (
            (suspect["label"] or "none", BLACK),
            (f"→ {suspect['suggested'] or 'none'}" if suspect["is_wrong"] else "", RED),
            (source if len(source) <= LETTERS else f"…{source[1 - LETTERS :]}", BLACK),
        )
        for k, (text, colour) in enumerate(lines):
            if not text:
                continue
            at = x / width, (y + side + 0.06 + 0.16 * (2 - k)) / height
            figure.text(*at, plain(text, LETTERS), color=colour, fontsize=8.5)
    return figure
