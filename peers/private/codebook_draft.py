"""Draft a codebook from a table of made-up or public rows, with the guesses of the ordinary reader.

The codebook is published without noise, so the table must hold no real person's row.

Legend: R rows.
"""

from __future__ import annotations

import csv
import io
import math
import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.columns import guesses
from decentralized.extras.tables.columns.description import LEFT_OUT, Choice, Column
from decentralized.extras.tables.columns.encoding import read_values
from decentralized.extras.tables.columns.row_parts import say_unused_split
from decentralized.extras.tables.columns.row_sources import Source, join_cells, match_sources, read_sources
from decentralized.extras.tables.feature_table import choose_columns, describe_tables
from decentralized.extras.tables.files.notation import name_alike, write_cells
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.roles.column_roles import RoleRequest, decide_roles
from decentralized.peers.private.codebook import BETWEEN, HEADER, REFUSED_KINDS, read_codebook
from decentralized.utils.config.new_run import check_new_data
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.files import protect_cell, replaced
from decentralized.utils.wording import count_noun

FEW_ROWS = 30  # in so few rows, values that differ do not show that a column is an identifier
MARGIN, WIDE_MARGIN = 0.1, 1.0  # of the span of the values, added at both ends of a range; the wide one for few rows
PAIRS = (("False", "True"), ("no", "yes"), ("0", "1"))  # a column with one of these values surely has the other too
ADVICE = (
    "Check every range, and add the values and classes that these rows lack. Training cuts a number to its range, "
    "reads an unlisted value as missing, and leaves out a row of an unlisted class.",
    "Never draft a codebook from real rows, and do not copy their extremes or rare values into it: the codebook is "
    "published without noise. Use made-up or public rows, and general knowledge.",
)


def draft_codebook(
    table: Path,
    out: Path,
    label_column: str | None,
    group_column: str | None,
    ignore_columns: Sequence[str],
    category_columns: Sequence[str],
) -> list[str]:
    """Write a codebook for the columns of a table to ``out``, which must not exist. Return the lines to print."""
    if os.path.lexists(out):
        raise UsageError(f"{out} exists already, and may hold your edits: delete it, or choose another file")
    if not os.path.exists(table):
        raise UsageError(f"{table} does not exist: give a table of made-up or public rows")
    options = ReadOptions(
        label_column=label_column,
        group_column=group_column,
        ignore_columns=tuple(ignore_columns),
        category_columns=tuple(category_columns),
        date_order="dmy",  # dates are left out, so their order must not be a question
    )
    request = RoleRequest("features", options)
    sources, _ = read_sources(table, request.label_names)
    sources, _ = match_sources(sources, decide_roles([source.table for source in sources], request).labels)
    tables = [source.table for source in sources]
    rows = [_draft_row(column, tables) for column in _guess_columns(sources, options, str(table))]
    _write_rows(out, rows)

    row_count = sum(len(one.cells) for one in tables)
    lines = [f"Wrote the codebook {out} from {count_noun(row_count, 'row')} of {table}:", *_format_rows(rows)]
    try:
        read_codebook(out)
    except UsageError as error:
        lines.append(f"The draft is not usable yet: {error}.")
    return [*lines, *ADVICE]


def _guess_columns(sources: Sequence[Source], options: ReadOptions, where: str) -> list[Column]:
    """Return all columns with their kinds. The guesses about identifiers are corrected for a short table."""
    tables = [source.table for source in sources]
    roles = decide_roles(tables, RoleRequest("features", options))
    choices = choose_columns(sources, roles, options, where)
    if roles.part is None:
        check_new_data(say_unused_split(sources, [name for name, choice in choices.items() if not choice.kind]))
    columns, _ = describe_tables(tables, options, choices, {})
    if sum(len(one.cells) for one in tables) > FEW_ROWS:
        return columns
    return [_correct_guess(column, choices[column.name], join_cells(tables, column)) for column in columns]


def _correct_guess(column: Column, choice: Choice, cells: pd.Series) -> Column:
    """Decide by the name of a column, and not by how many of its cells differ, whether it is an identifier."""
    if choice.kind:
        return column
    has_digits = any(letter.isdigit() for cell in write_cells(cells) for letter in cell)
    is_name = guesses.split_words(column.name)[-1:] == ["name"]
    if is_name or (guesses.is_identifier_name(column.name) and has_digits):
        return replace(column, kind=LEFT_OUT, remark=guesses.IDENTIFIER)
    if column.remark == guesses.IDENTIFIER and not guesses.names_person(column.name):
        return replace(column, kind="category", remark="")
    return column


