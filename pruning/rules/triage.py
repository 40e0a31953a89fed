"""The default selection of a classifier: an order of all samples, of which a share keeps the beginning.

Harmful samples go first, and then the labels that the check calls wrong. Each class of each worker keeps the same share
of the rest. Of large data, these are its influential samples (influential.py).

Of small data they are a cover, whose order is the same for all shares: the next sample to stay is the one that most
lowers the distance of its class to the kept samples. The size of a sample's score weights its distance. A doubted
sample joins late, and a helpful sample is never doubted.

Legend: n samples of the data set, m training samples, k samples of a worker, b of one of its classes, F features.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

import numpy as np
import torch
from scipy.stats import rankdata
from torch import Tensor

from decentralized.attribution import harm
from decentralized.attribution.harm import Harm
from decentralized.attribution.method import has_own_test
from decentralized.labels.label_check import find_margins
from decentralized.labels.pruning_doubts import load_choice
from decentralized.labels.record_store import load_record, store_harm
from decentralized.labels.sample_record import SampleRecord
from decentralized.pruning.rules.cover import BLOCK, REACH, measure_distances, order_by_gain
from decentralized.pruning.rules.influential import (
    Demand,
    Learning,
    choose_margins,
    choose_skipped_share,
    find_skipped,
    is_large,
    order_class,
)
from decentralized.pruning.rules.request import Request
from decentralized.pruning.rules.stored_harm import (
    find_tested,
    has_fair_validation,
    has_sign,
    list_weighted_samples,
    load_harm,
    load_sizes,
)
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import COVER, INFLUENTIAL, UNSCORED
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar
from decentralized.utils.registry import AUTO, AUTO_SELECTION, Share

# A sample's place lies in [0, 1) in the cover, or in the unit interval that begins here:
RESERVED = -1
WRONG = 1
HARMFUL = 2
WITHOUT_WEIGHT = 3  # the place of a sample that --drop_samples has switched off

LEAST_WEIGHT = 0.02
FEWEST_OF_WORKER = 2  # BatchNorm needs two samples
GOLDEN = (5**0.5 - 1) / 2  # its multiples fill the unit interval evenly


class Evidence(NamedTuple):
    """Hold the columns of the record that order some training samples, and their scores."""

    workers_m: np.ndarray
    labels_m: np.ndarray
    scores_m: np.ndarray
    is_harmful_m: np.ndarray
    is_helpful_m: np.ndarray
    is_wrong_m: np.ndarray  # the label check calls the label wrong
    doubt_m: np.ndarray  # the check's probability that it is wrong
    margin_m: np.ndarray  # the model's probability of the label, minus that of the likeliest other class

    @property
    def is_sound_m(self) -> np.ndarray:
        """Return which samples neither harm nor count as wrong."""
        return ~self.is_harmful_m & (self.is_helpful_m | ~self.is_wrong_m)


def select_evidence(record: SampleRecord, method: str, ids_m: np.ndarray, scores_m: np.ndarray) -> Evidence:
    """Return what a simulation's or a real owner's record says of these samples."""
    return Evidence(
        workers_m=record.index_by_id(record.worker_m)[ids_m].astype(int),
        labels_m=record.run.job.dataset.targets_n.numpy()[ids_m],
        scores_m=scores_m,
        is_harmful_m=record.harm[method].is_harmful_m[ids_m],
        is_helpful_m=record.harm[method].is_helpful_m[ids_m],
        is_wrong_m=record.is_wrong_n[ids_m],
        doubt_m=record.doubt_n[ids_m],
        margin_m=record.margin_n[ids_m],
    )


def keep_by_triage(request: Request) -> Tensor:
    """Return the ids of the samples to keep: the beginning of the order."""
    stage1, scored, method, scores_n = request.stage1, request.scored, request.method, request.scores_n
    if choose_rule(stage1, method, request.share) == COVER:
        return request.keep_highest(-load_places(stage1, scored, method, scores_n))
    evidence = gather_evidence(stage1, scored, method, scores_n)
    ids_m = list_weighted_samples(scored).numpy()
    sizes_m = load_sizes(scored, method) if has_folds(method) else None
    final_n, early_n = stage1.job.once("both margins", lambda: find_margins(load_record(stage1, is_pruning=True)))
    learning = Learning(np.abs(evidence.scores_m) if sizes_m is None else sizes_m, final_n[ids_m], early_n[ids_m])
    is_global = stage1.config.prune_scope == "global"
    places_m = place_influential(evidence, learning, describe_demand(stage1, request.share), is_global)
    return request.keep_highest(-spread_places(scored, places_m))


def keep_sound(stage1: Stage1, method: str, scores_n: Tensor) -> Tensor:
    """Return the ids that ``auto`` keeps: all but the harmful samples and the wrong labels."""
    places_m = place_samples(gather_evidence(stage1, stage1, method, scores_n), features_mF=None)
    removed_ids = list_weighted_samples(stage1)[torch.from_numpy(places_m >= WRONG)]
    return stage1.job.train_ids[~torch.isin(stage1.job.train_ids, removed_ids)]


def place_samples(evidence: Evidence, features_mF: np.ndarray | None) -> np.ndarray:
    """Return the place [m] of each sample under a cover. A share keeps the lowest places, and ``auto`` keeps those
    below WRONG. For that it needs no features: without them, all sound samples tie."""
    places_m = place_unsound(evidence)
    for worker in np.unique(evidence.workers_m[evidence.is_sound_m]):
        own = np.flatnonzero(evidence.is_sound_m & (evidence.workers_m == worker))
        own_evidence = Evidence(*(values_m[own] for values_m in evidence))
        places_m[own] = 0 if features_mF is None else cover_classes(own_evidence, features_mF[own])
    return reserve_places(evidence, places_m)


def place_influential(evidence: Evidence, learning: Learning, demand: Demand, is_global: bool = False) -> np.ndarray:
    """Return the same for large data, where the order suits only the demanded share. A worker's places depend on its
    own samples alone, unless all compete in a global scope."""
    places_m = place_unsound(evidence)
    groups_m = np.zeros_like(evidence.workers_m) if is_global else evidence.workers_m
    for group in np.unique(groups_m[evidence.is_sound_m]):
        own = np.flatnonzero(evidence.is_sound_m & (groups_m == group))
        noise = evidence.doubt_m[groups_m == group].mean()
        margins_k = choose_margins(learning.margins_m[own], learning.early_margins_m[own], noise)
        is_skipped_k = find_skipped(margins_k, evidence.is_helpful_m[own], choose_skipped_share(demand.share, noise))
        for label in np.unique(evidence.labels_m[own]):
            is_of_class_k = evidence.labels_m[own] == label
            rows_b = own[is_of_class_k]
            order_b = order_class(learning.sizes_m[rows_b], margins_k[is_of_class_k], is_skipped_k[is_of_class_k])
            places_m[rows_b[order_b]] = (np.arange(len(rows_b)) + choose_offset(label, group)) / len(rows_b)
    return reserve_places(evidence, places_m)


def place_unsound(evidence: Evidence) -> np.ndarray:
    """Return the places [m] that the samples have unless they are sound. The lowest score of the harmful samples goes
    first, and later the likeliest wrong label."""
    m = len(evidence.labels_m)
    return np.where(
        evidence.is_harmful_m,
        HARMFUL + rankdata(-evidence.scores_m) / (m + 1),
        WRONG + rankdata(evidence.doubt_m) / (m + 1),
    )


def reserve_places(evidence: Evidence, places_m: np.ndarray) -> np.ndarray:
    """Return the places [m] with which no class and no worker is emptied."""
    order_m = np.argsort(places_m, kind="stable")
    is_reserved_m = np.zeros(len(places_m), bool)
    for groups_m, fewest in (evidence.labels_m[order_m], 1), (evidence.workers_m[order_m], FEWEST_OF_WORKER):
        for group in np.unique(groups_m):
            is_reserved_m[order_m[groups_m == group][:fewest]] = True
    return np.where(is_reserved_m, RESERVED + places_m / (HARMFUL + 1), places_m)


def choose_offset(label: int, worker: int) -> float:
    """Return how a worker rounds its share of a class, so that not all workers round a rare class away."""
    return (label + worker) * GOLDEN % 1


def cover_classes(samples: Evidence, features_kF: np.ndarray) -> np.ndarray:
    """Return the share [k] of its class that a worker keeps before each of its samples."""
    sizes_k = np.abs(samples.scores_m)
    weights_k = LEAST_WEIGHT + np.sqrt(sizes_k / (sizes_k.mean() or 1.0))  # the root tames a few huge scores
    delays_k = delay_doubted(samples)
    reach = REACH * float(np.sqrt(features_kF.var(0, dtype=np.float64).sum())) or 1.0
    places_k = np.empty(len(sizes_k))
    for label in np.unique(samples.labels_m):
        own = np.flatnonzero(samples.labels_m == label)
        offset = choose_offset(label, samples.workers_m[0])
        parts = -(-len(own) // BLOCK)
        for part_b in (own[first::parts] for first in range(parts)):
            distances_bb = measure_distances(features_kF[part_b], reach)
            order_b, _ = order_by_gain(distances_bb, weights_k[part_b], delays_k[part_b])
            places_k[part_b[order_b]] = (np.arange(len(part_b)) + offset) / len(part_b)
    return places_k


def delay_doubted(samples: Evidence) -> np.ndarray:
    """Return the share [k] of its class that is chosen before a sample joins the cover."""
    delays_k = np.maximum(2 * samples.doubt_m, -samples.margin_m).clip(0, 1)
    return np.where(samples.is_helpful_m, 0, delays_k)


# ---- the evidence of a simulated run; a real owner gathers its own ---------------------------------------------------


def describe_demand(stage1: Stage1, share: float) -> Demand:
    """Return how many samples this share of a run is."""
    return Demand(share, len(stage1.job.train_ids), stage1.job.dataset.task.num_outputs)


def has_folds(method: str) -> bool:
    """Return whether the sizes of a method come from its test of harm. Those of others are their absolute scores."""
    return method == "if" or has_own_test(method)


def choose_rule(stage1: Stage1, method: str, share: float) -> str:
    """Return the rule by which triage chooses among the sound samples."""
    if not is_large(describe_demand(stage1, share)):
        return COVER
    if load_record(stage1, is_pruning=True).failure or (has_folds(method) and load_sizes(stage1, method) is None):
        return COVER
    return INFLUENTIAL


def list_rules(stage1: Stage1, methods: Iterable[str], shares: Iterable[Share]) -> dict[str, dict[str, list[float]]]:
    """Return what records say of triage: the shares for which each rule has chosen."""
    shares_of_rule: dict[str, set[float]] = defaultdict(set)
    for share, method in itertools.product(shares, set(methods) - set(UNSCORED)):
        if share != AUTO and share != 1 and stage1.choose_selection(share) == AUTO_SELECTION:
            shares_of_rule[choose_rule(stage1, method, share)].add(share)
    rules = {rule: sorted(shares_of_rule[rule]) for rule in sorted(shares_of_rule)}
    return {"triage": rules} if rules else {}


def spread_places(scored: Stage1, places_m: np.ndarray) -> Tensor:
    """Return the places of the weighted training samples by id [n]; inf outside training."""
    places_n = torch.full((len(scored.job.dataset.targets_n),), torch.inf, dtype=torch.float64)
    places_n[scored.job.train_ids] = WITHOUT_WEIGHT
    places_n[list_weighted_samples(scored)] = torch.from_numpy(places_m)
    return places_n


def load_places(stage1: Stage1, scored: Stage1, method: str, scores_n: Tensor) -> Tensor:
    """Return the place [n] of each sample in the order of the cover; inf outside training. ``scored``: the run of these
    scores, which is stage 1 or what ``--prune_steps`` has left of it."""
    evidence = gather_evidence(stage1, scored, method, scores_n)

    def compute_places() -> Tensor:
        features_mF = scored.job.once("features of triage", lambda: embed_samples(scored))
        return spread_places(scored, place_samples(evidence, features_mF))

    tensors = {name: torch.from_numpy(values_m) for name, values_m in evidence._asdict().items()}
    digest = digest_json([scored.final_state, digest_tensors(tensors)])
    return load_choice(stage1, RunFolder(stage1.folder).locate_cover(digest[:12]), "places", compute_places)


def gather_evidence(stage1: Stage1, scored: Stage1, method: str, scores_n: Tensor) -> Evidence:
    """Return what the scores, the test of harm and the label check say of each training sample."""
    ids_m = list_weighted_samples(scored).numpy()
    record = record_harm(stage1, scored, method, scores_n)
    return select_evidence(record, stage1.label(method), ids_m, scores_n.numpy()[ids_m])


def record_harm(stage1: Stage1, scored: Stage1, method: str, scores_n: Tensor) -> SampleRecord:
    """Return the record of stage 1 with a method's harm. For most methods, IF says how many samples harm and help."""
    ids_m = list_weighted_samples(scored).numpy()
    if not has_sign(method) or not has_fair_validation(stage1):
        marks = Harm.none(len(ids_m))
    elif method == "if" or has_own_test(method):
        marks = load_harm(scored, method)
    else:
        marks = harm.mark_by_scores(load_harm(scored), scores_n.numpy()[ids_m], find_tested(scored))
    return load_record(stage1, is_pruning=True).add_harm(stage1.label(method), ids_m, marks)


def store_marks(stage1: Stage1, method: str, scores_n: Tensor) -> tuple[np.ndarray, np.ndarray]:
    """Store a method's harm. Return the ids of the harmful samples, and those of the further unsound ones."""
    record = record_harm(stage1, stage1, method, scores_n)
    store_harm(stage1, record, stage1.label(method))
    ids_m = list_weighted_samples(stage1).numpy()
    evidence = select_evidence(record, stage1.label(method), ids_m, scores_n.numpy()[ids_m])
    return ids_m[evidence.is_harmful_m], ids_m[~evidence.is_sound_m & ~evidence.is_harmful_m]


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
