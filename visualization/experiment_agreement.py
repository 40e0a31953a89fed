"""Say and draw how far the scores of an experiment agree. experiments/agreement.py measures that."""

from __future__ import annotations

import math
from enum import StrEnum
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from decentralized.storage.pruning_sentences import describe_kept, spell_method
from decentralized.utils.registry import AUTO
from decentralized.utils.significance import LEVEL
from decentralized.visualization.drawing import style
from decentralized.visualization.drawing.captions import add_caption
from decentralized.visualization.drawing.method_looks import style_methods
from decentralized.visualization.drawing.panel_grid import finish_panels, wrap_title
from decentralized.visualization.drawing.style import styled


class Between(StrEnum):
    """Say what two sets of scores differ in."""

    SEEDS = "seeds"
    BOTH = "settings and seeds"
    SETTINGS = "settings"
    METHODS = "methods"


NAMES = ["between", "method", "setting", "other_method", "other_setting"]
COLUMNS = [
    *NAMES, "pairs", "is_same_split", "correlation", "magnitude_correlation", "kept", "selection", "overlap",
    "random_overlap", "ceiling", "gap_low", "gap_high", "gap_p",
]  # fmt: skip
PANELS = {"correlation": "scores", "magnitude_correlation": "their magnitudes", "overlap": "kept samples"}
LOWEST_CEILING = 0.2  # below it, the scores are noise
MOST_ROWS = 30  # of the figure
ROW_HEIGHT, ROWS_HEIGHT = 0.3, 7.2  # inches of a row, and of all rows on a page
SAME_SPLIT = "each seed has its own split and shards: --split_seed 0 fixes them"


def read_agreement(path: Path) -> pd.DataFrame:
    """Return the table of agreement.csv."""
    table = pd.read_csv(path, dtype=dict.fromkeys([*NAMES, "selection"], str), float_precision="round_trip")
    return table.reindex(columns=COLUMNS).fillna(dict.fromkeys([*NAMES, "selection"], ""))


def describe_agreement(table: pd.DataFrame) -> list[str]:
    """Return one line on whether the settings differ by more than the seeds do, or what else the table can say."""
    rows = table.drop_duplicates(NAMES).dropna(subset="correlation")
    seeds, both = rows[rows.between == Between.SEEDS], rows[rows.between == Between.BOTH]
    if seeds.empty:
        advice = "one seed cannot show whether the settings change the scores: add --seeds 3 --split_seed 0"
        return [advice] if (rows.between == Between.SETTINGS).any() else []
    both = both.dropna(subset="ceiling")
    if both.empty:
        means = seeds.groupby("method", sort=False).correlation.mean()
        figures = ", ".join(f"{spell_method(str(method))} {mean:.2f}" for method, mean in means.items())
        line = f"rank correlation of the scores between seeds: {figures}"
    elif both.ceiling.max() < LOWEST_CEILING:
        line = f"the scores correlate at most {both.ceiling.max():.2f} between seeds: too little to compare settings"
    else:
        line = describe_gap(both[both.ceiling >= LOWEST_CEILING])
    return [line if seeds.is_same_split.all() else f"{line}; {SAME_SPLIT}"]


def describe_gap(rows: pd.DataFrame) -> str:
    """Return the verdict on pairs of settings, with the largest gap. Measurable gaps go first."""
    is_measurable = (rows.gap_low > 0) & (rows.gap_p < LEVEL)
    shown = rows[is_measurable] if is_measurable.any() else rows
    row = shown.loc[(shown.ceiling - shown.correlation).idxmax()]
    gap = f"{row.ceiling - row.correlation:z.2f}"
    if pd.isna(row.gap_low):
        verdict = "it takes three seeds to tell whether the settings differ by more than the seeds do"
    else:
        how = "differ by more" if is_measurable.any() else "do not measurably differ by more"
        verdict = f"the settings {how} than the seeds do"
        gap += f" [{row.gap_low:.2f}, {row.gap_high:.2f}], corrected p = {row.gap_p:.2g}"
    largest = "the largest measurable" if 0 < is_measurable.sum() < len(rows) else "the largest"
    return (
        f"{verdict}: the ranks of {spell_method(row.method)} correlate {row.correlation:.2f} between seeds of "
        f"{name_pair(row)}, and at least {row.ceiling:.2f} within each of them ({largest} gap: {gap})"
    )


