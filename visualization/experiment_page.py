"""Store an experiment, and write its table, its figure and its report.

The first experiment in a folder has experiment.json, table.csv, table.tex, loss.png and loss.pdf, and with several
shares accuracy.png and accuracy.pdf. From three seeds on it has verdict.tex. Beside agreement.csv, it has agreement.png
and agreement.pdf. Each figure has its caption beside it. Another experiment in the same folder gets experiment-2.json
and so on.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import pandas as pd
from matplotlib.figure import Figure

from decentralized.storage.cleaned_files import find_latest
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.worker_sentences import summarize_worker_verdicts
from decentralized.utils.process.shell_words import quote_word
from decentralized.visualization import experiment_table
from decentralized.visualization.drawing.failed_figure import warn_of_failure
from decentralized.visualization.drawing.panel_grid import TEXT_WIDTH
from decentralized.visualization.drawing.style import save
from decentralized.visualization.experiment_agreement import describe_agreement, draw_agreement, read_agreement
from decentralized.visualization.experiment_details import tabulate_costs, tabulate_kept_shares
from decentralized.visualization.experiment_figures import SCREEN_WIDTH, draw_accuracy, draw_experiment
from decentralized.visualization.experiment_results import read_settings
from decentralized.visualization.experiment_variants import name_experiments, stack_experiments
from decentralized.visualization.experiment_verdict import judge_methods, list_findings, tabulate_verdicts
from decentralized.visualization.report import write_report
from decentralized.visualization.report.html_page import Commands, Picture, Report, Section, Table, Text
from decentralized.visualization.report.summary import capitalize


def store_experiment(folder: Path, record: dict[str, Any]) -> Path:
    """Write the record of an experiment, and return its path."""
    folder.mkdir(parents=True, exist_ok=True)
    path = choose_record_path(folder, record["name"])
    turns = [RunFolder.read_experiment(other)["turn"] or 0 for other in RunFolder(folder).list_experiments()]
    write_json(path, record | {"turn": max(turns, default=0) + 1})
    return path


def publish_experiment(path: Path, has_plots: bool) -> str:
    """Write the tables, the figures and the report of a record. Return its table and their paths, as lines."""
    folder = path.parent
    experiment = RunFolder.read_experiment(path)
    settings = read_settings(folder, experiment)
    notes = experiment_table.list_table_notes(settings, experiment)
    csv_path, latex_path = locate_beside(path, "table.csv"), locate_beside(path, "table.tex")
    experiment_table.write_csv(csv_path, settings)
    experiment_table.write_latex(latex_path, settings, notes)
    lines = [experiment_table.format_table(settings, experiment)]
    lines += describe_harmful_workers(folder, experiment)
    agreement = find_agreement(path)
    if agreement is not None:
        lines += describe_agreement(agreement)
    lines.append(f"table: {csv_path} and {latex_path.name}")
    verdicts, verdict_path = judge_methods(settings), locate_beside(path, "verdict.tex")
    if verdicts:
        experiment_table.write_verdict(verdict_path, tabulate_verdicts(verdicts), list_findings(settings, verdicts))
        lines.append(f"pooled differences: {verdict_path}")
    else:
        verdict_path.unlink(missing_ok=True)
    if agreement is not None:
        lines.append(f"agreement: {locate_beside(path, 'agreement.csv')}")
    if has_plots:
        figures: dict[str, Callable[..., Figure]] = {"loss.png": draw_experiment}
        if len({setting.share for setting in settings}) > 1:
            figures["accuracy.png"] = draw_accuracy
        if agreement is not None:
            figures["agreement.png"] = lambda _, width=TEXT_WIDTH: draw_agreement(agreement, width)
        for name, draw in figures.items():
            for_screen = {"has_both": True} if draw is draw_experiment else {}
            picture = locate_beside(path, name)
            for_paper = picture.with_suffix(".pdf")
            with warn_of_failure(picture, fatal=()):  # the report needs none of the curves
                for_paper.unlink(missing_ok=True)
                save(draw([path], width=SCREEN_WIDTH, **for_screen), picture)
                save(draw([path]), for_paper)
                lines.append(f"figure: {picture} and {for_paper.name}")
        lines.append(f"report: {write_report(folder)}")
    return "\n".join(lines)


def write_joined_table(path: Path, record_paths: Sequence[Path], methods: Sequence[str]) -> Path:
    """Write one LaTeX table for these experiments, and return its path. ``methods``: only these, unless it is empty."""
    notes = []
    for record_path, name in name_experiments(record_paths).items():
        experiment = RunFolder.read_experiment(record_path)
        own_notes = experiment_table.list_table_notes(read_settings(record_path.parent, experiment), experiment)
        notes += [f"in {name}, {note}" if len(record_paths) > 1 else note for note in own_notes]
    rows = stack_experiments(record_paths, methods)
    if len(record_paths) > 1:
        notes += experiment_table.list_unfinished(rows)
    experiment_table.write_latex(path, rows, notes)
    return path


def find_agreement(record_path: Path) -> pd.DataFrame | None:
    """Return how far the scores of an experiment agree; None if it has nothing to compare."""
    path = locate_beside(record_path, "agreement.csv")
    return read_agreement(path) if path.is_file() else None


def describe_harmful_workers(folder: Path, experiment: Mapping[str, Any]) -> list[str]:
    """Return a line on the verdicts of the runs that have pruned with several workers, or none."""
    records = [RunFolder(folder / run["folder"]).read_worker_verdict() for run in experiment["runs"]]
    if not (verdicts := [record for record in records if record and len(record["workers"]) > 1]):
        return []
    where = "the run's folder" if len(verdicts) == 1 else "each run's folder"
    return [f"{summarize_worker_verdicts(verdicts)} (workers.csv in {where})"]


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


def make_report(folder: Path) -> Report:
    """Return the report of the experiments in a folder, the last one first."""
    paths = RunFolder(folder).list_experiments_by_turn()[::-1]
    sections: list[Section] = []
    for path in paths:
        experiment = RunFolder.read_experiment(path)
        settings = read_settings(folder, experiment)
        head, *rows = experiment_table.tabulate_settings(settings)
        parts: list[Any] = [Table(capitalize(experiment_table.describe_table(settings)), head, rows)]
        verdicts = judge_methods(settings)
        parts += [Table(capitalize(title), table[0], table[1:]) for title, table in tabulate_verdicts(verdicts).items()]
        parts += [Text(f"{capitalize(line)}.") for line in list_findings(settings, verdicts)]
        notes = experiment_table.list_table_notes(settings, experiment) + describe_harmful_workers(folder, experiment)
        details: list[Any] = [Text(f"{capitalize(note)}.", "note") for note in notes]
        for caption, counts in experiment_table.tabulate_counts(settings).items():
            details.append(Table(capitalize(caption), counts[0], counts[1:]))
        if (picture := locate_beside(path, "accuracy.png")).is_file():
            parts.append(Picture(picture, "The test result against the kept share in each setting"))
        if (picture := locate_beside(path, "loss.png")).is_file():
            parts.append(Picture(picture, "The loss over epochs in each setting"))
        if (agreement := find_agreement(path)) is not None:
            details += [Text(f"{capitalize(line)}.") for line in describe_agreement(agreement)]
        if (picture := locate_beside(path, "agreement.png")).is_file():
            details.append(Picture(picture, "How far the scores and the kept samples agree"))
        details += tabulate_costs(settings)
        run = quote_word(folder / experiment["runs"][0]["folder"])
        commands = [(f"python -m visualization.plot_utils {run}", "draws the plots of one of its runs")]
        if experiment["command"]:  # one from Python has none
            commands.insert(0, (experiment["command"], "repeats this experiment"))
        title = f"Earlier: {path.stem}" if sections else "Overview"
        sections.append(Section(title, [*parts, *details, Commands(commands)], is_leading=True))
    if paths and (shares := tabulate_kept_shares(read_settings(folder, RunFolder.read_experiment(paths[0])))):
        sections.insert(1, Section("Kept samples", shares))
    scores = find_latest(RunFolder(folder).score_table_path)
    summary = [Text(f"{scores.name} has the scores and the kept samples of every run.")] if scores.is_file() else []
    return Report(folder.resolve().name, summary, sections, {path.stem: read_json(path) for path in paths})
