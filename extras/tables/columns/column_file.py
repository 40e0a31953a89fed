"""The description of a table as people see and edit it: a row for each column, printed and in columns.csv."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.columns.description import FEATURES, KINDS, LABELS, LEFT_OUT, Choice, Column
from decentralized.extras.tables.columns.encoding import spell_absent, write_value
from decentralized.extras.tables.columns.guesses import LABEL, WRITTEN
from decentralized.extras.tables.files.cell_values import MARKS, ORDERS
from decentralized.extras.tables.files.notation import NO_NUMBER, PROTECTED, spell_category, write_array
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import read_table
from decentralized.extras.tables.roles.column_roles import (
    ColumnRoles,
    RoleRequest,
    check_column_flags,
    find_names,
    split_names,
)
from decentralized.storage.sentences import align_columns
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.files import encode_csv, protect_cell
from decentralized.utils.wording import count_noun, one_line, plain_name

HEADER = ("column", "kind", "notation", "unit", "missing", "example", "remark")
BETWEEN = "|"  # the words that are missing
ROLE_NAMES = {"owner": "the owner", "group": "the group", LEFT_OUT: LEFT_OUT, "category": "a category"}
COLUMN_FLAGS = ("label_column", "owner_column", "group_column", "ignore_columns", "category_columns")
MAY_BE_BOTH = {("owner", "group"), ("group", LEFT_OUT)}
MOST_SHOWN = 24  # columns that are printed
WIDEST = 32  # letters of a printed cell
QUANTITIES = ("number", "value", "date", "time")  # the kinds whose cells are read as numbers
AMBIGUOUS_NUMBER = re.compile(r"\d[.,]\d{3}(?!\d)")  # 3.570 is a fraction or thousands


# ---- what users say ----------------------------------------------------------------------------------------------


def read_column_file(path: str) -> dict[str, Choice]:
    """Read the file of --columns, and return the user's choice for each column that it names. Raise UsageError for an
    unknown kind or notation, and for a column that is named twice."""
    table = read_table(Path(path).expanduser())
    words_in_file = set(map(plain_name, table.cells.iloc[:SAMPLE].to_numpy().ravel()))
    optional_names = [name for name in ("notation", "unit", "missing") if name in words_in_file]
    table = table.with_names(["column", "kind", *optional_names])
    choices: dict[str, Choice] = {}
    for line, cells in table.rows():
        row = {key: PROTECTED.sub("", cell) for key, cell in cells.items()}
        where = f"--columns {path}, line {line}"
        choice = _read_choice(row, where)
        if row["column"] in choices:
            raise UsageError(f"{where}: the column {row['column']!r} is described twice: delete one line")
        choices[row["column"]] = choice
    return choices


def _read_choice(row: dict[str, str], where: str) -> Choice:
    """Return the choice that one row of the file makes. ``where`` names the row in errors."""
    kind = plain_name(row["kind"])
    if kind not in ("", *KINDS):
        raise UsageError(f"{where}: {unknown_name('kind', kind, KINDS)}")
    notation = row.get("notation", "").lower()
    if notation not in ("", *MARKS, *ORDERS):
        raise UsageError(f"{where}: {unknown_name('notation', notation, [*MARKS, *ORDERS])}")
    missing_words = None
    if "missing" in row:
        missing_words = tuple(word.strip() for word in row["missing"].split(BETWEEN) if word.strip())
    return Choice(
        kind=kind,
        mark=MARKS.get(notation, ""),
        unit=row.get("unit") or None,
        order=notation if notation in ORDERS else "",
        absent=missing_words,
    )


def request_features(options: ReadOptions, usual_labels: Sequence[str] = ()) -> RoleRequest:
    """Return what the flags and the file of --columns say of the roles in a table of features."""
    described = read_column_file(options.columns) if options.columns else {}
    kinds = {name: choice.kind for name, choice in described.items() if choice.kind}
    stated = {name: "label" if kind in LABELS else kind for name, kind in kinds.items()}
    if options.label_column is not None:
        stated = {name: kind for name, kind in stated.items() if kind != "label"}
    return RoleRequest("features", options, stated, usual_labels=usual_labels)


def collect_choices(names: Sequence[str], roles: ColumnRoles, options: ReadOptions) -> dict[str, Choice]:
    """Return the kind that its role gives each column, and else what --columns says.
    Raise UsageError where flags name a column that is not there, or give one two roles."""
    names = [*names, *roles.checked]
    described = read_column_file(options.columns) if options.columns else {}
    choices = dict.fromkeys(names, Choice())
    for name, choice in described.items():
        if choice.kind != LEFT_OUT or plain_name(name) in map(plain_name, names):
            choices[match_name(name, names, "column in --columns")] = choice
    check_column_flags(names, options, *COLUMN_FLAGS)
    kinds = _list_role_kinds(roles, options, choices)
    replaced = {*LABELS, *({"owner", "group"} & set(kinds.values()))}  # a flag names another column for the role
    for name, choice in choices.items():
        absent = tuple(filter(None, options.missing_values)) if options.missing_values else choice.absent
        choices[name] = replace(
            choice, kind=kinds.get(name, "" if choice.kind in replaced else choice.kind), absent=absent
        )
    for kind in ("owner", "group", "split"):
        if len(several := [name for name, choice in choices.items() if choice.kind == kind]) > 1:
            raise UsageError(f"--columns {options.columns}: {' and '.join(several)} are both the {kind}: choose one")
    if roles.part is not None and not choices[roles.part].kind:
        choices[roles.part] = Choice("split")
    return {name: choice for name, choice in choices.items() if name not in roles.checked}


def _list_role_kinds(roles: ColumnRoles, options: ReadOptions, choices: dict[str, Choice]) -> dict[str, str]:
    """Return the kind of each label column, and of each column that a flag such as --owner_column names. Raise
    UsageError if a column gets two roles that exclude each other."""
    kinds = dict.fromkeys(roles.labels, "finding")  # multi-label
    if roles.label is not None:
        kind_in_file = choices[roles.label].kind
        kinds[roles.label] = options.label_kind or (kind_in_file if kind_in_file in ("classes", "value") else LABEL)
    flagged: dict[str, Sequence[str | None]] = {
        "owner": [roles.owner] if options.owner_column else [],
        "group": [roles.group] if options.group_column else [],
        LEFT_OUT: roles.ignored,
        "category": split_names(options.category_columns, choices),
    }
    for kind, names in flagged.items():
        for name in find_names(choices, names):
            first_kind = kinds.setdefault(name, kind)
            if first_kind != kind and (first_kind, kind) not in MAY_BE_BOTH:
                first_role = ROLE_NAMES.get(first_kind, "the label")
                raise UsageError(f"table: the column {name!r} cannot be both {first_role} and {ROLE_NAMES[kind]}")
    return kinds


def find_flags(path: str) -> dict[str, str]:
    """Return the flags that a file stands for, and from which defaults follow."""
    described = read_column_file(path) if Path(path).expanduser().is_file() else {}  # else the reader refuses it
    owners = [name for name, choice in described.items() if choice.kind == "owner"]
    return {"dataset_name": "table", **({"owner_column": owners[0]} if len(owners) == 1 else {})}


def match_name(asked: str, names: Sequence[str], what: str) -> str:
    """Return the column that is called so, in any letter case. Raises UsageError where there is none."""
    found = [name for name in names if plain_name(name) == plain_name(asked)]
    if not found:
        raise unknown_name(what, asked, names)
    return asked if asked in found else found[0]


# ---- what users see ----------------------------------------------------------------------------------------------


def tabulate_column(column: Column, cells_R: np.ndarray, values_R: np.ndarray | None) -> tuple[str, ...]:
    """Return the row that describes a column, with the fields of HEADER. ``values_R`` holds the values that its cells
    were read as, or is None if they were not read."""
    notation = WRITTEN.get(column.mark, column.order)
    is_read = column.kind in QUANTITIES and values_R is not None
    missing_words = _list_missing_words(column, cells_R[pd.isna(values_R)] if is_read else cells_R)
    example = _choose_example(column, cells_R, values_R, missing_words)
    remarks = []
    if column.values:
        remarks.append(count_noun(len(column.values), "value"))
    if column.remark:
        remarks.append(column.remark)
    return column.name, column.kind, notation, column.unit, BETWEEN.join(missing_words), example, "; ".join(remarks)


def _list_missing_words(column: Column, cells_R: np.ndarray) -> list[str]:
    """List the words in a column's cells that are read as missing values."""
    is_used = column.kind in (*FEATURES, *LABELS, "owner", "group")
    may_have_words = cells_R.dtype.kind == "O" or column.absent
    if not is_used or not may_have_words or not len(cells_R):
        return []
    missing_words = spell_absent(column)
    if column.kind in QUANTITIES:
        missing_words |= NO_NUMBER
    texts = (text for text in pd.unique(write_array(cells_R)) if text)
    if column.absent:
        return sorted(text for text in texts if spell_category(text) in missing_words)
    return sorted(text for text in texts if len(text) < 9 and text.lower() in missing_words)  # the usual ones are short


