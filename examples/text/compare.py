"""A small language model of the King James Bible, with a worker for each book: gossip, DiLoCo, FedAvg, each alone, and
all text in one place.

    python examples/text/compare.py BOOKS          3 seeds; a second call takes up what is there

Figures are bits a byte on the last fifth of each book. 'One model' is the one that a run leaves (the mean of the
workers', or the server's) on all of them; 'own' is each worker's model on its own book.

Legend: N workers, m test samples.
"""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path

os.environ.setdefault("OMP_NUM_THREADS", "1")  # before torch loads: parallel over workers, not inside operators
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import numpy as np

from decentralized.extras.prediction.text_output import written
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.storage.run_files import write_json
from decentralized.training.prediction.trained_model import open_model
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.workers.evaluation import predictions

COMMON = (
    "--dataset_name text --model gpt --layers 2 --width 64 --context 64 --epochs 2 --resume --quiet --no-plots"
).split()
BOOKS = "--partition natural --worker_weights equal --batch_size 2"  # many small steps
WAYS = {
    "centralized": "--partition iid --num_workers 1 --batch_size 8 --protocol local --lr 0.005",
    "gossip on a ring": f"{BOOKS} --mode ring --lr 0.005",
    # with its usual outer momentum of 0.9, made for hundreds of local steps, nothing is learned in so few
    "diloco": f"{BOOKS} --protocol diloco --outer_momentum 0.5 --local_steps 5 --lr 0.005",
    # FedAvg, with rounds of 5 steps where --protocol fedavg has epochs
    "fedavg": f"{BOOKS} --protocol diloco --outer_lr 1 --outer_momentum 0 --local_steps 5 --lr 0.005",
    "local": f"{BOOKS} --protocol local --lr 0.005",
}


def main() -> None:
    """Train, measure, write a little."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("books", type=Path, help="what books.py left")
    parser.add_argument("--seeds", type=int, default=3, help="seeds 0, 1, ...")
    parser.add_argument("--results", type=Path, default=Path("results/text"), help="folder for runs and plots")
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=list(WAYS), help="some of the ways alone")
    asked, further = parser.parse_known_args()
    figures: dict[str, list[dict[str, float]]] = {way: [] for way in asked.ways}
    for seed in range(asked.seeds):
        for way in asked.ways:
            where = ["--dataset_path", str(asked.books), "--results_dir", str(asked.results), "--seed", str(seed)]
            argv = [*COMMON, *WAYS[way].split(), *where, "--run_name", f"{way.split()[0]}-{seed}", *further]
            stage1 = open_stage1(parse(PruningConfig, argv, __doc__))
            figures[way].append(measured(stage1))
            print(f"{way}, seed {seed}:", *(f"{k} {v:.3f}" for k, v in figures[way][-1].items()), flush=True)
    write_json(asked.results / "figures.json", figures)
    print(table(figures))
    for way in figures:
        model = open_model(asked.results / f"{way.split()[0]}-0")
        print(f"\n{way}: {written(model, 'And the LORD said', 150, 0.5)}")


def measured(stage1: Stage1) -> dict[str, float]:
    """Bits a byte of the run's one model (none, where everybody stays alone), and of each worker's own."""
    job, rows_ND, found = stage1.job, stage1.run.final(), {}
    if job.owners is None or job.config.protocol != "local":
        found["one model"] = stage1.summary["test_bits_a_byte"]
    if job.owners is not None:
        own = []
        for k, owner in enumerate(job.owners):
            ids = (job.dataset.owners.test_owner_m == owner).nonzero()[:, 0]
            own.append(predictions(job.engine, rows_ND[k : k + 1], job.test_samples, ids)[0].cpu().numpy())
        found["own"] = job.dataset.task.score(np.concatenate(own), None)
    return found


def table(figures: dict[str, list[dict[str, float]]]) -> str:
    """Markdown: means over the seeds, with the ends."""
    lines = ["| training | one model, all books | own model, own book |", "| --- | --- | --- |"]
    for way, runs in figures.items():
        cells = []
        for column in ("one model", "own"):
            values = [run[column] for run in runs if column in run]
            cells.append(f"{np.mean(values):.3f} [{min(values):.3f}, {max(values):.3f}]" if values else "")
        lines.append(f"| {way} | {' | '.join(cells)} |")
    return "\n".join(lines)


if __name__ == "__main__":
    main()
