"""How a training went: curves, the graph with each worker's result, fine-tuning, stages of the network.

Legend: N workers, T logged rounds, E edges, S stages.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np
from matplotlib.cm import ScalarMappable
from matplotlib.colors import Normalize
from matplotlib.figure import Figure

from decentralized.storage.run_result import Finetuning, Result
from decentralized.storage.schema import Graph, NetworkStage
from decentralized.utils.errors import UsageError
from decentralized.visualization.drawing import style
from decentralized.visualization.drawing.measures import (
    ACCURACY,
    BRIGHT_IS_GOOD,
    Measure,
    Shown,
    metric_scale,
    number_axis,
)
from decentralized.visualization.drawing.style import Lines, styled

if TYPE_CHECKING:
    from decentralized.visualization.reading.run_records import Records

MOST_NAMED_WORKERS = 32  # that have room for their number below a plot of fine-tuning
MOST_NAMED_STAGES = 24  # that have room for what they begin and end with


@styled
def draw_training(lines: Lines, shown: Shown | None = None) -> Figure:
    """Draw loss and metric over rounds: workers thin, mean and consensus thick.
    ``shown``: what they are, cross-entropy and accuracy unless given."""
    shown = shown or Shown()
    figure = Figure(figsize=(9, 3.8))
    loss, metric = figure.subplots(1, 2)
    for axes, measure in (loss, shown.loss), (metric, shown.metric):
        what = measure.name
        style.worker_lines(axes, lines, "round", f"worker_val_{what}")
        if measure is shown.loss:
            train = style.series(lines, "round", "train_loss")
            style.line(axes, *train, label="training, mean of workers", color=style.BLACK, linestyle=":", linewidth=1.8)
        mean = style.series(lines, "round", f"val_{what}")
        consensus = style.series(lines, "round", f"consensus_val_{what}")
        style.line(axes, *mean, label="validation, mean of workers", color=style.BLUE, linewidth=2.4)
        if len(consensus[0]):
            label = "validation, averaged model"
            style.line(axes, *consensus, label=label, color=style.RED, linewidth=2.4, linestyle="--")
        axes.set_xlabel("round")
        style.round_ticks(axes)
        style.note_if_empty(axes)
    loss.set(ylabel=f"{shown.loss.long}{shown.loss.units}", title="Loss over rounds")
    style.loss_scale(loss)
    said = f"Validation {shown.metric.words} over rounds{shown.metric.direction}"
    metric.set(ylabel=f"validation {shown.metric.words}{shown.metric.units}", title=said)
    metric_scale(metric, shown.metric)
    style.legend_below(figure, loss)
    return figure


@styled
def draw_consensus_distance(lines: Lines) -> Figure:
    """Draw how far the workers' parameters are from their mean over rounds, on a log scale."""
    figure = Figure(figsize=(5.6, 3.6))
    axes = figure.subplots()
    x_T, distance_T = style.series(lines, "round", "consensus_distance")
    if len(x_T) > 1 and distance_T[0] < 1e-4 * distance_T[1]:
        x_T, distance_T = x_T[1:], distance_T[1:]  # a common start: rounding alone, decades below the rest
    axes.set(
        xlabel="round",
        ylabel="RMS distance of the workers'\nparameters from their mean",
        title="Consensus distance",
    )
    positive_T = distance_T > 0
    if positive_T.any():
        axes.set_yscale("log")
        style.line(axes, x_T[positive_T], distance_T[positive_T], color=style.BLUE, linewidth=2)
        style.log_ticks(axes.yaxis)
    elif len(x_T):
        style.line(axes, x_T, distance_T, color=style.BLUE, linewidth=2)
        axes.set_ylim(-0.05, 1)
        style.note(axes, "the workers never differ")
    else:
        style.note(axes, "not measured in this run")
    style.round_ticks(axes)
    return figure


