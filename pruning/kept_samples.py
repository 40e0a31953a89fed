"""Choose the samples that stage 2 keeps: the influential ones (balanced_removal.py), those with the highest scores, a
cover of each worker's data (cover.py), or samples that grow from a cover (growth.py).

Legend: n samples of the data set, m training samples, k samples of a worker, N workers, F features, C classes.
"""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from decentralized.data.tasks.multilabel import UNKNOWN
from decentralized.data.tasks.task import Task
from decentralized.pruning.rules import balanced_removal, cover
from decentralized.pruning.rules.balanced_removal import Influences
from decentralized.pruning.rules.cover import Candidates
from decentralized.pruning.rules.growth import Pool, grow_samples, measure_errors
from decentralized.pruning.rules.own_selection import keep_by_rule
from decentralized.pruning.rules.score_strata import keep_strata
from decentralized.pruning.stage2_run import count_steps_and_folds
from decentralized.training.core.new_labels import view_labels
from decentralized.training.labels.pruning_doubts import (
    LabelDoubts as LabelDoubts,
    judge_labels as judge_labels,
    load_choice,
    load_doubts,
    suspect_labels,
)
from decentralized.training.labels.value_outliers import NORMAL
from decentralized.training.scoring.stage1 import Stage1, load_pruning_scores
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.progress import bar, say_once, within
from decentralized.utils.registry import WITH_LABEL_CHECK, is_own_selection
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.sentences import format_share
from decentralized.utils.stored.tensor_files import load_tensor
from decentralized.utils.wording import count_noun

TAIL = 3.0  # robust deviations from the median, from which a value is extreme


def select_kept_samples(stage1: Stage1, method: str, ratio: float, scores_n: Tensor | None = None) -> Tensor:
    """Return the ids of the samples that stage 2 trains on. With ``--prune_steps`` K they are scored K times, and each
    step keeps the same share of what the step before has left. ``scores_n``: by default the method's own."""
    if method == "noprune" or ratio == 1:
        return stage1.job.train_ids
    if scores_n is None:
        scores_n = load_pruning_scores(stage1, method)
    selection = "top" if method == "random" else stage1.choose_selection(ratio)
    if selection == "grow":
        ids = grow_samples(stage1, rank_samples(stage1, scores_n), ratio, lambda: describe_pool(stage1))
    else:
        ids = prune_in_steps(stage1, method, ratio, selection, scores_n)
    if selection in WITH_LABEL_CHECK and suspect_labels(stage1).any():
        say_once(describe_wrong_labels(stage1, ids.numpy(), ratio))
    return ids


def prune_in_steps(stage1: Stage1, method: str, ratio: float, selection: str, scores_n: Tensor) -> Tensor:
    """Return the ids that are left after all ``--prune_steps``."""
    steps = count_steps_and_folds(stage1.config, method)["steps"]
    pruned = None
    for step in range(1, steps):
        with within(f"pruning step {step + 1} of {steps}"):
            pruned = stage1.retrain_on(keep_share(stage1, scores_n, ratio ** (step / steps), selection, pruned))
            scores_n = load_pruning_scores(pruned, method)
    return keep_share(stage1, scores_n, ratio, selection, pruned)


def keep_share(stage1: Stage1, scores_n: Tensor, ratio: float, selection: str, pruned: Stage1 | None = None) -> Tensor:
    """Return the ids of the samples that a selection keeps by these scores; ``grow`` stands for its cover.
    ``pruned``: the run on what earlier steps have left, where the scores are of that one."""
    scored = pruned or stage1
    if selection == "influence":
        rule = ["global"] if stage1.config.prune_scope == "global" else []
        if stage1.job.execution.rules.has_further_suspects:
            rule.append("further suspects")
        digest = digest_json([scored.final_state, digest_tensors({"scores": scores_n}), ratio, *rule])
        path = RunFolder(stage1.folder).locate_choice(digest[:12])
        return load_choice(stage1, path, "ids", lambda: keep_influential(stage1, scored, scores_n.numpy(), ratio))
    counts = [round(ratio * len(shard)) for shard in stage1.job.shards]
    if selection == "ccs":
        return keep_strata(scored.job.shards, counts, scores_n.numpy(), stage1.config.seed)
    if is_own_selection(selection):  # stored, since it may draw at random
        digest = digest_json([scored.final_state, digest_tensors({"scores": scores_n}), ratio, stage1.describe_rule()])
        path = RunFolder(stage1.folder).locate_choice(digest[:12])
        return load_tensor(path, "ids", lambda: keep_by_rule(selection, scored.job, counts, scores_n.numpy()))
    if selection == "top":
        ranks_n = scores_n.where(scored.run.worker_of_n.cpu() >= 0, -torch.inf)
        return select_best(ranks_n, stage1.run.worker_of_n.cpu(), ratio, stage1.config.prune_scope)
    return divide_places(stage1, rank_samples(stage1, scores_n, pruned, needs_typical(stage1, ratio)), ratio)


