"""Say which samples a ridge regression must leave out together, because they would vouch for each other's labels.

These are the frames of a scene (similar_images.py), or the rows of one group of ``--group_column``.

Legend: m samples (training, validation, test), k of them, F features, G groups, X numbers of a key.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.checked.checked_parts import list_groups
from decentralized.training.core.prepared_job import Job
from decentralized.training.labels.similar_images import MOST_OF_LABEL, group_similar_images


class Related(NamedTuple):
    """Hold the group of each sample, or -1. ``is_close_m``: whether another training image is nearly the same."""

    group_m: np.ndarray
    is_close_m: np.ndarray


def load_related(job: Job) -> Related:
    """Return the related samples of a job whose samples are features. They are found once."""
    return job.once("related samples", lambda: relate_images(job) if job.dataset.pictures else relate_rows(job))


def relate_images(job: Job) -> Related:
    """Return the scenes that the features show."""
    features_mF = read_features(job)
    labels_m = np.full(len(features_mF), -1)
    labels_m[: len(job.train_ids)] = job.dataset.targets_n[job.train_ids] if job.dataset.task.one_class else 0
    return Related(*group_similar_images(features_mF, labels_m))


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
    group_k = torch.from_numpy(load_related(job).group_m)[places_k]
    keys_kX = torch.column_stack([group_k.double(), targets_m[places_k].reshape(len(places_k), -1).double()])
    _, merged_k, size_G = keys_kX.unique(dim=0, return_inverse=True, return_counts=True)
    sums_GF = features_mF.new_zeros(len(size_G), features_mF.shape[1]).index_add_(0, merged_k, features_mF[places_k])
    features_mF[places_k] = (sums_GF / size_G[:, None])[merged_k]
    return features_mF, weight_m.index_put((places_k,), weight_m[places_k] / size_G[merged_k])


def relate_rows(job: Job) -> Related:
    """Return the groups that the user has named. One with most training samples of a class is needed to teach it."""
    data = job.dataset
    places_m = torch.cat([job.train_ids, job.val_ids, len(data.targets_n) + list_test_ids(job)])
    group_m = list_groups(data)[places_m.numpy()]
    if data.group_n is not None and data.task.one_class:
        rows = pd.DataFrame({"group": group_m[: len(job.train_ids)], "label": data.targets_n[job.train_ids].numpy()})
        shares = rows.groupby("label")["group"].value_counts(normalize=True)
        group_m[np.isin(group_m, shares[shares > MOST_OF_LABEL].index.get_level_values("group"))] = -1
    return Related(group_m, np.zeros(len(group_m), bool))


def list_test_ids(job: Job) -> Tensor:
    """Return the numbers of all test samples."""
    return torch.arange(len(job.dataset.test_targets_m))


def read_features(job: Job) -> Tensor:
    """Return a copy [m, F] of all features, on the CPU."""
    parts = (job.samples, torch.cat([job.train_ids, job.val_ids])), (job.test_samples, list_test_ids(job))
    return torch.cat([samples.plain(ids.to(samples.targets_n.device))[0].cpu() for samples, ids in parts])
