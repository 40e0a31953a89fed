"""The section on the labels that seem wrong (``check_labels``)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.schema import LabelCheck, LabelReview, SampleCounts, Tally
from decentralized.visualization.report.html_page import Cell, Commands, Picture, Review, Table, Text, number

NEXT_STEP = "Then add this to the command that trained the run (with another run name, if it has one):"
CAVEAT = "this is the model's estimate; it misses mistakes that many labels share, unless it learns from trusted labels"


def summarize_counts(counts: SampleCounts | None) -> list[Text]:
    """Return the numbers of the samples that the CSV files mark."""
    if counts is None or not counts["lines"]:
        return []
    details = [f"wrong labels by the rule that decided: {counts['rules']}"] if counts["rules"] else []
    return [Text(make_sentence("; ".join(counts["lines"])), details=details)]


def summarize_check(check: LabelCheck | None) -> list[Text]:
    """Return the verdict for the top of the page."""
    if check is None or not check["lines"]:
        return []
    if check["has_wrong_labels"]:
        kind = "bad"
    elif check["is_unsure"]:
        kind = "unknown"
    else:
        kind = "good"
    return [Text(make_sentence(check["lines"][0]), kind, details=[CAVEAT])]


def list_check_parts(check: LabelCheck | None, drawn: Sequence[Picture], next_step: str = NEXT_STEP) -> list[Any]:
    """Return the sentences, the most suspicious samples, and the numbers by part and owner."""
    if check is None:
        return [*drawn]
    review = check["review"]
    return [
        Text(" ".join(map(make_sentence, check["lines"]))),
        *([*drawn, tabulate_suspects(check)] if review is None else list_review_parts(check, review, next_step)),
        tabulate_counts("Wrong labels by part of the data", "part", check["parts"]),
        tabulate_counts("Wrong labels by owner", "owner", check["owners"]),
    ]


def list_review_parts(check: LabelCheck, review: LabelReview, next_step: str) -> list[Text | Commands | Review]:
    """Return the samples with their choices, and how to use them."""
    shown, called = len(review["samples"]), sum(part["called"] for part in check["parts"])
    sentences = [
        f"These are the {shown:,} most suspicious samples. Keep, change or leave out each one, and save the file.",
        "Your data are not changed.",
    ]
    if review["earlier"] or any(sample["original"] != sample["label"] for sample in review["samples"]):
        sentences.append("The file includes the corrections of this run, so it replaces the earlier file.")
    if called > shown:
        sentences.append(f"{called - shown:,} more are probably wrong: {RunFolder.label_table_path} has all samples.")
    return [
        Text(" ".join(sentences)),
        Commands([("--corrections corrections.csv", next_step)]),
        Review(review["kind"], review["names"], review["samples"], review["earlier"]),
    ]


def tabulate_suspects(check: LabelCheck) -> Table:
    """Return the most suspicious samples of a check without a review: that of an older version."""
    has_content = any(suspect["content"] for suspect in check["suspects"])
    head = ["rank", "label", "suggested", "probability"]
    if has_content:
        head.append("sample")
    head += ["source", "part", "owner"]

    rows = []
    for rank, suspect in enumerate(check["suspects"], start=1):
        suggestion = (suspect["suggested"] or "none") if suspect["is_wrong"] else ""
        row: list[str | Cell] = [number(rank, "d"), suspect["label"], suggestion, number(suspect["probability"], ".2g")]
        if has_content:
            row.append(suspect["content"])
        row += [suspect["source"], suspect["part"], suspect["owner"]]
        rows.append(row)
    return Table(f"The most suspicious labels ({RunFolder.label_table_path} has all samples)", head, rows)


def tabulate_counts(caption: str, name: str, tallies: Sequence[Tally]) -> Table:
    """Return how many labels of each group seem wrong."""
    rows: list[list[str | Cell]] = [
        [
            one["name"], number(one["samples"], ",.0f"), number(one["estimate"], ",.0f"),
            number(100 * one["estimate"] / max(1, one["samples"]), ".1f", " %"), number(one["called"], ",.0f"),
        ]
        for one in tallies
    ]  # fmt: skip
    return Table(caption, [name, "samples", "wrong, estimated", "share", "with a suggested label"], rows)


def make_sentence(line: str) -> str:
    """Return a line of the terminal as a sentence."""
    return f"{line[:1].upper()}{line[1:]}."