def divide_places(stage1: Stage1, ranks_n: Tensor, ratio: float) -> Tensor:
    """Return the ids with the highest ranks. A sound sample's rank is minus the share of its worker's sound samples
    that come before it, so under ``--prune_scope global`` all workers keep the same share of these."""
    config, worker_n = stage1.config, stage1.run.worker_of_n.cpu()
    ids = select_best(ranks_n, worker_n, ratio, config.prune_scope)
    if config.prune_scope == "worker" or not config.may_have_idle_workers or config.prune_steps > 1:
        return ids
    # A worker that is left with the one sample that every worker gets keeps nothing.
    workers, counts = worker_n[ids].unique(return_counts=True)
    is_active_n = torch.isin(worker_n, workers[counts > 1])
    if is_active_n.sum() < len(ids):
        return ids
    return select_best(ranks_n, worker_n.where(is_active_n, -1), len(ids) / int(is_active_n.sum()), "global")


def needs_typical(stage1: Stage1, ratio: float) -> bool:
    """Tell whether a cover weights all samples alike: few are kept, and the network memorizes the hard ones."""
    if ratio >= cover.SMALL_SHARE or not stage1.job.execution.rules.has_typical_cover:
        return False
    memorized = load_doubts(stage1).is_memorized_n.sum() / len(stage1.job.train_ids)
    if memorized < cover.MEMORIZED:
        return False
    say_once(f"stage 1 has merely memorized {100 * memorized:.0f} % of its samples: a small cover ignores the scores")
    return True


def rank_samples(stage1: Stage1, scores_n: Tensor, pruned: Stage1 | None = None, is_typical: bool = False) -> Tensor:
    """Return numbers [n] whose highest are kept: the order of a cover, which is stored; -inf outside training."""
    scored = pruned or stage1

    def rank_by_cover() -> Tensor:
        return torch.from_numpy(-place_in_covers(scored, scores_n.numpy(), suspect_labels(stage1), is_typical))

    rule = ["typical"] if is_typical else []
    digest = digest_json([scored.final_state, digest_tensors({"scores": scores_n}), *rule])
    return load_choice(stage1, RunFolder(stage1.folder).locate_cover(digest[:12]), "ranks", rank_by_cover)


def keep_influential(stage1: Stage1, scored: Stage1, scores_n: np.ndarray, ratio: float) -> Tensor:
    """Return the ids that ``--selection influence`` keeps of the ``scored`` run: this share of stage 1's samples."""
    suspicion_n, further_n = suspect_labels(stage1), load_doubts(stage1).further_n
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
        ranks_k = balanced_removal.order_group(scores_n[ids_m[own]], is_misclassified_m[own], share)
        shares_n[ids_m[own]] = (ranks_k + offsets_NC.flat[group]) / len(own)
    is_kept_m = np.isin(ids_m, divide_places(stage1, torch.from_numpy(-shares_n), ratio).numpy())

    unsafe = sound[shares_n[ids_m[sound]] >= balanced_removal.PROTECTED * share]
    of_unsafe = Influences(influences.residuals_mC[unsafe], influences.features_mF[unsafe])
    is_kept_m[unsafe] = ~balanced_removal.remove_balanced(of_unsafe, group_m[unsafe], ~is_kept_m[unsafe])
    return torch.from_numpy(np.sort(ids_m[is_kept_m]))


