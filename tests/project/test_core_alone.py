"""The experiment needs no extra and no application, and only the packages of the design."""

import os
import re
import shlex
import shutil
import subprocess
import sys

import numpy as np
import pytest
from PIL import Image

from decentralized import main, main_pruned
from decentralized.module_finder import TOP_LEVEL
from decentralized.utils import registry
from decentralized.utils.config.subject import Subject
from tests import ROOT

DELETED = {"extras", "peers", "ledger", "valuation", "homogeneous", "federated", "benchmarks"}
BEYOND_THE_DESIGN = ("cryptography", "soundfile")  # all else of requirements.txt comes with the design's packages


@pytest.fixture(scope="module")
def core(tmp_path_factory):
    """A copy of the source without these folders, in which these packages cannot be imported."""
    folder = tmp_path_factory.mktemp("core")
    for name in {*TOP_LEVEL, "decentralized"} - DELETED:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, folder / name, symlinks=True)
        else:
            shutil.copy(ROOT / f"{name}.py", folder)
    for name in BEYOND_THE_DESIGN:
        (folder / f"{name}.py").write_text(f"raise ModuleNotFoundError(name={name!r})")
    return folder


def run_in(folder, words):
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    done = subprocess.run([sys.executable, *words], cwd=folder, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def read_results(run):
    paths = [*run.glob("*/model.safetensors"), *run.glob("*.csv")]
    return {str(path.relative_to(run)): path.read_bytes() for path in paths if path.name != "table.csv"}


@pytest.mark.slow
def test_the_three_commands_of_readme_give_the_same_bits(core, tmp_path, monkeypatch):
    section = (ROOT / "README.md").read_text().partition("## The experiment in three commands")[2]
    train, prune, plot = (shlex.split(line) for line in re.findall(r"^python (.*)", section, re.MULTILINE)[:3])
    for words in train, prune, plot:
        run_in(core, words)
    monkeypatch.chdir(tmp_path)
    assert main.main(train[1:]) == main_pruned.main([*prune[1:], "--no-plots"]) == 0

    alone, whole = read_results(core / "results/pairs"), read_results(tmp_path / "results/pairs")
    assert {"scores.csv", "cleaned.csv", "workers.csv", "stage1/model.safetensors"} < alone.keys() == whole.keys()
    assert [name for name in alone if alone[name] != whole[name]] == []
    assert (core / "results/pairs/report.html").is_file() and list((core / "results/pairs").glob("loss*.png"))


@pytest.mark.slow
def test_a_folder_of_images_is_trained_and_pruned(core):
    random = np.random.default_rng(0)
    for label, low in ("dark", 0), ("light", 100):
        (core / "photos" / label).mkdir(parents=True)
        for k in range(60):
            pixels = random.integers(low, low + 150, (16, 16, 3), dtype=np.uint8)
            Image.fromarray(pixels).save(core / "photos" / label / f"{k}.png")
    flags = "--dataset_path photos --num_workers 2 --epochs 2 --run_name photos --train_ratio 0.5 --no-plots"
    run_in(core, ["main_pruned.py", *flags.split()])
    assert "dark/0.png" in (core / "results/photos/cleaned.csv").read_text()


@pytest.mark.slow
def test_a_file_of_arrays_is_trained_and_pruned(core):
    labels = np.arange(120) % 2
    images = np.random.default_rng(0).integers(0, 150, (120, 8, 8)) + 100 * labels[:, None, None]
    images[-4:] = images[:4]
    np.savez(core / "images.npz", X=images.astype(np.uint8), y=labels)
    flags = "--dataset_path images.npz --num_workers 2 --epochs 2 --run_name arrays --train_ratio 0.5 --no-plots"
    run_in(core, ["main_pruned.py", *flags.split()])
    assert "row 5," in (core / "results/arrays/cleaned.csv").read_text()


def test_each_subject_exists():
    assert all(issubclass(registry.import_place(place), Subject) for place in registry.SUBJECTS.values())
