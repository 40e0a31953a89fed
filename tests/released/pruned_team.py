"""Store a team that has pruned by ``auto``.

    python -m tests.released.pruned_team     writes tests/released/<commit>/pruned/

The private keys were made for this test, and protect nothing. tests/peers/pruning/test_stored_pruning.py opens it.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import numpy as np
import pandas as pd

from tests import ROOT
from tests.released.interrupted_team import OWN_FLAGS, OWNERS, find_free_address
from tests.released.masked_teams import remove_traces, run_together

TEAM_FLAGS = "--model linear --optimizer sgd --lr 0.1 --epochs 6 --batch_size 16 --local_steps 4".split()


def make_table(k: int) -> pd.DataFrame:
    """Return the rows of owner k. In their unchecked rows, the first two owners take measles for flu."""
    classes = np.arange(150) % 3
    features = np.random.default_rng(k).normal(size=(150, 3)) + 3 * np.eye(3)[classes]
    table = pd.DataFrame(features.round(2), columns=["cough", "fever", "rash"])
    table["split"] = np.repeat(["val", "test", "train"], [30, 30, 90])
    table["label"] = np.array(["cold", "flu", "measles"])[classes]
    if k < 2:
        table.loc[(table["split"] == "train") & (classes == 2), "label"] = "flu"
    return table


def store_team(folder: Path) -> None:
    """Write the keys, the tables and the owners' runs into a new folder."""
    folder.mkdir(parents=True)
    for k, name in enumerate(OWNERS):
        make_table(k).to_csv(folder / f"{name}.csv", index=False)
        run_together(folder, ["key", name, *([] if k else ["--address", find_free_address()])])
    run_together(folder, ["team", *(f"keys/{name}.card" for name in OWNERS), *TEAM_FLAGS])
    own_flags = [["--key", f"keys/{name}.key", "--dataset_path", f"{name}.csv", "--run_name", name] for name in OWNERS]
    for command in ["train", "team.json", "--no-compare_alone"], ["prune", "team.json"]:
        run_together(folder, *([*command, "--no-plots", *OWN_FLAGS, *flags] for flags in own_flags))
    remove_traces(folder)


if __name__ == "__main__":
    commit = subprocess.check_output(["git", "rev-parse", "--short=7", "HEAD"], text=True).strip()
    target = ROOT / "tests" / "released" / commit / "pruned"
    shutil.rmtree(target, ignore_errors=True)
    store_team(target)
