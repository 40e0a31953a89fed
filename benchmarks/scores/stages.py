"""The runs that the benchmarks of scores judge: a stage 1 for each seed, and its stages 2."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator

from decentralized.benchmarks.harness import FurtherOptions, loop_seeds
from decentralized.pruning.choosing.kept_samples import select_stage2
from decentralized.pruning.retraining import train_again
from decentralized.pruning.stage2.stage2_run import Trained
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import Share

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


def run_stage2(stage1: Stage1, method: str, share: Share, reuse: bool = False) -> Trained:
    """Train on the samples that a method keeps, without controls. ``reuse``: take a finished stage 2."""
    return train_again(stage1, select_stage2(stage1, method, share), reuse)
