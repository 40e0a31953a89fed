"""``--wrong_labels`` trains again without the wrong labels or with better ones; ``--new_labels`` is its file."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import check_labels, main, main_pruned
from decentralized.storage.run_files import read_labels, read_partition
from decentralized.training.core.data_split import split_data
from decentralized.utils.args import Config
from tests.command import arguments, load, prune, refused, same_tensors, train

NOISY = ("--flip_labels", "0.3", "--max_train", "600", "--epochs", "15")


def read_suspects(folder):
    return pd.read_csv(folder / "label_check.csv").query("part == 'train' and label != suggested")


@pytest.mark.slow
def test_drop_removes_the_suspects_and_compares_with_as_many_random_samples(tmp_path, capsys):
    folder = prune(tmp_path, *NOISY, "--wrong_labels", "drop")
    first, second, control = (read_partition(folder / name) for name in ("stage1", "stage2_drop", "stage2_drop_random"))
    assert set(np.concatenate(first)) - set(np.concatenate(second)) == set(read_suspects(folder)["sample"])
    assert sum(map(len, second)) == sum(map(len, control)) and not all(map(np.array_equal, second, control))
    record = load(folder / "comparison_drop.json")
    assert record["stage2"]["test_loss"] < 0.7 * record["control"]["test_loss"]
    assert record["stage2"]["rounds"] == record["stage1"]["rounds"]
    assert "wrong labels dropped, " in capsys.readouterr().out and not (folder / "stage1" / "trajectory").exists()
    before = (folder / "stage2_drop" / "summary.json").read_bytes()
    prune(tmp_path, *NOISY, "--wrong_labels", "drop")
    assert (folder / "stage2_drop" / "summary.json").read_bytes() == before


@pytest.mark.slow
def test_relabel_trains_on_the_suggestions_and_can_be_replayed_and_repeated(tmp_path):
    stage = train(tmp_path, *NOISY, "--protocol", "fedasync")  # of which samples have no scores
    folder, second = stage.parent, stage.parent / "stage2_relabel"
    assert main_pruned.main(["--stage1_dir", str(folder), "--wrong_labels", "relabel", "--plots"]) == 0
    suspects, (before_n, _), (after_n, _) = read_suspects(folder), read_labels(stage), read_labels(second)
    assert len(suspects) > 100 and set(np.flatnonzero(before_n != after_n)) == set(suspects["sample"])
    assert (after_n[suspects["sample"]] == suspects["suggested"]).all()
    assert all(map(np.array_equal, read_partition(stage), read_partition(second)))
    assert "Relabelling" in (folder / "report.html").read_text()
    page = (folder / "report.html").read_bytes()
    assert check_labels.main([str(second)]) == 0 and (second / "label_check.csv").is_file()
    assert (folder / "report.html").read_bytes() == page
    again = ["--results_dir", str(tmp_path), "--run_name", "again", "--no-plots"]
    assert main.main(["--config", str(second / "config.json"), *again]) == 0
    assert same_tensors(second / "model.safetensors", tmp_path / "again" / "stage1" / "model.safetensors")
    third = dl.open(second).clean_labels("relabel", quiet=True)
    assert (read_labels(third.stage)[0] != before_n)[suspects["sample"]].mean() > 0.95


@pytest.mark.slow
def test_seeds_are_compared_together(tmp_path, capsys):
    folder = prune(tmp_path, *NOISY, "--wrong_labels", "drop", "--seeds", "2", "--no-control")
    assert load(folder / "comparison_drop.json")["runs"]["stage2"] == ["seed-0/stage2_drop", "seed-1/stage2_drop"]
    assert "two seeds are too few to tell" in capsys.readouterr().out


@pytest.mark.slow
def test_nothing_is_trained_where_nothing_is_wrong(tmp_path, capsys):
    folder = prune(tmp_path, "--wrong_labels", "drop", "--epochs", "20", "--max_train", "2000")
    assert "nothing to train again" in capsys.readouterr().out and not list(folder.glob("stage2*"))
    record = str(folder / "stage1" / "config.json")  # as the report's commands name it
    assert main_pruned.main(["--config", record, "--stage1_dir", str(folder), "--smoothness", "--no-plots"]) == 0


@pytest.mark.parametrize("kind", ["values", "findings"])
@pytest.mark.slow
def test_values_and_findings_are_replaced(kind, tmp_path):
    inputs, digits = load_digits(return_X_y=True)
    generator = np.random.default_rng(0)
    true = inputs[:, 20] + inputs[:, 44] + 0.5 if kind == "values" else np.stack([digits % 2, digits > 4], 1)
    is_wrong = generator.random(true[:1400].shape) < 0.08
    labels = true[:1400] + 60 * is_wrong if kind == "values" else true[:1400] ^ is_wrong
    data = inputs[:1400], labels, inputs[1400:], true[1400:]
    lr = 0.02 if kind == "values" else 0.2
    run = dl.train(data, results_dir=tmp_path, quiet=True, epochs=15, workers=4, lr=lr, eval_every=1000)
    cleaned = run.clean_labels("relabel", quiet=True)
    assert cleaned.summary["test_loss"] < 0.9 * run.summary["test_loss"] and "relabelling" in cleaned.verdict


def test_wrong_labels_do_not_go_with_scores(tmp_path, capsys):
    code = main_pruned.main(arguments(tmp_path, "--wrong_labels", "drop", "--audit"))
    assert "--wrong_labels uses no scores" in refused(capsys, code)


def test_new_labels_change_these_labels_and_no_shard(tmp_path):
    (file := tmp_path / "labels.txt").write_text("# id, class\n5 9\n\n7 0  # a comment\n")
    plain, changed = split_data(Config(quiet=True)), split_data(Config(quiet=True, new_labels=str(file)))
    assert changed.dataset.targets_n[[5, 7]].tolist() == [9, 0]
    assert (plain.dataset.targets_n != changed.dataset.targets_n).sum() <= 2
    assert all(map(torch.equal, plain.shards, changed.shards))
    file.write_text("".join(f"{i} 0\n" for i in plain.val_ids.tolist()))
    with pytest.warns(UserWarning, match="143 of 143 ids are not training samples"):
        kept = split_data(Config(quiet=True, new_labels=str(file)))
    assert torch.equal(kept.dataset.targets_n, plain.dataset.targets_n)


@pytest.mark.parametrize("line", ["5", "5 10", "5 -1", "5 1 2", "99999 1", "-1 1", "five 1", "5 1.5", "5 " + "9" * 30])
def test_bad_lines_are_refused(line, tmp_path, capsys):
    (file := tmp_path / "labels.txt").write_text(f"1 1\n{line}\n")
    assert "line 2: write a sample id" in refused(capsys, main.main(arguments(tmp_path, "--new_labels", file)))


@pytest.mark.slow
def test_another_length_stands_beside_the_first_correction(tmp_path):
    flags = "--epochs 8 --flip_labels 0.2 --wrong_labels relabel --no-control".split()
    prune(tmp_path, *flags)
    stages = prune(tmp_path, *flags, "--stage2_epochs", "1").glob("stage2_*")
    assert sorted(stage.name for stage in stages) == ["stage2_relabel", "stage2_relabel_epochs1"]


def test_a_relabelling_after_a_pruning_removes_no_row(tmp_path):
    flags = "--flip_labels", "0.3", "--epochs", "8", "--no-control"
    run = prune(tmp_path, *flags, "--pruning_algorithm", "random", "--train_ratio", "0.8")
    assert pd.read_csv(run / "cleaned.csv").is_removed.sum() == 60
    prune(tmp_path, *flags, "--wrong_labels", "relabel")
    assert (run / "stage2_relabel").is_dir() and not pd.read_csv(run / "cleaned.csv").is_removed.any()
