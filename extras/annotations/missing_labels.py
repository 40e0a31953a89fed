"""Tell which words of a table mean "no label", such as NA."""

from __future__ import annotations

import re
from collections.abc import Collection

from decentralized.extras.tables.files.notation import NO_NUMBER, UNKNOWN

LIKE_NA = re.compile(r"[A-Z]{2}|(?i:emea|apac|apj|latam|mena|mea|anz|row|euw|eune|oce|europe|asia|africa|oceania)")
VERDICTS = {"OK", "NG", "KO", "NO", "SI", "JA"}  # beside these, NA is "not available"



def is_na_a_class(labels: Collection[str]) -> bool:
    """Return whether these labels have NA, and it is a code like the others: North America beside EU and AS."""
    others = {label for label in labels if label.lower() not in NO_NUMBER}
    codes = set(filter(LIKE_NA.fullmatch, others)) - VERDICTS
    return "NA" in labels and 2 * len(codes) > len(others)


def list_missing_labels(labels: Collection[str]) -> frozenset[str]:
    """Return the words, in lower case, that mean "no label" among these labels."""
    return UNKNOWN - {"na"} if is_na_a_class(labels) else UNKNOWN
