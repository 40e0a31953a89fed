"""The data of the benchmark in which real owners prune."""

import numpy as np
import pandas as pd

from decentralized.benchmarks.applications.team_pruning import NAMES, read_owners, write_tables


def test_two_owners_confuse_the_same_classes_and_only_in_training(tmp_path):
    rng = np.random.default_rng(0)
    tables = [table.assign(truth=table.label) for table in read_owners(None, rng)]
    write_tables(tables, True, rng, tmp_path)
    pooled = pd.read_csv(tmp_path / "pooled.csv")
    wrong = pooled[pooled.label != pooled.truth]
    assert set(wrong.split) == {"train"} and set(wrong.owner) == set(NAMES[:2])
    assert wrong.groupby(["truth", "label"]).owner.nunique().tolist() == [2, 2, 2]
    for name in NAMES:
        assert pd.read_csv(tmp_path / f"{name}.csv").label.tolist() == pooled.label[pooled.owner == name].tolist()
