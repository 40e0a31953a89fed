"""Decide by its own cells how each column writes its numbers, dates and categories.

A cell that can be read in one way only is read so. The notation of its column decides the others: whether 3.570 is a
fraction, and whether 03/04/21 is in March. Other columns have a say only where a column's own cells leave a doubt.

A column has trimmed texts, or floats where a DataFrame declares numbers.

If all cells are like 3.570 and --decimal_mark is not given, the first fitting rule applies:

1. In a comma-separated file, it is 3.57. The exception is a column that also has whole numbers below 1000, while other
   columns have decimal commas.
2. If the other columns agree on a mark, that mark applies.
3. Beside small whole numbers such as ``850``, it is 3570.
4. Otherwise it is 3.57. For a time series, the program asks for the flag.

For dates, the program tries each order of day, month and year on the whole column. It keeps those that give at least
90 % as many valid dates as the best. Among them it prefers, in turn:

1. an order that puts every date on the first of a month
2. an order with a much shorter time span
3. the order with the most valid dates
4. the order of another, unambiguous column

If several remain, it asks for ``--date_order``.

Legend: R rows, D distinct cells.
"""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

import numpy as np
import pandas as pd

from decentralized.extras.tables.files.cell_values import (
    DAY,
    EITHER,
    LARGEST,
    MISSING,
    ORDERS,
    Cells,
    are_plain,
    numbers,
    read_plain_numbers,
    times,
)

# Missing among words too. The rest of MISSING (None, -, ...) can be classes and categories.
UNKNOWN = frozenset("?|na|nan|n/a|n.a.|#n/a|#na|#nv|<na>|null|#null!|#value!|#ref!|#div/0!|#num!|#name?".split("|"))
NO_NUMBER = MISSING | UNKNOWN
TRUTH = {"true": 1.0, "false": 0.0, "wahr": 1.0, "falsch": 0.0}
OTHER = {".": ",", ",": "."}
CURRENCY = r"[A-Z]{0,2}[$€£¥₹₩₽]|(?:USD|EUR|GBP|CHF|JPY|INR)\s?"
AMOUNT = re.compile(
    rf"(?P<bound>[<>]=?|[≤≥~])?\s*(?P<sign>[+-])?\s*(?P<before>{CURRENCY})?\s*(?P<inner>-)?"
    r"(?P<digits>[.,]?\d(?:[\d.,' ’]*\d)?\.?(?:[eE][+-]?\d+)?)(?P<end>\+|-(?![^\W\d]))?"
    r"[\s-]*(?P<after>[^\d\s.,;:/+()-](?:[^\d]{0,9}|[^\d]{0,8}(?<=m)[23]))?"
)
LONGEST_AMOUNT = 60  # characters
SIGNS = {"EUR": "€", "USD": "$", "GBP": "£"}
MULTIPLIERS = {"k": 10**3, "m": 10**6, "mn": 10**6, "mio": 10**6, "b": 10**9, "bn": 10**9, "mrd": 10**9}
MULTIPLIED = re.compile(rf"(?<=\d) ?({'|'.join(MULTIPLIERS)})\b\.?(?=\+?\)?$| ?(?:{CURRENCY})$)", re.IGNORECASE)
DURATION = re.compile(r"P(\d{1,6})DT(\d\d?)H(\d\d?)M(\d\d?(?:\.\d+)?)S")  # as pandas writes one
LAKHS = re.compile(r"\d{1,2}(,\d\d)+,\d{3}(\.\d+)?")
PROOF = re.compile(r"^(?![+-]?[1-9]\d{0,2}\.\d{3}$).*\.", re.MULTILINE)  # a plain number whose point is a decimal one
CLOCK = re.compile(r"(\d{1,2}):([0-5]\d)(?::([0-5]\d(?:\.\d+)?))?\s*(?:([ap])\.?m\.?)?", re.IGNORECASE)
OFFSET = re.compile(r"(:\d\d(?:[.,]\d+)?)\s*(?:z|utc|gmt|[+-]\d\d(?::?\d\d)?)$", re.IGNORECASE)
WHOLE = re.compile(r"([+-]?\d{1,30})(?:[.,]0{0,2})?", re.ASCII)
FRACTION = re.compile(r"[+-]?(?:\d{0,15}[.,]\d{1,30}(?:[eE][+-]\d\d?)?|\d[eE][+-]\d\d?)", re.ASCII)
PROTECTED = re.compile(r"^'(?=[=+@-])")  # the apostrophe that keeps a spreadsheet from computing a cell
LONG_YEAR = re.compile(r"(?<![+\d])\d{4}")
CENTURY = 36_525  # days
NEARLY = 0.9  # of the dates fit an order that is right but for slips of the pen
WRONG_SPAN, CLEARLY = 20 * 365, 3.0  # days that are taken for years span more, and so many times the right span


