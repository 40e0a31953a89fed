"""``--wrong_labels``: train again without the training samples whose label seems wrong, or with the suggested labels.

    results/<run_name>/stage2_drop/           an ordinary run with --keep_samples
    results/<run_name>/stage2_drop_random/    its control: each worker loses as many samples at random
    results/<run_name>/stage2_relabel/        an ordinary run with --new_labels

Validation and test samples stay as they are, so that all stages are measured alike.

Legend: m samples of the check, k of them.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.pruning.stage2_run import find_stage2, list_kept_samples, train_for_equal_steps, train_stage2
from decentralized.pruning.stage_comparison import compare_stages
from decentralized.training.core.new_labels import format_new_labels, read_new_labels
from decentralized.training.labels.label_check import TRAIN, LabelCheck
from decentralized.training.scoring.stage1 import FinishedRun
from decentralized.utils.digest import digest_json
from decentralized.utils.process.progress import within
from decentralized.utils.random import uniform
from decentralized.utils.stored.folder_reader import RunFolder


def count_suspects(check: LabelCheck) -> int:
    """Return how many training samples are called wrong."""
    return int(check.judgement.is_wrong_m[check.part_m == TRAIN].sum())


def retrain_cleaned(run: FinishedRun, check: LabelCheck, action: str) -> dict[str, Any]:
    """Train stage 2 by an ``action``, drop or relabel, and return its comparison, which is also written."""
    run_dir, equal_steps = find_stage2(run.folder, action, 1.0), train_for_equal_steps(run)
    if action == "relabel":
        with within("stage 2"):
            stage2 = train_variant(run, run_dir, action, 1.0, {"new_labels": list_suggested_labels(check)})
        return compare_stages(run, action, 1.0, stage2, equal_steps=equal_steps)
    kept_k = select_samples(check, check.trust_m)
    ratio = round(len(kept_k) / len(run.job.train_ids), 4)
    control: tuple[dict[str, Any] | None, Path | None] = None, None
    if run.config.control and len(kept_k) < len(run.job.train_ids):
        drawn_k = select_samples(check, uniform(run.config.seed, "control", torch.from_numpy(check.ids_m)).numpy())
        control_dir = RunFolder(run.folder).locate_stage2(f"{action}_random").path
        with within("random control"):
            files = {"keep_samples": list_kept_samples(drawn_k, "random")}
            control = train_variant(run, control_dir, "random", ratio, files)
    with within("stage 2"):
        stage2 = train_variant(run, run_dir, action, ratio, {"keep_samples": list_kept_samples(kept_k, action)})
    return compare_stages(run, action, ratio, stage2, control, equal_steps=equal_steps)


def select_samples(check: LabelCheck, trust_m: np.ndarray) -> Tensor:
    """Return the ids of the training samples to keep. Each worker loses as many as it has suspects, those with the
    least ``trust_m``, but keeps two for a batch."""
    kept = []
    for k in range(len(check.run.job.shards)):
        own = np.flatnonzero(check.worker_m == k)
        count = max(2, int((~check.judgement.is_wrong_m[own]).sum()))
        kept.append(check.ids_m[own[np.argsort(-trust_m[own], kind="stable")[:count]]])
    return torch.from_numpy(np.sort(np.concatenate(kept)))


def list_suggested_labels(check: LabelCheck) -> str:
    """Return the text of a file for ``--new_labels``, with the labels that the run had replaced itself."""
    job, is_train_m = check.run.job, check.part_m == TRAIN
    is_new_m = check.judgement.is_wrong_m & is_train_m
    if job.config.new_labels:
        replaced_k, _ = read_new_labels(job.config.new_labels, job.dataset)
        is_new_m |= np.isin(check.ids_m, replaced_k.numpy()) & is_train_m
    return format_new_labels(*(torch.from_numpy(of_m[is_new_m]) for of_m in (check.ids_m, check.judgement.suggested_m)))


def train_variant(
    run: FinishedRun, run_dir: Path, algorithm: str, ratio: float, files: dict[str, str]
) -> tuple[dict[str, Any], Path]:
    """Train stage 1 again with these files, or take the run that was."""
    pruning = {"algorithm": algorithm, "ratio": ratio, "files": digest_json(files), "stage1": run.final_state}
    return train_stage2(run, run_dir, pruning, files, reuse=True)
