"""Recall what the guesses of an older version decided about a table, so that its run keeps its columns and its split.

The run's columns.csv has these decisions. They become the words of the setting ``recorded_reading``. The words that
follow from the settings alone are added by storage/upgrade.py.
"""

from __future__ import annotations

import csv
import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.upgrade import COUNTED_NAMES
from decentralized.utils.errors import show_text
from decentralized.utils.registry import is_table_data

PERSON, COPY = "person:", "copy:"  # before the name of a column that was left out
INPUT = "input:"  # before one that was kept, although today's rules may take it for persons
CLIPPED = "clipped"  # a regression has read all numbers through the clip
MISSING_NA = "missing_na"  # NA was no owner
REMARKS = {"names persons": PERSON, "a copy of the label": COPY}  # which outlast a user's edits of the kinds
LAST_GUESSING = 19


def add_recorded_reading(path: str | os.PathLike[str], record: dict[str, Any]) -> dict[str, Any]:
    """Return the upgraded record of a stage with the setting ``recorded_reading``, if the stage needs it."""
    run_format, config = record.get("format"), record.get("config")
    is_guessed = isinstance(run_format, int) and run_format <= LAST_GUESSING
    if not is_guessed or not isinstance(config, dict) or not is_table_data(str(config.get("dataset_name"))):
        return record
    run = Path(path).resolve().parent.parent
    rows = _read_rows(run)
    words = list(config.get("recorded_reading", ()))
    for row in rows:
        if row["remark"] not in REMARKS:
            continue
        name = row["column"].removeprefix("'")
        prefix = INPUT if _is_dropped_by_others(run, name) else REMARKS[row["remark"]]
        words.append(prefix + name)
    if run_format == LAST_GUESSING:  # earlier ones have not looked for persons
        words += [INPUT + row["column"] for row in rows if _may_be_person_today(row)]
    if not any(row["kind"] in ("classes", "finding") for row in rows):
        words.append(CLIPPED)
    if any(row["kind"] == "owner" and "NA" in row["missing"].split("|") for row in rows):
        words.append(MISSING_NA)
    return record | {"config": config | {"recorded_reading": words}} if words else record


def _read_rows(run: Path) -> list[dict[str, str]]:
    """Return the rows of a run's columns.csv, or of the numbered file that took the place of an edited one."""
    usual = RunFolder(run).columns_path
    path = max(run.glob(f"{usual.stem}_[0-9].csv"), default=usual)
    try:
        with path.open(encoding="utf-8-sig", errors="replace", newline="") as file:
            rows = list(csv.DictReader(file, restval=""))
    except (OSError, csv.Error):
        return []
    return [row for row in rows if row.keys() >= {"column", "kind", "missing", "remark"}]


def _is_dropped_by_others(run: Path, name: str) -> bool:
    """Return whether a real owner has left out a column only because other owners took it for persons.

    Its columns.csv has the team's decision, but its split followed its own guess. Only a note has that guess."""
    try:
        notes = json.loads(RunFolder(run).agreed_path.read_bytes())["notes"]
        owner = json.loads((run / "owner.json").read_bytes())["owner"]
    except (OSError, ValueError, LookupError, TypeError):
        return False
    beginning = f"{show_text(name)} is left out by all, since it looks like an identifier at "
    for note in map(str, notes):
        if note.startswith(beginning):
            naming_owners = note.removeprefix(beginning).partition(":")[0]
            return owner not in naming_owners.split(", ")
    return False


def _may_be_person_today(row: dict[str, str]) -> bool:
    """Return whether a column was an input under a header with id or name."""
    is_input = row["kind"] in ("number", "category") and row["remark"] not in REMARKS
    return is_input and any(word in row["column"].lower() for word in ("id", "name"))


def recall_persons(words: Sequence[str]) -> dict[str, bool]:
    """Return for some columns whether they were taken for persons."""
    return dict.fromkeys(list_recorded(words, INPUT), False) | dict.fromkeys(list_recorded(words, PERSON), True)


def recall_full_names(words: Sequence[str], count: int, default: bool) -> bool:
    """Return whether so many rare full names under a header such as name are persons."""
    return count > 30 if COUNTED_NAMES in words else default


def list_recorded(words: Sequence[str], prefix: str) -> list[str]:
    """Return the columns that stand behind PERSON, COPY or INPUT."""
    return [word.removeprefix(prefix) for word in words if word.startswith(prefix)]