# ---- numbers -----------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class NumberCounts:
    """Count how a column writes its numbers; counts of several tables add up. ``proofs``: cells that show
    either decimal mark; ``doubts``: those that fit both, by the mark that they have, with an example in ``doubt``;
    ``short``: whole numbers below 1000; ``units``: numbers by their unit ('': none); ``bounds``: such as <0.5;
    ``separated``: numbers in files with commas between the columns."""

    proofs: Counter[str] = field(default_factory=Counter)
    doubts: Counter[str] = field(default_factory=Counter)
    units: Counter[str] = field(default_factory=Counter)
    doubt: str = ""
    short: int = 0
    bounds: int = 0
    separated: int = 0

    def __add__(self, other: NumberCounts) -> NumberCounts:
        sums = {name: value + getattr(other, name) for name, value in vars(self).items()}
        return NumberCounts(**sums | {"doubt": self.doubt or other.doubt})

    @property
    def unit(self) -> str:
        """Return the commonest unit, where most numbers have one or it is a currency."""
        if not any(self.units):
            return ""
        named = Counter({unit: count for unit, count in self.units.items() if unit})
        unit = max(sorted(named), key=named.__getitem__, default="")
        return unit if named.total() >= self.units[""] or re.fullmatch(CURRENCY, unit) else ""

    @property
    def proven(self) -> str:
        """Return the decimal mark that most telling cells have; '' where there are none, or where a few would turn many
        fractions into thousands."""
        if not self.proofs:
            return ""
        mark = max(".,", key=self.proofs.__getitem__)
        return mark if 10 * self.proofs[mark] > self.doubts[OTHER[mark]] else ""


@dataclass(frozen=True)
class Amounts:
    """The cells of a column as numbers, under either decimal mark: NaN where a cell is missing, infinite where it is no
    number. ``unit_R`` is None where no cell has a unit."""

    by_mark: Mapping[str, np.ndarray]
    unit_R: np.ndarray | None
    counts: NumberCounts

    def read(self, mark: str, unit: str = "") -> np.ndarray:
        """Return the values [R]. A cell with another unit than this one is no number."""
        values_R = self.by_mark[mark or "."]
        if self.unit_R is None:
            return values_R
        return np.where((self.unit_R == "") | (self.unit_R == unit), values_R, np.inf)


class SplitAmount(NamedTuple):
    """Hold the parts of a cell such as '<-1.5 kg'. ``factor``: its sign, times its multiplier. ``is_bound``: it gives
    a limit, not the value itself."""

    digits: str
    factor: int = 1
    unit: str = ""
    is_bound: bool = False


NO_AMOUNT = SplitAmount("x")


def find_missing(texts: list[str]) -> np.ndarray:
    """Return which cells are empty, or a word such as NA."""
    keys = texts if are_plain(texts) else map(str.lower, texts)
    return np.fromiter(map(NO_NUMBER.__contains__, keys), bool, len(texts))


