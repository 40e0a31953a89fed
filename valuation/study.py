"""Value the data of institutions: train them together, apply the methods, and compare these with Shapley values, for
which every coalition of institutions is trained. Results: results/RUN/valuation/.

Legend: N institutions, n training samples.
"""

from __future__ import annotations

import dataclasses
import time
import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
from torch import Tensor

from decentralized.scoring.stage1 import sheet_of
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_record, write_json
from decentralized.storage.score_files import import_zarr, read_scores, write_scores
from decentralized.storage.sentences import describe_privacy
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import has_whole_rounds
from decentralized.training.setup.build import build
from decentralized.training.setup.execution import autocast_of
from decentralized.training.setup.privacy import check_accountant, spent, steps_made
from decentralized.training.storage.application_folder import begin_results, open_results, run_seeds
from decentralized.utils.config.fields import where
from decentralized.utils.config.parser import Given
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar
from decentralized.utils.registry import VALUATIONS, load
from decentralized.valuation.args import MOST_EXACT, ValuationConfig
from decentralized.valuation.coalitions import all_coalitions, train_coalitions
from decentralized.valuation.comparison import describe_most_valuable, judged, over_seeds, table, table_over_seeds
from decentralized.valuation.features import check_layer
from decentralized.valuation.institutions import empty_utility, institution_tests, utilities, worth_metric
from decentralized.valuation.methods import OF_SAMPLES, Study, Updates, why_not
from decentralized.valuation.plots import plot_seeds, plot_valuation
from decentralized.valuation.truth import of_orders, prefixes, random_orders, shapley, trained
from decentralized.visualization.plots.contact_sheet import plot_contact_sheet
from decentralized.visualization.report import write_report
from decentralized.workers.tuning import adapt_engine, rule


def run(config: ValuationConfig, given: Given) -> None:
    """Value the data with each of ``--seeds``, and summarize several."""
    with open_results(config, given) as (config, folder):
        records = run_seeds(value_data, config, folder)
        if config.seeds > 1:
            summary = over_seeds(records)
            seeds = list(range(config.seed, config.seed + config.seeds))
            write_json(RunFolder(folder).summary_path, {"seeds": seeds, "methods": summary})
            if summary:
                print(f"\n{table_over_seeds(summary, config.seeds)}")
            if config.plots:
                plot_seeds(folder)
                print(f"report: {write_report(folder)}")


def value_data(config: ValuationConfig, folder: Path) -> dict[str, Any]:
    """Value the data with one seed, and return the content of valuation.json."""
    check_accountant(config)
    has_truth = config.truth or (folder / "coalitions.jsonl").exists() and not config.overwrite
    job = build_job(config, has_truth)
    tests, empty = institution_tests(job), empty_utility(job)
    for name in config.valuations:  # before anything is trained
        if reason := why_not(name, job, has_truth and len(job.shards) <= MOST_EXACT):
            raise UsageError(f"--valuations {name}: {reason}.")
    if any(name in OF_SAMPLES and not why_not(name, job, has_truth) for name in config.valuations or VALUATIONS):
        import_zarr()
    check_layer(job, config.feature_layer)
    job.identity = begin_results(config, folder, job.identity, has_whole_rounds(job), job.dataset.notes)

    path = folder / "valuation.json"
    stored = read_record(path, "methods")["methods"] if path.exists() else {}
    study = train_together(config, job, tests, empty)
    truth = compute_truth(config, study, folder) if has_truth else {}
    names = config.valuations or [name for name in VALUATIONS if not why_not(name, job, study.worth is not None)]
    methods = stored | apply_methods(names, study)
    if has_truth:
        for method in methods.values():
            method |= judged(np.array(method["values"]), np.array(truth["truth"]))
    owners = job.dataset.owners.names if job.dataset.owners else []
    record = {
        "institutions": [owners[g] for g in job.owners or ()] or [f"{k}" for k in range(study.count)],
        "sizes": [len(shard) for shard in job.shards],
        "metric": worth_metric(job),
        "utility": empty + study.total,
        "empty": empty,
        "rounds": study.grand.rounds[0],
        "truth": None,
        "truth_error": None,
        "truth_seconds": None,
        **truth,
        "methods": methods,
    }
    if config.dp_noise is not None:
        record["privacy"] = spent(job, steps_made(job, study.grand.trained[0]))
    write_json(path, record)
    write_values(study, folder / "values.zarr", list(stored))

    print(table(record))
    print(describe_most_valuable(record))
    print(
        f"{record['metric']} of the model of all owners {record['utility']:.3f} ({record['rounds']} "
        f"round{'s' * (record['rounds'] != 1)}), without data {empty:.3f}; results in {folder}"
    )
    if "privacy" in record:
        print(describe_privacy(record["privacy"]))
    if config.plots:
        draw(study, folder)
    return record


