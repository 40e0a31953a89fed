"""Inspect stage 1 for main_pruned.py: audits, edges and explanations."""

from __future__ import annotations

import dataclasses
from typing import Any

from decentralized.pruning.jobs import prune
from decentralized.pruning.jobs.dropped_workers import find_named_workers
from decentralized.pruning.stage2.folders import check_stage2
from decentralized.scoring import audit, edges, reliability
from decentralized.scoring.stage1 import FinishedRun, Stage1
from decentralized.storage import score_sentences
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_result import Result
from decentralized.storage.stopwatch import AUDITING, count_time
from decentralized.training.core.prepared_job import Job
from decentralized.training.train_alone import train_baselines
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.visualization.reading.alone_comparison import choose_comparison, describe_alone_comparison


def check_command(config: PruningConfig) -> None:
    """Refuse what would otherwise fail only after stage 1."""
    check_stage2(config)
    if config.explain:
        from decentralized.extras.explain import check_queries

        check_queries(config.explain)


def introduce_training(config: PruningConfig, job: Job) -> None:
    """Refuse and warn before stage 1 trains, once its workers are known."""
    find_named_workers(config, job)
    reliability.introduce_pruning(config, job)


def inspect_stage1(stage1: Stage1) -> dict[str, Any]:
    """Print what the flags ask about stage 1, and any doubts about it. Return the record of an audit, by name."""
    config = stage1.config
    results = {}
    reliability.introduce_stage1(stage1)
    prune.check_ratios(stage1)
    if config.compare_alone:
        train_baselines(dataclasses.replace(config, drop_workers=()), stage1.summary, [stage1.run_dir])
        if comparison := choose_comparison([RunFolder(stage1.run_dir)]):
            print(describe_alone_comparison(comparison))
    if config.audit:
        with count_time(AUDITING):
            results["audit"] = audit.audit(stage1)
        print(score_sentences.describe_audit(results["audit"]))
    elif config.smoothness:
        with count_time(AUDITING):
            print(score_sentences.describe_metasmoothness(reliability.measure_smoothness(stage1)))
    reliability.warn_of_unreliable_scores(stage1)
    if config.edges:
        edge_scores, _ = edges.load_edges(stage1)
        owners = Result.of(stage1.summary).worker_names
        helped_E = edge_scores.helped_TE.sum(0)
        print(score_sentences.describe_edge_scores(helped_E, edge_scores.sender_E, edge_scores.receiver_E, owners))
    if config.explain:
        from decentralized.extras.explain import show_explanations

        show_explanations(stage1)
    return results


def has_advice(stage1: FinishedRun) -> bool:
    """Return whether the results of a run come with advice. Several seeds get it once, in their summary."""
    return bool(stage1.config.stage1_dir) or not RunFolder(stage1.folder).is_seed
