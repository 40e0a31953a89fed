"""Lists of samples name the samples that were meant, or are refused; and no setting is ignored without a word."""

import dataclasses
import shutil

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized.api.inputs.chosen_rows import save_choice
from decentralized.arrays.array_data import GivenData
from decentralized.data.dataset_loader import Dataset
from decentralized.data.id_lists import check_stamp, stamp_data
from decentralized.data.tasks.classification import Classification
from decentralized.extras.corrections.sample_lists import match_list
from decentralized.pruning.stage2 import stage2_run
from decentralized.training.core.new_labels import read_new_labels
from decentralized.training.storage.resolve import resolve_command
from decentralized.utils import user_code
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.visualization.reading.run_rows import find_runs, group_comparable
from tests.api.small_data import QUICK

pytestmark = pytest.mark.filterwarnings("ignore:.*(are not training samples|has no effect on)")

DATA = Dataset(
    torch.zeros(4, 1, 1), torch.tensor([0, 0, 1, 1]), torch.zeros(1, 1, 1), torch.tensor([0]),
    Classification(["cat", "dog"]), sources=("cat/1.wav", "cat/a #2.wav", "dog/1.wav", "dog/3.wav"),
    test_sources=("cat/4.wav",), name="pets", mean_C=torch.zeros(1), std_C=torch.ones(1),
    fingerprint={"inputs": "a" * 64, "labels": "b" * 64},
)  # fmt: skip
GIVEN = GivenData("pets", DATA, pd.Index([3, 50, 2, 1, 70]), np.array([0, 2, 3, 4]))  # the second row is for testing
MASK = np.array([False, False, True, False, True])
X = np.random.default_rng(0).normal(size=(100, 3))
Y = (X[:, 0] > 0).astype(int)


@pytest.fixture
def train(tmp_path):
    return lambda data, **flags: dl.train(data, workers=2, partition="iid", results_dir=tmp_path, **QUICK | flags)


@pytest.fixture
def write(tmp_path):
    def write_list(text):
        (tmp_path / "list.txt").write_text(text)
        return str(tmp_path / "list.txt")

    return write_list


@pytest.mark.parametrize("text", [
    "# ids\n1 3 # two", "1.0\n3.000e+00\n", "[1, 3]", ",0\n0,1\n1,3\n", "id\n1\n3\n", "part;sample\ntrain;1\nval;3\n",
    "C:\\pets\\cat\\a #2.wav\n./3.wav\n", ",id,source,label\n7,1,cat/a #2.wav,cat\n9,3,dog/3.wav,dog\n",
    "source\ncat/a #2.wav\n/home/pets/dog/3.wav\n",
])  # fmt: skip
def test_forms_of_a_file(text, write):
    assert match_list("--keep_samples", write(text), DATA) == [1, 3]


@pytest.mark.parametrize(("text", "cause"), [
    ("1.wav", "names 2 samples"), ("cat/3.wav", "the data have 'dog/3.wav'"), ("test/dog/3.wav", "the data have"),
    ("4", "from 0 to 3"), ("1\n2\n1.5", "line 3.*'1.5'"), ("0,1\n1,3", "'0,1'"), ("sample\n1", "its part"),
    ("id,age\n1,50", "may be your own"), ("0,1,label\n2,3,cat", "0,1"),
])  # fmt: skip
def test_unclear_files_are_refused(text, cause, write):
    with pytest.raises(UsageError, match=cause):
        match_list("--keep_samples", write(text), DATA)


def test_a_table_of_changed_data_is_followed_by_source(write):
    with pytest.warns(UserWarning, match="may have changed"):
        assert match_list("--keep_samples", write("id,source\n2,dog/3.wav\n"), DATA) == [3]


def test_new_labels_as_numpy_saves_them(write):
    assert [part.tolist() for part in read_new_labels(write("3.0e+00 0.0e+00\n"), DATA)] == [[3], [0]]


def test_a_stamp_allows_renamed_or_resized_samples(write):
    path = write(f"# kept; data {stamp_data(DATA.fingerprint, DATA.sources)}\n1\n")
    check_stamp("--keep_samples", path, stamp_data(DATA.fingerprint, list("abcd")))
    with pytest.warns(UserWarning, match="prepared in another way"):
        check_stamp("--keep_samples", path, stamp_data(DATA.fingerprint | {"inputs": "c" * 64}, DATA.sources))


@pytest.mark.parametrize("choice", [
    [2, 4], {2, -1}, [1, 2, 4], [2, 70], pd.Index([2, 70]), MASK, MASK.tolist(), np.where(MASK), torch.tensor(MASK),
    torch.tensor(MASK).nonzero(), np.array([2.0, 4.0]), pd.Series(MASK, GIVEN.index).sort_index(),
    ["a #2.wav", "dog/3.wav"], pd.DataFrame({"source": DATA.sources[1::2]}),
])  # fmt: skip
def test_forms_of_an_object(choice, tmp_path):
    assert match_list("--keep_samples", save_choice("keep_samples", choice, DATA, GIVEN, tmp_path), DATA) == [1, 3]


