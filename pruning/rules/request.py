"""Define the input of a selection, which is a function ``(Request) -> ids`` with a line in utils/registry.py.

Legend: n samples of the data set, N workers.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor

from decentralized.pruning.rules.kept_counts import count_kept
from decentralized.scoring.stage1 import Stage1
from decentralized.utils.errors import UsageError, name_flag


@dataclass(frozen=True)
class Request:
    """Ask for the ids of the training samples to keep, ascending."""

    stage1: Stage1
    scored: Stage1  # the run of the scores: stage 1, or what earlier --prune_steps have left of it
    method: str
    scores_n: Tensor  # by id; a positive score means that the sample helps
    share: float  # of stage 1's training samples

    @property
    def counts_N(self) -> list[int]:
        """Return how many samples each worker keeps under ``--prune_scope worker``."""
        return count_kept_by_worker(self.stage1, self.share)

    def keep_highest(self, ranks_n: Tensor) -> Tensor:
        """Return the share of the samples with the highest ranks, under either ``--prune_scope``."""
        ranks_n = ranks_n.where(self.scored.run.worker_of_n.cpu() >= 0, -torch.inf)
        worker_n, scope = self.stage1.run.worker_of_n.cpu(), self.stage1.config.prune_scope
        return select_best(ranks_n, worker_n, self.share, scope, counts_N=self.counts_N)


def count_kept_by_worker(stage1: Stage1, share: float) -> list[int]:
    """Return how many samples each worker keeps under ``--prune_scope worker``."""
    return count_kept([len(shard) for shard in stage1.job.shards], share)


def select_best(
    scores_n: Tensor,
    worker_of_n: Tensor,
    ratio: float,
    scope: str = "worker",
    flag: str = "train_ratio",
    counts_N: Sequence[int] | None = None,
) -> Tensor:
    """Return the ids of the samples to keep, ascending: the highest-scored ``ratio`` of each worker, or of all samples
    together (then every worker keeps its best one at least). ``counts_N`` replaces each worker's own rounding.

    Raises :class:`UsageError` where a worker would be left with nothing; it names the ``flag`` of the ratio.
    """
    ids = (worker_of_n >= 0).nonzero()[:, 0]
    workers = worker_of_n[ids]
    # Descending by score, then by id: ties do not depend on the sort.
    order = torch.from_numpy(np.lexsort((ids.numpy(), -scores_n[ids].numpy())))
    is_kept = torch.zeros(len(ids), dtype=torch.bool)
    numbers, sizes = workers.unique(return_counts=True)
    for k in numbers[sizes.argsort(stable=True)].tolist():  # the smallest first: a share that suits it suits all
        own = order[workers[order] == k]
        count = round(ratio * len(own)) if scope == "worker" else 1
        if count == 0:
            raise UsageError(
                f"{name_flag(flag)} {ratio} would remove all {len(own)} samples of worker {k}: use at least "
                f"{1 / len(own):.2g}, or --prune_scope global."
            )
        if counts_N and scope == "worker":
            count = counts_N[k]
        is_kept[own[:count]] = True
    if scope == "global":
        others = order[~is_kept[order]]
        is_kept[others[: max(0, round(ratio * len(ids)) - int(is_kept.sum()))]] = True
    return ids[is_kept]
