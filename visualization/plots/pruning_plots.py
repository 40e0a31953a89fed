"""What pruning was worth: a picture for each pruning of a run, and all of them on one sheet; from records alone.

The validation samples chose what is kept, so they judge nothing here: figures are of the test set, and curves of
validation samples say that they are. A folder above several seeds has the same sheets over its seeds.
Legend: S seeds, T logged rounds, R rows.
"""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import Patch
from matplotlib.ticker import MaxNLocator

from decentralized.storage import pruning_sentences
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.schema import Comparison
from decentralized.visualization.drawing import style
from decentralized.visualization.drawing.measures import ACCURACY, Measure, Shown, metric_scale, read_shown
from decentralized.visualization.drawing.method_looks import style_method
from decentralized.visualization.drawing.style import Lines, styled
from decentralized.visualization.plots.several_runs import LONGEST_ROW_NAME, UNSCORED, Final, draw_finals, load_final
from decentralized.visualization.reading.stage_groups import StageGroup, add_progress

if TYPE_CHECKING:
    from decentralized.visualization.reading.run_records import Records

LONGEST_TITLE = 240  # letters
LONGEST_PANEL_TITLE = 30  # letters on a line
EQUAL_STEPS_LOOK = style_method("noprune")
BASELINES = {"over_random": "random", "over_equal_steps": pruning_sentences.EQUAL_STEPS, "over_stage1": "stage 1"}


@dataclass(frozen=True)
class Stage:
    """A stage of a pruning, or the same stage of several seeds."""

    name: str
    runs: Sequence[Lines]  # the metrics lines of each seed
    final: Final
    look: dict[str, Any]
    algorithm: str | None = None  # of the comparison that it belongs to


# ---- one pruning --------------------------------------------------------------------------------


def draw_run_comparison(run: Records, path: Path) -> Figure | None:
    """Draw a ``comparison_METHOD_SHARE.json`` and the runs that it names; None where an older version
    did not name them. Raises UsageError where a record is missing or damaged.
    """
    if path not in run.comparison_paths:
        return None
    record = RunFolder.read_comparison(path)
    metric = Measure.wrap(record["metric"])
    unpruned = pruning_sentences.name_unpruned(record)
    named = {
        "stage1": (f"stage 1, {unpruned['stage1']}", style_method(None)),
        "equal_steps": (unpruned["equal_steps"], EQUAL_STEPS_LOOK),
        "control": (pruning_sentences.name_stage2(record, "random"), style_method("random")),
        "stage2": (pruning_sentences.name_stage2(record), style_method(record["algorithm"])),
    }
    stages = [
        Stage(name, StageGroup(record["runs"][key]).read_curves(), _final(record, key), look, record["algorithm"])
        for key, (name, look) in named.items()
        if record["figures"][key] is not None
    ]
    shown = replace(read_shown(record["runs"]["stage1"][0]), metric=metric)
    title = pruning_sentences.title_comparison(record)
    return draw_comparison(stages, record["algorithm"] not in UNSCORED, title, shown)


@styled
def draw_comparison(
    stages: Sequence[Stage], chosen: bool = True, title: str = "", shown: Shown | None = None
) -> Figure:
    """The test figure at the end of each stage, and its validation curves over epochs (of stage 1's length).

    ``chosen``: the validation samples decided what is kept. Of one seed a band reaches from the worst worker to the
    best, of several it is their standard deviation. ``shown``: what figures are, accuracies unless given.
    """
    shown = shown or Shown()
    several = max(len(stage.runs) for stage in stages) > 1
    figure = Figure(figsize=(12.2, 4.4))
    final, metric, loss = figure.subplots(1, 3, width_ratios=(2.6, 3, 3))
    rows = zip(*((stage.final, stage.name, stage.look) for stage in stages), strict=True)
    draw_finals(final, *rows, measure=shown.metric)
    final.set_title(f"Test {shown.metric.words}")
    change = pruning_sentences.name_change([stage.algorithm for stage in stages])
    for axes, measure in (metric, shown.metric), (loss, shown.loss):
        for stage in stages:
            _draw_curves(axes, stage, measure.name)
        style.mark_pruning(axes, [lines for stage in stages for lines in stage.runs], change)
        axes.set(xlabel="epoch", ylabel=f"validation {measure.words}{measure.units}")
        axes.set_title(f"Validation {measure.words}" + "\n(its samples were used for pruning)" * chosen)
        style.round_ticks(axes)
        style.note_if_empty(axes)
    metric_scale(metric, shown.metric)
    style.loss_scale(loss)
    band = f"± standard deviation over {len(stages[0].runs)} seeds" if several else "from the worst worker to the best"
    key, _ = style.choose_curve(stages[0].runs, "loss")
    thick = "mean of the workers' models" if key == "val_loss" else "averaged model"
    handles = [Line2D([], [], color=style.BLACK, linewidth=2.4, label=thick)]
    handles += [Line2D([], [], color=style.BLACK, linewidth=0.9, label="mean of the workers")] * (not several)
    handles += [Patch(color=style.BLACK, alpha=0.18, linewidth=0, label=band)]
    figure.legend(handles=handles, loc="outside lower right", ncols=3)
    if title:
        figure.suptitle(style.plain(title, LONGEST_TITLE), x=0.01, ha="left", fontsize=11)
    return figure


