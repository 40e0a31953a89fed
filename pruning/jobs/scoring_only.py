"""``main_pruned.py --stage 1``: train, write the scores that the flags name, and prune nothing."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.pruning.outputs.score_table import join_score_tables, write_score_table
from decentralized.scoring.method_limits import reads_last_model
from decentralized.scoring.reliability import suggest_smooth_network
from decentralized.scoring.scoring_needs import plan_for_methods
from decentralized.scoring.stage1 import open_stage1, run_stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_result import Result
from decentralized.storage.sentences import describe_guessing, describe_result
from decentralized.utils.config.conditions import check_options
from decentralized.utils.config.idle_flags import check_given
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import SCORING_FLAGS, PruningConfig
from decentralized.utils.registry import EXACT_METHOD


def configure_command(given: Mapping[str, Any]) -> tuple[PruningConfig, list[str]]:
    """Return the configuration of the ``given`` flags, and the methods that only score."""
    named = [given.get("pruning_algorithm"), *given.get("methods", ())]
    methods = [name for name in named if name and name not in ("random", "noprune")]
    if given.get("stage") != 1 or not methods:
        return make_config(PruningConfig, given), []
    config = make_config(PruningConfig, given, varied=True)
    check_options(config, config.option, config.stage2_option)
    check_given(config, {name: value for name, value in given.items() if name not in SCORING_FLAGS})
    return config, methods


def score_seed(config: PruningConfig, methods: list[str]) -> dict[str, Any]:
    """Train stage 1 of one seed unless it is finished, and write the scores of these methods."""
    config = plan_for_methods(config, methods)
    if config.overwrite and not config.stage1_dir:
        run_stage1(config)
    is_replayed = not all(reads_last_model(method, vars(config)) for method in methods)
    stage1 = open_stage1(config, is_replayed=is_replayed)
    print_stage1(config, stage1.summary)
    if EXACT_METHOD in methods:
        suggest_smooth_network(stage1.job)
    for method in methods:
        stage1.scores(method)
    print(f"scores: {write_score_table(stage1)}")
    return {}


def print_stage1(config: PruningConfig, summary: dict[str, Any]) -> None:
    """Print the result of a stage 1."""
    print(f"stage 1: {describe_result(Result.of(summary), has_one_worker=config.num_workers == 1)}")
    if summary.get("is_guessing"):
        print(describe_guessing(summary, config.to_json()))


def join_scores(folder: Path, config: PruningConfig) -> None:
    """Write the scores of all seeds as one table."""
    seeds = range(config.seed, config.seed + config.seeds)
    runs = [(RunFolder(folder).locate_seed(seed).path, {"seed": seed}) for seed in seeds]
    print(f"scores of all seeds: {join_score_tables(folder, runs)}")
