"""Audit: compare scores with real retraining.

M random groups of samples are switched off, one group a retraining; the rise of the validation objective F is compared
with the sum of the group's scores. The linear datamodeling score (LDS) is their Spearman correlation. The same is asked
of the losses of single test samples, which ``--explain`` is about; and where labels were flipped on purpose, whether
the lowest scores find them. worker_audit.py leaves out whole workers.

A retraining has the run's own seed. With --audit_repeats, each group is retrained with several other seeds instead.
Their agreement gives the ceiling: the LDS that perfect scores would reach in spite of the seeds' noise.

    results/<run_name>/audit.json             the comparison
    results/<run_name>/retrainings-*.json     F after each retraining
    results/<run_name>/queries-*.json         the losses of the test samples

Legend: M groups, g samples of a group, R repeats, n samples, N workers, Q queries: single test samples.
"""

from __future__ import annotations

import dataclasses
import warnings
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution.method import get_title
from decentralized.scoring.own_methods import describe_formula
from decentralized.scoring.query_scores import score_predictions, select_test_samples
from decentralized.scoring.reliability import measure_smoothness
from decentralized.scoring.retrain import (
    StoredResults,
    choose_fleet_size,
    compute_objective,
    draw_groups,
    mask_samples,
    reseed_job,
    retrain,
    train_replicas,
)
from decentralized.scoring.stage1 import Stage1, describe_objective, select_methods
from decentralized.scoring.worker_audit import audit_workers
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import UNSCORED
from decentralized.storage.run_files import write_json
from decentralized.storage.score_sentences import describe_flipped_labels
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError, WrongScores
from decentralized.utils.process.pending_results import run_each
from decentralized.utils.process.progress import bar, say
from decentralized.utils.random import permutations
from decentralized.utils.statistics import (
    compute_ceiling,
    correlate_repeats,
    lds,
    mean_interval,
    measure_detection,
    spearman,
)
from decentralized.workers.evaluation import losses_of_each

GOOD = 0.8  # a correlation from which one may rely on the scores of a query
Detection = dict[str, dict[str, float]]  # of each method: see measure_detection


def audit(stage1: Stage1) -> dict[str, Any]:
    """Compare the scores of ``--methods`` with retraining, write the result to the run's folder, and return it.

    The result has each method's LDS with its interval, the actual changes, and further signs of how reliable the scores
    are.
    """
    scores = load_audited_scores(stage1)
    config, ids = stage1.config, stage1.job.train_ids
    groups_Mg = draw_groups(stage1)
    R = config.audit_repeats
    measurements: list[Callable[[], Any]] = [partial(measure_smoothness, stage1)]
    measurements += [partial(measure_changes, stage1, groups_Mg, repeat if R > 1 else None) for repeat in range(R)]
    measurements.append(partial(audit_workers, stage1, scores))
    smoothness, *repeats, of_workers = run_each(lambda measure: measure(), measurements)
    changes, fulls, query_changes = zip(*repeats, strict=True)
    changes_M = np.mean(changes, axis=0)
    full = float(np.mean(fulls))
    has_queries = all(changes_MQ is not None for changes_MQ in query_changes)
    methods = {}
    for method, scores_n in scores.items():
        predicted_M = scores_n[groups_Mg].sum(1).numpy()
        value, interval = lds(predicted_M, changes_M)
        stored = {"scores": scores_n[ids], "sample_id": ids, "worker": stage1.run.worker_of_n.cpu()[ids]}
        methods[method] = {
            "title": get_title(method),
            **describe_formula(config, method),
            "lds": value,
            "interval": list(interval),
            "predicted": predicted_M.tolist(),
            "scores": digest_tensors(stored),
        }
    record: dict[str, Any] = {
        "run": stage1.job.identity["digest"],
        **describe_objective(config),
        "groups": config.audit_groups,
        "fraction": config.audit_fraction,
        "full": full,
        "actual": changes_M.tolist(),
        "diverged": np.flatnonzero(~np.isfinite(changes_M)).tolist(),
        "methods": methods,
        "metasmoothness": smoothness,
        "masked_vs_removed": compare_mask_with_removal(stage1, groups_Mg, changes_M, full) if R == 1 else None,
        "workers": of_workers,
        "mislabel": find_flipped_labels(stage1, scores),
        "queries": audit_queries(stage1, groups_Mg, np.mean(query_changes, axis=0)) if has_queries else None,
    }
    if R > 1:
        record |= {"repeats": R, "ceiling": measure_ceiling(np.stack(changes)[..., None])}
        if has_queries:
            record["queries"]["ceiling"] = measure_ceiling(np.stack(query_changes))
    write_json(RunFolder(stage1.folder).audit_path, record)
    return record


