"""Choose whose validation samples decide a pruning, and deal them out to the folds of the test of harm.

The folds follow from the sizes and the seed on which the owners have agreed, and from nothing that a command can
change. So all prunings of a run have the same folds. Sums over other folds could be subtracted, and would show
single samples.

Legend: N owners, G folds, v validation samples of an owner.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from decentralized.utils.random import numpy_rng
from decentralized.utils.wording import count_noun

# A change of these three would give stored runs other folds, so their prunings could not go on.
FEWEST_FOLDS = 5
MOST_FOLDS = 10
FEWEST_HIDDEN = 5  # samples that remain in a fold when any owner subtracts its own


@dataclass(frozen=True)
class Validation:
    """Hold how many validation samples of each owner count. ``is_checked``: the owners gave these themselves."""

    sizes_N: Sequence[int]
    is_checked: bool

    @property
    def owners(self) -> list[int]:
        """Return the owners whose samples count."""
        return [k for k, size in enumerate(self.sizes_N) if size]

    @property
    def folds(self) -> int:
        """Return the most folds that hide enough samples; 0 where there can be no test."""
        return max((G for G in range(FEWEST_FOLDS, MOST_FOLDS + 1) if is_hidden(self.sizes_N, G)), default=0)


def choose_validation(sizes_N: Sequence[int], is_checked_N: Sequence[bool]) -> Validation:
    """Return the checked samples if any owner has some, and otherwise all validation samples."""
    if not any(is_checked_N):
        return Validation(sizes_N, is_checked=False)
    checked_N = [size if is_checked else 0 for size, is_checked in zip(sizes_N, is_checked_N, strict=True)]
    return Validation(checked_N, is_checked=True)


def deal_samples(sizes_N: Sequence[int], G: int) -> list[np.ndarray]:
    """Return the fold [v] of each owner's samples. They are dealt in turn, which fixes how many each fold gets."""
    return np.split(np.arange(sum(sizes_N)) % G, np.cumsum(sizes_N)[:-1])


def deal_own_samples(validation: Validation, owner: int, seed: int) -> np.ndarray:
    """Return the fold [v] of each sample of one owner.

    Rows that are sorted by class would give all folds the same mix of classes, whose chance would look like harm."""
    folds_v = deal_samples(validation.sizes_N, validation.folds)[owner]
    return numpy_rng(seed, "folds of harm", owner).permutation(folds_v)


def is_hidden(sizes_N: Sequence[int], G: int) -> bool:
    """Return whether each of G folds has enough samples outside any one owner."""
    counts_NG = np.stack([np.bincount(folds_v, minlength=G) for folds_v in deal_samples(sizes_N, G)])
    return bool((counts_NG.sum(0) - counts_NG).min() >= FEWEST_HIDDEN)


def describe_validation(validation: Validation, names: Sequence[str]) -> str:
    """Return which samples decide the scores."""
    sizes = ", ".join(f"{names[k]} {validation.sizes_N[k]:,}" for k in validation.owners)
    samples = count_noun(sum(validation.sizes_N), "validation sample")
    if validation.is_checked:
        return f"scored only against the {samples} that owners gave ({sizes})"
    return f"scored against {samples} drawn from the training data, whose mistakes they share ({sizes})"


def describe_shortage(validation: Validation, names: Sequence[str]) -> str:
    """Return how many validation samples the test of harm needs, and at which owners they would do."""
    enough_N = list(validation.sizes_N)
    while not is_hidden(enough_N, FEWEST_FOLDS):
        enough_N[enough_N.index(min(enough_N))] += 1
    missing_N = np.subtract(enough_N, validation.sizes_N)
    additions = ", ".join(f"{name} {missing}" for name, missing in zip(names, missing_N, strict=True) if missing)
    kind = "trusted" if validation.is_checked else "validation"
    return (
        f"the test for harmful samples needs {FEWEST_FOLDS * FEWEST_HIDDEN} {kind} samples outside any one owner, "
        f"{FEWEST_HIDDEN} in each fold, which takes {missing_N.sum()} more ({additions})"
    )
