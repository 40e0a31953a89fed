"""Count the false alarms and the misses of the test of harm, for validation sets of several sizes.

    python -m benchmarks.pruning.harm_errors --model mlp --epochs 15 --val_fraction 0.4 --seeds 3

Each seed trains once on clean labels, and once on confused classes. Its large validation set is a pool, from which the
validation sets are drawn with replacement. Further flags are those of main_pruned.py.

Legend: m training samples, p samples of the pool, v drawn samples, G folds.
"""

from __future__ import annotations

import dataclasses
from typing import NamedTuple

import numpy as np
import torch

from decentralized.attribution import harm
from decentralized.attribution.method import weigh_workers
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.scoring.kfac_scores import score_folds
from decentralized.scoring.method_limits import select_options
from decentralized.scoring.score_cache import HARM_FOLDS
from decentralized.scoring.stage1 import open_stage1
from decentralized.training.runner import each_seed
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.influence import join_parameters
from decentralized.utils.process.progress import ignored
from decentralized.utils.random import numpy_rng

COLUMNS = ("false alarms, clean labels", "false alarms, centred influences", "misses, confused classes")


class Options(FurtherOptions):
    method: str = option("if", "whose influences are tested", names=("if", "kfac"))
    draws: int = option(100, "validation sets of each size for each seed", POSITIVE)


class Design(NamedTuple):
    """Say how a validation set is drawn and divided."""

    samples: int
    folds: int
    is_sorted: bool = False  # by class


DESIGNS = (
    Design(40, 40), Design(143, 143), Design(400, 200), Design(400, 200, is_sorted=True),
    Design(30, 5), Design(60, 10), Design(180, 10), Design(180, 10, is_sorted=True),
)  # fmt: skip
DESIGNS_OF_KFAC = tuple(Design(samples, min(samples, HARM_FOLDS)) for samples in (40, 60, 143, 400))


class SingleSamples(harm.Team):
    """Make each sample of the pool a fold, so that the influences of any fold are a sum."""

    def deal_folds(self, v: int) -> harm.Folds:
        return harm.Folds(v, v, torch.arange(v))


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print the share of the draws in which the test errs."""
    config = options.parse_further(PruningConfig, "--quiet", "--results_dir", str(options.folder))
    designs = DESIGNS if options.method == "if" else DESIGNS_OF_KFAC
    errors: dict[Design, list[list[float]]] = {design: [] for design in designs}
    for clean in each_seed(config):
        confused = dataclasses.replace(clean, flip_labels=0.2, flip_kind="pairs", run_name=f"confused-{clean.seed}")
        clean_mp, labels_p = measure_pool(clean, options.method)
        centred_mp = clean_mp - clean_mp.mean(1, keepdims=True)  # no sample harms at all
        confused_mp, confused_labels_p = measure_pool(confused, options.method)
        for design in designs:
            errors[design].append([
                measure_alarms(clean_mp, labels_p, design, options.draws, clean.seed),
                measure_alarms(centred_mp, labels_p, design, options.draws, clean.seed),
                1 - measure_alarms(confused_mp, confused_labels_p, design, options.draws, clean.seed),
            ])  # fmt: skip
    yield Table(["validation samples", "folds", *COLUMNS])
    for design, rows in errors.items():
        samples = f"{design.samples}, sorted by class" if design.is_sorted else design.samples
        yield [samples, design.folds, *(f"{100 * share:.0f} %" for share in np.mean(rows, axis=0))]


def measure_pool(config: PruningConfig, method: str = "if") -> tuple[np.ndarray, np.ndarray]:
    """Train a run. Return each training sample's influence [m, p] on each sample of the pool, and its labels [p]."""
    run = open_stage1(config).run
    if method == "kfac":
        _, influences = score_folds(run, select_options(config), ignored, run.val_ids.split(1))
        return influences[:, run.job.train_ids].T.numpy(), run.targets_n[run.val_ids].numpy()
    layer = run.last_layer(weigh_workers(run.num_workers, config.target))
    samples = layer.train_features, layer.train_targets, layer.val_features, layer.val_targets
    result = harm.find_harmful_samples(join_parameters(layer.head), *samples, team=SingleSamples())
    return result.influences_mG, layer.val_targets.numpy()


def measure_alarms(influences_mp: np.ndarray, labels_p: np.ndarray, design: Design, draws: int, seed: int) -> float:
    """Return the share of the drawn validation sets with which the test finds harm."""
    generator = numpy_rng(seed, "validation sets")
    alarms = 0
    for _ in range(draws):
        drawn_v = generator.integers(len(labels_p), size=design.samples)
        if design.is_sorted:
            drawn_v = drawn_v[np.argsort(labels_p[drawn_v], kind="stable")]
        folds = [influences_mp[:, drawn_v[fold :: design.folds]].sum(1) for fold in range(design.folds)]
        alarms += harm.is_beyond_chance(harm.count_significant(np.stack(folds, 1), design.samples))
    return alarms / draws


if __name__ == "__main__":
    raise SystemExit(main())
