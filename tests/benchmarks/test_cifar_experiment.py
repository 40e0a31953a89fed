"""README's benchmark, on tiny images."""

import numpy as np
import pytest
from PIL import Image

from decentralized import main_pruned
from decentralized.benchmarks.pruning import cifar_experiment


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
    assert sorted(path.name for path in tmp_path.glob("images/*/val/cat/*")) == [f"{k}-cat.png" for k in range(60, 80)]

    monkeypatch.setattr(cifar_experiment, "time_command", None)
    assert cifar_experiment.main(words) == 0 and capsys.readouterr().out == table
