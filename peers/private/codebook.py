"""The codebook of a private team: the columns, ranges, categories and classes of its tables.

An ordinary run guesses these from the rows, so one row can change the features of all others. A private team states
them in public instead. People edit the codebook as a CSV file, and the team file stores it. This module loads no
PyTorch.
"""

from __future__ import annotations

import math
import re
import warnings
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np

from decentralized.extras.tables.columns.description import LEFT_OUT
from decentralized.extras.tables.files.cell_values import EITHER, LARGEST, MARKS, NUMBERS
from decentralized.extras.tables.files.notation import OTHER, PROTECTED, spell_category, split_amount
from decentralized.extras.tables.files.table_files import read_table
from decentralized.utils.errors import UsageError, show_text, unknown_name
from decentralized.utils.wording import plain_name, shortened

HEADER = ("column", "kind", "low", "high", "values", "notation", "unit", "missing", "remark")
BETWEEN = "|"  # the values in one cell
FEATURE_KINDS = ("number", "category")
UNUSED_KINDS = (LEFT_OUT, "owner", "split")  # the last two come with the columns.csv of an ordinary run
REFUSED_KINDS = {
    "value": "private training predicts classes, not regression targets: divide the numbers into classes",
    "finding": "private training predicts one class, not multi-label targets: choose one column of the kind classes",
    "date": "private training reads no dates: store a number instead, such as an age, or leave the column out",
    "time": "private training reads no times: store a number instead, such as the hour, or leave the column out",
}
MOST_FEATURES = 2000  # a number has two, and a category one for each value
MOST_CLASSES = 1000
CONTROL = re.compile("[\0-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")  # what a terminal would obey, or cannot print
NARROWEST_RANGE = 1e-12  # features are divided by their range in float32


@dataclass(frozen=True)
class CodedColumn:
    """A feature column: a 'number' from ``low`` to ``high``, or a 'category' with its ``values``.

    ``mark`` is the decimal mark of a number such as 1.234 ('': the separator of each table decides). ``missing`` lists
    further words that stand for a missing value, such as -999."""

    name: str
    kind: str
    low: float = 0.0
    high: float = 0.0
    values: list[str] = field(default_factory=list)
    mark: str = ""
    unit: str = ""
    missing: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Codebook:
    """The feature columns of a table, its label column with the classes, and the column that names persons."""

    columns: list[CodedColumn]
    label: str
    classes: list[str]
    group: str | None = None


def count_features(codebook: Codebook) -> int:
    """Count the features: two for each number (its value, and whether it is missing), and one for each category."""
    return sum(2 if column.kind == "number" else len(column.values) for column in codebook.columns)


def parse_digits(digits: str, mark: str) -> float:
    """Return the number that digits make under this decimal mark, or NaN if they do not fit the mark."""
    if not NUMBERS[mark].fullmatch(digits.lower()):
        return math.nan
    for thousands_mark in (OTHER[mark], "'", " ", "’"):
        digits = digits.replace(thousands_mark, "")
    try:
        return float(digits.replace(",", "."))
    except ValueError:  # a mark without digits
        return math.nan


def parse_number(digits: str, mark: str) -> float:
    """Return the number that digits make, or NaN. ``mark`` decides only where both marks fit, as in 1.234."""
    if EITHER.fullmatch(digits):
        return parse_digits(digits, mark)
    return float(np.fmin(parse_digits(digits, "."), parse_digits(digits, ",")))  # 0.345 has no thousands


# ---- the file that people edit -----------------------------------------------------------------------------------


def read_codebook(path: Path) -> Codebook:
    """Read and check the CSV file of a codebook. Raise UsageError, in one line, for whatever is wrong with it."""
    table = read_table(path.expanduser()).with_names(["column", "kind"])
    columns = []
    labels = []
    groups = []
    for line, cells in table.rows():
        row = dict.fromkeys(HEADER, "") | {plain_name(key): PROTECTED.sub("", cell) for key, cell in cells.items()}
        try:
            kind = _read_kind(row)
            if kind in FEATURE_KINDS:
                columns.append(_read_feature(row, kind, table.separator))
        except UsageError as error:
            raise UsageError(f"the codebook {path}, line {line} ({show_text(row['column'])}): {error}") from error
        if kind == "classes":
            labels.append(row)
        if kind == "group":
            groups.append(row["column"])

    if len(labels) != 1:
        raise UsageError(
            f"the codebook {path} needs exactly one row of the kind classes, but has {len(labels)}: that row names the "
            "column to predict"
        )
    if len(groups) > 1:
        raise UsageError(f"the codebook {path} has {len(groups)} rows of the kind group: keep one")
    codebook = Codebook(columns, labels[0]["column"], _split_words(labels[0], "values"), groups[0] if groups else None)
    check_codebook(codebook, f"the codebook {path}")
    for column in columns:
        if len(column.values) == 1:
            advice = f"separate several by {BETWEEN}, and leave out a column that only names the owner"
            warnings.warn(f"the codebook lists only one value of {show_text(column.name)}: {advice}", stacklevel=2)
    return codebook


def _read_kind(row: Mapping[str, str]) -> str:
    """Return the kind of a row. Raise UsageError for a kind that is unknown or not supported."""
    kind = plain_name(row["kind"])
    if kind in REFUSED_KINDS:
        raise UsageError(REFUSED_KINDS[kind])
    if not kind:
        raise UsageError(f"the kind is empty: write number, category, classes, group or {LEFT_OUT}")
    if kind not in (*FEATURE_KINDS, "classes", "group", *UNUSED_KINDS):
        raise unknown_name("kind", show_text(kind), (*FEATURE_KINDS, "classes", "group", LEFT_OUT))
    return kind


