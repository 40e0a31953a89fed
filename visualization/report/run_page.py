"""The report of a run: what main.py and main_pruned.py left in results/NAME, from records alone."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np

from decentralized.storage import sentences
from decentralized.storage.run_files import read_json
from decentralized.storage.upgrade import upgrade_derivative
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.user_code import is_own
from decentralized.visualization.plots.figures import find_pictures
from decentralized.visualization.plots.several_runs import load_final
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.report import influence, training, wrong_labels
from decentralized.visualization.report.checked_labels import list_check_parts, summarize_check, summarize_counts
from decentralized.visualization.report.copied_samples import list_copy_parts
from decentralized.visualization.report.html_page import Commands, Picture, Report, Section, Text
from decentralized.visualization.report.page_frame import list_added_sections
from decentralized.visualization.report.summary import (
    describe_audit,
    describe_edges,
    describe_outdated_scores,
    describe_owner_gain,
    describe_prunings,
    describe_smoothness,
    describe_state,
    describe_training,
    describe_unfinished_prunings,
    describe_workers,
    list_headlines,
    write_audit_command,
)

MOST_NUMBERS = 40_000  # of metrics.jsonl in the embedded data


def report_of(folder: Path, stage: Path) -> Report:
    """Return the report of the run in ``folder``, whose stage 1 is ``stage``. Raises UsageError where a record is
    damaged."""
    run = Records(folder, stage)
    found = wrong_labels.detected(run)
    there = [section for section in sections(run) if section.parts]
    final = load_final([run.stage], run.metric) if run.summary else None
    headlines = list_headlines(run, final.interval) if final else []
    summary = [*describe_prunings(run.comparisons), *summarize_counts(run.run_folder.read_counts())]
    summary += [*summarize_check(run.label_check), *wrong_labels.say_detected(found), *summarize(run)]
    return Report(folder.resolve().name, summary, there, data(run), headlines)


def summarize(run: Records) -> list[Text]:
    """Return sentences on what was trained, the data that helped, and whether scores predict retraining."""
    found = [describe_training(run), *describe_owner_gain(run.alone_comparison), *describe_state(run)]
    if run.summary and (compared := sentences.compare_forecasts(run.result)):
        is_worse = sentences.WORSE in sentences.relate_to_forecasts(run.result).values()
        kind = "good" if compared[1] else "bad" if is_worse else "unknown"
        found.append(Text(f"{compared[0][0].upper()}{compared[0][1:]}.", kind))
    if run.summary and (left_out := sentences.describe_left_out_models(run.summary)):
        found.append(Text(f"{left_out[0].upper()}{left_out[1:]}."))
    found += [*training.faults(run), *training.on_purpose(run)]
    if privacy := run.result.privacy:
        guarantee = sentences.describe_privacy(privacy).capitalize()
        found.append(Text(f"{guarantee}; docs/manual/privacy.md explains for whom this holds."))
    found += describe_unfinished_prunings(run.folder)
    found += describe_outdated_scores(run)
    found += describe_workers(run)
    return [*found, *describe_edges(run), describe_audit(run), *describe_smoothness(run)]


def sections(run: Records) -> list[Section]:
    """Return all of them, with the figures that were drawn; those without records have no parts."""
    drawn = find_pictures(run.stage / "plots", run.folder)

    def take(section: str) -> list[Picture]:
        return drawn.pop(section, [])

    flipped = wrong_labels.table(wrong_labels.detected(run))
    predictions = "Confusion and per-class accuracy" if run.metric.is_accuracy else "Predictions"
    return [
        *influence.list_pruning_sections(run, run.metric, take("Pruning and retraining")),
        Section("Overview", take("Overview"), is_leading=True),
        Section("Results by owner", training.tabulate_owners(run.gains, run.alone_comparison)),
        Section("Training", [*training.curves(run), *take("Training")]),
        Section("Wrong labels", [*list_check_parts(run.label_check, take("Wrong labels")), *flipped]),
        Section("Duplicates", list_copy_parts(run.run_folder, run.stage_folder)),
        Section("Data and owners", [*take("Data and owners"), training.workers(run)]),
        Section("Graph", [picture for picture in take("Graph") if shows_graph(run, picture)]),
        Section(predictions, [*take("Predictions"), *training.right_and_wrong(run)]),
        Section("Why the model predicted this", [*take("Why the model predicted this"), *influence.explanations(run)]),
        Section("Scores", influence.scores(run, take("Scores"))),
        Section("Scores compared with retraining", influence.belief(run, take("Scores compared with retraining"))),
        *list_added_sections(run.folder, drawn),
        *(Section(title, pictures) for title, pictures in drawn.items()),  # that have a section of their own
        Section("Reproduce", [commands(run)]),
        Section("Costs, settings and versions", [training.costs(run), *training.settings(run)], closed=True),
    ]


def shows_graph(run: Records, picture: Picture) -> bool:
    """Return whether a picture of the graph belongs into the report. The one with the result of each worker does where
    workers differ; the overview has the graph itself, and a server's clients have none."""
    if picture.path.stem != "topology":
        return True
    figure_N = run.result.workers_N
    if not run.has_graph or figure_N is None or not np.isfinite(figure_N).any():
        return run.has_graph
    scale = 1.0 if run.metric.is_accuracy else max(float(np.nanmax(np.abs(figure_N))), 1e-9)
    return bool(np.nanmax(figure_N) - np.nanmin(figure_N) > sentences.DIFFERENT * scale)


def commands(run: Records) -> Commands:
    """What repeats the run, proves its scores, and writes the page again."""
    of_pruning = ("pruning_algorithm", "model_B")
    names = [name for name, value in run.config.items() if is_own(value) and name not in of_pruning]
    own = {name: f" --{name} {quote_word(run.config[name])}" for name in names}
    config = quote_word(run.stage_folder.config_path) + "".join(own.values())  # own code runs only where it is named
    lines = [(f"python main.py --config {config}", "repeats this run, bitwise identical on the same machine")]
    compared = {path for record in run.comparisons for path in record["runs"]["stage2"] or []}
    for stage in run.run_folder.list_stages():
        if stage.is_stage2 and stage.has_run and stage.path in compared:
            again = quote_word(stage.config_path) + "".join(own.values())
            lines.append((f"python main.py --config {again}", f"repeats {stage.path.name}"))
    task = run.config_file.get("task") or {}
    if run.summary and task.get("kind") != "language" and run.label_check is None:
        lines.append((f"python -m decentralized check_labels {quote_word(run.folder)}", "finds wrong labels"))
    if run.audit is None and can_be_scored(run):
        lines.append((write_audit_command(run), "compares scores with actual retraining"))
    lines.append((f"python -m visualization.report {quote_word(run.folder)}", "writes this page again"))
    return Commands(lines)


def can_be_scored(run: Records) -> bool:
    """Whether influence methods have the derivative of the run."""
    if run.summary.get("isolated"):
        return False
    return upgrade_derivative(run.config_file, run.config)["no_derivative"] is None


def data(run: Records) -> dict[str, Any]:
    """The records themselves, as they are in their files; of metrics.jsonl evenly chosen lines, if there are many."""
    each = max((sum(len(v) if isinstance(v, list) else 1 for v in line.values()) for line in run.lines), default=1)
    lines = np.linspace(0, len(run.lines) - 1, min(len(run.lines), max(2, MOST_NUMBERS // each))).round().astype(int)
    found = {"config": run.config_file, "summary": run.summary, "metrics": [run.lines[k] for k in lines]}
    found |= {"audit": run.audit_file, "comparisons": [read_json(path) for path in run.comparison_paths]}
    return found
