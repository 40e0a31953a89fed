"""How often does the verdict on workers err if the validation rows are the owners' own, with their wrong labels?

    python -m benchmarks.scores.owners_validation --sites heart.csv

Each run has its own seed. Its table is clean, or one owner has wrong labels in all its rows. Systematic ones are the
next class, or a value mirrored at the mean. Every verdict is stored, so the same command continues.

Legend: n rows, N owners.
"""

from __future__ import annotations

import itertools
import warnings
from collections import Counter
from functools import partial
from pathlib import Path

import numpy as np
import pandas as pd
from sklearn.datasets import load_digits, make_friedman1

from decentralized.benchmarks.common import without_simple_models
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.scoring.worker_scores import judge_run
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.dirichlet import dirichlet_partition
from decentralized.utils.errors import UsageError

N = 8
FLAGS = "--dataset_name table --label_column label --owner_column owner --model mlp --epochs 20 --lr 0.05"
WITHOUT_EXTRAS = "--no-personal --no-compare_alone --no-plots --eval_every 1000 --threads 1 --quiet --resume"
TABLES = ("digits-0.8", "digits-0.1", "regression", "sites")
FAULTS = ("none", "random", "systematic")
OUTCOMES = ("bad owner named", "the same if its own rows judge too", "a clean owner named", "no verdict")


class Options(OwnOptions):
    sites: str | None = option(None, "a table with natural owners, in the columns owner and label")
    first: int = option(200, "seed of the first run; the verdict was designed on seeds below 200")
    runs: int = option(10, "runs of each table with a bad owner; twice as many are clean", POSITIVE)
    tables: tuple[str, ...] = option(TABLES, "the data; sites needs --sites", names=TABLES)
    val_fraction: float = option(0.1, "share of the rows that validate")
    results_dir: str = option("results/benchmarks/owners_validation", "folder of the runs and the verdicts")


def make_table(options: Options, kind: str, seed: int) -> pd.DataFrame:
    """Return a clean table. The owners of the regression differ in the first input, as the digits' do in the class."""
    if kind == "sites":
        return pd.read_csv(str(options.sites))
    if kind == "regression":
        inputs, labels_n = make_friedman1(1000, n_features=5, noise=1.0, random_state=seed)
        strata_n, alpha = (10 * inputs[:, 0]).astype(int), 0.8
    else:
        inputs, strata_n = load_digits(return_X_y=True)
        labels_n, alpha = np.char.add("digit ", strata_n.astype(str)), float(kind.removeprefix("digits-"))
    table = pd.DataFrame(inputs).add_prefix("x").assign(label=labels_n, owner="")
    for k, rows in enumerate(dirichlet_partition(strata_n, N, alpha, seed, min_shard=30)):
        table.loc[rows, "owner"] = f"owner {k}"
    return table


def spoil_labels(table: pd.DataFrame, owner: str, fault: str, rng: np.random.Generator) -> pd.DataFrame:
    """Return the table with wrong labels in all rows of an owner."""
    if table.label.dtype.kind == "f":
        wrong_n = 2 * table.label.mean() - table.label
    else:
        codes_n, classes = pd.factorize(table.label)
        shift_n = rng.integers(1, len(classes), len(table)) if fault == "random" else 1
        wrong_n = classes[(codes_n + shift_n) % len(classes)]
    return table.assign(label=np.where(table.owner == owner, wrong_n, table.label))


def train_run(options: Options, table: pd.DataFrame, name: str, seed: int) -> Stage1:
    """Return a finished run on this table."""
    path = Path(options.results_dir) / f"{name}.csv"
    path.parent.mkdir(parents=True, exist_ok=True)
    table.to_csv(path, index=False)
    flags = [*FLAGS.split(), *WITHOUT_EXTRAS.split(), "--dataset_path", str(path), "--seed", str(seed)]
    flags += ["--val_fraction", str(options.val_fraction), "--results_dir", options.results_dir, "--run_name", name]
    with without_simple_models:
        return open_stage1(parse(PruningConfig, flags, ""), is_replayed=False)


def name_harmful(stage1: Stage1, names: list[str]) -> set[str]:
    """Return the owners that the verdict names. Raise :class:`UsageError` if there is none."""
    return {names[k] for k in np.flatnonzero(judge_run(stage1).is_harmful_N)}


def judge_table(options: Options, kind: str, fault: str, seed: int, name: str) -> dict[str, bool]:
    """Return what the verdict on one run says."""
    table, bad_owner = make_table(options, kind, seed), None
    if fault != "none":
        rng = np.random.default_rng(seed)
        bad_owner = str(rng.choice(table.owner.unique()))
        table = spoil_labels(table, bad_owner, fault, rng)
    stage1 = train_run(options, table, name, seed)
    names = RunFolder(stage1.run_dir).read_setup()["owners"] or []
    try:
        named = name_harmful(stage1, names)
    except UsageError:
        return {"no verdict": True}
    stage1.job.owners = None  # so the validation rows belong to nobody
    return {
        "bad owner named": bad_owner in named,
        "the same if its own rows judge too": bad_owner in name_harmful(stage1, names),
        "a clean owner named": bool(named - {bad_owner}),
    }


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print how many runs name the bad owner, and how many name a clean one."""
    rows = []
    for kind, fault in itertools.product(options.tables, FAULTS):
        if (kind == "sites" and not options.sites) or (fault == "random" and not kind.startswith("digits")):
            continue
        runs = 2 * options.runs if fault == "none" else options.runs
        counts: Counter[str] = Counter()
        for seed in range(options.first, options.first + runs):
            name = f"{kind}-{options.val_fraction}-{fault}-{seed}"
            measure = partial(judge_table, options, kind, fault, seed, name)
            with warnings.catch_warnings(action="ignore"):
                counts.update(load_result(Path(options.results_dir), name, measure))
        rows.append([kind, fault, runs, *(int(counts[outcome]) for outcome in OUTCOMES)])
    yield Table(["table", "wrong labels", "runs", *OUTCOMES], rows)


if __name__ == "__main__":
    raise SystemExit(main())
