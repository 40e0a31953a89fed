"""What the cells of a column mean: numbers and times, however people write them, as far as the column leaves no doubt.

A mark between digits is a decimal one or groups thousands, and 03/04 is in March or in April: other cells of the same
columns say which. Where none does, the caller asks its user.

Legend: R rows.
"""

from __future__ import annotations

import datetime
import functools
import re
import unicodedata
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TypeAlias

import numpy as np
import pandas as pd

Cells: TypeAlias = pd.Series | np.ndarray  # of one column

MISSING = frozenset(
    "|na|nan|n/a|n.a.|#n/a|#na|#nv|null|#null!|none|nil|missing|-|--|---|–|—|?|.|..|...|#value!|#ref!|#div/0!|#num!"
    "|#name?|k.a.|n.d.|nd".split("|")
)
LARGEST = 1e18  # of what is measured: its square is a float32
DAY = 86_400.0
MARKS = {"point": ".", "comma": ","}
NUMBER = r"[+-]?(?:\d+|\d{{1,3}}(?:({group})\d{{3}})(?:\1\d{{3}})*)?(?:{mark}\d*)?(?:e[+-]?\d+)?"
NUMBERS = {
    ".": re.compile(NUMBER.format(group="[,' ’]", mark=r"\.")),
    ",": re.compile(NUMBER.format(group=r"[.' ’]", mark=",")),
}
# What only a decimal mark can be: with other than three digits behind it, or a zero or four digits before it, or with
# the other mark between thousands.
DECIMAL = (
    r"[+-]?(?:0?{m}\d+|\d+{m}(?:\d{{1,2}}|\d{{4,}})|\d{{4,}}{m}\d+|\d+{m}\d+e.*"
    r"|\d{{1,3}}(?:{o}\d{{3}})+{m}\d+|\d{{1,3}}(?:{o}\d{{3}}){{2,}})"
)
DECIMALS = {
    ".": re.compile(DECIMAL.format(m=r"\.", o=","), re.IGNORECASE),
    ",": re.compile(DECIMAL.format(m=",", o=r"\."), re.IGNORECASE),
}
PLAIN = b"0123456789.eE+-"  # the characters of numbers as Python writes them
BLANKS = re.compile("(?<=\\d)[ \u00a0\u202f](?=\\d{3}(?!\\d))")
EITHER = re.compile(r"[+-]?[1-9]\d{0,2}([.,])\d{3}")


# ---- numbers -----------------------------------------------------------------------------------------------------


def decimal_mark(columns: Iterable[pd.Series], separator: str) -> tuple[str, str]:
    """The decimal mark of these columns, and a cell that leaves it in doubt ('': there is no doubt)."""
    doubt = ""
    for column in columns:
        for text in map(_without_blanks, pd.unique(column)):
            if "," in text or "." in text:
                for mark, pattern in DECIMALS.items():
                    if pattern.fullmatch(text):
                        return mark, ""
                doubt = doubt or (text if EITHER.fullmatch(text) else "")
    # A comma between columns is none in numbers, but for thousands in quotes; a file with types has no marks.
    return ".", doubt if separator not in ("", ",") else ""


def _without_blanks(text: str) -> str:
    """Remove the blanks between the thousands of a number."""
    return BLANKS.sub("", text)


def numbers(column: pd.Series, mark: str = ".") -> np.ndarray:
    """Values [R], NaN where one is missing and infinite where a cell is neither."""
    plain_R = read_plain_numbers(column) if mark == "." else None
    if plain_R is not None:
        return plain_R
    values_R = np.full(len(column), np.inf)
    known_R = np.zeros(len(column), dtype=bool)
    if mark == ".":
        known_R = np.isfinite(pd.to_numeric(column, errors="coerce").to_numpy(dtype=np.float64, na_value=np.nan))
        known_R &= ~column.str.match(r"[+-]?e", case=False).to_numpy(dtype=bool)  # pandas takes E10 for a number
        values_R[known_R] = column.to_numpy(dtype=object)[known_R].astype(np.float64)
    codes, texts = pd.factorize(column[~known_R])
    values_R[~known_R] = np.array([_number(text, mark) for text in texts] or [0.0])[codes]
    return np.where(np.abs(values_R) > LARGEST, np.inf, values_R)


def are_plain(texts: Iterable[str]) -> bool:
    """Return whether cells have only the characters of plain numbers, which answers most questions about them."""
    joined = "".join(texts)
    return joined.isascii() and not joined.encode().translate(None, PLAIN)


