"""A copy of a test sample counts only if the run trains on it."""

import numpy as np
import pandas as pd
import pytest

from decentralized.training.setup.build import build
from decentralized.training.storage.listed_copies import list_data_notes
from decentralized.utils.args import Config


@pytest.mark.slow
def test_samples_beyond_max_train_are_not_in_the_training_set(tmp_path):
    table = pd.DataFrame(np.random.default_rng(0).normal(size=(60, 3))).add_prefix("x").assign(label=["a", "b"] * 30)
    pd.concat([table.assign(split="train"), table.assign(split="test")]).to_csv(tmp_path / "rows.csv", index=False)
    flags = {"model": "mlp", "num_workers": 1, "partition": "iid", "max_train": 20}
    job = build(Config(dataset_name="table", dataset_path=str(tmp_path / "rows.csv"), **flags))
    [note] = [note for note in list_data_notes(job) if "in the training set" in note]
    assert note.startswith("20 of 60 test")
