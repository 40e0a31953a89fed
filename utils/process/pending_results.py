"""Results that are still to be computed elsewhere: a command then ends with an exit code of its own."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TypeVar

from decentralized.utils.process.shell_words import join_words

T = TypeVar("T")
R = TypeVar("R")

AWAITS = 75  # the exit code of a command that waits (EX_TEMPFAIL of sysexits.h: try again later)
MOST_PARTS = 1000  # of an array: SLURM takes no more unless its administrator says so


class ResultsMissing(Exception):  # noqa: N818, nothing is wrong
    """Job files have to be run by the user. ``missing``: for each folder, how many have no result, and of how many.
    ``again``: the command that continues with the results."""

    def __init__(self, missing: dict[Path, tuple[int, int]], again: str = "The same command"):
        super().__init__("results are missing")
        self.missing, self.again = missing, again

    def what_to_do(self) -> str:
        """Return the lines that the command prints."""
        count, recipes = (sum(counts) for counts in zip(*self.missing.values(), strict=True))
        command = f"python -m training.job {join_words(self.missing)}"
        parts = min(MOST_PARTS, recipes)
        log = shlex.quote(f"{next(iter(self.missing))}/part-%a.log")
        task = shlex.quote(f"{command} --part $SLURM_ARRAY_TASK_ID/{parts}")
        return (
            f"{count} of {recipes} results are missing. Run the job files in this project's folder on any machine, one "
            f"after another or as a SLURM array:\n\n  {command}\n  sbatch --array=0-{parts - 1} --output={log} --wrap "
            f"{task}\n\n{self.again} collects the results and continues."
        )


def run_each(work: Callable[[T], R], items: Iterable[T]) -> list[R]:
    """Call ``work`` for each item, also after one whose results are missing, and return what it returns. Raises one
    :class:`ResultsMissing` for all items."""
    ended: list[R] = []
    missing: dict[Path, tuple[int, int]] = {}
    for item in items:
        try:
            ended.append(work(item))
        except ResultsMissing as found:
            missing |= found.missing
    if missing:
        raise ResultsMissing(missing)
    return ended
