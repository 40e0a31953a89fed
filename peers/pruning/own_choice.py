"""Select among an owner's own samples, by the order of pruning/rules/triage.py. No test sample is read here.

Legend: m training samples and v validation samples of this owner, C classes, D floats of a row, F features.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.attribution import harm
from decentralized.data.core.file_search import listed
from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.checked_samples import has_picked_checks
from decentralized.labels.label_check import judge_labels, list_samples, make_check
from decentralized.labels.label_listing import describe_removal, list_caveats
from decentralized.labels.label_noise import OtherOwners
from decentralized.labels.sample_record import SampleRecord
from decentralized.peers.exchange.pools import Pool
from decentralized.peers.learning.own_results import pool_recognized, prepare_own_check
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.peers.pruning.team_influence import TeamInfluence
from decentralized.peers.upgrade import list_share_notes, sums_further_checks
from decentralized.pruning.choosing.sample_table import add_check, add_harm, add_sizes, needs_sizes, tabulate_scores
from decentralized.pruning.choosing.stored_harm import describe_few_steps
from decentralized.pruning.rules import triage
from decentralized.pruning.rules.request import Request, list_kept, select
from decentralized.scoring.difficulty_scores import attach_learning
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.storage.checked_json import Count, Key
from decentralized.storage.pruning_sentences import describe_triage, format_share
from decentralized.training.core.prepared_job import Job
from decentralized.training.storage import stored_learning
from decentralized.training.trainer import Trainer
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.registry import AUTO, AUTO_SELECTION, Share
from decentralized.visualization.spreadsheet import write_table
from decentralized.workers.evaluation import predictions


@dataclass(frozen=True)
class Removal:
    """Name a sample that goes, with its score and the reason."""

    id: Count
    score: float
    reason: str


@dataclass(frozen=True)
class Correction:
    """Name a sample and the number of its new class."""

    id: Count
    label: Count


@dataclass(frozen=True)
class Selection:
    """List the samples that an owner removes, the first to go first, and the labels that it replaces. ``notes``: what
    the choice had to do without, and what a new check of the labels has found."""

    removed: list[Removal]
    notes: list[str]
    corrected: Annotated[list[Correction], Key(default=[])] = dataclasses.field(default_factory=list)
    has_picked_checks: Annotated[bool, Key(default=False)] = False
    harmful_owners: Annotated[list[str], Key(default=[])] = dataclasses.field(default_factory=list)  # a line, or none
    is_by_label_check: Annotated[bool, Key(default=False)] = False  # auto has found no harm, at any owner


def select_own_samples(
    pruning: Pruning,
    stage1: Trainer,
    model_1D: Tensor,
    scores_m: np.ndarray,
    influence: TeamInfluence,
    record: SampleRecord | None = None,
) -> Selection:
    """Test for harm with the others, check the own labels, and return what goes. ``record``: a judge's check."""
    job, pool = stage1.job, influence.pool
    task = job.dataset.task
    labels_m = job.dataset.targets_n[job.train_ids].numpy()
    notes = []

    # 1. A class that the validation samples lack can only harm them, so it is not tested.
    others = count_recognized(job, model_1D, influence.v, pool)
    labels_v = job.dataset.targets_n[job.val_ids][: influence.v]
    counts_C = others.samples_C + labels_v.bincount(minlength=task.num_outputs).numpy()
    is_tested_m = counts_C[labels_m] > 0
    if untested := [show_text(task.names[c]) for c in np.unique(labels_m[~is_tested_m])]:
        notes.append(f"these classes have no validation sample, and never count as harmful: {listed(untested, most=5)}")

    # 2. The test says how many of this owner's samples harm and help. The method's scores say which.
    run = prepare_own_check(stage1, model_1D, pool, others)
    is_picked = sums_further_checks(pool.team_format) and pool.count([[int(has_picked_checks(run))]])[0] > 0
    if is_picked:  # against such samples, right labels look harmful
        is_tested_m[:] = False
        notes.append("no sample counts as harmful, because some owner's trusted samples seem picked by hand")
    marks = influence.find_harm(is_tested_m)
    if not influence.has_found_harm and not is_picked:
        notes += harm.describe_no_harm(sum(influence.validation.sizes_N), is_tested=bool(influence.validation.folds))
        notes += describe_few_steps(job.total_steps, remedy="more --epochs in the next team file")
    if pruning.method != "if":
        marks = harm.mark_by_scores(marks, scores_m, is_tested_m)

    # 3. The label check adds its doubts.
    if record is None:  # the caveats of a judge come with its results
        record = try_own_check(run, partial(judge_labels, has_test=False))
        notes += list_caveats(record)
    if record.failure:
        notes.append(f"your samples were chosen without the label check: {record.failure}")

    record = record.add_harm(pruning.method, job.train_ids.numpy(), marks)

    # 4. The table of the own samples goes to the simulation's selection.
    share: Share = AUTO if pruning.share == AUTO else float(pruning.share)
    samples = tabulate_scores(job, job.train_ids, pool.post.me, scores_m)
    samples = add_harm(add_check(samples, record), record, pruning.method)
    if needs_sizes(record, share, influence.team_size):
        attach_learning(job, stored_learning.fetch(stage1.fleet))
        samples = add_sizes(samples, run, pruning.method, lambda: influence.sizes_m)
    request = Request(
        samples,
        share,
        sizes_N=job.whole_N.tolist(),
        selection=AUTO_SELECTION,
        fewest=triage.FEWEST_OF_WORKER,  # where a simulation would refuse the share, the others must go on
        classes=task.num_outputs,
        features=lambda: embed_own_samples(job, stage1.fleet.rows_RD),
    )
    table = select(request)
    notes += describe_own_choice(request, table, record, pruning.method, pool.team_format)
    is_by_label_check = share == AUTO and (is_picked or not influence.has_found_harm)
    return Selection(
        list_removals(table), notes, has_picked_checks=has_picked_checks(run), is_by_label_check=is_by_label_check
    )


