"""Notice where an owner seems to write the same thing in another way than the others: in another unit, or in other
words. That would spoil the model in silence. It needs nothing but what the agreement shows anyway.

Legend: R values of an owner, G points of the grid of histograms.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from decentralized.extras.tables.columns.encoding import YES_OR_NO
from decentralized.extras.tables.columns.quantiles import count_on_grid, find_quantiles
from decentralized.peers.exchange.pools import Disagreement, Pool
from decentralized.utils.errors import show_text
from decentralized.utils.process.notes import Note, NoteKind

WARNING = "warning: "  # how these notes begin
FAR = 2.0  # interquartile ranges between two medians
FACTOR = 1.3  # the ratio of two medians


def make_slip(fact: str) -> Note:
    """Return the warning that an owner seems to write something in another way."""
    return Note(WARNING + fact, NoteKind.SLIP, fact)


def compare_medians(name: str, values_R: np.ndarray, total_G: np.ndarray) -> list[str]:
    """Warn where an owner's values are far from all others'. ``total_G``: the histogram of both."""
    own_G = count_on_grid(values_R.astype(np.float32).astype(np.float64))
    others_G = total_G - own_G
    if not own_G.any() or not others_G.any():
        return []
    own_low, own, own_high = find_quantiles(own_G, (0.25, 0.5, 0.75))
    usual_low, usual, usual_high = find_quantiles(others_G, (0.25, 0.5, 0.75))
    spread = max(own_high - own_low, usual_high - usual_low)
    smaller, larger = sorted((abs(own), abs(usual)))
    is_far = abs(own - usual) > FAR * spread > 0
    has_other_scale = larger > FACTOR * smaller or own * usual < 0
    if not (is_far and has_other_scale):
        return []
    fact = f"the median of {name} is about {own:.3g} here and {usual:.3g} at the other owners: check its unit"
    return [make_slip(fact)]


def compare_words(what: str, words: Mapping[int, Sequence[str]], pool: Pool) -> list[str]:
    """Warn where an owner has several classes or categories, and shares none with the others."""
    return [
        make_slip(f"{what} is {own} at {pool.names[k]}, but {usual} at the others: if these mean the same, rename them")
        for k, own, usual in find_strangers(words)
    ]


def check_truth_words(classes: Mapping[int, Sequence[str]], pool: Pool) -> None:
    """Raise Disagreement where the classes are yes and no, written in several ways."""
    names = {name for own in classes.values() for name in own}
    if len(names) > 2 and {name.lower() for name in names} <= YES_OR_NO[0] | YES_OR_NO[1]:
        found = "; ".join(f"{pool.names[k]}: {', '.join(own)}" for k, own in classes.items())
        raise Disagreement(
            f"the owners write yes and no in different ways ({found}): use the same two words, or make a new team file "
            "with all of them as --classes."
        )


def find_strangers(words: Mapping[int, Sequence[str]]) -> Iterator[tuple[int, str, str]]:
    """Yield each owner that has several words and none of the others', with its words and theirs."""
    for k, own in words.items():
        others = {word for j, theirs in words.items() if j != k for word in theirs}
        if len(own) > 1 and len(others) > 1 and others.isdisjoint(own):
            yield k, show_text(", ".join(sorted(own))), show_text(", ".join(sorted(others)))
