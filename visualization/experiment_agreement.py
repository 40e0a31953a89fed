"""Say and draw how far the scores of an experiment agree. experiments/agreement.py measures that."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Any

import pandas as pd
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from decentralized.storage.pruning_sentences import describe_kept, spell_method
from decentralized.utils.registry import AUTO
from decentralized.visualization.drawing import style
from decentralized.visualization.drawing.captions import add_caption
from decentralized.visualization.drawing.method_looks import style_methods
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
    "random_overlap",
]  # fmt: skip
PANELS = {"correlation": "scores", "magnitude_correlation": "their magnitudes", "overlap": "kept samples"}
CLEAR_LOSS = 0.05  # of the rank correlation; two settings that lose less count as alike
LOWEST_CEILING = 0.2  # below it, the scores are noise
MOST_ROWS = 40  # of the figure
SAME_SPLIT = "each seed has its own split and shards: --split_seed 0 fixes them"


def read_agreement(path: Path) -> pd.DataFrame:
    """Return the table of agreement.csv."""
    table = pd.read_csv(path, dtype=dict.fromkeys([*NAMES, "selection"], str), float_precision="round_trip")
    return table.fillna(dict.fromkeys([*NAMES, "selection"], ""))


def describe_agreement(table: pd.DataFrame) -> list[str]:
    """Return one line on whether the settings differ by more than the seeds do, or what else the table can say."""
    rows = table.drop_duplicates(NAMES).dropna(subset="correlation")
    seeds, both = rows[rows.between == Between.SEEDS], rows[rows.between == Between.BOTH]
    if seeds.empty:
        advice = "one seed cannot show whether the settings change the scores: add --seeds 3 --split_seed 0"
        return [advice] if (rows.between == Between.SETTINGS).any() else []
    ceilings = seeds.set_index(["method", "setting"]).correlation
    sides = [both[["method", "setting"]], both[["other_method", "other_setting"]]]
    first, second = (ceilings.reindex(pd.MultiIndex.from_frame(side)).to_numpy() for side in sides)
    both = both.assign(ceiling=(first + second) / 2).dropna(subset="ceiling")
    if both.empty:
        means = seeds.groupby("method", sort=False).correlation.mean()
        figures = ", ".join(f"{spell_method(str(method))} {mean:.2f}" for method, mean in means.items())
        line = f"rank correlation of the scores between seeds: {figures}"
    elif both.ceiling.max() < LOWEST_CEILING:
        line = f"the scores correlate at most {both.ceiling.max():.2f} between seeds: too little to compare settings"
    else:
        both = both[both.ceiling >= LOWEST_CEILING]
        row = both.loc[(both.ceiling - both.correlation).idxmax()]
        how = "by more" if row.ceiling - row.correlation >= CLEAR_LOSS else "no more"
        line = (
            f"the settings differ {how} than the seeds do: the ranks of {spell_method(row.method)} correlate "
            f"{row.ceiling:.2f} between seeds, and {row.correlation:.2f} between seeds of {name_pair(row)}"
        )
        if len(both) > 1:
            line += " (the largest drop)"
    return [line if seeds.is_same_split.all() else f"{line}; {SAME_SPLIT}"]


def name_pair(row: Any) -> str:
    """Return the two settings of a row, and then what they share."""
    first, second = row.setting.split(", "), row.other_setting.split(", ")
    shared = [phrase for phrase in first if phrase in second]
    old, new = (", ".join(phrase for phrase in side if phrase not in shared) or "default" for side in (first, second))
    return f"{old} and {new}" + (f", at {', '.join(shared)}" if shared else "")


def name_row(row: Any) -> str:
    """Return what a row of the figure compares."""
    if row.between == Between.METHODS:
        return f"{spell_method(row.method)} and {spell_method(row.other_method)}"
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

    figure = Figure(figsize=(width, 1.5 + 0.3 * len(names)))
    panels = figure.subplots(1, len(columns), sharey=True, squeeze=False)[0]
    for axes, column in zip(panels, columns, strict=True):
        for place, (method, look) in enumerate(looks.items()):
            shift = 0.5 * ((place + 0.5) / len(methods) - 0.5) if method else 0.0
            rows = table[table.method == method]
            rows = rows.assign(y=[names.index(name) + shift for name in rows.row])
            draw_marks(axes, rows, column, spell_method(method), look)
        low = min(0.0, table[column].min()) if table[column].notna().any() else 0.0
        measure = "Jaccard index" if column == "overlap" else "rank correlation"
        axes.set(xlim=(low - 0.05, 1.05), xlabel=measure, title=PANELS[column].capitalize())
    labels = [style.wrap_name(name, 34) for name in names]
    panels[0].set(yticks=range(len(names)), yticklabels=labels, ylim=(len(names) - 0.5, -0.5))
    handles = {line.get_label(): line for axes in panels for line in axes.get_legend_handles_labels()[0]}
    if handles:
        figure.legend(handles.values(), map(str, handles), loc="outside lower center", ncols=min(len(handles), 4))
    if "overlap" in columns:
        share = table.kept.dropna().iloc[0]
        notes.insert(0, describe_kept(AUTO if share == AUTO else float(share)))
    return add_caption(figure, ["agreement of the samples' scores, as a mean over pairs of runs", *notes])


def draw_marks(axes: Axes, rows: pd.DataFrame, column: str, label: str, look: dict[str, Any]) -> None:
    """Draw one method's figures. Beside an overlap stands that with random scores."""
    if rows.empty:
        return
    axes.plot(rows[column], rows.y, linestyle="", marker=look.get("marker") or "o", color=look["color"], label=label)
    if column == "overlap" and rows.random_overlap.notna().any():
        axes.plot(rows.random_overlap, rows.y, "|", color=style.GREY, markeredgewidth=1.5, label="with random scores")
