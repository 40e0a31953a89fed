"""Functions that a team no longer calls, for the released programs that do (former_names.txt)."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import numpy as np
from torch import Tensor

from decentralized.data.columns.description import Column
from decentralized.former_names import accept_keyword
from decentralized.peers.agreement.common_columns import Categories, fit_categories, fit_scales, settle_codes
from decentralized.peers.agreement.joint_counts import count_jointly
from decentralized.peers.agreement.own_samples import OwnTable
from decentralized.peers.exchange.pools import Pool
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.owner_pruning import CONTROL, STAGE2
from decentralized.peers.pruning import validation_folds
from decentralized.peers.pruning.own_choice import try_own_check
from decentralized.peers.pruning.pruned_training import shorten_job
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.peers.pruning.team_verdict import Verdict
from decentralized.training.labels.checked_run import CheckedRun
from decentralized.training.labels.sample_record import SampleRecord
from decentralized.utils.config.conditions import WITHOUT_SERVER
from decentralized.utils.stored.team_stages import CONTROL_FOLDERS, STAGE2_FOLDER

TRAININGS = {STAGE2: STAGE2_FOLDER, CONTROL: CONTROL_FOLDERS["random"]}
Judges = validation_folds.Validation
choose_judges = validation_folds.choose_validation
describe_judges = accept_keyword(judges="validation")(validation_folds.describe_validation)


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


def try_check(run: CheckedRun, check_labels: Callable[[], SampleRecord]) -> SampleRecord:
    return try_own_check(run, lambda _: check_labels())


def prune_job(job: TeamJob, kept_ids: Tensor, counts_N: Sequence[int], is_auto: bool) -> TeamJob:
    is_weighted = is_auto and WITHOUT_SERVER.counts(job.config)
    return shorten_job(job, kept_ids, counts_N, {"worker_weights": "samples"} if is_weighted else {})


def plot_own_losses(stages: Sequence[Path], pruning: Pruning, verdict: Verdict, path: Path) -> Path:
    from decentralized.visualization.drawing.style import save  # these load matplotlib
    from decentralized.visualization.plot_utils import draw_stage_losses

    return save(draw_stage_losses(stages[1], has_both=True), path)