def load_audited_scores(stage1: Stage1) -> dict[str, Tensor]:
    """Return the scores of ``--methods`` by their labels. A default method whose scores are wrong leaves that list."""
    config, scores = stage1.config, {}
    defaults = select_methods(dataclasses.replace(config, methods=PruningConfig.methods), stage1.job).methods
    for method in config.methods:
        try:
            scores[stage1.label(method)] = stage1.scores(method)[0]
        except WrongScores as error:
            if config.methods != defaults or method == config.prunes_by:
                raise
            say(error.describe_remedy(f"the audit leaves out {method}"))
            others = tuple(name for name in stage1.config.methods if name != method)
            stage1.config = dataclasses.replace(stage1.config, methods=others)
    return scores


def measure_ceiling(changes_RMQ: np.ndarray) -> float:
    """Return the mean LDS over Q quantities that the noise of the seeds allows."""
    correlations = [correlate_repeats(changes_RM) for changes_RM in np.moveaxis(changes_RMQ, 2, 0)]
    return compute_ceiling(float(np.mean(correlations)), len(changes_RMQ))


def measure_changes(
    stage1: Stage1, groups_Mg: Tensor, repeat: int | None = None
) -> tuple[np.ndarray, float, np.ndarray | None]:
    """Retrain without each group. Return by how much F changes [M], F of the full run, and the changes of the losses of
    the queries [M, Q] (None where there are no queries, or where retrainings were made elsewhere, or by a version that
    did not ask). ``repeat``: the number of another seed than the run's.

    What has been retrained under the same settings is not retrained again. Fleets are the same wherever they train, so
    that what was done elsewhere is found.
    """
    config, job, rounds = stage1.config, stage1.job, stage1.run.rounds
    removed, ids_Q = [[], *groups_Mg.tolist()], select_queries(stage1)
    Q = len(ids_Q)
    training = {"rounds": rounds, **describe_objective(config)}
    if repeat is not None:
        training["repeat"] = repeat
        job = reseed_job(job, repeat)
    settings = {**training, "groups": digest_tensors({"groups": groups_Mg})}
    objectives = StoredResults(stage1, "retrainings", settings)
    losses = StoredResults(stage1, "queries", settings | {"samples": ids_Q.tolist()})
    parts = torch.arange(len(removed)).split(choose_fleet_size(job, len(removed), config.memory_gb * 1e9))
    fleets = objectives.list_missing([part.tolist() for part in parts])
    count = len(removed) - len(objectives.values)

    def describe_work(fleet: list[int]) -> dict[str, Any]:
        return {**training, "removed": [removed[i] for i in fleet]}

    with bar(len(fleets) * rounds, f"audit: {count} retrainings", "round", config.quiet) as ticks:

        def retrain_here(fleet: list[int]) -> list[float]:
            masks_Mn = mask_samples(job.sample_weights_n, [removed[i] for i in fleet])
            replicas = train_replicas(job, rounds, masks_Mn, ticks.update)
            if Q:
                worker = stage1.model_of_worker
                models_MD = replicas.consensus() if worker is None else replicas.rows_RD[worker :: replicas.num_workers]
                losses_MQ = losses_of_each(job.engine, models_MD, job.test_samples, ids_Q).cpu()
                losses.add([i * Q + q for i in fleet for q in range(Q)], losses_MQ.flatten().tolist())
            return compute_objective(job, replicas, config.target).tolist()

        objectives.compute("retrainings", fleets, describe_work, retrain_here, lambda _: ticks.update(rounds))
    full, *others = (objectives.values[i] for i in range(len(removed)))
    changes_M, changes_MQ = np.array(others) - full, None
    if len(losses.values) < len(removed) * Q:
        warnings.warn(
            "--audit_queries has no effect: the losses of single test samples are unknown for retrainings that ran "
            "elsewhere (--cluster) or in an earlier audit",
            stacklevel=2,
        )
    elif Q:
        losses_MQ = np.array([losses.values[i] for i in range(len(removed) * Q)]).reshape(-1, Q)
        changes_MQ = losses_MQ[1:] - losses_MQ[0]
    return changes_M, full, changes_MQ