def _draw_curves(axes: Axes, stage: Stage, name: str) -> None:
    """Draw a validation metric of a stage: the averaged model as a thick line, and of a single seed the workers' mean
    as a thin one with a band of their range (none for the random control)."""
    look = {"color": stage.look["color"], "linestyle": stage.look.get("linestyle", "-")}
    alpha = 0.1 if look["color"] == style.BLACK else 0.2
    if len(stage.runs) == 1:
        style.line(axes, *style.series(stage.runs[0], "epoch", f"val_{name}"), linewidth=0.9, **look)
        if stage.look["color"] != style.GREY:
            ends = _range_of_workers(stage.runs[0], f"worker_val_{name}")
            axes.fill_between(*ends, color=look["color"], alpha=alpha, linewidth=0)
    key, _ = style.choose_curve(stage.runs, name)
    label = add_progress(style.plain(stage.name, style.LONGEST_RUN_NAME), stage.final.progress)
    style.draw_mean_curve(axes, stage.runs, "epoch", key, alpha=alpha, label=label, linewidth=2.4, **look)


def _range_of_workers(lines: Lines, key: str) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Epoch, smallest and largest value over the workers, of the lines that have them."""
    rows = [(row.get("epoch"), np.array(row.get(key) or [], dtype=float)) for row in lines]
    rows = [(epoch, values) for epoch, values in rows if epoch is not None and np.isfinite(values).any()]
    table = [(epoch, np.nanmin(values), np.nanmax(values)) for epoch, values in rows]
    return tuple(np.array(table, dtype=float).reshape(-1, 3).T)


# ---- all prunings of a run ----------------------------------------------------------------------


@dataclass(frozen=True)
class Pruning:
    """A row of the sheet."""

    name: str
    final: Final
    over_random: np.ndarray | None  # mean and ends of the interval; NaN: not known
    over_stage1: np.ndarray | None
    look: dict[str, Any]
    starts_group: bool = False
    metric: Measure = ACCURACY
    algorithm: str | None = None  # of the comparison that it belongs to
    over_equal_steps: np.ndarray | None = None


def prunings(records: Sequence[Comparison]) -> list[Pruning]:
    """The rows of comparisons: stage 1, then by share kept, the random control of each last."""
    records = sorted(records, key=pruning_sentences.name_pruning)
    records.sort(key=lambda record: (-record["ratio"], _place(record["algorithm"])))
    rows = [_row("stage 1, all samples", records[0], "stage1", style_method(None))]
    shorter = {record["runs"]["equal_steps"][0].name: record for record in records if record["runs"]["equal_steps"]}
    for record in shorter.values():
        label = pruning_sentences.name_unpruned(record)["equal_steps"]
        if len(shorter) > 1:
            label = pruning_sentences.name_stage2({**record, "algorithm": "noprune", "is_distilled": False}, label)
        rows.append(_row(label, record, "equal_steps", EQUAL_STEPS_LOOK))
    for ratio in dict.fromkeys(record["ratio"] for record in records):
        group = [record for record in records if record["ratio"] == ratio]
        entries = [(pruning_sentences.name_pruning(record), record["algorithm"], record, "stage2") for record in group]
        has_random = any(record["algorithm"] == "random" for record in group)
        controlled = [one for one in group if one["figures"]["control"] is not None]
        controls = {pruning_sentences.describe_stage2_training(one): one for one in controlled}
        if not has_random:
            entries += [("random", "random", record, "control") for record in controls.values()]
        for place, (name, method, record, key) in enumerate(entries):
            label = pruning_sentences.name_stage2(record, name)
            rows.append(_row(label, record, key, style_method(method), starts_group=place == 0))
    return rows


def _place(method: str) -> int:
    return [*style.METHODS, method].index(method)


def _row(name: str, record: Comparison, key: str, look: dict[str, Any], starts_group: bool = False) -> Pruning:
    if record.get("over_equal_steps") is None and not pruning_sentences.describe_stage2_training(record):
        record = record | {"over_equal_steps": record["over_stage1"]}  # stage 1 itself has as many steps
    if record.get("models"):  # the samples are judged within one network
        record = record | {"over_stage1": record.get("over_equal_steps")}
    if record.get("lacks_own_tests"):
        name += ", tested on the remaining owners"
    over = [record.get(over) if key == "stage2" else None for over in BASELINES]
    if pruning_sentences.has_too_few_seeds(record):  # the interval would be many times as wide as all differences
        over = [None if estimate is None else np.array([estimate[0], np.nan, np.nan]) for estimate in over]
    return Pruning(
        name, _final(record, key), look=look, starts_group=starts_group, metric=Measure.wrap(record["metric"]),
        algorithm=record["algorithm"], **dict(zip(BASELINES, over, strict=True)),
    )  # fmt: skip


def _final(record: Comparison, key: str) -> Final:
    """The recorded figures of a stage; those of accuracy with their interval, where its predictions are there."""
    interval = None  # that of the run is over all test samples
    if not record.get("lacks_own_tests"):
        interval = load_final(record["runs"][key], Measure.wrap(record["metric"])).interval
    begun = [stage for stage in record["runs"][key] if RunFolder(stage).has_metrics]  # perhaps anew since the record
    return Final(record["figures"][key], interval, StageGroup(begun).describe_progress())


def name_baselines(rows: Sequence[Pruning]) -> dict[str, str]:
    """Return what the rows are compared with, by their fields. A correction has no random control, so only the
    control with as many steps tells its gain from that of a longer training."""
    algorithms = [row.algorithm for row in rows]
    fields = ["over_random", "over_stage1"]  # users' --panels rely on this order
    if pruning_sentences.name_change(algorithms) == pruning_sentences.CORRECTING:
        fields[0] = "over_equal_steps"
    elif "relabel" in algorithms:
        fields.append("over_equal_steps")
    return {field: BASELINES[field] for field in fields}


@styled
def draw_all_comparisons(rows: Sequence[Pruning]) -> Figure:
    """The test figure of each pruning, and by how much it differs from its control and from stage 1."""
    metric = rows[0].metric
    factor, least, unit = (100, 0.5, "points of ") if metric.is_accuracy else (1, 0.0, "")
    name_lines = max(len(style.wrap_name(row.name, LONGEST_ROW_NAME).splitlines()) for row in rows)
    change = pruning_sentences.name_change([row.algorithm for row in rows])
    baselines = name_baselines(rows)
    figure = Figure(figsize=(6.4 + 2.9 * len(baselines), 2.0 + (0.16 + 0.14 * name_lines) * len(rows)))
    final, *differences = figure.subplots(1, 1 + len(baselines), width_ratios=[5] + [4] * len(baselines))
    looks = [row.look for row in rows]
    draw_finals(final, [row.final for row in rows], [row.name for row in rows], looks, metric)
    final.axvline(rows[0].final.mean, color=style.BLACK, linewidth=1, linestyle=":")
    final.set_title(f"Test {metric.words} (dotted: stage 1)")
    seeds = max(len(row.final.values_S) for row in rows)
    of_few_seeds = {1: "95 % interval over the test samples", 2: pruning_sentences.TOO_FEW_SEEDS}
    intervals = of_few_seeds.get(seeds, "95 % interval over seeds")
    for axes, (over, baseline) in zip(differences, baselines.items(), strict=True):
        axes.axvline(0, color=style.BLACK, linewidth=1)
        for place, row in enumerate(rows):
            if (value := getattr(row, over)) is not None:
                _difference(axes, place, factor * value, row.look)
        if all(getattr(row, over) is None for row in rows):
            axes.text(0.5, 0.5, "not recorded", transform=axes.transAxes, ha="center", backgroundcolor="white")
        axes.sharey(final)  # so that it gets the names of the rows where it stands alone, in a column
        axes.tick_params(axis="y", left=False, labelleft=False)
        axes.grid(False, axis="y")
        axes.margins(x=0.1)
        low, high = axes.get_xlim()
        axes.set_xlim(min(low, -least), max(high, least))
        axes.xaxis.set_major_locator(MaxNLocator(5, steps=[1, 2, 2.5, 5, 10]))
        title = textwrap.fill(f"Difference from {baseline}", LONGEST_PANEL_TITLE)
        axes.set(title=title, xlabel=f"{metric.label(f'{unit}test')}\n{intervals}")
    heading = f"Effect of {change} on the test set"
    if seeds != 2:
        heading += ". Filled marks: the 95 % interval excludes zero"
    figure.suptitle(heading, x=0.01, ha="left", fontsize=11)
    for axes in figure.axes:
        for place, row in enumerate(rows):
            if row.starts_group:
                axes.axhline(place - 0.5, color="#CCCCCC", linewidth=0.8)
    return figure


def _difference(axes: Axes, row: int, points_3: np.ndarray, look: dict[str, Any]) -> None:
    """A dot and its interval, filled where the interval leaves zero out."""
    mean, low, high = points_3
    sure = low > 0 or high < 0
    if np.isfinite(low):
        axes.hlines(row, low, high, color=look["color"], linewidth=2.2)
    fill = look["color"] if sure else "white"
    axes.plot([mean], [row], look["marker"], color=look["color"], markerfacecolor=fill, markersize=7)
