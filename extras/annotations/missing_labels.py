"""Tell which labels mean "no label": marks such as -1, and words such as NA. Only cheap labels have them."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Mapping

from decentralized.extras.tables.files.notation import NO_NUMBER, UNKNOWN
from decentralized.utils.process.notes import Note, NoteKind

UNLABELLED = ("unlabeled", "unlabelled")
MARKS = ("-1", "abstain", *UNLABELLED)  # what rules and tools write for "no label"
NEGATIVE = re.compile(r"-[\d.]+")
LIKE_NA = re.compile(r"[A-Z]{2}|(?i:emea|apac|apj|latam|mena|mea|anz|row|euw|eune|oce|europe|asia|africa|oceania)")
VERDICTS = {"OK", "NG", "KO", "NO", "SI", "JA"}  # beside these, NA is "not available"
EXPECTED = 3  # samples with a mark that a part would have, from which on their absence is no chance


def is_na_a_class(labels: Collection[str]) -> bool:
    """Return whether these labels have NA, and it is a code like the others: North America beside EU and AS."""
    others = {label for label in labels if label.lower() not in NO_NUMBER}
    codes = set(filter(LIKE_NA.fullmatch, others)) - VERDICTS
    return "NA" in labels and 2 * len(codes) > len(others)


def list_missing_labels(labels: Collection[str]) -> frozenset[str]:
    """Return the words, in lower case, that mean "no label" among these labels."""
    return UNKNOWN - {"na"} if is_na_a_class(labels) else UNKNOWN


def find_abstentions(counts: Mapping[str, Counter[str]]) -> tuple[list[str], list[str]]:
    """Return the labels that mean "no label", and notes on all that may mean it. ``counts``: the labels of each part.

    Only the held-out parts can show this, because -1, 0 and 1 may as well be three classes."""
    totals = sum(counts.values(), Counter())
    marks = sorted(name for name in totals if name.lower() in MARKS)
    classes = totals.keys() - set(marks)
    if not marks or len(classes) < 2 or any(map(NEGATIVE.fullmatch, classes)):
        return [], []
    abstentions = [mark for mark in marks if _is_abstention(mark, counts)]
    notes = []
    for mark in marks:
        if mark in abstentions:
            notes.append(f"the label {mark} means that a sample has no label: write another word where it is a class")
        else:
            note = f"the label {mark} is a class: if it means no label, remove these samples or their labels"
            notes.append(Note(note, NoteKind.MARK_AS_CLASS))
    return abstentions, notes


def _is_abstention(mark: str, counts: Mapping[str, Counter[str]]) -> bool:
    trained = counts.get("train", Counter())
    held_out = [labels for part, labels in counts.items() if part != "train" and labels]
    is_all_of_a_part = any(labels[mark] == labels.total() >= EXPECTED for labels in held_out)  # a hidden test set
    is_held_out = any(labels[mark] for labels in held_out)
    expected = trained[mark] / max(trained.total(), 1) * sum(labels.total() for labels in held_out)
    return mark.lower() in UNLABELLED or is_all_of_a_part or (not is_held_out and expected >= EXPECTED)
