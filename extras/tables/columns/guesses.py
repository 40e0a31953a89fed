"""Decide the kind and the notation of each column from its counts, where the user has not."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from decentralized.extras.tables.columns.cell_counts import FEW, CellCounts
from decentralized.extras.tables.columns.description import FEATURES, LEFT_OUT, Choice, Column
from decentralized.extras.tables.files.header_rows import MOSTLY
from decentralized.extras.tables.files.nested_columns import ANNOTATION, BINARY, NESTED
from decentralized.extras.tables.files.notation import CURRENCY, MULTIPLIERS, UNKNOWN, NumberCounts, choose_marks
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note
from decentralized.utils.wording import plain_name, shortened

LABEL = "label"  # the kind of a choice that leaves open whether it has classes or a value
WRITTEN = {".": "point", ",": "comma"}

# Why a column is left out.
ONE_VALUE = "one value"
OWNER_NAME = "constant at each owner"
IDENTIFIER = "an identifier"
ROW_NUMBER = "row numbers"
EMPTY = "almost empty"
OF_TYPES = {NESTED: "lists or objects", BINARY: "files", ANNOTATION: "about the labelling"}

PERSONS = "patient subject person participant customer client user member employee student case pat animal speaker"
COUNTED = re.compile(  # unlike patients and subjects, these are often counted
    "(child|passenger|guest|customer|client|member|employee|student|pupil|resident|applicant|borrower)"
    "( (no|nr|num|number))?"
)
THINGS = "order record row serial sample account ticket invoice policy transaction"
NUMBER_WORDS = {"no", "nr", "nbr", "num", "number", "nummer", "code", "key", "#"}
ID_WORDS = {"id", "uuid", "guid", "mrn", "ssn", "identifier", "phone", "telephone"}
CODES = re.compile(  # the end of a name: zip_income is a quantity, and so is lines_of_code
    r"\b(zip|(zip|post|postal|pin|area)code|postal|postale|plz|postleitzahl|cep|fips|icd ?\d*|(?<!\bof )code|\w+ id)"
    r"( ?\d)?$"
)
WORD = re.compile(r"[^\W_]+|#")
HUMP = re.compile(r"(?<=[a-z])(?=[A-Z])")
CLASS_NAMES = re.compile(r"(\w+ )?(class(es?)?|klasse|clase|category)( (id|index|idx|no|nr|number|code|label))?")
BIRTH = re.compile(r"birth|\b(born|dob|bday|geb)\b|gebo[or]|geburt|naissance|nacimiento|nasci|urodz|рожд|出生")
FAR_AHEAD = 71 * 365  # days since 1970
FEWEST_PERSONS = 4  # fewer values of 'patient' or 'member' say whether somebody is one
CALENDAR = {"year", "jahr", "month", "week", "day", "age"}


def describe_columns(
    summary: Mapping[str, CellCounts], choices: Mapping[str, Choice], mark: str = "", order: str = ""
) -> tuple[list[Column], list[str]]:
    """Decide the kind and the notation of each column. Return the columns, and notes on guesses that change values.

    ``mark`` and ``order`` are the user's decimal mark and date order for columns in doubt. Raise UsageError if dates
    can be read in two ways."""
    columns = _choose_kinds(summary, choices)
    numeric_names = [column.name for column in columns if column.kind in ("number", "value")]
    guessed_marks = choose_marks({name: summary[name].amounts for name in numeric_names}, mark)
    certain_orders = _find_certain_orders(columns, summary)

    described = []
    notes = []
    for column in columns:
        counts = summary[column.name]
        choice = choices.get(column.name, Choice())
        if column.name in guessed_marks:
            column, notation_notes = choose_notation(column, counts.amounts, choice, guessed_marks[column.name], mark)
            notes += notation_notes
            if counts.multiplied:
                unit = "" if column.unit.lower() in MULTIPLIERS else column.unit  # of a table with nothing but K
                column = replace(column, unit=unit, has_multipliers=True)
                notes.append(f"K, M and B in {column.name} are read as thousands, millions and billions")
        elif column.kind == "date":
            column_order = choose_order(column.name, counts, asked=(order, choice.order), beside=certain_orders)
            column, century_notes = choose_century(replace(column, order=column_order), counts, choice)
            notes += century_notes
        elif column.kind == "classes" and counts.types["code"] and counts.fractions:
            notes.append(f"{column.name} is stored as text, so its numbers are classes: see --label_kind value")
        described.append(column)
    return described, notes


def _choose_kinds(summary: Mapping[str, CellCounts], choices: Mapping[str, Choice]) -> list[Column]:
    """Return all columns with their kinds. Row numbers become a feature if the table has no other."""
    columns = [choose_kind(name, counts, choices.get(name, Choice())) for name, counts in summary.items()]
    if any(column.kind in FEATURES for column in columns):
        return columns
    return [replace(column, kind="number", remark="") if column.remark == ROW_NUMBER else column for column in columns]


def _find_certain_orders(columns: Sequence[Column], summary: Mapping[str, CellCounts]) -> set[str]:
    """Return the orders of day, month and year of those date columns whose cells allow only one order."""
    possible_orders = [summary[column.name].dates.orders for column in columns if column.kind == "date"]
    return {orders[0] for orders in possible_orders if len(orders) == 1}


def choose_notation(
    column: Column, counts: NumberCounts, choice: Choice, guess: tuple[str, bool], asked: str
) -> tuple[Column, list[str]]:
    """Return a numeric column with its decimal mark and its unit, and notes on what is uncertain.

    ``guess`` is the column's result of :func:`choose_marks`. ``asked`` is the mark of --decimal_mark, which counts only
    if the cells leave a doubt. A column whose tables use different notations gets no mark."""
    is_in_doubt = counts.doubts and not counts.proven
    stated_mark = asked if asked and is_in_doubt else choice.mark
    if stated_mark:
        mark, is_guess = stated_mark, False
    else:
        mark, is_guess = _drop_mixed_mark(counts, guess)
    unit = counts.unit if choice.unit is None else choice.unit

    notes = []
    if is_guess:
        notes.append(say_doubt(column.name, counts.doubt, mark or counts.proven))
    if unit and counts.units[""] and not re.fullmatch(CURRENCY, unit):
        notes.append(f"{column.name} has numbers with and without {unit}, which are read alike")
    return replace(column, mark=mark, unit=unit, is_stated=bool(stated_mark)), notes


def _drop_mixed_mark(counts: NumberCounts, guess: tuple[str, bool]) -> tuple[str, bool]:
    """Return a column's guessed mark and whether it is uncertain. Replace the mark by '' if the column mixes notations,
    so that each table is read by its own cells."""
    if not counts.doubts or not counts.proven:
        return guess
    has_mixed_separators = 0 < counts.separated < counts.units.total()
    if has_mixed_separators:  # files of different kinds explain different marks
        return "", False
    has_both_marks = len(counts.proofs) > 1
    if has_both_marks:
        return "", counts.separated in (0, counts.units.total())
    return guess


def say_doubt(name: str, cell: str, mark: str) -> str:
    """Say how a number is read that fits both decimal marks, and how to say otherwise."""
    meant, other = ("a fraction", "thousands") if mark in cell else ("thousands", "a fraction")
    other_mark = WRITTEN["," if mark == "." else "."]
    fact = f"{shortened(cell)} in {name} is read as {meant}"
    advice = f"if it is {other}, add --decimal_mark {other_mark}, or set it for this column with --columns"
    return Note(f"{fact}: {advice}", fact=fact)


def choose_order(name: str, counts: CellCounts, asked: Sequence[str], beside: set[str]) -> str:
    """Return the order of day, month and year; '' where no cell depends on it. ``asked``: what the user says, of which
    the first that fits counts; ``beside``: the orders of other columns."""
    fits, orders = counts.dates.fits, counts.dates.orders
    if fitting := [order for order in asked if order and fits[order] >= MOSTLY * max(fits.values(), default=0)]:
        return fitting[0]
    if not counts.dates.doubt:
        return orders[0] if 0 < len(orders) < 3 else ""
    if len(orders := [order for order in orders if order in beside] or orders) == 1:
        return orders[0]
    raise UsageError(
        f"table: {shortened(counts.dates.doubt)} in {name} can be read in more than one way: set --date_order to "
        f"{' or '.join(orders)} (d day, m month, y year)"
    )


def choose_century(column: Column, counts: CellCounts, choice: Choice) -> tuple[Column, list[str]]:
    """Return a column of dates that knows whether its years of two digits lie in the past, and a note.

    Births do. So do dates that reach both 69 and 68, which would otherwise be a century apart."""
    first_day, last_day = counts.dates.spans.get(column.order, (0, 0))
    is_torn = first_day < 5 * 365 and last_day > 93 * 365
    is_birth = BIRTH.search(" ".join(split_words(column.name))) is not None
    is_past = bool(counts.short_years and (is_birth or is_torn)) if choice.is_past is None else choice.is_past
    notes = []
    if counts.short_years and last_day > FAR_AHEAD:
        example = "55 is 1955" if is_past else "55 is 2055, unless you write four digits"
        notes.append(f"{column.name} has years of two digits: {example}")
    return replace(column, is_past=is_past), notes


def choose_kind(name: str, counts: CellCounts, choice: Choice) -> Column:
    """Return a column with its kind."""
    column = Column(name, choice.kind, absent=choice.absent)
    if choice.absent is None and counts.types["category"]:  # NA is among the values that its file lists
        column = replace(column, absent=("?",))
    if choice.kind in (LABEL, "classes"):
        return choose_label_kind(column, counts)
    if choice.kind:
        return replace(column, remark="as you said" if choice.kind == LEFT_OUT else "")
    for declared, reason in OF_TYPES.items():
        if counts.types[declared]:
            return replace(column, kind=LEFT_OUT, remark=reason)
    filled = counts.known + sum(count for word, count in counts.words.items() if word.lower() not in UNKNOWN)
    if filled < min(2, counts.rows):
        return replace(column, kind=LEFT_OUT, remark=EMPTY)
    kind, remark = guess_kind(counts)
    if reason := find_identifier(name, kind, counts):
        return replace(column, kind=LEFT_OUT, remark=reason)
    are_whole = kind == "number" and not _has_fractions(counts) and not counts.amounts.unit
    if are_whole and 2 < counts.distinct <= counts.rows / 2 and is_code(name):
        return replace(column, kind="category", remark="codes, by its name")
    return replace(column, kind=kind, remark=remark)


def guess_kind(counts: CellCounts) -> tuple[str, str]:
    """Return the kind of a feature, and why, where its cells do not show that."""
    if counts.types["category"]:
        return "category", ""
    are_repeated = 2 * counts.distinct <= counts.rows
    if counts.types["code"] == counts.rows and are_repeated:
        return "category", "declared as text"
    if counts.padded and are_repeated and not counts.fractions:
        return "category", "codes with leading zeros"
    inexact = counts.known - counts.numbers + counts.amounts.bounds
    are_grades = counts.distinct <= FEW and inexact > (0.02 if counts.distinct <= FEW / 2 else 0.2) * counts.known
    if are_numbers(counts) and not are_grades:
        return "number", ""
    if counts.hours >= MOSTLY * counts.known > 0:
        return "time", ""
    return "date" if counts.dates.dates >= MOSTLY * counts.known > 0 else "category", ""


def are_numbers(counts: CellCounts) -> bool:
    """Return whether the cells are numbers but for a few, or for a few words such as 'unknown'."""
    return counts.numbers >= MOSTLY * counts.known > 0 or (counts.odd <= 5 and counts.distinct - counts.odd > FEW)


def choose_label_kind(column: Column, counts: CellCounts) -> Column:
    """Return the label column with its kind: 'value' (regression) if it holds measurements, and otherwise 'classes'."""
    are_numbered = _are_plain_numbers(counts) and not _has_fractions(counts) and not counts.amounts.unit
    is_named = names_classes(column.name) and are_numbered and counts.rows >= 3 * counts.distinct
    if column.kind == LABEL and _are_measurements(counts) and not _are_codes(counts) and not is_named:
        may_be_classes = counts.rows >= 10 * counts.distinct and not _has_fractions(counts)
        return replace(column, kind="value", remark="classes? see --label_kind" if may_be_classes else "")
    are_classes_numbered = _are_plain_numbers(counts) and counts.distinct > 1 and counts.types["text"] < counts.rows
    if column.absent is None and are_classes_numbered:  # beside numbers, words such as "None" mean a missing label
        column = replace(column, absent=tuple(sorted({*UNKNOWN, *counts.words})))
    return replace(column, kind="classes")


def _are_measurements(counts: CellCounts) -> bool:
    """Return whether cells are numbers that take many values, have fractions, or differ in nearly all rows."""
    if not are_numbers(counts):
        return False
    if counts.distinct - counts.odd > FEW:
        return True
    do_most_rows_differ = counts.distinct > max(FEW / 2, 0.8 * counts.rows)
    return _are_plain_numbers(counts) and (_has_fractions(counts) or do_most_rows_differ)


def _are_codes(counts: CellCounts) -> bool:
    """Return whether numbers only name things: they are declared as categories, have leading zeros, or are stored as
    text and repeat."""
    is_repeated_text = counts.types["code"] == counts.rows and 2 * counts.distinct <= counts.rows
    return bool(counts.types["category"] or counts.padded or is_repeated_text)


def _are_plain_numbers(counts: CellCounts) -> bool:
    """Return whether all known cells are numbers, and none is a bound such as <0.5."""
    return counts.numbers == counts.known > 0 and not counts.amounts.bounds


def _has_fractions(counts: CellCounts) -> bool:
    """Return whether some numbers are fractions. In a file with commas between its columns, 3.570 counts as one."""
    return bool(counts.fractions or (counts.amounts.doubts["."] and counts.amounts.separated))


def find_identifier(name: str, kind: str, counts: CellCounts) -> str:
    """Return why a column only says which row or person it is; '' where it says more."""
    are_named = counts.few is not None and not any(map(str.isdigit, "".join(counts.few)))  # species, school subjects
    is_person = names_person(name) and counts.distinct > FEWEST_PERSONS and not are_named
    if is_person and counts.few is not None and counts_persons(name, counts.few):
        return ""
    if kind == "category":
        return IDENTIFIER if 2 * counts.differing > counts.rows or is_person else ""
    if kind != "number" or counts.fractions or counts.amounts.doubts or counts.amounts.unit:
        return ""
    if is_person or (is_identifier_name(name) and 2 * counts.distinct > counts.rows):
        return IDENTIFIER
    return ROW_NUMBER if counts.counting == counts.rows and not CALENDAR & set(split_words(name)) else ""


def split_words(name: str) -> list[str]:
    """Return the words of a name in lower case, also those of PatientID."""
    return WORD.findall(plain_name(HUMP.sub(" ", name)))


def names_person(name: str) -> bool:
    """Return whether a name is such as patient, subject_id or Customer No."""
    first, *others = split_words(name) or [""]
    stem = re.sub(r"(en)?(id|nr|nummer)$", "", first)
    is_person = first in PERSONS.split() or stem in PERSONS.split() or first in ("pid", "subjid", "usubjid")
    return is_person and set(others) <= ID_WORDS | NUMBER_WORDS | {"name"} and (first != "case" or bool(others))


def counts_persons(name: str, cells: Collection[str]) -> bool:
    """Return whether distinct cells say how many persons there are, as 0 to 6 do under the name passenger."""
    return COUNTED.fullmatch(" ".join(split_words(name))) is not None and are_small_numbers(cells)


def are_small_numbers(cells: Collection[str]) -> bool:
    """Return whether all cells are small whole numbers."""
    numbers = (cell.removesuffix(".0") for cell in cells)
    return all(number.isdecimal() and len(number) <= 2 and int(number) <= FEW for number in numbers)


def is_identifier_name(name: str) -> bool:
    """Return whether a name is such as id, patient, order_no or Unnamed: 0."""
    words = split_words(name) or [""]
    is_numbered = words[-1] in NUMBER_WORDS and words[0] in THINGS.split()
    return bool(ID_WORDS & {words[0], words[-1]}) or is_numbered or names_person(name) or words[0] == "unnamed"


def is_code(name: str) -> bool:
    """Return whether a name is that of a code, whose size means nothing."""
    return CODES.search(" ".join(split_words(name))) is not None


def names_classes(name: str) -> bool:
    """Return whether a name is such as class or ClassId. Regression targets are called label and target too."""
    return CLASS_NAMES.fullmatch(" ".join(split_words(name))) is not None
