"""``--corrections`` and ``corrections=``: what a corrected run trains on, and that it needs the file only once."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import check_labels, main, main_pruned
from decentralized.training.core.data_split import split_data
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from tests.command import LONGER, arguments, load, refused, same_tensors, train, train_until_killed

SPLIT = {"num_workers": 4, "max_train": 300, "quiet": True}
SMALL = {"workers": 2, "epochs": 8, "quiet": True}


def write_corrections(path, **flags):
    """Relabel and leave out the first two samples of each part of the digits. Return the uncorrected split."""
    split = split_data(Config(**SPLIT, **flags))
    data, lines = split.dataset, ["part,sample,label,suggested,leave_out"]
    parts = {"train": split.train_ids, "val": split.val_ids, "test": torch.arange(2)}
    for part, ids in parts.items():
        labels = data.test_targets_m if part == "test" else data.targets_n
        first, second = ids[:2].tolist()
        lines += [f"{part},{first},{labels[first]},{(labels[first] + 1) % 10},", f"{part},{second},{labels[second]},,x"]
    path.write_text("\n".join(lines))
    return split


@pytest.mark.parametrize("flags", [{}, {"flip_labels": 0.5, "seed": 3}])
def test_all_other_samples_stay_where_they_were(tmp_path, flags):
    before = write_corrections(tmp_path / "c.csv", **flags)
    after = split_data(Config(**SPLIT, **flags, corrections=str(tmp_path / "c.csv")))
    changed_ids = (after.dataset.targets_n != before.dataset.targets_n).nonzero()[:, 0]
    assert set(changed_ids.tolist()) == {int(before.train_ids[0]), int(before.val_ids[0])}
    assert after.val_ids.tolist() == np.delete(before.val_ids.numpy(), 1).tolist()
    for old, new in zip(before.shards, after.shards, strict=True):
        assert new.tolist() == [i for i in old.tolist() if i != before.train_ids[1]]
    assert np.array_equal(after.dataset.test_inputs_m, np.delete(before.dataset.test_inputs_m.numpy(), 1, axis=0))
    assert after.dataset.test_targets_m[0] == (before.dataset.test_targets_m[0] + 1) % 10


@pytest.mark.slow
def test_a_corrected_run_finds_the_features_of_the_reviewed_one(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    file = tmp_path / "c.csv"
    first = build(Config(**SPLIT, model="mlp", trainable="head"))
    labels = first.dataset.test_targets_m
    file.write_text(f"part,sample,label,suggested,leave_out\ntest,0,{labels[0]},,yes")
    second = build(Config(**SPLIT, model="mlp", trainable="head", corrections=str(file)))
    assert torch.equal(second.test_samples.inputs_n, first.test_samples.inputs_n[1:])
    assert torch.equal(second.test_samples.targets_n, labels[1:])
    assert len(list((tmp_path / "cache").rglob("*.safetensors"))) == 1


@pytest.mark.slow
def test_a_run_needs_the_file_only_once(tmp_path, capsys):
    file = tmp_path / "label_check.csv"
    before = write_corrections(file)
    whole = train(tmp_path, *LONGER, "--corrections", file, name="whole")
    stage = train_until_killed(tmp_path, 4, "--corrections", str(file))
    again = arguments(tmp_path, *LONGER, "--corrections", file, "--resume")
    file.write_text(file.read_text().replace(",x", ",", 1))
    assert "--corrections" in refused(capsys, main.main(again))

    file.unlink()
    assert main.main(again) == 0
    assert same_tensors(stage / "model.safetensors", whole / "model.safetensors")
    assert load(stage / "summary.json")["test_samples"] == len(before.dataset.test_targets_m) - 1
    run = stage.parent.rename(tmp_path / "moved")
    assert main_pruned.main(["--stage1_dir", str(run), "--pruning_algorithm", "cascade", "--no-plots", "--quiet"]) == 0
    second = next(run.glob("stage2_cascade*"))
    for folder in (run, second, second):  # a check writes label_check.csv into the folder of a stage 2
        assert check_labels.main([str(folder), "--no-plots", "--quiet"]) == 0
        assert pd.read_csv(folder / "label_check.csv")["leave_out"].sum() == 3
    assert dl.open(run).test_samples[:2].tolist() == [0, 2]
    assert "cannot read" in refused(capsys, main.main(arguments(tmp_path, "--corrections", file, name="new")))


@pytest.mark.slow
def test_the_content_names_the_run_and_finds_it_again(tmp_path):
    write_corrections(tmp_path / "a.csv")
    flags = {"model": "mlp", "max_train": 300, "epochs": 1, "quiet": True, "results_dir": tmp_path / "results"}
    run = dl.train(corrections=tmp_path / "a.csv", **flags)
    (tmp_path / "a.csv").rename(tmp_path / "b.csv")
    assert dl.train(corrections=tmp_path / "b.csv", **flags).folder == run.folder
    assert dl.train(corrections=tmp_path / "a.csv", **flags).folder == run.folder
    assert dl.train(**flags).folder != run.folder


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize("kind", ["arrays", "frame"])
def test_a_second_review_keeps_the_first_corrections(tmp_path, kind):
    X, y = (part[:400] for part in load_digits(return_X_y=True))
    y[::20] = (y[::20] + 5) % 10
    frame = pd.DataFrame(X, index=[f"id {i}" for i in range(400)]).add_prefix("x").assign(label=y)
    data, unchanged = (X, y) if kind == "arrays" else frame, y.copy()
    first = dl.train(data, results_dir=tmp_path, **SMALL)
    table = first.check_labels().assign(leave_out=False)
    tests = table.index[table["part"] == "test"]
    table.loc[tests, "model_suggested"] = None  # a person confirms these
    table.loc[tests[-1], "leave_out"] = True
    table.loc[tests[-2], "suggested"] = (table.loc[tests[-2], "label"] + 1) % 10
    wanted = table.set_index("sample").sort_index()

    second = dl.train(data, results_dir=tmp_path, corrections=table.drop(columns="source"), **SMALL)
    review = second.check_labels()
    assert review.set_index("sample").sort_index()["label"].equals(wanted["suggested"].rename("label"))
    assert review.set_index("sample").sort_index()["original"].equals(wanted["label"].rename("original"))
    assert list(second.test_samples) == [name for name in first.test_samples if name != table["sample"][tests[-1]]]

    review["suggested"] = review["label"]
    row = review.index[(review["label"] != review["original"]) & (review["part"] == "train")][0]
    review.loc[row, "suggested"] = (review.loc[row, "label"] + 1) % 10
    wanted.loc[review.loc[row, "sample"], "suggested"] = review.loc[row, "suggested"]
    review.to_csv(tmp_path / "second.csv")
    for corrections in (tmp_path / "second.csv", review.loc[[row], ["part", "sample", "label", "suggested"]]):
        third = dl.train(data, results_dir=tmp_path, corrections=corrections, **SMALL).check_labels()
        third = third.set_index("sample").sort_index()
        assert third["label"].tolist() == wanted["suggested"].tolist()
        assert third["leave_out"].tolist() == wanted["leave_out"].tolist()
    assert np.array_equal(y, unchanged) and np.array_equal(frame["label"], unchanged)


@pytest.mark.slow
def test_a_gross_error_no_longer_spoils_a_regression(tmp_path):
    X = np.random.default_rng(0).normal(size=(300, 3))
    y = X @ [1.0, 2.0, 3.0]
    wrong = y.copy()
    wrong[7] *= 1e5
    flags = {"results_dir": tmp_path, **SMALL, "epochs": 30}
    table = pd.DataFrame({"part": ["train"], "sample": [7], "label": [wrong[7]], "suggested": [y[7]]})
    run = dl.train((X[:250], wrong[:250], X[250:], wrong[250:]), corrections=table, **flags)
    assert run.summary["test_rmse"] < 0.2 * y.std()


def test_what_cannot_be_corrected_is_refused(tmp_path):
    with pytest.raises(UsageError, match="pass the path of a CSV file, or a DataFrame"):
        dl.train(corrections={3: 1}, results_dir=tmp_path)
    (tmp_path / "c.csv").write_text("source,label,suggested\n")
    (tmp_path / "book.txt").write_text("All work and no play. " * 500)
    with pytest.raises(UsageError, match="needs classes, multi-label or regression targets"):
        dl.train(tmp_path / "book.txt", "gpt", corrections=tmp_path / "c.csv", results_dir=tmp_path, **SMALL)
