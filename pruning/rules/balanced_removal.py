"""``--selection influence``: remove samples of little influence, in such a way that their influences cancel.

Each class of each worker keeps its share of the samples. Its places are filled in three ways:

1. Samples at even distances along the order of the absolute scores, so that some easy samples remain.
2. The samples with the largest absolute scores.
3. What is left after a greedy removal. A score describes the removal of one sample, but thousands of small influences
   in one direction add up. So the next sample to go is always the one that leaves the sum of the removed ones smallest.

In step 3 a sample's influence is its gradient at the last layer, whitened by K-FAC (Martens and Grosse 2015). That is
the outer product of two short vectors. All workers share one sum, because a worker may lack the classes that cancel.

The constants were chosen on other seeds than those of docs/measurements/pruning-results.md.

Legend: m samples, k samples of a group (a class of a worker), b samples of a block, G groups, C classes, F features.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution.if_variants import DAMPING
from decentralized.pruning.rules.quotas import divide_places, group_samples, place_useless_samples
from decentralized.pruning.rules.request import Request
from decentralized.training.labels.pruning_doubts import load_choice, suspect_further_labels, suspect_labels
from decentralized.training.scoring.stage1 import Stage1
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar
from decentralized.utils.random import numpy_rng
from decentralized.utils.stored.folder_reader import RunFolder

SPREAD = 0.45  # the share of the places that step 1 fills
PROTECTED = 0.7  # the share of the places that steps 1 and 2 fill together
BLOCK = 2048  # samples that are compared with each other
MOST_FEATURES = 512


class Influences(NamedTuple):
    """Hold the two factors of each sample's whitened gradient."""

    residuals_mC: np.ndarray
    features_mF: np.ndarray


def keep_by_influence(request: Request) -> Tensor:
    """Return the ids of the samples to keep. They are stored."""
    stage1, scored, scores_n, share = request.stage1, request.scored, request.scores_n, request.share
    rule = ["global"] if stage1.config.prune_scope == "global" else []
    if stage1.job.execution.rules.has_further_suspects:
        rule.append("further suspects")
    digest = digest_json([scored.final_state, digest_tensors({"scores": scores_n}), share, *rule])
    path = RunFolder(stage1.folder).locate_choice(digest[:12])
    return load_choice(stage1, path, "ids", lambda: keep_influential(stage1, scored, scores_n.numpy(), share))


def keep_influential(stage1: Stage1, scored: Stage1, scores_n: np.ndarray, ratio: float) -> Tensor:
    """Return the ids that ``--selection influence`` keeps of the ``scored`` run: this share of stage 1's samples."""
    suspicion_n, further_n = suspect_labels(stage1), suspect_further_labels(stage1)
    shares_n = place_useless_samples(scored, np.where(suspicion_n > 0, 1 + suspicion_n, further_n) / 2)
    classes_n, _, offsets_NC = group_samples(scored, shares_n == 1)
    influences, is_misclassified_m = scored.job.once("influences", lambda: measure_influences(scored))
    ids_m = torch.cat(scored.job.shards).numpy()
    group_m = np.ravel_multi_index((scored.run.worker_of_n.numpy()[ids_m], classes_n[ids_m]), offsets_NC.shape)
    share = ratio * len(stage1.job.train_ids) / len(ids_m)

    # The order within each class of each worker says which samples are safe, and how many of the others go.
    sound = np.flatnonzero(shares_n[ids_m] == 1)
    sound = sound[np.argsort(group_m[sound], kind="stable")]
    groups, starts = np.unique(group_m[sound], return_index=True)
    for group, own in zip(groups, np.split(sound, starts)[1:], strict=True):
        ranks_k = order_group(scores_n[ids_m[own]], is_misclassified_m[own], share)
        shares_n[ids_m[own]] = (ranks_k + offsets_NC.flat[group]) / len(own)
    is_kept_m = np.isin(ids_m, divide_places(stage1, torch.from_numpy(-shares_n), ratio).numpy())

    unsafe = sound[shares_n[ids_m[sound]] >= PROTECTED * share]
    of_unsafe = Influences(influences.residuals_mC[unsafe], influences.features_mF[unsafe])
    is_kept_m[unsafe] = ~remove_balanced(of_unsafe, group_m[unsafe], ~is_kept_m[unsafe])
    return torch.from_numpy(np.sort(ids_m[is_kept_m]))


