"""Define what a selection gets and returns. A simulation and a real owner both call :func:`select`.

A selection is a function ``(Request) -> table`` with a line in utils/registry.py. It knows no run. The table has a row
for each training sample, and its index is the sample's id. pruning/choosing/sample_table.py lists the columns.

Legend: m rows of the table, N workers, F features, C outputs.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import pandas as pd

from decentralized.pruning.rules.kept_counts import count_kept
from decentralized.utils.registry import AUTO, Share, get_selection_entry, import_place


class ShortTrainings(NamedTuple):
    """Let a selection train ``times`` times. ``train`` gets the table with ``is_kept`` and ``priority``. It returns the
    features [m, F] and the errors [m] of all samples under the new models of their workers."""

    times: int
    train: Callable[[pd.DataFrame], tuple[np.ndarray, np.ndarray]]


@dataclass(frozen=True)
class Request:
    """Ask which rows of a table to keep."""

    samples: pd.DataFrame
    share: Share  # of the samples before any pruning
    sizes_N: Sequence[int]  # of all workers before any pruning, also of those whose rows another owner has
    selection: str = "top"
    is_global: bool = False  # the share applies to all samples together, and not to each worker
    fewest: int = 1  # samples that a worker keeps of its share
    may_empty_workers: bool = False
    seed: int = 0
    kind: str = "classification"  # of the task
    classes: int = 1
    targets_mC: np.ndarray | None = None  # of regression and multi-label tasks
    features: Callable[[], np.ndarray] | None = None  # computes the inputs [m, F] of the last layer
    record: Callable[[], pd.DataFrame] | None = None  # computes the columns of the learning record, by id
    cutoff: float | None = None  # of CCS, where the user has set it
    trainings: ShortTrainings | None = None
    # Returns a costly array by its name, and may store it. The name must say all that it needs beyond the table.
    remember: Callable[[str, Callable[[], np.ndarray]], np.ndarray] = lambda name, compute: compute()

    @property
    def ratio(self) -> float:
        """Return the share as a number. Only triage accepts ``auto``."""
        assert self.share != AUTO
        return self.share

    @property
    def counts_N(self) -> np.ndarray:
        """Return how many samples each worker keeps, unless the scope is global."""
        return np.maximum(count_kept(self.sizes_N, self.ratio), self.fewest)

    def read_features(self) -> np.ndarray:
        """Return the features [m, F] of the samples."""
        assert self.features is not None
        return self.features()

    def read_record(self) -> pd.DataFrame:
        """Return how stage 1 has learned the samples, in the order of the table."""
        assert self.record is not None
        return self.record().loc[self.samples.index]

    def list_shards(self) -> dict[int, np.ndarray]:
        """Return the rows of each worker."""
        return dict(self.samples.groupby("worker").indices)

    def keep(self, is_kept_m: np.ndarray) -> pd.DataFrame:
        """Return the table with the column ``is_kept``."""
        return self.samples.assign(is_kept=is_kept_m)

    def keep_highest(self, priorities_m: np.ndarray | pd.Series) -> pd.DataFrame:
        """Return the table with the columns ``priority`` and ``is_kept``. Of equal samples, the lower id stays."""
        table = self.samples.assign(priority=priorities_m)
        if self.is_global:
            return keep_together(table, round(self.ratio * sum(self.sizes_N)))
        ranked = sort_by_priority(table)
        return table.assign(is_kept=ranked.groupby("worker").cumcount() < self.counts_N[ranked.worker])


def select(request: Request) -> pd.DataFrame:
    """Return the table with the column ``is_kept``, and with the ``priority`` of a selection that ranks."""
    return import_place(get_selection_entry(request.selection).function)(request)


def sort_by_priority(table: pd.DataFrame) -> pd.DataFrame:
    """Return the rows in the order in which they are kept."""
    return table.iloc[np.lexsort((table.index, -table.priority))]


def keep_together(table: pd.DataFrame, count: int) -> pd.DataFrame:
    """Return the table with ``is_kept`` for the first sample of each worker, and for the next ones up to ``count``."""
    is_first = ~sort_by_priority(table).worker.duplicated()
    return table.assign(is_kept=is_first | ((~is_first).cumsum() <= count - is_first.sum()))


def list_kept(table: pd.DataFrame) -> np.ndarray:
    """Return the ids of the kept samples, ascending."""
    return np.sort(table.index[table.is_kept])
