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

from decentralized.data.columns.description import FEATURES, KINDS, LABELS, LEFT_OUT, Choice, Column
from decentralized.data.columns.encoding import spell_absent, write_value
from decentralized.data.columns.guesses import LABEL, WRITTEN
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.labelling.label_columns import find_label_columns
from decentralized.data.tables.cell_values import MARKS, ORDERS
from decentralized.data.tables.notation import NO_NUMBER, PROTECTED, spell_category, write_cells
from decentralized.data.tables.table_files import SAMPLE, one_line, plain_name, read_table
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.files import protect_cell

HEADER = ("column", "kind", "notation", "unit", "missing", "example", "remark")
BETWEEN = "|"  # the words that are missing
ROLES = {  # by its flag, a kind and what messages call it
    "owner_column": ("owner", "the owner"), "group_column": ("group", "the group"),
    "ignore_columns": (LEFT_OUT, LEFT_OUT), "category_columns": ("category", "a category"),
}  # fmt: skip
MAY_BE_BOTH = {("owner", "group"), ("group", LEFT_OUT)}
MOST_SHOWN, WIDEST = 24, 32  # columns that are printed, and letters of a cell


# ---- what users say ----------------------------------------------------------------------------------------------


def read_column_file(path: str) -> dict[str, Choice]:
    """Return what a file says of each column that it names. Raises UsageError where it says something unknown."""
    table = read_table(Path(path).expanduser())
    present = set(map(plain_name, table.cells.iloc[:SAMPLE].to_numpy().ravel()))
    table = table.with_names([*HEADER[:2], *(name for name in HEADER[2:5] if name in present)])
    choices: dict[str, Choice] = {}
    for line, cells in table.rows():
        row = {key: PROTECTED.sub("", cell) for key, cell in cells.items()}
        where, kind, notation = (
            f"--columns {path}, line {line}",
            plain_name(row["kind"]),
            row.get("notation", "").lower(),
        )
        if kind not in ("", *KINDS):
            raise UsageError(f"{where}: {unknown_name('kind', kind, KINDS)}")
        if notation not in ("", *MARKS, *ORDERS):
            raise UsageError(f"{where}: {unknown_name('notation', notation, [*MARKS, *ORDERS])}")
        if row["column"] in choices:
            raise UsageError(f"{where}: the column {row['column']!r} is described twice: delete one line")
        absent = (
            tuple(word.strip() for word in row["missing"].split(BETWEEN) if word.strip()) if "missing" in row else None
        )
        order = notation if notation in ORDERS else ""
        choices[row["column"]] = Choice(kind, MARKS.get(notation, ""), row.get("unit") or None, order, absent)
    return choices


def list_named_labels(options: ReadOptions, described: dict[str, Choice]) -> list[str]:
    """Return the names by which the user calls the columns to predict."""
    if options.label_column is not None:
        return [options.label_column, *(part.strip() for part in options.label_column.split(","))]
    return [name for name, choice in described.items() if choice.kind in LABELS]


def collect_choices(
    names: Sequence[str], options: ReadOptions, described: dict[str, Choice], usual_labels: Sequence[str]
) -> dict[str, Choice]:
    """Return what flags say of each column, and else what the file has ``described``. The label has its kind, or LABEL.
    Raises UsageError where they name a column that is not there, or give one two roles."""
    choices = dict.fromkeys(names, Choice())
    for name, choice in described.items():
        if choice.kind != LEFT_OUT or plain_name(name) in map(plain_name, names):
            choices[match_name(name, names, "column in --columns")] = choice
    kinds = read_role_flags(names, options, choices, usual_labels)
    replaced = {*LABELS, *({"owner", "group"} & set(kinds.values()))}  # a flag names another column for the role
    for name, choice in choices.items():
        absent = tuple(filter(None, options.missing_values)) if options.missing_values else choice.absent
        choices[name] = replace(
            choice, kind=kinds.get(name, "" if choice.kind in replaced else choice.kind), absent=absent
        )
    for kind in ("owner", "group", "split"):
        if len(several := [name for name, choice in choices.items() if choice.kind == kind]) > 1:
            raise UsageError(f"--columns {options.columns}: {' and '.join(several)} are both the {kind}: choose one")
    return choices