def measure_influences(stage1: Stage1) -> tuple[Influences, np.ndarray]:
    """Return the influence of each training sample on the averaged model, shard by shard, and which samples [m] that
    model misclassifies."""
    job, final_ND = stage1.job, stage1.run.final()
    features, outputs = [], []
    with bar(len(job.train_ids), "measuring influences", "sample", stage1.config.quiet) as ticks:
        for features_kF, outputs_kC in stage1.run.embed_shards(final_ND.mean(0).expand_as(final_ND)):
            features.append(shorten_features(features_kF))
            outputs.append(outputs_kC)
            ticks.update(len(outputs_kC))
    features_mF, outputs_mC = torch.cat(features), torch.cat(outputs)
    if not (features_mF.isfinite().all() and outputs_mC.isfinite().all()):
        raise UsageError("the outputs of the model are not finite, so no samples are chosen: use a smaller --lr.")
    labels_m = job.dataset.targets_n[torch.cat(job.shards)]
    residuals_mC = job.dataset.task.residuals(outputs_mC, labels_m)
    influences = whiten_gradients(features_mF, outputs_mC.softmax(1), residuals_mC)
    return influences, (outputs_mC.argmax(1) != labels_m).numpy()


def order_group(scores_k: np.ndarray, is_misclassified_k: np.ndarray, share: float) -> np.ndarray:
    """Return the rank [k] of each sample's claim to be kept, from 0 (steps 1 and 2).

    Misclassified samples come last. Their scores are large, but a training on too many of them learns less."""
    by_score_k = np.lexsort((-np.abs(scores_k), is_misclassified_k))
    distance = 1 / (SPREAD * share)
    is_spread_k = np.zeros(len(scores_k), bool)
    is_spread_k[np.arange(distance / 2, (~is_misclassified_k).sum(), distance).astype(int)] = True
    return np.concatenate([by_score_k[is_spread_k], by_score_k[~is_spread_k]]).argsort()


def remove_balanced(influences: Influences, group_m: np.ndarray, is_planned_m: np.ndarray) -> np.ndarray:
    """Return which samples [m] are removed (step 3). Each group loses as many as ``is_planned_m`` marks in it."""
    residuals_mC, features_mF = influences
    is_removed_m = np.zeros(len(group_m), bool)
    total_CF = np.zeros((residuals_mC.shape[1], features_mF.shape[1]))
    order_m = np.lexsort((is_planned_m, group_m))
    num_blocks = -(-len(group_m) // BLOCK)
    for first in range(num_blocks):
        block_b = order_m[first::num_blocks]  # an equal part of every group
        residuals_bC = residuals_mC[block_b]
        features_bF = features_mF[block_b]
        group_b = group_m[block_b]
        products_bb = (residuals_bC @ residuals_bC.T) * (features_bF @ features_bF.T)
        room_G = np.bincount(group_b, is_planned_m[block_b])

        # By how much the squared norm of the sum grows if a sample is removed.
        growth_b = products_bb.diagonal() + 2 * (residuals_bC @ total_CF * features_bF).sum(1)
        for _ in range(is_planned_m[block_b].sum()):
            chosen = np.where(room_G[group_b] > 0, growth_b, np.inf).argmin()
            is_removed_m[block_b[chosen]] = True
            room_G[group_b[chosen]] -= 1
            growth_b += 2 * products_bb[chosen]
            growth_b[chosen] = np.inf
        is_removed_b = is_removed_m[block_b]
        total_CF += residuals_bC[is_removed_b].T @ features_bF[is_removed_b]
    return is_removed_m


def shorten_features(features_kF: Tensor) -> Tensor:
    """Return at most MOST_FEATURES features. More are summed with random signs, which keeps their inner products."""
    k, F = features_kF.shape
    if F <= MOST_FEATURES:
        return features_kF
    generator = numpy_rng("short features")
    signs_F = torch.from_numpy(generator.choice([-1.0, 1.0], F)).to(features_kF)
    places_F = torch.from_numpy(generator.permutation(F) % MOST_FEATURES)
    return features_kF.new_zeros(k, MOST_FEATURES).index_add_(1, places_F, features_kF * signs_F)


def whiten_gradients(features_mF: Tensor, probabilities_mC: Tensor, residuals_mC: Tensor) -> Influences:
    """Return influences whose inner products say how much one sample changes the loss of another."""
    m = len(features_mF)
    features_mF = torch.nn.functional.pad(features_mF, (0, 1), value=1.0).double()  # the input of the bias
    fisher_CC = (probabilities_mC.sum(0).diag() - probabilities_mC.T @ probabilities_mC) / m
    moments_FF = features_mF.T @ features_mF / m
    return Influences((residuals_mC @ invert_root(fisher_CC)).numpy(), (features_mF @ invert_root(moments_FF)).numpy())


def invert_root(moments_FF: Tensor) -> Tensor:
    """Return a matrix that whitens vectors with these second moments, damped as the method ``if`` damps."""
    values_F, vectors_FF = torch.linalg.eigh(moments_FF)
    return vectors_FF * (values_F + DAMPING * values_F.mean()).clamp(min=1e-30).rsqrt()
