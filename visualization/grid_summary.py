"""Draw the metric of a grid over its values, and write the page that links to the reports of its runs.

Legend: V values of a flag, S seeds.
"""

from __future__ import annotations

import itertools
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.ticker import MaxNLocator

from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.wording import spell_list
from decentralized.visualization.drawing.captions import add_caption
from decentralized.visualization.drawing.failed_figure import warn_of_failure
from decentralized.visualization.drawing.fonts import plain
from decentralized.visualization.drawing.measures import Measure, number_axis
from decentralized.visualization.drawing.method_looks import style_series
from decentralized.visualization.drawing.style import LONGEST_LABEL, save, styled
from decentralized.visualization.experiment_results import ALL, Entry, Setting, read_settings
from decentralized.visualization.reading.run_names import GRAPHS, spell_flag
from decentralized.visualization.reading.run_rows import rows_of
from decentralized.visualization.run_table import write_index

MOST_PANELS = 6
MOST_LINES = 28
MOST_TICKS = 9  # values with a label at the axis
LONGEST_VALUE = 34  # letters of a name at the axis
RATES = ("lr", "server_lr", "outer_lr", "wd")  # always on a logarithmic axis


def publish_grid(record_path: Path, folder: Path) -> str:
    """Write grid.png and index.html into the folder that holds the runs of a record. Return their paths, as lines."""
    settings = read_settings(record_path.parent, RunFolder.read_experiment(record_path))
    with warn_of_failure(picture := folder / "grid.png"):
        save(draw_grid(settings), picture)
    rows = []
    for setting in settings:
        name = Path(os.path.relpath(setting.entries[ALL].stages[0], folder)).parts[0]
        rows += [row for row in rows_of(folder / name, folder) if row.name == name]
    if not picture.is_file():
        return f"report: {write_index(folder / 'index.html', rows, folder.name)}"
    page = write_index(folder / "index.html", rows, folder.name, picture)
    return f"figure: {picture}\nreport: {page}"


@dataclass
class _Series:
    """Hold the results of a combination of values, over those of another flag."""

    look: dict[str, Any]
    rows: dict[str, Entry]  # by the value of that flag

    def select(self, values: Sequence[str]) -> tuple[list[int], np.ndarray, np.ndarray]:
        """Return the places of the values that have a result, its means, and its deviations over seeds (or 0)."""
        places = [place for place, value in enumerate(values) if value in self.rows]
        found = [self.rows[values[place]] for place in places]
        return places, np.array([row.mean for row in found]), np.array([row.deviation or 0 for row in found])


@styled
def draw_grid(settings: Sequence[Setting]) -> Figure:
    """Draw the metric over the flag with the most values (numbers first), and a series for each combination of the
    others. With three and more flags, the one with the fewest values has a panel for each.

    Numbers are joined by lines, and stand on a logarithmic axis where they are rates or span a factor of 5. Names are
    rows, with a point for each result.
    """
    metric = settings[0].metric
    measure = Measure.wrap(metric)
    measured = [setting for setting in settings if setting.metric.name == metric.name]
    results = [(_spell_graph(setting.flags), setting.entries[ALL]) for setting in measured]
    axes: dict[str, list[str]] = {}
    for flag, value in dict.fromkeys(pair for flags, _ in results for pair in flags.items()):
        axes.setdefault(flag, []).append(value)
    axes = {flag: values for flag, values in axes.items() if len(values) > 1} or axes

    def find_entries(wanted: Mapping[str, str | None]) -> list[Entry]:
        """Return the runs with these values. One that does not take an option stands for all of its values."""
        return [entry for flags, entry in results if all(flags.get(flag, one) == one for flag, one in wanted.items())]

    order = sorted(axes, key=lambda flag: (_read_numbers(axes[flag]) is not None, len(axes[flag])), reverse=True)
    over, rest = order[0], order[1:]
    split = rest.pop() if len(rest) > 1 and len(axes[rest[-1]]) <= MOST_PANELS else None
    panels = axes[split] if split else [None]
    values, number_V = axes[over], _read_numbers(axes[over])
    lines = list(itertools.product(*(axes[flag] for flag in rest)))
    lines = [line for line in lines if find_entries(dict(zip(rest, line, strict=True)))][:MOST_LINES]

    height = 4.2 if number_V is not None else float(np.clip(1.3 + len(values) * (0.22 + 0.13 * len(lines)), 2.4, 12))
    figure = Figure(figsize=(max(6.4, 1.6 + 3.6 * len(panels)), height))
    drawn = figure.subplots(1, len(panels), sharex=number_V is None, sharey=True, squeeze=False)[0]
    for panel, part in zip(panels, drawn, strict=True):
        every = []
        for k, line in enumerate(lines):
            wanted = dict(zip(rest, line, strict=True)) | ({split: panel} if split else {})
            rows = {value: entry for value in values for entry in find_entries(wanted | {over: value})}
            every.append(_Series(style_series(k), rows))
        if number_V is None:
            _draw_names(part, every, values)
        else:
            _draw_numbers(part, every, values, number_V, is_log=over in RATES)
        if split:
            part.set_title(plain(f"{spell_flag(split)} {panel}", 34))
        axis = part.xaxis if number_V is None else part.yaxis
        number_axis(axis, measure)
        if number_V is None or part is drawn[0]:
            axis.set_label_text(measure.label("test"))
        if number_V is not None:
            part.set_xlabel(spell_flag(over))
        elif part is drawn[0]:
            part.set_ylabel(spell_flag(over))
    if len(lines) > 1:
        labels = [plain(", ".join(line), LONGEST_LABEL) for line in lines]
        width = 0 if number_V is None else 2
        handles = [Line2D([], [], linewidth=width, label=label, **style_series(k)) for k, label in enumerate(labels)]
        title = plain(", ".join(map(spell_flag, rest)), LONGEST_LABEL)
        is_long = max(map(len, labels)) > 24
        where = "outside lower left" if is_long else "outside right center"
        figure.legend(handles=handles, loc=where, title=title, alignment="left")
    flags = [spell_flag(flag) for flag in (over, *rest, *([split] if split else []))]
    listed = spell_list(flags)
    seeds = settings[0].seeds
    spread = f"mean ± standard deviation of {seeds} seeds" if seeds > 1 else "one seed"
    return add_caption(figure, [f"test {measure.words} by {listed}", spread])


