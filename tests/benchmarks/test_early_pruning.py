"""The benchmarks of an early pruning, on a few made-up images."""

import numpy as np
import pytest

from decentralized import main, main_pruned
from decentralized.benchmarks.labels import brief_check
from decentralized.benchmarks.pruning import choosing_cost, early_pruning
from decentralized.utils.registry import DATASETS
from tests.command import refused

pytestmark = pytest.mark.slow


@pytest.fixture
def words(tmp_path, monkeypatch):
    """Return the flags of an archive with three colours, in which every tenth label of the people is wrong."""
    monkeypatch.setattr("decentralized.benchmarks.cifar_folders.CHECKED", 30)
    true = np.arange(650) % 3
    noise = np.random.default_rng(0).uniform(0, 100, (650, 3, 16, 16))
    images = (noise + 120 * np.eye(3)[true][:, :, None, None]).astype("uint8")
    worst = (true + (np.arange(650) % 10 == 0)) % 3
    arrays = {"x_train": images, "y_train": true, "x_test": images[:50], "y_test": true[:50], "worst": worst}
    np.savez(tmp_path / "cifar10.npz", classes=["red", "green", "blue"], **arrays)
    return ["--cifar", tmp_path, *"--training_images 120 --test_images 30 --num_workers 2 --lr 0.002".split()]


def read_rows(capsys):
    return [line[2:-2].split(" | ") for line in capsys.readouterr().out.splitlines() if line.startswith("|")][2:]


def test_both_commands_are_compared_and_stored(words, tmp_path, monkeypatch, capsys):
    def run_commands(commands):
        (_, plain), (_, early) = commands
        return [100 + main.main(plain), 90 + main_pruned.main(early)]

    words += ["--results_dir", tmp_path, *"--labels worst --seeds 1 --further_epochs 3 --model mlp --no-plots".split()]
    monkeypatch.setattr(early_pruning, "time_side_by_side", run_commands)
    assert early_pruning.main(words) == 0
    plain, _, early, _ = rows = read_rows(capsys)
    assert (plain[1], plain[6], early[1], early[5]) == ("plain", "120", "3+3", "0.90 (0.90)")
    assert int(early[6]) < 120

    monkeypatch.setattr(early_pruning, "time_side_by_side", None)
    assert early_pruning.main(words) == 0 and read_rows(capsys) == rows


def test_the_brief_check_finds_the_wrong_labels(words, tmp_path, capsys):
    words += ["--results_dir", tmp_path, *"--labels worst --seeds 1 --models mlp --lengths 8".split()]
    assert brief_check.main(words) == 0
    assert [(row[4], row[7]) for row in read_rows(capsys)] == [("1.000", "12")]


def test_choosing_is_timed_for_both_sources(words, tmp_path, monkeypatch, capsys):
    monkeypatch.setitem(DATASETS, "cifar10_worst", None)  # so that it is removed afterwards
    assert choosing_cost.main([*words, "--models", "mlp"]) == 0
    assert [row[:2] for row in read_rows(capsys)] == [["mlp", "folder"], ["mlp", "arrays"]]
    assert "cifar10.npz" in refused(capsys, choosing_cost.main(["--cifar", tmp_path / "missing"]))
