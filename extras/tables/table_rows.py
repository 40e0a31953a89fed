"""Predictions for the rows of new tables (``python -m training.predict MODEL TABLE``)."""

from __future__ import annotations

import argparse
import csv
import sys
from pathlib import Path

from torch import Tensor

from decentralized.data.core.file_search import displayable
from decentralized.data.tasks.multilabel import Multilabel
from decentralized.extras.tables.feature_table import encode_table
from decentralized.extras.tables.files.nested_cells import write_in_full
from decentralized.training.prediction.trained_model import TrainedModel
from decentralized.utils.errors import UsageError, refusal
from decentralized.utils.files import protect_cell


def print_predictions(model: TrainedModel, arguments: argparse.Namespace) -> int:
    """Print each table with columns of predictions, and of classes also their probabilities, as CSV. Return the exit
    code: 2 where a table cannot be used."""
    refused, writer = [], csv.writer(sys.stdout, lineterminator="\n")
    for file in arguments.files:
        try:
            table, inputs_RF, notes = encode_table(Path(file), model.reading)
        except UsageError as error:
            refused.append(error)
            continue
        for note in notes:
            print(f"{displayable(file)}: {note}", file=sys.stderr)
        predicted = predict_columns(model, inputs_RF, arguments.top)
        names = [name for name in table.arrays if name not in predicted]  # without those of an earlier prediction
        columns = [*(map(write_in_full, table.arrays[name]) for name in names), *predicted.values()]
        writer.writerow(map(protect_cell, [*names, *predicted]))
        writer.writerows(zip(*(map(protect_cell, cells) for cells in columns), strict=True))
    return max([refusal(error) for error in refused], default=0)


def predict_columns(model: TrainedModel, inputs_RF: Tensor, top: int) -> dict[str, list[str]]:
    """Return the columns to add: values, or the probability of each class or finding, after the ``top`` most probable
    classes with theirs."""
    name, probabilities_RC = f"predicted {model.reading['label']}", model.probabilities(inputs_RF)
    if probabilities_RC is None:
        return {name: [f"{value:.6g}" for value in model.predicted(inputs_RF)[:, 0].tolist()]}
    names = model.task.names
    values = ([f"{value:.4f}" for value in column] for column in probabilities_RC.T.tolist())
    of_each = {f"probability of {one}": column for one, column in zip(names, values, strict=True)}
    if isinstance(model.task, Multilabel):
        return of_each
    best, columns = probabilities_RC.topk(min(top, len(names))), {}
    for k, (classes_R, values_R) in enumerate(zip(best.indices.T.tolist(), best.values.T.tolist(), strict=True), 1):
        place = f" {k}" if k > 1 else ""
        columns[f"{name}{place}"] = [names[c] for c in classes_R]
        columns[f"probability{place}"] = [f"{value:.4f}" for value in values_R]
    return columns | of_each
