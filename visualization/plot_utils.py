"""Draw the losses of stage 1, of stage 2 and of the random control. Read next: docs/development/design.md.

A figure is drawn from the metrics.jsonl of each training, so it needs no model. A curve is a mean over seeds. It shows
the test loss of the averaged model, because the validation samples have chosen the kept samples. All curves are whole.
Small differences are read beside them, from the final test results and their intervals.

``python -m visualization.plot_utils RUN`` draws a run again. That command is in plot_command.py.
"""

from __future__ import annotations

if __name__ == "__main__" and not __package__:  # as a script, Python looks for modules only in this folder
    import os
    import sys

    sys.path[0] = os.path.dirname(os.path.dirname(os.path.realpath(__file__)))

import textwrap
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import compress
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import is_unchanged, name_change
from decentralized.storage.run_result import MOST_IN_CURVE
from decentralized.storage.stage_folders import is_stage
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.visualization.drawing import style
from decentralized.visualization.drawing.bands import choose_bands, describe_bands
from decentralized.visualization.drawing.captions import add_caption
from decentralized.visualization.drawing.measures import Shown
from decentralized.visualization.drawing.method_looks import CONTROLS, Look, space_marks, style_methods
from decentralized.visualization.drawing.panel_grid import add_panels, finish_panels, share_scales
from decentralized.visualization.drawing.stage_axis import X_AXES, explain_stage2
from decentralized.visualization.drawing.style import Lines, styled
from decentralized.visualization.plots import final_results, several_runs
from decentralized.visualization.plots.several_runs import Final
from decentralized.visualization.reading import compared_stages, stage_verdicts
from decentralized.visualization.reading.run_names import name_data_and_network
from decentralized.visualization.reading.stage_groups import StageGroup, add_progress, group_stages

if TYPE_CHECKING:
    from decentralized.visualization.reading.run_records import Records

LOSS_KINDS = ("test", "validation", "workers", "training")  # --curves also takes any other number in the logs
HELD_OUT = ("test", "validation", "workers")  # these losses share a scale
SIZE = (4.25, 3.0)  # inches of a panel with its legend, on a screen
ROW = 2.0  # inches of each further row
RESULTS_WIDTH, BARE_RESULTS_WIDTH = 0.75, 0.55  # of a panel of losses, with and without names
LONGEST_LINE = 24  # letters along the height of the panel
LETTERS_A_PANEL = 58  # of a legend along its width
NAMES_A_PANEL = 7  # that fit beside the final results of an experiment
CONTROL_WIDTH = 0.55  # of the lines of the methods
CLEAR_RISE = 1.3  # of the last training loss over the lowest one
TEST_LOSS = "consensus_test_loss"


def draw_run_losses(run: Records) -> Figure | None:
    """Draw the loss of stage 1 and of the prunings of a run; None where one of the stages is gone."""
    stage1, prunings = _find_both_stages(run)
    if not prunings or not all(map(is_stage, stage1.stages)):
        return None
    groups = [stage1, *compared_stages.limit_prunings(prunings, _find_latest_stage(run))]
    notes = [f"{len(groups) - 1} of {len(prunings)} prunings"] if len(groups) <= len(prunings) else []
    groups = compared_stages.add_random_controls(groups)
    names = compared_stages.name_stages(groups)
    return draw_both_losses(dict(zip(names, groups, strict=True)), notes)


def draw_both_losses(groups: dict[str, StageGroup], notes: Sequence[str] = (), x: str = "epoch") -> Figure:
    """Draw loss.png: the test loss of the stages of one run, their training loss, and their final test results."""
    held_out = choose_loss_kind([lines for group in groups.values() for lines in group.read_curves()])
    figure = draw_losses(groups, [held_out, "training"], is_one_run=True, has_results=True, notes=notes, x=x)
    change = name_change([compared_stages.read_pruning(group).get("algorithm") for group in groups.values()])
    title = f"Loss before and after {change}" if len(groups) > 1 else f"Loss over the {X_AXES[x].words}"
    subject = name_data_and_network([group.stages[0] for group in groups.values()])
    add_caption(figure, [f"{title}: {subject}" if subject else title], is_first=True)
    rows = len(figure.axes) // 3
    figure.set_size_inches(11, 0.7 + 2.8 * rows + 0.07 * len(groups) / rows)
    return figure