def read_plain_numbers(column: Cells) -> np.ndarray | None:
    """Return the values [R] of cells that Python reads as numbers, or None where one is something else: most columns
    are plain, and pandas needs ten times as long."""
    texts = column.tolist()
    if not texts or not are_plain(texts):
        return None
    try:
        values_R = np.fromiter(map(float, texts), np.float64, len(texts))
    except ValueError:  # an empty cell, a date, E10
        return None
    return values_R if np.abs(values_R).max() <= LARGEST else None


def _number(text: str, mark: str) -> float:
    """Infinite where it is none."""
    text = unicodedata.normalize("NFKC", text).replace("\u2212", "-").lower()
    if text in MISSING:
        return np.nan
    if not NUMBERS[mark].fullmatch(text) or not re.match(r"[+-]?[.,]?\d", text):  # E10 is a word
        return np.inf
    return float(re.sub(r"[,' ’]" if mark == "." else r"[.' ’]", "", text).replace(",", "."))


# ---- times -------------------------------------------------------------------------------------------------------

# How months begin in English, German, Dutch, French, Spanish, Portuguese and Italian.
MONTHS = (
    "jan gen ene", "feb fev fév", "mar mär mrz mrt maa", "apr avr abr", "may mai mei mag", "jun juin giu",
    "jul juil lug", "aug aou aoû ago", "sep set", "oct okt ott out", "nov", "dec dez déc dic",
)  # fmt: skip
MONTH_OF = {start: m for m, starts in enumerate(MONTHS, start=1) for start in starts.split()}
ORDERS = ("ymd", "dmy", "mdy")
PART = r"(?:[^\W\d]+\.?|\d{1,4})"
BEFORE = rf"(?:[^\W\d]+[.,]*\s+(?={PART}(?:[\s./,-]+{PART}){{2}}(?!\d*[:.h]\d)))?"  # a weekday, before three parts
DATE = re.compile(
    r"(?P<date>(?:[^\W\d]+\.?|\d{1,4})(?:[\s./,-]+(?:[^\W\d]+\.?|\d{1,4})){1,2}|\d{8})"
    r"(?:[t\s,]+(?P<time>\d{1,2}(?:[:.h]\d\d|\s*[ap]\.?m).*))?"
)
CLOCK = re.compile(
    r"(\d{1,2})(?:[:.h](\d\d))?(?:[:.](\d\d(?:[.,]\d+)?))?\s*(?:([ap])\.?m\.?)?\s*(?:uhr)?\s*(z|utc|gmt|[+-]\d\d:?\d\d)?"
)


def _monday(found: re.Match[str]) -> str:
    try:
        return datetime.date.fromisocalendar(int(found["y"]), int(found["w"]), 1).isoformat()
    except ValueError:
        return found[0]


def _quarter(found: re.Match[str]) -> str:
    return f"{found['y']}-{3 * int(found['q']) - 2:02}"


PERIODS = (  # quarters and weeks begin with a date
    (re.compile(r"^(?P<y>\d{4})[\s/-]?q(?P<q>[1-4])$"), _quarter),
    (re.compile(r"^q(?P<q>[1-4])[\s/-]?(?P<y>\d{4})$"), _quarter),
    (re.compile(r"^(?P<y>\d{4})-?w(?P<w>\d\d)$"), _monday),
)


@dataclass(frozen=True)
class Times:
    """Times of a column by each order of day and month that fits best: seconds since 1970 (UTC where nothing else is
    said), NaN where a cell is no time."""

    by_order: dict[str, np.ndarray]

    def known(self) -> np.ndarray:
        """Which cells are times, bool [R]."""
        return np.isfinite(next(iter(self.by_order.values())))


