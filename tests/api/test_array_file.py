"""A .npz file is read as the same arrays are in Python."""

import numpy as np
import pandas as pd
import pytest
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import main
from decentralized.api import configure_run, take_data
from decentralized.api.call_scope import enter_call
from decentralized.api.inputs.user_data import read_data
from decentralized.data.dataset_loader import load_dataset
from decentralized.training import predict
from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from tests.command import metrics, refused

X, DIGIT = (values[:200] for values in load_digits(return_X_y=True))
NAMES = np.array(["even", "odd"])[DIGIT % 2]
IMAGES = (15 * X).reshape(-1, 8, 8).astype(np.uint8)
SITES = np.resize(["bern", "cork", "gent"], 200)
FORMS = {
    "rows": ({"X": X, "y": NAMES}, (X, NAMES)),
    "images": (
        {"x_train": IMAGES[:150], "y_train": DIGIT[:150], "x_test": IMAGES[150:], "y_test": DIGIT[150:], "notes": [1]},
        (IMAGES[:150], DIGIT[:150], IMAGES[150:], DIGIT[150:]),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("form", FORMS)
def test_a_file_trains_and_predicts_as_its_arrays_do(tmp_path, capsys, form):
    arrays, data = FORMS[form]
    np.savez(tmp_path / "data.npz", **arrays)
    run = dl.train(data, workers=2, epochs=1, results_dir=tmp_path, run_name="python")
    flags = "--num_workers 2 --epochs 1 --no-plots --run_name file".split()
    assert main.main(["--dataset_path", tmp_path / "data.npz", "--results_dir", tmp_path, *flags]) == 0
    stage = tmp_path / "file/stage1"
    assert metrics(stage) == metrics(run.stage)
    assert (stage / "sources.txt").read_text() == (run.stage / "sources.txt").read_text()

    np.savez(tmp_path / "new.npz", data[0][:9])
    capsys.readouterr()
    assert predict.main([tmp_path / "file", tmp_path / "new.npz"]) == 0
    classes = [line.split("\t")[1] for line in capsys.readouterr().out.splitlines()]
    assert classes == list(map(str, run.predict(data[0][:9])))


def test_a_file_may_have_its_own_validation_samples(tmp_path):
    parts = {"train": slice(120), "val": slice(120, 150), "test": slice(150, 200)}
    arrays = {f"{part}_images": IMAGES[rows] for part, rows in parts.items()}
    np.savez(tmp_path / "a.npz", **arrays, **{f"{part}_labels": DIGIT[rows, None] for part, rows in parts.items()})
    dataset = load_dataset("arrays", tmp_path / "a.npz")
    assert dataset.val_n.tolist() == [False] * 120 + [True] * 30 and len(dataset.test_targets_m) == 50


@pytest.mark.parametrize("arrays, words", [
    ({"X": X, "y": NAMES.astype(object)}, "Python objects"),
    ({"X": X}, "no labels"),
    ({"X": X, "y": NAMES, "y_test": NAMES}, "no inputs for its part 'test'"),
    ({"a": X, "b": NAMES}, "none is called X"),
    ({"X": X, "images": X, "y": NAMES}, "twice"),
    ({"X": X, "y": NAMES[:-1]}, "199"),
    ({"X": X, "y": NAMES, "X_test": X[:, :9], "y_test": NAMES}, "equal shapes"),
    (None, "damaged"),
])  # fmt: skip
def test_a_bad_file_is_refused_in_one_line(tmp_path, capsys, arrays, words):
    file = tmp_path / "data.npz"
    np.savez(file, **(arrays or {"X": X, "y": NAMES}))
    if arrays is None:
        file.write_bytes(file.read_bytes()[:5000])
    line = refused(capsys, main.main(["--dataset_path", file, "--results_dir", tmp_path]))
    assert words in line and "data.npz" in line


@pytest.mark.parametrize("arrays", [
    {"X": X, "y": NAMES, "site": SITES.astype("S")},
    {"X": X[:150], "y": NAMES[:150], "train_site": SITES[:150], "X_test": X[150:], "y_test": NAMES[150:],
     "site_test": SITES[150:]},
])  # fmt: skip
def test_an_array_names_the_owners(tmp_path, arrays):
    np.savez(tmp_path / "a.npz", **arrays, about=np.array([{}]))
    dataset = load_dataset("arrays", tmp_path / "a.npz", owner_column="site")
    rows = [int(source.split()[1]) for source in dataset.sources]
    assert [dataset.owners.names[g] for g in dataset.owners.owner_n] == SITES[rows].tolist()
    assert set(dataset.test_owners) == set(SITES) and load_dataset("arrays", tmp_path / "a.npz").owners is None
    for name, words in ("ward", "ward"), ("about", "no Python objects"):
        with pytest.raises(UsageError, match=words):
            load_dataset("arrays", tmp_path / "a.npz", owner_column=name)


def test_wide_unsigned_pixels_and_labels_in_bytes_are_read(tmp_path):
    np.savez(tmp_path / "a.npz", X=IMAGES[:, None] * np.uint16(200), y=NAMES.astype("S"))
    dataset = load_dataset("arrays", tmp_path / "a.npz")
    assert list(dataset.task.names) == ["even", "odd"] and dataset.reading["range"] == [0, 48_000]


@pytest.mark.parametrize("name", ["cifar100", "svhn", "mnist", "tinyimagenet"])
def test_a_file_needs_no_name_of_a_published_data_set(tmp_path, name):
    np.savez(tmp_path / "a.npz", X=X, y=NAMES)
    with pytest.raises(UsageError, match="a.npz holds arrays.*omit --dataset_name"):
        load_dataset(name, tmp_path / "a.npz")


@pytest.mark.parametrize("dtype", [int, float])
def test_one_hot_labels_beside_classes_are_called_so(dtype):
    with pytest.raises(UsageError, match="only one of them is one-hot"):
        read_data((X[:150], np.eye(10, dtype=dtype)[DIGIT[:150]], X[150:], DIGIT[150:]))


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("inputs", [X, pd.DataFrame(X[:, 10:14])])
@pytest.mark.parametrize("workers", [None, 3])
def test_validation_samples_need_no_owners(inputs, workers):
    parts = {"train": slice(120), "validation": slice(120, 150), "test": slice(150, 200)}
    data = {part: (inputs[rows], NAMES[rows]) for part, rows in parts.items()}
    with enter_call(data):
        config = configure_run(take_data(data, SITES[:120], {"num_workers": workers})[1])
        assert config.num_workers == 3 and "unknown" not in " ".join(load_data(config).notes)


@pytest.mark.parametrize(("trained_zero", "count"), [(0, 0), (3, 1)])
def test_test_classes_without_training_samples_are_named(tmp_path, trained_zero, count):
    inputs, labels = np.random.default_rng(0).normal(size=(90, 4)), np.arange(90) % 3
    trained = np.where(labels == 0, trained_zero, labels)
    np.savez(tmp_path / "data.npz", X=inputs[:60], y=trained[:60], X_test=inputs[60:], y_test=labels[60:])
    notes = load_data(parse(Config, ["--dataset_path", str(tmp_path / "data.npz")], "")).notes
    assert sum("10 of 30 test samples have a class without training samples (0)" in note for note in notes) == count