def _choose_example(column: Column, cells_R: np.ndarray, values_R: np.ndarray | None, missing_words: list[str]) -> str:
    """Return one of the first cells as an example, with the value that it was read as if that is not obvious."""
    texts = write_array(cells_R[:SAMPLE]).tolist()
    filled_rows = [row for row, text in enumerate(texts) if text and text not in missing_words]
    if not filled_rows:
        return ""
    if column.kind in QUANTITIES and values_R is not None:
        is_parsed = np.isfinite(values_R[:SAMPLE]).tolist()
        parsed_rows = [row for row in filled_rows if is_parsed[row]]
        if parsed_rows:
            row = next((row for row in parsed_rows if AMBIGUOUS_NUMBER.search(texts[row])), parsed_rows[0])
            return _show_reading(column, texts[row], values_R[row])
    return one_line(texts[filled_rows[0]])[: 2 * WIDEST]


def _show_reading(column: Column, cell: str, value: float) -> str:
    """Say how a cell was read, as in '3.570 is 3570'. Return only the value if the cell is a plain number."""
    value_text = write_value(column, value)
    is_plain = re.fullmatch(r"-?[\d.]+", cell) and column.mark != ","
    if is_plain or value_text == cell:
        return value_text
    return f"{cell} is {value_text}"


