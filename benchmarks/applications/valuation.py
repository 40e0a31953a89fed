"""OpenDataVal's three tasks (Jiang et al., NeurIPS 2023, arXiv 2306.10577) on the values and scores of samples here.

    python -m benchmarks.applications.valuation    digits, 4 institutions, 20 % wrong labels, 3 seeds
    python -m benchmarks.applications.valuation --bad_data 1:noise         one institution's pictures are noise instead
    python -m benchmarks.applications.valuation --methods ddval self_loss random --dataset_name fashionmnist \\
        --max_train 3000

(a) Noisy labels detected: F1 where the lower of two clusters of the values is flagged (2-means in one dimension), and
AUROC. (b) Samples removed in steps of 5 %, and the model trained anew by federated averaging, to its own early stop:
test accuracy, the lowest values removed first (more is better) and the highest first (less is better), as means over
5 .. 95 % removed (areas under curves), and without the lowest of about as many as are bad. (c) Bad samples discovered:
the share of them among the lowest values, against the share inspected, and the area under that curve.

All methods value samples by the same model of all institutions and by the validation samples; test samples do but
measure. ``self_loss``: a sample's own training loss, the higher the less it is worth. Further flags are those of
python -m valuation. Tables are markdown: means over seeds with 95 % t intervals.

Legend: N institutions, n training samples, C refits, S shares removed or inspected.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution.method import Options as ScoreOptions, score_samples
from decentralized.benchmarks.applications.valuation_plots import plot_tasks
from decentralized.benchmarks.common import cell
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.settings import vary_seed
from decentralized.benchmarks.tables import Table
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import check_differentiable
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import Progress, bar
from decentralized.utils.random import uniform
from decentralized.utils.statistics import auroc, found_among_lowest, mean_interval
from decentralized.valuation.args import ValuationConfig
from decentralized.valuation.coalitions import train_coalitions
from decentralized.valuation.features import PIECE, features_of
from decentralized.valuation.institutions import empty_utility, institution_tests, worth_metric
from decentralized.valuation.knn_shapley import knn_shapley
from decentralized.valuation.methods import Study
from decentralized.valuation.study import build_job, train_together
from decentralized.workers.evaluation import evaluate_rows

INFLUENCE = ("cascade", "dice", "delete", "if")
METHODS = ("ddval", *INFLUENCE, "self_loss", "random")
DEFAULTS = ("--val_fraction", "0.2", "--lr", "0.1", "--epochs", "40")
STEPS = 20  # of 5 %
CURVES = ("lowest_removed", "highest_removed", "found")


class Options(FurtherOptions):
    runs: int = option(3, "seeds, from --seed on", POSITIVE)
    methods: tuple[str, ...] | None = option(None, "by default all that can score such a run", choices=METHODS)
    out: str = option("results/benchmarks/valuation.json", "record; a plot goes beside it")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Run the tasks with each seed, and draw them."""
    config = resolve_workers(options.parse_further(ValuationConfig, *DEFAULTS))
    if not config.flip_labels and not config.bad_data and not any(config.worker_flips):
        config = dataclasses.replace(config, flip_labels=0.2)
    methods = options.methods or able(config)
    seeds = [run_tasks(seeded, methods) for seeded in vary_seed(config, options.runs)]
    record = {"settings": config.changing_results(), "runs": options.runs, **summary(seeds)}
    yield from report_tables(record)
    yield record
    if config.plots:
        plot_tasks(options.out, Path(options.out).with_suffix(".png"))


def able(config: ValuationConfig) -> list[str]:
    """The methods that can score such a run: without derivatives of its steps there is no influence."""
    try:
        check_differentiable(config.training())
    except UsageError:
        return [name for name in METHODS if name not in INFLUENCE]
    return list(METHODS)