def parse_amounts(
    column: Cells, separator: str = "", is_declared: bool = False, has_multipliers: bool = False
) -> Amounts:
    """Read a column as numbers, which may have a unit, a currency, brackets for a minus, or a bound (<0.5 is 0.5).

    ``separator`` is that of the column's file. ``is_declared`` says that the file stores numbers as numbers, so that
    their points are decimal points. ``has_multipliers`` says that 1.2K is 1200. The cheapest way that fits the column
    is taken."""
    if column.dtype.kind != "O":
        values_R = np.asarray(column, np.float64)
        return _collect_plain(np.where(np.abs(values_R) > LARGEST, np.inf, values_R), [], separator)

    plain_R = read_plain_numbers(column)
    if plain_R is not None:
        return _collect_plain(plain_R, [] if is_declared else column.tolist(), separator)

    # Try again without the missing cells.
    codes_R, texts_D = pd.factorize(np.asarray(column))
    is_known_D = ~find_missing(texts_D.tolist())
    filled_D = np.where(is_known_D, texts_D, "0")
    plain_D = read_plain_numbers(filled_D)
    if plain_D is not None:
        texts = [] if is_declared else filled_D[codes_R].tolist()
        return _collect_plain(np.where(is_known_D, plain_D, np.nan)[codes_R], texts, separator)

    pairs = zip(texts_D, is_known_D, strict=True)
    parts = [split_amount(text, has_multipliers) if is_known else SplitAmount("") for text, is_known in pairs]
    if all(part.digits in ("", NO_AMOUNT.digits) for part in parts):  # a column of words
        return Amounts(dict.fromkeys(".,", np.where(is_known_D, np.inf, np.nan)[codes_R]), None, NumberCounts())
    return _parse_written_amounts(codes_R, texts_D, parts, separator, is_declared)


def _parse_written_amounts(
    codes_R: np.ndarray, texts_D: np.ndarray, parts: list[SplitAmount], separator: str, is_declared: bool
) -> Amounts:
    """Read each distinct cell under both decimal marks, and count what the cells show of their notation.

    ``codes_R`` gives the distinct cell of each row."""
    digits_D = pd.Series([part.digits for part in parts], dtype=object)
    factor_D = np.array([part.factor for part in parts], dtype=float)
    unit_D = np.array([part.unit for part in parts], dtype=object)
    is_bound_D = np.array([part.is_bound for part in parts], dtype=bool)

    by_point_D = numbers(digits_D, ".")
    by_comma_D = numbers(digits_D, ",")
    is_doubt_D = np.array([EITHER.fullmatch(part.digits) is not None for part in parts], dtype=bool)
    if is_declared:  # a cell with a comma is a text among them
        is_doubt_D &= by_comma_D < by_point_D
    certain_D = np.fmin(by_point_D, by_comma_D)  # the value of a cell that is not in doubt: 0.345 has no thousands
    by_mark = {
        ".": (factor_D * np.where(is_doubt_D, by_point_D, certain_D))[codes_R],
        ",": (factor_D * np.where(is_doubt_D, by_comma_D, certain_D))[codes_R],
    }

    count_D = np.bincount(codes_R, minlength=len(texts_D))
    is_number_D = np.isfinite(certain_D)
    mark_D = np.where(by_point_D < by_comma_D, ".", ",")
    is_proof_D = is_number_D & ~is_doubt_D & (by_point_D != by_comma_D)
    counts = NumberCounts(
        proofs=_sum_by_key(mark_D[is_proof_D], count_D[is_proof_D]),
        doubts=_sum_by_key(mark_D[is_doubt_D], count_D[is_doubt_D]),
        units=_sum_by_key(unit_D[is_number_D], count_D[is_number_D]),
        doubt=next(iter(texts_D[is_doubt_D]), ""),
        short=int(count_D[(by_point_D == by_comma_D) & (certain_D < 1000)].sum()),
        bounds=int(count_D[is_number_D & is_bound_D].sum()),
        separated=int(count_D[is_number_D].sum()) if separator == "," else 0,
    )
    has_units = any(unit != "" for unit in counts.units)
    return Amounts(by_mark, unit_R=unit_D[codes_R] if has_units else None, counts=counts)


def _sum_by_key(keys: np.ndarray, counts: np.ndarray) -> Counter[str]:
    """Add up the counts that have the same key."""
    codes, names = pd.factorize(keys, sort=True)
    return Counter({str(name): int(total) for name, total in zip(names, np.bincount(codes, counts), strict=True)})


