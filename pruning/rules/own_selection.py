"""``--selection FILE.py:FUNCTION``: call a user's rule for each worker, and check what it returns.

Legend: m training samples, k samples of a worker, F features.
"""

from __future__ import annotations

import inspect
import reprlib
from typing import Any

import numpy as np
import pandas as pd

from decentralized.pruning.rules.request import Request
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import SELECTION_RULES, load
from decentralized.utils.user_code import short


def keep_by_own_rule(request: Request) -> pd.DataFrame:
    """Keep what the rule returns. That is stored, since the rule may draw at random."""
    ids = request.remember(f"choice of {request.share}", lambda: call_rule(request))
    return request.keep(request.samples.index.isin(ids))


def call_rule(request: Request) -> np.ndarray:
    """Return the ids that the rule keeps of all workers."""
    rule = load(SELECTION_RULES, request.selection, "selection")
    counts_N = request.counts_N.tolist()
    parameters = inspect.signature(rule).parameters
    features_mF = request.read_features() if "features" in parameters else None
    record = request.read_record() if "record" in parameters else None
    kept = []
    for worker, samples in request.samples[["score", "label", "worker"]].sort_index().groupby("worker"):
        offered_k, count = samples.index.to_numpy(copy=True), counts_N[worker]
        further: dict[str, Any] = {}
        if features_mF is not None:
            further["features"] = features_mF[request.samples.index.get_indexer(offered_k)]
        if record is not None:
            further["record"] = record.loc[offered_k]
        result = rule(samples.copy(), count, **further)
        try:
            kept.append(read_ids(result, offered_k, count))
        except (TypeError, ValueError) as error:
            raise UsageError(
                f"the selection {short(request.selection)} must return {count:,} different ids from samples.index for "
                f"worker {worker}, but {error}."
            ) from error
    return np.concatenate(kept)


def read_ids(result: Any, offered_k: np.ndarray, count: int) -> np.ndarray:
    """Return the result of a rule as ids. Raise ValueError unless they are ``count`` different offered ones."""
    if isinstance(result, pd.DataFrame):
        result = result.index
    ids = np.asarray(list(result) if isinstance(result, set) else result)
    if ids.ndim != 1 or (len(ids) and ids.dtype.kind not in "iu"):
        raise ValueError(f"it returned {reprlib.repr(ids.tolist())}")
    if len(unknown := np.setdiff1d(ids, offered_k)):
        raise ValueError(f"the id {unknown[0]} is unknown there")
    different, repeats = np.unique(ids, return_counts=True)
    if len(different) < len(ids):
        raise ValueError(f"the id {different[repeats.argmax()]} is repeated")
    if len(ids) != count:
        raise ValueError(f"it returned {len(ids):,}")
    return ids.astype(np.int64)