def build_job(config: ValuationConfig, has_truth: bool = True) -> Job:
    """Build the federated run of all institutions. Its engine suits as many workers as are trained: the institutions,
    or with ``has_truth`` the members of all coalitions."""
    job = build(config.training())
    if config.engine != "auto" or not has_truth:
        return job
    N, device = len(job.shards), job.initial_ND.device.type
    rows = min(N * 2 ** (N - 1), config.orders * N * N // 2)
    name = rule(job.model, rows, device, autocast_of(config), config.batch_size, config.dp_noise is not None)
    if not job.engine.recorded:  # no graph has passed its check
        name = adapt_engine(name, device, may_record=False)
    return build(config.training(), dataclasses.replace(job.execution, engine=name))


def train_together(config: ValuationConfig, job: Job, tests: list[Tensor], empty: float) -> Study:
    """Train the model of all institutions, and measure its utility. ``empty``: the utility without a model."""
    updates, everybody = Updates(), tuple(range(len(job.shards)))
    with bar(int(config.epochs), "training with all owners", "round", config.quiet) as ticks:
        grand = train_coalitions(job, [everybody], ticks.update, updates.watch)
    utility = float(utilities(job, grand.rows_CD, tests).mean())
    return Study(
        job, tests, grand, empty, utility - empty, config.knn, updates, feature_noise=config.feature_noise,
        layer=config.feature_layer,
    )  # fmt: skip


def compute_truth(config: ValuationConfig, study: Study, folder: Path) -> dict[str, Any]:
    """Train the coalitions, and return the Shapley values, with their standard errors where they are estimated. The
    study gets the utilities."""
    N = study.count
    orders = random_orders(N, config.orders, config.seed) if N > MOST_EXACT else []
    coalitions = prefixes(orders) if orders else all_coalitions(N)
    cluster = where(config.cluster, config.cluster_options)
    with bar(len(coalitions), "coalitions", "coalition", config.quiet) as ticks:
        found = trained(study.job, coalitions, study.tests, folder / "coalitions.jsonl", ticks.update, cluster)
    worth = {(): study.empty, **{members: line["utility"] for members, line in found.items()}}
    study.total = worth[tuple(range(N))] - study.empty
    seconds = sum(line["seconds"] for line in found.values())
    if orders:
        truth_N, error_N = of_orders(worth, orders)
        return {"truth": truth_N.tolist(), "truth_error": error_N.tolist(), "truth_seconds": seconds}
    study.worth = worth
    return {"truth": shapley(worth, N).tolist(), "truth_seconds": seconds}


def apply_methods(names: Sequence[str], study: Study) -> dict[str, dict[str, Any]]:
    """Return the values of each method and its seconds. A method that cannot value these data is left out, with a
    warning."""
    found = {}
    for name in names:
        try:
            values_N, seconds = time_method(name, study)
        except UsageError as error:
            warnings.warn(f"{name} cannot be computed: {error}", stacklevel=2)
        else:
            found[name] = {"values": values_N.tolist(), "seconds": seconds}
    return found


def time_method(name: str, study: Study) -> tuple[np.ndarray, float]:
    """Return the values of a method, and the seconds that it took after the training of the model of all."""
    start = time.perf_counter()
    values_N = load(VALUATIONS, name, "method")(study)
    return values_N, time.perf_counter() - start


def write_values(study: Study, path: Path, stored: list[str]) -> None:
    """Write a value for each training sample, by each method that values samples. Those of ``stored`` methods stay."""
    if not study.samples:
        return
    kept = [name for name in OF_SAMPLES if name in stored] if path.exists() else []
    scores = read_scores(path, kept) if kept else {}
    arrays = {name: scores[name] for name in kept}
    arrays |= {name: values_n.numpy() for name, values_n in study.samples.items()}
    owners = {"sample_id": study.job.train_ids.numpy(), "worker": study.owner_n.numpy()}
    settings = {"run": study.job.identity["digest"], "total": study.total, "methods": list(arrays)}
    write_scores(path, {**arrays, **owners}, settings, list(arrays))


def draw(study: Study, folder: Path) -> None:
    """Draw the values, and the samples with the lowest and the highest ones, and write the report."""
    plot_valuation(folder)
    if "ddval" in study.samples:
        sheet = sheet_of(study.job, study.samples["ddval"].numpy())
        flipped = set(study.job.corruption.get("flipped", [])) or None
        plot_contact_sheet(*sheet, folder / "plots" / "samples.png", flipped, "ddval", study.job.dataset.sources)
    print(f"report: {write_report(folder)}")