def compare_mask_with_removal(
    stage1: Stage1, groups_Mg: Tensor, changes_M: np.ndarray, full: float
) -> dict[str, float] | None:
    """Return the change of F when a group is masked (weight 0, same batches) and when it is really removed (smaller
    shards, other batches, as stage 2 does): of the first group that can be removed. Return None where none can, since a
    worker would be left with nothing (or too little for its network)."""
    ids = stage1.job.train_ids
    for group_g, masked in zip(groups_Mg, changes_M, strict=True):
        try:
            job = stage1.job_on(ids[~torch.isin(ids, group_g)])
        except UsageError:
            continue
        removed = retrain(job, stage1.run.rounds, job.sample_weights_n[None], stage1.config.target)[0].item()
        return {"masked": float(masked), "removed": removed - full}
    return None


# ---- single test samples --------------------------------------------------------------------------------------------


def audit_queries(stage1: Stage1, groups_Mg: Tensor, changes_MQ: np.ndarray) -> dict[str, Any]:
    """Return for each method that can take a query how well it predicts the loss of single test samples: the rank
    correlation of the predicted and the actual changes over the groups, of each sample; their mean with a 95 % t
    interval, and the share above 0.8."""
    ids_Q, methods = select_queries(stage1), {}
    queries = select_test_samples(stage1.job, ids_Q.tolist())
    for method in stage1.config.methods:
        if method in UNSCORED:
            continue
        with warnings.catch_warnings(action="ignore"):  # they were given when all samples were scored
            scores_Qn = score_predictions(stage1, method, queries)
        correlations = correlate_queries(scores_Qn, groups_Mg, changes_MQ)
        known = [value for value in correlations if np.isfinite(value)]
        mean, low, high = mean_interval(known) if len(known) > 1 else (float("nan"),) * 3
        methods[stage1.label(method)] = {
            "lds": correlations,
            "mean": mean,
            "interval": [max(low, -1.0), min(high, 1.0)],
            "above_0.8": float(np.mean(np.array(known) > GOOD)) if known else float("nan"),
        }
    return {"samples": ids_Q.tolist(), "methods": methods}


def correlate_queries(scores_Qn: Tensor, groups_Mg: Tensor, changes_MQ: np.ndarray) -> list[float]:
    """Return the LDS of each query, from the rise of its loss without each group."""
    changes_MQ = np.where(np.isnan(changes_MQ), np.inf, changes_MQ)  # diverged: the worst that a removal can do
    predicted_QM = scores_Qn[:, groups_Mg].sum(2).numpy()
    return [spearman(*pair) for pair in zip(predicted_QM, changes_MQ.T, strict=True)]


def select_queries(stage1: Stage1) -> Tensor:
    """Return the ids of ``--audit_queries`` test samples, drawn by the audit's seed."""
    tests = len(stage1.job.dataset.test_targets_m)
    order = permutations(torch.tensor([tests]), stage1.config.audit_seed, "audited queries", torch.tensor([[0]]))
    return order[0, : stage1.config.audit_queries].sort().values


# ---- labels that were flipped on purpose (--flip_labels) ------------------------------------------------------------


def find_flipped_labels(stage1: Stage1, scores: Mapping[str, Tensor]) -> Detection | None:
    """Return how many of the flipped labels are among the lowest scores of each method; None where the run trains
    on none."""
    ids = stage1.job.train_ids
    is_flipped_n = np.isin(ids.numpy(), stage1.job.corruption.get("flipped", []))
    if not is_flipped_n.any():
        return None
    return {method: measure_detection(scores_n[ids].numpy(), is_flipped_n) for method, scores_n in scores.items()}


def print_flipped_labels(stage1: Stage1) -> dict[str, Detection]:
    """Print a line for the method by which this run was pruned (an audit has printed its own), and return the
    measurements as ``mislabel``; nothing where no labels were flipped."""
    config = stage1.config
    asked = [config.prunes_by or "noprune", *(config.methods if config.audit else ())]
    methods = [method for method in dict.fromkeys(asked) if method != "noprune"]
    if not methods or not stage1.job.corruption.get("flipped"):
        return {}
    found = find_flipped_labels(stage1, {stage1.label(method): stage1.scores(method)[0] for method in methods}) or {}
    audited = [stage1.label(method) for method in config.methods if config.audit]
    new = {method: one for method, one in found.items() if method not in audited}
    if new:
        print(describe_flipped_labels(new))
    return {"mislabel": found} if found else {}
