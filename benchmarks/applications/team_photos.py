"""Four real owners on the loopback correct the labels of CIFAR-10's original images with a pretrained judge.

    python -m benchmarks.applications.team_photos --cifar FOLDER    it needs pip install ".[pretrained,peers]"

Each case is stored, so the same command continues. The owners share the images by a Dirichlet draw. Three have further
images of their own class mix, with checked labels. "Alone" is main_pruned.py with the same judge on one owner's folder,
and "pooled" on all images. Accuracies are on test images that no owner has.

Legend: n images of the owners, N owners, C classes.
"""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from PIL import Image

import decentralized as dl
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result, time_command
from decentralized.benchmarks.tables import Table
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.later_model import list_later_models
from decentralized.utils.errors import UsageError

OWNERS = ("bonn", "graz", "lyon", "oslo")  # the last has no checked labels
CASES = {"worst": ("worst", 0.8), "swap": ("swap", 0.8), "clean": ("clean", 0.8), "clean_skewed": ("clean", 0.1)}
CHECKED = {"val": 150, "test": 50}
SMALLEST_SHARE = 0.1  # of the images, at each owner
SWAPPED_SHARES = 0.1, 0.45  # of a class, at the owner who swaps it; with more, its labels would be the majority's
TRAINING = "--model cnn_quick --threads 1 --no-plots --no-compare_alone".split()
JUDGING = "--wrong_labels relabel --check_with hf:facebook/dinov2-small --stage2_from stage1".split()
HEADINGS = ["owner", "labels", "wrong", "in the team", "alone", "accuracy alone", "MB to train", "MB to correct"]


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz (benchmarks/cifar_arrays.py)")
    cases: tuple[str, ...] = option(tuple(CASES), "the labels", names=CASES)
    images: int = option(6000, "with cheap labels, of all owners", POSITIVE)
    tests: int = option(2000, "images that no owner has", POSITIVE)
    seed: int = option(81, "of the images, the shards and the trainings")
    results_dir: str = option("results/benchmarks/team_photos", "where the runs and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print a row for each owner and for the team."""
    if not Path(options.cifar, "cifar10.npz").is_file():
        raise UsageError("--cifar must be a folder with cifar10.npz.")
    for case in options.cases:
        folder = Path(options.results_dir, f"{case}-{options.images}-{options.seed}").resolve()
        write_folders(options, case, folder)
        team: Any = load_result(folder, "team", partial(measure_team, folder, options.seed))
        yield f"{case}: the team's accuracy goes from {team['before']:.1f} to {team['after']:.1f} %"
        yield Table(HEADINGS)
        for owner in OWNERS:
            alone: Any = load_result(folder, owner, partial(measure_command, folder, owner, options.seed))
            own = team[owner]
            counts = own["labels"], own["wrong"], own["left"], alone["left"]
            yield [owner, *counts, f"{alone['accuracies'][0]:.1f}", *(f"{sent / 1e6:.0f}" for sent in own["sent"])]
        if case == "worst":
            pooled: Any = load_result(folder, "pooled", partial(measure_command, folder, "pooled", options.seed))
            refitted, corrected = pooled["accuracies"]
            yield f"pooled: {pooled['left']} wrong labels stay; accuracy {corrected:.1f} %, and {refitted:.1f} refitted"


def write_folders(options: Options, case: str, folder: Path) -> None:
    """Write a folder for each owner, one with all their images, and the outside images. A file's name ends in its true
    class."""
    if folder.is_dir():
        return
    archive = dict(np.load(Path(options.cifar, "cifar10.npz"), allow_pickle=False))
    labeller, alpha = CASES[case]
    rng, true = np.random.default_rng(options.seed), archive["y_train"]
    order = rng.permutation(np.arange(20_000, len(true)))  # the rules were chosen on earlier images
    ids_n, spare_ids = order[: options.images], order[options.images :]
    shares_CN, owner_n = draw_owners(true[ids_n], alpha, rng)
    cheap = archive["worst"] if labeller == "worst" else true.copy()
    if labeller == "swap":
        pair = rng.permutation(np.flatnonzero(np.digitize(shares_CN[:, -1], SWAPPED_SHARES) == 1))[:2]
        for label, other in pair, pair[::-1]:
            cheap[ids_n[(owner_n == len(OWNERS) - 1) & (true[ids_n] == label)]] = other

    draft = folder.with_name(f"{folder.name}.draft")
    shutil.rmtree(draft, ignore_errors=True)

    def write(places: list[str], ids: Iterable[int], labels: np.ndarray, part: str = "train") -> None:
        for i in ids:
            label, true_class = archive["classes"][[labels[i], archive[f"y_{part}"][i]]]
            for place in places:
                (draft / place / label).mkdir(parents=True, exist_ok=True)
                image = Image.fromarray(archive[f"x_{part}"][i].transpose(1, 2, 0))
                image.save(draft / place / label / f"{i:05d}-{true_class}.png")

    for k, (owner, own_ids) in enumerate(zip(OWNERS[:-1], np.array_split(spare_ids, len(OWNERS) - 1), strict=True)):
        write([f"{owner}/train", "pooled/train"], ids_n[owner_n == k], cheap)
        own_ids = own_ids[rng.random(len(own_ids)) < shares_CN[true[own_ids], k]]
        for part, count in CHECKED.items():
            write([f"{owner}/{part}", f"pooled/{part}"], own_ids[:count], true)
            own_ids = own_ids[count:]
    write([OWNERS[-1], "pooled/train"], ids_n[owner_n == len(OWNERS) - 1], cheap)
    write(["outside"], range(options.tests), archive["y_test"], part="test")
    draft.rename(folder)


def draw_owners(labels_n: np.ndarray, alpha: float, rng: np.random.Generator) -> tuple[np.ndarray, np.ndarray]:
    """Return the owners' shares [C, N] of each class, and the owner [n] of each image."""
    while True:
        shares_CN = rng.dirichlet([alpha] * len(OWNERS), labels_n.max() + 1)
        owner_n = (rng.random((len(labels_n), 1)) > shares_CN[labels_n].cumsum(1)[:, :-1]).sum(1)
        if np.bincount(owner_n, minlength=len(OWNERS)).min() >= SMALLEST_SHARE * len(labels_n):
            return shares_CN, owner_n


def measure_team(folder: Path, seed: int) -> dict[str, Any]:
    """Train and correct in four processes. Only the first owner has an open port."""
    if not (folder / "team.json").is_file():
        with socket.create_server(("127.0.0.1", 0)) as probe:
            address = f"127.0.0.1:{probe.getsockname()[1]}"
        run_peers(folder, [["key", owner, *(["--address", address] if owner == OWNERS[0] else [])] for owner in OWNERS])
        cards = [f"keys/{owner}.card" for owner in OWNERS]
        run_peers(folder, [["team", *cards, *TRAINING[:2], "--no_scores", "--seed", str(seed)]])
    own = {name: f"team.json --key keys/{name}.key --run_name team-{name}".split() + TRAINING[2:] for name in OWNERS}
    run_peers(folder, [["train", *own[owner], "--no-personal", *list_data_flags(folder, owner)] for owner in OWNERS])
    run_peers(folder, [["prune", *own[owner], *JUDGING] for owner in OWNERS])

    runs = {owner: RunFolder(folder / "results" / f"team-{owner}") for owner in OWNERS}
    results: dict[str, Any] = {}
    for owner, run in runs.items():
        trained = json.loads(run.stage1.summary_path.read_bytes())["team"]["sent_bytes"]
        total = json.loads((run.path / "owner.json").read_bytes())["sent_bytes"]
        results[owner] = count_wrong_labels(run) | {"sent": [trained, total - trained]}
    models = run.path, *list_later_models(run)
    return results | {"before": measure_accuracy(models[0], folder), "after": measure_accuracy(models[-1], folder)}


def run_peers(folder: Path, commands: list[list[str]]) -> None:
    """Run commands of real owners at the same time."""
    program = [sys.executable, "-m", "decentralized.peers"]
    processes = [subprocess.Popen([*program, *words], cwd=folder, stdout=sys.__stderr__) for words in commands]
    try:
        if any(process.wait() for process in processes):
            raise UsageError(f"peers {commands[0][0]} has failed. The same command continues the benchmark.")
    finally:
        for process in processes:
            process.kill()


def list_data_flags(folder: Path, name: str) -> list[str]:
    """Return the flags that read the images of an owner, or the pooled ones."""
    return ["--dataset_path", str(folder / name), *([] if name == OWNERS[-1] else ["--checked_labels", "val"])]


def measure_command(folder: Path, name: str, seed: int) -> dict[str, Any]:
    """Correct one folder by main_pruned.py. The accuracies are of the model that it names, and of its stage 2."""
    run = RunFolder(folder / "results" / name)
    flags = [*list_data_flags(folder, name), *TRAINING, *JUDGING, "--no-control", "--resume", "--seed", str(seed)]
    flags += ["--num_workers", str(len(OWNERS) if name == "pooled" else 1)]
    time_command("main_pruned", [*flags, "--results_dir", str(run.path.parent), "--run_name", name])
    named, *_ = *list_later_models(run), run.stage1.path
    accuracies = [measure_accuracy(model, folder) for model in (named, run.list_stages()[-1].path)]
    return count_wrong_labels(run) | {"accuracies": accuracies}


def count_wrong_labels(run: RunFolder) -> dict[str, int]:
    """Count the cheap labels of a run, and those that are wrong before and after its check."""
    rows = pd.read_csv(run.cleaned_path)
    rows = rows[~rows.source.str.startswith(tuple(f"{part}/" for part in CHECKED))]
    true = rows.source.str.extract(r"-(\w+)\.png$")[0]
    wrong, left = (int((labels != true).sum()) for labels in (rows.label, rows.corrected_label))
    return {"labels": len(rows), "wrong": wrong, "left": left}


def measure_accuracy(model: Path, folder: Path) -> float:
    """Return the percentage of the outside images that a model gets right."""
    files = sorted(folder.glob("outside/*/*.png"))
    return 100 * float(np.mean(dl.open(model).predict(files) == np.array([file.parent.name for file in files])))


if __name__ == "__main__":
    raise SystemExit(main())