def _collect_plain(values_R: np.ndarray, texts: list[str], separator: str) -> Amounts:
    """Return numbers that are written as Python writes them, where 2.345 may still be thousands."""
    known = int(np.count_nonzero(np.isfinite(values_R)))
    count = partial(NumberCounts, units=Counter({"": known}), separated=known * (separator == ","))
    joined = "\n".join(texts)
    if "." not in joined:
        short = int(np.count_nonzero(np.abs(values_R) < 1000)) if texts else 0
        return Amounts(dict.fromkeys(".,", values_R), None, count(short=short))
    if PROOF.search(joined):
        return Amounts(dict.fromkeys(".,", values_R), None, count(proofs=Counter({".": known})))
    is_doubt_R = np.array(["." in text for text in texts])
    short = int(np.count_nonzero(~is_doubt_R & (np.abs(values_R) < 1000)))
    counts = count(short=short, doubts=Counter({".": int(is_doubt_R.sum())}), doubt=texts[int(is_doubt_R.argmax())])
    return Amounts({".": values_R, ",": np.where(is_doubt_R, (1000 * values_R).round(), values_R)}, None, counts)


def split_amount(text: str, has_multipliers: bool = False) -> SplitAmount:
    """Split a cell into the parts of an amount. A cell that is no amount gets the digits 'x'."""
    text = unicodedata.normalize("NFKC", text).replace("\u2212", "-").replace("\u2013", "-").removeprefix("'")
    if text.lower() in TRUTH:
        return SplitAmount(f"{TRUTH[text.lower()]:.0f}")
    if duration := DURATION.fullmatch(text):
        seconds = np.dot([float(part) for part in duration.groups()], [DAY, 3600, 60, 1])
        return SplitAmount(f"{seconds:.6f}")
    if len(text) > LONGEST_AMOUNT:
        return NO_AMOUNT

    multiplier = 1
    if has_multipliers and (letters := MULTIPLIED.search(text)):
        multiplier = MULTIPLIERS[letters[1].lower()]
        text = text[: letters.start()] + text[letters.end() :]
    is_in_brackets = text.startswith("(") and text.endswith(")")
    match = AMOUNT.fullmatch(text[1:-1] if is_in_brackets else text)
    if match is None or (match["before"] and match["after"]):
        return NO_AMOUNT
    digits = match["digits"]
    if LAKHS.fullmatch(digits):
        digits = digits.replace(",", "")
    is_negative = is_in_brackets or "-" in (match["sign"], match["inner"], match["end"])
    is_grade = match["end"] == "-" and len(digits) == 1  # such as 2-
    is_bound = match["bound"] is not None or match["end"] == "+" or is_grade
    factor = -multiplier if is_negative else multiplier
    return SplitAmount(digits, factor, _spell_unit(match["before"] or match["after"]), is_bound)


def _spell_unit(written: str | None) -> str:
    """Return the one spelling by which a unit is compared: EUR is €, KG is kg, and years is year."""
    if not written:
        return ""
    unit = re.sub(r"(?<=[a-z]{3})s$", "", written.strip())
    if unit.lower() in ("kg", "km", "cm"):
        return unit.lower()
    return SIGNS.get(unit, unit)


def choose_marks(counts: Mapping[str, NumberCounts], asked: str = "") -> dict[str, tuple[str, bool]]:
    """Return the decimal mark of each column of numbers ('' if it shows none), and whether that is a guess which
    changes values. ``asked`` is the user's mark for columns in doubt."""
    proven_marks = {column.proven for column in counts.values()} - {""}
    table_mark = proven_marks.pop() if len(proven_marks) == 1 else ""
    return {name: _choose_mark(column, asked, table_mark) for name, column in counts.items()}


def _choose_mark(counts: NumberCounts, asked: str, table_mark: str) -> tuple[str, bool]:
    """Return the decimal mark of one column, and whether it is a guess.

    The column's own cells decide first, then the user's ``asked`` mark, and only then a guess."""
    if not counts.doubts:
        return counts.proven, False
    if counts.proven:
        has_both_marks = len(counts.proofs) > 1
        return counts.proven, has_both_marks and not asked
    if asked:
        return asked, False
    return _guess_mark(counts, table_mark)


