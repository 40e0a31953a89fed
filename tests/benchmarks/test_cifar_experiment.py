"""The benchmark of the manual's experiment, on tiny images."""

import re
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image

from decentralized import main_pruned
from decentralized.benchmarks import cifar_arrays, pack_cifar
from decentralized.benchmarks.pruning import cifar_experiment
from decentralized.storage.pruning_sentences import EQUAL_STEPS
from decentralized.utils.config.augmentation import resolve_augmentation
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests import ROOT
from tests.command import refused
from tests.extras.hub.test_published_networks import publish
from tests.training import test_published_pairs as published


@pytest.mark.slow
def test_each_training_gets_a_row_and_only_unused_true_labels_validate(tmp_path, monkeypatch, capsys):
    generator = np.random.default_rng(0)
    for part, count in ("train", 80), ("test", 10):
        for shade, name in enumerate(["cat", "dog"]):
            (folder := tmp_path / "all" / part / name).mkdir(parents=True)
            for k in range(count):
                Image.fromarray(generator.integers(0, 150, (8, 8), np.uint8) + 100 * shade).save(folder / f"{k:02}.png")
    labels = tmp_path / "labels.csv"
    labels.write_text("file,worst_of_three\n" + "".join(f"train/cat/{k}.png,dog\n" for k in range(50, 70)))
    words = ["--images", tmp_path / "all", "--people_labels", labels, "--results_dir", tmp_path, "--no-plots"]
    words += "--settings ring-people --training_images 120 --model mlp --num_workers 2 --epochs 4".split()
    monkeypatch.setattr(cifar_experiment, "time_command", lambda _, flags: 7 + main_pruned.main(flags))
    (tmp_path / "ring-people-dice.begun").touch()

    assert cifar_experiment.main(words) == 0
    table = capsys.readouterr().out
    rows = {row[0]: row[3:] for row in (line[2:-2].split(" | ") for line in table.splitlines()[2:])}
    assert len(rows) == 11 and rows["stage 1"] == ["120", "10", "7"]
    assert rows["IF (triage)"][2] == rows["IF, full retraining"][2] == "7" != rows["DICE (triage)"][2]
    assert rows[cifar_experiment.REFITTED][2].isdigit()
    assert sorted(path.name for path in tmp_path.glob("images/*/val/cat/*")) == [f"{k}-cat.png" for k in range(60, 80)]

    monkeypatch.setattr(cifar_experiment, "time_command", None)
    assert cifar_experiment.main(words) == 0 and capsys.readouterr().out == table


@pytest.fixture
def packed(tmp_path, monkeypatch):
    """Return a folder with an imitation of both downloads, and with what pack_cifar makes of them."""
    from decentralized.utils.torchvision_shim import torchvision

    def draw_images(part):
        labels = np.arange(1000 if part == "train" else 50) % 10
        noise = np.random.default_rng(len(labels)).integers(100, size=(len(labels), 3072))
        return (noise + 150 * (np.arange(3072) // 308 == labels[:, None])).astype("uint8"), labels

    monkeypatch.setattr(published, "draw_images", draw_images)
    (tmp_path / "cifar10").mkdir()
    published.write_cifar(tmp_path / "cifar10", torchvision.datasets.CIFAR10, monkeypatch)
    true = draw_images("train")[1]
    torch.save({"clean_label": true, "worse_label": (true + 1) % 10}, tmp_path / "CIFAR-10_human.pt")
    assert pack_cifar.main(["--cifar", tmp_path]) == 0
    return tmp_path


@pytest.mark.slow
def test_only_the_validation_images_of_cifar10n_keep_their_true_labels(packed, capsys):
    arrays = cifar_arrays.read_worst_labels(packed / "cifar10.npz", None)
    assert arrays.val_n.sum() == 10 and torch.equal(arrays.targets_n == torch.arange(1000) % 10, arrays.val_n)
    capsys.readouterr()
    (packed / "CIFAR-10_human.pt").write_text("<html>")
    assert "as a raw file" in refused(capsys, pack_cifar.main(["--cifar", packed]))


def run_here(_, flags):
    with cifar_arrays.register_archives():
        assert main_pruned.main(flags) == 0


def shrink(folder):
    smaller = "--max_train 400 --val_fraction 0.2 --image_size 8 --model mlp --batch_size 16 --no-plots".split()
    return [*smaller, "--results_dir", folder / "results"]


def read_rows(capsys):
    return {row[0]: row[1:] for row in (line[2:-2].split(" | ") for line in capsys.readouterr().out.splitlines())}


@pytest.mark.slow
def test_the_first_setting_gives_the_table_of_readmes_command(packed, monkeypatch, capsys):
    publish(packed / "tiny", "dinov2")
    correction = cifar_experiment.CORRECTION.replace("facebook/dinov2-small", str(packed / "tiny"))
    monkeypatch.setattr(cifar_experiment, "CORRECTION", correction)
    monkeypatch.setattr(cifar_experiment, "time_command", run_here)
    smaller = shrink(packed)
    assert cifar_experiment.main(["--images", packed, "--settings", "ring-pairs", *smaller]) == 0
    rows = read_rows(capsys)
    assert set(cifar_experiment.BASELINES) <= set(rows)
    assert rows["stage 1"][2:4] == ["400", "80"] and rows["true labels"][2:4] == ["400", "0"]
    assert {"corrected by the judge", "the judge itself"} <= set(rows)

    manual = (ROOT / "docs/manual/experiment.md").read_text()
    [command] = re.findall(r"main_pruned.py (--dataset_name cifar10 .*)", manual)
    places = "--dataset_path", packed / "cifar10", "--run_name", "own"
    assert main_pruned.main([*command.split(), *smaller, *places]) == 0
    for file in "table.csv", "scores.csv":
        ours, own = (pd.read_csv(packed / "results" / run / "experiment" / file) for run in ("ring-pairs", "own"))
        untimed = [name for name in ours if not name.endswith("seconds")]
        assert list(ours) == list(own) and ours[untimed].equals(own[untimed])


@pytest.mark.release
def test_an_early_pruning_has_its_controls(packed, monkeypatch, capsys):
    monkeypatch.setattr(cifar_experiment, "time_command", run_here)
    assert cifar_experiment.main(["--images", packed, "--settings", "ring-pairs-3+3", *shrink(packed)]) == 0
    assert {"stage 1", EQUAL_STEPS, "random", "IF (triage)"} <= set(read_rows(capsys))


def test_all_settings_have_one_augmentation(packed):
    options = SimpleNamespace(images=packed, training_images=400, results_dir="results", further=())
    with cifar_arrays.register_archives():
        commands = [cifar_experiment.list_training_flags(options, name) for name in cifar_experiment.SETTINGS]
        configs = [parse(PruningConfig, flags, "") for flags in commands]
        assert {resolve_augmentation(vars(config), has_colour_images=True) for config in configs} == {"flip"}


def test_differences_are_paired_by_seed():
    first = dict.fromkeys(cifar_experiment.BASELINES, 50.0) | {"IF": 52.0, "only here": 1.0}
    second = dict.fromkeys(cifar_experiment.BASELINES, 60.0) | {"IF": 62.0}
    *_, last_row = cifar_experiment.compare_seeds({"first": first, "second": second}).rows
    assert last_row == ["IF", 52.0, 62.0, "57.0", *["2.0 [2.0, 2.0]"] * 3]
