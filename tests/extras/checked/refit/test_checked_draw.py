"""Checked samples that are no random draw are noticed, and wrong labels are not taken for that."""

import numpy as np
import pandas as pd
import pytest
import torch
from torch.nn.functional import one_hot

import decentralized as dl
from decentralized import main_pruned
from decentralized.extras.checked.refit.checked_correction import find_unjudged
from decentralized.extras.checked.refit.checked_draw import find_strays, weigh_checked
from decentralized.storage.run_files import read_sources
from tests.command import prune, refused, train
from tests.extras.checked.cheap_tables import FLAGS, find_rows, make_animals


def repeat_classes(*counts):
    return torch.arange(len(counts)).repeat_interleave(torch.tensor(counts))


def predict(labels):
    noise = torch.randn(len(labels), 3, generator=torch.Generator().manual_seed(len(labels)))
    return (3 * one_hot(labels, 3) + noise).softmax(1)


def test_balanced_checks_get_the_shares_of_a_long_tail():
    cheap, checked = repeat_classes(800, 150, 50), repeat_classes(60, 60, 60)
    weights = weigh_checked(cheap, checked, predict(cheap), predict(checked))
    assert (checked.bincount(weights) / 180).tolist() == pytest.approx([0.8, 0.15, 0.05], abs=0.03)


def test_a_random_draw_of_confused_classes_is_not_weighted():
    cheap, checked, as_learned = repeat_classes(500, 100, 300), repeat_classes(60, 60, 60), repeat_classes(100, 20, 60)
    assert weigh_checked(cheap, checked, predict(cheap), predict(as_learned)) is None


@pytest.mark.parametrize("as_cheap_label, is_spared", [(8, True), (35, False)])
def test_a_skipped_class_is_spared_and_a_fallback_is_refuted(as_cheap_label, is_spared):
    cheap, checked = repeat_classes(300, 300, 300), repeat_classes(60, 60)
    cheap_of_checked = checked.masked_fill(torch.arange(120) < as_cheap_label, 2)
    assert torch.equal(find_unjudged(cheap, checked, cheap_of_checked), (cheap == 2) & is_spared)


def test_only_samples_of_another_kind_are_strays():
    torch.manual_seed(0)
    cheap, checked = (6 * one_hot(repeat_classes(*counts), 8) for counts in ((300, 300, 300, 200), (50, 50, 50)))
    cheap, checked = cheap + torch.randn(1100, 8), checked + torch.randn(150, 8)
    strays = find_strays(cheap, checked, torch.arange(150))
    assert len(strays) > 150 and (strays >= 900).float().mean() > 0.9
    assert not len(find_strays(cheap[:900], checked, torch.arange(150)))


def write_rare_class(folder, choose):
    """Write a table with 12 % positives and 8 % flips. ``choose`` picks the checked rows. Return flags and truth."""
    generator = np.random.default_rng(0)
    true = (generator.random(1500) < 0.12).astype(int)
    table = pd.DataFrame({"x": generator.normal(size=1500) + 2 * true, "y": generator.normal(size=1500)})
    table["label"] = true ^ (generator.random(1500) < 0.08)
    is_checked = table.index.isin(choose(table.assign(true=true, fit=(table.x - 1) * (2 * table.label - 1))).index)
    table.assign(checked=np.where(is_checked, true.astype(str), "")).to_csv(folder / "t.csv", index=False)
    return ["--dataset_path", folder / "t.csv", "--checked_labels", "checked", *FLAGS, "--max_train", 1500], true


def count_wrong(table, true):
    unchecked = table[table.part == "train"]
    return [(unchecked[name].astype(int) != true[find_rows(unchecked.source)]).sum() for name in ("label", "suggested")]


