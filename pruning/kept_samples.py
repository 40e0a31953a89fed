"""Choose the samples that stage 2 keeps, by one of the selections of rules/.

Legend: n samples of the data set, m training samples, k samples of a worker, N workers, F features, C classes.
"""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from decentralized.former_names import forward_names
from decentralized.pruning.cover_places import (
    describe_pool,
    group_samples,
    measure_influences,
    place_in_covers,
    place_useless_samples,
)
from decentralized.pruning.evidence import WITHOUT_WEIGHT, load_harm, load_places, store_marks
from decentralized.pruning.rules import balanced_removal, cover
from decentralized.pruning.rules.balanced_removal import Influences
from decentralized.pruning.rules.growth import grow_samples
from decentralized.pruning.rules.own_selection import keep_by_rule
from decentralized.pruning.rules.score_strata import choose_cutoff, keep_strata
from decentralized.pruning.rules.ties import describe_ties
from decentralized.pruning.rules.triage import WRONG
from decentralized.pruning.stage2_run import count_steps_and_folds, find_controlled_method
from decentralized.training.labels.margins import load_margins
from decentralized.training.labels.pruning_doubts import (
    LabelDoubts as LabelDoubts,
    judge_labels as judge_labels,
    load_choice,
    load_doubts,
    suspect_labels,
)
from decentralized.training.scoring.stage1 import Stage1, load_pruning_scores
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.progress import say_once, within
from decentralized.utils.registry import AUTO, WITH_LABEL_CHECK, Share, is_own_selection
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.sentences import format_share
from decentralized.utils.stored.tensor_files import load_tensor
from decentralized.utils.wording import count_noun


def select_kept_samples(stage1: Stage1, method: str, ratio: Share, scores_n: Tensor | None = None) -> Tensor:
    """Return the ids of the samples that stage 2 trains on. With ``--prune_steps`` K they are scored K times, and each
    step keeps the same share of what the step before has left. ``scores_n``: by default the method's own."""
    if method == "noprune" or ratio == 1:
        return stage1.job.train_ids
    if scores_n is None:
        scores_n = load_pruning_scores(stage1, method)
    selection = "top" if method == "random" else stage1.choose_selection(ratio)
    if ratio == AUTO:
        ids = keep_as_many(stage1, scores_n) if method == "random" else keep_sound(stage1, method, scores_n)
    elif selection == "grow":
        ids = grow_samples(stage1, rank_samples(stage1, scores_n), ratio, lambda: describe_pool(stage1))
    else:
        ids = prune_in_steps(stage1, method, ratio, selection, scores_n)
    if selection in WITH_LABEL_CHECK:
        harmful, wrong = list_unsound(stage1, method, selection, scores_n)
        if len(harmful) or len(wrong):
            say_once(describe_unsound(stage1, harmful, wrong, ids.numpy(), ratio))
    return ids


def keep_sound(stage1: Stage1, method: str, scores_n: Tensor) -> Tensor:
    """Return the ids that ``auto`` keeps: all but the harmful samples and the wrong labels."""
    places_n = load_places(stage1, stage1, method, scores_n)
    return ((places_n < WRONG) | (places_n == WITHOUT_WEIGHT)).nonzero()[:, 0]


def keep_as_many(stage1: Stage1, random_n: Tensor) -> Tensor:
    """Return the random control of ``auto``: each worker keeps as many samples as under the controlled method."""
    method = find_controlled_method(stage1.config)
    has_harm = load_harm(stage1).is_harmful_m.any()  # without it no score matters, and the run may have no IF
    scores_n = load_pruning_scores(stage1, method) if has_harm else random_n
    sound_ids = keep_sound(stage1, method, scores_n)
    random_n = random_n.where(stage1.job.sample_weights_n > 0, torch.inf)  # both keep the samples without weight
    kept = []
    for shard in stage1.job.shards:
        count = int(torch.isin(shard, sound_ids).sum())
        kept.append(shard[random_n[shard].argsort(descending=True, stable=True)[:count]])
    return torch.cat(kept).sort().values


