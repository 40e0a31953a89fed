"""Read a file of corrections: the one that the report saves, a label_check.csv, or a table with the same columns.

The cleaned.csv of files or arrays counts too (cleaned_list.py).
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from decentralized.extras.corrections import cleaned_list
from decentralized.extras.corrections.cleaned_list import YES
from decentralized.extras.tables.files.notation import spell_category
from decentralized.extras.tables.files.table_files import read_table
from decentralized.storage.cleaned_columns import BY_MODEL
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.wording import plain_name, shortened

COLUMNS = ("part", "sample", "source", "original", "label", "suggested", "leave_out", BY_MODEL)  # others are not read
OF_CHECK = {"part", "sample", "source", "owner", "probability"}  # without that copy, these tell a label_check.csv
MARKS = ("is_checked", "is_removed")  # of a cleaned.csv
NO = ("", "no", "n", "0", "false")


class BadRow(Exception):
    """Say why a row cannot be applied. Whoever catches this adds the file and the line."""


@dataclass(frozen=True)
class CorrectionRow:
    """A row as text. ``original``: the label in the data. ``label``: the one that was reviewed, which is another only
    after an earlier correction. ``model_suggested``: what a check has written under ``suggested``. ``is_checked``: in
    a cleaned.csv, a person has given the label ``suggested``. ``is_removed``: there, the last model lacks the sample.
    """

    line: int
    part: str
    sample: str
    source: str
    original: str = ""
    label: str = ""
    suggested: str = ""
    leave_out: str = ""
    model_suggested: str = ""
    is_checked: bool = False
    is_removed: bool = False

    @property
    def is_left_out(self) -> bool:
        """Return whether the sample is to be left out."""
        answer = spell_category(self.leave_out)
        if answer not in (*YES, *NO):
            raise BadRow(f"leave_out is {shortened(self.leave_out)}: write yes, or nothing")
        return answer in YES


@dataclass(frozen=True)
class CorrectionFile:
    """The rows of a file. ``separator``: of its columns; '' in a file that has types of its own. ``is_of_check``:
    a label check has written it. ``is_cleaned``: it is a cleaned.csv."""

    path: str
    rows: list[CorrectionRow]
    separator: str
    is_of_check: bool = False
    is_cleaned: bool = False


def read_corrections(path: str) -> CorrectionFile:
    """Read the file. Raise :class:`UsageError` where it is no table or lacks a column."""
    try:
        table = read_table(Path(path))
        is_cleaned = cleaned_list.is_cleaned_list(table)
        if not is_cleaned:
            cleaned_list.refuse_cleaned_table(table)
        table = table.with_names(("label",) if is_cleaned else ("label", "suggested"))
    except UsageError as error:
        raise UsageError(f"{name_flag('corrections')}: {error}") from error
    names = [plain_name(name).replace(" ", "_") for name in table.cells.columns]
    for name in COLUMNS:
        if names.count(name) > 1:
            raise UsageError(f"--corrections {path} has the column {name} twice: remove one.")
    if "source" not in names and not {"part", "sample"} <= set(names):
        raise UsageError(f"--corrections {path} names no samples: add a column source, or the columns part and sample.")

    is_of_check = is_cleaned or BY_MODEL in names or OF_CHECK <= set(names)
    rows = []
    for line, texts in zip(table.line_R.tolist(), table.cells.to_numpy().tolist(), strict=True):
        cells = dict(zip(names, texts, strict=True))
        cells.setdefault("original", cells["label"])
        if is_cleaned:
            cells = cleaned_list.translate_cells(cells)
            cells[BY_MODEL] = cleaned_list.read_suggestion(cells, cleaned_list.CORRECTED)
        elif is_of_check:
            cells.setdefault(BY_MODEL, cells["suggested"])
        is_checked, is_removed = (is_cleaned and spell_category(cells.get(name, "")) in YES for name in MARKS)
        words = {name: cells.get(name, "") for name in COLUMNS}
        rows.append(CorrectionRow(line, **words, is_checked=is_checked, is_removed=is_removed))
    return CorrectionFile(path, rows, table.separator, is_of_check, is_cleaned)
