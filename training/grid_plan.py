"""Plan the grid that a script with several values runs: its name, its duration, and how many cells run side by side."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import re
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import torch

from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.core.prepared_job import Job
from decentralized.training.grid import Cell, GridConfig, list_cells, place_cells, train_grid
from decentralized.training.protocols import load_protocol
from decentralized.training.run_start import describe_data, describe_model
from decentralized.training.setup.build import build
from decentralized.training.setup.memory_check import check_memory, estimate_cell
from decentralized.training.storage.listed_copies import list_data_notes
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.utils.config.from_record import absolute
from decentralized.utils.config.parser import make_parser
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import refuse_without_memory
from decentralized.utils.process.machine import cores, free_memory
from decentralized.utils.process.progress import say, say_once
from decentralized.utils.wording import count_noun
from decentralized.workers.tuning import PART_PRODUCTS

PLACES = (  # flags that leave an experiment in the same folder
    "results_dir", "run_name", "resume", "overwrite", "quiet", "plots", "threads", "device", "download", "memory_gb",
    "checkpoint_every", "cluster", "cluster_options", "list", "seeds",
)  # fmt: skip
PROCESS_BYTES = 1e9  # of Python with its libraries
SECONDS_AROUND = 0.5  # to build, test and store a training
EVALUATION = 1.2  # the time of a run over the time of its steps


class Needs(NamedTuple):
    """Hold how many cores a training keeps busy, its memory in bytes, and its seconds."""

    cores: int
    memory: float
    seconds: float


def train_experiment(argv: Sequence[str]) -> int:
    """Run main.py with several values: a grid that is named after its settings, and fills the cores."""
    axes, cells = list_cells(make_parser(GridConfig, "").spell_flags(argv), GridConfig)
    if not axes:
        raise UsageError("a flag has the same value twice: give it once, or give different values.")
    cells = place_cells(cells, name_grid(cells, axes, cells[0].config.seeds))
    seeds = cells[0].config.seeds
    if not cells[0].config.list:
        cells = plan_cells(cells, trainings=seeds, cost=seeds, count_finished=count_finished_seeds)
    return train_grid(axes, cells)


def name_grid(cells: Sequence[Cell], axes: Mapping[str, Sequence[str]], further: Any = None) -> str:
    """Return a name of the data, the network and the ``axes``, with a digest of all settings and ``further`` ones."""
    settings = [list_settings(cell.config) for cell in cells]
    config = cells[0].config
    parts = [Path(config.dataset_path or config.dataset_name).name, *([] if "model" in axes else [config.model])]
    parts += ["-".join([name.rpartition("_")[2], *values]) for name, values in sorted(axes.items())]
    digest = digest_json([sorted(map(digest_json, settings)), further])
    return f"{re.sub(r'[^A-Za-z0-9._+-]', '-', '_'.join(parts))[:100]}_{digest[:6]}"


def list_settings(config: Any) -> dict[str, Any]:
    """Return the flags that differ from their defaults, except those that only say where and how a run is made."""
    defaults = type(config)().to_json()
    values = config.to_json() | absolute(config)
    return {name: value for name, value in values.items() if value != defaults[name] and name not in PLACES}


def plan_cells(
    cells: Sequence[Cell],
    trainings: int,
    cost: float,
    count_finished: Callable[[Any], int],
    introduce: Callable[[Job], None] | None = None,
    is_in_process: bool = False,
) -> list[Cell]:
    """Say how much work the cells are, and return them with the cluster and the threads that fill this machine.

    Each cell has so many ``trainings``, and takes as long as ``cost`` of them. ``introduce`` gets each setting's job.
    ``is_in_process``: start no processes unless ``--cluster`` asks for them.
    """
    first = cells[0].config
    if "RANK" in os.environ:
        raise UsageError("torchrun trains one run: give each flag one value, or use --cluster without torchrun.")
    if first.cluster == "recipes":
        raise UsageError("--cluster recipes is not available for a grid: use local:K, slurm:K or a Dask scheduler.")
    finished = {cell.name: 0 if first.overwrite else count_finished(cell.config) for cell in cells}
    done = sum(finished.values())
    say(f"the experiment needs {count_noun(trainings * len(cells), 'training')}" + (f"; {done} found" if done else ""))
    if first.cluster and not first.cluster.startswith("local:"):  # other machines, of which nothing is known here
        return list(cells)

    of_setting: dict[str, Needs] = {}
    for setting, cell in {str(cell.settings): cell for cell in cells}.items():
        with contextlib.suppress(UsageError), refuse_without_memory():  # the cell reports it in its turn
            job = build(resolve_workers(cell.config))
            check_memory(job)
            for line in [] if first.quiet else [f"data      {describe_data(job)}", f"model     {describe_model(job)}"]:
                say_once(line)
            for line in [*(f"left out: {note}" for note in job.dataset.skipped), *list_data_notes(job)]:
                say_once(line)
            if introduce:
                introduce(job)
            of_setting[setting] = measure_needs(job)
            job.engine.close()
    waiting = [cell for cell in cells if finished[cell.name] < trainings and str(cell.settings) in of_setting]
    if not waiting:
        return list(cells)
    needs = [of_setting[str(cell.settings)] for cell in waiting]
    processes = 1 if is_in_process or first.threads else count_processes(needs)  # --threads limits the whole command
    if first.cluster:
        processes = min(len(needs), int(first.cluster.removeprefix("local:")))
    shares_left = [1 - finished[cell.name] / trainings for cell in waiting]
    seconds = cost * sum(share * need.seconds for share, need in zip(shares_left, needs, strict=True)) / processes
    say(f"this takes roughly {format_duration(seconds)}, with {count_noun(processes, 'run')} at a time")
    if first.cluster or processes == 1:
        return list(cells)
    placement = {"cluster": f"local:{processes}", "threads": max(need.cores for need in needs)}
    return [dataclasses.replace(cell, config=dataclasses.replace(cell.config, **placement)) for cell in cells]


def count_finished_seeds(config: Any) -> int:
    """Return how many finished trainings the folder of a cell holds."""
    runs = RunFolder(find_run_folder(config)).locate_seeds(config.seed, config.seeds)
    return sum(run.stage1.is_finished for run in runs)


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


def format_duration(seconds: float) -> str:
    """Return a rough time in minutes or hours."""
    if seconds < 2 * 3600:
        return count_noun(max(1, round(seconds / 60)), "minute")
    return count_noun(round(seconds / 3600), "hour")