def prune_in_steps(stage1: Stage1, method: str, ratio: float, selection: str, scores_n: Tensor) -> Tensor:
    """Return the ids that are left after all ``--prune_steps``."""
    steps = count_steps_and_folds(stage1.config, method)["steps"]
    pruned = None
    for step in range(1, steps):
        with within(f"pruning step {step + 1} of {steps}"):
            kept_ids = keep_share(stage1, scores_n, ratio ** (step / steps), selection, pruned, method)
            pruned = stage1.retrain_on(kept_ids)
            scores_n = load_pruning_scores(pruned, method)
    kept_ids = keep_share(stage1, scores_n, ratio, selection, pruned, method)
    if tie_note := describe_ties(pruned or stage1, method, selection, scores_n, kept_ids):
        say_once(tie_note)
    return kept_ids


def keep_share(
    stage1: Stage1, scores_n: Tensor, ratio: float, selection: str, pruned: Stage1 | None = None, method: str = ""
) -> Tensor:
    """Return the ids of the samples that a selection keeps by these scores; ``grow`` stands for its cover.
    ``pruned``: the run on what earlier steps have left, where the scores are of that one. ``method``: theirs."""
    scored = pruned or stage1
    if selection == "triage":
        places_n = load_places(stage1, scored, method, scores_n)
        return select_best(-places_n, stage1.run.worker_of_n.cpu(), ratio, stage1.config.prune_scope)
    if selection == "influence":
        rule = ["global"] if stage1.config.prune_scope == "global" else []
        if stage1.job.execution.rules.has_further_suspects:
            rule.append("further suspects")
        digest = digest_json([scored.final_state, digest_tensors({"scores": scores_n}), ratio, *rule])
        path = RunFolder(stage1.folder).locate_choice(digest[:12])
        return load_choice(stage1, path, "ids", lambda: keep_influential(stage1, scored, scores_n.numpy(), ratio))
    counts = [round(ratio * len(shard)) for shard in stage1.job.shards]
    if selection == "ccs":
        has_margins = stage1.job.dataset.task.one_class and stage1.job.execution.rules.has_margins_in_ccs
        margins_n = load_margins(stage1) if has_margins and choose_cutoff(ratio) > 0 else None
        return keep_strata(scored.job.shards, counts, scores_n.numpy(), stage1.config.seed, margins_n)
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


def list_unsound(stage1: Stage1, method: str, selection: str, scores_n: Tensor) -> tuple[np.ndarray, np.ndarray]:
    """Return the ids that a selection takes for harmful, and those of the further wrong labels."""
    if selection == "triage":
        return store_marks(stage1, method, scores_n)
    return np.zeros(0, int), np.flatnonzero(suspect_labels(stage1))


def describe_unsound(stage1: Stage1, harmful: np.ndarray, wrong: np.ndarray, kept_ids: np.ndarray, ratio: Share) -> str:
    """Return how many samples harm or seem wrong, how many of them stay and why, and the flags that remove them."""
    parts = []
    if len(harmful):
        parts.append(f"the validation set finds {count_noun(len(harmful), 'harmful sample')}")
    if len(wrong):
        parts.append(f"the label check doubts {count_noun(len(wrong), 'further label' if parts else 'label')}")
    line = ", ".join(parts)
    staying = int(np.isin(np.concatenate([harmful, wrong]), kept_ids).sum())
    if not staying:
        pruning = "the pruning" if ratio == AUTO else f"the pruning to {format_share(ratio)}"
        return f"{line}, and {pruning} removes all of these samples"
    line += f", and the pruning keeps {staying:,} of them, because"
    if ratio == AUTO:
        return f"{line} no class or worker may be emptied"
    selection = stage1.choose_selection(ratio)
    sound_share = 1 - (len(harmful) + len(wrong)) / len(stage1.job.train_ids)
    flags = [f"--train_ratio {np.floor(100 * sound_share) / 100:g}"] if ratio > sound_share else []
    if stage1.config.prune_scope == "worker":
        reason = f"each worker keeps {format_share(ratio)} of its shard"
        flags.append(f"--prune_scope global --selection {selection.replace('grow', 'cover')}")
    else:
        reason = f"{format_share(ratio)} of all samples are kept" if flags else "each worker needs a sample here"
    if flags and selection == "triage" and stage1.config.dp_noise is None:
        flags = ["--train_ratio auto"]
    advice = f": to remove them, use {' '.join(flags)}" if flags else ""
    return f"{line} {reason}{advice}"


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


forward_names(__name__)
