"""How every picture looks, and the parts that pictures are made of: curves, scales, graphs.

No pyplot anywhere, so no user's session, backend or setting is touched.
Legend: N workers, S seeds, T logged rounds, E edges.
"""

from __future__ import annotations

import contextlib
import functools
import math
import textwrap
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, ParamSpec

import matplotlib
import numpy as np
from matplotlib.axes import Axes
from matplotlib.axis import Axis
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.collections import LineCollection
from matplotlib.figure import Figure
from matplotlib.patches import FancyArrowPatch
from matplotlib.ticker import LogLocator, MaxNLocator, NullFormatter, ScalarFormatter

from decentralized.storage.run_files import PathLike, write_atomically
from decentralized.storage.schema import Graph
from decentralized.visualization.drawing.captions import save_caption
from decentralized.visualization.drawing.fonts import add_fonts, has_postscript_font, measure_text, plain

Lines = list[dict[str, Any]]
P = ParamSpec("P")

# Okabe and Ito's palette, told apart with every common colour blindness (yellow left out: too pale on white).
BLUE, ORANGE, GREEN, RED = "#0072B2", "#E69F00", "#009E73", "#D55E00"
SKY, PINK, BLACK, GREY = "#56B4E9", "#CC79A7", "#000000", "#8C8C8C"
PURPLE = "#5D3A9B"
CATEGORIES = (BLUE, RED, GREEN, PINK, ORANGE, SKY, BLACK)
DASHES = ("-", "--", ":", "-.")

MARKS = ("o", "s", "D", "^", "v", "P", "*")

# One colour and mark a method of pruning, the same in every picture. The three main ones differ most.
METHODS: dict[str, dict[str, Any]] = {
    "cascade": {"color": PINK, "marker": "o"},
    "dice": {"color": RED, "marker": "s"},
    "delete": {"color": GREEN, "marker": "D"},
    "if": {"color": BLUE, "marker": "^"},
    "el2n": {"color": ORANGE, "marker": "v"},
    "forgetting": {"color": SKY, "marker": "P"},
    "margin": {"color": "#8c564b", "marker": "<"},
    "grand": {"color": "#808000", "marker": ">"},
    "random_scores": {"color": "#595959", "marker": "*", "linestyle": "-.", "zorder": 2.5},
    "kfac": {"color": PURPLE, "marker": "h"},
    "random": {"color": GREY, "marker": "X", "linestyle": "--"},
}
OTHER = {"color": ORANGE, "marker": "v"}

# Above these numbers a picture leaves out what could no longer be read (or drawn in seconds), and says so.
MOST_LABELLED_NODES = 64
MOST_ARROWS = 2_000
MOST_EDGES = 20_000

LONGEST_LABEL = 60  # letters of a legend's entry
PRUNING = "pruning"
LONGEST_RUN_NAME = 600  # letters of the name of a run, which gets several lines where it is long
LONGEST_OWNER = 24  # letters of an owner's name

DPI = 150

STYLE = {
    "font.size": 10,
    "axes.titlesize": 11,
    "axes.titlelocation": "left",
    "axes.titley": 1.0,  # no panel has numbers at its top; to search for them takes half of the layout's time
    "axes.labelsize": 10,
    "xtick.labelsize": 9,
    "ytick.labelsize": 9,
    "legend.fontsize": 9,
    "legend.frameon": False,
    "axes.grid": True,
    "axes.axisbelow": True,
    "grid.color": "#E6E6E6",
    "grid.linewidth": 0.8,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.edgecolor": "#666666",
    "xtick.color": "#444444",
    "ytick.color": "#444444",
    "lines.solid_capstyle": "round",
    "figure.constrained_layout.use": True,
    "figure.dpi": DPI,
    "savefig.dpi": DPI,
}


VECTOR = {"pdf.fonttype": 42, "svg.fonttype": "none", "svg.hashsalt": "figure"}  # journals refuse fonts of type 3
FORMATS: dict[str, dict[str, Any]] = {  # what savefig gets besides: no date
    "png": {"pil_kwargs": {"compress_level": 3}},
    "pdf": {"metadata": {"CreationDate": None}},
    "svg": {"metadata": {"Date": None}},
}


@contextmanager
def style() -> Iterator[None]:
    """Use this style inside, and the caller's matplotlib settings again after it."""
    with matplotlib.rc_context():
        matplotlib.rcdefaults()  # a user's matplotlibrc must not change the pictures
        matplotlib.rcParams.update(STYLE)
        yield


