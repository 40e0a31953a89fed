"""Compare both values of --worker_weights where one large owner trains beside many small ones.

    python -m benchmarks.learning.unequal_owners                                  7 small owners, SGD
    python -m benchmarks.learning.unequal_owners --small_owners 49 --mode exponential
    python -m benchmarks.learning.unequal_owners --optimizer adamw --lr 0.005

All rows come from one synthetic distribution with 20 features and two classes. The large owner has 900 rows, and each
small owner has 8. The test set has 1,500 rows. Further flags are those of main.py.
"""

from __future__ import annotations

import statistics
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized import main as main_command
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, loop_seeds, option
from decentralized.benchmarks.settings import run_quietly
from decentralized.benchmarks.tables import Table
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json
from decentralized.utils.args import Config

FEATURES, LARGE_ROWS, SMALL_ROWS, TEST_ROWS = 20, 900, 8, 1500
FLAGS = "--dataset_name table --label_column label --owner_column owner --model mlp --epochs 40".split()


class Options(FurtherOptions):
    small_owners: int = option(7, "owners with 8 rows each", POSITIVE)
    runs: int = option(3, "seeds", POSITIVE)


def write_table(file: Path, small_owners: int) -> None:
    """Write the training rows of all owners, and then the test rows."""
    owners = [f"small {row // SMALL_ROWS}" for row in range(small_owners * SMALL_ROWS)] + ["large"] * LARGE_ROWS
    row_count = len(owners) + TEST_ROWS
    random = np.random.default_rng(0)
    weights_F = random.normal(size=FEATURES) / np.sqrt(FEATURES)
    features_nF = random.normal(size=(row_count, FEATURES))
    noise_n = random.normal(0, 0.4, row_count)

    table = pd.DataFrame(features_nF.round(2), columns=[f"x{k}" for k in range(FEATURES)])
    table["label"] = np.where(features_nF @ weights_F + noise_n > 0, "yes", "no")
    table["owner"] = owners + ["large"] * TEST_ROWS
    table["split"] = ["train"] * len(owners) + ["test"] * TEST_ROWS
    table.to_csv(file, index=False)


def measure_accuracy(file: Path, weights: str, seed: int, options: Options) -> float:
    """Train on the table, and return the test accuracy of the averaged model in percent."""
    folder = RunFolder(options.folder / f"{weights}-{seed}")
    words = [*FLAGS, *options.further, "--dataset_path", str(file), "--worker_weights", weights, "--seed", str(seed)]
    words += ["--results_dir", str(options.folder), "--run_name", folder.path.name, "--no-personal"]
    run_quietly(main_command.main, words)
    return 100 * float(read_json(folder.stage1.summary_path)["test_accuracy"])


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train with each weighting and each seed."""
    options.parse_further(Config, *FLAGS)
    file = options.folder / "owners.csv"
    write_table(file, options.small_owners)
    yield Table(["--worker_weights", "mean test accuracy", "lowest", "highest"])
    for weights in ("equal", "samples"):
        accuracies = [measure_accuracy(file, weights, seed, options) for seed in loop_seeds(options.runs)]
        results = statistics.fmean(accuracies), min(accuracies), max(accuracies)
        yield [weights, *(f"{result:.1f} %" for result in results)]


if __name__ == "__main__":
    raise SystemExit(main())
