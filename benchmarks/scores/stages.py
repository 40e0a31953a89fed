"""The runs that the benchmarks of scores judge: a stage 1 for each seed."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator

from decentralized.benchmarks.harness import FurtherOptions, loop_seeds
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.utils.config.pruning_flags import PruningConfig

METHODS = ("cascade", "dice", "delete", "if", "random")
COMMON = ("--epochs", "20", "--lr", "0.05", "--val_fraction", "0.4", "--objective", "loss")


def parse_temporary(options: FurtherOptions, *defaults: str) -> PruningConfig:
    """Parse the flags of main_pruned.py for runs that print nothing and are not kept."""
    config = options.parse_further(PruningConfig, *defaults)
    return dataclasses.replace(config, results_dir=str(options.folder), quiet=True, plots=False)


def open_stages(config: PruningConfig, runs: int, first_seed: int = 0) -> Iterator[Stage1]:
    """Train a stage 1 for each seed."""
    for seed in loop_seeds(runs, first_seed):
        yield open_stage1(dataclasses.replace(config, seed=seed, run_name=f"seed{seed}"))
