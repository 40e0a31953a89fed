"""Compare the classes of the training samples with those of the held-out ones, for all kinds of data.

Cheap labels and checked ones come from different hands. They may be spelled differently, and only the cheap ones may
have a mark for "no label".
"""

from __future__ import annotations

import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping

from decentralized.data.core.file_search import listed
from decentralized.data.tables.notation import NO_NUMBER, UNKNOWN
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, NoteKind

UNLABELLED = ("unlabeled", "unlabelled")
MARKS = ("-1", "abstain", *UNLABELLED)  # what rules and tools write for "no label"
BETWEEN_WORDS = re.compile(r"(?<=\w)[\s_-]+(?=\w)")
NEGATIVE = re.compile(r"-[\d.]+")
LIKE_NA = re.compile(r"[A-Z]{2}|(?i:emea|apac|apj|latam|mena|mea|anz|row|euw|eune|oce|europe|asia|africa|oceania)")
VERDICTS = {"OK", "NG", "KO", "NO", "SI", "JA"}  # beside these, NA is "not available"
EXPECTED = 3  # samples with a mark that a part would have, from which on their absence is no chance


def match_spellings(trained: Collection[str], held_out: Collection[str]) -> tuple[dict[str, str], list[str]]:
    """Return the training label that each other held-out label stands for, and a note. The two may differ in letter
    case, and in what separates their words."""
    spellings = defaultdict(list)
    for name in trained:
        spellings[spell_plainly(name)].append(name)
    candidates = {name: spellings[spell_plainly(name)] for name in sorted(set(held_out) - set(trained))}
    matches = {name: names[0] for name, names in candidates.items() if len(names) == 1}
    pairs = listed([f"{name!r} is {match!r}" for name, match in matches.items()], most=3)
    return matches, [f"validation and test labels get the spelling of the training labels: {pairs}"] if matches else []


def spell_plainly(name: str) -> str:
    """Return a label without its letter case, and with blanks between its words."""
    return BETWEEN_WORDS.sub(" ", unicodedata.normalize("NFKC", name).casefold()).strip().rstrip(".")


def check_shared_classes(trained: Collection[str], held_out: Collection[str], part: str, fewest: int = 2) -> None:
    """Refuse a part of at least ``fewest`` classes, none of which is trained."""
    if min(len(trained), len(held_out)) >= fewest and set(trained).isdisjoint(held_out):
        raise UsageError(
            f"the {'validation' if part == 'val' else part} samples have the labels {listed(sorted(held_out), most=5)}"
            f", but the training samples {listed(sorted(trained), most=5)}: write the same classes in both"
        )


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
