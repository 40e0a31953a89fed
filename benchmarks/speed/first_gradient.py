"""Count what a reader has to follow from the command line to the first gradient: functions and files of the project.

    python -m benchmarks.speed.first_gradient --model mlp          any flags of main.py; --list names the functions
"""

from __future__ import annotations

import os
import sys
from inspect import CO_OPTIMIZED
from pathlib import Path
from types import FrameType
from typing import Any

from decentralized.benchmarks.harness import Ended, FurtherOptions, Report, benchmark

ROOT = str(Path(__file__).resolve().parents[2]) + os.sep
GRADIENTS = ("backward", "grad", "vjp")  # functions of PyTorch that compute one
STEP = "Fleet.step"  # gradients before it are checks of the network


class FirstGradient(BaseException):
    """Ends the run where the first gradient is computed."""


def find_functions(words: list[str], folder: Path) -> dict[tuple[str, str], int]:
    """Return the functions that main.py calls before the first gradient, by file and name, with the number of calls."""
    from decentralized.main import main

    found: dict[tuple[str, str], int] = {}

    def watch(frame: FrameType, event: str, _: Any) -> None:
        if event != "call" or (frame.f_code.co_flags & CO_OPTIMIZED) == 0:  # a module or the body of a class
            return
        file, name = frame.f_code.co_filename, frame.f_code.co_qualname
        if file.startswith(ROOT) and ".venv" not in file:
            place = (file.removeprefix(ROOT), name)
            found[place] = found.get(place, 0) + 1
        elif name.rpartition(".")[2] in GRADIENTS and "torch" in file and ("workers/worker_vision.py", STEP) in found:
            raise FirstGradient

    sys.setprofile(watch)
    try:
        if code := main([*words, "--quiet", "--no-plots", "--results_dir", str(folder), "--engine", "loop"]):
            raise Ended(code)
    except FirstGradient:
        pass
    finally:
        sys.setprofile(None)
    return found


@benchmark(FurtherOptions, __doc__)
def main(options: FurtherOptions) -> Report:
    """Count the calls. --list is not declared: its parser would load a part of what is counted beforehand."""
    functions = find_functions([word for word in options.further if word != "--list"], options.folder)
    if "--list" in options.further:
        yield from (f"{file}:{name}  {calls}" for (file, name), calls in functions.items())
    named = [place for place in functions if not place[1].endswith(("<lambda>", "comp>", "<genexpr>"))]
    files = {file for file, _ in named}
    yield f"{len(named)} functions in {len(files)} files, {sum(functions.values()):,} calls"


if __name__ == "__main__":
    raise SystemExit(main())
