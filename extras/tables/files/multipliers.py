"""Decide whether the letters behind the numbers of a column multiply them, as in 1.2K and $3M, or are units."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection

import numpy as np

from decentralized.extras.tables.files.cell_values import are_plain
from decentralized.extras.tables.files.notation import CURRENCY, MULTIPLIED, split_amount

TEMPERATURE = re.compile(r"(?<![a-z])temp|kelvin|^t(?:[\W_]|$)", re.IGNORECASE)


def has_multipliers(name: str, cells: Collection[str]) -> bool:
    """Return whether the distinct cells of a column abbreviate thousands, millions or billions."""
    if are_plain(cells) or TEMPERATURE.search(name) or not any(map(MULTIPLIED.search, cells)):
        return False
    sizes = defaultdict(list)  # the numbers before each multiplier, and under 1 those without any
    unit_count = 0
    for cell in cells:
        amount = split_amount(cell, has_multipliers=True)
        if re.fullmatch(CURRENCY, amount.unit) and abs(amount.factor) > 1:  # $1.2K
            return True
        if re.fullmatch(r"\d+([.,]\d+)?", amount.digits):
            sizes[abs(amount.factor)].append(float(re.sub(r"(?<=\d),(?=\d{3}$)", "", amount.digits).replace(",", ".")))
            unit_count += bool(amount.unit) and not re.fullmatch(CURRENCY, amount.unit)
    plain = sizes.pop(1, [])
    if not sizes or 10 * unit_count > len(cells):  # 12B beside 12A is a seat, and 5m beside 5km a length
        return False
    if len(sizes) > 1:
        billions = sizes.get(10**9, [0])
        are_bytes = max(billions) >= 100 and not any(size % 1 for size in billions)  # 512B beside 4K
        are_metres = max(sizes.get(10**6, [0])) >= 1000 and 10**9 not in sizes  # 1500m beside 5k
        return not are_bytes and not are_metres
    return bool(plain) and 1000 in sizes and _are_thousands(sizes[1000], plain)


def _are_thousands(before_k: list[float], plain: list[float]) -> bool:
    """Return whether numbers with a K are thousands. Kelvins would be about as large as the plain numbers."""
    are_smaller = 10 * np.median(before_k) < np.median(plain)
    begin_where_plain_end = 500 <= max(plain) < 1000 and min(before_k) < 20
    return bool(are_smaller or begin_where_plain_end)