def read_role_flags(
    names: Sequence[str], options: ReadOptions, choices: dict[str, Choice], usual_labels: Sequence[str]
) -> dict[str, str]:
    """Return the kind of the labels, and of each column that a flag names."""
    labels = [name for name, choice in choices.items() if choice.kind in LABELS]
    if options.label_column in names:
        labels = [str(options.label_column)]
    elif options.label_column is not None or not labels:
        labels = find_label_columns(pd.DataFrame(columns=list(names)), options.label_column, usual_labels)
    kinds = dict.fromkeys(labels, "finding")
    if len(labels) == 1:
        said = choices[labels[0]].kind
        kinds[labels[0]] = options.label_kind or (said if said in ("classes", "value") else LABEL)
    for flag, (kind, _) in ROLES.items():
        asked = getattr(options, flag) or ()
        for word in [asked] if isinstance(asked, str) else asked:
            is_one = isinstance(asked, str) or plain_name(word) in map(plain_name, names)
            for name in (match_name(part, names, f"--{flag}") for part in ([word] if is_one else word.split(","))):
                if (first := kinds.setdefault(name, kind)) != kind and (first, kind) not in MAY_BE_BOTH:
                    role = dict(ROLES.values())
                    raise UsageError(
                        f"table: the column {name!r} cannot be both {role.get(first, 'the label')} and {role[kind]}"
                    )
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


def tabulate_column(column: Column, cells: pd.Series, values_R: np.ndarray | None) -> tuple[str, ...]:
    """Return the row of a column, under HEADER. ``values_R``: what its cells were read as, where they were."""
    is_quantity = column.kind in ("number", "value", "date", "time")
    is_named = column.kind in (*FEATURES, *LABELS, "owner", "group") and (cells.dtype.kind == "O" or column.absent)
    absent = spell_absent(column) | (NO_NUMBER if is_quantity else set())
    texts = write_cells(cells).unique() if is_named else []
    are_short = (text for text in texts if text and (column.absent or len(text) < 9))
    missing = sorted(text for text in are_short if (spell_category(text) if column.absent else text.lower()) in absent)
    upper = write_cells(cells.iloc[:SAMPLE]).tolist()
    known = [row for row, text in enumerate(upper) if text and text not in missing]
    example = one_line(upper[known[0]])[: 2 * WIDEST] if known else ""
    if is_quantity and values_R is not None and (known := [row for row in known if np.isfinite(values_R[row])]):
        row = next((row for row in known if re.search(r"\d[.,]\d{3}(?!\d)", upper[row])), known[0])
        example, read = upper[row], write_value(column, values_R[row])
        is_plain = re.fullmatch(r"-?[\d.]+", example) and column.mark != ","
        example = read if is_plain or read == example else f"{example} is {read}"
    count = f"{len(column.values):,} value{'s' * (len(column.values) > 1)}" if column.values else ""
    notation = WRITTEN.get(column.mark, column.order)
    remark = "; ".join(filter(None, (count, column.remark)))
    return column.name, column.kind, notation, column.unit, BETWEEN.join(missing), example, remark


def format_rows(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return the lines of a short table: of many columns those that are not plain features come first."""
    ranked = sorted(range(len(rows)), key=lambda k: (rows[k][1] in FEATURES, not any(rows[k][3:5]), k))
    shown = [HEADER, *(rows[k] for k in sorted(ranked[:MOST_SHOWN]))]
    used = [k for k in range(len(HEADER)) if any(row[k] for row in shown[1:])]
    cut = [
        [row[k] if len(row[k]) <= WIDEST or k == used[-1] else f"{row[k][: WIDEST - 3]}..." for k in used]
        for row in shown
    ]
    widths = [max(map(len, cells)) for cells in zip(*cut, strict=True)]
    lines = ["  " + "  ".join(map(str.ljust, row, widths)).rstrip() for row in cut]
    return lines + [f"  and {len(rows) - MOST_SHOWN:,} more columns"] * (len(rows) > MOST_SHOWN)


def format_file(rows: Sequence[Sequence[str]]) -> bytes:
    """Return the rows as a CSV file that spreadsheets open as text."""
    text = io.StringIO()
    csv.writer(text, lineterminator="\n").writerows([HEADER, *([protect_cell(cell) for cell in row] for row in rows)])
    return text.getvalue().encode(errors="replace")