def draw_losses(
    groups: dict[str, StageGroup],
    kinds: Sequence[str] = (),
    is_one_run: bool = False,
    has_results: bool = False,
    notes: Sequence[str] = (),
    x: str = "epoch",
) -> Figure:
    """Draw these kinds of loss of stages, which are given by name; by default the test loss, where it was recorded.
    ``has_results``: with the final test results beside them. Raises UsageError where their losses differ."""
    stages = [stage for group in groups.values() for stage in group.stages]
    shown = several_runs.common_measures(stages)
    shares = compared_stages.name_shares(list(groups.values())) if is_one_run else [""] * len(groups)
    names = [name.replace(f", {share}", "") if share else name for name, share in zip(groups, shares, strict=True)]
    entries = dict(zip(names, groups.values(), strict=True))  # of the legend; the title of a row says its share
    if is_one_run:
        styles = style_methods([compared_stages.read_pruning(group).get("algorithm") for group in entries.values()])
    else:
        styles = several_runs.style_groups(list(entries.values()))
    looks = dict(zip(entries, styles, strict=True))
    curves = [_read_curve(name, group, looks[name]) for name, group in zip(names, groups.values(), strict=True)]
    kinds = kinds or [choose_loss_kind([lines for curve in curves for lines in curve.seeds])]

    comparisons = list(filter(None, map(stage_verdicts.find_comparison, groups.values()))) if is_one_run else []
    rows = []
    for title in list(dict.fromkeys(filter(None, shares))) or [""]:
        is_shown = _select_row(list(groups.values()), shares, title)
        row_curves = list(compress(curves, is_shown))
        row_groups = list(compress(groups.values(), is_shown))
        if has_results:
            finals = final_results.read_finals(row_groups, comparisons, shown.metric)
            row_curves = [replace(curve, final=final) for curve, final in zip(row_curves, finals, strict=True)]
        rows.append(Row(title, row_curves, shown, x))

    if set(kinds) & {"validation", "workers"} and any(map(several_runs.was_pruned, stages)):
        notes = ["validation samples were used for pruning", *notes]
    is_of_team = all(RunFolder(stage).parent.agreed_path.is_file() for stage in stages)
    if is_of_team and has_results and comparisons:
        notes = ["the final results are those of the team's models on all owners' test samples", *notes]
    notes = [*notes, *stage_verdicts.describe_verdicts(comparisons)]
    return draw_loss_curves(rows, kinds, notes, whose="the owner's own model" if is_of_team else "")


def _select_row(groups: Sequence[StageGroup], shares: Sequence[str], title: str) -> list[bool]:
    """Return which stages the row of a share shows. A continued control on all samples needs a continued pruning."""
    is_continued = [bool(compared_stages.read_pruning(group).get("first_epoch")) for group in groups]
    has_continued = title in compress(shares, is_continued)
    return [
        share == title or (not share and (has_continued or not continued))
        for share, continued in zip(shares, is_continued, strict=True)
    ]


def _read_curve(name: str, group: StageGroup, look: Look) -> Curve:
    """Read the evaluations of a stage. Its entry in the legend says which of its seeds are unfinished."""
    seeds = group.read_curves()
    remarks = [group.describe_progress()]
    if _has_other_ends(seeds):
        remarks.append("until the first seed ends")
    label = add_progress(style.wrap_name(name, several_runs.LONGEST_ENTRY), "; ".join(filter(None, remarks)))
    algorithm = compared_stages.read_pruning(group).get("algorithm")
    method = compared_stages.name_method(group)
    return Curve(label, seeds, look, algorithm, short_name=method if method in name else name)