@pytest.mark.parametrize(("choice", "cause"), [
    ([1, 2], "positions or labels"), (MASK[1:], "mask of 4"), (MASK * 1, "astype"), ([9], "lack"), ([0.5], "lack"),
])  # fmt: skip
def test_unclear_objects_are_refused(choice, cause, tmp_path):
    with pytest.raises(UsageError, match=cause):
        save_choice("keep_samples", choice, DATA, GIVEN, tmp_path)


def test_an_empty_choice_and_a_file_with_gaps(tmp_path):
    assert match_list("--drop_samples", save_choice("drop_samples", [], DATA, GIVEN, tmp_path), DATA) == []
    lines = [f"t.csv, line {line}" for line in (2, 3, 5, 6, 7)]
    table = dataclasses.replace(DATA, sources=lines[:4], test_sources=lines[4:])
    with pytest.raises(UsageError, match="as a DataFrame"):
        save_choice("drop_samples", [3], table, None, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("form", ["arrays", "frame", "file", "parquet"])
@pytest.mark.filterwarnings("ignore:drop_samples counts the file's rows")
def test_rows_are_those_of_the_users_data(form, train, tmp_path, capsys):
    frame = pd.DataFrame(X, columns=list("abc")).assign(label=Y)
    frame.to_csv(tmp_path / "t.csv", index=False)
    frame.to_parquet(tmp_path / "t.parquet")
    data = {"arrays": (X, Y), "frame": frame, "file": tmp_path / "t.csv", "parquet": tmp_path / "t.parquet"}[form]
    run = train(data, keep_samples=np.arange(100) % 2 == 0, drop_samples=list(range(0, 100, 4)), quiet=False)
    assert "drop_samples names" in capsys.readouterr().err
    weights = run.scores(lambda trajectory: trajectory.sample_weights_n, quiet=True)
    rows = weights.index[weights > 0]
    if form in ("file", "parquet"):
        sources = (run.stage / "sources.txt").read_text().splitlines()
        rows = [int(sources[i].split()[-1]) - (2 if form == "file" else 1) for i in rows]
    assert {row % 4 for row in rows} == {2}


@pytest.mark.slow
def test_kept_lists_notice_other_data(train, tmp_path, monkeypatch):
    run = train((X, Y))
    copy = shutil.copy(run.prune("random", keep=0.5).stage / "kept_samples.txt", tmp_path)
    train((X, Y), keep_samples=copy)
    with pytest.raises(UsageError, match="data have changed"):
        train((X[::-1], Y[::-1]), keep_samples=copy)
    with monkeypatch.context() as older_version:
        older_version.setattr(stage2_run, "stamp_list", lambda *arguments: arguments[-1])
        old = run.prune("random", keep=0.6).stage
    with pytest.warns(UserWarning, match="ids name other samples"):
        train((X[::-1], Y[::-1]), keep_samples=old / "kept_samples.txt")


@pytest.mark.slow
def test_only_corrected_test_sets_are_ranked_apart(train, tmp_path):
    run = train((X, Y), run_name="plain")
    for name, row in {"test": run.test_samples[0], "train": run.workers[0].samples[0]}.items():
        table = pd.DataFrame({"source": [f"row {row}"], "label": Y[row], "suggested": Y[row], "leave_out": True})
        train((X, Y), run_name=name, corrections=table)
    groups = group_comparable(find_runs(tmp_path))
    assert [[row.name for row in group] for group in groups] == [["plain", "train"], ["test"]]


@pytest.mark.slow
def test_cropped_arrays_lose_their_ends(train):
    images = np.random.default_rng(0).random((100, 1, 32, 8))
    run = train((images, Y), model="mlp", image_size=8, image_fit="crop")
    before = run.predict_proba(images)
    images[:, :, :8] = 0
    assert np.array_equal(run.predict_proba(images), before)


@pytest.mark.slow
@pytest.mark.parametrize("keyword", ["model", "code"])
def test_open_allows_the_named_file(keyword, train, tmp_path, monkeypatch):
    code = "from torch import nn\ndef make(outputs, shape): return nn.Sequential(nn.Flatten(), nn.Linear(64, outputs))"
    (tmp_path / "net.py").write_text(code)
    name = f"{tmp_path}/net.py:make"
    folder = train("digits", model=name, max_train=60).folder
    monkeypatch.setattr(user_code, "_named", {})
    with pytest.raises(UsageError, match="only if you allow it"):
        dl.open(folder).scores("if")
    with pytest.raises(UsageError, match="trained with the network"):
        dl.open(folder, model="other.py:make")
    assert dl.open(folder, **{keyword: name}).scores("if").count() == 60


@pytest.mark.slow
def test_a_bare_pruning_points_to_the_last_run(train, tmp_path, capsys):
    folder = train((X, Y)).folder
    for more in (["--dataset_name", "digits"], []):
        words = ["--results_dir", str(tmp_path), "--pruning_algorithm", "if", "--stage", "2", *more]
        resolve_command(parse(PruningConfig, words, ""), words)
        assert (f"--stage1_dir {folder}" in capsys.readouterr().err) == (not more)
