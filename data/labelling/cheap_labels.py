"""Recognize what rules and models write in place of a class: marks for "no label" such as -1, and probabilities."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping

import numpy as np

from decentralized.utils.process.notes import Note, NoteKind

UNLABELLED = ("unlabeled", "unlabelled")
MARKS = ("-1", "abstain", *UNLABELLED)  # what rules and tools write for "no label"
NEGATIVE = re.compile(r"-[\d.]+")
EXPECTED = 3  # samples with a mark that a part would have, from which on their absence is no chance
ROUNDING = 0.02  # of the sum of printed probabilities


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


def are_probabilities(scores_DC: np.ndarray) -> bool:
    """Return whether each row of numbers is a distribution over at least two classes."""
    is_distribution = (scores_DC >= 0).all() and np.allclose(scores_DC.sum(1), 1, atol=ROUNDING)
    return scores_DC.shape[1] > 1 and bool(is_distribution)


def are_soft_labels(trained: np.ndarray, held_out: np.ndarray) -> bool:
    """Return whether training labels lie between 0 and 1, while the held-out ones are just these two."""
    are_shares = ((trained >= 0) & (trained <= 1)).all() and not np.isin(trained, (0, 1)).all()
    return bool(are_shares) and set(held_out.tolist()) == {0, 1}
