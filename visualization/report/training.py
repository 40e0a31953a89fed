"""Sections on a training: curves, costs, data, graph, right and wrong, faults, settings.

Legend: N workers, C classes, T logged rounds.
"""

from __future__ import annotations

import numpy as np

from decentralized.storage.owner_results import OwnerGains, format_figure
from decentralized.storage.run_result import spell_metric
from decentralized.visualization.drawing.measures import bytes_text, setting_text
from decentralized.visualization.drawing.style import series
from decentralized.visualization.plots.class_plots import MOST_NAMED_CLASSES
from decentralized.visualization.reading.alone_comparison import AloneComparison
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.report.curves import Line, Panel
from decentralized.visualization.report.html_page import Cell, Table, Text, number
from decentralized.visualization.report.own_models import tabulate_own_models


def curves(run: Records) -> list[Panel]:
    """Metric and loss of every worker, and how far they are from each other."""
    panels, names = [], [f"worker {name}" for name in run.owners]
    for measure in (run.metric, run.shown.loss):
        what, lines = measure.name, []
        rows = [(line["round"], line[f"worker_val_{what}"]) for line in run.lines if f"worker_val_{what}" in line]
        if rows:
            x_T, y_TN = np.array([x for x, _ in rows], dtype=float), np.array([y for _, y in rows], dtype=float)
            lines += [Line(names[k], x_T, y_TN[:, k]) for k in range(y_TN.shape[1])]
        if measure is run.shown.loss:
            lines.append(Line("training, mean of workers", *series(run.lines, "round", "train_loss"), "training"))
        lines.append(Line("mean of workers", *series(run.lines, "round", f"val_{what}"), "mean"))
        model = series(run.lines, "round", f"consensus_val_{what}")
        lines += [Line("averaged model", *model, "consensus")] if len(model[0]) else []
        words = f"validation {measure.words}{measure.units}"
        title = "Loss" if measure is run.shown.loss else f"Validation {measure.words}"
        panels.append(Panel(title, "round", words, lines, percent=measure.is_accuracy))
    x_T, y_T = series(run.lines, "round", "consensus_distance")
    if len(x_T) > 1:
        distance = Line("consensus distance", x_T[1:], y_T[1:], "mean")
        title = "Distance of the workers from their mean"
        panels.append(Panel(title, "round", "consensus distance (RMS)", [distance], log=bool((y_T[1:] > 0).all())))
    return panels


def costs(run: Records) -> Table:
    """Rounds, seconds, bytes."""
    rows: list[list[str | Cell]] = []
    simulated = [run.config.get(name) for name in ("latency_ms", "bandwidth_mbps", "speed_spread")]
    for name, key, show in COSTS:
        if run.summary.get(key) is not None and (key != "virtual_seconds" or any(simulated)):
            rows.append([name, show(run.summary[key])])
    return Table("Cost", ["quantity", "value"], rows)


def workers(run: Records) -> Table:
    """A row a worker: samples, commonest class, how good it ended, what its data did."""
    head, columns = ["worker"], [[Cell(name, k) for k, name in enumerate(run.owners)]]
    if run.stage_folder.has_labels:
        counts_NC, (_, names) = run.class_counts, run.labels
        size_N = counts_NC.sum(1)
        head += ["training samples", f"most frequent {run.shown.group}"]
        columns.append([Cell(f"{size:,}", int(size)) for size in size_N])
        most_N = counts_NC.argmax(1)
        share_N = counts_NC.max(1) / np.maximum(size_N, 1)
        columns.append([Cell(f"{names[c]} ({s:.0%})", float(s)) for c, s in zip(most_N, share_N, strict=True)])
    figure_N = run.result.workers_N
    if figure_N is not None and len(figure_N) == len(run.owners):
        own, every = run.summary.get("worker_test_samples"), run.summary.get("test_samples")
        where = f" on {own:,} of {every:,} samples" if own != every else " on all test samples"
        head.append(f"test {run.metric.words}{run.metric.units}{where}")
        columns.append([Cell(run.metric.text(value), float(value)) for value in figure_N])
    sums = {name: view["worker_influence"] for name, view in run.node_views.items()}
    verdict = run.run_folder.read_worker_verdict()
    if verdict and verdict["scores"] is not None:  # the sums of other methods can blame clean workers
        sums = {"if": verdict["scores"]}
    for name, sums_N in sums.items():
        if len(sums_N) == len(run.owners):
            head.append(f"influence ({name})")
            columns.append([number(value, "+.3g") for value in sums_N])
    if run.bad["bad_workers"]:
        head.append("corrupted")
        columns.append([Cell("yes" if k in run.bad["bad_workers"] else "") for k in range(len(run.owners))])
    return Table("Data and results by worker", head, list(zip(*columns, strict=False)))


def tabulate_owners(gains: OwnerGains | None, comparison: AloneComparison = None) -> list[Table | Text]:
    """Return each owner's choice of models where it has a personal one, and then the results of the networks."""
    return [*tabulate_own_models(comparison), *tabulate_networks(gains)]


