"""A .npz file is read as the same arrays are in Python."""

import numpy as np
import pytest
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import main
from decentralized.data.dataset_loader import load_dataset
from decentralized.training import predict
from tests.command import metrics, refused

X, DIGIT = (values[:200] for values in load_digits(return_X_y=True))
NAMES = np.array(["even", "odd"])[DIGIT % 2]
IMAGES = (15 * X).reshape(-1, 8, 8).astype(np.uint8)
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
