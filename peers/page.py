"""The result of one owner, as the lines that its commands print and as its report. Both are made from records alone."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.peers.agreement.slips import WARNING
from decentralized.peers.learning.own_results import digest_model
from decentralized.peers.owner_folder import read_warnings
from decentralized.peers.pruning.stored_prunings import list_pruning_headlines, list_pruning_parts, summarize_prunings
from decentralized.peers.upgrade import find_slips
from decentralized.storage.checked_json import Count, Estimate, Number, Record, read_json
from decentralized.storage.cleaned_files import find_latest
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import PICKED
from decentralized.storage.run_files import read_metrics
from decentralized.storage.run_result import Result
from decentralized.storage.schema import LabelCheck
from decentralized.storage.score_files import read_scores
from decentralized.storage.sentences import describe_constant_answer, describe_model_difference
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.wording import count_noun, format_bytes
from decentralized.visualization.reading import alone_comparison
from decentralized.visualization.reading.alone_comparison import AloneComparison, Verdict
from decentralized.visualization.reading.own_table import RARE_CLASS, OwnTable, has_rare_class, read_test_classes
from decentralized.visualization.reading.sample_scores import Row, load_rows
from decentralized.visualization.report.checked_labels import list_check_parts, make_sentence, summarize_check
from decentralized.visualization.report.copied_samples import list_copy_parts
from decentralized.visualization.report.curves import Line, Panel
from decentralized.visualization.report.html_page import Headline, Report, Section, Table, Text, number
from decentralized.visualization.report.own_models import tabulate_own_models
from decentralized.visualization.report.summary import describe_owner_gain, list_owner_headlines

SHOWN = 20  # samples at each end of the scores
NEXT_STEP = "to correct labels, choose in the report, and add --corrections FILE to the team's 'next' run"
PRIVATE_NEXT_STEP = "the guarantee of a later private run does not cover edits that you make because of this check"
NEXT_STEP_IN_REPORT = (
    "Then one owner makes a new team file (python -m peers next TEAM, with this run's team file), and all train with "
    "it. Add this to your own command:"
)


@dataclass(frozen=True)
class TeamResult:
    """Hold what summary.json says under ``team``. ``value``: the first metric on the test samples of all owners;
    ``alone``: that of this owner's own training on its own; ``lead``: of the team's model over it."""

    owner: str
    owners: list[str]
    without: list[str]
    absences: list[str]
    is_common: bool
    value: Number
    test_samples: Count
    sent_bytes: Count
    received_bytes: Count
    alone: Number | None
    alone_auroc: Number | None
    lead: Estimate | None
    other_files: list[str] | None  # the owners whose model file differs; None where files were not compared
    old_model: list[str] | None = None  # the comparison with the model of the team's previous run
    epsilon: float | None = None  # of a private run, whose ``value`` and ``test_samples`` have noise
    value_deviation: Number | None = None  # of that noise
    has_picked_checks: bool | None = None  # this owner has


def read_results(run: RunFolder) -> tuple[Result, TeamResult]:
    """Return the result of an owner, and what it knows of the team's."""
    if not run.stage1.is_finished:
        raise UsageError(f"the run {run} has not ended: continue it with python -m peers train.")
    summary, path = read_json(run.stage1.summary_path), run.stage1.summary_path
    return Result.of(summary, path), Record(path, summary).get("team", TeamResult)


def compare_with_alone(own: Result, team: TeamResult, is_class_rare: bool = False) -> Verdict:
    """Return the result on the own test samples, together and alone."""
    metric = own.metric
    subject = f"{metric.words} on your {count_noun(own.test_samples, 'test sample')}"
    has_finite_loss = own.loss is not None and np.isfinite(own.loss)  # else the training has diverged
    if has_finite_loss and (own.value is None or np.isnan(own.value)):
        return Verdict(f"{subject}: not known, as these samples are too few", "unknown")
    line = f"{subject}: {metric.format(own.value)} together"
    if team.alone is None:
        return Verdict(line)
    line += f", {metric.format(team.alone)} alone"
    if team.lead is None:
        return Verdict(f"{line}; these samples are too few to compare", "unknown")
    if is_class_rare:
        return Verdict(f"{line}; {RARE_CLASS}", "unknown")
    if own.is_constant:
        return Verdict(f"{line}: the team's model always gives the same answer", "bad")
    mean, low, high = team.lead
    change = metric.format_change((mean, low, high))
    is_clear = low > 0 or high < 0
    if not is_clear:
        return Verdict(f"{line}: no clear difference, {change}", "unknown")
    if (mean > 0) == metric.higher_is_better:
        return Verdict(f"{line}: better together, {change}", "good")
    return Verdict(f"{line}: worse together, {change}", "bad")


