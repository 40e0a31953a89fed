"""Estimate what the simple models cost, and decide how much they may cost beside a training.

All times are processor seconds of a Xeon at 2 GHz. They are calculated from the size of the work and never read from a
clock, so every machine leaves out the same models. ``python -m benchmarks.speed.simple_fits`` compares them with
measured times.

Together the models may take about ten seconds or, without --patience, half of the training if that is more.

Legend: n training samples, F features.
"""

from __future__ import annotations

import math

import numpy as np

from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.task import Task
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.prepared_job import Job

LEAST_BUDGET = 10.0  # seconds for all simple models of a training
SHARE_OF_TRAINING = 0.5
BOOSTING_ITERATIONS = 100  # the default of scikit-learn
MOST_LEAVES = 31  # the same


def choose_budget(job: Job, stage: RunFolder, epochs: float) -> float:
    """Return the seconds that the simple models of a training may take together. ``epochs``: those it has made."""
    if stage.is_alone:  # stage 1 fits the same models to the same rows
        return 0.0
    if job.config.all_simple_models:
        return math.inf
    if job.config.patience:  # the round at which it stops may differ between machines
        return LEAST_BUDGET
    if job.config.ends_at_best:
        epochs = job.config.epochs
    training_seconds = epochs * len(job.train_ids) * estimate_training_sample(job.sample_products)
    return max(LEAST_BUDGET, SHARE_OF_TRAINING * training_seconds)


def estimate_training_sample(products: int) -> float:
    """Return the seconds of training on one sample, whose forward pass has so many multiplications."""
    slow_products = min(products, 100_000)  # small layers use a processor badly
    return 3e-5 + 1.5e-9 * slow_products + 2e-10 * products


def count_outputs(task: Task) -> int:
    """Return how many trees an iteration adds, which is also how many weights a linear model gives a feature."""
    is_binary = isinstance(task, Classification) and task.num_outputs == 2
    return 1 if is_binary else task.num_outputs


def count_graded_features(inputs_nF: np.ndarray) -> int:
    """Return how many features have more than two values. A tree splits the others, such as categories, much faster."""
    lowest_F = np.fmin.reduce(inputs_nF)
    highest_F = np.fmax.reduce(inputs_nF)
    is_between_nF = (inputs_nF > lowest_F) & (inputs_nF < highest_F)
    return int(is_between_nF.any(0).sum())


def estimate_linear_regression(inputs_nF: np.ndarray) -> float:
    """Return the seconds of a ridge regression, which decomposes the table."""
    return inputs_nF.size * (3e-7 + 1.5e-9 * min(inputs_nF.shape))


def estimate_logistic_regression(inputs_nF: np.ndarray, task: Task) -> float:
    """Return the seconds of a logistic regression on a table, at about 100 iterations."""
    outputs = count_outputs(task)
    fits = 1 if isinstance(task, Classification) else outputs  # one for each label
    rows, features = inputs_nF.shape
    cell_seconds = 1e-7 + 1e-7 * fits + 2e-8 * outputs
    output_seconds = 2e-6 * rows + 2e-5 * features
    return float(inputs_nF.size * cell_seconds + outputs * output_seconds)


def estimate_histogram_boosting(inputs_nF: np.ndarray, task: Task) -> float:
    """Return the seconds of boosting on histograms. Each leaf searches all features, however few its rows are."""
    rows, features = inputs_nF.shape
    leaves = min(MOST_LEAVES, rows / 26)  # a leaf has at least 20 rows
    if isinstance(task, Classification):  # the tree of a small class soon has only pure leaves
        leaves = min(leaves, rows / task.num_outputs / 2)
    leaf_seconds = 8e-5 + 2.3e-6 * (features + count_graded_features(inputs_nF))
    row_seconds = 1e-7 + 1.5e-8 * features
    tree_seconds = leaves * leaf_seconds + rows * row_seconds
    return float(BOOSTING_ITERATIONS * count_outputs(task) * tree_seconds)


def estimate_exact_boosting(inputs_nF: np.ndarray, task: Task) -> float:
    """Return the seconds of boosting without histograms, whose trees sort each feature."""
    rows, features = inputs_nF.shape
    row_seconds = 3.5e-8 * features + 3.3e-7 * count_graded_features(inputs_nF)
    tree_seconds = 2e-3 + rows * row_seconds
    return float(BOOSTING_ITERATIONS * count_outputs(task) * tree_seconds)


def estimate_text_model(texts_n: np.ndarray, task: Task, most_terms: int) -> float:
    """Return the seconds of counting the terms of texts, and of a logistic regression of about 50 iterations."""
    letters = sum(map(len, texts_n))
    terms = min(most_terms, 30 * math.sqrt(letters))  # Heaps' law
    output_seconds = 1e-5 * terms + 4e-7 * letters
    return 3e-6 * letters + count_outputs(task) * output_seconds
