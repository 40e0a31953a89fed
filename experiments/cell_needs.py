"""Estimate the time and the memory of cells, and how many of them run side by side."""

from __future__ import annotations

import contextlib
import dataclasses
import math
import os
import time
import warnings
from collections.abc import Sequence
from typing import NamedTuple

import torch

from decentralized.experiments.cell_work import Work
from decentralized.experiments.cells import Cell
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.run_start import describe_data, describe_model
from decentralized.training.setup.build import build
from decentralized.training.setup.memory_check import check_memory, estimate_cell
from decentralized.training.storage.listed_copies import list_data_notes
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import refuse_without_memory
from decentralized.utils.process.machine import cores, free_memory
from decentralized.utils.process.progress import say, say_once
from decentralized.utils.wording import count_noun
from decentralized.workers.tuning import PART_PRODUCTS

PROCESS_BYTES = 1e9  # of Python with its libraries
SECONDS_AROUND = 0.5  # to build, test and store a training
EVALUATION = 1.2  # the time of a run over the time of its steps


class Needs(NamedTuple):
    """Hold how many cores a training keeps busy, its memory in bytes, and its seconds."""

    cores: int
    memory: float
    seconds: float


def plan_cells(cells: Sequence[Cell], work: Work, is_in_process: bool) -> list[Cell]:
    """Say how much work the cells are, and return them with the cluster and the threads that fill this machine.

    ``is_in_process``: start no processes unless ``--cluster`` asks for them.
    """
    first = cells[0].config
    if "RANK" in os.environ:
        raise UsageError("torchrun trains one run: give each flag one value, or use --cluster without torchrun.")
    if first.cluster == "recipes":
        raise UsageError("--cluster recipes is not available for several values: --list prints a command for each run.")
    trainings = work.count_trainings(first)
    finished = {cell.name: 0 if first.overwrite else work.count_finished(cell.config) for cell in cells}
    done = sum(finished.values())
    line = f"the experiment needs {count_noun(trainings * len(cells), 'training')}"
    say(f"{line}; {done} already finished" if done else line)
    if first.cluster and not first.cluster.startswith("local:"):  # other machines, of which nothing is known here
        return list(cells)

    of_setting = introduce_settings(cells, work)
    waiting = [cell for cell in cells if finished[cell.name] < trainings and str(cell.settings) in of_setting]
    if not waiting:
        return list(cells)
    needs = [of_setting[str(cell.settings)] for cell in waiting]
    processes = 1 if is_in_process or first.threads else count_processes(needs)  # --threads limits the whole command
    if first.cluster:
        processes = min(len(needs), int(first.cluster.removeprefix("local:")))
    shares_left = [1 - finished[cell.name] / trainings for cell in waiting]
    seconds = sum(share * need.seconds for share, need in zip(shares_left, needs, strict=True))
    seconds *= work.estimate_cost(first) / processes
    side_by_side = f", with {processes} runs at a time" if processes > 1 else ""
    say(f"this takes roughly {format_duration(seconds)}{side_by_side}")
    if first.cluster or processes == 1:
        return list(cells)
    placement = {"cluster": f"local:{processes}", "threads": max(need.cores for need in needs)}
    return [dataclasses.replace(cell, config=dataclasses.replace(cell.config, **placement)) for cell in cells]


def introduce_settings(cells: Sequence[Cell], work: Work) -> dict[str, Needs]:
    """Print the data and the network of each setting, and return what it needs. A faulty one is left out."""
    of_setting = {}
    for setting, cell in {str(cell.settings): cell for cell in cells}.items():
        with contextlib.suppress(UsageError), refuse_without_memory():  # the cell reports it in its turn
            job = build(resolve_workers(cell.config))
            check_memory(job)
            if not cell.config.quiet:
                say_once(f"data      {describe_data(job)}")
                say_once(f"model     {describe_model(job)}")
            for line in [*(f"left out: {note}" for note in job.dataset.skipped), *list_data_notes(job)]:
                say_once(line)
            work.introduce(job)
            of_setting[setting] = measure_needs(job)
            job.engine.close()
    return of_setting


def measure_needs(job: Job) -> Needs:
    """Return what a training needs. Its seconds are timed, and serve only for a message."""
    config, protocol = job.config, load_protocol(job.config)
    if job.execution.device != "cpu":
        busy_cores = cores()  # so that it has the GPU to itself
    elif config.threads:
        busy_cores = config.threads
    elif job.engine.batched or config.batch_size * job.sample_products < PART_PRODUCTS:
        busy_cores = 1  # small steps spend their time in the interpreter
    else:
        busy_cores = min(cores(), protocol.workers_at_once(config) * job.execution.batch_parts)
    memory = PROCESS_BYTES + estimate_cell(job)

    rounds = protocol.rounds(job)
    steps = job.total_steps * min(1, (config.max_rounds or rounds) / rounds)
    seconds = EVALUATION * steps * time_step(job) if protocol.has_steps else 0
    return Needs(busy_cores, memory, SECONDS_AROUND + seconds)


def time_step(job: Job) -> float:
    """Return the seconds of a step of all workers. The first one, which is slower, does not count."""
    fleet = job.make_fleet()
    for step in range(2):
        start = time.perf_counter()
        fleet.step(torch.full((fleet.num_workers,), step), 0.0).cpu()
    return time.perf_counter() - start


def count_processes(needs: list[Needs]) -> int:
    """Return how many cells with these needs the cores and the memory allow at once."""
    by_cores = cores() // max(need.cores for need in needs)
    by_memory = int(free_memory(has_swap=False) // max(need.memory for need in needs))
    return max(1, min(len(needs), by_cores, by_memory))


def estimate_gigabytes(cells: Sequence[Cell]) -> float:
    """Return the memory of the largest cell, with the states that its scores may hold."""
    sizes = [0]
    for cell in {str(cell.settings): cell for cell in cells}.values():
        try:
            with refuse_without_memory():  # this machine may have no GPU
                job = build(resolve_workers(dataclasses.replace(cell.config, device="cpu", engine="auto", quiet=True)))
                sizes.append(estimate_cell(job))
                job.engine.close()
        except UsageError as error:
            warnings.warn(f"no estimate of the memory, so set it in --cluster_options: {error}", stacklevel=2)
    return math.ceil(max(sizes) / 1e9) + getattr(cells[0].config, "memory_gb", 0)


def format_duration(seconds: float) -> str:
    """Return a rough time in minutes or hours."""
    if seconds < 2 * 3600:
        return count_noun(max(1, round(seconds / 60)), "minute")
    return count_noun(round(seconds / 3600), "hour")
