"""Store a team of three real owners who were killed in the middle of their rounds, and the result that is due.

    python -m tests.released.interrupted_team     writes tests/released/<commit>/interrupted/

The private keys are stored too, because the owners need them to go on. They were made for this test, and protect
nothing. tests/peers/test_interrupted_team.py finishes the run.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from tests import ROOT
from tests.peers.teams import NAMES, make_patients

OWNERS = NAMES[:3]  # the first one listens, and relays between the other two
TEAM_FLAGS = "--model mlp --optimizer adamw --lr 0.01 --epochs 4 --batch_size 8 --val_fraction 0.2".split()
OWN_FLAGS = "--results_dir . --threads 1 --quiet".split()
# With these PyTorch computes the same bits on every x86 processor.
PORTABLE_KERNELS = {"ATEN_CPU_CAPABILITY": "default", "MKL_CBWR": "COMPATIBLE", "ONEDNN_MAX_CPU_ISA": "SSE41"}
PATIENCE = 300  # seconds; only a command that fails waits so long

PEERS = ["-m", "peers"]
# The same command, killed when it has received the messages of round 11 and has not yet written them down.
PEERS_KILLED = [
    "-c",
    """
import os, signal
from decentralized.peers.__main__ import main
from decentralized.peers.exchange.journal import Journal

write = Journal.write

def write_or_die(journal, place, entry):
    if place >= (1, 21, 0):
        os.kill(os.getpid(), signal.SIGKILL)
    write(journal, place, entry)

Journal.write = write_or_die
main()
""",
]


@contextlib.contextmanager
def start_python(folder: Path, words: list[str]) -> Iterator[subprocess.Popen]:
    """Yield a process of this checkout that works in the team's folder, and ends with the block."""
    environment = {**os.environ, **PORTABLE_KERNELS, "PYTHONPATH": str(ROOT), "OMP_NUM_THREADS": "1"}
    with subprocess.Popen([sys.executable, *words], cwd=folder, env=environment) as process:
        try:
            yield process
        finally:
            process.kill()


def run_peers(folder: Path, *words: str) -> None:
    """Run a command of ``python -m peers`` to its end."""
    with start_python(folder, [*PEERS, *words]) as process:
        assert process.wait(PATIENCE) == 0


def spell_owner_command(command: str, name: str) -> list[str]:
    """Return the words that an owner types after ``python -m peers``."""
    owner_flags = ["--key", f"keys/{name}.key", "--dataset_path", f"{name}.csv", "--run_name", name]
    outputs = ["--checkpoint_every", "4", "--no-plots", "--no-compare_alone"]
    return [command, "team.json", *owner_flags, *outputs, *OWN_FLAGS]


def find_free_address() -> str:
    """Return an address on the loopback at which no process listens."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


def make_team(folder: Path) -> None:
    """Write the owners' tables and keys, and the team file."""
    for k, name in enumerate(OWNERS):
        make_patients(k).to_csv(folder / f"{name}.csv", index=False)
        address = ["--address", find_free_address()] if k == 0 else []
        run_peers(folder, "key", name, *address)
    run_peers(folder, "team", *(f"keys/{name}.card" for name in OWNERS), *TEAM_FLAGS)


def train_until_killed(folder: Path) -> None:
    """Train until the second owner is killed. Kill the others when they wait for it, with messages on their way."""
    with contextlib.ExitStack() as running:
        processes = {}
        for name in OWNERS:
            program = PEERS_KILLED if name == OWNERS[1] else PEERS
            processes[name] = running.enter_context(start_python(folder, program + spell_owner_command("train", name)))
        assert processes[OWNERS[1]].wait(PATIENCE) == -signal.SIGKILL
        time.sleep(3)


def main() -> None:
    """Store the team, and what its simulation computes. Leave out the paths of this machine."""
    commit = subprocess.check_output(["git", "rev-parse", "--short=7", "HEAD"], text=True).strip()
    folder = ROOT / "tests" / "released" / commit / "interrupted"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    make_team(folder)
    train_until_killed(folder)
    tables = [f"{name}={name}.csv" for name in OWNERS]
    run_peers(folder, "simulate", "team.json", *tables, *OWN_FLAGS, "--run_name", "expected")
    for path in folder.glob("*/owner.json"):
        path.write_text(path.read_text().replace(f"{folder}/", ""))
    for path in folder.glob("*/.lock"):  # it names the process that held it
        path.unlink()


if __name__ == "__main__":
    main()