def compare_models(run: RunFolder, own: Result, team: TeamResult) -> tuple[AloneComparison, list[str]]:
    """Return the comparison with one model alone, and a line with the AUROC if both classes have enough samples."""
    if team.has_picked_checks:
        return Verdict(f"together or alone: {PICKED}", "unknown"), []
    is_class_rare = has_rare_class(read_test_classes(run.stage1))
    comparison = alone_comparison.choose_comparison([run.stage1], compare_with_alone(own, team, is_class_rare))
    if is_class_rare or own.others.get("auroc") is None:
        return comparison, []
    line = f"AUROC on your test samples: {own.others['auroc']:.3f} together"
    if team.alone_auroc is not None and isinstance(comparison, Verdict):  # in a table, "alone" may be another model
        line += f", {team.alone_auroc:.3f} alone"
    return comparison, [line]


def read_label_check(run: RunFolder) -> LabelCheck | None:
    """Return the check of the labels with its estimate as a suggestion: another model gives another number."""
    check = run.read_label_check()
    if check and check["has_wrong_labels"] and (estimate := round(sum(part["estimate"] for part in check["parts"]))):
        samples = sum(part["samples"] for part in check["parts"])
        check["lines"][0] = f"about {estimate:,} of {samples:,.0f} labels are worth checking"
    return check


def describe_scope(own: Result, team: TeamResult) -> str:
    """Return what the team's figure is of. Areas under curves do not add up over owners."""
    if team.epsilon is not None:
        return describe_noisy_scope(team.test_samples, team.value_deviation)
    is_sum = own.metric.name in ("accuracy", "rmse")
    return f"on the {team.test_samples:,} test samples of all owners" if is_sum else "as a weighted mean over owners"


def describe_noisy_scope(persons: int, deviation: float | None) -> str:
    """Return what the accuracy of a private team is of, and how much noise it has."""
    scope = f"on about {count_noun(persons, 'test person')} of all owners"
    if deviation is None or not np.isfinite(deviation):
        return scope
    return f"{scope}, with noise of about {min(100.0, 100 * deviation):.1f} points"


def describe_noisy_accuracy(accuracy: float | None, persons: int, deviation: float | None) -> str:
    """Return the test result of a private team."""
    if accuracy is None or np.isnan(accuracy):
        return "the accuracy of the team is not known: the noise hides so few test persons"
    return f"accuracy {describe_noisy_scope(persons, deviation)}: {100 * accuracy:.1f} %"


def describe_holders(team: TeamResult) -> str:
    """Return which owners have the same model file, as far as they have compared it."""
    if not team.is_common:
        return "only you have this model: the owners have not all communicated"
    if team.epsilon is not None:
        return f"epsilon {team.epsilon:g}; only this file may be handed on"
    if team.other_files is None:
        return "compare this digest with the other owners"
    if team.other_files:
        return f"not the same file at {', '.join(team.other_files)}: compare your versions of PyTorch and its libraries"
    return "all owners that finished have this file" if team.without else "all owners have this file"


def describe_model(run: RunFolder, own: Result, team: TeamResult) -> list[str]:
    """Return the result of the whole team, and the digest of the model."""
    result = f"{own.metric.words} {describe_scope(own, team)}: {own.metric.format(team.value)}"
    if team.epsilon is not None:
        result = describe_noisy_accuracy(team.value, team.test_samples, team.value_deviation)
    return [result, f"model {digest_model(run.stage1)} ({describe_holders(team)}): {run.stage1.model_path}"]


def describe_result(run: RunFolder) -> tuple[list[str], list[str]]:
    """Return the lines that end a training, and those on owners that were left out."""
    own, team = read_results(run)
    comparison, auroc_lines = compare_models(run, own, team)
    lines = alone_comparison.describe_alone_comparison(comparison).split("\n")
    lines += [*auroc_lines, *describe_model(run, own, team)]
    lines += team.old_model or []
    if check := read_label_check(run):
        lines.append(f"{check['lines'][0]}; {find_latest(run.label_table_path)}")
        if check["has_wrong_labels"]:
            lines.append(NEXT_STEP if team.epsilon is None else PRIVATE_NEXT_STEP)
    return [*lines, describe_traffic(own, team), *(WARNING + slip for slip in list_slips(run))], team.absences


def list_slips(run: RunFolder) -> list[str]:
    """Return the warnings of the agreement, which every result repeats."""
    agreed = Record(run.agreed_path, read_json(run.agreed_path))
    slips = agreed.get("slips", list[str]) if agreed.has("slips") else find_slips(agreed.get("notes", list[str]))
    return [show_text(slip, 1000) for slip in slips]


def list_warnings(run: RunFolder, own: Result) -> list[str]:
    """Return each warning that the terminal has shown. Older runs have kept only those that their summary gives."""
    summary = read_json(run.stage1.summary_path)
    lines = [*list_slips(run), *read_warnings(run.path)]
    if own.is_constant:
        lines.append(describe_constant_answer(summary, read_json(run.stage1.config_path)["config"]))
    if own.model_difference:
        lines.append(describe_model_difference(summary))
    return list(dict.fromkeys(lines))


def describe_traffic(own: Result, team: TeamResult) -> str:
    """Return the rounds and the bytes of the training."""
    sent, received = map(format_bytes, (team.sent_bytes, team.received_bytes))
    return f"{count_noun(round(own.rounds), 'round')}; {sent} sent and {received} received"


