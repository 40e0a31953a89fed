"""Say which samples a ridge regression must leave out together, because they would vouch for each other's labels.

These are the frames of a scene (similar_images.py), and the groups that the user has named: by a table's
``--group_column``, or as the owners of a few images each, such as patients.

Legend: m samples (training, validation, test), n training samples, k some of them, F features, G groups,
X numbers of a key.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.core.sample_groups import list_groups
from decentralized.labels.similar_images import MOST_OF_LABEL, group_similar_images
from decentralized.training.core.prepared_job import Job

MOST_OF_OWNER = 0.1  # share of the training images; a larger owner is a site, whose look the regression must learn


class Related(NamedTuple):
    """Hold the samples that belong together.

    group_m: that a sample is left out with: its named group, or else its scene
    scene_m: of an image; other samples have one each
    is_close_m: whether another training image is nearly the same
    has_named_groups: whether the user has named any that count
    """

    group_m: np.ndarray
    scene_m: np.ndarray
    is_close_m: np.ndarray
    has_named_groups: bool


def load_related(job: Job) -> Related:
    """Return the related samples of a job whose samples are features. They are found once."""
    return job.once("related samples", lambda: find_related(job))


def find_related(job: Job) -> Related:
    """Return the named groups, and the scenes that the features of images show."""
    data, named_m = job.dataset, read_named_groups(job)
    m = len(named_m)
    scene_m, is_close_m = np.arange(m), np.zeros(m, bool)
    if data.pictures:
        labels_m = np.full(m, -1)
        labels_m[: len(job.train_ids)] = data.targets_n[job.train_ids] if data.task.one_class else 0
        scene_m, is_close_m = group_similar_images(read_features(job), labels_m)
    # Scenes do not link named groups, since a few look-alikes would chain them all.
    return Related(np.where(named_m >= 0, m + named_m, scene_m), scene_m, is_close_m, bool((named_m >= 0).any()))


def read_named_groups(job: Job) -> np.ndarray:
    """Return the group [m] that the user has named, or -1. One with most samples of a class is needed to teach it."""
    data, n = job.dataset, len(job.train_ids)
    places_m = torch.cat([job.train_ids, job.val_ids, len(data.targets_n) + list_test_ids(job)]).numpy()
    if data.group_n is not None:
        group_m = list_groups(data)[places_m]
    elif data.pictures and data.owners is not None:
        names = [data.owners.names[g] for g in data.owners.owner_n.tolist()]
        names += data.test_owners or [""] * len(data.test_targets_m)
        group_m = pd.factorize(np.array([name or None for name in names], dtype=object))[0][places_m]
        group_m[np.isin(group_m, np.flatnonzero(np.bincount(group_m[:n]) > MOST_OF_OWNER * n))] = -1
    else:
        return np.full(len(places_m), -1)
    if data.task.one_class:
        rows = pd.DataFrame({"group": group_m[:n], "label": data.targets_n[job.train_ids].numpy()})
        shares = rows.groupby("label")["group"].value_counts(normalize=True)
        group_m[np.isin(group_m, shares[shares > MOST_OF_LABEL].index.get_level_values("group"))] = -1
    return group_m


def count_seen_tests(job: Job) -> int:
    """Count the test images that show the scene of a training image."""
    return int(load_related(job).is_close_m[len(job.train_ids) + len(job.val_ids) :].sum())


def merge_frames(job: Job, weight_m: Tensor) -> tuple[Tensor, Tensor]:
    """Return features [m, F] and weights [m] with which a scene counts like one image in a regression. Otherwise that
    would fit each wrong label as if many images had it. These samples may lack the test samples.

    Frames with a weight get their mean features. Look-alikes with other labels may be other things, and stay apart."""
    data, m = job.dataset, len(weight_m)
    features_mF = read_features(job)[:m]
    targets_m = torch.cat([data.targets_n[job.train_ids], data.targets_n[job.val_ids], data.test_targets_m])[:m]
    places_k = weight_m.nonzero()[:, 0]
    scene_k = torch.from_numpy(load_related(job).scene_m)[places_k]
    keys_kX = torch.column_stack([scene_k.double(), targets_m[places_k].reshape(len(places_k), -1).double()])
    _, merged_k, size_G = keys_kX.unique(dim=0, return_inverse=True, return_counts=True)
    sums_GF = features_mF.new_zeros(len(size_G), features_mF.shape[1]).index_add_(0, merged_k, features_mF[places_k])
    features_mF[places_k] = (sums_GF / size_G[:, None])[merged_k]
    return features_mF, weight_m.index_put((places_k,), weight_m[places_k] / size_G[merged_k])


def list_test_ids(job: Job) -> Tensor:
    """Return the numbers of all test samples."""
    return torch.arange(len(job.dataset.test_targets_m))


def read_features(job: Job) -> Tensor:
    """Return a copy [m, F] of all features, on the CPU."""
    parts = (job.samples, torch.cat([job.train_ids, job.val_ids])), (job.test_samples, list_test_ids(job))
    return torch.cat([samples.plain(ids.to(samples.targets_n.device))[0].cpu() for samples, ids in parts])
