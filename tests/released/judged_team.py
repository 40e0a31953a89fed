"""Store a team that has corrected its labels with a pretrained judge, and has continued its training.

    python -m tests.released.judged_team     writes tests/released/<commit>/judged_team/

The private keys were made for this test, and protect nothing. tests/peers/pruning/test_stored_judge.py opens it.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import numpy as np
from PIL import Image

from tests import ROOT
from tests.extras.hub.test_published_networks import publish
from tests.released.interrupted_team import OWN_FLAGS, OWNERS, find_free_address
from tests.released.masked_teams import remove_traces, run_together

COLOURS = ("red", "green", "blue")
TEAM_FLAGS = "--model linear --epochs 2 --batch_size 16 --lr 0.01 --augment none --no_scores".split()
JUDGING = "--wrong_labels relabel --check_with hf:judge --stage2_from stage1".split()


def write_images(folder: Path, k: int) -> None:
    """Write the images of owner k, named after their colour. Every fifth is misfiled, unless it is checked. Only the
    first owner has checked some."""
    rng = np.random.default_rng(k)
    parts = [""] * 75 if k else ["train"] * 60 + ["val"] * 30 + ["test"] * 15
    for i, part in enumerate(parts):
        is_misfiled = i % 5 == 0 and part not in ("val", "test")
        path = folder / part / COLOURS[(i + is_misfiled) % 3] / f"{COLOURS[i % 3]}_{i:03d}.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        blocks = rng.uniform(0, 100, (4, 4, 3)) + 120 * np.eye(3)[i % 3]
        Image.fromarray(blocks.astype(np.uint8)).resize((8, 8)).save(path)


def store_team(folder: Path) -> None:
    """Write the keys, the images, the judge and the owners' runs into a new folder."""
    folder.mkdir(parents=True)
    publish(folder / "judge", "dinov2")
    for k, name in enumerate(OWNERS):
        write_images(folder / "images" / name, k)
        run_together(folder, ["key", name, *([] if k else ["--address", find_free_address()])])
    run_together(folder, ["team", *(f"keys/{name}.card" for name in OWNERS), *TEAM_FLAGS])
    own_flags = [f"--key keys/{name}.key --dataset_path images/{name} --run_name {name}".split() for name in OWNERS]
    own_flags[0] += ["--checked_labels", "val"]
    for command in ["train", "team.json", "--no-compare_alone", "--no-personal"], ["prune", "team.json", *JUDGING]:
        run_together(folder, *([*command, "--no-plots", *OWN_FLAGS, *flags] for flags in own_flags))
    remove_traces(folder)


if __name__ == "__main__":
    commit = subprocess.check_output(["git", "rev-parse", "--short=7", "HEAD"], text=True).strip()
    target = ROOT / "tests" / "released" / commit / "judged_team"
    shutil.rmtree(target, ignore_errors=True)
    store_team(target)
