"""Store a team whose first owner has checked labels, and its next training with that owner's corrections.

    python -m tests.released.corrected_team     writes tests/released/<commit>/corrected/

The private keys were made for this test, and protect nothing. tests/peers/test_stored_corrections.py opens it.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests import ROOT
from tests.extras.checked.cheap_tables import check_rows, make_animals
from tests.released.interrupted_team import OWN_FLAGS, OWNERS, find_free_address
from tests.released.masked_teams import remove_traces, run_together

TEAM_FLAGS = "--model linear --optimizer sgd --lr 0.1 --epochs 6 --batch_size 16 --local_steps 4".split()
NAMES = OWNERS[:2]


def store_teams(folder: Path) -> None:
    """Write the keys, the tables and the runs of both trainings into a new folder."""
    folder.mkdir(parents=True)
    check_rows(*make_animals(240, seed=0)).to_csv(folder / f"{NAMES[0]}.csv", index=False)
    table, true = make_animals(120, seed=1)
    table.assign(label=true).to_csv(folder / f"{NAMES[1]}.csv", index=False)
    for k, name in enumerate(NAMES):
        run_together(folder, ["key", name, *([] if k else ["--address", find_free_address()])])
    corrections = ["--corrections", f"first_{NAMES[0]}/label_check.csv"]
    cards = [f"keys/{name}.card" for name in NAMES]
    for training, further_flags in ("first", []), ("second", corrections):
        run_together(folder, ["team", *cards, *TEAM_FLAGS, "--out", f"{training}.json"])
        commands = [
            ["train", f"{training}.json", "--no-compare_alone", "--no-plots", *OWN_FLAGS, "--key", f"keys/{name}.key",
             "--dataset_path", f"{name}.csv", "--run_name", f"{training}_{name}"]
            for name in NAMES
        ]  # fmt: skip
        commands[0] += ["--checked_labels", "expert", *further_flags]
        run_together(folder, *commands)
    remove_traces(folder)


if __name__ == "__main__":
    commit = subprocess.check_output(["git", "rev-parse", "--short=7", "HEAD"], text=True).strip()
    target = ROOT / "tests" / "released" / commit / "corrected"
    shutil.rmtree(target, ignore_errors=True)
    store_teams(target)
