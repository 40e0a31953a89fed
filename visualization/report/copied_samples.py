"""The section on samples that are copies of each other, from the copies.csv of a run."""

from __future__ import annotations

import csv
import io
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.decoding import read_decoded
from decentralized.utils.errors import UsageError
from decentralized.utils.files import protect_cell
from decentralized.utils.wording import count_noun
from decentralized.visualization.drawing.picture import Picture
from decentralized.visualization.report.html_page import Cell, Table, Text, number

Groups = list[list[dict[str, str]]]  # the rows of each group
COLUMNS = ("group", "match", "part", "source", "label", "text")
SHOWN_GROUPS = 50
SHOWN_SAMPLES = 6  # of a group


def read_groups(run: RunFolder) -> Groups:
    """Return the groups of a run; none for a run of an older version. Raises UsageError if the file is damaged."""
    if not run.copies_path.is_file():
        return []
    text = read_decoded(run.copies_path)
    groups: dict[str, list[dict[str, str]]] = {}
    try:
        for row in csv.DictReader(io.StringIO(text), restval=""):
            groups.setdefault(row["group"], []).append({name: row[name] for name in COLUMNS})
    except (KeyError, csv.Error) as error:
        raise UsageError(f"{run.copies_path} is damaged or was saved in another form: delete it.") from error
    return list(groups.values())


def list_copy_parts(run: RunFolder, stage: RunFolder) -> list[Any]:
    """Return the counts, the picture and the first groups; nothing where no sample has a copy."""
    groups = read_groups(run)
    if not groups:
        return []
    parts: list[Any] = [Text(" ".join(describe_groups(groups)))]
    if stage.copies_picture_path.is_file():
        parts.append(Picture(stage.copies_picture_path, "The first groups of duplicates, each below its number"))
    return [*parts, tabulate_groups(groups)]


def describe_groups(groups: Groups) -> list[str]:
    """Return sentences on how many groups there are, how many have different labels, and how many are divided."""
    count = sum(map(len, groups))
    sentences = [f"{count:,} samples are equal or nearly equal to another one, in {count_noun(len(groups), 'group')}."]
    used = [[row for row in group if row["part"] != "unused"] for group in groups]
    if conflicting := sum(len({row["label"] for row in group}) > 1 for group in used):
        sentences.append(
            f"The labels differ within {count_noun(conflicting, 'group')}. For images, audio and texts one of them is "
            "probably wrong; in a table, equal rows with different outcomes are normal."
        )
    parts = [{row["part"] for row in group} for group in used]
    if divided := sum("train" in names and len(names) > 1 for names in parts):
        sentences.append(
            f"In {count_noun(divided, 'group')}, a test or validation sample has a duplicate in the training set, "
            "so results may be too good."
        )
    return sentences


def tabulate_groups(groups: Groups) -> Table:
    """Return a row for the first samples of the first groups."""
    names = [name for name in COLUMNS[1:] if any(group[0][name] for group in groups)]
    rows: list[list[str | Cell]] = []
    for place, group in enumerate(groups[:SHOWN_GROUPS], start=1):
        for row in group[:SHOWN_SAMPLES]:
            rows.append([number(place, "d"), number(len(group), ",d"), *(unprotect(row[name]) for name in names)])
    return Table(f"The first groups ({RunFolder.copies_path} lists all groups)", ["group", "size", *names], rows)


def unprotect(cell: str) -> str:
    """Return a cell without the apostrophe that keeps a spreadsheet from computing it."""
    return cell[1:] if cell.startswith("'") and protect_cell(cell[1:]) == cell else cell