def describe_own_choice(
    request: Request, table: pd.DataFrame, record: SampleRecord, method: str, team_format: int
) -> list[str]:
    """Return lines on the rule of triage, and on the harmful samples and wrong labels."""
    notes = []
    if request.share != AUTO and request.share < 1:
        notes += describe_triage({triage.choose_rule(request): [request.share]}, method)
        notes += list_share_notes(team_format, is_large="learned" in table)
    if len(unsound_ids := table.index[~triage.find_sound(table)].to_numpy()):
        harmful_by = method if table.is_harmful.any() else None
        share = format_share(request.share)
        reason = f"each owner keeps {share} of its samples: to remove them, use --train_ratio auto"
        notes += describe_removal(record, harmful_by, unsound_ids, list_kept(table), request.share, lambda: reason)
    return notes


def list_removals(table: pd.DataFrame) -> list[Removal]:
    """Return the samples that go, the first to go first."""
    removed = table[~table.is_kept].sort_values("priority", kind="stable")
    causes = [removed.is_harmful, ~triage.find_sound(removed)]
    reasons = np.select(causes, ["harmful", "wrong label"], "beyond the share")
    return list(map(Removal, removed.index.tolist(), removed.score.tolist(), reasons.tolist()))


def count_recognized(job: Job, model_1D: Tensor, v: int, pool: Pool) -> OtherOwners:
    """Return how well a model recognizes the other owners' validation samples. ``v``: how many own ones count."""
    labels_v = job.dataset.targets_n[job.val_ids][:v]
    predicted_v = predictions(job.engine, model_1D, job.samples, job.val_ids)[0].cpu()[:v]
    return pool_recognized(labels_v, predicted_v, job.dataset.task.num_outputs, pool)


def try_own_check(run: CheckedRun, give_verdicts: Callable[[CheckedRun], SampleRecord]) -> SampleRecord:
    """Return a check of the labels. Where a simulation would refuse, no label is doubted: the others must go on."""
    try:
        return make_check(run, give_verdicts)
    except UsageError as error:
        return dataclasses.replace(list_samples(run, has_test=False), failure=str(error))


def embed_own_samples(job: Job, row_1D: Tensor) -> np.ndarray:
    """Return the inputs [m, F] of the last layer of the owner's own model. Unlike a simulation's, they need no check:
    an owner whose numbers are not finite has been refused during the training (exchange/peer_fleet.py)."""
    run = RecordedRun(dataclasses.replace(job, shards=[job.train_ids]), rounds=0)
    [(features_mF, _)] = run.embed_shards(row_1D)
    return features_mF.numpy()


def list_kept_ids(job: Job, selection: Selection) -> Tensor:
    """Return the training samples that stay."""
    removed_ids = torch.tensor([removal.id for removal in selection.removed], dtype=torch.int64)
    return job.train_ids[~torch.isin(job.train_ids, removed_ids)]


def write_removed_rows(job: Job, selection: Selection, path: Path) -> None:
    """Write the removed samples as a CSV file."""
    data = job.dataset
    rows: list[tuple[object, ...]] = [("id", "source", "label", "score", "reason")]
    for removal in selection.removed:
        label = data.task.names[int(data.targets_n[removal.id])]
        rows.append((removal.id, data.sources[removal.id], label, removal.score, removal.reason))
    write_table(path, rows)
