"""Choose the samples that stage 2 keeps: those with the highest scores, or a cover of each worker's data (cover.py).

Legend: n samples of the data set, k samples of a worker, N workers, F features, C classes or outputs.
"""

from __future__ import annotations

import contextlib
import warnings

import numpy as np
import torch
from torch import Tensor

from decentralized.data.tasks.multilabel import UNKNOWN
from decentralized.data.tasks.task import Task
from decentralized.training.core.new_labels import view_labels
from decentralized.training.labels.label_check import TRAIN, check_labels
from decentralized.training.labels.value_outliers import NORMAL
from decentralized.training.scoring.stage1 import Stage1, load_pruning_scores
from decentralized.training.stage2.cover import (
    Candidates,
    choose_evenness,
    delay_contradicted,
    delay_outliers,
    place_in_cover,
    reserve_places,
    weigh_samples,
)
from decentralized.training.stage2.stage2_run import count_steps_and_folds
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar, say, within
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.tensor_files import read_tensors, write_tensors

TAIL = 3.0  # robust deviations from the median, from which a value is extreme


def select_kept_samples(stage1: Stage1, method: str, ratio: float) -> Tensor:
    """Return the ids of the samples that stage 2 trains on. With ``--prune_steps`` K they are scored K times, and each
    step keeps the same share of what the step before has left."""
    if method == "noprune" or ratio == 1:
        return stage1.job.train_ids
    config, worker_n = stage1.config, stage1.run.worker_of_n.cpu()
    ranks_n = load_pruning_scores(stage1, method)
    if method != "random":
        ranks_n = rank_samples(stage1, ranks_n)
    steps = count_steps_and_folds(config, method)["steps"]
    for step in range(1, steps):
        with within(f"pruning step {step + 1} of {steps}"):
            pruned = stage1.retrain_on(select_best(ranks_n, worker_n, ratio ** (step / steps), config.prune_scope))
            ranks_n = rank_samples(stage1, load_pruning_scores(pruned, method), pruned)
    return select_best(ranks_n, worker_n, ratio, config.prune_scope)


def rank_samples(stage1: Stage1, scores_n: Tensor, pruned: Stage1 | None = None) -> Tensor:
    """Return numbers [n] whose highest are kept: the scores, or by a cover, which is stored; -inf outside training.
    ``pruned``: the run on what earlier steps have left, where the scores are of that one."""
    scored = pruned or stage1
    if stage1.selection == "top":
        return scores_n.where(scored.run.worker_of_n.cpu() >= 0, -torch.inf)
    digest = digest_json([scored.final_state, digest_tensors({"scores": scores_n})])
    path = RunFolder(stage1.folder).locate_cover(digest[:12])
    with contextlib.suppress(OSError, ValueError, KeyError):  # it is missing or damaged
        return read_tensors(path)["ranks"]
    suspicion_n = stage1.job.once("suspicion", lambda: suspect_labels(stage1))
    ranks_n = torch.from_numpy(-place_in_covers(scored, scores_n.numpy(), suspicion_n))
    path.parent.mkdir(parents=True, exist_ok=True)
    write_tensors(path, {"ranks": ranks_n})
    return ranks_n


def suspect_labels(stage1: Stage1) -> np.ndarray:
    """Return 0 for each sample [n], or up to 1 for those whose label is called wrong: the surer, the more. Test labels
    have no say, since they judge the result."""
    suspicion_n = np.zeros(len(stage1.job.dataset.targets_n))
    run = stage1.read_finished_run()
    try:
        check = check_labels(run, has_test=False)
    except UsageError as error:
        warnings.warn(f"the cover is chosen without a check of the labels: {error}", stacklevel=2)
        return suspicion_n
    wrong = [i for i in check.order_m if check.judgement.is_wrong_m[i] and check.part_m[i] == TRAIN]
    suspicion_n[check.ids_m[wrong]] = np.linspace(1, 0, len(wrong), endpoint=False)
    if wrong:
        say(f"the cover first removes the samples whose label seems wrong: {len(wrong):,}")
    return suspicion_n


