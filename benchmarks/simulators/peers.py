"""How fast the fleet trains, against the simulations of Flower (https://flower.ai) and pfl-research on the same jobs.

    python -m benchmarks.simulators.peers --flower-python PYTHON --pfl-python PYTHON
        taking turns; five minutes on 2 cores
    python -m benchmarks.simulators.peers    ours alone, without other Pythons

Nothing is installed. Each PYTHON is that of an environment of its own: with torch, safetensors and
"flwr[simulation]>=1.41,<1.43", or with torch, safetensors and "pfl>=0.6,<0.7". pfl needs Python 3.12 or older.

Two jobs, federated averaging with one local epoch a round, batches of 32, SGD with momentum:
compute    16 nodes, the CNN on 3 x 32 x 32, 512 samples each: limited by arithmetic
overhead   256 nodes, a 64-64-10 MLP on digits-sized data, 2 steps a round: limited by everything else
All sides train the same network from the same start on the same batches; that their training losses
after an averaging agree is checked. Start-up is timed apart. Peers train the CNN twice: in PyTorch's
own memory layout, and in channels_last, which the fleet chooses by itself.

A node-step is one SGD step of one node on 32 samples.
"""

from __future__ import annotations

import contextlib
import json
import statistics
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import torch

from decentralized.benchmarks.common import find_free_port, format_machine, machine, median_ratio, spread, take_turns
from decentralized.benchmarks.harness import POSITIVE, Ended, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.simulators.peers_jobs import JOBS, Job
from decentralized.benchmarks.simulators.peers_process import Side
from decentralized.benchmarks.tables import Table
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import cores

OURS, OURS_AMP = "here", "here, --amp"
SAME_LOSS = 1e-3  # relative; what rounding does to two rounds is below 1e-5


@dataclass(frozen=True)
class Peer:
    """Another simulation: the packages that its Python needs, how to install them, and the words after the Python that
    start its side, {threads} of them at once."""

    flag: str
    needed: tuple[str, ...]
    install: str
    words: str


PEERS = {
    "Flower": Peer(
        "--flower-python", ("torch", "safetensors", "flwr", "ray"),
        'torch safetensors "flwr[simulation]>=1.41,<1.43"', "-m benchmarks.simulators.peers_flower {job} {threads}",
    ),
    "pfl-research": Peer(
        "--pfl-python", ("torch", "safetensors", "pfl"), 'torch safetensors "pfl>=0.6,<0.7"',
        "-m torch.distributed.run --master-addr 127.0.0.1 --master-port {port} --nproc-per-node {threads} "
        "-m benchmarks.simulators.peers_pfl {job}",
    ),
}  # fmt: skip


def versions_in(python: str, packages: Sequence[str], flag: str) -> dict[str, str | None]:
    """The versions of these packages in that Python; None for what it lacks."""
    program = (
        "import json, sys\nfrom importlib import metadata\nversions = {}\n"
        "for name in sys.argv[1:]:\n"
        "    try: versions[name] = metadata.version(name)\n"
        "    except metadata.PackageNotFoundError: versions[name] = None\n"
        "print(json.dumps(versions))"
    )
    try:
        done = subprocess.run([python, "-c", program, *packages], capture_output=True, text=True, check=True)
        return json.loads(done.stdout)
    except (OSError, subprocess.CalledProcessError, ValueError) as error:
        raise UsageError(f"{flag} {python}: this is not a Python that runs ({error}).") from error


def commands_of(job: Job, pythons: dict[str, str], threads: int, amp: bool) -> dict[str, list[str]]:
    """What starts each side of a job; the name of a peer's says its memory layout, where the job has images to lay."""
    commands = {}
    for name, python in pythons.items():
        for layout in ("", "channels_last") if job.model == "cnn" else ("",):
            words = PEERS[name].words.format(job=job.name, threads=threads, port=find_free_port()).split()
            side = f"{name}, {layout}" if layout else name
            commands[side] = [python, *words, *layout.split()]
    commands[OURS] = [sys.executable, "-m", "decentralized.benchmarks.simulators.peers_fleet", job.name, str(threads)]
    if amp and job.model == "cnn":
        commands[OURS_AMP] = [*commands[OURS], "amp"]
    return commands


