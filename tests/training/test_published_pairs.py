"""SqueezeNet and the ResNets go through both stages on tiny files in the layouts of the four published data sets.

CI runs three pairs, with a narrow ResNet50. ALL_PAIRS=1 runs all twelve, with and without --pretrained.
"""

import hashlib
import itertools
import math
import os
import pickle
import shutil

import numpy as np
import pytest
import scipy.io
from PIL import Image

from decentralized import main_pruned
from decentralized.storage.run_files import read_partition
from tests import import_beside_torchvision
from tests.command import summary
from tests.small_networks import shrink_networks

CLASSES = {"svhn": 10, "cifar10": 10, "cifar100": 100, "tinyimagenet": 4}
ALL = list(itertools.product(["squeezenet", "resnet18", "resnet50"], CLASSES, [False, True]))
IN_CI = [("squeezenet", "tinyimagenet", True), ("resnet18", "cifar100", True), ("resnet50", "svhn", False)]
COUNTS = {"train": 40, "test": 8}


def draw_images(part, side=32):
    count = COUNTS[part]
    return np.random.default_rng(count).integers(256, size=(count, side, side, 3), dtype=np.uint8), np.arange(count) % 4


def list_file(path):
    return [path.name, hashlib.md5(path.read_bytes()).hexdigest()]


def write_svhn(folder, source, monkeypatch):
    for part in COUNTS:
        images, labels = draw_images(part)
        path = folder / f"{part}_32x32.mat"
        scipy.io.savemat(path, {"X": images.transpose(1, 2, 3, 0), "y": labels[:, None] + 1})
        monkeypatch.setitem(source.split_list, part, ["", *list_file(path)])


def write_cifar(folder, source, monkeypatch):
    def write(name, content):
        (folder / name).write_bytes(pickle.dumps(content))
        return list_file(folder / name)

    classes = CLASSES[source.__name__.lower()]
    for part in COUNTS:
        images, labels = draw_images(part)
        batch = {"data": images.reshape(len(images), -1), "labels" if classes == 10 else "fine_labels": labels.tolist()}
        monkeypatch.setattr(source, f"{part}_list", [write(getattr(source, f"{part}_list")[0][0], batch)])
    names = {source.meta["key"]: [f"class {number}" for number in range(classes)]}
    monkeypatch.setitem(source.meta, "md5", write(source.meta["filename"], names)[1])


def write_tinyimagenet(folder):
    for part, pattern in (("train", "train/n0{label}/images/n0{label}_{i}.JPEG"), ("test", "val/images/val_{i}.JPEG")):
        for i, (image, label) in enumerate(zip(*draw_images(part, 64), strict=True)):
            path = folder / pattern.format(label=label, i=i)
            path.parent.mkdir(parents=True, exist_ok=True)
            Image.fromarray(image).save(path)
    lines = [f"val_{i}.JPEG\tn0{i % 4}\t0\t0\t9\t9\n" for i in range(COUNTS["test"])]
    (folder / "val" / "val_annotations.txt").write_text("".join(lines))
    (folder / "wnids.txt").write_text("n00\nn01\nn02\nn03\n")


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("model, data, is_pretrained", ALL if os.environ.get("ALL_PAIRS") else IN_CI)
def test_both_stages_run(model, data, is_pretrained, tmp_path, monkeypatch, publish):
    folder = tmp_path / data
    folder.mkdir()
    if data == "tinyimagenet":
        write_tinyimagenet(folder)
    else:
        source = getattr(import_beside_torchvision("torchvision").datasets, data.upper())
        (write_svhn if data == "svhn" else write_cifar)(folder, source, monkeypatch)
    flags = ["--model", model, "--dataset_name", data, "--dataset_path", folder, "--results_dir", tmp_path]
    flags += "--num_workers 2 --max_rounds 2 --batch_size 4 --run_name run --no-plots --no-control --quiet".split()
    if is_pretrained:
        publish(model)
    elif not os.environ.get("ALL_PAIRS"):
        shrink_networks(monkeypatch)
    flags += ["--pretrained", "--image_size", "40"] if is_pretrained else ["--image_size", "8"]

    assert main_pruned.main([*flags, "--pruning_algorithm", "if", "--train_ratio", "0.6", "--stage", "2"]) == 0
    first, second = tmp_path / "run" / "stage1", tmp_path / "run" / "stage2_if_0.6"
    assert [len(kept) for kept in read_partition(second)] == [round(0.6 * len(ids)) for ids in read_partition(first)]
    assert all(
        summary(stage)["rounds"] == 2 and math.isfinite(summary(stage)["test_loss"]) for stage in (first, second)
    )
    shutil.rmtree(tmp_path / "run")  # up to a gigabyte