def format_rows(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return the lines that print the description of a table. If it has too many columns, omit plain features first."""

    def rank_row(place: int) -> tuple[bool, bool]:
        row = dict(zip(HEADER, rows[place], strict=True))
        return row["kind"] in FEATURES, not (row["unit"] or row["missing"])

    shown_places = sorted(range(len(rows)), key=rank_row)[:MOST_SHOWN]
    lines = _align_rows([_spell_notation(rows[place]) for place in sorted(shown_places)])
    if len(rows) > MOST_SHOWN:
        lines.append(f"  and {len(rows) - MOST_SHOWN:,} more columns")
    return lines


def _spell_notation(row: Sequence[str]) -> list[str]:
    """Return a row that says "decimal comma" where the file says "comma"."""
    place = HEADER.index("notation")
    return [f"decimal {cell}" if k == place and cell in MARKS else cell for k, cell in enumerate(row)]


def _align_rows(rows: Sequence[Sequence[str]]) -> list[str]:
    """Align rows below HEADER. Omit fields that are empty in all rows, and shorten long cells but for the last."""
    fields = [k for k in range(len(HEADER)) if any(row[k] for row in rows)]
    short_rows = []
    for row in (HEADER, *rows):
        short_rows.append([row[k] if k == fields[-1] else _shorten_cell(row[k]) for k in fields])
    return [f"  {line}" for line in align_columns(short_rows, is_left=True).split("\n")]


def _shorten_cell(cell: str) -> str:
    return cell if len(cell) <= WIDEST else f"{cell[: WIDEST - 3]}..."


def format_file(rows: Sequence[Sequence[str]]) -> bytes:
    """Return the rows as a CSV file that spreadsheets open as text."""
    text = io.StringIO()
    csv.writer(text, lineterminator="\n").writerows([HEADER, *([protect_cell(cell) for cell in row] for row in rows)])
    return encode_csv(text.getvalue())
