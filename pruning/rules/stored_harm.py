"""Run the test of harm (harm.py) on a simulated run, and store its result.

Legend: n samples of the data set, m training samples, v validation samples, G folds, F features, A = F + 1, C classes.
"""

from __future__ import annotations

import contextlib

import numpy as np
import torch
from torch import Tensor, nn

from decentralized.attribution.method import weigh_workers
from decentralized.pruning.rules import harm
from decentralized.pruning.rules.harm import Harm
from decentralized.training.protocols import load_protocol
from decentralized.training.scoring.stage1 import Stage1
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.influence import fit_curvature, join_parameters
from decentralized.utils.process.progress import say_once
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.tensor_files import read_tensors, write_tensors


def list_weighted_samples(stage1: Stage1) -> Tensor:
    """Return the ids [m] of the training samples that count in the loss."""
    ids = stage1.job.train_ids
    return ids[stage1.job.sample_weights_n[ids] > 0]


def find_tested(stage1: Stage1) -> np.ndarray:
    """Return which samples [m] have a class that occurs in the validation set. Any other class can only harm it."""
    labels_n = stage1.job.dataset.targets_n
    return torch.isin(labels_n[list_weighted_samples(stage1)], labels_n[stage1.run.val_ids]).numpy()


def load_harm(stage1: Stage1) -> Harm:
    """Return the stored result of the test of harm. Compute and store it where it is missing or damaged."""
    val_ids = stage1.run.val_ids
    digest = digest_json([stage1.final_state, stage1.config.target, digest_tensors({"ids": val_ids})])
    path = RunFolder(stage1.folder).influence_path / f"harm-{digest[:12]}.safetensors"
    with contextlib.suppress(OSError, ValueError, KeyError):
        stored = read_tensors(path)
        return Harm(*(stored[name].numpy() for name in Harm._fields))
    is_tested_m = find_tested(stage1)
    try:
        influences_mG = measure_influences(stage1)
    except UsageError as error:
        say_once(f"no sample counts as harmful, because that test needs IF: {error}")
        return Harm.none(len(is_tested_m))
    marks = harm.find_harm(influences_mG * is_tested_m[:, None], len(val_ids))
    write_tensors(path, {name: torch.from_numpy(marks_m) for name, marks_m in marks._asdict().items()})
    return marks


def measure_influences(stage1: Stage1) -> np.ndarray:
    """Return each sample's influence [m, G] on the cross-entropy of each fold. Raise UsageError in a run without IF."""
    job, protocol = stage1.job, load_protocol(stage1.config)
    if not protocol.has_steps:
        raise UsageError(f"--protocol {stage1.config.protocol} makes no steps.")
    if not protocol.has_consensus(job) and not stage1.config.target.startswith("worker"):
        raise UsageError("the workers do not average their models.")
    layer = stage1.run.last_layer(weigh_workers(stage1.run.num_workers, stage1.config.target))
    layer_CA = join_parameters(layer.head)
    if len(layer_CA) == 1:  # one logit for two classes: the other one is zero
        layer_CA = nn.functional.pad(layer_CA, (0, 0, 1, 0))
    C, A = layer_CA.shape
    if C != job.dataset.task.num_outputs or layer.train_features.shape[:-1] != job.train_ids.shape:
        raise UsageError("the last linear layer does not give the outputs of the network.")
    curvature = fit_curvature(layer_CA, layer.train_features, job.samples.task.weights(layer.train_targets))
    inputs_mA, inputs_vA = (
        nn.functional.pad(features.double(), (0, A - layer.head.in_features), value=1.0)
        for features in (layer.train_features, layer.val_features)
    )
    residuals_vC = (inputs_vA @ layer_CA.T).softmax(1) - nn.functional.one_hot(layer.val_targets, C)
    residuals_vC *= job.samples.task.weights(layer.val_targets)[:, None]
    G = min(len(inputs_vA), harm.MOST_FOLDS)
    gradients = (residuals_vC[fold::G].T @ inputs_vA[fold::G] for fold in range(G))
    influences_mG = harm.measure_fold_influences(curvature, gradients, inputs_mA, layer.train_residuals)
    return influences_mG[job.sample_weights_n[job.train_ids].numpy() > 0]
