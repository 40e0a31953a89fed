"""Time a whole pruning of many classes, and measure how good its label check is.

    python -m benchmarks.labels.many_classes
    python -m benchmarks.labels.many_classes --classes 1000 --samples 10000
    python -m benchmarks.labels.many_classes --data digits --classes 100

A linear model learns a table in which a tenth of the labels are drawn at random. A row has 512 Gaussian features around
the centre of its class, or the pixels of the digits that spell its class. The pruning keeps 80 % by IF, and includes
stage 2 and the random control. Times are processor seconds of one thread.

Legend: n samples, k of them in the training, C classes, F features.
"""

from __future__ import annotations

import time

import numpy as np
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.labels.record_store import load_record
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.statistics import measure_detection

FEATURES = 512
SPREAD = 0.6  # of the centres, beside noise of deviation 1
WRONG_SHARE = 0.1
TEST_SHARE = 0.2


class Options(OwnOptions):
    data: str = option("gaussian", "what a row holds", names=("gaussian", "digits"))
    classes: int = option(200, "classes", POSITIVE)
    samples: int = option(2000, "rows, with those for validation and testing", POSITIVE)


def draw_rows(kind: str, true_n: np.ndarray, generator: np.random.Generator) -> np.ndarray:
    """Return rows [n, F] of these classes."""
    if kind == "gaussian":
        centres_CF = generator.normal(0, SPREAD, (true_n.max() + 1, FEATURES))
        return generator.normal(centres_CF[true_n])
    images, digits = load_digits(return_X_y=True)
    width = len(str(true_n.max()))
    spelling = "".join(f"{label:0{width}}" for label in true_n)
    places = [generator.choice(np.flatnonzero(digits == int(digit))) for digit in spelling]
    return images[places].reshape(len(true_n), -1)


def measure_check(run: dl.Run, is_wrong_n: np.ndarray) -> list[str | int]:
    """Return the AUROC and the precision of a pruning's check, the number of wrong labels, and its estimate."""
    stage1 = open_stage1(parse(PruningConfig, ["--stage1_dir", str(run.folder), "--quiet"], ""))
    ids_k = stage1.job.train_ids.numpy()
    doubt_k = load_record(stage1).doubt_n[ids_k]
    detection = measure_detection(-doubt_k, is_wrong_n[ids_k])
    counts = int(is_wrong_n[ids_k].sum()), round(doubt_k.sum())
    return [f"{detection['auroc']:.4f}", f"{detection['found_as_many']:.3f}", *counts]


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train and prune."""
    generator = np.random.default_rng(0)
    n = options.samples
    true_n = np.arange(n) % options.classes
    rows_nF = draw_rows(options.data, true_n, generator).astype(np.float32)
    labels_n = np.where(generator.random(n) < WRONG_SHARE, generator.integers(options.classes, size=n), true_n)
    cut = round((1 - TEST_SHARE) * n)
    data = rows_nF[:cut], labels_n[:cut], rows_nF[cut:], labels_n[cut:]

    run = dl.train(data, "linear", epochs=10, threads=1, quiet=True, plots=False, results_dir=str(options.folder))
    start = time.process_time()
    run.prune("if", keep=0.8)
    seconds = time.process_time() - start
    yield Table(["seconds", "AUROC", "precision", "wrong", "estimated"])
    yield [f"{seconds:.1f}", *measure_check(run, labels_n != true_n)]


if __name__ == "__main__":
    raise SystemExit(main())
