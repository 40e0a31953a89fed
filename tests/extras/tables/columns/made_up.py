"""Small tables with known values, and what the reader makes of them."""

import numpy as np
import pandas as pd
import torch

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.columns.description import name_parts
from decentralized.extras.tables.feature_table import encode_table, table

ROWS = 120


def make_people(rows=ROWS, seed=0, **columns):
    """Return people whose outcome follows from their age, with further columns, whose cells repeat to fill the rows."""
    draw = np.random.default_rng(seed)
    age = draw.integers(20, 90, rows)
    outcome = np.where(age + draw.normal(0, 15, rows) > 55, "ill", "well")
    more = {name: np.resize(np.array(cells, dtype=object), rows) for name, cells in columns.items()}
    return pd.DataFrame({"age": age, "outcome": outcome} | more)


def read(folder, frame, sep=",", name="rows.csv", **options):
    """Return the data set of a frame that is saved as a file."""
    save(folder / name, frame, sep)
    return table(folder / name, ReadOptions(**options))


def save(path, frame, sep=","):
    if path.suffix == ".csv":
        frame.to_csv(path, index=False, sep=sep)
    else:
        (frame.to_excel if path.suffix == ".xlsx" else frame.to_parquet)(path, index=False)
    return path


def name_features(reading, inputs):
    return pd.DataFrame(inputs[:, 0].numpy(), columns=[part for one in reading["columns"] for part in name_parts(one)])


def get_features(data):
    """Return the features of all rows of one file by their names, in its order."""
    lines = [int(source.rpartition(" ")[2]) for source in (*data.sources, *data.test_sources)]
    return name_features(data.reading, torch.cat([data.inputs_n, data.test_inputs_m])[np.argsort(lines)])


def get_kinds(data):
    return {row[0]: row[1] for row in data.description}


def read_new(folder, data, frame, sep=",", name="new.csv"):
    """Return the features of new rows by their names, and the notes."""
    _, inputs, notes = encode_table(save(folder / name, frame, sep), data.reading)
    return name_features(data.reading, inputs), notes


def has_note(data, *words):
    return any(all(word in note for word in words) for note in (*data.notes, *data.skipped))
