"""How well do scores predict retraining under each algorithm? The LDS of every method, on the digits.

    python -m benchmarks.scores.algorithms_lds                         8 workers, MLP, 40 groups of 5 %; minutes
    python -m benchmarks.scores.algorithms_lds --model cnn_smooth --algorithms D2 gossip

For each algorithm whose rounds are linear: main_pruned.py --audit with the same data, shards, groups and learning rate.
Prints the LDS and its 95 % bootstrap interval over groups. Further flags are those of main_pruned.py; what is there is
not retrained.
"""

from __future__ import annotations

from pathlib import Path

from decentralized import main_pruned
from decentralized.benchmarks.common import format_interval
from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.settings import ALGORITHMS, Changes, name_folder, run_quietly, spell_changes
from decentralized.benchmarks.tables import Table
from decentralized.storage.run_files import read_json

METHODS = ("cascade", "dice", "delete", "if")
COMMON = ("--audit", "--methods", *METHODS, "--model", "mlp", "--epochs", "12", "--objective", "loss")
RUNS: dict[str, Changes] = {
    **{name: changes for name, changes in ALGORITHMS.items() if "CHOCO" not in name and "DiLoCo" not in name},
    "gossip, Nesterov": {"optimizer": "nesterov"},
    "CHOCO, all floats": {"protocol": "choco", "compression": "none"},
    "DiLoCo, 5 steps of SGD": {"protocol": "diloco", "local_steps": 5, "lr": 0.02},
    "FedAvg, server momentum": {"protocol": "fedavg", "server_momentum": 0.5},
}


class Options(FurtherOptions):
    algorithms: tuple[str, ...] = option(tuple(RUNS), "those to audit", choices=RUNS)
    results_dir: str = option("results/algorithms_lds", "folder of all runs")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Audit each algorithm."""
    yield Table(["algorithm", "validation loss", *METHODS])
    for name in options.algorithms:
        place = ["--results_dir", options.results_dir, "--run_name", name_folder(name)]
        run_quietly(main_pruned.main, [*COMMON, *spell_changes(RUNS[name]), *options.further, *place])
        record = read_json(Path(options.results_dir, name_folder(name), "audit.json"))
        audited = {title.removesuffix("_published"): entry for title, entry in record["methods"].items()}
        entries = [audited[method] for method in METHODS]
        yield [name, f"{record['full']:.3f}", *(format_interval([one["lds"], *one["interval"]]) for one in entries)]


if __name__ == "__main__":
    raise SystemExit(main())