def place_in_covers(stage1: Stage1, scores_n: np.ndarray, suspicion_n: np.ndarray) -> np.ndarray:
    """Return the share [n] of its worker's samples from which on each one is kept. It is above 1 for wrong labels, 3
    for samples without weight, and inf outside training."""
    job, task = stage1.job, stage1.job.dataset.task
    targets_n, classes_n = task.encoded(job.dataset.targets_n), task.strata(job.dataset.targets_n).numpy()
    shares_n = np.where(job.sample_weights_n.numpy() > 0, 1 + suspicion_n, 3.0)
    shares_n[stage1.run.worker_of_n.numpy() < 0] = np.inf
    shards = [shard.numpy() for shard in job.shards]
    sound = [np.flatnonzero(shares_n[shard] == 1) for shard in shards]
    tails = [classes_n.max() + 1, classes_n.max() + 2]  # of values: classes that keep their parts
    if task.kind == "regression":
        side_n = find_tails(view_labels(targets_n, task.kind).numpy(), np.isfinite(shares_n))
        classes_n = np.select([side_n < 0, side_n > 0], tails, classes_n)
    C = tails[-1] + 1
    counts = [np.bincount(classes_n[ids[own]], minlength=C) for ids, own in zip(shards, sound, strict=True)]
    quota_C, offsets_NC = reserve_places(np.stack(counts))
    quota_C[tails] = 1
    with bar(len(job.train_ids), "covering the data", "sample", stage1.config.quiet) as ticks:
        for k, (features_kF, outputs_kC) in enumerate(stage1.run.embed_shards()):
            if len(ids_k := shards[k][sound[k]]):
                embedded = features_kF[sound[k]], outputs_kC[sound[k]]
                samples = describe_samples(task, *embedded, targets_n[ids_k], classes_n[ids_k], scores_n[ids_k])
                shares_n[ids_k] = place_in_cover(samples, quota_C, offsets_NC[k])
            ticks.update(len(shards[k]))
    return shares_n


def find_tails(values_nC: np.ndarray, is_trained_n: np.ndarray) -> np.ndarray:
    """Return -1 or 1 for each sample [n] whose mean value lies far below or above those of training, or else 0."""
    mean_n = np.nanmean(values_nC, 1)
    distance_n = mean_n - np.median(mean_n[is_trained_n])
    limit = TAIL * NORMAL * np.median(np.abs(distance_n[is_trained_n]))
    return (distance_n > limit).astype(int) - (distance_n < -limit)


def describe_samples(
    task: Task, features_kF: Tensor, outputs_kC: Tensor, targets_k: Tensor, classes_k: np.ndarray, scores_k: np.ndarray
) -> Candidates:
    """Return what a cover knows of the samples of a worker. Findings and values are part of where a sample lies."""
    if not (features_kF.isfinite().all() and outputs_kC.isfinite().all()):
        raise UsageError("the outputs of a worker are not finite, so no cover is found: train with a smaller --lr.")
    errors_k = task.residuals(outputs_kC, targets_k).norm(dim=1).numpy()
    weights_k = weigh_samples(scores_k, errors_k)
    if task.one_class:
        said = outputs_kC.softmax(1).numpy(), targets_k.numpy()
        return Candidates(features_kF.numpy(), classes_k, weights_k, delay_contradicted(*said), choose_evenness(*said))
    labels_kC = view_labels(targets_k, task.kind).float()
    if task.kind == "regression":
        labels_kC, delays_k = labels_kC.nan_to_num(), delay_outliers(errors_k)
    else:  # no delays: a model errs on most samples of a rare finding
        labels_kC, delays_k = labels_kC.where(labels_kC != UNKNOWN, 0.5), np.zeros(len(errors_k))
    parts = [part / (float(part.var(0, correction=0).sum().sqrt()) or 1.0) for part in (features_kF, labels_kC)]
    return Candidates(torch.cat(parts, 1).numpy(), classes_k, weights_k, delays_k)


def select_best(scores_n: Tensor, worker_of_n: Tensor, ratio: float, scope: str = "worker") -> Tensor:
    """Return the ids of the samples to keep, ascending: the highest-scored ``ratio`` of each worker, or of all samples
    together (then every worker keeps its best one at least).

    Raises :class:`UsageError` where a worker would be left with nothing.
    """
    ids = (worker_of_n >= 0).nonzero()[:, 0]
    workers = worker_of_n[ids]
    # Descending by score, then by id: ties do not depend on the sort.
    order = torch.from_numpy(np.lexsort((ids.numpy(), -scores_n[ids].numpy())))
    is_kept = torch.zeros(len(ids), dtype=torch.bool)
    for k in workers.unique().tolist():
        own = order[workers[order] == k]
        count = round(ratio * len(own)) if scope == "worker" else 1
        if count == 0:
            raise UsageError(
                f"--train_ratio {ratio} would remove all {len(own)} samples of worker {k}: use at least "
                f"{1 / len(own):.2g}, or --prune_scope global."
            )
        is_kept[own[:count]] = True
    if scope == "global":
        others = order[~is_kept[order]]
        is_kept[others[: max(0, round(ratio * len(ids)) - int(is_kept.sum()))]] = True
    return ids[is_kept]
