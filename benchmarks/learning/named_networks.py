"""Train the design's three networks on its four data sets, with their defaults. The same command continues.

    python -m benchmarks.learning.named_networks --data FOLDER                                       two hours
    python -m benchmarks.learning.named_networks --data FOLDER --sets cifar100 --rate_factor 3       another rate

FOLDER is that of four_data_sets.py. Each training has 10,000 images, and about ten minutes of one core.
"""

from __future__ import annotations

import math
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.learning.four_data_sets import FILES, offer_data_set
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.workers.evaluation import evenly_spread

EPOCHS = {"squeezenet": 12, "resnet18": 2, "resnet50": 0.55}
LARGER_EPOCHS = {**EPOCHS, "squeezenet": 3}  # of 64 pixels, which only the ResNets halve at once
IMAGES, VALIDATED = 10_000, 1000


class Options(OwnOptions):
    data: str = option("", "folder with the data sets")
    sets: tuple[str, ...] = option(tuple(FILES), "what to train on", names=FILES)
    models: tuple[str, ...] = option(tuple(EPOCHS), "what to train", names=EPOCHS)
    rate_factor: float = option(1.0, "on the default learning rate", POSITIVE)
    seed: int = option(1, "of each training")
    results_dir: str = option("results/benchmarks/named_networks", "where the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print a row for each pair."""
    yield Table(["data", "network", "rate", "loss of guessing", "validation loss", "accuracy", "minutes"])
    for name in options.sets:
        for model in options.models:
            key = f"{name}-{model}-{options.rate_factor:g}-{options.seed}"
            row = load_result(Path(options.results_dir), key, partial(train, options, name, model))
            losses = (f"{row[kind]:.2f}" for kind in ("guessing", "loss"))
            yield [name, model, f"{row['lr']:.2g}", *losses, f"{100 * row['accuracy']:.1f}", f"{row['minutes']:.1f}"]


def train(options: Options, name: str, model: str) -> dict[str, Any]:
    """Train, and return the results of the averaged model. Guessing predicts the shares of the classes."""
    epochs = (LARGER_EPOCHS if name == "tinyimagenet" else EPOCHS)[model]
    words = f"--model {model} --max_train {IMAGES} --epochs {epochs} --seed {options.seed} --threads 1 --quiet".split()
    with offer_data_set(options.data, name) as data_flags:
        config = parse(Config, [*words, *data_flags], "")
        job = build(replace(config, lr=config.lr * options.rate_factor))
    fleet, start = job.make_fleet(), time.process_time()
    for _ in load_protocol(job.config).run(fleet, job):
        pass
    minutes = (time.process_time() - start) / 60

    ids_v = evenly_spread(job.val_ids, VALIDATED)
    results = {kind: value_1.item() for kind, value_1 in fleet.evaluate(job.samples, ids_v, fleet.consensus()).items()}
    counts_C = job.dataset.targets_n[job.train_ids].bincount()
    guessing = math.log(len(job.train_ids)) - counts_C[job.dataset.targets_n[ids_v]].log().mean().item()
    return results | {"guessing": guessing, "lr": job.config.lr, "minutes": minutes}


if __name__ == "__main__":
    raise SystemExit(main())
