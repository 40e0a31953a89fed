"""Measure what the pictures and the report add to a short command, in processor seconds.

    python -m benchmarks.speed.drawing

Each command runs in a new process and a new folder, in turns with and without --no-plots. With plots, main.py also
trains each worker alone for its overview, so it is compared with --no-plots --compare_alone too.
"""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.speed.whole import ROOT, processor_seconds
from decentralized.benchmarks.tables import Table

AIM = 1.35  # times as long as without plots
COMMANDS = {
    "main": "main.py --model mlp",
    "pruned": "main_pruned.py --model mlp --pruning_algorithm if --train_ratio 0.2",
}
WITHOUT_PLOTS = {"main": ("--no-plots", "--no-plots --compare_alone"), "pruned": ("--no-plots",)}


class Options(OwnOptions):
    commands: tuple[str, ...] = option(tuple(COMMANDS), "the commands to measure", choices=tuple(COMMANDS))
    turns: int = option(5, "how often each command runs; the median counts", POSITIVE)
    epochs: int | None = option(None, "epochs of each training, in the place of the default", POSITIVE)
    out: str = option("results/benchmarks/drawing.json", "JSON file to write")


def time_command(words: Sequence[str], scratch: Path) -> tuple[float, int]:
    """Run a command. Return the processor seconds of all its processes, and the number of pictures that it left."""
    results = Path(tempfile.mkdtemp(dir=scratch))
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}  # compiling is no part of a user's later commands
    before = processor_seconds()
    command = [sys.executable, *words, "--results_dir", str(results)]
    subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, check=True)
    return processor_seconds() - before, len(list(results.rglob("*.png")))


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Time each command with and without plots."""
    yield Table(["command", "pictures", "seconds", "compared with", "seconds", "ratio", f"at most {AIM}"])
    rows = []
    for name in options.commands:
        words = COMMANDS[name].split()
        if options.epochs:
            words += ["--epochs", str(options.epochs)]
        with_plots = []
        without_plots: dict[str, list[float]] = {flags: [] for flags in WITHOUT_PLOTS[name]}
        for _ in range(options.turns):
            seconds, pictures = time_command(words, options.folder)
            with_plots.append(seconds)
            for flags, times in without_plots.items():
                times.append(time_command([*words, *flags.split()], options.folder)[0])
        for flags, times in without_plots.items():
            seconds, baseline = statistics.median(with_plots), statistics.median(times)
            ratio = seconds / baseline
            verdict = "met" if ratio <= AIM else "missed"
            yield [words[0], pictures, f"{seconds:.1f}", flags, f"{baseline:.1f}", f"{ratio:.2f}", verdict]
            record = {"command": name, "pictures": pictures, "compared_with": flags, "ratio": ratio}
            rows.append(record | {"with_plots": with_plots, "without_plots": times})
    yield {"rows": rows}


if __name__ == "__main__":
    raise SystemExit(main())
