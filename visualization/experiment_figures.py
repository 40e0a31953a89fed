"""The two figures of an experiment: the loss over the epochs, and the test result against the kept share."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from matplotlib.figure import Figure

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import EQUAL_STEPS, format_share
from decentralized.utils.registry import Share
from decentralized.visualization.drawing.fonts import plain
from decentralized.visualization.drawing.measures import Measure, read_shown
from decentralized.visualization.drawing.method_looks import ALL_SAMPLES, Look, style_methods
from decentralized.visualization.drawing.panel_grid import Names, choose_font_size, rename_curves
from decentralized.visualization.drawing.paper_figure import ONE_COLUMN
from decentralized.visualization.drawing.style import styled
from decentralized.visualization.experiment_results import ALL, STAGE1, Entry, Setting, read_settings
from decentralized.visualization.plot_utils import Curve, Panel, choose_loss_kind, draw_setting_panels
from decentralized.visualization.plots.several_runs import load_final
from decentralized.visualization.plots.share_curves import Level, ShareCurve, SharePanel, draw_share_panels
from decentralized.visualization.reading.run_names import name_data_and_network, phrase_flags
from decentralized.visualization.reading.stage_groups import StageGroup

UNPRUNED = {ALL: None, STAGE1: None, EQUAL_STEPS: "noprune"}  # with the methods of their curves
MOST_PANELS = 24


@styled
def draw_experiment(
    record_path: Path, kind: str | None = None, width: float = ONE_COLUMN, names: Names = None, has_both: bool = False
) -> Figure:
    """Draw a panel for each row of the table. ``kind``: of the loss; by default the test loss, if it was recorded.
    ``has_both``: with the training loss beside it, as in loss.png."""
    settings = read_settings(record_path.parent, RunFolder.read_experiment(record_path))
    looks = {label: look | {"marker": ""} for label, look in style_entries(settings).items()}
    labels = rename_curves(list(looks), names)
    rows = [(setting, selection) for setting in settings for selection in setting.list_selections()]
    panels = []
    for setting, selection in rows[:MOST_PANELS]:
        entries = setting.select_entries(selection)
        groups = {name: StageGroup(entry.stages) for name, entry in entries.items()}
        methods = {name: entry.method for name, entry in entries.items()} | UNPRUNED
        curves = [Curve(labels[name], groups[name].read_curves(), looks[name], methods[name]) for name in groups]
        loss = read_shown(next(iter(entries.values())).stages[0]).loss
        best_kind = choose_loss_kind([lines for curve in curves for lines in curve.seeds])
        test_losses = [load_final(group.stages, loss).mean for group in groups.values()] if best_kind != "test" else []
        title = name_panel(setting.name, setting, selection) if len(rows) > 1 else ""
        panels.append(Panel(title, curves, loss, kind or best_kind, test_losses))
        if has_both:
            panels.append(Panel(title, curves, loss, "training", []))
    notes = list_notes(settings, len(rows))
    if len(rows) == 1:
        notes = ["; ".join([settings[0].name, *notes])]
    if any(panel.kind in ("validation", "workers") for panel in panels):
        notes.append("validation samples were used for pruning")
    if any(panel.test_losses for panel in panels):
        notes.append("crosses: the final test loss")
    figure = draw_setting_panels(panels, width, notes, together=2 if has_both else 1)
    subject = name_data_and_network([entry.stages[0] for setting in settings for entry in setting.entries.values()])
    figure.suptitle(plain(subject, int(11 * width)), fontsize=choose_font_size(1, width) + 2)
    figure.set_figheight(figure.get_figheight() + 0.25)
    return figure


def draw_accuracy(record_path: Path, width: float = ONE_COLUMN, names: Names = None) -> Figure:
    """Draw the test result against the kept share, with a panel for each setting and each compared selection."""
    experiment = RunFolder.read_experiment(record_path)
    settings = read_settings(record_path.parent, experiment)
    groups: dict[tuple[str, str], list[tuple[Setting, str]]] = {}
    for setting in settings:
        for selection in setting.list_selections():
            title = name_panel(phrase_flags(setting.flags), setting, selection)
            groups.setdefault((title, str(setting.flags)), []).append((setting, selection))
    panels = [make_share_panel(title, rows, style_entries(settings)) for (title, _), rows in groups.items()]
    notes = [*list_notes(settings, len(panels)), *dict.fromkeys(run["training"] for run in experiment["runs"])]
    return draw_share_panels(panels[:MOST_PANELS], width, max(setting.seeds for setting in settings), notes, names)


def make_share_panel(title: str, rows: Sequence[tuple[Setting, str]], looks: dict[str, Look]) -> SharePanel:
    """Return the curves through the rows of the table that differ only in their share."""
    levels = {}
    points: dict[str, dict[float, Entry]] = {}
    for setting, selection in rows:
        for label, entry in setting.select_entries(selection).items():
            if entry.is_pruned:
                points.setdefault(label, {})[entry.share] = entry
            else:
                levels[label] = Level(label, entry.mean, entry.deviation)
    curves = []
    for label, entries in points.items():
        means = [entry.mean for entry in entries.values()]
        deviations = [entry.deviation or 0.0 for entry in entries.values()] if setting.seeds > 1 else None
        curves.append(ShareCurve(label, list(entries), means, deviations, looks[label]))
    return SharePanel(title, Measure.wrap(setting.metric), list(levels.values()), curves)


def style_entries(settings: Sequence[Setting]) -> dict[str, Look]:
    """Return the look of each kind of training, by its label."""
    methods = {entry.label: entry.method for setting in settings for entry in setting.entries.values()}
    first = ALL if ALL in methods else STAGE1
    del methods[first]
    methods |= {name: "noprune" for name in UNPRUNED if name in methods}
    looks = zip(methods, style_methods(list(methods.values())), strict=True)
    return {first: dict(ALL_SAMPLES), **dict(looks)}


def name_panel(name: str, setting: Setting, selection: str) -> str:
    """Return a title, with the selection where several are compared."""
    return ", ".join(filter(None, [name, f"selection {selection}"])) if len(setting.list_selections()) > 1 else name


def list_notes(settings: Sequence[Setting], panels: int) -> list[str]:
    """Return the selection of each share unless the titles have it, and whether panels are left out."""
    shares: dict[str, set[Share]] = {}
    for setting in settings:
        selection, *others = setting.list_selections()
        if selection and not others:
            shares.setdefault(selection, set()).add(setting.share)
    parts = list(shares)
    if len(shares) > 1:
        parts = [f"{name} at {', '.join(map(format_share, sorted(own, key=str)))}" for name, own in shares.items()]
    notes = [f"selection: {'; '.join(parts)}"] if parts else []
    if panels > MOST_PANELS:
        notes.append(f"the first {MOST_PANELS} of {panels} settings")
    return notes