def times(column: pd.Series, has_all_orders: bool = False) -> Times:
    """All that the cells can mean. ``has_all_orders``: also those that fit fewer cells."""
    plain_R = column.str.fullmatch(r"\d{1,7}(\.\d*)?").to_numpy(dtype=bool)
    iso_R = _seconds(pd.to_datetime(column.mask(plain_R, ""), format="ISO8601", errors="coerce", utc=True))
    rest_R = np.isnan(iso_R) & ~plain_R
    if not rest_R.any():
        return Times(dict.fromkeys(ORDERS, iso_R))
    texts = column[rest_R].str.lower()
    for pattern, begin in PERIODS:
        texts = texts.str.replace(pattern, begin, regex=True)
    parts = texts.str.extract("".join(("^", BEFORE, DATE.pattern, "$")))
    day_codes, dates = pd.factorize(parts["date"].fillna(""))
    clock_codes, clocks = pd.factorize(parts["time"].fillna(""))
    clock_R = np.array([_clock(text) for text in clocks])[clock_codes]
    by_order = {}
    for order in ORDERS:
        seconds_R = iso_R.copy()
        seconds_R[rest_R] = np.array([_date(text, order) for text in dates])[day_codes] + clock_R
        by_order[order] = seconds_R
    if has_all_orders:
        return Times(by_order)
    fewest = min(int(np.isnan(seconds_R).sum()) for seconds_R in by_order.values())
    return Times({order: part_R for order, part_R in by_order.items() if np.isnan(part_R).sum() == fewest})


def _seconds(stamps: pd.Series) -> np.ndarray:
    """Seconds since 1970, NaN where there is none."""
    micro_R = stamps.dt.tz_localize(None).to_numpy().astype("datetime64[us]")
    return np.where(np.isnat(micro_R), np.nan, micro_R.astype(np.int64) / 1e6)


@functools.cache
def month_of(word: str) -> int | None:
    """The number of a month by its name or how that begins."""
    return next((m for start, m in MONTH_OF.items() if word.startswith(start)), None)


def _date(text: str, order: str) -> float:
    """Seconds since 1970 of a date whose parts stand in this order; NaN where it is none."""
    words = re.findall(r"\d+|[^\W\d]+", text)
    if len(words) == 2:  # a month and a year
        order = "ym" if words[0].isdigit() and len(words[0]) == 4 else "my"
        if text[-1].isdigit() and text[0].isdigit() and max(map(len, words)) < 4:
            return np.nan  # 03/04 is no month of a year
    elif len(words) != 3 or ("." in text and order == "mdy" and all(map(str.isdigit, words))):
        return np.nan  # who writes dots puts the day first
    part = dict(zip(order, words, strict=True))
    year, month, day = part["y"], part["m"], part.get("d", "1")
    named = not month.isdigit()
    if not (year.isdigit() and day.isdigit() and len(day) <= 2 and len(year) in (2, 4)) or (len(month) > 2) != named:
        return np.nan
    if len(year) == 2:
        if named and order == "ymd":
            return np.nan
        year = str(int(year) + (2000 if int(year) < 69 else 1900))  # as POSIX and spreadsheets have it
    try:
        moment = datetime.datetime(int(year), month_of(month) or 0 if named else int(month), int(day))
    except ValueError:
        return np.nan
    return (moment - datetime.datetime(1970, 1, 1)).total_seconds()


def _clock(text: str) -> float:
    """Seconds of the day, less the offset from UTC; 0 where nothing is said, NaN where it is none."""
    if not text:
        return 0.0
    found = CLOCK.fullmatch(text.strip())
    if not found:
        return np.nan
    hour, minute, second = int(found[1]), int(found[2] or 0), float((found[3] or "0").replace(",", "."))
    if found[4]:
        hour = hour % 12 + (12 if found[4] == "p" else 0)
    if hour > 24 or minute > 59 or second >= 61 or (hour == 24 and minute + second > 0):
        return np.nan
    offset = 0
    if found[5] and found[5][0] in "+-":
        digits = found[5][1:].replace(":", "")
        offset = (1 if found[5][0] == "+" else -1) * (3600 * int(digits[:2]) + 60 * int(digits[2:]))
    return 3600.0 * hour + 60 * minute + second - offset


def clock_times(column: pd.Series) -> np.ndarray | None:
    """Seconds of the day of a column that has nothing else; None for another."""
    if not column.str.match(r"\d{1,2}(:\d\d|\.\d\d\.\d\d|h\d\d)").all():
        return None
    codes, texts = pd.factorize(column.str.lower())
    seconds_R = np.array([_clock(text) for text in texts])[codes]
    return None if np.isnan(seconds_R).any() else seconds_R


def regularity(seconds_R: np.ndarray) -> float:
    """The share of evenly spaced times that is there: near 1 for a series, little where days are taken for months."""
    gaps = np.diff(np.unique(seconds_R[np.isfinite(seconds_R)]))
    if len(gaps) == 0:
        return 1.0
    lengths, counts = np.unique(gaps, return_counts=True)
    step = lengths[counts.argmax()]
    return float((len(gaps) + 1) * step / (gaps.sum() + step))
