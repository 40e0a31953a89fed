"""Three real owners on the loopback correct their labels, each by its own checked rows, and train again.

    python -m benchmarks.applications.team_correction

The digits are dealt out at random. The first two owners write 8, 9 and 1 for 3, 4 and 7. Each owner has checked 60 rows
for validation and 120 for testing.
"""

from __future__ import annotations

import multiprocessing
from functools import partial
from pathlib import Path

import numpy as np

from decentralized.benchmarks.applications.team_pruning import NAMES, OWN_FLAGS, read_owners, write_team
from decentralized.benchmarks.common import cell, without_simple_models
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_result

MISTAKES = {3: 8, 4: 9, 7: 1}
VALIDATION, TEST = 60, 120
CASES = ("cheap", "corrected", "true")


class Options(OwnOptions):
    """Declare the flags."""

    seeds: tuple[int, ...] = option((400, 401, 402, 403, 404), "of the split and the training")
    epochs: float = option(20.0, "of each training", POSITIVE)


def write_tables(folder: Path, seed: int) -> None:
    """Write each owner's table with its cheap labels, and one with the true labels."""
    for name, table in zip(NAMES, read_owners(None, np.random.default_rng(seed)), strict=True):
        split = np.repeat(["val", "test", "train"], [VALIDATION, TEST, len(table) - VALIDATION - TEST])
        table = table.assign(split=split, checked=table.label.where(split != "train").astype("Int64"))
        table.to_csv(folder / f"{name}-true.csv", index=False)
        if name != NAMES[-1]:
            table["label"] = table.label.replace(MISTAKES)
        table.to_csv(folder / f"{name}.csv", index=False)


@without_simple_models
def train_owner(folder: Path, case: str, name: str) -> float:
    """Take part in one training of the team, and return the team's test accuracy."""
    from decentralized.peers.links.owner_keys import read_key
    from decentralized.peers.owner_run import Choices, join_team
    from decentralized.peers.team_file import read_team

    flags = OWN_FLAGS | {"checked_labels": "checked"}
    if case == "corrected":
        flags["corrections"] = str(RunFolder(folder / "cheap" / name).label_table_path)
    choices = Choices(str(folder / (f"{name}-true.csv" if case == "true" else f"{name}.csv")), flags=flags)
    team, key = read_team(folder / case / "team.json"), read_key(folder / case / f"{name}.key")
    with join_team(team, key, folder / case / name, choices) as owner:
        owner.train()
    return read_result(owner.run.stage1)["test_accuracy"]


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print the mean accuracies, and their differences from the true labels with 95 % intervals over the seeds."""
    accuracies: dict[str, list[float]] = {case: [] for case in CASES}
    with multiprocessing.get_context("spawn").Pool(len(NAMES)) as processes:
        for seed in options.seeds:
            folder = options.folder / str(seed)
            folder.mkdir()
            write_tables(folder, seed)
            for case in CASES:
                (folder / case).mkdir()
                flags = {"dataset_name": "table", "epochs": options.epochs, "local_steps": 4, "seed": seed}
                write_team(folder / case, flags)
                accuracies[case].append(float(np.mean(processes.map(partial(train_owner, folder, case), NAMES, 1))))
        processes.close()  # the end of the block would kill them before they have cleaned up
        processes.join()
    yield Table(["labels", "accuracy", "minus true labels"])
    for case, values in accuracies.items():
        differences = np.subtract(values, accuracies["true"]).tolist()
        yield [case, f"{100 * np.mean(values):.1f}", "" if case == "true" else cell(differences, 100, 1)]


if __name__ == "__main__":
    raise SystemExit(main())