def compare(job: Job, commands: dict[str, list[str]], seconds: float, repeats: int) -> list[dict[str, Any]]:
    """The rows of one job, whose sides take turns."""
    sides: dict[str, Side] = {}
    with contextlib.ExitStack() as running:
        for name, command in commands.items():  # one after the other: each start-up has the machine for itself
            sides[name] = running.enter_context(contextlib.closing(Side(command)))
        turns = take_turns({name: partial(side.turn, seconds) for name, side in sides.items()}, repeats)
    rates = {name: [job.nodes * job.steps * a["rounds"] / a["seconds"] for a in answers]
             for name, answers in turns.items()}  # fmt: skip
    return [
        {
            "job": job.name,
            "side": name,
            "execution": side.about.get("execution", "as shipped"),
            "node_steps_per_second": statistics.median(rates[name]),
            "ahead": None if name in (OURS, OURS_AMP) else median_ratio(rates[OURS], rates[name]),
            "round_seconds": statistics.median(a["seconds"] / a["rounds"] for a in turns[name]),
            "startup_seconds": side.startup_seconds,
            "peak_memory_mib": side.peak_memory_mib,
            "spread": spread(rates[name]),
            "turns": rates[name],
            "second_loss": turns[name][0]["losses"][0],
        }
        for name, side in sides.items()
    ]


def same_job(rows: Sequence[dict[str, Any]]) -> bool:
    """Whether the float32 sides had the same training loss in the second round, the first after an averaging."""
    losses = [row["second_loss"] for row in rows if row["side"] != OURS_AMP]
    return max(losses) - min(losses) <= SAME_LOSS * abs(losses[0])


COLUMNS = {
    "job": (9, lambda r: r["job"]),
    "side": (27, lambda r: r["side"]),
    "execution": (24, lambda r: r["execution"]),
    "node-steps/s": (12, lambda r: f"{r['node_steps_per_second']:.1f}"),
    "ours/its": (8, lambda r: None if r["ahead"] is None else f"{r['ahead']:.2f}"),
    "spread": (6, lambda r: f"{r['spread']:.0%}"),
    "round s": (8, lambda r: f"{r['round_seconds']:.3f}"),
    "start s": (7, lambda r: f"{r['startup_seconds']:.1f}"),
    "peak MiB": (8, lambda r: None if r["peak_memory_mib"] is None else f"{r['peak_memory_mib']:.0f}"),
}
LEGEND = """
ours/its   median over the turns of the ratio within a turn; spread: (largest - smallest) / median of the turns
round s    one round of all nodes, averaging included
start s    from the start of the process to the end of the first round, less a round: with us also the choice
           of the execution by trial
peak MiB   all processes of the side, memory that they share counted once; PyTorch itself included
"""


class Options(OwnOptions):
    flower_python: str | None = option(None, "the Python that has Flower, if not this one", flag="--flower-python")
    pfl_python: str | None = option(None, "the Python that has pfl-research, if not this one", flag="--pfl-python")
    jobs: tuple[str, ...] = option(tuple(JOBS), "those to time", names=JOBS)
    threads: int = option(cores(), "of the fleet, and clients of a peer at once; by default one a core", POSITIVE)
    amp: bool = option(False, "time bfloat16 here as well")
    seconds: float = option(6.0, "of a turn, one round at least", POSITIVE)
    repeats: int = option(3, "turns", POSITIVE)
    out: str = option("results/benchmarks/peers.json", "JSON file to write")


def find(name: str, python: str | None) -> dict[str, str | None]:
    """The versions of what a peer needs in the Python that was named, or in this one; none where this one lacks it."""
    peer = PEERS[name]
    versions = versions_in(python or sys.executable, peer.needed, peer.flag)
    missing = [package for package, version in versions.items() if version is None]
    advice = f"pip install {peer.install} in an environment of its own"
    if missing and python is not None:
        raise UsageError(f"{peer.flag} {python} lacks {', '.join(missing)}: {advice}.")
    if missing:
        print(f"{name} is not in this Python: {advice}, then {peer.flag} ITS_PYTHON; timing without it")
    return {} if missing else versions


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Time each job on all sides that are there. The exit code is 1 where they do not train the same."""
    given = {"Flower": options.flower_python, "pfl-research": options.pfl_python}
    found = {name: versions for name, python in given.items() if (versions := find(name, python))}
    record: dict[str, Any] = {"machine": machine(torch.device("cpu")), "peers": found}
    record |= {"settings": options.list_values(), "rows": [], "same_job": {}}
    yield format_machine(record["machine"])
    for name, versions in found.items():
        yield f"{name}: " + "  ".join(f"{package} {version}" for package, version in versions.items())
    yield LEGEND
    yield Table(list(COLUMNS), widths=[width for width, _ in COLUMNS.values()])
    pythons = {name: given[name] or sys.executable for name in found}
    for job in (JOBS[name] for name in options.jobs):
        rows = compare(job, commands_of(job, pythons, options.threads, options.amp), options.seconds, options.repeats)
        yield from ([text(row) for _, text in COLUMNS.values()] for row in rows)
        record["rows"] += rows
        record["same_job"][job.name] = same_job(rows)
    wrong = [name for name, is_same in record["same_job"].items() if not is_same]
    for name in wrong:
        yield f"WRONG   {name}: the sides' losses in the second round differ, so they do not train the same job"
    yield record
    yield f"\n{options.out}"
    if wrong:
        raise Ended(1)


if __name__ == "__main__":
    raise SystemExit(main())
