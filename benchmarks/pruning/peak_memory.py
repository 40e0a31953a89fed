"""Measure the peak memory of stage 1 and of each scoring method on the CPU, beside what the memory check expects.

    python -m benchmarks.pruning.peak_memory      10 ResNet18 workers; needs 8 GB

Further flags are those of main_pruned.py. Each step runs in a fresh process. Its peak is counted on top of the loaded
libraries, data and network. A matrix holds the parameters of all workers.
"""

from __future__ import annotations

from collections.abc import Callable

from decentralized.benchmarks.common import Probe
from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.pruning.cover_cost import watch_memory
from decentralized.benchmarks.scores.stages import parse_temporary
from decentralized.benchmarks.tables import Table
from decentralized.scoring.scoring_needs import estimate_scoring
from decentralized.scoring.stage1 import open_stage1, run_stage1
from decentralized.training.setup.build import build
from decentralized.utils.config.pruning_flags import PruningConfig

STEPS = ("stage1", "if", "delete", "dice", "cascade")
DEFAULTS = "--model resnet18 --num_workers 10 --partition iid --max_train 240 --val_fraction 0.03 --batch_size 8"
SHORT = "--epochs 1 --lr 0.001 --dice_rounds 2 --delete_checkpoints 2 --device cpu --threads 1"


class Options(FurtherOptions):
    steps: tuple[str, ...] = option(STEPS, "what is measured", names=STEPS)
    out: str = option("results/benchmarks/peak_memory.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train once, and score by each method."""
    config = parse_temporary(options, *DEFAULTS.split(), *SHORT.split(), "--audit")  # under which all options count
    results = {}
    yield Table(["step", "peak, matrices", "peak, GB", "minimum, GB", "estimate, GB"])
    for step in options.steps:
        with Probe(prepare_step, config, step) as probe:
            results[step] = probe()
        yield [step, *(f"{value:.1f}" for value in results[step].values())]
        yield results


def prepare_step(config: PruningConfig, step: str) -> Callable[[], dict[str, float]]:
    """Return the function that measures a step."""
    job = build(config)
    workers = config.num_workers
    needs = estimate_scoring(config, job, "noprune" if step == "stage1" else step)

    def measure_peak() -> dict[str, float]:
        with watch_memory() as sizes:
            if step == "stage1":
                run_stage1(config)
            else:
                open_stage1(config).scores(step)
        peak = max(sizes) - sizes[0]
        return {
            "matrices": peak / (workers * job.initial_ND[0].nbytes),
            "peak": peak / 1e9,
            "minimum": (workers * needs.least + needs.passes[0]) / 1e9,
            "estimate": (workers * needs.most + needs.passes[1]) / 1e9,
        }

    return measure_peak


if __name__ == "__main__":
    raise SystemExit(main())
