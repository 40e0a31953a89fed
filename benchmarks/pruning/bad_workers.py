"""Compare prunings with dropping exactly the flipped samples, where whole workers have flipped labels.

    python -m benchmarks.pruning.bad_workers --model mlp --bad_data 2:label_flip --seeds 5

Each pruning keeps the share of the samples that were not flipped. Further flags are those of main_pruned.py.
"""

from __future__ import annotations

import dataclasses

import numpy as np
import torch

from decentralized.benchmarks.common import cell
from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark
from decentralized.benchmarks.tables import Table
from decentralized.pruning.jobs.prune import run_stage2
from decentralized.pruning.stage2.placed_plan import resolve_plan
from decentralized.pruning.stage2.stage2_record import Origin, Stage2
from decentralized.pruning.stage2.stage2_run import train_by_plan
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.training.runner import each_seed
from decentralized.utils.config.pruning_flags import PruningConfig

DEFAULTS = ("--bad_data", "1:label_flip", "--pruning_algorithm", "if", "--quiet")
EXACT = "without the flipped samples"


@benchmark(FurtherOptions, __doc__)
def main(options: FurtherOptions) -> Report:
    """Print the mean accuracies, and their differences from the exact removal with 95 % intervals over the seeds."""
    config = options.parse_further(PruningConfig, *DEFAULTS, "--results_dir", str(options.folder))
    results = [measure_choices(open_stage1(of_seed)) for of_seed in each_seed(config)]
    yield Table(["choice", "accuracy", "minus the exact removal"])
    for name in results[0]:
        differences = [result[name] - result[EXACT] for result in results]
        yield [name, f"{100 * np.mean([result[name] for result in results]):.1f}", cell(differences, 100, 1)]


def measure_choices(stage1: Stage1) -> dict[str, float]:
    """Return the test accuracy of each choice."""
    ids = stage1.job.train_ids
    sound_ids = ids[~torch.isin(ids, torch.tensor(stage1.job.corruption["flipped"]))]
    share = len(sound_ids) / len(ids)
    summaries = {"all samples": stage1.summary}
    for scope in ("worker", "global"):
        config = dataclasses.replace(stage1.config, prune_scope=scope, selection="cover")
        variant = dataclasses.replace(stage1, config=config)
        summaries[f"{scope}, cover"], _ = run_stage2(variant, "if", share)
    plan = resolve_plan(variant, Stage2(Origin("if", share), sound_ids))
    plan = dataclasses.replace(plan, run_dir=stage1.folder / "stage2_exact")
    summaries[EXACT], _ = train_by_plan(variant, plan, reuse=False)
    return {name: summary["test_accuracy"] for name, summary in summaries.items()}


if __name__ == "__main__":
    raise SystemExit(main())
