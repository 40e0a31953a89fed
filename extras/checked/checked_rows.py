"""Read what ``--checked_labels`` names: a column of the user's table, a sheet, or the word val."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from decentralized.data.core.file_search import listed
from decentralized.data.labelling.sample_list import PARTS
from decentralized.extras.annotations.voting import LabelRows, LabelRules, has_plain_labels, settle_labels
from decentralized.extras.checked.user_table import UserTable
from decentralized.extras.corrections.correction_file import BadRow, CorrectionRow
from decentralized.extras.corrections.label_cells import NameIndex
from decentralized.extras.tables.files.table_files import read_table
from decentralized.storage.cleaned_columns import LEAVE_OUT
from decentralized.utils.config.data_flags import VAL
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.wording import plain_name, shortened

SHEET_COLUMNS = ("source", "checked", "split", "label")  # a sheet's further columns show the sample
LONGEST_SHOWN = 1000  # letters of a text in a sheet
ROUNDING = 0.01  # relative, of a number that a spreadsheet has saved


@dataclass(frozen=True)
class CheckedRow:
    """Hold a checked sample as text. ``where``: for messages. ``part``: train, val or test; empty if nothing says it.
    ``cheap``: the label that a sheet shows beside the checked one. It is empty if the sample has no cheap label, and
    None if it has one that is not shown."""

    where: str
    source: str
    checked: str
    part: str
    cheap: str | None
    shown: Mapping[str, str] = field(default_factory=dict)
    is_left_out: bool = False


def find_checked_column(name: str, table: UserTable | None) -> str | None:
    """Return the column that the flag names; None for a sheet and for the word val. Refuse any other name, and one
    that could mean two of these."""
    flag = f"{name_flag('checked_labels')} {name}"
    column = table.find_column(name) if table else None
    meanings = {"a column": column is not None, "a file": Path(name).is_file(), "the validation set": name == VAL}
    possible = [meaning for meaning, is_possible in meanings.items() if is_possible]
    if len(possible) > 1:
        raise UsageError(f"{flag} could mean {' or '.join(possible)}: rename {'the column' if column else 'the file'}.")
    if not possible and table:
        columns = listed(list(table.cells), most=8)
        raise UsageError(f"{flag} is neither a file nor a column: the table has {columns}.")
    if not possible:
        raise UsageError(
            f"{flag}: there is no such file or column. Give a CSV file with the columns source and checked, or val."
        )
    if table and column:
        options = replace(table.request.options, checked_column=None)
        usual = replace(table, request=replace(table.request, options=options))
        is_only_label = column == usual.label and table.label in (None, column)
        if is_only_label or column in (usual.split, *usual.roles.contents):
            raise UsageError(f"{flag} is the table's own column of labels, texts or parts: name the trusted labels.")
    return column


def read_column(table: UserTable, column: str) -> list[CheckedRow]:
    """Return the rows in which a column is filled."""
    cells = table.cells[column].to_dict()
    if not has_plain_labels(table.cells[column]):
        cells = _settle_cells(cells, column)
    sources = [source for source, cell in cells.items() if cell]
    if not sources:
        raise UsageError(f"{name_flag('checked_labels')} {column}: this column is empty. Fill in the trusted rows.")
    return [add_table_cells(CheckedRow(one, one, cells[one], "", None), table) for one in sources]


def _settle_cells(cells: dict[str, str], column: str) -> dict[str, str]:
    """Return one label for each source whose cell is a list, an object or several votes, as cheap labels get one."""
    sources = list(cells)
    rows = LabelRows(column, list(cells.values()), ["train"] * len(cells), sources, sources.__getitem__)
    labels, _, _ = settle_labels(rows, LabelRules("classes", missing=[""]))  # marks such as -1 are judged later
    return dict(zip(sources, labels, strict=True))


def read_sheet(path: str, table: UserTable | None) -> list[CheckedRow]:
    """Return the filled rows of a sheet. Refuse one that shows other samples than the table has in these lines."""
    flag = f"{name_flag('checked_labels')} {path}"
    try:
        sheet = read_table(Path(path)).with_names(SHEET_COLUMNS[:2])
    except UsageError as error:
        raise UsageError(f"{name_flag('checked_labels')}: {error}") from error
    names = [plain_name(name) if plain_name(name) in SHEET_COLUMNS else name for name in sheet.cells]
    if repeated := [name for name in SHEET_COLUMNS if names.count(name) > 1]:
        raise UsageError(f"{flag} has the column {repeated[0]} twice: remove one.")
    sources = NameIndex(table.cells.index if table else ())
    may_leave_out = not (table and table.find_column(LEAVE_OUT))
    marks = [name for name in names if may_leave_out and plain_name(name) == plain_name(LEAVE_OUT)]
    rows = []
    for line, texts in zip(sheet.line_R.tolist(), sheet.cells.to_numpy().tolist(), strict=True):
        cells, where = dict(zip(names, texts, strict=True)), f"{flag}, line {line}"
        is_left_out = any(_is_marked(cells[name], where) for name in marks)
        if not cells["checked"] and not is_left_out:
            continue
        row = _parse_row(cells, where)
        if table and (places := sources.find(row.source)):
            row = add_table_cells(row, table, sources.names[places[0]])
        rows.append(replace(row, is_left_out=is_left_out))
    if all(row.is_left_out for row in rows):
        raise UsageError(f"{flag} has no trusted label yet: fill in its column checked.")
    return rows


def _parse_row(cells: dict[str, str], where: str) -> CheckedRow:
    """Return what one line of a sheet says."""
    if (word := cells.get("split", "").lower()) not in ("", *PARTS):
        raise UsageError(f"{where}: {shortened(word)} in split is not train, val or test: correct it.")
    shown = {name: cell for name, cell in cells.items() if name not in SHEET_COLUMNS}
    return CheckedRow(where, cells["source"], cells["checked"], PARTS.get(word, ""), cells.get("label"), shown)


def _is_marked(cell: str, where: str) -> bool:
    """Read a cell of leave_out as a file of corrections does."""
    try:
        return CorrectionRow(0, part="", sample="", source="", leave_out=cell).is_left_out
    except BadRow as fault:
        raise UsageError(f"{where}: {fault}.") from fault


def add_table_cells(row: CheckedRow, table: UserTable, source: str = "") -> CheckedRow:
    """Return a row with the table's part where it names none, and without a cheap label if the table has none."""
    source = source or row.source
    cells = table.cells.loc[source]
    for name, shown in row.shown.items():
        if name in cells and not may_be_equal(shown, cells[name], is_text=name == table.text):
            raise UsageError(
                f"{row.where}: {source} has {shortened(cells[name])} in {name}, not {shortened(shown)}. The data have "
                "changed since the sheet was written: use the data that you have verified."
            )
    part = row.part or (PARTS.get(cells[table.split].lower(), "") if table.split else "")
    has_no_label = table.label is not None and not cells[table.label]
    return CheckedRow(row.where, source, row.checked, part, "" if has_no_label else row.cheap)


def may_be_equal(shown: str, cell: str, is_text: bool) -> bool:
    """Return whether a spreadsheet may have made the first cell of the second. It rounds numbers, rewrites dates and
    truth values, and garbles letters outside ASCII."""
    try:
        return math.isclose(float(shown), float(cell), rel_tol=ROUNDING) or math.isnan(float(cell))
    except ValueError:
        pass
    if not shown or shown.startswith("#") or (not is_text and re.search(r"\d|(?i:^true$|^false$)", cell)):
        return True
    shown_letters, letters = (re.sub(r"[^a-z0-9]", "", text.lower()) for text in (shown, cell))
    return letters.startswith(shown_letters) if is_text else letters == shown_letters
