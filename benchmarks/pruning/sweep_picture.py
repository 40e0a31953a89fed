"""Draw the results of benchmarks.pruning.against_cover as a sweep: random, cover and grown in one picture.

    python -m benchmarks.pruning.sweep_picture --picture sweep.png
"""

from __future__ import annotations

import statistics
from pathlib import Path
from typing import Any

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.pruning.against_cover import ALL, SELECTIONS, name_result
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_json
from decentralized.visualization.drawing.style import save
from decentralized.visualization.plots.audit_plots import draw_sweep


class Options(OwnOptions):
    results: str = option("results/benchmarks/growing.json", "JSON file that against_cover wrote")
    picture: str = option("results/benchmarks/growing.png", "picture to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Write the picture, and say where."""
    folder = RunFolder(options.folder)
    write_json(folder.sweep_path, make_sweep_record(read_json(Path(options.results))))
    Path(options.picture).parent.mkdir(parents=True, exist_ok=True)
    save(draw_sweep(folder.read_sweep()), Path(options.picture))
    yield f"picture: {options.picture}"


def make_sweep_record(measured: dict[str, Any]) -> dict[str, Any]:
    """Return the results as sweep.json holds them, with a method for each selection."""
    results = measured["results"]
    key = f"test_{measured['metric']['name']}"
    methods = {}
    for selection in SELECTIONS:
        name = selection if selection == "random" else f"{measured['method']} ({selection})"
        by_share = [results[name_result(selection, share)] for share in measured["shares"]]
        methods[name] = {key: list(map(statistics.fmean, by_share)), f"{key}_std": list(map(measure_spread, by_share))}
    return {
        "seeds": len(results[ALL]),
        "ratios": measured["shares"],
        "methods": methods,
        "stage1": {key: statistics.fmean(results[ALL]), f"{key}_std": measure_spread(results[ALL])},
        "metric": measured["metric"],
    }


def measure_spread(values: list[float]) -> float:
    """Return the standard deviation over seeds; 0 of a single seed."""
    return statistics.stdev(values) if len(values) > 1 else 0.0


if __name__ == "__main__":
    raise SystemExit(main())
