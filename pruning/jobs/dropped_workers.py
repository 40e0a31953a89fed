"""``main_pruned.py --drop_workers``: train again without the data of some workers.

    results/<run_name>/stage2_without_<workers>/           an ordinary run with --keep_samples
    results/<run_name>/stage2_without_<workers>_random/    its control: as many samples are lost at random

A dropped worker makes no steps, but still averages with its neighbours. So the graph stays connected.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import torch

from decentralized.pruning.outputs.worker_table import list_worker_names, load_worker_verdict, write_worker_table
from decentralized.pruning.retraining import train_and_compare
from decentralized.pruning.stage2.stage2_record import Origin, Stage2
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import DROP_WORKERS
from decentralized.storage.worker_sentences import spell_workers
from decentralized.training.core.prepared_job import Job
from decentralized.utils.config.pruning_flags import HARMFUL, PruningConfig
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError, show_text

MOST_IN_NAME = 6  # workers that the name of a folder lists


def drop_workers(stage1: Stage1) -> dict[str, Any]:
    """Train stage 2 without the workers that the flag names. Return the comparison under its name, if there is one."""
    names = list_worker_names(stage1)
    if workers := find_named_workers(stage1.config, stage1.job):
        label = "_".join(map(str, workers)) if len(workers) <= MOST_IN_NAME else digest_json(workers)[:8]
    else:
        workers, label = find_harmful_workers(stage1), HARMFUL
    if workers:
        print(f"stage 2 trains without the data of {spell_workers([names[k] for k in workers])}")
    elif not RunFolder(stage1.folder).is_seed:  # a comparison over seeds needs every seed
        write_worker_table(stage1)
        print("no worker is dropped, so there is nothing to train again")
        print(f"model: {stage1.run_dir}")
        return {}
    return {"comparison": train_and_compare(stage1, plan_without(stage1, workers, label))}


def find_named_workers(config: PruningConfig, job: Job) -> list[int]:
    """Return the workers that the flag itself names. This needs no training, so a bad name is refused before one."""
    N = len(job.shards)
    if config.drop_workers and N == 1:
        raise UsageError("--drop_workers needs at least two workers, and this run has one: remove the flag.")
    names = [str(k) for k in range(N)]
    if job.owners is not None and job.dataset.owners is not None:
        names = [f"{k} {job.dataset.owners.names[g]}" for k, g in enumerate(job.owners)]
    if HARMFUL in config.drop_workers and (twins := [name for name in names if name.partition(" ")[2] == HARMFUL]):
        raise UsageError(
            f"--drop_workers {HARMFUL} is both the verdict and an owner: write '{twins[0]}' for that owner, or the "
            "numbers of those that workers.csv calls harmful."
        )
    if config.drop_workers == (HARMFUL,):
        return []
    workers = sorted({find_worker(word, names) for word in config.drop_workers})
    if len(workers) == N:
        raise UsageError("--drop_workers names all workers: keep at least one.")
    return workers


def plan_without(stage1: Stage1, workers: Sequence[int], label: str) -> Stage2:
    """Return the data of a stage 2 without these workers. ``label``: for the name of its folder."""
    kept_ids = torch.cat([shard for k, shard in enumerate(stage1.job.shards) if k not in workers]).sort().values
    share = round(len(kept_ids) / len(stage1.job.train_ids), 4)
    return Stage2(Origin(DROP_WORKERS, share, cleaning=f"without_{label}"), kept_ids)


def find_harmful_workers(stage1: Stage1) -> list[int]:
    """Return the workers that the verdict names."""
    try:
        return np.flatnonzero(load_worker_verdict(stage1).is_harmful_N).tolist()
    except UsageError as error:
        reason = str(error).rstrip(".")
        raise UsageError(f"--drop_workers {HARMFUL} has no verdict ({reason}): name the workers instead.") from error


def find_worker(word: str, names: Sequence[str]) -> int:
    """Return the worker that a word names: as the tables do, by its number, or by its owner."""
    numbers = [str(k) for k in range(len(names))]
    owners = [name.partition(" ")[2] or name for name in names]
    found = {spellings.index(word) for spellings in (list(names), numbers, owners) if word in spellings}
    if len(found) > 1:
        choices = " or ".join(f"'{show_text(names[k])}'" for k in sorted(found))
        raise UsageError(f"--drop_workers {show_text(word)} is both a number and an owner: write {choices}.")
    if not found:
        raise UsageError(
            f"--drop_workers: no worker is called '{show_text(word)}'. Give numbers from 0 to {len(names) - 1}, names "
            f"of owners, or only the word {HARMFUL}."
        )
    return found.pop()