def worker_figures(lines: Lines, result: Result) -> tuple[np.ndarray | None, str]:
    """Return the latest result of each worker (float [N]) and what it is: test, else the last validation."""
    measure = Measure.wrap(result.metric)
    if result.workers_N is not None:
        return result.workers_N, f"test {measure.words}"
    for row in reversed(lines):
        if row.get(f"worker_val_{measure.name}"):
            return np.array(row[f"worker_val_{measure.name}"], dtype=float), f"validation {measure.words}"
    return None, ""


def draw_run_topology(run: Records) -> Figure | None:
    """Draw the graph of a run with the result of each worker; None where workers have no neighbours.

    Raises UsageError where graph and results are of different runs.
    """
    if not run.has_graph:
        return None
    topology, (figure_N, what) = run.stage_folder.read_graph(), worker_figures(run.lines, run.result)
    if figure_N is not None and len(figure_N) != topology["num_workers"]:
        raise UsageError(
            f"topology.json of {run.stage} is of {topology['num_workers']} workers, the {what} of {len(figure_N)}: "
            "they are of different runs; restore one of them"
        )
    return style.add_owner_key(draw_topology(topology, figure_N, what, run.metric), run.names)


@styled
def draw_topology(
    topology: Graph, figure_N: np.ndarray | None = None, what: str = "", measure: Measure = ACCURACY
) -> Figure:
    """Draw the graph (all edges of one period), each worker coloured by its figure: the better, the brighter.

    A pair that weighs each other alike is joined by a line; otherwise arrows point at the receiver.
    """
    workers = topology["num_workers"]
    lines_E2, arrows_E2 = style.graph_edges(topology)
    place_N2, torus = style.place_workers(topology["mode"], workers, np.concatenate([lines_E2, arrows_E2]))
    figure = Figure(figsize=(6.4, 5.6))
    axes = figure.subplots()
    axes.set_aspect("equal")
    axes.axis("off")
    style.set_graph_limits(axes, place_N2)
    diameter = style.node_diameter(place_N2)
    hidden = style.draw_edges(axes, place_N2, lines_E2, arrows_E2, torus, diameter)

    figure_N = np.full(workers, np.nan) if figure_N is None else figure_N
    known_N = np.isfinite(figure_N)
    low, high = (figure_N[known_N].min(), figure_N[known_N].max()) if known_N.any() else (0.0, 1.0)
    least = 0.05 * (1 if measure.bounded else max(abs(low), abs(high), 1e-6))
    pad = max(0.0, least - (high - low) / 2)  # small differences have similar colours
    colours = ScalarMappable(Normalize(low - pad, high + pad), BRIGHT_IS_GOOD[measure.higher_is_better])
    fill_N4 = np.where(known_N[:, None], colours.to_rgba(figure_N), (0.85, 0.85, 0.85, 1))
    outline = {"edgecolors": "#333333", "linewidths": 0.8} if diameter > 8 else {"linewidths": 0}
    axes.scatter(place_N2[:, 0], place_N2[:, 1], s=diameter**2, c=fill_N4, zorder=3, **outline)
    if diameter >= 2 + 5.2 * len(str(workers - 1)):  # points that a number of this many digits needs
        for k, (x, y) in enumerate(place_N2):
            ink = "white" if fill_N4[k, :3] @ (0.3, 0.59, 0.11) < 0.55 else "black"
            axes.text(x, y, str(k), ha="center", va="center_baseline", color=ink, size=9, zorder=4)
    said = _topology_title(topology, hidden)
    if known_N.all() and low == high:
        said += f"\n{what} of each worker: {measure.text(low)}{measure.units}"
    elif known_N.any():
        label = f"{what} of the worker{measure.units}{measure.direction}"
        bar = figure.colorbar(colours, ax=axes, shrink=0.8, label=label)
        number_axis(bar.ax.yaxis, measure)
    axes.set_title(said)
    return figure


