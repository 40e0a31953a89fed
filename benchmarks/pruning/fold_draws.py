"""Measure how much a correction depends on the draw of the refit's folds. All draws share one stage 1.

    python -m benchmarks.pruning.fold_draws --dataset_path TABLE --true_labels true_label
    python -m benchmarks.pruning.fold_draws --dataset_path TABLE --flip_labels 0.2 --flip_kind pairs

Further flags are those of main_pruned.py.

Averaging five draws narrows the range of accuracies, but gains none. With --seed 21 on an Intel Xeon, the range shrinks
from 0.5 to 0.1 points on SemEval, from 2.4 to 1.8 on TREC, and from 4.4 to 1.4 on soybean, which loses 1.8 on average.
"""

from __future__ import annotations

import dataclasses
from functools import partial
from unittest import mock

from torch import Tensor

from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.pruning.checked_rivals import draw_checks, measure_correction, read_true_labels
from decentralized.benchmarks.tables import Table
from decentralized.extras.checked.refit import checked_correction
from decentralized.scoring.stage1 import open_finished_run
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.random import derive_seed, draw_folds


class Options(FurtherOptions):
    true_labels: str = option("", "column with the true labels; without it, the validation set counts as checked")
    checked: int = option(200, "with --true_labels: rows that are checked", POSITIVE)
    draws: int = option(5, "of the folds", POSITIVE)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Correct and train again under each draw. Print the results in percent, and their range."""
    flags = "--wrong_labels relabel --overwrite --quiet --no-plots".split()
    config = options.parse_further(PruningConfig, *flags, "--results_dir", str(options.folder))
    true_labels = read_true_labels(config, options.true_labels) if options.true_labels else None
    checks = draw_checks(config, true_labels, options.checked, config.seed) if true_labels else "val"
    run = open_finished_run(dataclasses.replace(config, checked_labels=checks))
    results = []
    for draw in range(options.draws):
        with mock.patch.object(checked_correction, "draw_folds", partial(draw_other_folds, draw)):
            results.append(measure_correction(run, true_labels))

    yield Table(["result", "draws", "range"])
    for name in ("right labels after", "refitted", "corrected"):
        values = [100 * result[name] for result in results]
        yield [name, " ".join(f"{value:.1f}" for value in values), f"{max(values) - min(values):.1f}"]


def draw_other_folds(draw: int, samples: int, folds: int, seed: int) -> Tensor:
    """Return the folds of one draw, in place of those of the run's seed."""
    return draw_folds(samples, folds, derive_seed(seed, "draw", draw))


if __name__ == "__main__":
    raise SystemExit(main())
