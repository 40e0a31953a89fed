"""Sections on influence: scores, whether they can be believed, what pruning by them was worth."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import (
    REFITS,
    has_too_few_seeds,
    list_sweep_notes,
    name_change,
    name_pruning,
    spell_method,
)
from decentralized.storage.run_files import read_json
from decentralized.storage.schema import Cause, Explanation
from decentralized.storage.score_files import name_with_formula
from decentralized.storage.score_sentences import describe_ceiling, describe_explainer
from decentralized.storage.upgrade import upgrade_explanations
from decentralized.visualization.drawing.measures import Measure
from decentralized.visualization.plots.pruning_plots import name_baselines, prunings
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.reading.sample_scores import find_scores, load_rows
from decentralized.visualization.reading.stage_groups import add_progress
from decentralized.visualization.report.html_page import Cell, Picture, Section, Table, Text, number
from decentralized.visualization.report.summary import capitalize

EXTREMES = 12  # samples of each end in a table
LETTERS = 40  # of a text that is quoted


def scores(run: Records, drawn: Sequence[Picture]) -> list[Any]:
    """How scores are spread, and the samples at both ends, of each method that was looked at."""
    parts: list[Any] = [picture for picture in drawn if picture.of not in run.scored]
    for method in run.scored:
        of_method = [picture for picture in drawn if picture.of == method]
        if not of_method:
            continue  # scored for an audit or a sweep alone
        parts += of_method
        if not run.stage_folder.has_labels:
            continue  # an old run, which does not say whose samples are what
        rows = [row for row in load_rows(run.stage, method) if np.isfinite(row.score)]
        rows.sort(key=lambda row: row.score)
        flipped = set(run.bad["flipped"])
        name = spell_method(name_with_formula(find_scores(run.stage, method)))
        for title, chosen in (
            (f"Samples with the lowest scores by {name}", rows[:EXTREMES]),
            (f"Samples with the highest scores by {name}", rows[: -EXTREMES - 1 : -1]),
        ):
            head = ["sample", "score", "worker", run.shown.group, "source"] + ["text"] * bool(rows and rows[0].text)
            table = [
                [Cell(str(row.id), row.id), number(row.score, "+.3g"), _owner(row.owner), row.label, row.source]
                + [row.text] * bool(row.text)
                + ([("flipped label" if row.id in flipped else "")] if flipped else [])
                for row in chosen
            ]
            parts.append(Table(title, head + ["corrupted"] * bool(flipped), table))
    return parts


def _quoted(sample: Cause | Explanation) -> str:
    """How a text begins; nothing of other samples."""
    return f" “{sample['text'][:LETTERS]}”" if sample["text"] is not None else ""


def _located(sample: Cause | Explanation) -> str:
    """Return the file or the row of a sample in brackets; nothing where the record lacks it."""
    return f" ({sample['source']})" if sample["source"] else ""


def explanations(run: Records) -> list[Any]:
    """What ``--explain`` found: the samples to look at first for each prediction."""
    folder, rows = run.run_folder, []
    if not folder.explain_path.is_file():
        return []
    owners = dict(enumerate(run.owners))
    explained = folder.read_explanations()
    record = upgrade_explanations(read_json(folder.explain_path))
    method = Text(f"{capitalize(describe_explainer(record))}.", "note")
    if record.get("has_rows"):
        return [method, *(tabulate_rows(one, owners) for one in explained)]
    for one in explained:
        probability = "" if one["probability"] is None else f" ({100 * one['probability']:.0f} %)"
        named = [
            "; ".join(
                f"label {s['label']}, worker {owners.get(s['worker'], '?')}{_located(s)}{_quoted(s)}"
                for s in causes[:3]
            )
            for causes in (one["harmed"], one["helped"])
        ]
        name = one["query"] + _located(one) + _quoted(one)
        rows.append([name, one["predicted"] + probability, one["truth"] or "", *named])
    of_scores = "training samples with the lowest scores for this prediction", "with the highest scores"
    head = ["sample", "predicted", "label", *of_scores]
    return [method, Table("Training samples behind each prediction", head, rows)]


def tabulate_rows(one: Explanation, owners: Mapping[int, str]) -> Table:
    """Return the values of a row that is explained, and those of the training rows behind its prediction."""
    probability = "" if one["probability"] is None else f" ({100 * one['probability']:.0f} %)"
    rows = [[one["query"] + _located(one), one["truth"] or "", "", one["text"] or ""]]
    for what, causes in ("lowest scores", one["harmed"]), ("highest scores", one["helped"]):
        rows += [[what + _located(s), s["label"], owners.get(s["worker"], "?"), s["text"] or ""] for s in causes[:3]]
    caption = f"{one['query']}: predicted {one['predicted']}{probability}, and the training rows behind it"
    return Table(caption, ["row", "label", "worker", "values"], rows)


def _owner(text: str) -> Cell:
    """A worker by its number, which its name begins with."""
    return Cell(text, float(text.split()[0]))


def belief(run: Records, drawn: Sequence[Picture]) -> list[Any]:
    """The audit: LDS and its picture."""
    if run.audit is None:
        return [*drawn]
    rows = []
    for name, method in run.audit["methods"].items():
        low, high = method["interval"] or (np.nan, np.nan)
        title = spell_method(name, method.get("is_centred"))
        rows.append([title, number(method["lds"], ".3f"), number(low, ".3f"), number(high, ".3f")])
    notes = []
    if (ceiling := run.audit.get("ceiling")) is not None:
        rows.append(["ceiling", number(ceiling, ".3f"), "", ""])
        notes.append(Text(f"{capitalize(describe_ceiling(ceiling))}.", "note"))
    table = Table(
        f"Rank correlation of predicted and actual change over {len(run.audit['actual'])} retrainings, each "
        f"without {100 * run.audit['fraction']:.3g}% of the samples (LDS)",
        ["method", "LDS", "from", "to (95 %)"], rows,
    )  # fmt: skip
    return [table, *notes, *drawn, *single(run)]


def single(run: Records) -> list[Table]:
    """How well each method predicts the loss of a single test sample."""
    found = run.audit_file.get("queries") or {}
    rows = [
        [spell_method(name), number(one["mean"], ".3f"), *(number(end, ".3f") for end in one["interval"]),
         number(one["above_0.8"], ".0%")]
        for name, one in found.get("methods", {}).items()
    ]  # fmt: skip
    if "ceiling" in found:
        rows.append(["ceiling", number(found["ceiling"], ".3f"), "", "", ""])
    title = f"The same for the loss of each of {len(found.get('samples', []))} test samples"
    return [Table(title, ["method", "mean LDS", "from", "to (95 %)", "samples above 0.8"], rows)] if rows else []


def title_retraining(run: Records) -> str:
    """Return the title of the section on the stages 2."""
    algorithms = [record["algorithm"] for record in run.comparisons]
    if run.run_folder.sweep_path.is_file():
        algorithms += run.run_folder.read_sweep()["methods"]
    return f"{capitalize(name_change(algorithms))} and retraining"


def list_pruning_sections(run: Records, metric: Measure, drawn: Sequence[Picture]) -> list[Section]:
    """Return the section that leads the report, with the tables and the loss figure, and one with the other figures."""
    parts = pruned(run, metric, drawn)
    others = [part for part in parts if isinstance(part, Picture) and part.path.stem not in ("loss", "sweep")]
    leading = Section(title_retraining(run), [part for part in parts if part not in others], is_leading=True)
    return [leading, Section("Each comparison", others)]


def pruned(run: Records, metric: Measure, drawn: Sequence[Picture]) -> list[Any]:
    """The prunings of a run, or of its seeds, against their random controls, and sweeps."""
    parts: list[Any] = []
    if paths := run.comparison_paths:
        rows = []
        has_intervals = not any(map(has_too_few_seeds, run.comparisons))
        change = name_change([record["algorithm"] for record in run.comparisons])
        stages = prunings(run.comparisons)
        baselines = name_baselines(stages)
        blanks = [""] * (1 + len(baselines))
        for row in stages:
            ends = row.final.ends or (np.nan, np.nan)
            over = [_difference(getattr(row, field), metric, has_intervals) for field in baselines]
            figure = Cell(metric.text(row.final.mean), row.final.mean)
            rows.append([add_progress(row.name, row.final.progress), figure, _ends(ends, metric), *over])
        for record in run.comparisons:
            for name, refit in (record["refits"] or {}).items():
                accuracy = refit["test_accuracy"]
                judge = f", judged by {record['judge']}" if record["judge"] and name == "stage2" else ""
                row = [REFITS[name] + judge, Cell(metric.text(accuracy), accuracy), *blanks]
                if row not in rows:
                    rows.append(row)
        judges = {record["judge"]: record["judge_accuracy"] for record in run.comparisons if record["judge"]}
        for judge, accuracy in judges.items():
            rows.append([f"the judge itself, {judge}", Cell(metric.text(accuracy), accuracy), *blanks])
        spread = "interval" if run.comparisons[0]["seeds"] == 1 else "mean ± standard deviation"
        head = ["run", f"test {metric.words}", spread, *(f"against {name}" for name in baselines.values())]
        parts.append(Table(f"Models after {change} and retraining", head, rows))
        for path in paths:
            parts += shares(path)
        if len(paths) == 1 and paths[0].stem != "comparison":  # the sheet of all prunings would repeat the table
            drawn = [picture for picture in drawn if picture.path.stem != "comparison"]
    if run.run_folder.sweep_path.is_file():
        sweep = run.run_folder.read_sweep()
        choice = {key: sweep.get(key) for key in ("selection", "is_centred")}
        head = ["method", *(f"{ratio:.0%} kept" for ratio in sweep["ratios"])]
        rows = [
            [name_pruning({"algorithm": name, **choice}), *(Cell(metric.text(v), float(v)) for v in method["mean_R"])]
            for name, method in sweep["methods"].items()
        ]
        parts += [Table(f"Test {metric.words} by share of samples kept", head, rows)]
        parts += [Text(f"{capitalize(line)}.", "note") for line in list_sweep_notes(sweep)]
    return [*parts, *drawn]


def shares(path: Path) -> list[Table]:
    """How held-out parts of the validation set judged the shares that a comparison could have kept."""
    record, rows = RunFolder.read_shares(path), []
    if record is None:
        return []
    chosen, parts = record["chosen"], record["folds"]
    for row in record["shares"]:
        figures = [number(value, "+.4f") for value in (row["change"], *row["interval"])]
        rows.append([number(row["share"], ".4g"), *figures, "chosen" if row["share"] == chosen else ""])
    method = spell_method(record["algorithm"])
    title = f"Shares to keep by {method}, judged by {parts} held-out parts of the validation set"
    title += ": none lowers their loss, so all samples are kept" if chosen == 1 else ""
    return [Table(title, ["kept", "change of their loss", "from", "to (95 %)", ""], rows)]


def _difference(values: np.ndarray | None, metric: Measure, has_interval: bool) -> Cell:
    """A difference with its interval; accuracies in points."""
    if values is None or not np.isfinite(values[0]):
        return Cell("–")
    factor, digits = (100, 1) if metric.is_accuracy else (1, 3)
    mean, low, high = (factor * float(value) for value in values)
    ends = f" [{low:+.{digits}f}, {high:+.{digits}f}]" if has_interval and np.isfinite(low) else ""
    return Cell(f"{mean:+.{digits}f}{ends}".replace("-", "−"), mean)


def _ends(ends: tuple[float, float], metric: Measure) -> Cell:
    return Cell(" to ".join(metric.text(end) for end in ends), ends[0]) if np.isfinite(ends[0]) else Cell("–")
