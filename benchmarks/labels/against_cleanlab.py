"""Find wrong labels with check_labels and with cleanlab, on the same data with the same wrong labels.

    python -m benchmarks.labels.against_cleanlab                    the digits; pip install cleanlab for its side
    python -m benchmarks.labels.against_cleanlab --fashion FOLDER   and every other data set whose path is given

check_labels gets a run of main.py with 8 workers. cleanlab gets all samples in one place: the probabilities of a
logistic regression on the same inputs or frozen features, from five-fold cross-validation, with the penalty of the
least cross-validated loss. Of its two scores, self-confidence and normalized margin, the table has the better one for
each figure. Precision is the share of wrong labels among as many first samples as there are wrong ones.
"""

from __future__ import annotations

import dataclasses
import importlib.util
import time
import warnings
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, loop_seeds, option
from decentralized.benchmarks.labels.label_cases import CASES, Case, join_labels, spoil_labels, take_samples
from decentralized.benchmarks.tables import Table
from decentralized.data.core.arrays import Arrays
from decentralized.labels.label_check import check_labels
from decentralized.labels.sample_record import TEST
from decentralized.scoring.stage1 import open_finished_run
from decentralized.training.core.data_split import load_data, resolve_workers
from decentralized.training.runner import train_seeds
from decentralized.training.setup.build import build
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS
from decentralized.utils.statistics import measure_detection

PENALTIES = (1.0, 0.1, 0.01, 0.001)  # scikit-learn's C, for standardized inputs
SCORES = ("self_confidence", "normalized_margin")

Figures = dict[str, float]


class Options(OwnOptions):
    cases: tuple[str, ...] = option((), "what to measure (default: all whose data are given)", names=CASES)
    fashion: str | None = option(None, "folder with the files of Fashion-MNIST")
    banking77: str | None = option(None, "folder with train.csv and test.csv of Banking77")
    tables: str | None = option(None, "folder with heart.csv, soybean.csv, credit.csv and churn.csv")
    share: float = option(0.1, "of the labels that are flipped", (lambda share: 0 < share < 0.5, "between 0 and 0.5"))
    runs: int = option(3, "seeds", POSITIVE)
    out: str = option("results/benchmarks/labels.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure both sides on each case."""
    given = [name for name, case in CASES.items() if not case.path or getattr(options, case.path)]
    if missing := [name for name in options.cases if name not in given]:
        raise UsageError(f"the case {missing[0]} needs its data: add --{CASES[missing[0]].path} FOLDER.")
    head = ["AUROC", "cleanlab", "precision", "cleanlab", "wrong", "estimated", "cleanlab", "seconds", "cleanlab"]
    yield Table(["case", *head])
    results = {}
    for name in options.cases or given:
        seeds = loop_seeds(options.runs)
        results[name] = [measure_case(CASES[name], f"{name}-{seed}", seed, options) for seed in seeds]
        yield [name, *format_means(results[name])]
    yield {"share": options.share, "cases": results}


def format_means(seeds: list[Figures]) -> list[str | None]:
    """Return the cells of a row: means over seeds."""

    def format_best(form: str, *keys: str) -> str | None:
        means = [np.mean([one[key] for one in seeds]) for key in keys if key in seeds[0]]
        return format(max(means), form) if means else None

    cells = []
    for figure, form in (("auroc", ".4f"), ("precision", ".3f")):
        cells += [format_best(form, figure), format_best(form, *(f"{score} {figure}" for score in SCORES))]
    cells += [format_best(".0f", key) for key in ("wrong", "estimate", "cleanlab estimate")]
    return cells + [format_best(".1f", key) for key in ("seconds", "cleanlab seconds")]


def measure_case(case: Case, name: str, seed: int, options: Options) -> Figures:
    """Spoil the labels, train, and let both sides find the wrong ones."""
    words = [*case.flags.split(), "--seed", str(seed), "--results_dir", str(options.folder), "--run_name", name]
    if case.path:
        words += ["--dataset_path", str(Path(getattr(options, case.path), case.file))]
    config = parse(PruningConfig, [*words, "--quiet"], "", varied=True)
    config = resolve_workers(config)  # while its data set still has the name that gives a table its defaults
    data = take_samples(load_data(config), case.most, seed)
    features_mF = read_features(register_case(config, f"{name} as read", data))
    data, true_m = spoil_labels(data, case.noise, options.share, features_mF, seed)
    config, is_wrong_m = register_case(config, name, data), join_labels(data) != true_m
    train_seeds(config)
    run, begun = open_finished_run(config), time.perf_counter()
    check = check_labels(run)
    figures = {"seconds": time.perf_counter() - begun, "wrong": float(is_wrong_m.sum())}
    # By suspicion alone, as for cleanlab: the list for users also shows the right twin of a conflict at its top.
    rank_m = check.trust_m[np.argsort(check.ids_m + len(data.targets_n) * (check.part_m == TEST))]
    figures |= {"estimate": float(check.judgement.expected_m.sum()), **measure_ranking(rank_m, is_wrong_m)}
    if importlib.util.find_spec("cleanlab"):
        figures |= measure_cleanlab(features_mF.numpy(), join_labels(data), is_wrong_m, seed)
    return figures


def register_case(config: PruningConfig, name: str, data: Arrays) -> PruningConfig:
    """Return the configuration that trains on these data."""
    DATASETS[name] = lambda path, options: data
    return dataclasses.replace(config, dataset_name=name, dataset_path=None)


def read_features(config: PruningConfig) -> Tensor:
    """Return what the workers' models get [m, F]: standardized inputs, or the features of a frozen network."""
    job = build(config)
    parts = job.samples, job.test_samples
    return torch.cat([part.plain(torch.arange(len(part.targets_n)))[0].flatten(1) for part in parts])


def measure_ranking(quality_m: np.ndarray, is_wrong_m: np.ndarray, prefix: str = "") -> Figures:
    """Return AUROC and precision of a ranking in which wrong labels should be low; nothing where there are none."""
    if not is_wrong_m.any():
        return {}
    found = measure_detection(quality_m, is_wrong_m)
    return {f"{prefix}auroc": found["auroc"], f"{prefix}precision": found["found_as_many"]}


def measure_cleanlab(features_mF: np.ndarray, labels_m: np.ndarray, is_wrong_m: np.ndarray, seed: int) -> Figures:
    """Return the figures of cleanlab. Its seconds are those of one cross-validation, without the search."""
    from sklearn.linear_model import LogisticRegression
    from sklearn.metrics import log_loss
    from sklearn.model_selection import StratifiedKFold, cross_val_predict

    cleanlab: Any = importlib.import_module("cleanlab")

    def cross_validate(penalty: float) -> tuple[np.ndarray, float]:
        begun, folds = time.perf_counter(), StratifiedKFold(5, shuffle=True, random_state=seed)
        model = LogisticRegression(C=penalty, max_iter=200)
        found_mC = cross_val_predict(model, features_mF, labels_m, cv=folds, method="predict_proba")
        return found_mC, time.perf_counter() - begun

    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # weak penalties do not converge
        probabilities_mC, seconds = min(map(cross_validate, PENALTIES), key=lambda one: log_loss(labels_m, one[0]))
        estimate = cleanlab.count.num_label_issues(labels_m, probabilities_mC)
    figures = {"cleanlab estimate": float(estimate), "cleanlab seconds": seconds}
    for score in SCORES:
        quality_m = cleanlab.rank.get_label_quality_scores(labels_m, probabilities_mC, method=score)
        figures |= measure_ranking(quality_m, is_wrong_m, f"{score} ")
    return figures


if __name__ == "__main__":
    raise SystemExit(main())