def measure_influences(stage1: Stage1) -> tuple[Influences, np.ndarray]:
    """Return the influence of each training sample on the averaged model, shard by shard, and which samples [m] that
    model misclassifies."""
    job, final_ND = stage1.job, stage1.run.final()
    features, outputs = [], []
    with bar(len(job.train_ids), "measuring influences", "sample", stage1.config.quiet) as ticks:
        for features_kF, outputs_kC in stage1.run.embed_shards(final_ND.mean(0).expand_as(final_ND)):
            features.append(balanced_removal.shorten_features(features_kF))
            outputs.append(outputs_kC)
            ticks.update(len(outputs_kC))
    features_mF, outputs_mC = torch.cat(features), torch.cat(outputs)
    if not (features_mF.isfinite().all() and outputs_mC.isfinite().all()):
        raise UsageError("the outputs of the model are not finite, so no samples are chosen: use a smaller --lr.")
    labels_m = job.dataset.targets_n[torch.cat(job.shards)]
    residuals_mC = job.dataset.task.residuals(outputs_mC, labels_m)
    influences = balanced_removal.whiten_gradients(features_mF, outputs_mC.softmax(1), residuals_mC)
    return influences, (outputs_mC.argmax(1) != labels_m).numpy()


def describe_wrong_labels(stage1: Stage1, kept_ids: np.ndarray, ratio: float) -> str:
    """Return how many labels seem wrong, how many of them stay and why, and the flags that remove them."""
    is_wrong_n = suspect_labels(stage1) > 0
    staying = int(is_wrong_n[kept_ids].sum())
    line = f"the label check doubts {count_noun(int(is_wrong_n.sum()), 'label')}"
    if not staying:
        return f"{line}, and the pruning removes all of these samples"
    sound_share = 1 - is_wrong_n.sum() / len(stage1.job.train_ids)
    flags = [f"--train_ratio {np.floor(100 * sound_share) / 100:g}"] if ratio > sound_share else []
    if stage1.config.prune_scope == "worker":
        reason = f"each worker keeps {format_share(ratio)} of its shard"
        flags.append(f"--prune_scope global --selection {stage1.choose_selection(ratio).replace('grow', 'cover')}")
    else:
        reason = f"{format_share(ratio)} of all samples are kept" if flags else "each worker needs a sample here"
    advice = f": to remove them, use {' '.join(flags)}" if flags else ""
    return f"{line}, and the pruning keeps {staying:,} of them, because {reason}{advice}"


def place_useless_samples(stage1: Stage1, suspicion_n: np.ndarray) -> np.ndarray:
    """Return 1 for sound samples [n], more for wrong labels, 3 for samples without weight, and inf outside training."""
    shares_n = np.where(stage1.job.sample_weights_n.numpy() > 0, 1 + suspicion_n, 3.0)
    shares_n[stage1.run.worker_of_n.numpy() < 0] = np.inf
    return shares_n


def place_in_covers(
    stage1: Stage1, scores_n: np.ndarray, suspicion_n: np.ndarray, is_typical: bool = False
) -> np.ndarray:
    """Return the share [n] of its worker's samples from which on each one is kept."""
    job, task = stage1.job, stage1.job.dataset.task
    targets_n = task.encoded(job.dataset.targets_n)
    shares_n = place_useless_samples(stage1, suspicion_n)
    shards = [shard.numpy() for shard in job.shards]
    sound = [np.flatnonzero(shares_n[shard] == 1) for shard in shards]
    classes_n, quota_C, offsets_NC = group_samples(stage1, shares_n == 1)
    with bar(len(job.train_ids), "covering the data", "sample", stage1.config.quiet) as ticks:
        for k, (features_kF, outputs_kC) in enumerate(stage1.run.embed_shards()):
            if len(ids_k := shards[k][sound[k]]):
                embedded = features_kF[sound[k]], outputs_kC[sound[k]]
                samples = describe_samples(task, *embedded, targets_n[ids_k], classes_n[ids_k], scores_n[ids_k])
                if is_typical:
                    samples = samples._replace(weights_k=np.ones(len(ids_k)), evenness=1.0)
                shares_n[ids_k] = cover.place_in_cover(samples, quota_C, offsets_NC[k])
            ticks.update(len(shards[k]))
    return shares_n