def styled(draw: Callable[P, Figure]) -> Callable[P, Figure]:
    """Run a drawing function under this style."""

    @functools.wraps(draw)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> Figure:
        with style():
            figure = draw(*args, **kwargs)
            for text in figure.texts:  # a title that is wider than the figure gets more lines
                text.set_wrap(text.get_wrap() or text.get_text() == figure.get_suptitle())
            for axes in figure.axes:  # a factor such as 1e7 stands above the numbers, clear of the title
                axes.yaxis.get_offset_text().set_horizontalalignment("right")
                name_log_scales(axes)
            add_fonts(figure)
            return figure

    return wrapper


def name_log_scales(axes: Axes) -> None:
    """Add to the label of a logarithmic axis that it is one."""
    for axis in axes.xaxis, axes.yaxis:
        label = axis.get_label_text()
        is_logarithmic = axis.get_scale() != "linear"
        if is_logarithmic and label and "log scale" not in label and "symlog" not in label:
            gap = "\n" if axis is axes.yaxis and len(label) > 12 else " "  # a panel may be low
            axis.label.set_text(f"{label},{gap}log scale")


def save(figure: Figure, path: PathLike) -> Path:
    """Write ``figure`` atomically: as PDF or SVG where the path ends so, else as PNG. Texts stay texts in them, and the
    same figure gives the same file. Its caption goes beside it. Raises UsageError where the disk refuses."""
    path = Path(path)
    kind = path.suffix.lower().removeprefix(".")
    kind = kind if kind in FORMATS else "png"
    with style():
        if kind != "png":
            matplotlib.rcParams.update(VECTOR)
        if kind == "pdf" and has_postscript_font(figure):
            matplotlib.rcParams["pdf.fonttype"] = 3
        write = write_png if kind == "png" else functools.partial(type(figure).savefig, format=kind, **FORMATS[kind])
        write_atomically(path, lambda file: write(figure, file))
    save_caption(figure, path)
    return path


def write_png(figure: Figure, file: IO[bytes]) -> None:
    """Lay a figure out, and draw it once. With a layout engine, ``savefig`` would draw it twice."""
    canvas, dpi, engine = figure.canvas, figure.dpi, figure.get_layout_engine()
    with matplotlib.rc_context({"figure.constrained_layout.use": False, "figure.autolayout": False}):
        try:
            FigureCanvasAgg(figure)
            figure.set_dpi(DPI)
            if engine and figure.axes:
                with contextlib.suppress(ValueError):  # as Figure.draw does
                    engine.execute(figure)
            figure.set_layout_engine(None)
            type(figure).savefig(figure, file, format="png", dpi=DPI, **FORMATS["png"])
        finally:
            figure.set_layout_engine(engine)
            figure.set_dpi(dpi)
            figure.set_canvas(canvas)


