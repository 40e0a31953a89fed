"""The overview of a run: the data of each worker on the graph, the curves of the workers, and the gain of each worker
over training alone.

Legend: N workers, C classes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np
from matplotlib import colormaps
from matplotlib.axes import Axes
from matplotlib.collections import PatchCollection
from matplotlib.figure import Figure
from matplotlib.patches import Patch, Wedge

from decentralized.visualization.drawing.measures import Measure, metric_scale, number_axis
from decentralized.visualization.drawing.style import (
    BLUE,
    GREY,
    RED,
    draw_edges,
    graph_edges,
    line,
    measure_spacing,
    note_if_empty,
    place_workers,
    plain,
    round_ticks,
    series,
    set_graph_limits,
    styled,
    worker_lines,
)

if TYPE_CHECKING:
    from decentralized.visualization.reading.run_records import Records

MOST_PIES = 64  # workers; more are points in the colour of their most frequent class
MOST_NAMED_WORKERS = 32
MOST_NAMED_CLASSES = 20


def draw_overview(run: Records) -> Figure | None:
    """Draw the overview of a run; None where it has a single worker."""
    if run.workers < 2 or not run.stage_folder.has_labels:
        return None
    return _draw(run)


@styled
def _draw(run: Records) -> Figure:
    own, alone = run.result.workers_N, run.alone
    has_gain = own is not None and alone is not None and len(own) == len(alone)
    figure = Figure(figsize=(13.5 if has_gain else 9.4, 4.7))
    data, curves, *gain = figure.subplots(1, 3 if has_gain else 2, width_ratios=(1.15, 1, 1)[: 3 if has_gain else 2])
    draw_owned_data(data, run)
    draw_curves(curves, run)
    for axes in gain:
        draw_gain(axes, np.asarray(own), np.asarray(alone), run.metric)
    for number, axes in enumerate(figure.axes, start=1):
        axes.set_title(f"{number}  {axes.get_title(loc='left')}", fontweight="bold")
    return figure


def draw_owned_data(axes: Axes, run: Records) -> None:
    """Draw the classes of each worker as pies, whose areas are the numbers of samples, on the graph."""
    counts_NC, (_, names) = run.class_counts, run.labels
    N, C = counts_NC.shape
    mode, edges_E2 = "", np.empty((0, 2), int)
    if run.has_graph and run.stage_folder.topology_path.is_file():
        topology = run.stage_folder.read_graph()
        mode, edges_E2 = topology["mode"], np.concatenate(graph_edges(topology))
    place_N2, is_torus = place_workers(mode, N, edges_E2)
    nearest, size_N = measure_spacing(place_N2), counts_NC.sum(1)
    radius_N = (0.36 if is_torus else 0.46) * nearest * np.sqrt(size_N / size_N.max()).clip(0.3)
    if run.has_server:
        place_N2 = np.vstack([place_N2, place_N2.mean(0)])  # the server
        edges_E2 = np.stack([np.arange(N), np.full(N, N)], 1)
        axes.text(
            place_N2[N, 0],
            place_N2[N, 1],
            "server",
            ha="center",
            va="center",
            bbox={"fc": "white", "ec": GREY},
            zorder=5,
        )
    draw_edges(axes, place_N2, edges_E2, edges_E2[:0], is_torus, diameter=20 if N <= MOST_PIES else 4)

    if run.shown.group == "value":  # ranges, in their order
        colours = colormaps["viridis"](np.linspace(0, 1, C))
    elif C <= MOST_NAMED_CLASSES:
        colours = colormaps["tab10" if C <= 10 else "tab20"](np.arange(C))
    else:
        colours = colormaps["hsv"](np.linspace(0, 0.95, C))
    if N > MOST_PIES:
        of_most = [colours[c] for c in counts_NC.argmax(1)]
        axes.scatter(place_N2[:N, 0], place_N2[:N, 1], s=12, c=of_most, zorder=3)
    else:
        ends_NC = 90 - 360 * np.cumsum(counts_NC, 1) / np.maximum(counts_NC.sum(1, keepdims=True), 1)
        starts_NC = np.concatenate([np.full((N, 1), 90.0), ends_NC[:, :-1]], 1)
        wedges = [(k, c) for k in range(N) for c in np.flatnonzero(counts_NC[k])]
        patches = [Wedge(place_N2[k], radius_N[k], ends_NC[k, c], starts_NC[k, c]) for k, c in wedges]
        fill = [colours[c] for _, c in wedges]
        axes.add_collection(PatchCollection(patches, facecolors=fill, edgecolors="white", linewidths=0.4, zorder=3))
    if N <= MOST_NAMED_WORKERS:
        outwards_N2 = place_N2[:N] - place_N2.mean(0)
        length_N1 = np.linalg.norm(outwards_N2, axis=1, keepdims=True)
        is_inside_N1 = is_torus | (length_N1 < nearest / 2)  # numbers stand below these
        outwards_N2 = np.where(is_inside_N1, (0.0, -1.0), outwards_N2 / np.maximum(length_N1, 1e-9))
        apart_N = radius_N + max(0.13 * nearest, 0.03 * np.ptp(place_N2, axis=0).max())
        for k, (x, y) in enumerate(place_N2[:N] + outwards_N2 * apart_N[:, None]):
            axes.text(x, y, str(k), ha="center", va="center", fontsize=9, zorder=4)
    axes.set_aspect("equal")
    axes.axis("off")
    set_graph_limits(axes, place_N2, float(radius_N.max()) + 0.1 * nearest)
    axes.set_title(f"Data of the {N:,} workers, by {run.shown.group}")
    if C <= MOST_NAMED_CLASSES:
        handles = [Patch(color=colours[c], label=plain(names[c], 18)) for c in range(C)]
        columns = 10 if max(len(plain(name, 18)) for name in names) <= 2 else 5 if C > 4 else C
        axes.legend(
            handles=handles, loc="upper center", bbox_to_anchor=(0.5, 0.0), ncols=min(columns, C), fontsize=8,
            handlelength=0.9, handletextpad=0.3, columnspacing=0.9,
        )  # fmt: skip


def draw_curves(axes: Axes, run: Records) -> None:
    """Draw the validation metric of each worker and of the averaged model."""
    name = run.metric.name
    worker_lines(axes, run.lines, "epoch", f"worker_val_{name}")
    line(axes, *series(run.lines, "epoch", f"val_{name}"), label="mean", color=BLUE, linewidth=2.6)
    model = series(run.lines, "epoch", f"consensus_val_{name}")
    if len(model[0]):
        line(axes, *model, label="averaged model", color=RED, linewidth=2, linestyle="--")
    note_if_empty(axes)
    round_ticks(axes)
    metric_scale(axes, run.metric)
    axes.set(xlabel="epoch", ylabel=run.metric.label("validation"), title="Training")
    handles, labels = axes.get_legend_handles_labels()
    short = ["each worker" if label.startswith("validation, each") else label for label in labels]
    axes.legend(handles, short, loc="lower right" if run.metric.higher_is_better else "upper right")


def draw_gain(axes: Axes, own_N: np.ndarray, alone_N: np.ndarray, metric: Measure) -> None:
    """Draw the test metric of each worker beside that of the same worker trained alone."""
    N = len(own_N)
    order = np.arange(N) if N <= MOST_NAMED_WORKERS else np.argsort(alone_N, kind="stable")
    height_N = np.arange(N)
    axes.hlines(height_N, alone_N[order], own_N[order], color="0.8", linewidth=4 if N <= MOST_NAMED_WORKERS else 1)
    size = 7 if N <= MOST_NAMED_WORKERS else 2.5
    for values_N, colour, words in ((alone_N, RED, "trained alone"), (own_N, BLUE, "in this run")):
        mean = metric.text(float(np.nanmean(values_N)))
        axes.plot(values_N[order], height_N, "o", color=colour, markersize=size, label=f"{words} (mean {mean})")
    axes.invert_yaxis()
    axes.set(xlabel=metric.label("test"), ylabel="worker", title="Gain of each worker over training alone")
    number_axis(axes.xaxis, metric)
    axes.set_yticks(height_N if N <= MOST_NAMED_WORKERS else [])
    axes.legend(loc="upper center", bbox_to_anchor=(0.5, -0.14), ncols=2, fontsize=9)
