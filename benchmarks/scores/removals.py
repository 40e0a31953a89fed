"""How far do scores reach? Groups of up to 40 % of the samples, random and lowest-scored: predicted and actual.

    python -m benchmarks.scores.removals                     digits, MLP, 40 groups, two seeds; a quarter of an hour
    python -m benchmarks.scores.removals --model cnn_smooth --lr 0.1

First table: the LDS of each method where so large a share of the samples is masked. Second table: by how much the
validation loss F falls when the lowest-scored samples of a method are masked, as its scores say and as retraining says
(only the sums of ``cascade`` are in units of F); the lower the actual change, the better the method prunes. Further
flags are those of main_pruned.py. Means over seeds with 95 % t intervals.
"""

from __future__ import annotations

import dataclasses
from typing import Any

import torch

from decentralized.benchmarks.common import cell
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.scores.stages import COMMON, METHODS, open_stages, parse_temporary
from decentralized.benchmarks.tables import Table
from decentralized.scoring.audit import measure_changes
from decentralized.scoring.retrain import draw_groups
from decentralized.scoring.stage1 import Stage1
from decentralized.utils.statistics import lds

SHARES = (0.05, 0.1, 0.2, 0.4)


class Options(FurtherOptions):
    runs: int = option(2, "seeds", POSITIVE)
    out: str = option("results/benchmarks/removals.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure each seed."""
    config = dataclasses.replace(parse_temporary(options, "--model", "mlp", *COMMON), methods=METHODS)
    record = [measured(stage1) for stage1 in open_stages(config, options.runs, config.seed)]
    yield from report_tables(record)
    yield {"settings": config.changing_results(), "runs": record}


def measured(stage1: Stage1) -> dict[str, Any]:
    """One seed: by share the LDS of each method, and the change of F without its lowest-scored samples."""
    ids = stage1.job.train_ids
    scores = {method: stage1.scores(method)[0] for method in METHODS}
    found: dict[str, Any] = {"seed": stage1.config.seed, "lds": {}, "lowest": {}}
    for share in SHARES:
        stage1.config = dataclasses.replace(stage1.config, audit_fraction=share)
        groups_Mg = draw_groups(stage1)
        actual_M, *_ = measure_changes(stage1, groups_Mg)
        found["lds"][str(share)] = {
            method: lds(scores_n[groups_Mg].sum(1).numpy(), actual_M)[0] for method, scores_n in scores.items()
        }
        count = groups_Mg.shape[1]
        lowest_Mg = torch.stack([ids[scores_n[ids].argsort(stable=True)[:count]] for scores_n in scores.values()])
        changes_M, full, _ = measure_changes(stage1, lowest_Mg)
        found["lowest"][str(share)] = {
            method: {"predicted": float(scores[method][lowest_g].sum()), "actual": float(change)}
            for method, lowest_g, change in zip(METHODS, lowest_Mg, changes_M, strict=True)
        }
        found["full"] = full
    return found


def report_tables(record: list[dict[str, Any]]) -> Report:
    """Yield both tables."""
    yield Table(["masked at random", *(f"LDS of {m}" for m in METHODS)])
    for share in SHARES:
        yield [f"{share:.0%}", *(cell([run["lds"][str(share)][m] for run in record], digits=2) for m in METHODS)]
    yield f"\nF of the whole run: {cell([run['full'] for run in record])}\n"
    yield Table(["lowest-scored masked", "cascade predicts", *(f"change of F, by {m}" for m in METHODS)])
    for share in SHARES:
        lowest = [run["lowest"][str(share)] for run in record]
        actual = [cell([of[m]["actual"] for of in lowest]) for m in METHODS]
        yield [f"{share:.0%}", cell([of["cascade"]["predicted"] for of in lowest]), *actual]


if __name__ == "__main__":
    raise SystemExit(main())
