"""Serve the prunings of older formats: their default selection, their records and their lists."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.training.storage import stored_run
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_tensors
from decentralized.utils.process.progress import say
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.formats import Rules
from decentralized.utils.stored.run_files import read_partition
from decentralized.utils.stored.score_files import is_outdated

SMALLEST_BY_INFLUENCE = 0.6


def choose_former_default(rules: Rules, ratio: float, has_consensus: bool) -> str:
    """Return the selection by which each worker keeps this share."""
    is_by_influence = rules.has_influence_selection and ratio >= SMALLEST_BY_INFLUENCE and has_consensus
    return "influence" if is_by_influence else "cover"


def round_each_shard(sizes_N: Sequence[int], share: float) -> list[int]:
    """Return how many samples each worker keeps up to format 17. With small shards, their sum misses the share."""
    return [round(share * size) for size in sizes_N]


def restate_as_format_1(pruning: dict[str, Any], stored: dict[str, Any]) -> dict[str, Any]:
    """Return the record of a pruning in the form of the ``stored`` one, if that is of format 1. That format names no
    stage 1 and says --stage2_epochs, which is a setting of the run."""
    if "stage2_epochs" not in stored:
        return pruning
    restated = {name: value for name, value in pruning.items() if name != "stage1"}
    return restated | {"stage2_epochs": stored["stage2_epochs"]}


def recall_outdated_pruning(
    config: PruningConfig, run_dir: Path, stored: object, pruning: dict[str, Any]
) -> tuple[Tensor, dict[str, Any]] | None:
    """Return the kept ids and the record of a stage 2 whose scores ignored the weights of the samples. It stays as it
    is until ``--overwrite``. Return None for any other."""
    if config.overwrite or "has_weights" not in pruning:
        return None
    if not isinstance(stored, dict) or not is_outdated(stored, vars(config)):
        return None
    say(f"{run_dir} was pruned by scores that ignored the weights of the samples: --overwrite prunes it again")
    ids = torch.from_numpy(np.sort(np.concatenate(read_partition(run_dir))))
    recalled = {name: value for name, value in pruning.items() if name != "has_weights"}
    return ids, recalled | {"kept": len(ids), "kept_digest": digest_tensors({"ids": ids})}


def is_bound_without_stamp(stage2: RunFolder, flag: str, text: str) -> bool:
    """Return whether a stored stage 2 is bound to this list as it was before format 10, without a stamp of the data."""
    if not stage2.has_run:
        return False
    return stored_run.read_run_record(stage2.path)["files"].get(flag) == hashlib.sha256(text.encode()).hexdigest()
