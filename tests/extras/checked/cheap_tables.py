"""A table of animals in which most ants are labelled as bees, and its commands."""

import numpy as np
import pandas as pd

NAMES = np.array(["ant", "bee", "=fly"])
FLAGS = "--model linear --num_workers 2 --epochs 8 --lr 0.1 --optimizer sgd --label_column label --no-plots".split()


def make_animals(count=500, seed=0):
    """Return the table, and the true label of each row."""
    rng = np.random.default_rng(seed)
    true = rng.integers(3, size=count)
    table = pd.DataFrame((rng.normal(size=(count, 3)) + 4 * np.eye(3)[true]).round(3), columns=list("xyz"))
    return table.assign(label=NAMES[np.where((true == 0) & (rng.random(count) < 0.7), 1, true)]), NAMES[true]


def check_rows(table, true, count=120):
    """Return the table with a column expert, which is filled in the first rows."""
    return table.assign(expert=np.where(np.arange(len(table)) < count, true, ""))


def read_csv(path):
    return pd.read_csv(path, dtype=str, keep_default_na=False)


def find_rows(sources):
    """Return the row of each source in a CSV file with a header."""
    return np.array([int(source.rpartition(" ")[2]) - 2 for source in sources])
