"""Compare the estimated processor seconds of the simple models with measured ones, on made-up tables and texts.

    python -m benchmarks.speed.simple_fits

The estimates decide which of these models a run fits unasked (extras/simple_models/simple_costs.py).
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pandas as pd
import torch

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.data.dataset_loader import Dataset, load_dataset
from decentralized.extras.simple_models.simple_models import list_variants, predict_by_simple_models, read_inputs


class Shape(NamedTuple):
    """Describe the training samples. ``width``: the columns of a row, or the words of a text."""

    rows: int
    width: int
    outputs: int
    kind: str


SHAPES = {
    "features": Shape(4480, 384, 10, "classes"),
    "wide": Shape(500, 1000, 2, "classes"),
    "tall": Shape(50_000, 20, 2, "classes"),
    "classes": Shape(2000, 20, 40, "classes"),
    "labels": Shape(3000, 40, 5, "labels"),
    "regression": Shape(1000, 150, 1, "regression"),
    "texts": Shape(3000, 30, 20, "texts"),
}


class Options(OwnOptions):
    shapes: tuple[str, ...] = option(tuple(SHAPES), "the data to fit", choices=tuple(SHAPES))
    out: str = option("results/benchmarks/simple_fits.json", "JSON file to write")


def make_data(shape: Shape, folder: Path) -> Dataset:
    """Return samples whose targets are a noisy linear function of them. A fifth of all rows test."""
    rng = np.random.default_rng(0)
    inputs_nF = rng.normal(size=(shape.rows * 5 // 4, shape.width))
    scores_nC = inputs_nF @ rng.normal(size=(shape.width, shape.outputs))
    scores_nC += scores_nC.std() * rng.normal(size=scores_nC.shape) / 2
    if shape.kind == "texts":
        words = ["".join(rng.choice(list("etaoinshrdlucmfw"), rng.integers(2, 9))) for _ in range(20_000)]
        ranks_nF = rng.zipf(1.2, inputs_nF.shape) + (inputs_nF > 1) * scores_nC.argmax(1)[:, None]
        table = pd.DataFrame({"text": [" ".join(words[k % len(words)] for k in ranks_F) for ranks_F in ranks_nF]})
    else:
        table = pd.DataFrame(inputs_nF.round(3)).add_prefix("x")
    if shape.kind == "labels":
        targets = pd.DataFrame((scores_nC > 0).astype(int)).add_prefix("label")
    elif shape.kind == "regression":
        targets = pd.DataFrame({"label": scores_nC[:, 0]})
    else:
        targets = pd.DataFrame({"label": [f"class {c}" for c in scores_nC.argmax(1)]})
    splits = np.where(np.arange(len(table)) < shape.rows, "train", "test")
    path = folder / f"{'-'.join(map(str, shape))}.csv"
    table.join(targets).assign(split=splits).to_csv(path, index=False)
    reader = "text" if shape.kind == "texts" else "table"
    return load_dataset(reader, path, cache_dir=folder, label_column=",".join(targets.columns))


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Fit all simple models to each shape."""
    yield Table(["data", "rows", "columns or words", "outputs", "estimated seconds", "measured seconds"])
    rows = []
    for name in options.shapes:
        shape = SHAPES[name]
        data = make_data(shape, options.folder)
        estimated = sum(variant.seconds for variant in list_variants(data, read_inputs(data, data.inputs_n)))
        start = time.process_time()
        predict_by_simple_models(data, torch.arange(len(data.targets_n)))
        measured = time.process_time() - start
        yield [name, shape.rows, shape.width, shape.outputs, f"{estimated:.1f}", f"{measured:.1f}"]
        rows.append({"data": name, "estimated": estimated, "measured": measured})
    yield {"rows": rows}


if __name__ == "__main__":
    raise SystemExit(main())
