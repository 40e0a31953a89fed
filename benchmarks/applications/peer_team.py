"""A whole team of real owners on one machine, by their commands. It needs root, for network namespaces.

    python -m benchmarks.applications.peer_team                  16 owners, in about four minutes
    python -m benchmarks.applications.peer_team --owners 4

Each owner has a namespace, an address and a part of the digits, and trains an MLP of 19 kB on a ring. The processor
time of a round is taken in the middle of the run, and includes its local step, its journal and its mailboxes.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import decentralized
from decentralized.benchmarks.applications.peer_links import compare_bytes
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.namespaces import can_make_namespaces, make_namespaces
from decentralized.benchmarks.tables import Table
from decentralized.utils.errors import UsageError

Process = subprocess.Popen[bytes]
FLAGS = {"model": "mlp", "epochs": 1000.0, "eval_every": 1000, "dataset_name": "imagefolder"}


class Options(OwnOptions):
    """Declare the flags."""

    owners: int = option(16, "size of the team", (lambda count: 2 <= count <= 32, "from 2 to 32"))
    rounds: int = option(300, "rounds of the training", (lambda count: 100 <= count <= 1000, "from 100 to 1000"))


def write_team(folder: Path, addresses: Sequence[str], rounds: int) -> list[Path]:
    """Write the team's file and a folder for each owner, with its key and its images. Return these folders."""
    from PIL import Image
    from sklearn.datasets import load_digits

    from decentralized.peers.links.owner_keys import make_key
    from decentralized.peers.team_file import make_team

    homes, digits = [folder / f"owner{k}" for k in range(len(addresses))], load_digits()
    cards = [make_key(home.name, address, home / "keys").card for home, address in zip(homes, addresses, strict=True)]
    make_team(folder / "team.json", cards, FLAGS | {"max_rounds": rounds}, secure_aggregation=False)
    for i, (pixels, digit) in enumerate(zip(digits.images, digits.target, strict=True)):
        path = homes[i % len(homes)] / "images" / str(digit) / f"{i}.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray((15 * pixels).astype("uint8")).save(path)
    return homes


def measure_at_round(home: Path, processes: Sequence[Process], r: int) -> float:
    """Wait until an owner has ended a round, and return the processor seconds of all so far."""
    while not (home / "results" / "run" / "journal" / "1" / f"{2 * r + 1:08d}-0").exists():
        if any(process.poll() for process in processes):
            raise UsageError("an owner has failed: run its command to see why.")
        time.sleep(0.02)
    stats = [Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split() for process in processes]
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train, and compare the owners' files and summaries with what was observed."""
    from decentralized.storage.folder_reader import RunFolder
    from decentralized.storage.run_files import read_result

    if not can_make_namespaces():
        raise UsageError("this benchmark makes network namespaces, which needs Linux, iproute2 and root.")
    count, first, last = options.owners, options.rounds // 10, options.rounds - 30
    words = "-m decentralized.peers train ../team.json --dataset_path images --run_name run --no-plots"
    settings = os.environ | {"PYTHONPATH": str(Path(decentralized.__file__).parent.parent)}
    with make_namespaces(count) as machines, contextlib.ExitStack() as stack:
        homes = write_team(options.folder, [f"{machines.get_address(k)}:7400" for k in range(count)], options.rounds)
        processes, begun = [], time.monotonic()
        for k, home in enumerate(homes):
            command, quiet = [*machines.get_prefix(k), sys.executable, *words.split()], subprocess.DEVNULL
            command.append("--no-compare_alone")
            processes.append(subprocess.Popen(command, cwd=home, env=settings, stdout=quiet, stderr=quiet))
            stack.callback(processes[-1].wait)
            stack.callback(processes[-1].kill)
        before, after = (measure_at_round(homes[0], processes, r) for r in (first, last))
        stages = [RunFolder(home / "results" / "run").stage1 for home in homes]
        ended = [stage for stage, process in zip(stages, processes, strict=True) if process.wait() == 0]
        teams = [read_result(stage)["team"] for stage in stages]
        difference = compare_bytes(machines, [{"bytes": (one["sent_bytes"], one["received_bytes"])} for one in teams])
    models = len({stage.model_path.read_bytes() for stage in ended})
    yield Table(["measured", "figure", "aim"], [
        ["owners that finished", f"{len(ended)} of {count}, in {time.monotonic() - begun:.0f} s", "all"],
        ["different model files", str(models), "1"],
        ["test accuracy", f"{100 * teams[0]['value']:.1f} %", None],
        ["processor time of a round", f"{1000 * (after - before) / count / (last - first):.1f} ms an owner", "20 ms"],
        ["bytes of the summaries against the interfaces'", difference, "10 %"],
    ])  # fmt: skip


if __name__ == "__main__":
    raise SystemExit(main())