def test_balanced_checks_of_a_rare_class_are_weighted_in_the_correction(tmp_path):
    flags, true = write_rare_class(tmp_path, lambda table: table.groupby("true").head(100))
    table = dl.open(train(tmp_path, *flags).parent).check_labels(quiet=True)
    before, after = count_wrong(table, true)
    unchecked = table[table.part == "train"]
    positive = unchecked.probability.where(unchecked.label.astype(int) == 1, 1 - unchecked.probability)
    assert after < before and positive.mean() < 0.2  # a refit without weights expects half of the rows to be positive


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("choose, is_picked", [
    (lambda table: table.nsmallest(240, "fit"), True),
    (lambda table: table.head(240), False),
    (lambda table: table.nlargest(240, "fit"), True),
    (lambda table: table[table.label == 1].head(120), True),
    (lambda table: table.groupby("label").head(120), False),
])  # fmt: skip
def test_picked_rows_get_no_verdict_and_spoil_no_labels(choose, is_picked, tmp_path, capsys):
    flags, true = write_rare_class(tmp_path, choose)
    run = prune(tmp_path, *flags, "--wrong_labels", "relabel", "--no-control")
    output = capsys.readouterr().out
    assert ("seem picked" in output) == is_picked
    before, after = count_wrong(pd.read_csv(run / "label_check.csv"), true)
    assert after <= before
    if is_picked:
        sheet = pd.read_csv(run / "to_check.csv")
        assert set(sheet.split[sheet.checked.notna()]) == {"train"} and set(sheet.split) == {"train", "val", "test"}
        assert "better than" not in output and not list(run.glob("refit_*"))


def test_a_pruning_gets_no_verdict_from_picked_rows(tmp_path, capsys):
    flags, _ = write_rare_class(tmp_path, lambda table: table.nsmallest(240, "fit"))
    prune(tmp_path, *flags, "--pruning_algorithm", "random", "--train_ratio", 0.5)
    assert "no verdict, because the trusted samples" in capsys.readouterr().out


@pytest.mark.slow
def test_memorized_training_labels_do_not_accuse_a_random_draw(tmp_path, capsys):
    generator = np.random.default_rng(0)
    table = pd.DataFrame(generator.normal(size=(500, 200))).add_prefix("x")
    table = table.assign(label=generator.integers(3, size=500))
    table.assign(checked=table.label.where(table.index < 200)).to_csv(tmp_path / "t.csv", index=False)
    flags = "--dataset_path", tmp_path / "t.csv", "--checked_labels", "checked", *FLAGS, "--epochs", 30
    prune(tmp_path, *flags, "--pruning_algorithm", "random", "--train_ratio", 0.5)
    assert "seem picked" not in capsys.readouterr().out


def test_a_class_of_checked_rows_alone_is_named_with_the_way_to_leave_them_out(tmp_path, capsys):
    table, true = make_animals(200)
    table.assign(checked=np.select([table.index < 15, table.index < 80], ["delete", true], "")).to_csv(
        tmp_path / "t.csv", index=False
    )
    train(tmp_path, "--dataset_path", tmp_path / "t.csv", "--checked_labels", "checked", *FLAGS)
    assert "the class delete; to remove samples instead, write yes in the column leave_out" in capsys.readouterr().err


@pytest.mark.slow
def test_a_sheet_leaves_rows_out_and_the_next_sheet_repeats_that(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    table, true = make_animals(400)
    table.to_csv("t.csv", index=False)
    sheet = pd.DataFrame({"source": [f"t.csv, line {k + 2}" for k in range(130)], "checked": true[:130]})
    sheet["Leave out"] = ["x"] * 10 + ["no"] * 120
    sheet.loc[5:14, "checked"] = ""
    sheet.to_csv("sheet.csv", sep=";", index=False)
    words = [*FLAGS, *"--dataset_path t.csv --results_dir . --wrong_labels relabel --checked_labels".split()]
    for name, path in ("first", "sheet.csv"), ("second", "first/to_check.csv"):
        assert main_pruned.main([*words, path, "--run_name", name]) == 0
        assert sheet.source[:15].isin(read_sources(tmp_path / name / "stage1")).tolist() == [False] * 10 + [True] * 5
        assert pd.read_csv(f"{name}/cleaned.csv").is_removed.tolist() == [True] * 10 + [False] * 390
    sheet[:1].assign(label=table.label[0], suggested="").to_csv("fix.csv", index=False)
    assert main_pruned.main([*words, "sheet.csv", "--corrections", "fix.csv"]) == 0
    sheet.assign(**{"Leave out": "perhaps"}).to_csv("sheet.csv", index=False)
    assert "write yes, or nothing" in refused(capsys, main_pruned.main([*words, "sheet.csv"]))
