"""Hold which images, clips or texts stay on one side of a drawn split, and draw their test set.

Legend: k samples, n training and validation samples, s = n + m samples with the test samples last.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np
import torch

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.holdout import draw_groups_by_name, draw_test_set
from decentralized.utils.process.notes import Note, NoteKind


@dataclass(frozen=True)
class Ties:
    """Samples with the same ``digest_k`` stay together, and so do the near copies that share ``copy_k``.

    ``person_k`` numbers the persons or groups that ``column`` names. ``has_groups``: these are drawn, not samples.
    """

    digest_k: np.ndarray
    copy_k: np.ndarray | None = None
    person_k: np.ndarray | None = None
    column: str = ""
    has_groups: bool = False

    def draw_test(self, strata_k: np.ndarray, share: float, is_free_k: np.ndarray | slice = slice(None)) -> np.ndarray:
        """Return which of the free samples are for testing."""
        if self.has_groups:
            return draw_groups_by_name(strata_k[is_free_k], self.digest_k[is_free_k], share, 0)
        copies = None if self.copy_k is None else self.copy_k[is_free_k]
        return draw_test_set(strata_k[is_free_k], self.digest_k[is_free_k], share, copies)

    def add_to(self, arrays: Arrays, place_s: np.ndarray) -> Arrays:
        """Return the data with what their validation set is drawn by. ``place_s``: where their samples are here."""
        n = len(arrays.targets_n)
        arrays = replace(arrays, digest_n=torch.from_numpy(self.digest_k[place_s[:n]]))
        if self.person_k is None:
            return arrays
        person_n, person_m = np.split(self.person_k[place_s], [n])
        notes = []
        if arrays.val_n is None or not arrays.has_given_test:
            notes.append(f"samples with the same {self.column} stay on one side of a drawn split")
        if shared := np.isin(person_m, person_n).sum():
            fact = f"{shared:,} test samples have the same {self.column} as a training sample"
            notes.append(Note(f"{fact}: results may be too good", NoteKind.SHARED_GROUPS))
        if self.has_groups:
            arrays = replace(arrays, group_n=torch.from_numpy(person_n), test_group_m=torch.from_numpy(person_m))
        test_digest_m = torch.from_numpy(self.digest_k[place_s[n:]])
        return replace(arrays, test_digest_m=test_digest_m, notes=(*arrays.notes, *notes))
