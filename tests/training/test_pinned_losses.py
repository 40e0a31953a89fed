"""Pin what README's training and one on texts end with. In float64, no processor's rounding changes these digits."""

import numpy as np
import pytest

from decentralized import main
from tests.command import load

pytestmark = pytest.mark.slow


def measure_loss(folder, flags):
    usual = "--dtype float64 --no-compare_alone --no-plots --quiet --run_name run".split()
    assert main.main([*flags, *usual, "--results_dir", str(folder)]) == 0
    return load(folder / "run/stage1/summary.json")["test_loss"]


def test_the_training_of_readme(tmp_path):
    flags = "--model mlp --epochs 15 --flip_labels 0.2 --flip_kind pairs".split()
    assert measure_loss(tmp_path, flags) == pytest.approx(0.62299, abs=1e-4)


def test_a_training_on_texts(tmp_path):
    random = np.random.RandomState(0)
    lines = ["text,label"]
    for label in ["bad", "good"] * 40:
        words = random.choice(["the", "a", "film", "was", "very", "plot", label], random.randint(4, 10))
        lines.append(f"{' '.join(words)},{label}")
    (tmp_path / "films.csv").write_text("\n".join(lines))
    flags = "--dataset_name text --num_workers 2 --epochs 4 --lr 0.01 --width 16 --layers 1".split()
    flags += ["--dataset_path", str(tmp_path / "films.csv")]
    assert measure_loss(tmp_path, flags) == pytest.approx(0.64969, abs=1e-4)