def describe_scores(run: RunFolder) -> str:
    """Return what the scores are, and whether they are exact."""
    record = read_scores(run.locate_scores("cascade"))
    settings = record["settings"]
    line = (
        f"cascade scores (exact derivatives through the training) of your {len(record['scores']):,} training samples; "
        f"a sample with a negative score has raised the {settings['options']['objective']} on the owners' validation "
        "samples"
    )
    if settings["without"]:
        line += f"; they are approximate, without {', '.join(settings['without'])}"
    return line


def make_report(folder: Path) -> Report:
    """Return the report of an owner."""
    run = RunFolder(folder)
    agreed = Record(run.agreed_path, read_json(run.agreed_path))
    (own, team), check = read_results(run), read_label_check(run)
    metric = own.metric
    headlines = list_pruning_headlines(run)
    headlines += [Headline(f"{metric.words} together", metric.format(own.value), "on your test samples")]
    comparison, auroc_lines = compare_models(run, own, team)
    alone = comparison.total.values["alone"] if isinstance(comparison, OwnTable) else team.alone
    if alone is not None and np.isfinite(alone):
        headlines.append(Headline(f"{metric.words} alone", metric.format(alone), "on the same samples"))
    headlines += list_owner_headlines(comparison)
    headlines.append(Headline(f"{metric.words} of the team", metric.format(team.value), describe_scope(own, team)))
    summary = [
        *summarize_prunings(run),
        Text(f"{team.owner} is one of the owners {', '.join(team.owners)}."),
        *describe_owner_gain(comparison),
        *(Text(make_sentence(line)) for line in auroc_lines),
        *([Text(f"{line}.", "bad") for line in team.absences] or [Text("No owner was left out of any round.", "good")]),
        *(Text(make_sentence(line), "bad") for line in list_warnings(run, own)),
        *(Text(make_sentence(line)) for line in team.old_model or []),
        *summarize_check(check),
        *(Text(make_sentence(line)) for line in (describe_model(run, own, team)[1], describe_traffic(own, team))),
    ]
    has_scores = run.locate_scores("cascade").is_dir()
    summary += [Text(make_sentence(describe_scores(run)))] if has_scores else []
    facts = [line.split(None, 1) for key in ("team", "agreed") for line in agreed.get(key, list[str])]
    leaving = [Text(make_sentence(line.strip(" :"))) for line in agreed.get("leaving", list[str])]
    sections = [
        Section("Pruning", list_pruning_parts(run), is_leading=True),
        Section("Which model to use", tabulate_own_models(comparison)),
        Section("Training", draw_curves(run, own)),
        Section("Scores", tabulate_scores(run) if has_scores else []),
        Section("Wrong labels", list_check_parts(check, [], NEXT_STEP_IN_REPORT)),
        Section("Duplicates", list_copy_parts(run, run.stage1)),
        Section("What was agreed", [
            Table("The team and its run", ["", ""], facts),
            *(Text(make_sentence(note), "note") for note in agreed.get("notes", list[str])),
        ]),
        Section("What left this machine", leaving),
    ]  # fmt: skip
    return Report(folder.resolve().name, summary, [one for one in sections if one.parts], headlines=headlines)


def draw_curves(run: RunFolder, own: Result) -> list[Panel]:
    """Return the curves of the owner's model on its own validation samples, in the team and alone."""
    logs = {"together": read_metrics(run.stage1)} | (
        {"same network without the team": read_metrics(run.alone)} if run.alone.is_finished else {}
    )
    if len(logs["together"]) < 3:  # ridge has only its start and its solution
        return []

    def read_curve(name: str, key: str) -> Line:
        x_T, y_T = (np.array([line.get(one) for line in logs[name]], dtype=float) for one in ("epoch", key))
        return Line(name, x_T, y_T, "consensus" if name == "together" else "training")

    return [
        Panel(f"Your model's {words} on your validation samples", "epoch", words,
              [read_curve(name, f"val_{key}") for name in logs], percent=key != "loss" and own.metric.is_share)
        for key, words in ((own.metric.name, own.metric.words), ("loss", "loss"))
    ]  # fmt: skip


def tabulate_scores(run: RunFolder) -> list[Any]:
    """Return the samples with the lowest and the highest scores."""
    rows = sorted(load_rows(run.path, "cascade"), key=lambda row: row.score)
    harmful_rows = [row for row in rows if row.score < 0]
    helpful_rows = [row for row in reversed(rows) if row.score > 0]
    has_text = any(row.text for row in rows)
    tables = []
    if harmful_rows:
        tables.append(tabulate_samples("The samples that harmed most", harmful_rows[:SHOWN], has_text))
    if helpful_rows:
        tables.append(tabulate_samples("The samples that helped most", helpful_rows[:SHOWN], has_text))
    return tables


def tabulate_samples(title: str, rows: list[Row], has_text: bool) -> Table:
    """Return a table of some scored samples."""
    headings = ["score", "label", "source", "sample"] if has_text else ["score", "label", "source"]
    cells: list[list[Any]] = [[number(row.score, "+.3g"), row.label, row.source, row.text] for row in rows]
    return Table(title, headings, [line[: len(headings)] for line in cells])