def category(k: int) -> dict[str, str]:
    """Return colour and dash of the k-th series; 28 are different."""
    return {"color": CATEGORIES[k % len(CATEGORIES)], "linestyle": DASHES[k // len(CATEGORIES) % len(DASHES)]}


def note(axes: Axes, text: str) -> None:
    """Say in the middle of an empty panel why it is empty."""
    axes.text(0.5, 0.5, text, transform=axes.transAxes, ha="center", va="center", color=GREY)


def note_if_empty(axes: Axes) -> None:
    """Say so where no curve has a point."""
    if not any(len(curve.get_xdata()) for curve in axes.lines):
        note(axes, "no finite value was logged")


# ---- parts of pictures --------------------------------------------------------------------------


def series(lines: Lines, x: str, key: str) -> tuple[np.ndarray, np.ndarray]:
    """Return the values of ``key`` and their ``x`` over the lines that have both (float [T], float [T])."""
    pairs = [(row[x], row[key]) for row in lines if row.get(x) is not None and row.get(key) is not None]
    x_T, y_T = np.array(pairs, dtype=float).reshape(-1, 2).T
    return x_T, y_T


def align_series(curves: Sequence[tuple[np.ndarray, np.ndarray]]) -> tuple[np.ndarray, np.ndarray]:
    """Return the places [T] at which any seed was evaluated, within the range of all, and the values [S, T] there.

    Seeds that stop at different rounds are evaluated at different ones, so each is interpolated linearly."""
    if not all(len(x_T) for x_T, _ in curves):
        return np.empty(0), np.empty((len(curves), 0))
    places_T = np.unique(np.concatenate([x_T for x_T, _ in curves]))
    first, last = max(x_T[0] for x_T, _ in curves), min(x_T[-1] for x_T, _ in curves)
    places_T = places_T[(first <= places_T) & (places_T <= last)]
    return places_T, np.array([np.interp(places_T, x_T, y_T) for x_T, y_T in curves])


def line(axes: Axes, x_T: np.ndarray, y_T: np.ndarray, **look: Any) -> None:
    """Draw a curve; few points get markers, so that a single one is seen."""
    if len(x_T) <= 3:
        look = {"marker": "o"} | look | {"markevery": None}
    axes.plot(x_T, y_T, **{"markersize": 4} | look)


def choose_curve(runs: Iterable[Lines], name: str) -> tuple[str, str]:
    """Return the key of a validation metric and whose it is: the averaged model's where all runs have one."""
    key = f"consensus_val_{name}"
    if all(len(series(lines, "round", key)[0]) for lines in runs):
        return key, "averaged model"
    return f"val_{name}", "mean of workers"


def draw_mean_curve(
    axes: Axes, runs: Sequence[Lines], x: str, key: str, *, alpha: float, band: str | None = None, **look: Any
) -> int:
    """Draw the mean of ``key`` over runs that differ in the seed, and a band of their sample standard deviation.

    Both reach as far as all runs have come. Return the number of points. ``alpha`` and ``band``: how dark the band is,
    and its name in the legend; a single run has none. ``look``: how the curve looks.
    """
    logged = [[row for row in lines if row.get(x) is not None and row.get(key) is not None] for lines in runs]
    _, x_ST = align_series([series(lines, "round", x) for lines in logged])
    rounds, y_ST = align_series([series(lines, "round", key) for lines in logged])
    x_T, mean_T = x_ST.mean(0), y_ST.mean(0)
    if len(runs) > 1:
        deviation_T = y_ST.std(0, ddof=1)
        low_T, high_T = mean_T - deviation_T, mean_T + deviation_T
        axes.fill_between(x_T, low_T, high_T, color=look["color"], alpha=alpha, linewidth=0, label=band)
    line(axes, x_T, mean_T, **look)
    return len(rounds)


def worker_lines(axes: Axes, lines: Lines, x: str, key: str, label: str = "") -> None:
    """Draw a thin line for each worker, as one collection (1,024 lines cost as much as one)."""
    rows = [row for row in lines if row.get(x) is not None and row.get(key)]
    if not rows or len(rows[0][key]) < 2:
        return
    x_T, y_TN = np.array([row[x] for row in rows], float), np.array([row[key] for row in rows], float)
    workers = y_TN.shape[1]
    label = label or f"validation, each of {workers:,} workers"
    if len(rows) == 1:
        axes.scatter(np.repeat(x_T, workers), y_TN[0], s=10, color=SKY, alpha=0.6, label=label)
        return
    segments_NT2 = np.stack([np.broadcast_to(x_T[:, None], y_TN.shape), y_TN], -1).swapaxes(0, 1)
    alpha = float(np.clip(3 / workers**0.7, 0.02, 0.8))
    axes.add_collection(LineCollection(segments_NT2, colors=SKY, linewidths=0.8, alpha=alpha, label=label))
    axes.autoscale_view()


def mark_pruning(axes: Axes, runs: Sequence[Lines], name: str = PRUNING, x: str = "epoch") -> None:
    """Mark the epochs at which stages continue from an earlier one: their round 0 lies there."""
    starts = {lines[0].get(x) for lines in runs if lines and lines[0].get("round") == 0}
    left_edge = min((lines[0].get(x) or 0 for lines in runs if lines), default=0)
    right_edge = max((lines[-1].get(x) or 0 for lines in runs if lines), default=0)
    for epoch in sorted(filter(None, starts - {left_edge})):
        along_x = axes.get_xaxis_transform()
        axes.add_collection(
            LineCollection([[(epoch, 0), (epoch, 1)]], transform=along_x, colors=GREY, linewidths=0.8, gid=PRUNING),
            autolim=False,
        )
        side = "right" if 2 * epoch >= left_edge + right_edge else "left"  # the word stands where it has more room
        axes.text(epoch, 0.98, f" {name} ", transform=along_x, ha=side, va="top", color=GREY, fontsize=9)


def loss_scale(axes: Axes) -> None:
    """Fit the y axis to the curves, also of the panels that share it. Make it logarithmic where they span more than a
    factor of 10."""
    curves = [curve for panel in axes.get_shared_y_axes().get_siblings(axes) for curve in panel.lines]
    values = np.concatenate([np.asarray(curve.get_ydata(), float) for curve in curves] or [np.empty(0)])
    values = values[np.isfinite(values)]
    if len(values) and values.min() > 0 and values.max() > 10 * values.min():
        axes.set_yscale("log")
        low, high = axes.get_ylim()
        axes.set_ylim(max(low, values.min() / 4), high)  # a band may reach down to zero
        log_ticks(axes.yaxis)
    else:
        low, high = axes.get_ylim()
        axes.set_ylim(max(low, 0) if values.min(initial=0) >= 0 else low, high)
        axes.yaxis.set_major_formatter(ScalarFormatter(useOffset=False))


def log_ticks(axis: Axis) -> None:
    """Write numbers in full at a logarithmic axis; between powers of ten only where it has few of those."""
    low, high = axis.get_view_interval()

    def in_full(value: float, _: int) -> str:
        return np.format_float_positional(value, precision=3, fractional=False, trim="-")

    axis.set_major_formatter(in_full)
    axis.set_minor_formatter(in_full if high < 10 * low else NullFormatter())
    if 10 * low <= high < 300 * low:
        axis.set_major_locator(LogLocator(subs=(1, 2, 5)))


def round_ticks(axes: Axes, most: int = 6, whole: bool = True) -> None:
    """Write few and round numbers along x, ``whole`` ones where they count something; a single point gets room."""
    axes.xaxis.set_major_locator(MaxNLocator(most, integer=whole, steps=[1, 2, 5, 10]))
    curves = [curve for panel in axes.get_shared_x_axes().get_siblings(axes) for curve in panel.lines]
    x = np.concatenate([curve.get_xdata() for curve in curves] or [np.empty(0)])
    if len(x) and np.ptp(x) == 0:
        axes.set_xlim(x[0] - 1, x[0] + 1)


def power_ticks(axis: Axis, label: str, unit: str = "") -> None:
    """Label ``axis`` and take a power of ten out of its ticks into the label; call it once limits stand."""
    largest = max(map(abs, axis.get_view_interval()))
    power = math.floor(math.log10(largest)) if largest > 0 else 0
    power = 0 if -2 <= power <= 3 else power
    axis.set_major_formatter(lambda value, _: f"{value / 10.0**power:.6g}".replace("-", "−"))
    scale = rf"$10^{{{power}}}$" if power else ""
    units = " ".join(filter(None, (scale, unit)))
    axis.set_label_text(f"{label} ({units})" if units else label)


def mark_rows(axes: Axes, rows: Sequence[float]) -> None:
    """Draw black squares at the right edge of these rows."""
    look = {"color": BLACK, "marker": "s", "markersize": 4, "linestyle": "", "clip_on": False}
    if rows:  # an empty curve that is not clipped upsets the layout
        axes.plot([1.03] * len(rows), rows, transform=axes.get_yaxis_transform(), **look)


def index_ticks(axis: Axis, count: int, names: Sequence[str], most: int) -> None:
    """Place ticks in the middle of heat map cells, not more than ``most``."""
    ticks = np.arange(0, count, -(-count // most))
    axis.set_ticks(ticks + 0.5, [names[k] for k in ticks])


def label_workers(workers: int, names: Sequence[str] = ()) -> list[str]:
    """Return the label of each worker: its number, and the name of the owner that it is."""
    if len(names) != workers:
        return [str(k) for k in range(workers)]
    return [f"{k} {plain(name, LONGEST_OWNER)}" for k, name in enumerate(names)]


@styled
def add_owner_key(figure: Figure, names: Sequence[str]) -> Figure:
    """Say below a figure that numbers its workers which owner each of them is, and return it."""
    if not 1 < len(names) <= MOST_LABELLED_NODES:
        return figure
    lines = [""]
    for label in label_workers(len(names), names):
        if measure_text(lines[-1] + label) > 13 * figure.get_figwidth():  # letters an inch
            lines.append("")
        lines[-1] += f"{label}    "
    figure.supxlabel("\n".join(line.rstrip() for line in lines), fontsize=8)
    figure.set_figheight(figure.get_figheight() + 0.14 * len(lines))
    return figure


def wrap_name(name: str, letters: int) -> str:
    """Return the name of a run as matplotlib may draw it, in lines of at most so many letters."""
    unbroken = plain(name, LONGEST_RUN_NAME).replace(" %", "\N{NO-BREAK SPACE}%")
    lines = textwrap.fill(unbroken, letters, break_on_hyphens=False)
    return lines.replace("\N{NO-BREAK SPACE}%", " %")


def legend_below(figure: Figure, axes: Axes) -> None:
    """Draw the legend of ``axes`` under the figure, which grows where many entries need room."""
    handles, labels = axes.get_legend_handles_labels()
    if labels:
        lines = [line for label in labels for line in label.split("\n")]
        width = 0.085 * max(map(len, lines)) + 0.6  # inches an entry takes
        columns = int(np.clip(figure.get_figwidth() // width, 1, len(labels)))
        figure.set_figheight(figure.get_figheight() + 0.19 * max(0, -(-len(lines) // columns) - 2))
        legend = figure.legend(handles, labels, loc="outside lower center", ncols=columns)
        for handle in legend.get_lines():
            handle.set_alpha(1)


# ---- graphs ----------------------------------------------------------------------------------------


def graph_edges(topology: Graph) -> tuple[np.ndarray, np.ndarray]:
    """Return the pairs that weigh each other alike (int [E, 2]) and the (sender, receiver) pairs of the rest.

    Weights are sums over the period; a worker's weight on itself is not an edge.
    """
    workers = topology["num_workers"]
    receiver_E, sender_E, weight_E = (
        np.concatenate([matrix[name] for matrix in topology["matrices"]]) for name in ("receiver", "sender", "weight")
    )
    edge_E = (receiver_E != sender_E) & (weight_E != 0)
    if not edge_E.any():
        return np.empty((0, 2), int), np.empty((0, 2), int)
    code_E = (receiver_E * workers + sender_E)[edge_E].astype(int)
    code_E, position = np.unique(code_E, return_inverse=True)  # an edge of several rounds counts once
    weight_E = np.bincount(position, weight_E[edge_E])
    receiver_E, sender_E = np.divmod(code_E, workers)
    back_E = sender_E * workers + receiver_E
    found_E = np.minimum(np.searchsorted(code_E, back_E), len(code_E) - 1)
    alike_E = (code_E[found_E] == back_E) & np.isclose(weight_E[found_E], weight_E)
    pairs_E2 = np.stack([sender_E, receiver_E], 1)
    return pairs_E2[alike_E & (sender_E < receiver_E)], pairs_E2[~alike_E]


GRAPH_TITLES = {
    "base": "Base graph", "torus": "Torus", "tree": "Tree", "line": "Line",
    "ring": "Ring", "all": "Complete graph", "exponential": "Exponential graph", "star": "Star",
    "exponential_one_peer": "One-peer exponential graph",
    "grid": "Grid on a torus", "random": "Random graph", "nearest": "Graph of near neighbours",
    "file": "Graph from a file",
}  # fmt: skip


def place_workers(mode: str, workers: int, pairs_E2: np.ndarray) -> tuple[np.ndarray, bool]:
    """Return the position of each worker (float [N, 2]), and whether they lie on a torus of unit spacing.

    A grid lies on a grid, a star around its hub, a random graph, a tree, one of near neighbours or one from a file as
    springs pull it (Kamada and Kawai 1989; large ones Fruchterman and Reingold 1991), anything else on a circle,
    clockwise from the top.
    """
    angle_N = np.pi / 2 - 2 * np.pi * np.arange(workers) / max(workers, 1)
    circle_N2 = np.stack([np.cos(angle_N), np.sin(angle_N)], 1)
    rows = max(r for r in range(1, math.isqrt(workers) + 1) if workers % r == 0)
    if mode in ("grid", "torus") and rows > 1:
        shape = np.array([rows, workers // rows])
        cell_N2 = np.stack(np.divmod(np.arange(workers), shape[1]), 1)
        step_E2 = np.abs(cell_N2[pairs_E2[:, 0]] - cell_N2[pairs_E2[:, 1]])
        if (np.minimum(step_E2, shape - step_E2).sum(1) == 1).all():
            return cell_N2[:, ::-1] * (1.0, -1.0), True
    if mode == "star" and workers > 2 and len(pairs_E2):
        hub = int(np.bincount(pairs_E2.ravel()).argmax())
        angle = np.pi / 2 - 2 * np.pi * np.arange(workers - 1) / (workers - 1)
        return np.insert(np.stack([np.cos(angle), np.sin(angle)], 1), hub, 0.0, axis=0), False
    if mode in ("random", "nearest", "file", "grid", "torus", "tree", "line") and workers > 2:
        import networkx

        graph = networkx.empty_graph(workers)
        graph.add_edges_from(pairs_E2.tolist())
        if workers <= MOST_LABELLED_NODES * 4 and networkx.is_connected(graph):
            place = networkx.kamada_kawai_layout(graph)  # keeps nodes apart, but is cubic in N
        else:
            place = networkx.spring_layout(graph, seed=0, iterations=25)
        return np.stack([place[k] for k in range(workers)]), False
    return circle_N2, False


def set_graph_limits(axes: Axes, place_N2: np.ndarray, radius: float = 0.0) -> None:
    """Leave the same room around the workers on all sides, also where they form a line. ``radius``: of the largest."""
    low_2, high_2 = place_N2.min(0), place_N2.max(0)
    room = radius + 0.1 * float((high_2 - low_2).max() or 1.0)
    axes.set(xlim=(low_2[0] - room, high_2[0] + room), ylim=(low_2[1] - room, high_2[1] + room))


def measure_spacing(place_N2: np.ndarray) -> float:
    """Return the smallest distance between two workers; 1 for a single one."""
    point_N = place_N2 @ (1, 1j)
    return float(np.partition(np.abs(point_N[:, None] - point_N), 1, axis=1)[:, 1].min()) if len(point_N) > 1 else 1.0


def node_diameter(place_N2: np.ndarray) -> float:
    """Return the largest readable diameter of a node in points: most of their distance on 340 points."""
    smallest, largest = 4.0, 28.0
    if len(place_N2) == 1:
        return largest
    if len(place_N2) > 2048:  # too many for the table of distances, and small in any case
        return smallest
    point_N = place_N2 @ (1, 1j)
    nearest_N = np.partition(np.abs(point_N[:, None] - point_N), 1, axis=1)[:, 1]
    few = len(place_N2) <= MOST_LABELLED_NODES  # then no two may touch
    spacing = 340 * np.quantile(nearest_N, 0 if few else 0.25) / np.ptp(place_N2, axis=0).max()
    return float(np.clip((0.85 if few else 0.6) * spacing, smallest, largest))


def draw_edges(
    axes: Axes,
    place_N2: np.ndarray,
    lines_E2: np.ndarray,
    arrows_E2: np.ndarray,
    torus: bool,
    diameter: float,
) -> str:
    """Draw lines and arrows between the nodes, and return what had to be left out, for the title."""
    left_out = []
    if len(arrows_E2) > MOST_ARROWS:
        lines_E2, arrows_E2 = np.concatenate([lines_E2, arrows_E2]), arrows_E2[:0]
        left_out.append("directions not drawn")
    if len(lines_E2) > MOST_EDGES:
        left_out.append(f"{MOST_EDGES:,} of {len(lines_E2):,} edges drawn")
        lines_E2 = np.random.default_rng(0).choice(lines_E2, MOST_EDGES, replace=False)
    segments_E22 = place_N2[lines_E2]
    if torus:  # an edge around the torus becomes two stubs that leave the grid
        step_E2 = segments_E22[:, 1] - segments_E22[:, 0]
        around_E = np.abs(step_E2).max(1, initial=0) > 1
        out_E2 = 0.45 * np.sign(step_E2[around_E])
        ends_E22 = segments_E22[around_E]
        stubs = [
            np.stack([ends_E22[:, 0], ends_E22[:, 0] - out_E2], 1),
            np.stack([ends_E22[:, 1], ends_E22[:, 1] + out_E2], 1),
        ]
        segments_E22 = np.concatenate([segments_E22[~around_E], *stubs])
    alpha = 0.9 if torus else min(0.7, 60 / (len(segments_E22) + 1) ** 0.75)
    axes.add_collection(LineCollection(segments_E22, colors=GREY, linewidths=1.2 if diameter > 8 else 0.6, alpha=alpha))
    look = {"arrowstyle": "-|>", "color": GREY, "linewidth": 0.9, "alpha": 0.7, "mutation_scale": 10}
    gap = {"shrinkA": diameter / 2, "shrinkB": diameter / 2 + 1}
    for sender, receiver in arrows_E2:
        axes.add_patch(FancyArrowPatch(place_N2[sender], place_N2[receiver], **gap, **look))
    return "; ".join(left_out)
