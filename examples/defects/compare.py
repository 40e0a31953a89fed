"""Defective solar cells: gossip between owners against a server, each alone, and all pictures in one place; then which
owners' data help.

    python examples/defects/compare.py                 3 seeds, some minutes; a second call takes up what is there

Owners are Dirichlet(1) shards of the cells (which module a cell is from is not published). The influence of the last
part is that of a run of its own, in which one owner has wrong labels, so that there is something to find.

Legend: N workers, S seeds.
"""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path
from typing import Any

os.environ.setdefault("OMP_NUM_THREADS", "1")  # before torch loads: parallel over workers, not inside operators
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import numpy as np
from matplotlib import pyplot as plt

from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.storage.run_files import read_json, write_json
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError, refusal
from decentralized.utils.statistics import mean_interval

# Tried on seed 11, which is none of those that are reported; not tuned for each way of training.
COMMON = """--dataset_name elpv --image_size 24 --augment crop_flip --model cnn --epochs 12 --eval_every 1000 --resume
    --quiet --no-plots""".split()
OWNERS = "--num_workers 8 --alpha 1".split()
GOSSIP = [*OWNERS, *"--mode exponential --batch_size 4 --lr 0.05".split()]  # a round of all is a batch of 32
ALONE = [*OWNERS, *"--batch_size 16 --lr 0.02".split()]  # with gossip's settings a worker on its own diverges
WAYS = {
    "gossip": GOSSIP,
    "fedavg": [*ALONE, "--protocol", "fedavg"],
    "local": [*ALONE, "--protocol", "local"],
    "centralized": "--protocol local --num_workers 1 --partition iid --batch_size 32 --lr 0.05".split(),
}
MOST_FREQUENT = 1 - 821 / 2624  # cells that are functional
SCORED = [*GOSSIP, "--bad_data", "1:label_flip", "--val_fraction", "0.3"]


def main() -> int:
    """Train, measure, draw. Returns the exit code: 0, or 2 where something is missing."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("--seeds", type=int, default=3, help="seeds 0, 1, ... (default: 3)")
    parser.add_argument("--results", type=Path, default=Path("results/defects"), help="folder for runs and plots")
    asked = parser.parse_args()
    accuracy: dict[str, list[float]] = {way: [] for way in WAYS}
    try:
        for seed in range(asked.seeds):
            for way, flags in WAYS.items():
                accuracy[way].append(measured(way, trained(asked.results, way, flags, seed).summary))
                print(f"{way}, seed {seed}: {accuracy[way][-1]:.4f}", flush=True)
        behind_S = [c - g for c, g in zip(accuracy["centralized"], accuracy["gossip"], strict=True)]
        print(table(accuracy), f"gossip is behind centralized by {interval(behind_S)}", sep="\n", flush=True)
        view = by_owner(trained(asked.results, "scored", SCORED, 0))
    except UsageError as error:
        return refusal(error)
    bad = view["bad_workers"]
    order = np.argsort(view["worker_influence"])
    print("owner, helpful first:", *(f"{k}{'*' if k in bad else ''} {view['worker_influence'][k]:+.2g}"
                                     for k in order[::-1]), "(* has wrong labels)")  # fmt: skip
    write_json(asked.results / "figures.json", {"test_accuracy": accuracy, **view})
    draw(accuracy, view, asked.results / "defects.png")
    return 0


def trained(results: Path, name: str, flags: list[str], seed: int) -> Stage1:
    """The finished run, trained now where there is none."""
    where = ["--results_dir", str(results), "--run_name", f"{name}-{seed}", "--seed", str(seed)]
    return open_stage1(parse(PruningConfig, [*COMMON, *flags, *where], __doc__))


def measured(way: str, summary: dict[str, Any]) -> float:
    """Test accuracy: of the one model, or, where everybody stays alone, the mean of the owners' own."""
    return float(np.mean(summary["worker_test_accuracy"])) if way == "local" else summary["test_accuracy"]


def by_owner(stage1: Stage1) -> dict[str, Any]:
    """The influence of each owner's data on the validation loss, summed, and who has wrong labels."""
    from decentralized.pruning.jobs.prune import write_node_view

    return read_json(write_node_view(stage1, "cascade"))


def interval(values_S: list[float]) -> str:
    """Mean and its 95 % interval over seeds, in points."""
    return "{:.1f} [{:.1f}, {:.1f}] points".format(*(100 * v for v in mean_interval(values_S)))


def table(accuracy: dict[str, list[float]]) -> str:
    """Markdown."""
    rows = [f"| {way} | {interval(values_S)} |" for way, values_S in accuracy.items()]
    return "\n".join(["| | test accuracy |", "| --- | --- |", *rows])


def draw(accuracy: dict[str, list[float]], view: dict[str, Any], out: Path) -> None:
    """Left accuracy by way with the seeds as dots, right influence by owner."""
    figure, (left, right) = plt.subplots(1, 2, figsize=(9, 3.2), layout="constrained")
    for k, values_S in enumerate(accuracy.values()):
        left.barh(k, np.mean(values_S), color="#9db8d2")
        left.plot(values_S, [k] * len(values_S), "o", color="black", markersize=4)
    left.axvline(MOST_FREQUENT, color="0.4", linestyle="--", linewidth=1)
    left.set(yticks=range(len(accuracy)), yticklabels=list(accuracy), xlim=(0, 1))
    left.set(xlabel="test accuracy (dots: seeds; dashed: always 'functional')", title="Defective or functional cells")
    left.invert_yaxis()
    order = np.argsort(view["worker_influence"])[::-1]
    colours = ["#b2182b" if k in view["bad_workers"] else "#9db8d2" for k in order]
    right.bar(range(len(order)), np.array(view["worker_influence"])[order], color=colours)
    right.axhline(0, color="black", linewidth=0.8)
    right.set(xticks=range(len(order)), xticklabels=[str(k) for k in order], xlabel="owner (red: wrong labels)")
    right.set(ylabel="influence", title="Whose data help (above 0)")
    figure.savefig(out, dpi=120)


if __name__ == "__main__":
    sys.exit(main())
