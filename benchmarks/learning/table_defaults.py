"""The default flags on tables, beside the better of a linear model and boosted trees on the same rows.

    python -m benchmarks.learning.table_defaults --tables_dir TABLES            eight tables, three splits each
    python -m benchmarks.learning.table_defaults --tables iris wine diabetes    those of scikit-learn need no folder
    python -m benchmarks.learning.table_defaults --tables_dir TABLES --tables heart --splits 1 --audit

TABLES holds NAME.csv for each table. Each split draws a quarter of the rows for testing. Figures are means over the
splits: the accuracy, or R² of values. Further flags are those of main.py.
"""

from __future__ import annotations

import statistics
import time
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized import main as main_command, main_pruned
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.settings import run_quietly
from decentralized.benchmarks.tables import Table
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError

LABELS = {
    "heart": "disease", "soybean": "Class", "credit": "default", "churn": "Churn", "concrete": "strength",
    "insurance": "charges", "houses": "SalePrice", "titanic": "survived",
}  # fmt: skip
BUNDLED = ("iris", "wine", "breast_cancer", "diabetes")  # with scikit-learn; their label is 'target'
COPIES = {"titanic": ["alive"]}  # of the label
TEST_SHARE = 0.25


class Options(FurtherOptions):
    tables_dir: str = option("datasets/tables", "folder of the tables")
    tables: tuple[str, ...] = option(tuple(LABELS), "those to train on", names=(*LABELS, *BUNDLED))
    splits: int = option(3, "splits of each table, each with a seed of its own", POSITIVE)
    first_split: int = option(0, "number of the first split; tune on others than those that you report")
    audit: bool = option(False, "also measure the LDS of cascade, by 40 retrainings for each split")
    out: str | None = option(None, "JSON file to write")


def read_cells(name: str, folder: Path) -> pd.DataFrame:
    """Return a table with its cells as they are written."""
    if name in BUNDLED:
        from sklearn import datasets

        return getattr(datasets, f"load_{name}")(as_frame=True).frame
    if not (file := folder / f"{name}.csv").is_file():
        raise UsageError(f"there is no {file}: give the folder of the tables with --tables_dir.")
    return pd.read_csv(file, dtype=str, keep_default_na=False).drop(columns=COPIES.get(name, []), errors="ignore")


def measure_split(name: str, cells: pd.DataFrame, split: int, options: Options) -> dict[str, float]:
    """Train on one split, and return the figures of the network and of the simple models."""
    is_test = np.random.default_rng(split).permutation(len(cells)) < TEST_SHARE * len(cells)
    label, file = LABELS.get(name, "target"), options.folder / f"{name}-{split}.csv"
    cells.assign(split=np.where(is_test, "test", "train")).to_csv(file, index=False)
    words = ["--dataset_path", str(file), "--label_column", label, "--seed", str(split), *options.further]
    words += ["--results_dir", str(options.folder), "--run_name", file.stem, "--all_simple_models"]
    begun, folder = time.process_time(), RunFolder(options.folder / file.stem)
    run_quietly(main_command.main, words)
    seconds, summary = time.process_time() - begun, read_json(folder.stage1.summary_path)
    found = {"trees" if "boosting" in model else "linear": value for model, value in summary["simple_models"].items()}
    found["network"] = summary[f"test_{summary['metric']['name']}"]
    if "test_rmse" in summary:
        variance = float(cells[label][is_test].astype(float).var(ddof=0))
        found = {model: 1 - rmse**2 / variance for model, rmse in found.items()}
    if options.audit:
        run_quietly(main_pruned.main, [*words, "--audit", "--methods", "cascade", "--audit_queries", "0"])
        found["lds"] = read_json(folder.path / "audit.json")["methods"]["cascade"]["lds"]
    return found | {"rounds": summary["rounds"], "seconds": seconds}


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train on each split of each table."""
    options.parse_further(Config)
    if options.first_split < 0:
        raise UsageError(f"--first_split is {options.first_split}: it must not be negative.")
    tables = {name: read_cells(name, Path(options.tables_dir)) for name in options.tables}
    head = ["table", "rows", "network", "linear", "trees", "lead", "rounds", "CPU seconds"]
    yield Table(head + ["LDS"] * options.audit)
    record = {}
    for name, cells in tables.items():
        splits = range(options.first_split, options.first_split + options.splits)
        runs = record[name] = [measure_split(name, cells, split, options) for split in splits]
        mean = {key: statistics.mean(run[key] for run in runs) for key in runs[0]}
        figures = [f"{mean[model]:.3f}" for model in ("network", "linear", "trees")]
        lead, longest = mean["network"] - max(mean["linear"], mean["trees"]), max(run["seconds"] for run in runs)
        row = [name, f"{len(cells):,}", *figures, f"{lead:+.3f}", f"{mean['rounds']:.0f}", f"{longest:.0f}"]
        yield row + ([f"{mean['lds']:.2f}"] if options.audit else [])
    yield record


if __name__ == "__main__":
    raise SystemExit(main())
