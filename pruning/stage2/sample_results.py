"""Measure the final models of a comparison on single samples, which a paired difference needs.

Legend: m samples, v validation samples, R models (several only where workers never average theirs), D floats a row,
C classes.
"""

from __future__ import annotations

import dataclasses
from typing import Any

import numpy as np
import pandas as pd
import torch

from decentralized.labels.checked_run import prepare_check
from decentralized.pruning.stage2.fallback import ValidationSums, sum_validation
from decentralized.pruning.stage2.paired_results import compare
from decentralized.pruning.stage2.stage2_run import Trained
from decentralized.pruning.stage2.stage2_settings import configure_stage2
from decentralized.scoring.stage1 import FinishedRun, read_final_state
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json
from decentralized.training.setup.build import build
from decentralized.utils.errors import UsageError
from decentralized.workers.evaluation import compute_outputs, losses_of_each


def open_trainings(stage1: FinishedRun, *trainings: Trained) -> list[FinishedRun]:
    """Return finished trainings with their last checkpoints. They all have the network of stage 2."""
    job = stage1.job
    if stage1.config.has_other_network:
        job = build(dataclasses.replace(configure_stage2(stage1, 1.0, None), quiet=True, config=None))
    runs = []
    for summary, run_dir in trainings:
        if run_dir == stage1.run_dir:
            runs.append(stage1)
            continue
        own_job = dataclasses.replace(job, identity=read_json(RunFolder(run_dir).config_path)["identity"])
        try:
            final = read_final_state(run_dir, own_job, summary)
        except UsageError as error:
            advice = "train it again with --overwrite"
            raise UsageError(f"the last checkpoint of {run_dir} is missing or damaged: {advice}.") from error
        runs.append(FinishedRun(stage1.config, stage1.folder, run_dir, own_job, summary, final, stage1.final_state))
    return runs


def measure_test_losses(run: FinishedRun) -> np.ndarray:
    """Return the loss [m] of a run's model on each test sample."""
    job = run.job
    ids_m = torch.arange(len(job.dataset.test_targets_m))
    models_RD = prepare_check(run).read_final_models()
    return losses_of_each(job.engine, models_RD, job.test_samples, ids_m).mean(0).cpu().numpy()


def compare_losses(before_m: np.ndarray, after_m: np.ndarray) -> dict[str, Any]:
    """Return what a comparison says of the test loss on all samples, and of that of the new model."""
    return {
        "test_losses": [float(before_m.mean()), float(after_m.mean())],
        "loss_change": compare(pd.DataFrame({"loss": after_m}), pd.DataFrame({"loss": before_m}))["loss"],
    }


def validate_stages(before: FinishedRun, after: FinishedRun) -> ValidationSums:
    """Return the results of two classifiers on the validation samples."""
    labels_v = before.job.samples.targets_n[before.job.val_ids]
    return sum_validation(_compute_validation_outputs(before), _compute_validation_outputs(after), labels_v)


def _compute_validation_outputs(run: FinishedRun) -> torch.Tensor:
    """Return the outputs [R, v, C] of a run's final models."""
    job = run.job
    return compute_outputs(job.engine, prepare_check(run).read_final_models(), job.samples, job.val_ids)