def _guess_mark(counts: NumberCounts, table_mark: str) -> tuple[str, bool]:
    """Guess the decimal mark of a column with cells such as 3.570. Return it, and whether the user should check it.

    ``table_mark`` is the mark on which the other columns of the table agree, or ''."""
    written_mark = max(".,", key=counts.doubts.__getitem__)
    has_many_whole_numbers = 20 * counts.short >= counts.doubts.total()  # fractions of three digits are seldom whole
    is_suspicious = bool(counts.proofs) or has_many_whole_numbers

    is_written_by_program = counts.separated and written_mark == "."  # commas between cells, and points in numbers
    suggests_thousands = table_mark == "," and counts.short
    if is_written_by_program and not suggests_thousands:
        return ".", is_suspicious or table_mark == ","
    if table_mark:
        return table_mark, is_suspicious or table_mark != written_mark
    if counts.short or counts.separated:  # 3.570 beside 850 is thousands, and so is "3,570" between commas
        return OTHER[written_mark], True
    return written_mark, True


def read_hours(column: pd.Series) -> np.ndarray:
    """Return times of the day as hours [R]: NaN where a cell is missing, infinite where it is no time."""
    codes_R, texts_D = pd.factorize(write_cells(column).to_numpy())

    def read(text: str) -> float:
        if not (found := CLOCK.fullmatch(text)):
            return np.nan if text.lower() in NO_NUMBER else np.inf
        hour = int(found[1]) % 12 + 12 * (found[4].lower() == "p") if found[4] else int(found[1])
        return hour + int(found[2]) / 60 + float(found[3] or 0) / 3600

    return np.array([read(text) for text in texts_D], dtype=np.float64)[codes_R]


# ---- dates -------------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class DateCounts:
    """Count how a column writes its dates; counts of several tables add up. By each order of day, month and
    year: how many cells it ``fits``, the first and the last day that it gives (``spans``), and how many of these are
    ``firsts`` of a month. ``doubt``: a cell that depends on the order. ``dates``: cells that fit the best order of
    their own table."""

    fits: Counter[str] = field(default_factory=Counter)
    firsts: Counter[str] = field(default_factory=Counter)
    spans: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    doubt: str = ""
    dates: int = 0

    def __add__(self, other: DateCounts) -> DateCounts:
        ends = {order: [*self.spans.get(order, ()), *other.spans.get(order, ())] for order in ORDERS}
        spans = {order: (min(days), max(days)) for order, days in ends.items() if days}
        doubt, dates = self.doubt or other.doubt, self.dates + other.dates
        return DateCounts(self.fits + other.fits, self.firsts + other.firsts, spans, doubt, dates)

    @property
    def orders(self) -> list[str]:
        """Return the orders that the cells leave open."""
        near = [order for order in ORDERS if self.fits[order] >= NEARLY * max(self.fits.values(), default=0) > 0]
        near = [order for order in near if self.firsts[order] == self.fits[order] > 2] or near
        days = {order: self.spans[order][1] - self.spans[order][0] + 365 for order in near}
        near = [order for order in near if days[order] < max(WRONG_SPAN, CLEARLY * min(days.values()))]
        best = [order for order in near if self.fits[order] == max(self.fits[one] for one in near)]
        return near if best == ["ymd"] else best  # almost any day is a year, so one slip proves nothing for that order


def parse_dates(column: pd.Series) -> tuple[dict[str, np.ndarray], DateCounts]:
    """Return the days since 1970 [R] by each order, as the clock on the wall has them: NaN where a cell is missing,
    infinite where it is no date."""
    codes_R, texts_D = pd.factorize(write_cells(column).to_numpy())
    is_missing_D = np.array([text.lower() in NO_NUMBER for text in texts_D], dtype=bool)
    local = pd.Series([OFFSET.sub(r"\1", text) for text in texts_D], dtype=object).mask(is_missing_D, "")
    found = {order: seconds_D / DAY for order, seconds_D in times(local, has_all_orders=True).by_order.items()}
    count_D = np.bincount(codes_R, minlength=len(texts_D))
    known = {order: days_D for order, days_D in found.items() if np.isfinite(days_D).any()}
    fits = Counter({order: int(count_D[np.isfinite(days_D)].sum()) for order, days_D in known.items()})
    counts = DateCounts(
        fits,
        Counter({order: int(count_D[split_days(days_D)[0] == 1].sum()) for order, days_D in known.items()}),
        {order: (float(np.nanmin(days_D)), float(np.nanmax(days_D))) for order, days_D in known.items()},
        dates=max(fits.values(), default=0),
    )
    stacked = np.stack([found[order] for order in counts.orders or ORDERS])
    counts = replace(counts, doubt=next(iter(texts_D[np.fmax.reduce(stacked) > np.fmin.reduce(stacked)]), ""))
    unread_D = np.where(is_missing_D, np.nan, np.inf)
    return {order: np.where(np.isnan(days_D), unread_D, days_D)[codes_R] for order, days_D in found.items()}, counts