def _topology_title(topology: Graph, left_out: str) -> str:
    mode, workers, gap = topology["mode"], topology["num_workers"], topology.get("spectral_gap")
    title = f"{style.GRAPH_TITLES.get(mode) or style.plain(mode)} of {workers:,} worker{'s' * (workers != 1)}"
    if gap is not None:
        title += f", spectral gap {gap:.3g}"
    if len(topology["matrices"]) > 1:
        title += f"\nall edges of its {len(topology['matrices'])} rounds"
    return f"{title}\n{left_out}" if left_out else title


@styled
def draw_finetune(record: Finetuning) -> Figure:
    """Draw a line for each worker, from its accuracy before fine-tuning to that after it, in the order of the accuracy
    before. ``record``: 'finetune' of summary.json."""
    before_N, after_N = np.asarray(record["before"], dtype=float), np.asarray(record["after"], dtype=float)
    order = np.argsort(before_N, kind="stable")
    before_N, after_N, place_N = before_N[order], after_N[order], np.arange(len(order))
    figure = Figure(figsize=(max(5.0, min(12.0, 2 + 0.3 * len(order))), 3.6), layout="constrained")
    axes = figure.add_subplot()
    axes.vlines(place_N, before_N, after_N, color="0.7", linewidth=1.5, zorder=1)
    size = max(8, 40 - len(order) / 4)
    axes.scatter(place_N, before_N, s=size, color=style.category(0)["color"], marker="o", zorder=2, label="before")
    axes.scatter(place_N, after_N, s=size, color=style.category(1)["color"], marker="^", zorder=3, label="after")
    metric_scale(axes, ACCURACY)
    if len(order) <= MOST_NAMED_WORKERS:
        axes.set_xticks(place_N, map(str, order))
        axes.set_xlabel("worker, by accuracy before")
    else:
        axes.set(xticks=[], xlabel=f"{len(order):,} workers, by accuracy before")
    axes.set_ylabel("test accuracy, own class mix")
    what = "the head" if record["head_only"] else "the model"
    known_N = np.isfinite(before_N) & np.isfinite(after_N)
    means = f"mean {before_N[known_N].mean():.1%} before, {after_N[known_N].mean():.1%} after" if known_N.any() else ""
    axes.set_title(f"Fine-tuning {what}, {record['epochs']} local epoch{'s' * (record['epochs'] != 1)}\n{means}")
    axes.legend(loc="best")
    return figure


def draw_run_stages(run: Records) -> Figure | None:
    """Draw the stages of a run's network; None where it was not cut."""
    stages = run.stage_folder.read_setup()["stages"]
    return None if stages is None else draw_stages(stages)


@styled
def draw_stages(stages: list[NetworkStage]) -> Figure:
    """Draw the share of the work and of the parameters in each stage of a network. ``stages``: those of config.json."""
    shares_S = [stage["share"] for stage in stages]
    parameters_S = [stage["parameters"] for stage in stages]
    blocks = [stage["blocks"] or ["-"] for stage in stages]
    S, total = len(stages), max(1, sum(parameters_S))
    figure = Figure(figsize=(7.5, max(2.2, min(9.0, 0.6 * S + 1.4))))
    axes = figure.subplots()
    for shift, values_S, colour, name in ((-0.2, shares_S, style.BLUE, "multiplications of a sample"),
                                          (0.2, [p / total for p in parameters_S], style.GREY, "parameters")):
        bars = axes.barh([s + shift for s in range(S)], [100 * v for v in values_S], 0.38, color=colour, label=name)
        if S <= MOST_NAMED_STAGES:
            axes.bar_label(bars, [f" {v:.0%}" for v in values_S], fontsize=8, color="#444444")
    if S <= MOST_NAMED_STAGES:
        ends = [f"{style.plain(b[0])} ... {style.plain(b[-1])}" if len(b) > 1 else style.plain(b[0]) for b in blocks]
        axes.set_yticks(range(S), [f"stage {s + 1}\n{end}" for s, end in enumerate(ends)], fontsize=8)
    axes.invert_yaxis()
    axes.set(xlabel="% of the network", title="Stages of the network")
    axes.margins(x=0.1)
    axes.grid(axis="y", visible=False)
    axes.legend(loc="best")
    return figure
