"""A binary file gets advice that works, whichever reader is asked for it."""

import bz2
import pickle

import numpy as np
import pandas as pd
import pytest
import torch
from safetensors.numpy import save_file
from scipy.io import savemat

from decentralized.utils.errors import UsageError
from tests.data.exports import read

ROWS = np.random.default_rng(0).normal(size=(200, 6))
WRITERS = {
    "a.npy": lambda file: np.save(file, np.arange(500)),
    "a.pt": lambda file: torch.save(torch.from_numpy(ROWS), file),
    "a.pkl": lambda file: file.write_bytes(pickle.dumps(ROWS)),
    "a.mat": lambda file: savemat(file, {"X": ROWS}),
    "a.safetensors": lambda file: save_file({"X": ROWS}, file),
    "a.dta": lambda file: pd.DataFrame(ROWS).add_prefix("f").to_stata(file),
    "a.csv.bz2": lambda file: file.write_bytes(bz2.compress(str(ROWS.tolist()).encode())),
    "a.csv": ROWS.tofile,
}


@pytest.mark.parametrize("name", WRITERS)
def test_a_binary_file_is_not_told_to_change_its_encoding(tmp_path, name):
    WRITERS[name](tmp_path / name)
    for reader in (None, "table", "text", "timeseries"):
        with pytest.raises(UsageError, match=r"CSV|dl\.train") as refusal:
            read(tmp_path / name, reader)
        assert "UTF-8" not in str(refusal.value)
