"""Read what a user's scoring method returns, and give each sample its own score.

A method may count by sample ids, or by the rows of the data that a program has passed, as ``run.scores`` does. These
differ where a test set is drawn, or the data have an index of their own.

Legend: n samples of the data set, k returned scores.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Protocol

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution.trajectory import Trajectory
from decentralized.utils.errors import UsageError

if TYPE_CHECKING:
    import pandas as pd


class ProgramRows(Protocol):
    """Hold what a program calls its rows, and which of them each sample is."""

    @property
    def index(self) -> pd.Index: ...

    @property
    def rows(self) -> np.ndarray: ...


FindRows = Callable[[Any], ProgramRows | None]  # of a trajectory
_find_rows: ContextVar[FindRows] = ContextVar("find_rows", default=lambda trajectory: None)


@contextlib.contextmanager
def accept_rows(find_rows: FindRows) -> Iterator[None]:
    """Let methods return their scores by a program's rows within the block."""
    token = _find_rows.set(find_rows)
    try:
        yield
    finally:
        _find_rows.reset(token)


def read_own_scores(scores: Any, trajectory: Trajectory, name: str, is_batched: bool) -> Tensor:
    """Return a score for each sample id, float64 and zero outside training.

    Raise :class:`UsageError` unless each training sample has a finite one."""
    is_trained_n = trajectory.worker_of_n.cpu() >= 0
    n = len(is_trained_n)
    wanted = f"it must return {n:,} numbers, one for each entry of trajectory.worker_of_n"
    try:
        scores_k = scores.detach().cpu() if isinstance(scores, Tensor) else torch.from_numpy(np.array(scores, float))
    except (TypeError, ValueError, RuntimeError):
        scores_k = torch.zeros(())
    if scores_k.dim() == 0 and not isinstance(scores, Tensor):
        raise UsageError(f"the scoring method {name} returned a {type(scores).__name__}: {wanted}.")

    ids = is_trained_n.nonzero()[:, 0].numpy()
    data = _find_rows.get()(trajectory)
    has_axes = 1 <= scores_k.dim() <= 1 + is_batched
    if has_axes and (labels := find_labels(scores)) is not None:
        places = match_labels(labels, ids, n, data, name)
    elif has_axes and scores_k.shape[-1] == n:
        places = ids
    elif has_axes and data is not None and scores_k.shape[-1] == len(data.index):
        places = data.rows[ids]
    else:
        raise UsageError(f"the scoring method {name} returned the shape {list(scores_k.shape)}: {wanted}.")
    pieces = np.bincount(places)[places]  # those of a long text share its score
    scores_n = torch.zeros(*scores_k.shape[:-1], n, dtype=torch.float64)
    scores_n[..., ids] = scores_k[..., places].double() / torch.from_numpy(pieces)

    if len(bad := (~scores_n.isfinite()).nonzero()[:, -1].unique()):
        raise UsageError(
            f"the scoring method {name} returned NaN or infinity for {len(bad):,} of {len(ids):,} "
            f"training samples, first for sample {int(bad[0])}: scores must be finite."
        )
    return scores_n


def find_labels(scores: Any) -> pd.Index | None:
    """Return what a Series or a DataFrame calls its samples. pandas is not imported for it."""
    pandas = sys.modules.get("pandas")
    is_labelled = pandas is not None and isinstance(scores, pandas.Series | pandas.DataFrame)
    return scores.axes[-1] if is_labelled else None


def match_labels(labels: pd.Index, ids: np.ndarray, n: int, data: ProgramRows | None, name: str) -> np.ndarray:
    """Return where the labels name these sample ids. Raise :class:`UsageError` unless that is clear."""
    import pandas as pd

    all_ids = pd.RangeIndex(n)
    by_id = locate_labels(labels, all_ids, ids)
    by_row = None
    if data is not None and (by_id is None or labels.name != "sample_id"):
        if labels.equals(data.index) and not labels.equals(all_ids):  # it may have duplicates
            return data.rows[ids]
        by_row = locate_labels(labels, data.index, data.rows[ids])
    if by_id is not None and by_row is not None and not np.array_equal(by_id, by_row):
        raise UsageError(
            f"the index of the scores of {name} may hold sample ids or labels of your data: for ids, add "
            ".rename_axis('sample_id'), and for labels, put the scores into the order of your data."
        )
    places = by_row if by_id is None else by_id
    if places is None:
        kinds = f"sample ids from 0 to {n - 1}" + ("" if data is None else ", or by the labels of your data")
        raise UsageError(f"the index of the scores of {name} must name each training sample once, by {kinds}.")
    return places


def locate_labels(labels: pd.Index, known: pd.Index, positions: np.ndarray) -> np.ndarray | None:
    """Return where the labels have these positions of an index; None if they lack one, or are of another index."""
    if not labels.is_unique or not known.is_unique or labels.nlevels != known.nlevels or not labels.isin(known).all():
        return None
    places = labels.get_indexer(known[positions])
    return places if (places >= 0).all() else None