def _draw_numbers(axes: Axes, every: list[_Series], values: list[str], number_V: np.ndarray, is_log: bool) -> None:
    """Draw a line for each series, with bars where there are several seeds."""
    for series in every:
        places, mean_V, deviation_V = series.select(values)
        order = np.argsort(number_V[places], kind="stable")
        x_V, mean_V, deviation_V = number_V[places][order], mean_V[order], deviation_V[order]
        axes.plot(x_V, mean_V, linewidth=2, **series.look)
        if deviation_V.any():
            axes.errorbar(x_V, mean_V, deviation_V, linestyle="", capsize=3, color=series.look["color"])
    low, high = number_V.min(), number_V.max()
    if low > 0 and high > low and (is_log or high >= 5 * low):
        axes.set_xscale("log")
        axes.minorticks_off()
    elif len(values) > MOST_TICKS:
        return
    place_V = np.log(number_V) if axes.get_xscale() == "log" else number_V
    shown: list[int] = []
    for place in np.argsort(place_V):  # labels that would touch the one before are left out
        if not shown or place_V[place] - place_V[shown[-1]] >= np.ptp(place_V) / MOST_TICKS:
            shown.append(int(place))
    axes.set_xticks(number_V[shown], [values[place] for place in shown])


def _draw_names(axes: Axes, every: list[_Series], values: list[str]) -> None:
    """Draw a row for each name, the first on top, and in it a point for each series."""
    for k, series in enumerate(every):
        places, mean_V, deviation_V = series.select(values)
        row_V = np.array(places) + (0.6 * (k + 0.5) / len(every) - 0.3)
        if deviation_V.any():
            axes.errorbar(mean_V, row_V, xerr=deviation_V, linestyle="", capsize=3, color=series.look["color"])
        axes.plot(mean_V, row_V, series.look["marker"], color=series.look["color"], markersize=7)
    axes.set(ylim=(len(values) - 0.5, -0.5))
    axes.set_yticks(range(len(values)), [plain(value, LONGEST_VALUE) for value in values])
    axes.tick_params(axis="y", left=False)
    axes.xaxis.set_major_locator(MaxNLocator(5, steps=[1, 2, 5, 10]))


def _spell_graph(flags: Mapping[str, str]) -> dict[str, str]:
    """Return the flags, with the graph under its usual name."""
    return {flag: GRAPHS.get(value, value) if flag == "mode" else value for flag, value in flags.items()}


def _read_numbers(values: Sequence[str]) -> np.ndarray | None:
    """Return the values as numbers; None where one is not a finite number."""
    try:
        found = np.array([float(value) for value in values])
    except ValueError:
        return None
    return found if np.isfinite(found).all() else None
