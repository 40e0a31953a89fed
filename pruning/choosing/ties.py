"""Say where equal scores leave a selection open. Legend: n samples of the data set, k samples that compete."""

from __future__ import annotations

from collections.abc import Sequence

import torch
from torch import Tensor

from decentralized.scoring.stage1 import Stage1
from decentralized.utils.registry import get_selection_entry, is_baseline

NOTABLE = 0.05  # of the kept samples; copies of a sample cause a few ties under any method


def describe_ties(scored: Stage1, method: str, selection: str, scores_n: Tensor, kept_ids: Tensor) -> str | None:
    """Return a line with the share of the kept samples that are tied with removed ones; None if it is small."""
    is_forgetting = method == "forgetting" and is_baseline(method)
    if is_forgetting:
        scores_n = scores_n.round()  # without the noise that breaks its ties
    groups = scored.job.shards if scored.config.prune_scope == "worker" else [scored.job.train_ids]
    share = count_tied(scores_n, groups, kept_ids) / len(kept_ids)
    if share < NOTABLE:
        return None
    if not get_selection_entry(selection).is_ranking:
        choice = "by the selection alone"
    else:
        choice = "at random" if is_forgetting else "by their order in the data"
    return (
        f"ties decide {100 * share:.0f} % of the {len(kept_ids):,} samples that {scored.label(method)} keeps: they "
        f"score the same as removed samples, and are chosen {choice}"
    )


def count_tied(scores_n: Tensor, groups: Sequence[Tensor], kept_ids: Tensor) -> int:
    """Count the kept samples that have the score of a removed sample of their group."""
    is_kept_n = torch.zeros(len(scores_n), dtype=torch.bool)
    is_kept_n[kept_ids] = True
    count = 0
    for ids_k in groups:
        scores_k, is_kept_k = scores_n[ids_k], is_kept_n[ids_k]
        count += int(torch.isin(scores_k[is_kept_k], scores_k[~is_kept_k]).sum())
    return count
