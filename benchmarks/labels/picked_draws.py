"""Count how often the label check calls checked rows picked: random and balanced draws, and rows that were picked.

    python -m benchmarks.labels.picked_draws

Each draw trains a run. A tenth of the cheap labels is wrong. The picked rows come from a first check without any.
Each result is stored, so the same command continues.

Legend: n rows, v of them checked.
"""

from __future__ import annotations

import shutil
from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from sklearn.datasets import load_digits

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.labels.checked_run import CheckedRun, select_models
from decentralized.labels.checked_samples import has_picked_checks
from decentralized.labels.label_check import check_labels
from decentralized.labels.sample_record import SampleRecord
from decentralized.scoring.stage1 import open_finished_run
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_json

TABLES = {"two_classes": 4, "digits": 30, "long_tail": 8}  # epochs; in 30, the network memorizes the digits
SOUND = ("random", "balanced by true class", "balanced by cheap label")
PICKED = ("most suspicious", "least likely", "half of them suspicious", "least suspicious", "one cheap label")
CHECKED = 400
WRONG_SHARE = 0.1


class Options(OwnOptions):
    tables: tuple[str, ...] = option(tuple(TABLES), "the data", names=TABLES)
    draws: int = option(100, "random ones; balanced ones are a fifth as many")
    seed: int = option(81, "of the data and the draws")
    results_dir: str = option("results/benchmarks/picked_draws", "folder of the runs")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print how many draws are accused, and what picked rows do to the other labels."""
    load = partial(load_result, Path(options.results_dir))
    yield Table(["table", "draw", "called picked", "of"])
    for name in options.tables:
        for kind in SOUND if name == "long_tail" else SOUND[:1]:
            count = options.draws // (1 if kind == "random" else 5)
            accuse = partial(is_accused, options, name, kind)
            verdicts = [load(f"{name} {kind} {options.seed} {k}", partial(accuse, k)) for k in range(count)]
            yield [name, kind, sum(verdicts), count]

    yield Table(["table", "picked rows", "noticed", "wrong unchecked labels", "after the check"])
    for name in options.tables:
        for kind in PICKED:
            yield [name, kind, *load(f"{name} {kind} {options.seed}", partial(measure_picked, options, name, kind))]


def make_table(name: str, seed: int) -> tuple[pd.DataFrame, np.ndarray]:
    """Return features with cheap labels, and the true classes [n]."""
    generator = np.random.default_rng(seed)
    if name == "digits":
        features_nF, true_n = load_digits(return_X_y=True)
    else:
        shares = [0.85, 0.15] if name == "two_classes" else [0.55, 0.25, 0.1, 0.06, 0.04]
        true_n = generator.choice(len(shares), 2500, p=shares)
        features_nF = generator.normal(size=(len(true_n), 5)) + 2 * np.eye(5)[true_n] * (true_n > 0)[:, None]
    C = true_n.max() + 1
    others_n = (true_n + generator.integers(1, C, len(true_n))) % C
    cheap_n = np.where(generator.random(len(true_n)) < WRONG_SHARE, others_n, true_n)
    return pd.DataFrame(features_nF).add_prefix("f").assign(label=[f"c{c}" for c in cheap_n]), true_n


def configure(options: Options, name: str, rows_v: np.ndarray | None) -> PruningConfig:
    """Write a table of which these rows are checked, and return the settings of a new run on it."""
    table, true_n = make_table(name, options.seed)
    folder = Path(options.results_dir, "work")
    path = folder / f"{name}-{digest_json(None if rows_v is None else rows_v.tolist())[:8]}.csv"  # each is read once
    flags: dict[str, Any] = {"dataset_path": str(path), "epochs": TABLES[name], "num_workers": 2}
    flags |= {"results_dir": str(folder), "run_name": "run", "wrong_labels": "relabel"}
    if rows_v is not None:
        table["checked"] = np.where(table.index.isin(rows_v), [f"c{c}" for c in true_n], "")
        flags["checked_labels"] = "checked"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True, exist_ok=True)
    table.to_csv(path, index=False)
    return make_config(PruningConfig, flags | {"threads": 1, "quiet": True})


def is_accused(options: Options, name: str, kind: str, draw: int) -> bool:
    """Return whether a sound draw is called picked."""
    table, true_n = make_table(name, options.seed)
    strata_n = dict(zip(SOUND, (np.zeros(len(table)), true_n, table.label), strict=True))[kind]
    shuffled = table.assign(stratum=strata_n).sample(frac=1, random_state=options.seed + draw)
    rows_v = shuffled.groupby("stratum").head(CHECKED // len(set(strata_n))).index.to_numpy()
    job = build(configure(options, name, rows_v))  # in memory, since a stored run takes several times as long
    protocol, fleet = load_protocol(job.config), job.make_fleet()
    protocol.start(fleet, job)
    for _ in protocol.run(fleet, job):
        pass
    return has_picked_checks(CheckedRun(job, Path(), job.shards, 1, lambda: [select_models(job, fleet)]))


def list_rows(record: SampleRecord) -> np.ndarray:
    """Return the row of the table that each sample of a check is."""
    data = record.run.job.dataset
    sources = np.array([*data.sources, *data.test_sources])[record.places_m]
    return np.array([int(source.rpartition(" ")[2]) - 2 for source in sources])


@cache
def rank_rows(options: Options, name: str) -> tuple[np.ndarray, np.ndarray]:
    """Return the rows as label_check.csv has them, and by the probability of their labels."""
    record = check_labels(open_finished_run(configure(options, name, None)))
    rows_n = list_rows(record)
    return rows_n[record.order_m], rows_n[record.judgement.probability_m.argsort()]


def measure_picked(options: Options, name: str, kind: str) -> list[Any]:
    """Return whether picked rows are noticed, and how many other labels are wrong before and after the check."""
    table, true_n = make_table(name, options.seed)
    by_suspicion_n, by_probability_n = rank_rows(options, name)
    shuffled_n = np.random.default_rng(options.seed).permutation(len(table))
    half_v = pd.unique(np.concatenate([by_suspicion_n[: CHECKED // 2], shuffled_n]))
    of_one_label_v = shuffled_n[table.label.to_numpy()[shuffled_n] == "c1"][: CHECKED // 4]
    choices = by_suspicion_n, by_probability_n, half_v, by_suspicion_n[::-1], of_one_label_v
    rows_v = choices[PICKED.index(kind)][:CHECKED]
    record = check_labels(open_finished_run(configure(options, name, rows_v)))

    def count_wrong(labels_m: np.ndarray) -> int:
        names_m = np.array(record.run.job.dataset.task.names)[labels_m]
        return int((names_m != [f"c{c}" for c in true_n[list_rows(record)]])[record.is_train_m].sum())

    noticed = "yes" if record.are_checks_picked else "no"
    return [noticed, count_wrong(record.labels_m), count_wrong(record.judgement.suggested_m)]


if __name__ == "__main__":
    raise SystemExit(main())
