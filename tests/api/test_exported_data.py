"""Objects from annotation tools and data hubs follow the rules of their files, from training to new inputs."""

import numpy as np
import pandas as pd
import pytest
from PIL import Image

import decentralized as dl
from decentralized.utils.errors import UsageError
from tests.data.exports import PETS, encode_picture, save_pictures

CLASSES = np.arange(150) % 3
X = (np.random.default_rng(0).normal(size=(150, 3)) + 6 * np.eye(3)[CLASSES]).astype(np.float32)
NAMES = np.array(PETS)[CLASSES]
SOFT = 0.1 + 0.7 * np.eye(3)[CLASSES]


@pytest.fixture
def train(tmp_path):
    flags = {"model": "linear", "num_workers": 2, "partition": "iid", "epochs": 20, "lr": 0.1, "plots": False}
    return lambda data, **more: dl.train(data, results_dir=tmp_path, **flags | more)


def split(labels, inputs=X, keys=("train", "val", "test")):
    rows = (slice(90), slice(90, 120), slice(120, None))
    return {key: (inputs[part], labels[part]) for key, part in zip(keys, rows, strict=True)}


def test_abstentions_in_arrays_are_left_out_and_the_rows_keep_their_numbers(train):
    run = train(split(np.where(np.arange(150) < 30, -1, CLASSES), keys=("weak_train", "gold_val", "gold_test")))
    assert run.classes.tolist() == [0, 1, 2] and run.summary["test_samples"] == 30
    assert sorted(run.scores("el2n").dropna().index) == list(range(30, 90))
    assert run.predict(X).tolist() == CLASSES.tolist()


def test_abstentions_among_images_of_different_sizes_are_left_out(train):
    images = [Image.new("RGB", (8 + k % 2, 8), tuple(200 * np.eye(3, dtype=int)[c])) for k, c in enumerate(CLASSES)]
    run = train(split(np.where(np.arange(150) < 30, -1, CLASSES), images), image_size=8)
    assert run.classes.tolist() == [0, 1, 2] and run.summary["test_accuracy"] == 1


def test_held_out_arrays_get_the_spelling_of_training(train):
    run = train(split(np.concatenate([NAMES[:90], np.char.upper(NAMES[90:])])))
    assert run.classes.tolist() == PETS and run.summary["test_accuracy"] == 1


def test_probabilities_get_a_true_line_and_advice_that_works(train, capsys):
    train((X, SOFT), epochs=1)
    assert "sum to 1 like probabilities, but are regression targets" in "".join(capsys.readouterr())
    with pytest.raises(UsageError, match=r"pass y.argmax\(1\)"):
        train((X[:90], SOFT[:90], X[90:], CLASSES[90:]))
    assert train((X[:90], SOFT[:90].argmax(1), X[90:], CLASSES[90:])).summary["test_accuracy"] == 1


def test_a_frame_with_vectors_lists_and_annotators_predicts_new_rows(train):
    frame = pd.DataFrame({"embedding": list(X), "age": np.arange(150) % 7 / 2, "label": [[name] for name in NAMES]})
    careless = frame.assign(label=[["cat"]] * 150, annotator="ann")
    run = train(pd.concat([careless, frame.assign(annotator="bob"), frame.assign(annotator="cyd")], ignore_index=True))
    assert run.predict(frame.drop(columns="label")).tolist() == NAMES.tolist()
    assert run.scores("el2n").dropna().index.max() < 150


def test_a_frame_of_the_hub_holds_images(train):
    frame = pd.DataFrame({"img": [{"bytes": encode_picture(k), "path": None} for k in range(150)], "label": NAMES})
    assert train(frame.assign(coarse=CLASSES // 2)).summary["test_accuracy"] == 1


def test_a_data_set_of_the_hub_has_lists_of_classes(train):
    datasets = pytest.importorskip("datasets")
    labels = datasets.Sequence(datasets.ClassLabel(names=PETS))
    features = datasets.Features(x=datasets.Value("float32"), labels=labels)
    run = train(datasets.Dataset.from_dict({"x": X[:, 0], "labels": [[0, 2], [1], [2]] * 50}, features), epochs=1)
    assert list(run.classes) == PETS and "test_accuracy" not in run.summary


def test_the_folders_of_owners_have_parts_with_longer_names(train, tmp_path):
    parts = np.repeat(["noisy_train", "clean_test"], [45, 15])
    names = [f"{part}/{NAMES[k]}/{k}.png" for k, part in enumerate(parts)]
    run = train({owner: save_pictures(tmp_path / owner, names) for owner in ("ann", "bob")}, partition="natural")
    assert run.classes.tolist() == PETS and run.summary["test_samples"] == 30
