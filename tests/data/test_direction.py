"""A user's images are mirrored only if no class has a direction."""

import numpy as np
import pytest
import torch
from PIL import Image, ImageDraw
from sklearn.datasets import load_sample_images

from decentralized.api import configure_run, take_data
from decentralized.api.call_scope import enter_call
from decentralized.data.core.arrays import Arrays
from decentralized.data.core.direction import has_direction
from decentralized.data.tasks.classification import Classification
from decentralized.storage.upgrade import upgrade_settings
from decentralized.training.run_start import announce_mirroring, suggest_augmentation
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.augmentation import resolve_augmentation
from decentralized.utils.registry import DATASETS
from tests.peers.teams import SmallTeam

PHOTOGRAPHS = load_sample_images().images


def draw_image(name, rng):
    """Return an arrow on noise, or a piece of one of two photographs."""
    if name in ("temple", "flower"):
        top, left = rng.integers(0, 390), rng.integers(0, 600)
        return PHOTOGRAPHS[name == "flower"][top : top + 32 : 2, left : left + 32 : 2].copy()
    image = Image.fromarray(rng.integers(0, 60, (16, 16, 3), dtype=np.uint8))
    along, across = np.array([4, -4, -4]) * (1 if name in ("right", "down") else -1), np.array([0, 4, -4])
    corners = np.c_[along, across] if name in ("left", "right") else np.c_[across, along]
    ImageDraw.Draw(image).polygon((corners + rng.integers(5, 11, 2)).ravel().tolist(), tuple(rng.integers(99, 255, 3)))
    return np.array(image)


def draw_classes(names, count=30, seed=0):
    rng = np.random.default_rng(seed)
    labels = np.repeat(names.split(), count)
    return np.stack([draw_image(name, rng) for name in labels]), labels


def judge(images, labels, **options):
    classes = np.unique(labels, return_inverse=True)[1]
    return has_direction(torch.from_numpy(images).movedim(3, 1), torch.from_numpy(classes), **options)


def write_classes(folder, names, seed=0):
    for k, (image, name) in enumerate(zip(*draw_classes(names, seed=seed), strict=True)):
        (folder / name).mkdir(parents=True, exist_ok=True)
        Image.fromarray(image).save(folder / name / f"{k}.png")
    return folder


@pytest.mark.parametrize(("names", "is_directed"), [
    ("left right", True), ("temple flower up down left", True), ("left", True), ("up down", False),
    ("temple flower", False),
])  # fmt: skip
def test_one_class_with_a_direction_is_enough(names, is_directed):
    assert judge(*draw_classes(names)) == is_directed


def test_a_watermark_is_no_direction_unless_other_owners_may_have_its_mirror_image():
    images, labels = draw_classes("up down", 50)
    images[:, -4:, -5:] = 255
    assert not judge(images, labels)
    assert judge(images, labels, has_all_classes=False)


def test_blank_and_single_images_have_no_direction():
    assert not judge(np.zeros((40, 2, 3, 3), np.uint8), np.arange(40) % 2)
    assert not judge(*draw_classes("left right", 1))


@pytest.mark.parametrize(("names", "flags", "augmentation", "line"), [
    ("left right", {}, "crop", "are not mirrored"),
    ("left right", {"model": "cnn_quick"}, "none", "are not mirrored"),
    ("left right", {"augment": "flip"}, "flip", ""),
    ("temple flower", {}, "crop_flip", "are mirrored"),
    ("left right", {"dataset_name": None}, "none", ""),
    ("temple flower", {"dataset_name": None}, "none", "photographs gain"),
])  # fmt: skip
def test_a_run_says_what_it_has_decided(names, flags, augmentation, line, capsys):
    data = draw_classes(names)
    flags = {"dataset_name": "imagefolder", "model": "linear", "num_workers": 2, **flags}
    with enter_call(data):
        job = build(configure_run(take_data(data, None, {name: one for name, one in flags.items() if one})[1]))
        capsys.readouterr()
        announce_mirroring(job)
        suggest_augmentation(job)
    said = capsys.readouterr().err
    assert job.samples.augmentation == augmentation
    assert line in said and said.count("\n") == bool(line)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
@pytest.mark.parametrize(("names", "augmentation"), [("left", "crop"), ("up", "crop_flip")])
def test_all_owners_follow_one_whose_class_has_a_direction(tmp_path, names, augmentation):
    folders = [write_classes(tmp_path / "first", "temple flower"), write_classes(tmp_path / "second", names, 1)]
    owners = SmallTeam(tmp_path, folders, "--model linear --epochs 1", has_scores=False).finish("train")
    assert [owner.job.samples.augmentation for owner in owners] == [augmentation] * 2


@pytest.mark.parametrize(("names", "expected"), [("left right", "shift"), ("up down", "shift_flip")])
def test_the_images_of_a_published_data_set_decide_and_not_its_name(monkeypatch, tmp_path, names, expected):
    images, labels = draw_classes(names)
    tensors = torch.from_numpy(images).movedim(3, 1).contiguous(), torch.from_numpy(labels == labels[0]).long()
    arrays = Arrays(*tensors, 255 - tensors[0], tensors[1], Classification("01"))
    for name in ("svhn", "cifar10"):
        monkeypatch.setitem(DATASETS, name, lambda *_: arrays)
        config = Config(dataset_name=name, dataset_path=str(tmp_path / name), model="resnet_quick", num_workers=2)
        assert build(config).samples.augmentation == expected


@pytest.mark.parametrize("name", ["imagefolder", "imagefolder-74cd4a"])
def test_an_older_run_keeps_its_crops(name):
    settings = upgrade_settings({"model": "resnet_quick", "dataset_name": name, "augment": "auto"}, 19)
    assert [resolve_augmentation(settings, True, directed) for directed in (True, False)] == ["crop", "shift_flip"]
