"""Three owners of digits on this machine, each a process with a folder of its own, by the commands that people type."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import decentralized
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.errors import UsageError

DIGITS = {"bonn": (0, 1, 2, 3), "graz": (4, 5, 6), "lyon": (7, 8, 9)}  # most samples of each owner are these
RARELY = 9  # one of so many samples lies with another owner
FLAGS = "--model mlp_smooth --epochs 20 --local_steps 2"
MARK = "demo.txt"
KILLED_AFTER = 40  # rounds


def run_demo(results: Path) -> None:
    """Make keys and a team file, train with a kill on the way, score, and compare with a simulation."""
    folder = results.expanduser().resolve() / "peers-demo"
    if folder.exists() and not (folder / MARK).is_file():
        raise UsageError(f"{folder} exists, and is not that of a demo: choose another --results_dir.")
    shutil.rmtree(folder, ignore_errors=True)
    write_digits(folder)
    print(f"Each of {', '.join(DIGITS)} has a folder in {folder}, with images mostly of three or four classes.")
    print("Each command runs in the folder before its $, and prints paths that begin there.")
    print("Where the owners work side by side, only bonn's output is shown.")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    for name in DIGITS:
        run_command(folder / name, f"key {name} --address {address}" if name == "bonn" else f"key {name}")
    run_command(folder / "bonn", f"team {' '.join(f'../{name}/keys/{name}.card' for name in DIGITS)} {FLAGS}")
    for name in list(DIGITS)[1:]:
        shutil.copy(folder / "bonn" / "team.json", folder / name)
    run_owners(folder, "train team.json --dataset_path images", killed="graz")
    run_owners(folder, "score team.json")
    run_command(folder, f"simulate bonn/team.json {' '.join(f'{name}={name}/images' for name in DIGITS)} --quiet")
    if len({path.read_bytes() for path in folder.glob("**/results/*/**/model.*") if path.parent.name != "alone"}) > 1:
        raise UsageError(f"the model files in {folder} differ: please report this, with your processor and versions.")
    print("\nAll three owners and the simulation have the same model file, although graz was killed.")
    for run in folder.glob("bonn/results/team-*"):
        print(f"bonn's report: {RunFolder(run).report_path}")


def write_digits(folder: Path) -> None:
    """Write scikit-learn's digits as images, in a folder for each owner and class."""
    from PIL import Image
    from sklearn.datasets import load_digits

    digits, names = load_digits(), list(DIGITS)
    for i, (pixels, digit) in enumerate(zip(digits.images, digits.target, strict=True)):
        usual = next(k for k, own in enumerate(DIGITS.values()) if digit in own)
        shift = 1 + i % 2 if i % RARELY == 0 else 0
        owner = names[(usual + shift) % len(names)]
        path = folder / owner / "images" / str(digit) / f"{i}.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray((pixels * 255 / 16).astype("uint8")).save(path)
    (folder / MARK).write_text("python -m peers demo replaces this folder.\n", encoding="utf-8")


@contextlib.contextmanager
def start_command(folder: Path, words: str, is_shown: bool) -> Iterator[subprocess.Popen[bytes]]:
    """Yield the process of a command in a folder, which ends with the block. Unless it is shown, its output goes to
    log.txt there."""
    print(f"\n{folder.name}$ python -m decentralized peers {words}", flush=True)
    paths = [str(Path(decentralized.__file__).parent.parent), *filter(None, [os.environ.get("PYTHONPATH")])]
    with open(folder / "log.txt", "ab") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", "decentralized.peers", *shlex.split(words)], cwd=folder,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(paths)}, stdout=None if is_shown else log,
            stderr=None if is_shown else log,
        )  # fmt: skip
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def run_command(folder: Path, words: str) -> None:
    """Run a command to its end."""
    with start_command(folder, words, is_shown=True) as process:
        process.wait()
        check_processes({folder: process})


def run_owners(folder: Path, words: str, killed: str | None = None) -> None:
    """Run a command of all owners side by side, and show that of the first. One may be killed, and started again."""
    with contextlib.ExitStack() as stack:

        def start(name: str) -> subprocess.Popen[bytes]:
            return stack.enter_context(start_command(folder / name, words, is_shown=name == "bonn"))

        processes = {folder / name: start(name) for name in reversed(DIGITS)}
        while check_processes(processes):
            if killed and any((folder / killed).glob(f"results/*/journal/1/{2 * KILLED_AFTER + 1:08d}-0")):
                processes[folder / killed].kill()
                processes[folder / killed].wait()
                print(f"\n{killed} is killed during the training, and resumes with the same command", end="")
                processes[folder / killed], killed = start(killed), None
                print("\nbonn's output goes on:", flush=True)
            time.sleep(0.05)


def check_processes(processes: dict[Path, subprocess.Popen[bytes]]) -> bool:
    """Return whether any is still running. Raise UsageError where one has failed."""
    for folder, process in processes.items():
        if process.poll():
            raise UsageError(f"the command in {folder} has failed: see above, or log.txt there.")
    return any(process.returncode is None for process in processes.values())