def _draft_row(column: Column, tables: Sequence[Table]) -> dict[str, str]:
    """Return the row of the codebook for a column, by the names of HEADER."""
    row = {"column": column.name, "kind": column.kind}
    if column.kind in ("classes", "value", "finding"):
        _check_label(column, tables)
        return row | {"kind": "classes"} | _list_values(column, tables)
    if column.kind == "category":
        return row | _list_values(column, tables)
    if column.kind == "number":
        values_R = _read_numbers(column, tables)
        if not len(values_R):
            return row | {"kind": LEFT_OUT, "remark": guesses.EMPTY}
        margin = WIDE_MARGIN if len(values_R) <= FEW_ROWS else MARGIN
        low, high = round_range(float(values_R.min()), float(values_R.max()), margin)
        remark = "codes? then make it a category" if guesses.is_code(column.name) else ""
        if column.absent:
            row["missing"] = _join_words(column.absent)
            remark = f"{' and '.join(column.absent)} is read as missing"
        return row | {"low": f"{low:.12g}", "high": f"{high:.12g}", "unit": column.unit, "remark": remark}
    if column.kind == "group":
        return row | {"remark": "names the persons"}
    remarks = {"date": "dates are not supported", "time": "times are not supported", "split": "a coin splits the rows"}
    remark = remarks.get(column.kind, column.remark)
    if remark == guesses.IDENTIFIER and guesses.names_person(column.name):
        remark = "an identifier; if a person can have several rows, make it the group"
    return row | {"kind": LEFT_OUT, "remark": remark}


def _read_numbers(column: Column, tables: Sequence[Table]) -> np.ndarray:
    """Return the numbers of a column, without the missing ones."""
    values_R = np.concatenate([read_values(table, [column])[0][column.name] for table in tables])
    return values_R[np.isfinite(values_R)]


def _check_label(column: Column, tables: Sequence[Table]) -> None:
    """Raise UsageError for multi-label and regression targets. Whole numbers that repeat may be many classes."""
    if column.kind == "classes":
        return
    if column.kind == "value":
        values_R = _read_numbers(column, tables)
        if not (values_R % 1).any() and 2 * len(np.unique(values_R)) <= len(values_R):
            return
    raise UsageError(f"the label {show_text(column.name)} cannot be used: {REFUSED_KINDS[column.kind]}")


def _list_values(column: Column, tables: Sequence[Table]) -> dict[str, str]:
    """Return the cell that lists the values of a column, each in its commonest spelling, and a remark."""
    spelled_R, _ = name_alike(join_cells(tables, column))
    values = sorted(set(spelled_R) - {""}, key=lambda value: (len(value) if value.isdigit() else math.inf, value))
    for pair in PAIRS:
        if len(values) == 1 and values[0].lower() in map(str.lower, pair):
            values = list(pair)
    listable_values = [value for value in values if BETWEEN not in value]
    remark = f"values that contain {BETWEEN} cannot be listed" if len(listable_values) < len(values) else ""
    return {"values": _join_words(listable_values), "remark": remark}


def _join_words(words: Sequence[str]) -> str:
    """Return the cell of a list. A bar after a single word keeps its commas from separating it."""
    cell = BETWEEN.join(words)
    return cell + BETWEEN if len(words) == 1 and set(cell) & set(",;") else cell


def round_range(least: float, largest: float, margin: float) -> tuple[float, float]:
    """Return round numbers well outside the least and the largest value. The margin does not cross 0, and shares stay
    between 0 and 1."""
    span = max(largest - least, abs(largest) / 1e5) if least < largest else abs(largest) or 1.0  # float32 has 7 digits
    step = 10.0 ** math.floor(math.log10(span))
    low = math.floor((least - margin * span) / step) * step
    high = math.ceil((largest + margin * span) / step) * step
    if least >= 0:
        low = max(low, 0.0)
    if least >= 0 and largest <= 1:
        high = min(high, 1.0)
    return low, high


def _write_rows(out: Path, rows: Sequence[Mapping[str, str]]) -> None:
    """Write the rows as a CSV file that spreadsheets open as text."""
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow(HEADER)
    writer.writerows([protect_cell(row.get(key, "")) for key in HEADER] for row in rows)
    encoding = "utf-8" if text.getvalue().isascii() else "utf-8-sig"  # Excel needs the mark to recognize UTF-8
    try:
        with replaced(out) as temporary:
            temporary.write_bytes(text.getvalue().encode(encoding, errors="replace"))
    except OSError as error:
        raise UsageError(f"cannot write {out}: {error.strerror}; choose another file") from error


def _format_rows(rows: Sequence[Mapping[str, str]]) -> list[str]:
    """Return an aligned line for each column, with its kind and its range or values."""
    names = [show_text(row["column"], 32) for row in rows]
    width = max(map(len, names))
    lines = []
    for name, row in zip(names, rows, strict=True):
        details = show_text(row.get("values", ""))
        if "low" in row:
            details = f"{row['low']} to {row['high']} {row['unit']}".strip()
        if row.get("remark"):
            details = f"{details} ({row['remark']})".strip()
        lines.append(f"  {name:{width}}  {row['kind']:8}  {details}".rstrip())
    return lines
