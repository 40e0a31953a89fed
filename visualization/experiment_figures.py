"""The two figures of an experiment: the loss over the epochs, and the test result against the kept share.

Given the records of several experiments, a figure has the curves of all of them.

Legend: S seeds, R shares.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
from matplotlib.figure import Figure

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import EQUAL_STEPS, describe_kept, format_share
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.registry import Share
from decentralized.visualization.drawing.captions import add_caption
from decentralized.visualization.drawing.measures import Measure, read_shown
from decentralized.visualization.drawing.method_looks import Look, style_methods
from decentralized.visualization.drawing.panel_grid import Names, choose_width, rename_curves
from decentralized.visualization.drawing.paper_figure import ONE_COLUMN
from decentralized.visualization.drawing.style import styled
from decentralized.visualization.experiment_results import (
    ALL,
    OF_WORKERS,
    STAGE1,
    Entry,
    Setting,
    compares_selections,
    read_settings,
)
from decentralized.visualization.experiment_table import (
    describe_unequal_trainings,
    is_label_check,
    list_unfinished,
    name_heading,
    spell_marks,
)
from decentralized.visualization.experiment_variants import join_experiments, name_experiments, stack_experiments
from decentralized.visualization.experiment_verdict import judge_methods, spell_pooled_marks
from decentralized.visualization.plot_utils import NAMES_A_PANEL, Curve, Row, choose_loss_kind, draw_setting_panels
from decentralized.visualization.plots.several_runs import Final, load_final
from decentralized.visualization.plots.share_curves import Level, ShareCurve, SharePanel, draw_share_panels
from decentralized.visualization.reading.run_names import name_data_and_network, phrase_flags
from decentralized.visualization.reading.stage_groups import StageGroup

UNPRUNED = {ALL: None, STAGE1: None, EQUAL_STEPS: "noprune"}  # with the methods of their curves
PLOTS = ("accuracy", "agreement", "loss")
MOST_PANELS = 24
MOST_WITH_TRAINING, MOST_WITH_RESULTS = 4, 8  # rows of the table whose further panels fit a page
SCREEN_WIDTH = 2 * ONE_COLUMN


@styled
def draw_experiment(
    record_paths: Sequence[Path],
    kind: str | None = None,
    width: float | None = None,
    names: Names = None,
    has_both: bool = False,
    x: str = "epoch",
    methods: Sequence[str] = (),
) -> Figure:
    """Draw the test loss and the final test results for each row of the table. ``kind``: draw only this kind of loss.
    ``width``: by default that of a paper. ``has_both``: with the training loss too, as in loss.png.
    ``x``: a name of ``X_AXES``. ``methods``: as :func:`read_experiments` takes them.

    So that the figure fits a page, many rows go without the training loss, and still more without the results."""
    settings = join_experiments(record_paths, methods)
    looks = style_entries(settings)
    labels = rename_curves(list(looks), names)
    for name in [name for name in looks if labels[name] == name and is_label_check(settings, name)]:
        labels[name] = name_heading(settings, name)
    table_rows = [(setting, selection) for setting in settings for selection in setting.list_selections()]
    has_several_shares = len({setting.share for setting in settings}) > 1
    has_results = not kind and len(table_rows) <= MOST_WITH_RESULTS
    rows = []
    for setting, selection in table_rows[:MOST_PANELS]:
        entries = setting.select_entries(selection)
        shown = read_shown(next(iter(entries.values())).stages[0])
        curves = []
        for name, entry in entries.items():
            seeds = StageGroup(entry.stages).read_curves()
            final = read_final(entry, shown.metric) if has_results else None
            curves.append(Curve(labels[name], seeds, looks[name], get_method(entry), labels[name], final))
        share = describe_kept(setting.share) if has_several_shares else ""
        title = name_panel([phrase_flags(setting.flags), share], settings, selection) if len(table_rows) > 1 else ""
        rows.append(Row(title, curves, shown, x))
    kinds = [kind or choose_loss_kind([lines for row in rows for curve in row.curves for lines in curve.seeds])]
    if has_both and len(rows) * max(1, *(len(row.curves) / NAMES_A_PANEL for row in rows)) <= MOST_WITH_TRAINING:
        kinds.append("training")
    notes = list_notes(record_paths, settings, len(table_rows))
    if not has_several_shares and settings[0].share != 1:
        notes.insert(0, describe_kept(settings[0].share))
    if kinds[0] in ("validation", "workers"):
        notes.append("validation samples were used for pruning")
    notes += describe_verdicts(record_paths, labels)
    width = width or choose_width(len(rows) * (2 if has_results else 1))
    of_first_setting = sum(setting.flags == settings[0].flags for setting, _ in table_rows)
    return draw_setting_panels(rows, kinds, width, notes, abreast=0 if has_results else of_first_setting)


def read_final(entry: Entry, metric: Measure) -> Final:
    """Return the results that the table has of a training; that of one seed with its interval."""
    return replace(load_final(entry.stages, metric), values_S=np.array(entry.values_S))


def describe_verdicts(record_paths: Sequence[Path], labels: dict[str, str]) -> list[str]:
    """Return what the tests of each table have found. ``labels``: what the figure calls the trainings."""
    notes = []
    for path, name in name_experiments(record_paths).items():
        where = f"in {name}, " if len(record_paths) > 1 else ""
        settings = read_settings(path.parent, RunFolder.read_experiment(path))
        lines = [*spell_pooled_marks(judge_methods(settings), labels), *spell_marks(settings, labels)]
        notes += [where + line for line in lines]
    return notes


def draw_accuracy(
    record_paths: Sequence[Path],
    width: float | None = None,
    names: Names = None,
    methods: Sequence[str] = (),
    kind: str | None = None,
) -> Figure:
    """Draw the test result against the kept share, with a panel for each setting and each compared selection.
    ``kind``: a name of ``OF_WORKERS``, to draw that in place of the averaged model."""
    if kind not in (None, "test", *OF_WORKERS):
        raise unknown_name("curve", str(kind), ["test", *OF_WORKERS])
    settings = join_experiments(record_paths, methods)
    groups: dict[tuple[str, str], list[tuple[Setting, str]]] = {}
    for setting in settings:
        for selection in setting.list_selections():
            title = name_panel([phrase_flags(setting.flags)], settings, selection)
            groups.setdefault((title, str(setting.flags)), []).append((setting, selection))
    looks = style_entries(settings)
    panels = [make_share_panel(title, rows, looks, kind) for (title, _), rows in groups.items()]
    notes = list_notes(record_paths, settings, len(panels))
    seeds = max(setting.seeds for setting in settings)
    figure = draw_share_panels(panels[:MOST_PANELS], width or choose_width(len(panels)), seeds, notes, names)
    metrics = " or ".join(dict.fromkeys(setting.metric.words for setting in settings))
    if kind in OF_WORKERS:
        metrics += " of the workers' own models (" + ("their mean)" if kind == "workers" else "the worst in each seed)")
    return add_caption(figure, [f"test {metrics} against the share of the samples kept"], is_first=True)


def make_share_panel(
    title: str, rows: Sequence[tuple[Setting, str]], looks: dict[str, Look], kind: str | None
) -> SharePanel:
    """Return the curves through the rows of the table that differ only in their share."""
    levels = {}
    points: dict[str, dict[float, tuple[float, float | None]]] = {}
    for setting, selection in rows:
        for label, entry in setting.select_entries(selection).items():
            values_S = entry.read_workers(setting.metric).get(kind) if kind in OF_WORKERS else entry.values_S
            if values_S is None:
                raise UsageError(f"{entry.stages[0]} has no results of the workers' own models: leave out --curves")
            point = float(np.mean(values_S)), float(np.std(values_S, ddof=1)) if len(values_S) > 1 else None
            if entry.is_pruned:
                points.setdefault(label, {})[entry.share] = point
            else:
                levels[label] = Level(label, *point)
    curves = []
    for label, by_share in points.items():
        mean_R, deviation_R = np.array(list(by_share.values()), dtype=float).T  # one seed has NaN, and so no bar
        curves.append(ShareCurve(label, list(by_share), mean_R, deviation_R, looks[label]))
    label = OF_WORKERS.get(kind or "", "")
    return SharePanel(title, Measure.wrap(setting.metric), list(levels.values()), curves, label)


def get_method(entry: Entry) -> str | None:
    """Return the method of a curve; None for stage 1."""
    return UNPRUNED.get(entry.label.removesuffix(entry.suffix), entry.method)


def style_entries(settings: Sequence[Setting]) -> dict[str, Look]:
    """Return the look of each kind of training, by its label."""
    methods = {entry.label: get_method(entry) for setting in settings for entry in setting.entries.values()}
    if ALL in methods and STAGE1 in methods:
        methods[STAGE1] = "noprune"
    first = ALL if ALL in methods else STAGE1
    methods = {first: None, **methods} if first in methods else methods
    return dict(zip(methods, style_methods(list(methods.values())), strict=True))


def name_panel(phrases: Sequence[str], settings: Sequence[Setting], selection: str) -> str:
    """Return a title, with the selection where several are compared."""
    if selection and compares_selections(settings):
        phrases = [*phrases, f"selection {selection}"]
    return ", ".join(filter(None, phrases))


def list_notes(record_paths: Sequence[Path], settings: Sequence[Setting], panels: int) -> list[str]:
    """Return what a caption says of data, network, selections and stage 2, and whether panels are left out."""
    shares: dict[str, set[Share]] = {}
    for setting in settings:
        selection = setting.list_selections()[0]
        if selection and not compares_selections(settings):
            shares.setdefault(selection, set()).add(setting.share)
    parts = list(shares)
    if len(shares) > 1:
        parts = [f"{name} at {', '.join(map(format_share, sorted(own, key=str)))}" for name, own in shares.items()]
    notes = [f"selection: {'; '.join(parts)}"] if parts else []
    stages = [entry.stages[0] for setting in settings for entry in setting.entries.values()]
    if subject := name_data_and_network(stages):
        notes.insert(0, f"trained: {subject}")
    rows = stack_experiments(record_paths) if len(record_paths) > 1 else settings
    notes += [*describe_unequal_trainings(rows), *list_unfinished(rows)]
    for path, name in name_experiments(record_paths).items():
        where = f"in {name}, " if len(record_paths) > 1 else ""
        trainings = filter(None, (run["training"] for run in RunFolder.read_experiment(path)["runs"]))
        notes += [f"{where}stage 2 was trained with {training}" for training in trainings]
    if panels > MOST_PANELS:
        notes.append(f"the first {MOST_PANELS} of {panels} settings")
    return notes
