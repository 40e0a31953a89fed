"""Measure what a few checked labels give: refitted models, and corrected labels. by_influence.py is the command.

Legend: n training samples.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from pathlib import Path

import numpy as np
import torch

from decentralized.benchmarks.pruning.against_chance import train_and_test
from decentralized.extras.checked.checked_data import list_given_parts
from decentralized.extras.checked.checked_reading import choose_table_options
from decentralized.extras.checked.user_table import read_user_table
from decentralized.labels.label_check import check_labels
from decentralized.labels.sample_record import SampleRecord
from decentralized.pruning.jobs.cleaned_run import retrain_cleaned
from decentralized.scoring.stage1 import FinishedRun
from decentralized.training.core.data_split import load_data
from decentralized.training.core.prepared_job import Job
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.random import numpy_rng
from decentralized.visualization.spreadsheet import write_table


def read_true_labels(config: PruningConfig, name: str) -> dict[str, str]:
    """Return the true label of each sample by its source, from a column."""
    table = read_user_table(config.dataset_name, config.dataset_path, choose_table_options(config))
    if table is None or name not in table.cells:
        raise UsageError(f"--true_labels {name} must be a column of the table.")
    return table.cells[name].to_dict()


def draw_checks(config: PruningConfig, true_labels: Mapping[str, str], count: int, seed: int) -> str:
    """Write a sheet with the test samples and so many random training samples, and return its path."""
    data = load_data(config)
    sources = np.array([*data.sources, *data.test_sources])
    drawn = numpy_rng(seed, "checked").permutation(np.flatnonzero(list_given_parts(data)[: len(data.sources)] == ""))
    parts = dict.fromkeys(sources[drawn[:count]].tolist(), "val") | dict.fromkeys(data.test_sources, "test")
    path = Path(config.results_dir, f"{Path(str(config.dataset_path)).name}-checked{count}-seed{seed}.csv")
    write_table(path, [("source", "checked", "split"), *((name, true_labels[name], parts[name]) for name in parts)])
    return str(path)


def measure_correction(run: FinishedRun, true_labels: Mapping[str, str] | None) -> dict[str, float]:
    """Return the test accuracies of ``--wrong_labels relabel``, and the shares of right labels. Without
    ``true_labels``, those of the data are true, apart from simulated mistakes."""
    job, n = run.job, len(run.job.train_ids)
    if true_labels is None:
        true_n = load_data(run.config).targets_n[job.train_ids].numpy()
    else:
        numbers = {name: c for c, name in enumerate(job.dataset.task.names)}
        true_n = np.array([numbers.get(true_labels[job.dataset.sources[i]], -1) for i in job.train_ids.tolist()])
    check = check_labels(run)
    comparison = retrain_cleaned(run, check, "relabel")
    results = {
        "last layer alone": comparison["refits"]["alone"]["test_accuracy"],
        "refitted": comparison["refits"]["stage1"]["test_accuracy"],
        "corrected, not refitted": comparison["stage2"]["test_accuracy"],
        "corrected": comparison["refits"]["stage2"]["test_accuracy"],
        "right labels before": np.mean(check.labels_m[:n] == true_n),
        "right labels after": np.mean(check.judgement.suggested_m[:n] == true_n),
    }
    if counts := check.wrong_counts:
        results["right labels estimated"] = 1 - counts.after / counts.samples
    return {name: float(value) for name, value in results.items()}


def relabel_without_checks(run: FinishedRun) -> float:
    """Return the test accuracy after ``--wrong_labels relabel`` by the check that trusts no label."""
    unchecked = dataclasses.replace(run.job, dataset=dataclasses.replace(run.job.dataset, checks=None))
    check = check_labels(dataclasses.replace(run, job=unchecked), has_test=False)
    return train_and_test(replace_labels(run.job, check))


def replace_labels(job: Job, check: SampleRecord) -> Job:
    """Return the job with the suggested labels for its training samples."""
    targets_n = job.samples.targets_n.clone()
    targets_n[job.train_ids] = torch.from_numpy(check.judgement.suggested_m[: len(job.train_ids)]).to(targets_n)
    return dataclasses.replace(job, samples=dataclasses.replace(job.samples, targets_n=targets_n))