@styled
def draw_loss_curves(rows: Sequence[Row], kinds: Sequence[str], notes: Sequence[str] = (), whose: str = "") -> Figure:
    """Draw a column for each of these kinds, and one for the final results if the curves have them. ``notes`` go into
    the caption. ``whose`` names the model, if it is not that of a simulation."""
    widths = _list_widths(rows, kinds)
    height = SIZE[1] + ROW * (len(rows) - 1)
    if len(widths) > len(kinds):  # a column of a paper shrinks such a wide figure much
        height *= 1.25
    figure = Figure(figsize=(SIZE[0] * sum(widths), height))
    figure.subplots(len(rows), len(widths), width_ratios=widths)
    models = _draw_rows(figure, rows, kinds, linewidth=1.8, mark_size=9, most_ticks=6)
    models = {kind: model and (whose or model) for kind, model in models.items()}
    headings = [*models.values(), "final result"] if len(kinds) > 1 else [""] * len(widths)
    for place, axes in enumerate(figure.axes):
        row, column = divmod(place, len(widths))
        share = rows[row].title if len(kinds) > 1 or column == 0 else ""
        axes.set_title(": ".join(filter(None, [share, headings[column]])).capitalize())
    add_caption(figure, [*_describe_figure(figure, rows, models), *notes])
    lines = {line.get_label(): line for axes in figure.axes for line in axes.get_legend_handles_labels()[0]}
    handles, labels = list(lines.values()), list(map(str, lines))
    longest = max((len(line) for label in labels for line in label.splitlines()), default=0)
    columns = max(1, int(LETTERS_A_PANEL * sum(widths)) // (longest + 8))
    figure.legend(handles, labels, loc="outside lower center", ncols=columns)
    return figure


@styled
def draw_setting_panels(
    rows: Sequence[Row], kinds: Sequence[str], width: float, notes: Sequence[str], abreast: int = 0
) -> Figure:
    """Draw the panels of each setting of an experiment, with one legend, in a figure of this ``width`` in inches."""
    figure = add_panels([row.title for row in rows], width, _list_widths(rows, kinds), abreast)
    if rows[0].curves[0].final and len(kinds) > 1:  # the names of many trainings need height
        figure.set_figheight(figure.get_figheight() * max(1, *(len(row.curves) / NAMES_A_PANEL for row in rows)))
    models = _draw_rows(figure, rows, kinds, linewidth=1.3, mark_size=4.5, most_ticks=4)
    return add_caption(finish_panels(figure), [*_describe_figure(figure, rows, models), *notes])


def _list_widths(rows: Sequence[Row], kinds: Sequence[str]) -> list[float]:
    """Return the relative width of each panel of a row."""
    widths = [1.0] * len(kinds)
    if rows[0].curves[0].final:
        widths.append(RESULTS_WIDTH if len(kinds) > 1 else BARE_RESULTS_WIDTH)
    return widths


def _draw_rows(
    figure: Figure, rows: Sequence[Row], kinds: Sequence[str], linewidth: float, mark_size: float, most_ticks: int
) -> dict[str, str]:
    """Fill the empty panels of a figure. Those of one measure share their scale. Return whose each kind of loss is."""
    empty_panels = iter(figure.axes)
    models = {}
    quantities = {}
    results = []
    for row in rows:
        panels = [next(empty_panels) for _ in kinds]
        for axes, kind in zip(panels, kinds, strict=True):
            if axes is not panels[0]:
                axes.sharex(panels[0])
            models[kind] = _draw_panel(axes, row, kind, linewidth)
            quantities[axes] = ("held out" if kind in HELD_OUT else kind, row.shown.loss)
        if finals := [curve.final for curve in row.curves if curve.final]:
            names = [curve.short_name for curve in row.curves]
            if len(set(names)) < len(names):
                names = [curve.label for curve in row.curves]
            looks = [curve.look for curve in row.curves]
            results.append(final_results.Panel(next(empty_panels), finals, names, looks, row.shown.metric))
    for axes in quantities:
        style.round_ticks(axes, most_ticks, whole=rows[0].x == "epoch")
    for axes in share_scales(list(quantities), list(quantities.values())).values():
        style.loss_scale(axes)
    final_results.draw_panels(results, is_labelled=len(kinds) > 1, mark_size=mark_size)
    return models


def _draw_panel(axes: Axes, row: Row, kind: str, linewidth: float) -> str:
    """Draw one kind of loss, and return whose loss it is. For another number of the logs, return nothing."""
    loss, x_axis = row.shown.loss, X_AXES[row.x]
    curves = [replace(curve, seeds=[x_axis.place(lines) for lines in curve.seeds]) for curve in row.curves]
    runs = [lines for curve in curves for lines in curve.seeds]
    if kind == "test":
        if choose_loss_kind(runs) != "test":
            raise UsageError(
                "only simulated runs with an averaged model record their test loss, from format 10 on: use --curves "
                "validation"
            )
        key, model = TEST_LOSS, "averaged model"
    elif kind == "validation":
        key, model = style.choose_curve(runs, loss.name)
    elif kind in LOSS_KINDS:
        key = "train_loss" if kind == "training" else "val_loss"
        model = "workers' own models"
    else:
        key, model = _check_logged(kind, runs), ""
    for place, (curve, has_band) in enumerate(zip(curves, _choose_bands(curves), strict=True)):
        _draw_curve(axes, curve, key, linewidth, has_band, space_marks(place, len(curves)))
        if kind in HELD_OUT:
            _mark_best_round(axes, curve, key, linewidth)
    style.mark_pruning(axes, runs, name_change([curve.algorithm for curve in curves]), x="x")
    axes.set(xlabel=x_axis.label, ylabel=textwrap.fill(style.plain(_name_kind(kind, loss.units), 80), LONGEST_LINE))
    style.note_if_empty(axes)
    return model


def _check_logged(name: str, runs: Sequence[Lines]) -> str:
    """Return the name of a number that some of these runs have logged. Raise UsageError for any other name."""
    logged = {key: None for lines in runs for line in lines for key, value in line.items() if isinstance(value, float)}
    if name not in logged:
        raise unknown_name("curve", name, [*LOSS_KINDS, *logged])
    return name


def _name_kind(kind: str, units: str = "") -> str:
    """Return what a value of --curves draws."""
    if kind not in LOSS_KINDS:
        return kind.replace("_", " ")
    return f"{'validation' if kind == 'workers' else kind} loss{units}"


def _choose_bands(curves: Sequence[Curve]) -> list[bool]:
    return choose_bands([curve.algorithm in (None, *CONTROLS) for curve in curves])


def _draw_curve(axes: Axes, curve: Curve, key: str, linewidth: float, has_band: bool, marks: Look) -> None:
    """Draw the mean over the seeds as far as all of them have come, and perhaps their standard deviation."""
    import seaborn  # takes a second, which other figures need not wait for

    x_T, losses_ST = style.align_series([style.series(lines, "x", key) for lines in curve.seeds])
    width = linewidth * (CONTROL_WIDTH if curve.algorithm in CONTROLS else 1)
    look = {"label": curve.label, "linewidth": width, **marks, "markersize": 2.5 * linewidth, **curve.look}
    if not len(x_T):
        axes.plot([], [], **look)  # for the legend
        return
    if len(x_T) <= 3:
        look = {"marker": "o"} | look | {"markevery": None}
    seaborn.lineplot(
        x=np.tile(x_T, len(losses_ST)), y=losses_ST.ravel(), ax=axes, legend=False,
        errorbar="sd" if has_band and len(losses_ST) > 1 else None, err_kws={"alpha": 0.1, "linewidth": 0},
        markeredgecolor=look["color"], **look,
    )  # fmt: skip


def _mark_best_round(axes: Axes, curve: Curve, key: str, linewidth: float) -> None:
    """Draw a ring around the earlier round that a single training has returned to."""
    if curve.final and curve.final.best_rounds and len(curve.seeds) == 1:
        lines = [line for line in curve.seeds[0] if line["round"] in curve.final.best_rounds]
        x_T, losses_T = style.series(lines, "x", key)
        color = curve.look.get("color")
        axes.scatter(x_T, losses_T, s=(6 * linewidth) ** 2, facecolors="none", edgecolors=color, zorder=5)


def draw_stage_losses(
    folder: Path, names: Sequence[str] | None = None, kinds: Sequence[str] = (), has_both: bool = False,
    x: str = "epoch",
) -> Figure:  # fmt: skip
    """Draw these ``kinds`` of loss of the stages that :func:`choose_stages` finds, under these ``names``.
    ``has_both``: draw them as loss.png does instead."""
    groups = compared_stages.choose_stages(folder)
    if names is None or len(names) != len(groups):  # names for these alone leave the controls out
        groups = compared_stages.add_random_controls(groups)
    own_names = compared_stages.name_stages(groups)
    names = own_names if names is None else names
    if len(names) != len(groups) or len(set(names)) < len(names):
        raise UsageError(f"--names takes a different name for each of the {len(groups)} curves: {'; '.join(own_names)}")
    named = dict(zip(names, groups, strict=True))
    if has_both:
        return draw_both_losses(named, x=x)
    return draw_losses(named, kinds, is_one_run=True, has_results=not kinds, x=x)


@dataclass(frozen=True)
class Curve:
    """Hold a training: its entry in the legend, and the evaluations of each of its seeds."""

    label: str
    seeds: Sequence[Lines]
    look: Look
    algorithm: str | None = None  # of a stage 2
    short_name: str = ""  # beside its final result
    final: Final | None = None


@dataclass(frozen=True)
class Row:
    """Hold the trainings of one share or one setting, and what they are measured by."""

    title: str
    curves: Sequence[Curve]
    shown: Shown
    x: str = "epoch"  # a name of X_AXES


def choose_loss_kind(runs: Sequence[Lines]) -> str:
    """Return "test" if all these runs have recorded their test loss, and "validation" otherwise."""
    return "test" if all(any(TEST_LOSS in line for line in lines) for lines in runs) else "validation"


def _explain_rise(curves: Sequence[Curve]) -> list[str]:
    """Return a note if a training loss ends clearly above its lowest value, while the workers come closer."""
    for lines in (lines for curve in curves for lines in curve.seeds):
        rounds_T, losses_T = style.series(lines, "round", "train_loss")
        distances = dict(zip(*style.series(lines, "round", "consensus_distance"), strict=True))
        if len(losses_T) and losses_T[-1] > CLEAR_RISE * losses_T.min():
            if distances.get(rounds_T[-1], np.inf) < distances.get(rounds_T[losses_T.argmin()], 0) / 2:
                return ["the training loss rises as the workers agree, since each then fits its own shard less"]
    return []


def _describe_figure(figure: Figure, rows: Sequence[Row], models: dict[str, str]) -> list[str]:
    """Return what the curves and the final results show. ``models``: whose each kind of loss is."""
    curves = [curve for row in rows for curve in row.curves]
    kinds = [f"{_name_kind(kind)} of the {model.removeprefix('the ')}" for kind, model in models.items() if model]
    has_band = [is_banded for row in rows for is_banded in _choose_bands(row.curves)]
    notes = [", and ".join(kinds), *describe_bands(max(len(curve.seeds) for curve in curves), has_band)]
    if "test" in models:
        notes.append(f"the test curves use at most {MOST_IN_CURVE:,} test samples")
    notes += explain_stage2(figure.axes)
    if "training" in models:
        notes += _explain_rise(curves)
    return [*notes, *final_results.describe_panels([curve.final for curve in curves if curve.final])]


def _find_both_stages(run: Records) -> tuple[StageGroup, list[StageGroup]]:
    """Return stage 1 and the prunings that were compared with it; those of a sweep where there is no comparison."""
    if run.comparisons:
        stages = [record["runs"]["stage2"] or [] for record in run.comparisons if not is_unchanged(record)]
        prunings = [StageGroup(seeds) for seeds in stages if seeds and all(map(is_stage, seeds))]
        return StageGroup(run.comparisons[0]["runs"]["stage1"] or [run.stage]), prunings
    prunings = [group for group in compared_stages.list_prunings(run.folder) if run.stage not in group.stages]
    first = group_stages(run.folder).get(run.stage.name)
    return first if first and not is_stage(run.stage) else StageGroup([run.stage]), prunings


def _find_latest_stage(run: Records) -> str:
    """Return the name of the stage 2 that was compared last; empty where there is none."""
    path = run.run_folder.last_comparison_path
    stages = RunFolder.read_comparison(path)["runs"]["stage2"] if path.is_file() else None
    return stages[0].name if stages else ""


def _has_other_ends(seeds: Sequence[Lines]) -> bool:
    """Return whether the curves of seeds differ in length, as after early stopping or divergence."""
    key, _ = style.choose_curve(seeds, "loss")
    return len({style.series(lines, "round", key)[0].max(initial=0) for lines in seeds}) > 1


def main(argv: Sequence[str] | None = None) -> int:
    """Run this file as a command, and return its exit code."""
    from decentralized.visualization import plot_command  # which imports this file

    return plot_command.main(argv)


if __name__ == "__main__":
    from decentralized.utils.process.command import leave

    leave(main())