def tabulate_networks(gains: OwnerGains | None) -> list[Table | Text]:
    """Return a row for each owner, with its results alone and in this run, and what they mean."""
    if gains is None:
        return []
    rows = [*gains.owners, gains.total]
    head = ["owner", "its test samples"]
    columns = [[Cell(row.name) for row in rows], [Cell(f"{row.samples:,}", row.samples) for row in rows]]
    for heading, metric, pairs in gains.list_columns():
        for side in (0, 1) if gains.has_alone else (1,):
            head.append(f"{heading}, {gains.model if side else 'network alone'}")
            columns.append([Cell(format_figure(metric, pair[side]), pair[side]) for pair in pairs])
    unit, seeds = f" ({gains.metric.unit})" * bool(gains.metric.unit), f", mean of {gains.seeds} seeds"
    caption = f"Test {gains.metric.words}{unit} by owner{seeds * (gains.seeds > 1)}"
    note = "Together: the averaged model. " if gains.has_consensus else "In this run: the model of the owner's worker. "
    note += "Network alone: the same training on the owner's samples only. " * gains.has_alone
    note += "A dash means that the owner has no test samples or has not trained"
    note += ", or its test samples are all of one class." if gains.has_auroc else "."
    return [Table(caption, head, list(zip(*columns, strict=True))), Text(note, "note")]


def right_and_wrong(run: Records) -> list[Table]:
    """How good the model is by class."""
    parts = []
    for key, values in run.summary.items():
        is_by_class = key.startswith("test_") and key.endswith("_by_class") and isinstance(values, dict)
        if is_by_class and not 0 < len(values) <= MOST_NAMED_CLASSES:  # a plot has the values of a few
            name = key.removeprefix("test_").removesuffix("_by_class")
            spec = ".1%" if name == "accuracy" else ".3f"
            rows = [[group, number(value, spec)] for group, value in values.items()]
            parts.append(Table(f"Test {spell_metric(name)} by {run.shown.group}", [run.shown.group, "value"], rows))
    return parts


def name_workers(run: Records, workers: list[int]) -> str:
    """Return a list of workers, with the names of the owners that they are."""
    owners = dict(enumerate(run.owners))
    return ", ".join(owners.get(k, str(k)) for k in workers)


def on_purpose(run: Records) -> list[Text]:
    """What was made bad on purpose."""
    said = []
    if bad := run.summary.get("byzantine"):
        workers = name_workers(run, bad["workers"])
        said.append(f"Workers {workers} sent corrupted parameters on purpose ({bad['attack']}).")
    if run.bad["bad_workers"]:
        said.append(f"The data of workers {name_workers(run, run.bad['bad_workers'])} were corrupted on purpose.")
    if run.bad["flipped"]:
        said.append(f"{len(run.bad['flipped']):,} training labels were flipped on purpose.")
    return [Text(text, "note") for text in said]


def faults(run: Records) -> list[Text]:
    """What went wrong in the run."""
    said = []
    if run.summary.get("isolated"):
        named = name_workers(run, run.summary["isolated"])
        said.append(f"Workers isolated because their parameters were no longer finite: {named}.")
    measured = any("val_loss" in line for line in run.lines)  # what is null in the file is not in the line
    diverged = [line for line in run.lines if measured and line.get("val_loss") is None]
    if diverged:
        said.append(f"The validation loss was not finite in {len(diverged)} logged rounds, first in round "
                    f"{diverged[0]['round']:.0f}.")  # fmt: skip
    return [Text(text, "bad") for text in said]


def settings(run: Records) -> list[Table]:
    """Every flag, and versions."""
    changed = [[name, setting_text(value)] for name, value in run.config.items() if value not in (None, [], "")]
    parts = [Table("Flags", ["flag", "value"], [[f"--{name}", value] for name, value in changed])]
    about = {**run.config_file.get("versions", {}), **run.config_file.get("execution", {})}
    about |= {key: run.config_file[key] for key in ("git_revision", "machine") if run.config_file.get(key)}
    rows = [[name, setting_text(value)] for name, value in about.items()]
    return [*parts, Table("Versions and execution", ["item", "value"], rows)]


COSTS = (
    ("rounds", "rounds", lambda v: Cell(f"{v:,}", v)),
    ("epochs", "epochs", lambda v: number(v, "g")),
    ("time in the rounds of stage 1", "seconds", lambda v: number(v, ".3g", " s")),
    ("training samples per second", "samples_per_second", lambda v: number(v, ",.0f")),
    ("simulated time", "virtual_seconds", lambda v: number(v, ".4g", " s")),
    ("messages", "messages", lambda v: Cell(f"{v:,}", v)),
    ("bytes sent", "bytes", lambda v: Cell(bytes_text(v), v)),
    ("bytes between processes", "crossed_bytes", lambda v: Cell(bytes_text(v), v)),
    ("consensus distance at the end", "consensus_distance", lambda v: number(v, ".3g")),
)
