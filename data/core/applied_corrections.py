"""Hold what ``--corrections`` has done to the samples of a data set.

Legend: n training and validation samples, m test samples, s = n + m: all of them, in this order.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from decentralized.utils.digest import digest_json


@dataclass(frozen=True)
class Corrections:
    """What becomes of each sample of a data set. Labels are classes [s], or multi-label or regression targets [s, C].
    ``first_test``: n, the place of the first test sample. ``skipped_tests``: the test labels that stay as they are
    although a model suggests others."""

    sources: tuple[str, ...]
    first_test: int
    old_labels_s: np.ndarray
    new_labels_s: np.ndarray
    is_left_out_s: np.ndarray
    skipped_tests: int = 0

    @property
    def is_changed_s(self) -> np.ndarray:
        """Return which samples stay and get another label."""
        old_sC = self.old_labels_s.reshape(len(self.sources), -1)
        new_sC = self.new_labels_s.reshape(len(self.sources), -1)
        is_same_sC = (old_sC == new_sC) | (np.isnan(old_sC) & np.isnan(new_sC))
        return ~is_same_sC.all(1) & ~self.is_left_out_s

    @property
    def left_out_tests(self) -> np.ndarray:
        """Return the numbers of the test samples that are left out."""
        return np.flatnonzero(self.is_left_out_s[self.first_test :])

    @property
    def kept_tests(self) -> np.ndarray:
        """Return the numbers that the remaining test samples had before the corrections."""
        return np.flatnonzero(~self.is_left_out_s[self.first_test :])

    def digest_tests(self) -> str:
        """Return a digest of the corrected test set; '' if it stays as it was."""
        if not (self.is_changed_s | self.is_left_out_s)[self.first_test :].any():
            return ""
        return digest_json([self.left_out_tests.tolist(), self.new_labels_s[self.first_test :].tobytes().hex()])
