"""A stage 2 that is pruned again."""

import pandas as pd
import pytest
import torch

from decentralized import main_pruned
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import is_unchanged
from decentralized.training.core.data_split import split_data
from decentralized.utils.args import Config
from decentralized.visualization.plot_utils import draw_stage_losses
from tests.command import prune
from tests.pruning.tables import choose_for_auto

BY_IF = ("--pruning_algorithm", "if", "--train_ratio")


def list_epochs(folder):
    return [tuple(line.get_xdata()[[0, -1]]) for line in draw_stage_losses(folder).axes[0].lines]


@pytest.mark.slow
def test_each_pruning_is_drawn_after_the_stage_that_it_pruned(tmp_path):
    flags = *BY_IF, "0.5", "--stage2_from", "stage1", "--stage2_epochs", "2"
    run = prune(tmp_path, *flags, "--epochs", "8", "--eval_every", "1")
    first = run / "stage2_if_0.5_continued_epochs2"
    assert main_pruned.main(["--stage1_dir", first, *flags, "--plots"]) == 0
    assert (first / "loss.png").is_file()
    assert list_epochs(first) == list_epochs(first / first.name) == [(8, 10), (10, 12), (10, 12), (10, 12)]
    assert [mark.get_position()[0] for mark in draw_stage_losses(first).axes[0].texts] == [10]
    assert list_epochs(run) == [(0, 8), (8, 10), (8, 10), (8, 10)]


@pytest.mark.slow
@pytest.mark.parametrize("step", [1, 2])
def test_a_second_auto_is_unchanged_only_if_it_keeps_every_sample(tmp_path, monkeypatch, step):
    flags = *BY_IF, "auto"
    pairs = "--flip_labels", "0.2", "--flip_kind", "pairs", "--max_train", "600", "--epochs", "12"
    first = prune(tmp_path, *flags, *pairs) / "stage2_if_auto"
    choose_for_auto(monkeypatch, lambda stage1: stage1.job.train_ids[::step])
    assert main_pruned.main(["--stage1_dir", first, *flags, "--plots"]) == 0
    comparison = RunFolder.read_comparison(first / "comparison.json")
    assert is_unchanged(comparison) == (step == 1)
    assert comparison["runs"]["stage1"] == [first]
    assert comparison["runs"]["stage2"] == [first if step == 1 else first / first.name]


@pytest.mark.slow
def test_a_pruning_from_inside_a_stage_stays_there_and_restores_no_removed_row(tmp_path, monkeypatch):
    flags = *BY_IF, "0.5", "--no-control"
    run = prune(tmp_path, *flags)
    monkeypatch.chdir(run / "stage2_if_0.5")
    assert main_pruned.main(["--stage1_dir", ".", *flags, "--no-plots"]) == 0
    first, second = pd.read_csv(run / "cleaned.csv"), pd.read_csv("cleaned.csv")
    assert "earlier pruning" not in set(first.removal_reason)
    assert (second.removal_reason == "earlier pruning").tolist() == first.is_removed.tolist()
    assert second.is_removed.sum() == pytest.approx(1.5 * first.is_removed.sum(), abs=2)


def test_a_flipped_label_that_was_restored_is_no_longer_one_to_find(tmp_path):
    clean, flipped = (split_data(Config(quiet=True, flip_labels=share)) for share in (0.0, 0.2))
    restored, still_wrong, *untouched = flipped.corruption["flipped"]
    true_n = clean.dataset.targets_n
    path = tmp_path / "labels.txt"
    path.write_text(f"{restored} {true_n[restored]}\n{still_wrong} {(true_n[still_wrong] + 1) % 10}\n")
    relabelled = split_data(Config(quiet=True, flip_labels=0.2, new_labels=str(path)))
    assert relabelled.corruption["flipped"] == [still_wrong, *untouched]


@pytest.mark.slow
@pytest.mark.parametrize("left", [0, 3])
def test_detection_is_measured_only_while_flipped_labels_are_left(tmp_path, monkeypatch, capsys, left):
    def remove_flipped(stage1):
        ids, flipped = stage1.job.train_ids, stage1.job.corruption["flipped"]
        return ids[~torch.isin(ids, torch.tensor(flipped[left:]))]

    choose_for_auto(monkeypatch, remove_flipped)
    first = prune(tmp_path, *BY_IF, "auto", "--flip_labels", "0.2") / "stage2_if_auto"
    assert "AUROC" in capsys.readouterr().out
    assert main_pruned.main(["--stage1_dir", first, *BY_IF, "auto", "--no-plots"]) == 0
    assert ("AUROC" in capsys.readouterr().out) == (left > 0)
