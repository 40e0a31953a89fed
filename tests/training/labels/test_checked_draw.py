"""Checked samples that are no random draw are noticed, and wrong labels are not taken for that."""

import pandas as pd
import pytest
import torch
from torch.nn.functional import one_hot

from decentralized import main_pruned
from decentralized.training.labels.refit.checked_correction import find_unjudged
from decentralized.training.labels.refit.checked_draw import find_strays, weigh_checked
from decentralized.utils.stored.run_files import read_sources
from tests.command import refused
from tests.data.checked.cheap_tables import FLAGS, make_animals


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
    assert not find_unjudged(cheap, checked, cheap_of_checked, may_be_skipped=False).any()


def test_only_samples_of_another_kind_are_strays():
    torch.manual_seed(0)
    train, checked = (6 * one_hot(repeat_classes(*counts), 8) for counts in ((300, 300, 300, 200), (50, 50, 50)))
    train, checked = train + torch.randn(1100, 8), checked + torch.randn(150, 8)
    strays = find_strays(train, checked, torch.arange(150))
    assert len(strays) > 150 and (strays >= 900).float().mean() > 0.9
    assert not len(find_strays(train[:900], checked, torch.arange(150)))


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
