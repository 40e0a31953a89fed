"""Divide an experiment into jobs for a cluster's queue: ``--list`` prints their commands, and ``--job`` runs one.

A job is one stage 1 with all its prunings. Its command is that of the whole experiment with a number, so it finds the
same settings and folders. It writes only into its own run, and leaves the table to the command without a number.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Sequence
from typing import Any

from decentralized.experiments.cell_folders import split_seeds
from decentralized.experiments.cell_needs import introduce_settings
from decentralized.experiments.cell_runner import name_progress, run_cells
from decentralized.experiments.cells import Cell
from decentralized.experiments.experiment_plan import Plan
from decentralized.experiments.several_values import (
    GRID_FLAGS,
    has_several_values,
    read_job_flags,
    remove_flags,
    spell_settings,
)
from decentralized.training.storage.resolve import resolve_config
from decentralized.training.storage.run_folder import name_run
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.process.shell_words import join_words
from decentralized.utils.wording import count_noun

MakePlan = Callable[[Sequence[str]], Plan[Any]]


def serve_jobs(argv: Sequence[str], program: str, kind: type[Config], make_plan: MakePlan) -> int:
    """Follow ``--list`` or ``--job``, and return the exit code."""
    flags = read_job_flags(argv)
    words = remove_flags(argv, GRID_FLAGS)
    if "list" in flags and "job" in flags:
        raise UsageError("--list and --job contradict each other: remove one of them.")
    if "job" in flags:
        run_job(words, flags["job"], kind, make_plan)
    else:
        print_jobs(words, find_typed_program(argv) or program, kind, make_plan)
    return 0


def print_jobs(words: Sequence[str], program: str, kind: type[Config], make_plan: MakePlan) -> None:
    """Print the command of each job, one in a line. Say which command collects them."""
    if any("\n" in word or "\r" in word for word in words):
        raise UsageError("--list prints one line for each job, so no value may contain a line break.")
    with contextlib.redirect_stdout(sys.stderr):  # a shell would run what the user's own files print
        if has_several_values(words, kind):
            count = len(list_jobs(make_plan(words)))
            jobs = [[*words, "--job", str(number)] for number in range(1, count + 1)]
            last_words = remove_flags(words, ["overwrite"])
        else:
            jobs, last_words = divide_seeds(words, kind)
    for job in jobs:
        print(f"{program} {join_words(job)}")
    say(f"{count_noun(len(jobs), 'job')}; afterwards, collect the results with: {program} {join_words(last_words)}")


def divide_seeds(words: Sequence[str], kind: type[Config]) -> tuple[list[list[str]], list[str]]:
    """Return the flags of each seed of an ordinary run, and the flags that then sum them up."""
    config = resolve_config(parse(kind, words, ""), words)
    if config.seeds == 1:
        raise UsageError("--list needs several runs: give --seeds, or several values, such as --mode ring all.")
    shared = remove_flags(words, ["seed", "seeds", "run_name", "resume", "overwrite"])
    name = name_run(config)
    jobs = []
    for seed in range(config.seed, config.seed + config.seeds):
        place = spell_settings({"seed": seed, "run_name": f"{name}/seed-{seed}"})
        jobs.append([*shared, *place, "--overwrite" if config.overwrite else "--resume"])
    place = spell_settings({"seed": config.seed, "seeds": config.seeds, "run_name": name})
    return jobs, [*shared, *place, "--resume"]


def find_typed_program(argv: Sequence[str]) -> str | None:
    """Return the words before the flags, such as "python ../main.py"; None if Python code has passed the flags."""
    if "--list" in sys.argv and sys.orig_argv[-len(argv) :] == sys.argv[1:]:
        return join_words(sys.orig_argv[: -len(argv)])
    return None


def list_jobs(plan: Plan[Any]) -> list[Cell]:
    """Return a cell for each stage 1."""
    return [job for cell in plan.cells for job in split_seeds(cell, has_seed_folders=False)]


def run_job(words: Sequence[str], number: int, kind: type[Config], make_plan: MakePlan) -> None:
    """Train what is missing of one job. The first has the number 1."""
    if not has_several_values(words, kind):
        raise UsageError("--job needs a flag with several values: --list prints the command of each job.")
    plan = make_plan(words)
    jobs = list_jobs(plan)
    if not 1 <= number <= len(jobs):
        raise UsageError(f"--job {number}: the jobs of this experiment have the numbers 1 to {len(jobs)}.")
    job = jobs[number - 1]
    say(name_progress(jobs, number - 1))
    introduce_settings([job], plan.work)
    run_cells([job], plan.work.run_cell)
    print(f"job {number} of {len(jobs)} is finished")