def _read_feature(row: Mapping[str, str], kind: str, separator: str) -> CodedColumn:
    """Return the column that a row describes. ``separator`` is that of the codebook's file."""
    missing_words = _split_words(row, "missing")
    if kind == "category":
        return CodedColumn(row["column"], kind, values=_split_words(row, "values"), missing=missing_words)
    notation = row["notation"].lower()
    if notation not in ("", *MARKS):
        raise unknown_name("notation", show_text(notation), MARKS)
    unit = split_amount(f"1 {row['unit']}").unit  # spelled as the units of cells are
    if row["unit"] and not unit:
        raise UsageError(f"{shortened(row['unit'])} cannot be read as a unit: leave it out, here and in the tables")
    return CodedColumn(
        row["column"],
        kind,
        low=_read_end(row, "low", separator),
        high=_read_end(row, "high", separator),
        mark=MARKS.get(notation, ""),
        unit=unit,
        missing=missing_words,
    )


def _read_end(row: Mapping[str, str], end: str, separator: str) -> float:
    """Return the 'low' or the 'high' end of a range."""
    cell = row[end]
    if not cell:
        raise UsageError(f"a number needs a range: fill in {end}")
    amount = split_amount(cell)
    if EITHER.fullmatch(amount.digits) and separator not in ("", ","):
        whole_number = amount.digits.replace(".", "").replace(",", "")
        raise UsageError(f"{end} can be read in two ways: write {whole_number} or {amount.digits}0 for {amount.digits}")
    number = parse_number(amount.digits, ".")
    if math.isnan(number):
        raise UsageError(f"{end} is {shortened(cell)}, which is not a number")
    return amount.factor * number


def _split_words(row: Mapping[str, str], key: str) -> list[str]:
    """Return the words of a list. Without a bar, line breaks, semicolons or commas separate them, with a warning."""
    cell = row[key]
    separator = next((mark for mark in (BETWEEN, "\n", ";", ",") if mark in cell), BETWEEN)
    is_fraction = key == "missing" and re.fullmatch(r"-?\d+,\d+", cell)
    words = [cell] if is_fraction else [word.strip() for word in cell.split(separator) if word.strip()]
    if separator != BETWEEN:
        reading = f"'{key}' of {show_text(row['column'])} is read as {show_text(BETWEEN.join(words), 200)}"
        warnings.warn(f"in the codebook, {reading}: if that is wrong, end each value with {BETWEEN}", stacklevel=2)
    return words


# ---- checks ------------------------------------------------------------------------------------------------------


def check_codebook(codebook: Codebook, where: str = "the codebook") -> None:
    """Raise UsageError if no table can be read by a codebook. ``where`` names the codebook in the message."""
    names = [codebook.label, *(column.name for column in codebook.columns)]
    if codebook.group is not None:
        names.append(codebook.group)
    _check_words(names, plain_name, where, "column")
    check_classes(codebook.classes, f"{where}, column {show_text(codebook.label)}")
    if not codebook.columns:
        raise UsageError(f"{where} has no feature: add a column of the kind number or category")
    for column in codebook.columns:
        _check_column(column, f"{where}, column {show_text(column.name)}")
    feature_count = count_features(codebook)
    if feature_count > MOST_FEATURES:
        raise UsageError(
            f"{where} has {feature_count:,} features, more than the limit of {MOST_FEATURES:,} (a number counts twice, "
            "a category once for each value): leave out columns or values"
        )


def check_classes(classes: Sequence[str], where: str) -> None:
    """Raise UsageError if there are too few or too many classes, or if two of them are read alike."""
    if not 2 <= len(classes) <= MOST_CLASSES:
        raise UsageError(f"{where}: list from 2 to {MOST_CLASSES:,} classes, not {len(classes):,}")
    _check_words(classes, spell_category, where, "class")


def _check_column(column: CodedColumn, where: str) -> None:
    """Raise UsageError if a feature column lacks what its kind needs."""
    if column.kind not in FEATURE_KINDS:
        raise UsageError(f"{where}: the kind is {shortened(column.kind)}, but must be number or category")
    if column.mark not in ("", *MARKS.values()):
        raise UsageError(f"{where}: the decimal mark is {shortened(column.mark)}, but must be a point or a comma")
    _check_words(column.values, spell_category, where, "value")
    values = set(map(spell_category, column.values))
    for word in column.missing:
        if spell_category(word) in values:
            raise UsageError(f"{where}: {shortened(word)} is listed both as a value and as missing: delete one")

    if column.kind == "category":
        if not column.values:
            raise UsageError(f"{where}: a category needs its values, separated by {BETWEEN}")
        return
    if column.values:
        raise UsageError(f"{where}: a number has a range, but no values")
    if not (abs(column.low) <= LARGEST and abs(column.high) <= LARGEST):  # NaN fails too
        raise UsageError(f"{where}: low and high must be numbers from {-LARGEST:g} to {LARGEST:g}")
    if column.low >= column.high:
        raise UsageError(f"{where}: low ({column.low:g}) must be less than high ({column.high:g})")
    if np.float32(column.high) - np.float32(column.low) < NARROWEST_RANGE:
        raise UsageError(f"{where}: low and high are too close together: widen the range, or use another unit")


def _check_words(words: Sequence[str], spell: Callable[[str], str], where: str, noun: str) -> None:
    """Raise UsageError for a word that is empty or cannot be shown, and for two words that ``spell`` makes equal."""
    seen = set()
    for word in words:
        spelling = spell(word)
        if not spelling:
            raise UsageError(f"{where}: a {noun} has no name")
        if CONTROL.search(word):
            raise UsageError(f"{where}: the {noun} {shortened(word)} contains a control character: remove it")
        if spelling in seen:
            raise UsageError(f"{where}: the {noun} {shortened(word)} is listed twice: delete one")
        seen.add(spelling)
