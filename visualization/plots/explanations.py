"""Which training samples made the model say this: each prediction beside those that score lowest and highest for it.

Legend: Q queries, n samples of the data set.
"""

from __future__ import annotations

import textwrap
from typing import Any

import numpy as np
from matplotlib.figure import Figure
from matplotlib.lines import Line2D

from decentralized.storage.run_files import PathLike
from decentralized.visualization.drawing.caveat import add_caveat
from decentralized.visualization.drawing.fonts import plain
from decentralized.visualization.drawing.style import BLACK, BLUE, GREY, RED, save, styled
from decentralized.visualization.plots.contact_sheet import painter

ROWS = 12  # queries that are drawn
EACH = 4  # training samples of a kind beside each
LETTERS = 125  # of a line of values


def plot_explanations(
    record: dict[str, Any], inputs_Q: np.ndarray, inputs_n: np.ndarray, out: PathLike, doubt: str | None = None
) -> object:
    """Draw the queries of explain.json and write the plot to ``out``."""
    return save(add_caveat(draw_explanations(record, inputs_Q, inputs_n), doubt), out)


@styled
def draw_explanations(record: dict[str, Any], inputs_Q: np.ndarray, inputs_n: np.ndarray) -> Figure:
    """A row for each query: its input, and the training samples. ``inputs_Q``: of the queries, ``inputs_n``: of the
    data set, as contact sheets have them."""
    count = len(record["queries"])
    drawn = np.linspace(0, count - 1, min(count, ROWS)).round().astype(int)  # test files are sorted by class
    queries = [record["queries"][q] for q in drawn]
    if record.get("has_rows"):
        return draw_rows(queries)
    inputs_Q = inputs_Q[drawn]
    ids = [s["id"] for one in queries for kind in ("harmed", "helped") for s in one[kind][:EACH]]
    paint, painted = painter(np.concatenate([inputs_Q, inputs_n[ids]]))
    cell, caption, heading, gap = 1.25, 0.55, 0.4, 0.35  # inches
    width, height = (2 * EACH + 1) * cell + 2 * gap + 0.1, heading + len(queries) * (cell + caption)
    figure = Figure(figsize=(width, height))
    figure.set_layout_engine("none")
    left = {"query": 0.1, "harmed": 0.1 + cell + gap, "helped": 0.1 + (EACH + 1) * cell + 2 * gap}
    for kind, text in (("query", "Prediction"), ("harmed", "Training samples with the lowest scores"),
                       ("helped", "Training samples with the highest scores")):  # fmt: skip
        colour = {"harmed": RED, "helped": BLUE}.get(kind, "black")
        figure.text(left[kind] / width, 1 - 0.12 / height, text, va="top", fontsize=11, color=colour)
    if painted:
        figure.text(0.1 / width, 1 - 0.35 / height, painted.lstrip("; "), va="top", fontsize=8)
    for q, one in enumerate(queries):
        y = height - heading - (q + 1) * (cell + caption) + 0.05
        probability = f" ({100 * one['probability']:.0f} %)" if "probability" in one else ""
        truth = "" if one["truth"] is None else f"\nlabel {plain(one['truth'], 12)}"
        title = f"{plain(one['query'], 16)}: predicted\n{plain(one['predicted'], 10)}{probability}{truth}"
        cells = [(left["query"], inputs_Q[q], title)]
        for kind in ("harmed", "helped"):
            cells += [
                (left[kind] + place * cell, inputs_n[s["id"]], f"label {plain(s['label'], 10)}\n{name_worker(s, 14)}")
                for place, s in enumerate(one[kind][:EACH])
            ]
        for x, sample, title in cells:
            side = cell - 0.2
            axes = figure.add_axes((x / width, y / height, side / width, side / height))
            paint(axes, sample)
            axes.set_title(title, fontsize=9, pad=3)
    return figure


def name_worker(sample: dict[str, Any], longest: int) -> str:
    """Return the owner of a training sample, or else its worker."""
    return plain(sample["owner"], longest) if "owner" in sample else f"worker {sample['worker']}"


def draw_rows(queries: list[dict[str, Any]]) -> Figure:
    """Draw the values of each row that is explained, and below them those of the training rows."""
    entries = []  # what stands at the left, its colour, and the values
    for one in queries:
        probability = f" ({100 * one['probability']:.0f} %)" if "probability" in one else ""
        truth = "" if one["truth"] is None else f", label {plain(one['truth'], 12)}"
        said = f"{plain(one['query'], 36)}\npredicted {plain(one['predicted'], 12)}{probability}{truth}"
        entries.append((said, BLACK, one["text"]))
        for kind, colour in ("harmed", RED), ("helped", BLUE):
            for s in one[kind][: EACH - 1]:
                place = f"{name_worker(s, 14)}, {plain(s['source'], 24)}"
                entries.append((f"{s['score']:+.2g}  label {plain(s['label'], 22)}\n{place}", colour, s["text"]))
    joined = [text.replace(" = ", "\N{NO-BREAK SPACE}=\N{NO-BREAK SPACE}") for _, _, text in entries]
    wrapped = [[plain(line, 2 * LETTERS) for line in textwrap.wrap(text, LETTERS)] for text in joined]
    heights = [0.14 * max(2, len(lines)) + 0.09 for lines in wrapped]  # inches
    width, height, top = 11.0, 0.5 + sum(heights) + 0.15 * len(queries), 0.4
    figure = Figure(figsize=(width, height))
    figure.set_layout_engine("none")
    title = "Each prediction, and the training rows with the lowest (red) and the highest (blue) scores for it"
    figure.text(0.1 / width, 1 - 0.12 / height, title, va="top", fontsize=11)
    for (said, colour, _), lines, room in zip(entries, wrapped, heights, strict=True):
        if colour == BLACK:
            figure.add_artist(Line2D([0.01, 0.99], [1 - (top + 0.05) / height] * 2, color=GREY, linewidth=0.8))
            top += 0.15
        figure.text(0.1 / width, 1 - top / height, said, va="top", fontsize=8, color=colour)
        figure.text(3.0 / width, 1 - top / height, "\n".join(lines), va="top", fontsize=8)
        top += room
    return figure
