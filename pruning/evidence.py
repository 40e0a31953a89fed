"""Gather from a simulated run what ``--selection triage`` needs (rules/triage.py), and apply it.

Legend: n samples of the data set, m training samples, v validation samples, G folds, F features, A = F + 1, C classes.
"""

from __future__ import annotations

import contextlib

import numpy as np
import torch
from torch import Tensor, nn

from decentralized.attribution.method import weigh_workers
from decentralized.pruning.rules import harm, triage
from decentralized.pruning.rules.harm import Harm
from decentralized.pruning.rules.triage import Evidence
from decentralized.training.labels.pruning_doubts import load_choice, load_doubts
from decentralized.training.protocols import load_protocol
from decentralized.training.scoring.stage1 import Stage1
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.influence import fit_curvature, join_parameters
from decentralized.utils.process.progress import bar, say_once
from decentralized.utils.registry import DIFFICULTIES, is_baseline
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.tensor_files import read_tensors, write_tensors

WITHOUT_WEIGHT = triage.HARMFUL + 1  # the place of a sample that --drop_samples has switched off


def load_places(stage1: Stage1, scored: Stage1, method: str, scores_n: Tensor) -> Tensor:
    """Return the place [n] of each sample in the order of triage; inf outside training. ``scored``: the run of these
    scores, which is stage 1 or what ``--prune_steps`` has left of it."""
    evidence = gather_evidence(stage1, scored, method, scores_n)
    ids_m = list_weighted_samples(scored)

    def place_samples() -> Tensor:
        places_n = torch.full((len(scores_n),), torch.inf, dtype=torch.float64)
        places_n[scored.job.train_ids] = WITHOUT_WEIGHT
        features_mF = scored.job.once("features of triage", lambda: embed_samples(scored))
        places_n[ids_m] = torch.from_numpy(triage.place_samples(evidence, features_mF))
        return places_n

    tensors = {name: torch.from_numpy(values_m) for name, values_m in evidence._asdict().items()}
    digest = digest_json([scored.final_state, digest_tensors(tensors)])
    return load_choice(stage1, RunFolder(stage1.folder).locate_cover(digest[:12]), "places", place_samples)


def list_weighted_samples(stage1: Stage1) -> Tensor:
    """Return the ids [m] of the training samples that count in the loss."""
    ids = stage1.job.train_ids
    return ids[stage1.job.sample_weights_n[ids] > 0]


def gather_evidence(stage1: Stage1, scored: Stage1, method: str, scores_n: Tensor) -> Evidence:
    """Return what the scores, the test of harm and the label check say of each training sample."""
    ids_m = list_weighted_samples(scored).numpy()
    scores_m = scores_n.numpy()[ids_m]
    if method in DIFFICULTIES and is_baseline(method):  # their scores have no sign
        marks = Harm.none(len(ids_m))
    elif method == "if":
        marks = load_harm(scored)
    else:
        marks = harm.mark_by_scores(load_harm(scored), scores_m, find_tested(scored))
    doubts = load_doubts(stage1)
    return Evidence(
        workers_m=scored.run.worker_of_n.numpy()[ids_m],
        labels_m=scored.job.dataset.targets_n.numpy()[ids_m],
        scores_m=scores_m,
        is_harmful_m=marks.is_harmful_m,
        is_helpful_m=marks.is_helpful_m,
        is_wrong_m=doubts.suspicion_n[ids_m] > 0,
        doubt_m=doubts.doubt_n[ids_m],
        margin_m=doubts.margin_n[ids_m],
    )


def store_marks(stage1: Stage1, method: str, scores_n: Tensor) -> tuple[np.ndarray, np.ndarray]:
    """Return the ids of the harmful samples, and those of the further wrong labels. Store both for scores.csv."""
    evidence = gather_evidence(stage1, stage1, method, scores_n)
    ids_m = list_weighted_samples(stage1)
    harmful = ids_m[evidence.is_harmful_m]
    wrong = ids_m[~evidence.is_sound_m & ~evidence.is_harmful_m]
    marks = {"is_harmful": harmful}
    if not load_doubts(stage1).failure:
        marks["is_wrong"] = wrong
    write_tensors(RunFolder(stage1.folder).locate_marks(stage1.final_state, stage1.label(method)), marks)
    return harmful.numpy(), wrong.numpy()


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


def embed_samples(stage1: Stage1) -> np.ndarray:
    """Return the inputs [m, F] of the last layer of each sample's own worker."""
    features = []
    with bar(len(stage1.job.train_ids), "covering the data", "sample", stage1.config.quiet) as ticks:
        for features_kF, _ in stage1.run.embed_shards():
            if not features_kF.isfinite().all():
                raise UsageError("the outputs of a worker are not finite, so no cover is found: use a smaller --lr.")
            features.append(features_kF)
            ticks.update(len(features_kF))
    ids, rows = torch.cat(stage1.job.shards).sort()
    return torch.cat(features)[rows[torch.searchsorted(ids, list_weighted_samples(stage1))]].numpy()
