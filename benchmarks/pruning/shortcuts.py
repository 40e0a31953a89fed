"""Audit DICE and Delete with and without the shortcuts of a large run, on a run that is small enough to retrain.

    python -m benchmarks.pruning.shortcuts --dataset_path DATA --model mlp    any flags of main_pruned.py

DICE draws validation samples only where there are more than 1,000.
"""

from __future__ import annotations

import shutil
from collections import defaultdict
from unittest import mock

import numpy as np

from decentralized.benchmarks.common import cell
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.scores.stages import open_stages, parse_temporary
from decentralized.benchmarks.tables import Table
from decentralized.scoring import recorded_run
from decentralized.scoring.audit import audit
from decentralized.storage.folder_reader import RunFolder


class Options(FurtherOptions):
    runs: int = option(3, "seeds", POSITIVE)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Tabulate the rank correlations with the same retrainings."""
    config = parse_temporary(options, "--audit", "--methods", "dice", "delete", "--audit_queries", "0")
    correlations: dict[tuple[str, bool], list[float]] = defaultdict(list)
    for stage1 in open_stages(config, options.runs, config.seed):
        for is_large in (False, True):
            shutil.rmtree(RunFolder(stage1.folder).influence_path, ignore_errors=True)
            with mock.patch.object(recorded_run, "is_large_run", return_value=is_large):
                for method, result in audit(stage1)["methods"].items():
                    correlations[method, is_large].append(result["lds"])
    yield Table(["method", "exact", "with shortcuts", "difference"])
    for method in config.methods:
        exact, short = correlations[method, False], correlations[method, True]
        yield [method, f"{np.mean(exact):.3f}", f"{np.mean(short):.3f}", cell(np.subtract(short, exact).tolist())]


if __name__ == "__main__":
    raise SystemExit(main())
