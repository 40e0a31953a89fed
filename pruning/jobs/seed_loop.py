"""Resolve the flags of main_pruned.py, and run its experiment with each seed in the locked folder."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from decentralized.pruning.jobs.publishing import summarize
from decentralized.pruning.jobs.scoring_only import configure_command, join_scores, score_seed
from decentralized.pruning.outputs.training_plan import describe_plan
from decentralized.storage.stopwatch import time_command
from decentralized.training.runner import each_seed
from decentralized.training.storage.resolve import find_pruning_folder, resolve_command
from decentralized.training.storage.run_folder import describe_progress, lock_run_folder
from decentralized.utils.process.command import explain_interrupt
from decentralized.utils.process.pending_results import run_each


def run_seeds(user_flags: Mapping[str, Any], run: Callable[[Any], dict[str, Any]]) -> None:
    """Call ``run`` for each seed, unless the flags ask only for scores. Summarize several seeds."""
    requested, methods = configure_command(user_flags)
    config = resolve_command(requested, user_flags)
    folder = find_pruning_folder(config)
    stopwatch = time_command(folder, describe_plan(config), config.quiet)
    with stopwatch, lock_run_folder(folder), explain_interrupt(lambda: describe_progress(folder)):
        results = run_each(partial(score_seed, methods=methods) if methods else run, each_seed(config))
        if len(results) > 1:
            if methods or (config.stage == 2 and config.prunes_by):
                join_scores(folder, config)
            summarize(folder, results, config.plots)
