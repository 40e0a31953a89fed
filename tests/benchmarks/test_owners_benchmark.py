"""The data of the benchmarks in which real owners prune and correct."""

import numpy as np
import pandas as pd

from decentralized.benchmarks.applications import team_correction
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


def test_owners_check_the_rows_that_judge_and_two_of_them_confuse_classes(tmp_path):
    team_correction.write_tables(tmp_path, seed=0)
    for name in NAMES:
        cheap, true = pd.read_csv(tmp_path / f"{name}.csv"), pd.read_csv(tmp_path / f"{name}-true.csv")
        assert cheap.dropna().checked.tolist() == true.label[true.split != "train"].tolist()
        assert set(true.label[cheap.label != true.label]) == (set() if name == NAMES[-1] else {3, 4, 7})