def run_tasks(config: Any, methods: Sequence[str]) -> dict[str, Any]:
    """The figures of one seed: for each method those of :func:`found` and the accuracies of its refits."""
    job = build_job(config)
    if not job.dataset.task.one_class:
        raise UsageError(f"--dataset_name {config.dataset_name}: these tasks are about samples of one class each.")
    study = train_together(config, job, institution_tests(job), empty_utility(job))
    bad_n = bad_samples(job)
    values = {name: values_of(name, study) for name in methods}
    kept_Cn = np.concatenate([kept_masks(values_n) for values_n in values.values()])
    with bar(len(kept_Cn), f"seed {config.seed}: refits", "refit", config.quiet) as ticks:
        accuracy_C = np.array(refitted(job, kept_Cn, ticks.update))
    full = float(accuracies(job, study.grand.rows_CD)[0])
    figures = {}
    for (name, values_n), accuracy_2S in zip(values.items(), accuracy_C.reshape(len(values), 2, -1), strict=True):
        low, high = ([full, *accuracies_S] for accuracies_S in accuracy_2S.tolist())
        figures[name] = found(values_n, bad_n) | {"lowest_removed": low, "highest_removed": high}
    return {"seed": config.seed, "bad": float(bad_n.mean()), "metric": worth_metric(job), "methods": figures}


def bad_samples(job: Job) -> np.ndarray:
    """Which of the training samples were corrupted, bool [n]: wrong labels, or pictures of noise."""
    bad = torch.tensor(job.corruption["flipped"], dtype=torch.int64)
    if job.corruption["kind"] == "noise":
        bad = torch.cat([bad, *(job.shards[k] for k in job.corruption["bad_workers"])])
    return torch.isin(job.train_ids, bad).numpy()


def values_of(name: str, study: Study) -> np.ndarray:
    """A method's value of each training sample [n]; the more, the better the sample."""
    job = study.job
    if name == "random":
        return uniform(job.config.seed, "random values", job.train_ids).numpy()
    if name == "self_loss":
        return -own_losses(study).numpy()
    if name == "ddval":
        train_nF, val_mF = (
            features_of(study.model, job.samples, ids, study.layer) for ids in (job.train_ids, job.val_ids)
        )
        targets_n = job.dataset.targets_n
        return knn_shapley(train_nF, targets_n[job.train_ids], val_mF, targets_n[job.val_ids], study.k).numpy()
    scores_n = score_samples(name, study.trajectory, ScoreOptions(target="consensus"))
    if not bool(torch.isfinite(scores_n).all()):
        raise UsageError(f"{name} gave scores that are not finite: take a smaller --lr.")
    return scores_n[job.train_ids].numpy()


def own_losses(study: Study) -> Tensor:
    """The loss of each training sample under the model of all institutions [n]."""
    samples, found = study.job.samples, []
    with torch.no_grad():
        for ids in study.job.train_ids.split(PIECE):
            inputs, targets_b = samples.plain(ids)
            found.append(samples.task.losses(study.model(inputs)[None], targets_b[None])[0].cpu())
    return torch.cat(found)


def lower_cluster(scores_n: np.ndarray) -> np.ndarray:
    """Return which scores are in the lower of two clusters, bool [n]: those of 2-means in one dimension, exactly (the
    split of the sorted scores with the least sum of squares within). OpenDataVal flags samples as mislabelled by this
    rule (Jiang et al. 2023). Raises ValueError for fewer than two scores."""
    n = len(scores_n)
    if n < 2:
        raise ValueError("two clusters need two scores")
    order = np.argsort(scores_n, kind="stable")
    centred_n = scores_n[order].astype(float) - np.mean(scores_n)
    count_s, sum_s = np.arange(1, n), centred_n.cumsum()[:-1]
    between_s = sum_s**2 / count_s + sum_s**2 / (n - count_s)  # the sums of both sides are opposite
    lower_n = np.zeros(n, dtype=bool)
    lower_n[order[: between_s.argmax() + 1]] = True
    return lower_n


def f1(flagged_n: np.ndarray, bad_n: np.ndarray) -> float:
    """Return the harmonic mean of precision and recall; 0 where nothing is flagged and nothing bad."""
    return float(2 * (flagged_n & bad_n).sum() / max(flagged_n.sum() + bad_n.sum(), 1))


def found(values_n: np.ndarray, bad_n: np.ndarray) -> dict[str, Any]:
    """How well low values find bad samples: tasks (a) and (c)."""
    found_S = [found_among_lowest(values_n, bad_n, s / STEPS) for s in range(STEPS + 1)]
    return {
        "f1": f1(lower_cluster(values_n), bad_n), "auroc": auroc(values_n, bad_n), "found": found_S,
        "found_as_many": found_among_lowest(values_n, bad_n, float(bad_n.mean())),
    }  # fmt: skip


