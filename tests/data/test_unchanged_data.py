"""Codes for missing values, names of sites, unknown labels and lists of ids keep their meaning."""

from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.corrections.sample_lists import read_entries
from decentralized.extras.time_series.series_files import read_series
from decentralized.federated.exchange import configuration
from decentralized.utils.errors import UsageError
from tests.command import load, same_tensors, train

DAYS = np.arange(60)


def write_series(path, start="2020-01-01", **columns):
    columns = columns or {"level": DAYS % 17}
    pd.DataFrame({"date": pd.date_range(start, periods=60), **columns}).to_csv(path, index=False)
    return path


def test_a_code_counts_only_where_it_is_no_measurement(tmp_path):
    failed = DAYS % 10 == 3
    columns = {"pressure": np.where(failed, -9, 990 + DAYS), "cold": DAYS % 20 - 9, "wind": np.where(failed, -9, DAYS)}
    files = [write_series(tmp_path / "a.csv", **columns)]
    series = read_series(files, ReadOptions())
    again = read_series(files, ReadOptions(), series.read)
    assert [np.isnan(one.values_DSF).sum((0, 1)).tolist() for one in (series, again)] == [[6, 0, 6]] * 2


def test_a_site_keeps_its_dots_and_its_years_are_joined(tmp_path):
    names = ["10.0.0.1.csv.gz", "10.0.0.2.csv", "mt.blanc.2020.csv", "meter.2001.csv", "meter.2002.csv"]
    files = [write_series(tmp_path / name) for name in names] + [write_series(tmp_path / "mt.blanc.2021.csv", "2021")]
    assert read_series(files, ReadOptions()).sites == ["10.0.0.1", "10.0.0.2", "mt.blanc", "meter.2001", "meter.2002"]


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_nan_among_zeros_and_ones_is_an_unknown_label(tmp_path):
    X = torch.from_numpy(np.random.default_rng(0).normal(size=(120, 3)))
    y = (X > 0).float().masked_fill(X.abs() < 0.2, torch.nan)
    flags = {"workers": 2, "epochs": 1, "results_dir": tmp_path, "run_name": "run", "plots": False}
    run = dl.train((X, y), compare_alone=False, **flags)
    assert dl.train((X, y), compare_alone=False, **flags).folder == run.folder
    assert "test_macro_auroc" in load(dl.open(run.folder, data=(X, y)).stage / "summary.json")


@pytest.mark.parametrize(("name", "save"), [
    ("a.pt", lambda path: torch.save(torch.tensor([[1], [3]]), path)),
    ("a.pth", lambda path: torch.save({"indices": np.array([1, 3])}, path)),
    ("b.pt", lambda path: torch.save([1, np.int32(3)], path)),
    ("a.npz", lambda path: np.savez(path, kept=[1.0, 3.0])),
    ("a.npy", lambda path: np.save(path, [False, True, False, True])),
])  # fmt: skip
def test_ids_in_binary_files(tmp_path, name, save):
    save(tmp_path / name)
    assert read_entries("--keep_samples", tmp_path / name, 4) == [(1, {"id": "1"}), (2, {"id": "3"})]


def test_no_code_of_a_list_runs(tmp_path):
    class Touch:
        def __reduce__(self):
            return Path.touch, (tmp_path / "ran",)

    torch.save([Touch()], tmp_path / "a.pt")
    for name, array in {"b": [Touch()], "scores": [0.5, 2], "mask": [True, False], "pairs": np.eye(2)}.items():
        np.save(tmp_path / name, array)
    for path in list(tmp_path.iterdir()):
        with pytest.raises(UsageError, match="an id on each line"):
            read_entries("--keep_samples", path, 4)
    assert not (tmp_path / "ran").exists()


def test_a_run_on_a_binary_list_equals_that_on_a_text(tmp_path):
    torch.save(torch.arange(0, 1400, 2), tmp_path / "ids.pt")
    run = train(tmp_path, "--drop_samples", tmp_path / "ids.pt")
    np.savetxt(tmp_path / "ids.txt", np.arange(0, 1400, 2), "%d")
    again = train(tmp_path, "--drop_samples", tmp_path / "ids.txt", name="again")
    assert same_tensors(run / "model.safetensors", again / "model.safetensors")


def test_a_flower_node_with_its_own_data_does_not_train_on_the_digits(tmp_path):
    with pytest.raises(UsageError, match="--dataset_name to the shared flags"):
        configuration("--model mlp", f"--dataset_path {tmp_path}")
