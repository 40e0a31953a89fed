"""The overview of a run: the data of each worker on the graph, the curves of the workers, and the gain of each worker
over training alone; of owners both on their own test samples and on all.

Legend: N workers, C classes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import numpy as np
from matplotlib import colormaps
from matplotlib.axes import Axes
from matplotlib.collections import PatchCollection
from matplotlib.figure import Figure
from matplotlib.patches import Patch, Wedge

from decentralized.storage.owner_results import OwnerGain, OwnerGains, Pair
from decentralized.visualization.drawing import style
from decentralized.visualization.drawing.fonts import measure_text
from decentralized.visualization.drawing.measures import Measure, metric_scale, number_axis
from decentralized.visualization.drawing.style import styled
from decentralized.visualization.reading.own_table import MODELS, OwnRow, OwnTable, advise_owner

if TYPE_CHECKING:
    from decentralized.visualization.reading.run_records import Records

MOST_PIES = 64  # workers; more are points in the colour of their most frequent class
MOST_NAMED_WORKERS = 32
MOST_NAMED_CLASSES = 20
MOST_NAMED_PIES = 16  # owners; more have their numbers there
MOST_NAMED_OWNERS = 80
# The colour, the shape and the size of each mark.
MODEL_MARKS = {"alone": (style.RED, "o", 9), "together": (style.BLUE, "o", 6), "personal": (style.GREEN, "D", 4)}
LEGEND_LETTERS = 66  # that fit side by side below the pies; a colour takes the room of 5


def draw_overview(run: Records) -> Figure | None:
    """Draw the overview of a run; None where it has a single worker."""
    if run.workers < 2 or not run.stage_folder.has_labels:
        return None
    if run.own_table:
        return _draw_with_personal_models(run, run.own_table)
    gains = run.gains
    return _draw_with_owners(run, gains) if gains and (gains.has_own_samples or gains.has_alone) else _draw(run)


@styled
def _draw(run: Records) -> Figure:
    own, alone = run.result.workers_N, run.alone
    has_gain = own is not None and alone is not None and len(own) == len(alone)
    figure = Figure(figsize=(13.5 if has_gain else 9.4, 4.7))
    data, curves, *gain = figure.subplots(1, 3 if has_gain else 2, width_ratios=(1.15, 1, 1)[: 3 if has_gain else 2])
    draw_owned_data(data, run)
    draw_curves(curves, run)
    for axes in gain:
        draw_gain(axes, np.asarray(own), np.asarray(alone), run.metric, run.names)
    return number_panels(figure)


@styled
def _draw_with_owners(run: Records, gains: OwnerGains) -> Figure:
    owners = gains.owners
    if len(owners) > MOST_NAMED_OWNERS:
        owners = [owner for owner in owners if owner.is_worker]
    below = 1.7 + (0.19 * (len(owners) + 1) if len(owners) <= MOST_NAMED_OWNERS else 3)
    figure = Figure(figsize=(11.5, 4.2 + below))
    keys = ["own"] * gains.has_own_samples + ["all"] * gains.has_alone
    panels = figure.subplot_mosaic([["data", "curves"], [keys[0], keys[-1]]], height_ratios=(3.6, below - 1.2))
    draw_owned_data(panels["data"], run)
    draw_curves(panels["curves"], run)
    for key in keys:
        draw_owner_gain(panels[key], gains, owners, run, is_own=key == "own")
    figure.legend(*panels[keys[-1]].get_legend_handles_labels(), loc="outside lower center", ncols=2)
    if len(keys) > 1:  # one scale, so that the two gains can be compared
        ends = [end for key in keys for end in panels[key].get_xlim()]
        for key in keys:
            panels[key].set_xlim(min(ends), max(ends))
    return number_panels(figure)


@styled
def _draw_with_personal_models(run: Records, table: OwnTable) -> Figure:
    rows = table.rows
    is_named = len(table.owners) <= MOST_NAMED_OWNERS
    below = 2.1 + (0.19 * len(rows) if is_named else 3)
    figure = Figure(figsize=(13.5, 4.2 + below))
    grid = figure.add_gridspec(2, 1, height_ratios=(3.4, below - 1.3))
    data, curves = grid[0].subgridspec(1, 2).subplots(squeeze=False)[0]
    draw_owned_data(data, run)
    draw_curves(curves, run)

    has_networks = run.alone is not None and run.result.value is not None
    panels = grid[1].subgridspec(1, 4 if has_networks else 3).subplots(sharey=True, squeeze=False)[0]
    if has_networks:
        draw_on_all_samples(panels[0], run, rows, is_named)
    draw_own_results(panels[-3], panels[-2], run.metric, rows, is_named)
    draw_loss_gains(panels[-1], table, is_named)

    first = 0 if is_named else len(rows) - 1
    labels = [f"{style.plain(row.name, style.LONGEST_OWNER)} ({row.samples:,})" for row in rows]
    panels[0].set_yticks(range(first, len(rows)), labels[first:])
    noun = "owner" if table.has_named_owners else "worker"
    panels[0].set(ylim=(len(rows) - 0.3, -0.7), ylabel=f"{noun} (own test samples)")
    for axes in panels:
        axes.axhline(len(table.owners) - 0.5, color=style.GREY, linewidth=0.8)
        axes.locator_params(axis="x", nbins=4)
    handles, models = panels[-3].get_legend_handles_labels()
    figure.legend(handles, models, loc="outside lower center", ncols=len(MODELS))
    return number_panels(figure)


def draw_models(axes: Axes, values: dict[str, list[float]], is_named: bool) -> None:
    """Draw a mark for each model in the row of each owner."""
    for model, values_N in values.items():
        if np.isfinite(values_N).any():
            colour, marker, size = MODEL_MARKS[model]
            markersize = size if is_named else size / 3
            axes.plot(values_N, range(len(values_N)), marker, color=colour, markersize=markersize, label=model)


def draw_on_all_samples(axes: Axes, run: Records, rows: Sequence[OwnRow], is_named: bool) -> None:
    """Draw the test metric of the networks trained alone, and of the common model, on the test samples of all."""
    assert run.alone is not None and run.result.value is not None
    mean = float(np.nanmean(run.alone))
    untrained = [np.nan] * (len(rows) - 1 - len(run.alone))
    values = {"alone": [*run.alone, *untrained, mean], "together": [run.result.value] * len(rows)}
    draw_models(axes, values, is_named)
    totals = f"network alone {run.metric.text(mean)}\ntogether {run.metric.text(run.result.value)}"
    axes.set(xlabel=run.metric.label("test"), title=f"On all test samples\n{totals}")
    number_axis(axes.xaxis, run.metric)


def draw_own_results(of_metric: Axes, of_loss: Axes, metric: Measure, rows: Sequence[OwnRow], is_named: bool) -> None:
    """Draw the metric and the loss of each owner's models on its own test samples."""
    total = rows[-1]
    known = [model for model in MODELS if np.isfinite(total.values[model])]
    draw_models(of_metric, {model: [row.values[model] for row in rows] for model in MODELS}, is_named)
    totals = "\n".join(f"{model} {metric.text(total.values[model])}" for model in known)
    of_metric.set(xlabel=metric.label("test"), title=f"On its own samples\n{totals}")
    number_axis(of_metric.xaxis, metric)
    draw_models(of_loss, {model: [row.losses[model] for row in rows] for model in MODELS}, is_named)
    totals = "\n".join(f"{model} {total.losses[model]:.3f}" for model in known)
    of_loss.set(xlabel="test loss (lower is better)", title=f"Loss on them\n{totals}")


