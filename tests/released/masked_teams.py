"""Store a finished private team, and the team file of a team with secure aggregation beside its simulation.

    python -m tests.released.masked_teams     writes tests/released/<commit>/masked/

The private keys are stored too, because the coins and the budget belong to them. They were made for this test, and
protect nothing. tests/peers/private/test_stored_teams.py opens both teams.
"""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from pathlib import Path

from tests import ROOT
from tests.peers.private.private_teams import CODEBOOK, make_visits
from tests.released.interrupted_team import OWN_FLAGS, OWNERS, PATIENCE, PEERS, find_free_address, start_python

MASKED_FLAGS = "--secure_aggregation --model mlp --epochs 2 --batch_size 16 --group_column patient".split()


def run_together(folder: Path, *commands: list[str]) -> None:
    """Run some commands of ``python -m peers`` side by side."""
    with contextlib.ExitStack() as running:
        processes = [running.enter_context(start_python(folder, PEERS + words)) for words in commands]
        if any(process.wait(PATIENCE) for process in processes):
            raise SystemExit(f"a command has failed: {commands}")


def store_teams(folder: Path) -> None:
    """Write the keys, the tables and both teams into a new folder."""
    folder.mkdir(parents=True)
    (folder / "codebook.csv").write_text(CODEBOOK)
    for k, name in enumerate(OWNERS):
        make_visits(k, rows=90).to_csv(folder / f"{name}.csv", index=False)
        run_together(folder, ["key", name, *([] if k else ["--address", find_free_address()])])
    team = ["team", *(f"keys/{name}.card" for name in OWNERS)]

    run_together(folder, [*team, *MASKED_FLAGS, "--out", "masked.json"])
    data = [f"{name}={name}.csv" for name in OWNERS]
    run_together(folder, ["simulate", "masked.json", *data, *OWN_FLAGS, "--run_name", "simulated"])

    run_together(folder, [*team, "--epsilon", "3", "--columns", "codebook.csv", "--out", "private.json"])
    train = ["train", "private.json", *OWN_FLAGS, "--no-plots", "--no-compare_alone"]
    own_flags = [["--key", f"keys/{name}.key", "--dataset_path", f"{name}.csv", "--run_name", name] for name in OWNERS]
    run_together(folder, *(train + flags for flags in own_flags))
    remove_traces(folder)


def remove_traces(folder: Path) -> None:
    """Remove the locks and the paths of this machine."""
    for path in folder.rglob(".*lock"):
        path.unlink()
    for path in folder.rglob("*.json"):
        path.write_text(path.read_text().replace(f"{folder}/", ""))


if __name__ == "__main__":
    commit = subprocess.run(["git", "rev-parse", "--short=7", "HEAD"], capture_output=True, text=True).stdout.strip()
    target = ROOT / "tests" / "released" / commit / "masked"
    shutil.rmtree(target, ignore_errors=True)
    store_teams(target)