def kept_masks(values_n: np.ndarray) -> np.ndarray:
    """What is left without the lowest 5, 10, .. 95 % of the values, and without the highest: bool [2 (S - 2), n]."""
    n = len(values_n)
    rank_n = np.empty(n, dtype=int)
    rank_n[np.argsort(values_n, kind="stable")] = np.arange(n)
    removed = [round(s / STEPS * n) for s in range(1, STEPS)]
    return np.array([rank_n >= count for count in removed] + [rank_n < n - count for count in removed])


def refitted(job: Job, kept_Cn: np.ndarray, progress: Progress) -> list[float]:
    """Test accuracy of models trained on what each mask keeps, many side by side. An institution that is left with
    nothing takes no part."""

    coalitions, held, found = [], [], []
    for kept_n in torch.from_numpy(kept_Cn):
        shards = [shard[torch.isin(shard, job.train_ids[kept_n])] for shard in job.shards]
        coalitions.append(tuple(k for k, shard in enumerate(shards) if len(shard)))
        held.append([shard for shard in shards if len(shard)])
    step = max(1, job.engine.busy_rows // len(job.shards))
    for first in range(0, len(coalitions), step):
        piece = slice(first, first + step)
        trained = train_coalitions(job, coalitions[piece], held=held[piece])
        found += accuracies(job, trained.rows_CD).tolist()
        progress(len(coalitions[piece]))
    return found


def accuracies(job: Job, rows_CD: Tensor) -> Tensor:
    """Of models on all test samples [C]."""

    ids_m = torch.arange(len(job.dataset.test_targets_m))
    return evaluate_rows(job.engine, rows_CD, job.test_samples, ids_m)[worth_metric(job)].cpu()


def summary(seeds: list[dict[str, Any]]) -> dict[str, Any]:
    """What the record holds: all seeds, and of every curve of every method the mean and the ends of its interval."""
    curves = {}
    for name in seeds[0]["methods"]:
        points = {key: zip(*(seed["methods"][name][key] for seed in seeds), strict=True) for key in CURVES}
        curves[name] = {
            key: [list(ends) for ends in zip(*(mean_interval(list(p)) for p in of), strict=True)]
            for key, of in points.items()
        }
    return {
        "metric": seeds[0]["metric"], "bad": float(np.mean([seed["bad"] for seed in seeds])),
        "shares": [s / STEPS for s in range(STEPS + 1)], "curves": curves, "seeds": seeds,
    }  # fmt: skip


def report_tables(record: dict[str, Any]) -> Report:
    """Yield tasks (a) and (c), and task (b): means over seeds with intervals."""
    seeds, shares = record["seeds"], np.array(record["shares"])
    bad = record["bad"]
    near = int(np.abs(shares - bad).argmin())
    full = cell([next(iter(seed["methods"].values()))["lowest_removed"][0] for seed in seeds], share=True)
    yield f"{len(seeds)} seeds; {bad:.0%} of the training samples are bad; {record['metric']} with all: {full}\n"
    found_rows, removed_rows = [], []
    for name in seeds[0]["methods"]:
        figures = [seed["methods"][name] for seed in seeds]
        columns = [[f[key] for f in figures] for key in ("f1", "auroc", "found_as_many")]
        columns.append([area(f["found"]) for f in figures])
        found_rows.append([name, *(cell(column, share=True) for column in columns)])
        columns = [[area(f[key][1:]) for f in figures] for key in ("lowest_removed", "highest_removed")]
        columns.insert(1, [f["lowest_removed"][near] for f in figures])
        removed_rows.append([name, *(cell(column, share=True) for column in columns)])
    yield Table(["method", "F1", "AUROC", f"of the bad, among the lowest {bad:.0%}", "area of discovery"], found_rows)
    yield ""
    lowest = f"{record['metric']}, lowest removed first"
    yield Table(["method", lowest, f"without the lowest {shares[near]:.0%}", "highest removed first"], removed_rows)


def area(values_S: Sequence[float]) -> float:
    """The area under a curve at even steps, over its width: what it is on average."""
    return float(np.add(values_S[1:], values_S[:-1]).mean() / 2)


if __name__ == "__main__":
    raise SystemExit(main())