def move_into_past(days_R: np.ndarray, column: pd.Series) -> np.ndarray:
    """Return the days [R] of some cells, a century earlier where a year of two digits would lie in the future."""
    today = np.datetime64("today", "D").astype(np.int64)
    has_short_year_R = ~write_cells(column).str.contains(LONG_YEAR).to_numpy(dtype=bool)
    return np.where(has_short_year_R & (days_R >= today + 1), days_R - CENTURY, days_R)


def split_days(days_R: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return the day of the month, the month and the weekday (Monday is 0) of days since 1970; NaN of NaN."""
    is_known_R = np.isfinite(days_R)
    whole_R = np.floor(np.where(is_known_R, days_R, 0)).astype(np.int64)
    month_R = whole_R.astype("datetime64[D]").astype("datetime64[M]")
    parts = (whole_R - month_R.astype("datetime64[D]").astype(np.int64) + 1, month_R.astype(np.int64) % 12 + 1)
    day_R, number_R, weekday_R = (np.where(is_known_R, part, np.nan) for part in (*parts, (whole_R + 3) % 7))
    return day_R, number_R, weekday_R


# ---- categories --------------------------------------------------------------------------------------------------


def write_cells(column: pd.Series) -> pd.Series:
    """Return the cells as texts, those of declared numbers too."""
    if column.dtype.kind == "O":
        return column
    return pd.Series(write_array(column.to_numpy()), index=column.index, dtype=object, name=column.name)


def write_array(cells_R: np.ndarray) -> np.ndarray:
    """Return the texts of :func:`write_cells` for an array."""
    if cells_R.dtype.kind == "O":
        return cells_R
    codes_R, values_D = pd.factorize(cells_R, use_na_sentinel=False)
    texts = ["" if value != value else str(value).removesuffix(".0") for value in values_D]
    return np.array(texts, dtype=object)[codes_R]


def spell_value(text: str) -> str:
    """Return a label as it is compared: 1.0 is 1, 0,50 is 0.5, and a letter is the same however it is stored."""
    if text.isascii() and text.isdigit() and text[0] != "0":  # the commonest cells need no change
        return text
    text = PROTECTED.sub("", " ".join(unicodedata.normalize("NFC", text).split()))
    if found := WHOLE.fullmatch(text):
        return str(int(found[1]))
    if FRACTION.fullmatch(text) and not EITHER.fullmatch(text):
        return repr(float(text.replace(",", "."))).removesuffix(".0")
    return str(bool(TRUTH[text.lower()])) if text.lower() in TRUTH else text


def spell_category(text: str) -> str:
    """Return a category, an owner or a person as it is compared: as a label, and in any letter case."""
    return spell_value(text).casefold()


def read_categories(column: pd.Series, missing: Collection[str] = UNKNOWN, is_cased: bool = False) -> pd.Series:
    """Return the cells as they are compared, '' where they are ``missing`` (words in lower case)."""
    codes_R, texts_D = pd.factorize(write_cells(column).to_numpy())
    spelled = [spell_value(text) if is_cased else spell_category(text) for text in texts_D]
    spelled = ["" if text.casefold() in missing else text for text in spelled]
    return pd.Series(np.array(spelled, dtype=object)[codes_R], index=column.index, dtype=object, name=column.name)


def name_alike(column: pd.Series, missing: Collection[str] = UNKNOWN) -> tuple[pd.Series, list[str]]:
    """Return each cell in the commonest of the spellings that compare equal to it ('': missing), and the rarer ones."""
    keys_R, spelled_R = read_categories(column, missing), read_categories(column, missing, is_cased=True)
    counts = spelled_R.value_counts().sort_index().sort_values(ascending=False, kind="stable")
    names: dict[str, str] = {}
    rarer = [f"{text} is {names[text.casefold()]}" for text in map(str, counts.index)
             if names.setdefault(text.casefold(), text) != text]  # fmt: skip
    return keys_R.map(names).astype(object), rarer
