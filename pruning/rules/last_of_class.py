"""Keep a sample of every class where the workers' places suffice. A worker with few places may be the best source of
many rare classes, and some of them must then come from other workers."""

from __future__ import annotations

from collections import deque

import numpy as np
import pandas as pd

from decentralized.pruning.rules.request import Request, sort_by_priority


def keep_every_class(request: Request, table: pd.DataFrame) -> pd.DataFrame:
    """Return a table with ``priority`` and ``is_kept``, in which no class is emptied without need."""
    ranked = sort_by_priority(table[table.has_weight])
    if ranked.label[ranked.is_kept].nunique() == ranked.label.nunique():
        return table
    candidates = ranked.drop_duplicates(["label", "worker"])
    if request.is_global:
        ids = candidates.drop_duplicates("label").index.tolist()
    else:
        ids = match_classes(candidates, request.counts_N)
    lead = table.priority.max() - table.priority.min() + 1
    return request.keep_highest(table.priority + lead * table.index.isin(ids))


def match_classes(candidates: pd.DataFrame, counts_N: np.ndarray) -> list[int]:
    """Return a sample for as many classes as possible, and at most so many of each worker. Earlier rows are preferred.

    This is a bipartite matching by augmenting paths: a class may take the place of one that can move elsewhere."""
    offers: dict[int, dict[int, int]] = {}  # the id of a class at a worker
    for i, label, worker in zip(candidates.index, candidates.label, candidates.worker, strict=True):
        offers.setdefault(label, {})[worker] = i
    labels_at: list[list[int]] = [[] for _ in counts_N]
    for new_label in offers:
        # For each worker that the search has reached: the class that would move to it, and from where.
        moves: dict[int, tuple[int, int | None]] = {worker: (new_label, None) for worker in offers[new_label]}
        queue = deque(moves)
        while queue and len(labels_at[queue[0]]) >= counts_N[queue[0]]:
            full = queue.popleft()
            for label in labels_at[full]:
                for other in [worker for worker in offers[label] if worker not in moves]:
                    moves[other] = label, full
                    queue.append(other)
        target = queue[0] if queue else None
        while target is not None:
            label, source = moves[target]
            labels_at[target].append(label)
            if source is not None:
                labels_at[source].remove(label)
            target = source
    return [offers[label][worker] for worker, labels in enumerate(labels_at) for label in labels]
