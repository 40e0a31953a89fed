"""Find and remove the numbers that stand for missing values in time series, such as -200 or 9999.

Legend: D steps of time, S sites, F columns of values.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from decentralized.extras.time_series.calendars import DAY, FIRST_MONDAY

FEWEST_STAND_INS = 3
APART = 3  # usual gaps between a column's values, by which another column's code must lie outside them


def find_codes(values_DSF: np.ndarray, times_D: np.ndarray | None) -> list[list[float]]:
    """Return the codes of each column. ``times_D``: None if the steps have no dates.

    A code that is plain in one column also counts in those where no measurement is near it. Zero never does."""
    columns = np.split(values_DSF, values_DSF.shape[2], axis=2)
    own_codes = [find_stand_ins(column_DS1) for column_DS1 in columns]
    shared = sorted({code for codes in own_codes for code in codes if code != 0})
    for column_DS1, codes in zip(columns, own_codes, strict=True):
        if 0 in codes and times_D is not None and is_weekly(column_DS1, times_D):
            codes.remove(0)
        others = np.setdiff1d(column_DS1[np.isfinite(column_DS1)], [*shared, *codes])
        counts = {code: int((column_DS1 == code).sum()) for code in shared if code not in codes}
        codes += [code for code, count in counts.items() if is_apart(code, count, others)]
    return own_codes


def is_apart(code: float, count: int, values: np.ndarray) -> bool:
    """Tell whether a number lies clearly outside these sorted, distinct values. A rare one may be their extreme."""
    if not len(values):
        return True
    distance = max(values[0] - code, code - values[-1])
    usual_gap = np.median(np.diff(values)) if len(values) > 1 else 1
    return bool(distance > APART * usual_gap and (count >= FEWEST_STAND_INS or distance > np.ptp(values) / 4))


def find_stand_ins(values_DSF: np.ndarray) -> list[float]:
    """Values such as -200 and 9999 that are there many times, and in some column as far from all others as these are
    from each other."""
    found: set[float] = set()
    for f in range(values_DSF.shape[2]):
        known = values_DSF[:, :, f]
        values, counts = np.unique(known[np.isfinite(known)], return_counts=True)
        while len(values) > FEWEST_STAND_INS + 2:
            gaps = values[1] - values[0], values[-1] - values[-2]
            end = 0 if gaps[0] >= gaps[1] else -1
            others = np.delete(values, end)
            if counts[end] < FEWEST_STAND_INS or gaps[end] <= others[-1] - others[0]:
                break
            found.add(float(values[end]))
            values, counts = others, np.delete(counts, end)
    return sorted(found)


def is_weekly(values_DSF: np.ndarray, times_D: np.ndarray) -> bool:
    """Return whether zeros come on the same days of the week, as of a shop that is closed on Sundays."""
    is_zero_D = (values_DSF[:, :, 0] == 0).any(1)
    days_D = ((times_D - FIRST_MONDAY) // DAY % 7).astype(np.int64)
    share_7 = np.bincount(days_D, is_zero_D, minlength=7) / np.maximum(np.bincount(days_D, minlength=7), 1)
    return bool((share_7 > 0.8).any()) and bool(((share_7 > 0.8) | (share_7 < 0.1)).all())


def remove_codes(values_DSF: np.ndarray, codes: Sequence[Sequence[float]], columns: Sequence[str]) -> list[str]:
    """Remove the codes of each column, and say how many there were."""
    notes = []
    for value in sorted({code for own in codes for code in own}):
        there_DSF = (values_DSF == np.float32(value)) & np.array([value in own for own in codes])
        count_F = there_DSF.sum((0, 1))
        values_DSF[there_DSF] = np.nan
        where = ", ".join(f"{count:,} times in {columns[f]}" for f, count in enumerate(count_F) if count)
        if where:
            notes.append(
                f"{value:g} is read as missing, because it is far from all other values ({where}); --no-find_missing "
                "keeps it"
            )
    return notes
