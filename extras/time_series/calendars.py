"""The steps of time that series have: seconds, days, working days, opening hours, months, years, or plain numbers.

Legend: R times as files have them, D steps.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

import numpy as np

DAY, WEEK = 86_400.0, 604_800.0
FIRST_MONDAY = 4 * DAY  # 1970-01-05
MOST_OFF = 0.25  # of a step, between a time and the grid: clocks are not exact
USUAL, JITTER = (60.0, 300.0, 600.0, 900.0, 1800.0, 3600.0, DAY), 0.02  # steps, and the share by which one may be off
SHORTEST_MONTH = 28 * DAY
LEAST_WEEKS = 3  # before a day of the week without values counts as one that is closed
RARE = 0.1  # of the busiest day or hour: fewer are exceptions


@dataclass(frozen=True)
class Calendar:
    """Steps from ``start`` on: every ``step`` (seconds since 1970, or plain numbers), or every ``months`` on a ``day``
    of them (0: no months); but for days of the week (0: Monday) and times of the day in seconds that are closed."""

    start: float
    step: float
    dated: bool
    months: int = 0
    day: int = 1
    closed_days: tuple[int, ...] = ()
    closed_times: tuple[float, ...] = ()

    @classmethod
    def of(cls, record: Mapping[str, Any]) -> Calendar:
        """That of :meth:`record`."""
        settings: dict[str, Any] = {k: tuple(v) if isinstance(v, list) else v for k, v in record.items()}
        return cls(**settings)

    def record(self) -> dict[str, Any]:
        """JSON-able."""
        return {key: list(value) if isinstance(value, tuple) else value for key, value in asdict(self).items()}

    def places(self, times_R: np.ndarray) -> np.ndarray:
        """How many steps after the start times are, closed ones counted, with fractions."""
        if not self.months:
            return (times_R - self.start) / self.step
        return (_month(times_R) - _month(np.array([self.start]))) / self.months

    def times(self, first: int, last: int) -> np.ndarray:
        """Steps ``first`` to ``last - 1``, closed ones too."""
        if not self.months:
            return self.start + self.step * np.arange(first, last)
        month_D = (_month(np.array([self.start])) + self.months * np.arange(first, last)).astype("datetime64[M]")
        begin_D = month_D.astype("datetime64[D]")
        length_D = ((month_D + 1).astype("datetime64[D]") - begin_D).astype(np.int64)
        return (begin_D.astype(np.int64) + np.minimum(self.day, length_D) - 1) * DAY

    def is_open(self, times_D: np.ndarray) -> np.ndarray:
        """Which steps count."""
        open_D = np.ones(len(times_D), dtype=bool)
        if self.closed_days:
            open_D &= ~np.isin(_weekday(times_D), self.closed_days)
        if self.closed_times:
            open_D &= ~np.isin(np.round(times_D % DAY), self.closed_times)
        return open_D

    def after(self, time: float, count: int) -> np.ndarray:
        """The next ``count`` steps after a time."""
        first = math.floor(float(self.places(np.array([time]))[0]) + MOST_OFF) + 1
        found, length = np.zeros(0), count
        while len(found) < count:
            length *= 2
            times_D = self.times(first, first + length)
            found = times_D[self.is_open(times_D)]
        return found[:count]

    @property
    def words(self) -> str:
        """The step as a person says it."""
        if self.months:
            names = {1: "months", 3: "quarters", 12: "years"}
            return names.get(self.months, f"steps of {self.months} months")
        if not self.dated:
            return f"steps of {self.step:g}"
        for seconds, name in ((WEEK, "week"), (DAY, "day"), (3600.0, "hour"), (60.0, "minute")):
            if self.step % seconds == 0:
                count = int(self.step // seconds)
                return f"{name}s" if count == 1 else f"steps of {count} {name}s"
        return f"steps of {self.step:g} seconds"

    @property
    def closed(self) -> str:
        """What is left out of the week, in words; '' where nothing is."""
        names = ("Mondays", "Tuesdays", "Wednesdays", "Thursdays", "Fridays", "Saturdays", "Sundays")
        said = [" and ".join(names[day] for day in self.closed_days)] * bool(self.closed_days)
        if self.closed_times:
            said.append(f"{len(self.closed_times):,} times of day")
        return ", ".join(said)


def calendar_of(times: Sequence[np.ndarray], dated: bool) -> Calendar | None:
    """The calendar of several ascending series of times: its step is the most frequent one. None where no series has
    two times."""
    gaps = np.concatenate([np.diff(times_R) for times_R in times]).round(6)
    lengths, counts = np.unique(gaps[gaps > 0], return_counts=True)
    if not len(lengths):
        return None
    step = float(lengths[counts.argmax()])
    all_R = np.unique(np.concatenate(list(times)))
    fixed = Calendar(float(all_R[0]), step, dated)
    if not dated:
        return fixed
    if not _fits_times(fixed, all_R) and (usual := next((u for u in USUAL if abs(step - u) <= JITTER * u), None)):
        rounded = Calendar(round(all_R[0] / usual) * usual, usual, dated)  # the clock of a logger is not exact
        fixed, step = (rounded, usual) if _fits_times(rounded, all_R) else (fixed, step)
    if step >= SHORTEST_MONTH:
        if len(lengths) == 1 and step % WEEK == 0:  # four weeks, say
            return fixed
        months = np.unique(_month(all_R))
        apart, counts = np.unique(np.diff(months), return_counts=True)
        if not len(apart):
            return fixed
        days = 1 + (all_R // DAY - months_begin(all_R)).astype(int)
        return Calendar(float(all_R[0]), step, True, int(apart[counts.argmax()]), int(days.max()))
    if all_R[-1] - all_R[0] < LEAST_WEEKS * WEEK or DAY % step:
        return fixed
    return Calendar(fixed.start, step, True, closed_days=_closed_days(all_R), closed_times=_closed_times(all_R, fixed))


def _fits_times(calendar: Calendar, times_R: np.ndarray) -> bool:
    """Return whether all times are near a step."""
    place_R = calendar.places(times_R)
    return bool((np.abs(place_R - place_R.round()) <= MOST_OFF).all())


def months_begin(times_R: np.ndarray) -> np.ndarray:
    """The day since 1970 on which the month of each time begins."""
    return _month(times_R).astype("datetime64[M]").astype("datetime64[D]").astype(np.int64)


def _month(times_R: np.ndarray) -> np.ndarray:
    """Months since 1970."""
    return np.floor(times_R).astype("datetime64[s]").astype("datetime64[M]").astype(np.int64)


def _weekday(times_R: np.ndarray) -> np.ndarray:
    return ((times_R - FIRST_MONDAY) // DAY % 7).astype(np.int64)


def _closed_days(all_R: np.ndarray) -> tuple[int, ...]:
    """Days of the week without times, or with next to none."""
    count_7 = np.bincount(_weekday(all_R), minlength=7)
    return tuple(np.flatnonzero(count_7 < RARE * count_7.max()).tolist())


def _closed_times(all_R: np.ndarray, fixed: Calendar) -> tuple[float, ...]:
    """Times of the day that never come: shops and exchanges close."""
    slots = round(DAY / fixed.step)
    slot_R = np.round((all_R - fixed.start) / fixed.step).astype(np.int64) % slots
    closed = np.flatnonzero(np.bincount(slot_R, minlength=slots) == 0)
    return tuple(sorted(np.round((fixed.start + fixed.step * closed) % DAY).tolist()))
