"""Functions that a team no longer calls, for the released programs that do (former_names.txt)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np
from torch import Tensor

from decentralized.data.columns.description import Column
from decentralized.peers.agreement.common_columns import Categories, fit_categories, fit_scales, settle_codes
from decentralized.peers.agreement.joint_counts import count_jointly
from decentralized.peers.agreement.own_samples import OwnTable
from decentralized.peers.exchange.pools import Pool
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.owner_pruning import CONTROL, CONTROL_FOLDERS, STAGE2, STAGE2_FOLDER
from decentralized.peers.pruning.pruned_training import shorten_job
from decentralized.utils.config.conditions import WITHOUT_SERVER

TRAININGS = {STAGE2: STAGE2_FOLDER, CONTROL: CONTROL_FOLDERS["random"]}


def drop_disputed_codes(column: Column, tables: Sequence[OwnTable], pool: Pool) -> Column:
    return count_jointly([settle_codes(column, tables, pool)], pool)[0]


def fit_together(
    column: Column, parts: Sequence[np.ndarray], often: Mapping[int, Categories], pool: Pool, totals: list[np.ndarray]
) -> Column:
    if column.kind == "category":
        return count_jointly([fit_categories(column, parts, often)], pool)[0]
    [(fitted, histogram)] = count_jointly([fit_scales(column, parts)], pool)
    totals.append(histogram)
    return fitted


def prune_job(job: TeamJob, kept_ids: Tensor, counts_N: Sequence[int], is_auto: bool) -> TeamJob:
    is_weighted = is_auto and WITHOUT_SERVER.counts(job.config)
    return shorten_job(job, kept_ids, counts_N, {"worker_weights": "samples"} if is_weighted else {})
