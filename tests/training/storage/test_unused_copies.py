"""A copy of a test sample counts only if the run trains on it."""

import numpy as np
import pandas as pd
import pytest

from decentralized import main_pruned
from decentralized.training.setup.build import build
from decentralized.training.storage.listed_copies import list_data_notes
from decentralized.utils.args import Config


@pytest.fixture
def copied_rows(tmp_path):
    table = pd.DataFrame(np.random.default_rng(0).normal(size=(60, 3))).add_prefix("x").assign(label=["a", "b"] * 30)
    pd.concat([table.assign(split="train"), table.assign(split="test")]).to_csv(tmp_path / "rows.csv", index=False)
    return str(tmp_path / "rows.csv")


@pytest.mark.slow
def test_samples_beyond_max_train_are_not_in_the_training_set(copied_rows):
    flags = {"model": "mlp", "num_workers": 1, "partition": "iid", "max_train": 20, "separate_tests": False}
    job = build(Config(dataset_name="table", dataset_path=copied_rows, **flags))
    [note] = [note for note in list_data_notes(job) if "in the training set" in note]
    assert note.startswith("20 of 60 test")


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_pruning_counts_the_copies_once(copied_rows, tmp_path, capsys):
    words = "--model mlp --num_workers 2 --epochs 1 --max_train 20 --pruning_algorithm random --train_ratio 0.5"
    paths = ["--dataset_path", copied_rows, "--results_dir", str(tmp_path)]
    assert main_pruned.main([*words.split(), *paths, "--no-plots", "--no-separate_tests"]) == 0
    said = capsys.readouterr().err
    assert said.count("of 60 test samples are also in") == said.count("20 of 60 test samples are also in") == 1
