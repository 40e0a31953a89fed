"""Give every owner the same verdict on whose data harm the others (attribution/worker_harm.py). Nobody is left out for
it: that remains the team's decision.

Legend: m training samples and v validation samples of this owner, C classes.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pandas as pd

from decentralized.attribution.worker_advice import (
    COLUMNS,
    Profiles,
    name_main_classes,
    name_sole_class,
    tabulate_workers,
)
from decentralized.attribution.worker_harm import find_judged_classes
from decentralized.labels.sample_record import SampleRecord
from decentralized.peers.exchange.pools import LinkedPool
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.pruning.team_influence import TeamInfluence
from decentralized.peers.upgrade import sums_further_checks
from decentralized.storage.cleaned_files import write_sparing_edits
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.worker_sentences import IMPOSSIBLE, ONLY_DATA, describe_harmful
from decentralized.visualization.spreadsheet import encode_frame


def publish_harmful_owners(
    job: TeamJob, influence: TeamInfluence, is_picked: bool, check: SampleRecord | None, run: RunFolder
) -> list[str]:
    """Judge the owners together, write workers.csv, and return a line. ``is_picked``: the own checks seem so."""
    pool = influence.pool
    if not sums_further_checks(pool.team_format):
        return []
    if not influence.validation.folds:
        return [publish_obstacle(pool.names, "the validation samples are too few", run)]
    if pool.count([[int(is_picked)]])[0]:
        return [publish_obstacle(pool.names, "some owner's trusted samples seem picked by hand", run)]
    judging_C, all_C = count_judges(job, influence)
    is_tested_m = find_judged_classes(judging_C, all_C)[job.dataset.targets_n[job.train_ids].numpy()]
    verdict = influence.judge_owners(job.whole_N.tolist(), is_tested_m)
    if not verdict.is_possible(job.objective):
        return [publish_obstacle(pool.names, f"{IMPOSSIBLE}; {ONLY_DATA}", run)]
    harmful = [pool.names[k] for k in np.flatnonzero(verdict.is_harmful_N)]
    sole_class = name_sole_class(judging_C, all_C, job.dataset.task.names)
    table = tabulate_workers(read_own_profile(job, pool, check, sole_class), verdict)
    table.loc[table.index != pool.post.me, ["advice", "reason"]] = ""  # which depend on each owner's own label check
    path = write_sparing_edits(run.worker_table_path, encode_frame(table))
    return [f"{describe_harmful(harmful, noun='owner')}: {path.name}"]


def read_own_profile(job: TeamJob, pool: LinkedPool, check: SampleRecord | None, sole_class: str) -> Profiles:
    """Return the sizes of all owners, and the suspect labels and classes of this one. Nothing is exchanged."""
    names, me = job.dataset.task.names, pool.post.me
    suspects_N, main_classes = np.full(len(pool.names), np.nan), [""] * len(pool.names)
    if check and check.has_check:
        suspects_N[me] = check.is_wrong_n.sum()
    main_classes[me] = name_main_classes(job.dataset.targets_n[job.train_ids].bincount().numpy(), None, names)
    sole_classes = [sole_class if k == me else "" for k in range(len(pool.names))]
    excess_N = np.full_like(suspects_N, np.nan)
    return Profiles(pool.names, job.whole_N.numpy(), suspects_N, main_classes, names, excess_N, sole_classes)


def publish_obstacle(names: Sequence[str], obstacle: str, run: RunFolder) -> str:
    """Write workers.csv without a verdict, and return the line that says why."""
    write_sparing_edits(run.worker_table_path, encode_frame(pd.DataFrame({"worker": names}, columns=COLUMNS)))
    return describe_harmful([], obstacle, noun="owner")


def count_judges(job: TeamJob, influence: TeamInfluence) -> tuple[np.ndarray, np.ndarray]:
    """Return how many validation samples of each class [C] judge this owner, and how many the team has."""
    own_C = job.dataset.targets_n[job.val_ids][: influence.v].bincount(minlength=job.dataset.task.num_outputs)
    all_C = influence.pool.count([own_C.numpy()])
    return all_C if influence.validation.is_checked else all_C - own_C.numpy(), all_C
