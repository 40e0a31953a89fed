"""The section on payments in the report of a run."""

from __future__ import annotations

from pathlib import Path

from decentralized.ledger.plots import said
from decentralized.storage.run_files import read_record
from decentralized.visualization.report.html_page import Cell, Picture, Section, Table, Text, number


def make_section(folder: Path, drawn: dict[str, list[Picture]]) -> Section:
    """Return who gets what, by which scores. Raises UsageError of a damaged record."""
    record = read_record(folder / "payout.json", "workers", "evidence", "list")
    budget = int(record["list"]["budget"])
    rows = [
        [Cell(str(row["worker"]), row["worker"]), number(row["value"], "+.4g"),
         Cell(f"{row['amount']:,}", row["amount"]), number(row["amount"] / budget, ".1%"), row["account"]]
        for row in record["workers"]
    ]  # fmt: skip
    head = ["worker", "value", "amount", "of the budget", "account"]
    text = Text(f"A budget of {budget:,} is split by {said(record['evidence'])}.")
    return Section("Payments", [text, *drawn.pop("Payments", []), Table("Payments", head, rows)])
