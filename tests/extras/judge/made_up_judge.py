"""Folders of tiny images, and a judge that reads their scene and true class from their names. It needs no network."""

import re

import numpy as np
import pandas as pd
import torch
from PIL import Image

from decentralized.extras.judge import known_judges, pretrained_judge

CLASSES = ("ant", "bee", "fly")
FEATURES = 48
JUDGE = "--check_with", "hf:made-up"
SMALL = "--model", "linear", "--num_workers", 2, "--partition", "iid", "--epochs", 1, "--max_train", 10_000


def write_scenes(folder, frames=1, scenes=(60, 15, 15), test_shift=0):
    """Write noise for train/, val/ and test/. Every fifth training scene is misfiled. Return the flags of a run."""
    generator = np.random.default_rng(0)
    parts = np.repeat(["train", "val", "test"], scenes)
    for scene, part in enumerate(parts):
        shift = {"train": scene % 5 == 0, "val": 0, "test": test_shift}[part]
        for frame in range(frames):
            path = folder / part / CLASSES[(scene + shift) % 3] / f"{CLASSES[scene % 3]}_{scene}_{frame}.png"
            path.parent.mkdir(parents=True, exist_ok=True)
            Image.fromarray(generator.integers(0, 255, (8, 8, 3), dtype="uint8")).save(path)
    return "--dataset_path", folder, *SMALL


def make_features(scene, frame, signal=1.0):
    """Return what the judge sees: the class, the scene, and a little of the frame."""
    seeds = [0, scene % 3], [1, scene], [2, scene, frame]
    of_class, of_scene, of_frame = (np.random.default_rng(seed).normal(size=FEATURES) for seed in seeds)
    return signal * of_class + of_scene + 0.3 * of_frame


def use_made_up_judge(monkeypatch, signal=1.0):
    """Let any name stand for this judge. With a ``signal`` of 0 it sees no classes."""

    def compute_features(job, name):
        data = job.dataset
        sources = [*(data.sources[i] for i in [*job.train_ids, *job.val_ids]), *data.test_sources]
        numbers = [map(int, re.search(r"_(\d+)_(\d+)", source).groups()) for source in sources]
        return torch.tensor(np.array([make_features(*pair, signal) for pair in numbers]), dtype=torch.float32)

    monkeypatch.setattr(pretrained_judge, "compute_features", compute_features)
    monkeypatch.setattr("decentralized.peers.pruning.team_judge.compute_features", compute_features)
    monkeypatch.setattr("decentralized.extras.judge.judge_features.try_judge", lambda name, job: None)
    monkeypatch.setattr(known_judges, "digest_network", lambda name: f"{signal}abcdef")


def count_wrong_labels(run, name="cleaned.csv"):
    """Count the labels of a cleaned list that differ from the class in the file's name."""
    cleaned = pd.read_csv(run / name)
    return (cleaned.corrected_label != cleaned.source.str.extract(r"([a-z]+)_\d")[0]).sum()