def group_samples(stage1: Stage1, is_sound_n: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return the class [n] within which each sample is covered, and what :func:`reserve_places` gives these classes by
    their sound samples. Extreme regression targets form two more classes, which keep their shares."""
    job, task = stage1.job, stage1.job.dataset.task
    classes_n = task.strata(job.dataset.targets_n).numpy()
    tails = [classes_n.max() + 1, classes_n.max() + 2]
    if task.kind == "regression":
        values_nC = view_labels(task.encoded(job.dataset.targets_n), task.kind).numpy()
        side_n = find_tails(values_nC, stage1.run.worker_of_n.numpy() >= 0)
        classes_n = np.select([side_n < 0, side_n > 0], tails, classes_n)
    shards = [shard.numpy() for shard in job.shards]
    counts = [np.bincount(classes_n[ids[is_sound_n[ids]]], minlength=tails[-1] + 1) for ids in shards]
    quota_C, offsets_NC = cover.reserve_places(np.stack(counts))
    quota_C[tails] = 1
    return classes_n, quota_C, offsets_NC


def describe_pool(stage1: Stage1) -> Pool:
    """Return what a growth needs to know from stage 1 about the samples that it may add."""
    job, task = stage1.job, stage1.job.dataset.task
    doubts = load_doubts(stage1)
    is_rejected_n = (doubts.suspicion_n > 0) | (job.sample_weights_n.numpy() == 0)
    classes_n, quota_C, _ = group_samples(stage1, ~is_rejected_n)
    errors_n = np.zeros(len(classes_n))
    is_doubted_n = doubts.is_contradicted_n.copy()
    for shard, (_, outputs_kC) in zip(job.shards, stage1.run.embed_shards(), strict=True):
        ids_k = shard.numpy()
        errors_n[ids_k] = measure_errors(stage1, outputs_kC, shard)
        if task.one_class:
            is_doubted_n[ids_k] |= (outputs_kC.argmax(1) != job.dataset.targets_n[shard]).numpy()
        elif task.kind == "regression":
            is_doubted_n[ids_k] |= cover.delay_outliers(errors_n[ids_k]) > 0
    return Pool(classes_n, quota_C[classes_n] == 1, errors_n, is_doubted_n, is_rejected_n)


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
    weights_k = cover.weigh_samples(scores_k, errors_k)
    if task.one_class:
        said = outputs_kC.softmax(1).numpy(), targets_k.numpy()
        delays_k = cover.delay_contradicted(*said)
        return Candidates(features_kF.numpy(), classes_k, weights_k, delays_k, cover.choose_evenness(*said))
    labels_kC = view_labels(targets_k, task.kind).float()
    if task.kind == "regression":
        labels_kC, delays_k = labels_kC.nan_to_num(), cover.delay_outliers(errors_k)
    else:  # no delays: a model errs on most samples of a rare finding
        labels_kC, delays_k = labels_kC.where(labels_kC != UNKNOWN, 0.5), np.zeros(len(errors_k))
    parts = [part / (float(part.var(0, correction=0).sum().sqrt()) or 1.0) for part in (features_kF, labels_kC)]
    return Candidates(torch.cat(parts, 1).numpy(), classes_k, weights_k, delays_k)


def select_best(
    scores_n: Tensor, worker_of_n: Tensor, ratio: float, scope: str = "worker", flag: str = "train_ratio"
) -> Tensor:
    """Return the ids of the samples to keep, ascending: the highest-scored ``ratio`` of each worker, or of all samples
    together (then every worker keeps its best one at least).

    Raises :class:`UsageError` where a worker would be left with nothing; it names the ``flag`` of the ratio.
    """
    ids = (worker_of_n >= 0).nonzero()[:, 0]
    workers = worker_of_n[ids]
    # Descending by score, then by id: ties do not depend on the sort.
    order = torch.from_numpy(np.lexsort((ids.numpy(), -scores_n[ids].numpy())))
    is_kept = torch.zeros(len(ids), dtype=torch.bool)
    numbers, sizes = workers.unique(return_counts=True)
    for k in numbers[sizes.argsort(stable=True)].tolist():  # the smallest first: a share that suits it suits all
        own = order[workers[order] == k]
        count = round(ratio * len(own)) if scope == "worker" else 1
        if count == 0:
            raise UsageError(
                f"{name_flag(flag)} {ratio} would remove all {len(own)} samples of worker {k}: use at least "
                f"{1 / len(own):.2g}, or --prune_scope global."
            )
        is_kept[own[:count]] = True
    if scope == "global":
        others = order[~is_kept[order]]
        is_kept[others[: max(0, round(ratio * len(ids)) - int(is_kept.sum()))]] = True
    return ids[is_kept]
