"""A grid of runs, from grid.json and the runs' records: a table, a picture of the metric over the values, a page.

Legend: V values of a flag, S seeds.
"""

from __future__ import annotations

import itertools
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.ticker import MaxNLocator

from decentralized.storage.checked_json import damaged
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import PathLike, read_record
from decentralized.utils.config.second_network import OF_A_NETWORK
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import spell_list
from decentralized.visualization.drawing.fonts import plain
from decentralized.visualization.drawing.measures import Measure, number_axis
from decentralized.visualization.drawing.style import LONGEST_LABEL, category, note, save, styled
from decentralized.visualization.reading.run_names import spell_flag
from decentralized.visualization.reading.run_rows import Row, rows_of
from decentralized.visualization.run_table import table, write_index

MOST_PANELS = 6
MOST_LINES = 28
MOST_TICKS = 9  # values with a label at the axis
LONGEST_VALUE = 34  # letters of a name at the axis
RATES = ("lr", "server_lr", "outer_lr", "wd")  # always on a logarithmic axis


def sum_up(folder: PathLike, plots: bool = True) -> list[str]:
    """Return the table of a grid's runs and, with ``plots``, write grid.png and index.html; as lines to be printed.
    Raises UsageError where a record is damaged."""
    folder = Path(folder)
    record = read_record(RunFolder(folder).grid_path, "axes", "runs")
    points = _points(folder, record)
    if not points:
        raise UsageError(f"no run of {RunFolder(folder).grid_path} has been trained")
    rows = [row for _, row in points]
    lines = [table(rows, further=OF_A_NETWORK)]
    if plots:
        axes = {str(name): [str(value) for value in values] for name, values in record["axes"].items()}
        picture = save(draw_grid(axes, points), folder / "grid.png")
        lines.append(str(picture))
        lines.append(str(write_index(folder / "index.html", rows, folder.name, picture)))
    return lines


def _points(folder: Path, record: dict[str, Any]) -> list[tuple[dict[str, str], Row]]:
    """Return the settings of each run that has begun, and its row."""
    points = []
    try:
        dict(record["axes"])
        for run in record["runs"]:
            rows = rows_of(folder / run["folder"], folder)
            points += [(dict(run["settings"]), row) for row in rows if row.name == run["folder"]]
    except (TypeError, KeyError, AttributeError, ValueError) as error:
        raise damaged(RunFolder(folder).grid_path, "'axes' and 'runs' must say which values each run has") from error
    return points


@dataclass
class _Series:
    """Hold the results of a combination of values, over those of another flag."""

    name: str
    look: dict[str, Any]
    rows: dict[str, Row]  # by the value of that flag

    def select(self, values: Sequence[str]) -> tuple[list[int], np.ndarray, np.ndarray]:
        """Return the places of the values that have a result, its means, and its deviations over seeds (or 0)."""
        places = [place for place, value in enumerate(values) if value in self.rows]
        found = [self.rows[values[place]] for place in places]
        return places, np.array([row.mean for row in found]), np.nan_to_num([row.deviation for row in found])


