"""``--choose_ratio``: let held-out parts of the validation set choose the share of the samples to keep.

Legend: n samples of the data set, F folds of the validation set, R ratios, T retrainings.
"""

from __future__ import annotations

import math
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.pruning.choosing.kept_samples import keep_share
from decentralized.scoring import retrain
from decentralized.scoring.retrain import StoredResults, train_replicas
from decentralized.scoring.score_cache import compute_t_statistics, load_scores_by_fold, select_fold
from decentralized.scoring.stage1 import Stage1, describe_objective
from decentralized.storage.pruning_sentences import describe_choice
from decentralized.storage.stopwatch import CHOOSING, count_time
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_tensors
from decentralized.utils.process.progress import bar, say
from decentralized.utils.statistics import mean_interval


@count_time(CHOOSING)
def choose_ratio(stage1: Stage1, method: str) -> tuple[float, dict[str, Any]]:
    """Return the ratio of ``--choose_ratio`` to keep, and the record of the choice: the one that lowers the loss most
    on parts of the validation set that its scores have not seen, if the 95 % t interval of the change excludes zero;
    1 where none does.

    Scores fit the quirks of the samples that judge them, and their sums promise gains that are not there (digits
    without wrong labels, 143 validation samples). So each fold of the validation set judges the prunings that the other
    folds propose, by a retraining without these samples: cross-fitting.
    """
    config = stage1.config
    ids = stage1.job.train_ids
    F, ratios = count_choosing_folds(config), sorted(set(config.choose_ratio), reverse=True)
    scores_Fn = load_scores_by_fold(stage1, method, F)
    proposals = []  # for each fold, of the others
    for f in range(F):
        others_Fn = torch.cat([scores_Fn[:f], scores_Fn[f + 1 :]])
        by_n = others_Fn.mean(0) if config.val_folds == 1 else compute_t_statistics(others_Fn)
        proposals.append(by_n)
    kept = []
    val_ids = stage1.job.val_ids
    for ratio in ratios:
        for f, by_n in enumerate(proposals):
            with stage1.run.judged_by(val_ids[~torch.isin(val_ids, select_fold(stage1.run, f, F))]):  # the test of harm
                kept.append(keep_share(stage1, by_n, ratio, stage1.choose_selection(ratio), method=method))
    removed = [ids[~torch.isin(ids, kept_ids)] for kept_ids in (ids, *kept)]
    losses_TF = measure_losses_by_fold(stage1, removed, F)
    with np.errstate(invalid="ignore"):
        changes_RF = losses_TF[1:].reshape(-1, F, F).diagonal(axis1=1, axis2=2) - losses_TF[0]
    rows = []
    for ratio, changes_F in zip(ratios, changes_RF, strict=True):
        is_finite = np.isfinite(changes_F).all()  # a retraining that diverged is no gain
        mean, low, high = mean_interval(changes_F.tolist()) if is_finite else (math.inf,) * 3
        rows.append({"share": ratio, "change": mean, "interval": [low, high], "changes": changes_F.tolist()})
    better = [row for row in rows if row["interval"][1] < 0]
    chosen = min(better, key=lambda row: row["change"])["share"] if better else 1.0
    samples = len(stage1.job.val_ids)
    name = stage1.label(method)
    record = {"algorithm": name, "folds": F, "validation_samples": samples, "shares": rows, "chosen": chosen}
    say(describe_choice(record))
    return chosen, record


def count_choosing_folds(config: PruningConfig) -> int:
    """Return how many folds judge ratios: ``--val_folds``, or 5 where that is less than 3 (what one fold judges, two
    others at least propose by their agreement)."""
    return config.val_folds if config.val_folds > 2 else 5


def measure_losses_by_fold(stage1: Stage1, removed: list[Tensor], F: int) -> np.ndarray:
    """Return the validation objective on each fold after a retraining without each of ``removed`` [T, F]. Results are
    stored after every fleet."""
    config = stage1.config
    job = stage1.job
    rounds = stage1.run.rounds
    digest = digest_tensors({str(t): ids for t, ids in enumerate(removed)})
    settings = {"rounds": rounds, **describe_objective(config), "folds": F, "removed": digest}
    results = StoredResults(stage1, "shares", settings)
    size = retrain.choose_fleet_size(job, len(removed), config.memory_gb * 1e9) * F
    fleets = results.list_missing([part.tolist() for part in torch.arange(len(removed) * F).split(size)])
    with bar(len(fleets) * rounds, "--choose_ratio: retrainings", "round", config.quiet) as ticks:
        for fleet in fleets:
            off = [removed[i // F].tolist() for i in fleet[::F]]
            made = train_replicas(job, rounds, retrain.mask_samples(job.sample_weights_n, off), ticks.update)
            fold_ids = [select_fold(stage1.run, f, F) for f in range(F)]
            losses = [retrain.compute_objective(job, made, config.target, ids) for ids in fold_ids]
            results.add(fleet, torch.stack(losses, dim=1).flatten().tolist())
    return np.array([results.values[i] for i in range(len(removed) * F)]).reshape(-1, F)
