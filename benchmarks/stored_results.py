"""Store each number of a long benchmark, so that the same command continues."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from decentralized.storage.run_files import read_json, write_json
from decentralized.utils.errors import UsageError

Value = TypeVar("Value")


def load_result(folder: Path, name: str, measure: Callable[[], Value]) -> Value:
    """Return a stored result. Measure and store it if it is missing."""
    path = folder / f"measured-{name}.json"
    if not path.is_file():
        with contextlib.redirect_stdout(sys.stderr):
            write_json(path, {"value": measure()})
    return read_json(path)["value"]


def time_command(module: str, flags: list[str]) -> float:
    """Return the processor seconds of a command in a process of its own."""
    before = os.times()
    if subprocess.call([sys.executable, "-m", f"decentralized.{module}", *flags], stdout=sys.__stderr__):
        raise UsageError(f"{module} has failed. The same command continues the benchmark.")
    after = os.times()
    return after.children_user + after.children_system - before.children_user - before.children_system