def draw_loss_gains(axes: Axes, table: OwnTable, is_named: bool) -> None:
    """Draw the loss that each personal model saves over both baselines, and which model the owner should use."""
    height_N = np.arange(len(table.rows))
    for model, shift in (("alone", -0.17), ("together", 0.17)):
        mean_N, low_N, high_N = np.array([row.loss_gains[model] for row in table.rows]).T
        colour = MODEL_MARKS[model][0]
        axes.hlines(height_N + shift, low_N, high_N, color=colour, linewidth=1.5 if is_named else 0.5)
        axes.plot(mean_N, height_N + shift, "o", color=colour, markersize=3.5 if is_named else 1)
    axes.axvline(0, color=style.GREY, linewidth=0.8)
    axes.set(xlabel="loss saved (95 % interval)", title="Gain of the personal\nmodel over alone\nand over together")
    if is_named:
        advice = axes.secondary_yaxis("right")
        advice.set_yticks(range(len(table.owners)), [advise_owner(row).label for row in table.owners])


def number_panels(figure: Figure) -> Figure:
    """Put a number before the title of each panel, and return the figure."""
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
        mode, edges_E2 = topology["mode"], np.concatenate(style.graph_edges(topology))
    place_N2, is_torus = style.place_workers(mode, N, edges_E2)
    nearest, size_N = style.measure_spacing(place_N2), counts_NC.sum(1)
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
            bbox={"fc": "white", "ec": style.GREY},
            zorder=5,
        )
    style.draw_edges(axes, place_N2, edges_E2, edges_E2[:0], is_torus, diameter=20 if N <= MOST_PIES else 4)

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
            if run.names and N <= MOST_NAMED_PIES:
                side = "left" if outwards_N2[k, 0] > 0.1 else "right" if outwards_N2[k, 0] < -0.1 else "center"
                axes.text(x, y, style.plain(run.names[k], 16), ha=side, va="center", fontsize=9, zorder=4)
            else:
                axes.text(x, y, str(k), ha="center", va="center", fontsize=9, zorder=4)
    axes.set_aspect("equal")
    axes.axis("off")
    style.set_graph_limits(axes, place_N2, float(radius_N.max()) + 0.1 * nearest)
    axes.set_title(f"Data of the {N:,} workers, by {run.shown.group}")
    if C <= MOST_NAMED_CLASSES:
        labels = [style.plain(name, 22) for name in names]
        handles = [Patch(color=colours[c], label=labels[c]) for c in range(C)]
        columns = int(np.clip(LEGEND_LETTERS // (max(map(measure_text, labels)) + 5), 1, 10))
        columns = -(-C // -(-C // columns))  # rows of equal length
        axes.legend(
            handles=handles, loc="upper center", bbox_to_anchor=(0.5, 0.0), ncols=min(columns, C), fontsize=8,
            handlelength=0.9, handletextpad=0.3, columnspacing=0.9,
        )  # fmt: skip


def draw_curves(axes: Axes, run: Records) -> None:
    """Draw the validation metric of each worker and of the averaged model."""
    name = run.metric.name
    style.worker_lines(axes, run.lines, "epoch", f"worker_val_{name}", label="each worker")
    style.line(axes, *style.series(run.lines, "epoch", f"val_{name}"), label="mean", color=style.BLUE, linewidth=2.6)
    model = style.series(run.lines, "epoch", f"consensus_val_{name}")
    if len(model[0]):
        style.line(axes, *model, label="averaged model", color=style.RED, linewidth=2, linestyle="--")
    style.note_if_empty(axes)
    style.round_ticks(axes)
    metric_scale(axes, run.metric)
    axes.set(xlabel="epoch", ylabel=run.metric.label("validation"), title="Training")
    axes.legend(loc="lower right" if run.metric.higher_is_better else "upper right")


def draw_gain(axes: Axes, own_N: np.ndarray, alone_N: np.ndarray, metric: Measure, names: Sequence[str] = ()) -> None:
    """Draw the test metric of each worker beside that of the same worker trained alone."""
    N = len(own_N)
    order = np.arange(N) if N <= MOST_NAMED_WORKERS else np.argsort(alone_N, kind="stable")
    height_N = np.arange(N)
    axes.hlines(height_N, alone_N[order], own_N[order], color="0.8", linewidth=4 if N <= MOST_NAMED_WORKERS else 1)
    size = 7 if N <= MOST_NAMED_WORKERS else 2.5
    for values_N, colour, words in ((alone_N, style.RED, "trained alone"), (own_N, style.BLUE, "in this run")):
        mean = metric.text(float(np.nanmean(values_N)))
        axes.plot(values_N[order], height_N, "o", color=colour, markersize=size, label=f"{words} (mean {mean})")
    axes.invert_yaxis()
    axes.set(xlabel=metric.label("test"), ylabel="worker", title="Gain over training alone,\non all test samples")
    number_axis(axes.xaxis, metric)
    axes.set_yticks(*((height_N, style.label_workers(N, names)) if N <= MOST_NAMED_WORKERS else ([],)))
    axes.legend(loc="upper center", bbox_to_anchor=(0.5, -0.14), fontsize=9)


def draw_owner_gain(axes: Axes, gains: OwnerGains, owners: Sequence[OwnerGain], run: Records, is_own: bool) -> None:
    """Draw the test metric of owners and of their total, alone and in this run, on their own test samples or on all."""
    rows, metric, is_named = [*owners, gains.total], run.metric, len(owners) <= MOST_NAMED_OWNERS
    pairs: list[Pair] = [row.own if is_own else row.all for row in rows]
    (alone_N, together_N), height_N = np.array(pairs).T, np.arange(len(rows))
    axes.hlines(height_N, alone_N, together_N, color="0.8", linewidth=4 if is_named else 1)
    totals = []
    for values_N, colour, words, size in ((alone_N, style.RED, "alone", 9), (together_N, style.BLUE, gains.model, 6)):
        if np.isfinite(values_N).any():
            totals += [f"{words} {metric.text(values_N[-1])}"] if np.isfinite(values_N[-1]) else []
            axes.plot(values_N, height_N, "o", color=colour, markersize=size / (1 if is_named else 3), label=words)
    numbers = {name: f"{k} " for k, name in enumerate(run.names) if MOST_NAMED_PIES < run.workers}
    labels = [numbers.get(row.name, "") + style.plain(row.name, style.LONGEST_OWNER) for row in rows]
    labels = [f"{label} ({row.samples:,})" for label, row in zip(labels, rows, strict=True)] if is_own else labels
    first = 0 if is_named else len(owners)
    axes.set_yticks(height_N[first:], labels[first:])
    axes.axhline(len(owners) - 0.5, color=style.GREY, linewidth=0.8)
    title = "On its own test samples" if is_own else f"On all {gains.samples:,} test samples"
    axes.set(xlabel=metric.label("test"), ylim=(len(rows) - 0.3, -0.7), title=f"{title}\n{', '.join(totals)}")
    axes.set_ylabel("owner (samples)" if is_own else "")
    axes.locator_params(axis="x", nbins=5)
    number_axis(axes.xaxis, metric)
