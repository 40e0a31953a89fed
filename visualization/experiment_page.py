"""Store an experiment, and write its table, its figure and its report.

The first experiment in a folder has experiment.json, table.csv, table.tex, loss.png and loss.pdf. Another one in the
same folder gets experiment-2.json, table-2.csv and so on.
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

from matplotlib.figure import Figure

from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_json, write_json
from decentralized.utils.stored.sentences import align_columns
from decentralized.visualization import experiment_table
from decentralized.visualization.drawing.measures import read_shown
from decentralized.visualization.drawing.paper_figure import ONE_COLUMN
from decentralized.visualization.drawing.style import save
from decentralized.visualization.plot_utils import Curve, Panel, choose_loss_kind, draw_setting_panels
from decentralized.visualization.plots.several_runs import load_final, style_groups
from decentralized.visualization.reading.stage_groups import StageGroup
from decentralized.visualization.report import write_report
from decentralized.visualization.report.html_page import Commands, Picture, Report, Section, Table, Text
from decentralized.visualization.report.summary import capitalize

MOST_PANELS = 24


def publish_experiment(folder: Path, record: dict[str, Any], has_plots: bool) -> str:
    """Write the files of an experiment. Return its table and their paths, as lines."""
    path = choose_record_path(folder, record["name"])
    write_json(path, record)
    experiment = RunFolder.read_experiment(path)
    settings = experiment_table.read_settings(folder, experiment)
    notes = experiment_table.list_table_notes(settings, experiment)
    csv_path, latex_path = locate_beside(path, "table.csv"), locate_beside(path, "table.tex")
    experiment_table.write_csv(csv_path, settings)
    experiment_table.write_latex(latex_path, settings, notes)
    columns = align_columns(experiment_table.tabulate_settings(settings), is_left=True)
    lines = [experiment_table.describe_table(settings), columns, *notes]
    lines.append(f"table: {csv_path} and {latex_path.name}")
    if has_plots:
        picture = save(draw_experiment(path, width=2 * ONE_COLUMN), locate_beside(path, "loss.png"))
        for_paper = save(draw_experiment(path), picture.with_suffix(".pdf"))
        lines.append(f"figure: {picture} and {for_paper.name}")
        lines.append(f"report: {write_report(folder)}")
    return "\n".join(lines)


def choose_record_path(folder: Path, name: str) -> Path:
    """Return the record of the experiment with this name, or a path after those of all others."""
    paths = RunFolder(folder).list_experiments()
    for path in paths:
        if RunFolder.read_experiment(path)["name"] == name:
            return path
    if not paths:
        return folder / "experiment.json"
    return folder / f"experiment-{int(paths[-1].stem.partition('-')[2] or 1) + 1}.json"


def locate_beside(record_path: Path, name: str) -> Path:
    """Return the path of a file of an experiment, with the number of its record."""
    path = record_path.with_name(name)
    return path.with_stem(path.stem + record_path.stem.removeprefix("experiment"))


def draw_experiment(record_path: Path, kind: str | None = None, width: float = ONE_COLUMN) -> Figure:
    """Draw a panel for each setting. ``kind``: of the loss; by default the test loss, where it was recorded."""
    settings = experiment_table.read_settings(record_path.parent, RunFolder.read_experiment(record_path))
    examples = {name: StageGroup(entry.stages) for setting in settings for name, entry in setting.entries.items()}
    looks = dict(zip(examples, style_groups(list(examples.values()), is_one_run=True), strict=True))
    panels = []
    for setting in settings[:MOST_PANELS]:
        groups = {name: StageGroup(entry.stages) for name, entry in setting.entries.items()}
        curves = [Curve(name, group.read_curves(), looks[name]) for name, group in groups.items()]
        loss = read_shown(setting.entries[experiment_table.ALL].stages[0]).loss
        best_kind = choose_loss_kind([lines for curve in curves for lines in curve.seeds])
        test_losses = [load_final(group.stages, loss).mean for group in groups.values()] if best_kind != "test" else []
        panels.append(Panel(setting.name, curves, loss, kind or best_kind, test_losses))
    notes = []
    if any(panel.kind in ("validation", "workers") for panel in panels):
        notes.append("validation samples were used for pruning")
    if any(panel.test_losses for panel in panels):
        notes.append("crosses: the final test loss")
    if len(settings) > MOST_PANELS:
        notes.append(f"the first {MOST_PANELS} of {len(settings)} settings")
    return draw_setting_panels(panels, width, notes)


def make_report(folder: Path) -> Report:
    """Return the report of the experiments in a folder, the last one first."""
    paths = RunFolder(folder).list_experiments()[::-1]
    sections: list[Section] = []
    for path in paths:
        experiment = RunFolder.read_experiment(path)
        settings = experiment_table.read_settings(folder, experiment)
        head, *rows = experiment_table.tabulate_settings(settings)
        parts: list[Any] = [Table(capitalize(experiment_table.describe_table(settings)), head, rows)]
        notes = experiment_table.list_table_notes(settings, experiment)
        parts += [Text(f"{capitalize(note)}.", "note") for note in notes]
        if (picture := locate_beside(path, "loss.png")).is_file():
            parts.append(Picture(picture, "The loss over epochs in each setting"))
        run = shlex.quote(str(folder / experiment["runs"][0]["folder"]))
        commands = [
            (experiment["command"], "repeats this experiment"),
            (f"python -m visualization.plot_utils {run}", "draws the plots of one of its runs"),
        ]
        sections.append(Section(f"Earlier: {path.stem}" if sections else "Overview", [*parts, Commands(commands)]))
    summary = [Text(f"{RunFolder(folder).locate_score_table().name} has the scores and the kept samples of every run.")]
    return Report(folder.resolve().name, summary, sections, {path.stem: read_json(path) for path in paths})
