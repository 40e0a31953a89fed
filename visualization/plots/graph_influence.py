"""Influence on the graph: of each worker's data, and of each edge (``--edges``).

Legend: N workers, T rounds, E edges, B bins of rounds.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from matplotlib import colormaps
from matplotlib.axes import Axes
from matplotlib.colors import Normalize
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import FancyArrowPatch

from decentralized.storage.pruning_sentences import spell_method
from decentralized.storage.schema import Graph, NodeView, WorkerVerdict
from decentralized.storage.score_files import EDGES, read_scores
from decentralized.utils.errors import UsageError
from decentralized.visualization.drawing import style
from decentralized.visualization.drawing.caveat import add_caveat
from decentralized.visualization.drawing.style import styled

if TYPE_CHECKING:
    from decentralized.visualization.reading.run_records import Records

MOST_DRAWN_WORKERS = 32  # above it the ripples become a heat map
MOST_NAMED_BARS = 48
MOST_DRAWN_EDGES = 20  # over time: the ten most helpful and the ten most harmful
MOST_BINS = 120  # of rounds
MOST_RIPPLES = 64  # arrows, but at least 3 a worker
SIGNS = colormaps["RdBu"]  # red harms, blue helps: told apart with every common colour blindness
HARMED, HELPED = SIGNS(0.08), SIGNS(0.92)


def draw_run_node_view(run: Records, path: Path) -> Figure:
    """Draw a ``node_view_METHOD.json`` on the graph of its run.

    Raises UsageError where a record is missing or damaged, or the two are of different runs.
    """
    view, topology = run.run_folder.read_node_view(path), run.stage_folder.read_graph()
    scored, there = len(view["worker_influence"]), topology["num_workers"]
    if scored != there:
        raise UsageError(f"{path} is of {scored} workers, {run.stage} of {there}; score this run again")
    verdict = run.run_folder.read_worker_verdict()
    if verdict is None or verdict["obstacle"] or len(verdict["workers"]) != there:
        return add_caveat(draw_node_view(view, topology, run.names), view["doubt"])
    return draw_node_view(view, topology, run.names, verdict)


@styled
def draw_node_view(
    view: NodeView, topology: Graph, owners: Sequence[str] = (), verdict: WorkerVerdict | None = None
) -> Figure:
    """Draw the influence of each worker's data, sorted, and on the graph the workers that it helped and harmed.

    Bars and nodes show the scores of the ``verdict``, or without one the sums of the view's own method.
    ``view['table'][j][k]`` is how much the data of worker j helped worker k within ``view['hops']``
    hops; without a table the graph alone is coloured. The effect of a worker on itself is not an arrow, but
    on the diagonal of the heat map that takes the graph's place for many workers.
    """
    influence_N = np.array(verdict["scores"] if verdict else view["worker_influence"], dtype=float)
    bad = set(view.get("bad_workers") or ())
    table_NN = None if view.get("table") is None else np.array(view["table"], dtype=float)
    if verdict and view.get("is_centred"):  # its arrows blame clean workers, and would contradict the bars
        table_NN = None
    workers = len(influence_N)
    figure = Figure(figsize=(10.5, 5.6))
    bars, graph = figure.subplots(1, 2, width_ratios=(2, 3))
    largest = float(np.nanmax(np.abs(influence_N), initial=0)) or 1.0
    colour_N4 = SIGNS(Normalize(-largest, largest)(influence_N))
    labels = style.label_workers(workers, owners)
    method = style.plain(spell_method(view["algorithm"], view.get("is_centred")))
    if verdict:
        labels = [f"{label} (harmful)" if k in verdict["harmful"] else label for k, label in enumerate(labels)]
        order_N = np.argsort(influence_N, kind="stable")
        low_N, high_N = np.array([verdict["low"], verdict["high"]], dtype=float)[:, order_N]
        bars.hlines(range(workers), low_N, high_N, color=style.BLACK, linewidth=1, zorder=3)
    _bars(bars, influence_N, colour_N4, bad, labels)
    title = f"Influence of each worker's data ({'IF, with intervals' if verdict else method})"
    bars.set_title(f"{title}\n■ corrupted data" if bad else title)
    if table_NN is not None and workers > MOST_DRAWN_WORKERS:
        _heat_map(figure, graph, table_NN, bad)
    else:
        _ripples(graph, topology, table_NN, colour_N4, bad)
    if table_NN is not None:
        hops = view.get("hops", 1)
        source = f" ({method})" if verdict else ""
        graph.set_title(f"Estimated effect on others within {hops} hop{'s' * (hops != 1)}{source}")
    elif workers:
        graph.set_title("Total influence by worker")
    return figure


def _bars(axes: Axes, influence_N: np.ndarray, colour_N4: np.ndarray, bad: Collection[int], labels: list[str]) -> None:
    """Draw sorted bars, the least helpful worker at the bottom; bad workers hatched and marked."""
    workers = len(influence_N)
    order_N = np.argsort(influence_N, kind="stable")
    look = {"edgecolor": "#444444", "linewidth": 0.6, "height": 0.8} if workers <= MOST_NAMED_BARS else {"height": 1}
    bars = axes.barh(range(workers), influence_N[order_N], color=colour_N4[order_N], **look)
    marked = [row for row, k in enumerate(order_N) if int(k) in bad]
    for row in marked:
        bars[row].set_hatch("/////")
    style.mark_rows(axes, marked)
    axes.axvline(0, color=style.BLACK, linewidth=0.9)
    axes.grid(False, axis="y")
    axes.set(ylim=(-0.7, workers - 0.3), ylabel="worker")
    if workers <= MOST_NAMED_BARS:
        axes.set_yticks(range(workers), [labels[k] for k in order_N])
        axes.tick_params(axis="y", left=False)
    else:
        axes.set(yticks=[], ylabel=f"{workers:,} workers, sorted")
    axes.locator_params(axis="x", nbins=5)
    style.power_ticks(axes.xaxis, "total influence (sum of the scores of its samples)")


def _ripples(
    axes: Axes,
    topology: Graph,
    table_NN: np.ndarray | None,
    colour_N4: np.ndarray,
    bad: Collection[int],
) -> None:
    """Draw the graph: nodes in the colours of the bars, an arrow for each strong effect on another worker."""
    workers = len(colour_N4)
    lines_E2, arrows_E2 = style.graph_edges(topology)
    place_N2, torus = style.place_workers(topology["mode"], workers, np.concatenate([lines_E2, arrows_E2]))
    axes.set_aspect("equal")
    axes.axis("off")
    axes.margins(0.1)
    if workers == 1:
        axes.set(xlim=(-2, 2), ylim=(-1, 3))
    diameter = 0.8 * style.node_diameter(place_N2)
    if table_NN is None:
        style.draw_edges(axes, place_N2, lines_E2, arrows_E2, torus, diameter)
    else:
        draw_arrows(axes, table_NN, place_N2, diameter)
    for k in range(workers):
        marker = "s" if k in bad else "o"
        edge = {"markeredgecolor": style.BLACK, "markeredgewidth": 2.2 if k in bad else 0.8 * (diameter > 8)}
        size = diameter * (0.85 if k in bad else 1)
        axes.plot(*place_N2[k], marker, markersize=size, color=colour_N4[k], zorder=3, **edge)
        if diameter >= 2 + 5.2 * len(str(workers - 1)):
            ink = "white" if colour_N4[k, :3] @ (0.3, 0.59, 0.11) < 0.5 else "black"
            axes.text(*place_N2[k], str(k), ha="center", va="center_baseline", color=ink, size=9, zorder=4)
    for artist in (*axes.lines, *axes.texts, *axes.patches):
        artist.set_in_layout(False)  # they stay inside the axes; measuring hundreds takes seconds


def draw_arrows(
    axes: Axes,
    table_NN: np.ndarray,
    place_N2: np.ndarray,
    diameter: float,
    helped: str = "estimated to help the receiver",
    harmed: str = "to harm the receiver",
) -> None:
    """Draw effects [giver, receiver], as wide as they are large, and of each giver the strongest ones.

    ``helped`` and ``harmed``: what the colours mean.
    """
    workers = len(table_NN)
    effect_NN = np.nan_to_num(table_NN * (1 - np.eye(workers)))  # the effect on itself is not an arrow
    size_NN = np.abs(effect_NN)
    each, largest = max(3, MOST_RIPPLES // workers), size_NN.max(initial=0)
    rank_NN = np.argsort(np.argsort(-size_NN, axis=1, kind="stable"), axis=1, kind="stable")
    drawn = np.argwhere((rank_NN < each) & (size_NN > 0)).tolist()
    crowd = min(1.0, 60 / max(len(drawn), 1))
    for giver, receiver in sorted(drawn, key=lambda pair: -effect_NN[*pair]):  # harm in front
        share = crowd * size_NN[giver, receiver] / largest
        axes.add_patch(
            FancyArrowPatch(
                place_N2[giver], place_N2[receiver], connectionstyle="arc3,rad=0.16", arrowstyle="-|>",
                mutation_scale=5 + 8 * share, linewidth=0.5 + 3.5 * share, alpha=0.8,
                color=HELPED if effect_NN[giver, receiver] > 0 else HARMED,
                shrinkA=diameter / 2 + 1, shrinkB=diameter / 2 + 2,
            )
        )  # fmt: skip
    if not drawn:
        axes.text(0.5, 0, "no worker had an effect on another", transform=axes.transAxes, ha="center", color=style.GREY)
        return
    handles = [
        Line2D([], [], color=color, linewidth=3, label=label)
        for color, label in ((HELPED, helped), (HARMED, harmed))
    ]
    said = f"widest arrow: loss changed by {largest:.2g}"
    if len(drawn) < (size_NN > 0).sum():
        said += f"; the {each} strongest effects of each worker are drawn"
    axes.legend(handles=handles, loc="upper center", bbox_to_anchor=(0.5, 0.0), ncols=2, title=said)


def _heat_map(figure: Figure, axes: Axes, table_NN: np.ndarray, bad: Collection[int]) -> None:
    """Draw the table itself; the scale ends where 1 % of the cells go beyond it."""
    workers = len(table_NN)
    size = np.abs(table_NN[np.isfinite(table_NN) & (table_NN != 0)])
    limit = float(np.quantile(size, 0.99)) if len(size) else 1.0
    look = {"cmap": SIGNS, "vmin": -limit, "vmax": limit, "interpolation": "nearest"}
    image = axes.imshow(table_NN, extent=(0, workers, workers, 0), **look)
    bar = figure.colorbar(image, ax=axes, extend="both", shrink=0.8)
    style.power_ticks(bar.ax.yaxis, "estimated effect of its data, positive: help")
    axes.grid(False)
    for axis in axes.xaxis, axes.yaxis:
        style.index_ticks(axis, workers, list(map(str, range(workers))), most=12)
    style.mark_rows(axes, [k + 0.5 for k in bad])
    axes.set(xlabel="worker that is affected", ylabel="worker that holds the data")


# ---- edges --------------------------------------------------------------------------------------


def draw_run_edges(run: Records) -> Figure:
    """Draw the influence of a run's edges, influence/edges.zarr, on its graph and over time. Raises UsageError where a
    record is missing or damaged, or the two are of different runs."""
    path = run.run_folder.edges_path
    record, topology = read_scores(path, ("helped",), EDGES), run.stage_folder.read_graph()
    ends = np.concatenate([record["receiver"], record["sender"]])
    if record["helped"].ndim != 2 or len(ends) != 2 * record["helped"].shape[1]:
        raise UsageError(f"{path} is damaged: its lists differ in length; --edges computes them again")
    if len(ends) and not 0 <= ends.min() <= ends.max() < topology["num_workers"]:
        raise UsageError(f"{path} names workers that {run.stage} does not have; --edges computes them again")
    figure = draw_edge_influence(record["helped"], record["receiver"], record["sender"], topology)
    return style.add_owner_key(figure, run.names)


@styled
def draw_edge_influence(
    helped_TE: np.ndarray, receiver_E: np.ndarray, sender_E: np.ndarray, topology: Graph
) -> Figure:
    """Draw the effect of each edge over all rounds on the graph, and beside it the edges with the largest ones by
    rounds, and the sum of all edges. Positive = the edge lowered the final validation loss."""
    figure = Figure(figsize=(11.5, 5.8))
    total_E = np.nan_to_num(helped_TE).sum(0)
    if not helped_TE.size:
        _draw_edges_on_graph(figure.subplots(), total_E, receiver_E, sender_E, topology)
        return figure
    panels = figure.subplot_mosaic([["edges", "time"], ["edges", "table"]], width_ratios=(1, 1), height_ratios=(1, 3))
    _draw_edges_on_graph(panels["edges"], total_E, receiver_E, sender_E, topology)
    time, table = panels["time"], panels["table"]
    time.sharex(table)
    time.tick_params(axis="x", labelbottom=False)
    bins = np.unique(np.linspace(0, len(helped_TE), min(len(helped_TE), MOST_BINS) + 1).astype(int))
    binned_BE = np.add.reduceat(np.nan_to_num(helped_TE), bins[:-1]) / np.diff(bins)[:, None]
    sum_B = binned_BE.sum(1)
    time.stairs(np.maximum(sum_B, 0), bins, fill=True, color=SIGNS(0.85))
    time.stairs(np.minimum(sum_B, 0), bins, fill=True, color=SIGNS(0.15))
    time.axhline(0, color=style.BLACK, linewidth=0.8)
    time.set_title("Reduction of the validation loss by all edges")
    style.power_ticks(time.yaxis, "per round")
    names = [f"{k} → {l}" for k, l in zip(sender_E, receiver_E, strict=True)]
    _draw_edges_by_round(figure, table, binned_BE, bins, total_E, names)
    return figure


def _draw_edges_on_graph(
    axes: Axes, total_E: np.ndarray, receiver_E: np.ndarray, sender_E: np.ndarray, topology: Graph
) -> None:
    N = topology["num_workers"]
    pairs_E2 = np.stack([sender_E, receiver_E], 1)
    place_N2, _ = style.place_workers(topology["mode"], N, pairs_E2)
    table_NN = np.zeros((N, N))
    table_NN[sender_E, receiver_E] = total_E
    axes.set_aspect("equal")
    axes.axis("off")
    axes.margins(0.1)
    if N == 1:
        axes.set(xlim=(-2, 2), ylim=(-1, 3))
    diameter = 0.8 * style.node_diameter(place_N2)
    draw_arrows(axes, table_NN, place_N2, diameter, "lowered the loss", "raised the loss")
    outline = 0.8 if diameter > 8 else 0.0
    axes.scatter(*place_N2.T, s=diameter**2, c="#DDDDDD", edgecolors=style.BLACK, linewidths=outline, zorder=3)
    if diameter >= 2 + 5.2 * len(str(N - 1)):
        for k, (x, y) in enumerate(place_N2):
            axes.text(x, y, str(k), ha="center", va="center_baseline", size=9, zorder=4)
    for artist in (*axes.lines, *axes.texts, *axes.patches):
        artist.set_in_layout(False)  # they stay inside the axes; measuring hundreds takes seconds
    axes.set_title("Reduction of the validation loss by each edge")


def _draw_edges_by_round(
    figure: Any, axes: Axes, binned_BE: np.ndarray, bins: np.ndarray, total_E: np.ndarray, names: list[str]
) -> None:
    """Draw a row for each edge, the most helpful one first; where there are too many, only both ends of that order."""
    order_E = np.argsort(-total_E, kind="stable")
    if len(order_E) > MOST_DRAWN_EDGES:
        order_E = np.concatenate([order_E[: MOST_DRAWN_EDGES // 2], order_E[-MOST_DRAWN_EDGES // 2 :]])
    size = np.abs(binned_BE[binned_BE != 0])
    limit = float(np.quantile(size, 0.98)) if len(size) else 1.0
    mesh = axes.pcolormesh(
        bins, np.arange(len(order_E) + 1), binned_BE[:, order_E].T, cmap=SIGNS, vmin=-limit, vmax=limit, shading="flat"
    )
    axes.set_ylim(len(order_E), 0)
    axes.set_yticks(np.arange(len(order_E)) + 0.5, [names[e] for e in order_E])
    axes.tick_params(axis="y", left=False)
    axes.grid(False)
    bar = figure.colorbar(mesh, ax=axes, extend="both", shrink=0.9)
    style.power_ticks(bar.ax.yaxis, "reduction of the validation loss per round")
    left_out = len(total_E) - len(order_E)
    half = MOST_DRAWN_EDGES // 2
    which = f"The {half} most helpful and {half} most harmful edges" if left_out else "Each edge"
    axes.set_title(f"{which}, by round")
    axes.set(xlabel="round")
    style.round_ticks(axes)