@styled
def draw_grid(axes: dict[str, list[str]], points: list[tuple[dict[str, str], Row]]) -> Figure:
    """Draw the metric over the flag with the most values (numbers first), and a series for each combination of the
    others. With three and more flags, the one with the fewest values has a panel for each.

    Numbers are joined by lines, and stand on a logarithmic axis where they are rates or span a factor of 5. Names are
    rows, with a point for each result.
    """
    ended = [(settings, row) for settings, row in points if row.values]
    metrics = {row.metric["name"]: row.metric for _, row in ended}
    name = next(iter(metrics), "")
    measure = Measure(name, metrics[name]["higher_is_better"], metrics[name]["unit"]) if name else None
    ended = [(settings, row) for settings, row in ended if row.metric["name"] == name]
    if ended:  # values with which no run could be trained have no place
        seen = {flag: {one.get(flag) for one, _ in ended} for flag in axes}
        axes = {flag: [value for value in values if value in seen[flag]] for flag, values in axes.items()}
        axes = {flag: values for flag, values in axes.items() if len(values) > 1} or axes
    order = sorted(axes, key=lambda flag: (_read_numbers(axes[flag]) is not None, len(axes[flag])), reverse=True)
    over, rest = order[0], order[1:]
    split = rest.pop() if len(rest) > 1 and len(axes[rest[-1]]) <= MOST_PANELS else None
    panels = axes[split] if split else [None]
    values, number_V = axes[over], _read_numbers(axes[over])
    lines = [line for line in itertools.product(*(axes[flag] for flag in rest))
             if any(all(one.get(flag) == value for flag, value in zip(rest, line, strict=True)) for one, _ in ended)]
    lines = lines[:MOST_LINES]

    height = 4.2 if number_V is not None else float(np.clip(1.3 + len(values) * (0.22 + 0.13 * len(lines)), 2.4, 12))
    figure = Figure(figsize=(max(6.4, 1.6 + 3.6 * len(panels)), height))
    drawn = figure.subplots(1, len(panels), sharex=number_V is None, sharey=True, squeeze=False)[0]
    for panel, part in zip(panels, drawn, strict=True):
        every = []
        for k, line in enumerate(lines):
            wanted = dict(zip(rest, line, strict=True)) | ({split: panel} if split else {})
            rows = {one[over]: row for one, row in ended if all(one.get(flag) == wanted[flag] for flag in wanted)}
            every.append(_Series(", ".join(line), category(k), rows))
        if number_V is None:
            _draw_names(part, every, values)
        else:
            _draw_numbers(part, every, values, number_V, is_log=over in RATES)
        if split:
            part.set_title(plain(f"{spell_flag(split)} {panel}", 34))
        if measure is None:
            part.set(xticks=[], yticks=[])
            note(part, "no run has ended")
            continue
        axis = part.xaxis if number_V is None else part.yaxis
        number_axis(axis, measure)
        if number_V is None or part is drawn[0]:
            axis.set_label_text(measure.label("test"))
        if number_V is not None:
            part.set_xlabel(f"{spell_flag(over)} (--{over})")
        elif part is drawn[0]:
            part.set_ylabel(spell_flag(over))
    if len(lines) > 1:
        handles = [Line2D([], [], marker="o", linewidth=2 * (number_V is not None), **category(k), label=plain(
            ", ".join(line), LONGEST_LABEL)) for k, line in enumerate(lines)]  # fmt: skip
        title = plain(", ".join(map(spell_flag, rest)), LONGEST_LABEL)
        is_long = max(len(handle.get_label()) for handle in handles) > 24
        where = "outside lower left" if is_long else "outside right center"
        figure.legend(handles=handles, loc=where, title=title, alignment="left")
    flags = [spell_flag(flag) for flag in (over, *rest, *([split] if split else []))]
    listed = spell_list(flags)
    title = f"Test {measure.words if measure else 'results'} by {listed}"
    if counts := sorted({len(row.values) for _, row in ended}):
        seeds = " to ".join(map(str, dict.fromkeys([counts[0], counts[-1]])))
        title += f" ({seeds} seeds, ± standard deviation)" if counts[-1] > 1 else " (1 seed)"
    if unfinished := sum(row.unfinished for _, row in points):
        title += f"; left out: {unfinished} unfinished run{'s' * (unfinished > 1)}"
    figure.suptitle(textwrap.fill(title, round(12 * figure.get_figwidth())), x=0.01, ha="left", fontsize=11)
    return figure


def _draw_numbers(axes: Axes, every: list[_Series], values: list[str], number_V: np.ndarray, is_log: bool) -> None:
    """Draw a line for each series, with bars where there are several seeds."""
    for series in every:
        places, mean_V, deviation_V = series.select(values)
        order = np.argsort(number_V[places], kind="stable")
        x_V, mean_V, deviation_V = number_V[places][order], mean_V[order], deviation_V[order]
        axes.plot(x_V, mean_V, marker="o", linewidth=2, **series.look)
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
        axes.plot(mean_V, row_V, "o", color=series.look["color"], markersize=7)
    axes.set(ylim=(len(values) - 0.5, -0.5))
    axes.set_yticks(range(len(values)), [plain(value, LONGEST_VALUE) for value in values])
    axes.tick_params(axis="y", left=False)
    axes.xaxis.set_major_locator(MaxNLocator(5, steps=[1, 2, 5, 10]))


def _read_numbers(values: Sequence[str]) -> np.ndarray | None:
    """Return the values as numbers; None where one is not a finite number."""
    try:
        found = np.array([float(value) for value in values])
    except ValueError:
        return None
    return found if np.isfinite(found).all() else None