def name_pair(row: Any) -> str:
    """Return the two settings of a row, and then what they share."""
    first, second = row.setting.split(", "), row.other_setting.split(", ")
    shared = [phrase for phrase in first if phrase in second]
    old, new = (", ".join(phrase for phrase in side if phrase not in shared) or "default" for side in (first, second))
    return f"{old} and {new}" + (f", at {', '.join(shared)}" if shared else "")


def name_row(row: Any) -> str:
    """Return what a row of the figure compares."""
    if row.between == Between.METHODS:
        methods = f"{spell_method(row.method)} and {spell_method(row.other_method)}"
        return ": ".join(filter(None, [methods, row.setting]))
    if row.between == Between.SEEDS:
        return ": ".join(filter(None, ["two seeds", row.setting]))
    return f"{'two seeds' if row.between == Between.BOTH else 'one seed'}: {name_pair(row)}"


@styled
def draw_agreement(table: pd.DataFrame, width: float) -> Figure:
    """Draw a row for each comparison, and a panel for each measure. The kept samples are those of the first share."""
    table = table.drop_duplicates(NAMES)
    table = table.assign(row=[name_row(row) for row in table.itertuples()])
    names = list(dict.fromkeys(table.row))
    notes = [f"the first {MOST_ROWS} of {len(names)} comparisons"] if len(names) > MOST_ROWS else []
    names = names[:MOST_ROWS]
    table = table[table.row.isin(names)]
    table = table.assign(method=table.method.where(table.between != Between.METHODS, ""))
    methods = list(filter(None, dict.fromkeys(table.method)))
    looks = dict(zip(methods, style_methods(methods), strict=True)) | {"": {"color": style.BLACK, "marker": "D"}}
    columns = [column for column in PANELS if table[column].notna().any()] or ["correlation"]

    figure = Figure(figsize=(width, 0.7 + min(ROW_HEIGHT * len(names), ROWS_HEIGHT)))
    panels = figure.subplots(1, len(columns), sharey=True, squeeze=False)[0]
    for axes, column in zip(panels, columns, strict=True):
        for place, (method, look) in enumerate(looks.items()):
            shift = 0.5 * ((place + 0.5) / len(methods) - 0.5) if method else 0.0
            rows = table[table.method == method]
            rows = rows.assign(y=[names.index(name) + shift for name in rows.row])
            draw_marks(axes, rows, column, spell_method(method) or "two methods", look)
        low = min(0.0, table[column].min()) if table[column].notna().any() else 0.0
        measure = "Jaccard index" if column == "overlap" else "rank correlation"
        axes.set(xlabel=measure, xticks=np.arange(math.ceil(2 * low), 3) / 2, xlim=(low - 0.05, 1.05))
        axes.set_title(PANELS[column], fontsize=8)
    labels = [wrap_title(name, 40) for name in names]
    panels[0].set(yticks=range(len(names)), yticklabels=labels, ylim=(len(names) - 0.5, -0.5))
    finish_panels(figure)
    panels[0].tick_params(axis="y", labelsize=7)
    if "overlap" in columns:
        share = table.kept.dropna().iloc[0]
        notes.insert(0, describe_kept(AUTO if share == AUTO else float(share)))
    return add_caption(figure, ["agreement of the samples' scores, as a mean over pairs of runs", *notes])


def draw_marks(axes: Axes, rows: pd.DataFrame, column: str, label: str, look: dict[str, Any]) -> None:
    """Draw one method's figures. Beside an overlap stands that with random scores."""
    if rows.empty:
        return
    axes.plot(rows[column], rows.y, linestyle="", marker=look["marker"], markersize=4, color=look["color"], label=label)
    if column == "overlap" and rows.random_overlap.notna().any():
        axes.plot(rows.random_overlap, rows.y, "|", color=style.GREY, markeredgewidth=1.5, label="with random scores")
