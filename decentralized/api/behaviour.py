"""Measure what a program's code does, as figures that changed_code.py compares with those of a stored run.

A run with a program's own code records the figures of its job when it begins: its network at the start, its inputs, its
plans and its first rounds. When it has ended, it records the answers of its model for a few made-up inputs. A run that
an older version or a command began has neither, and is recognized by its identity, its graph and its losses.

The keys say what a figure is of, as messages name it. Whoever changes how one is computed gives it another key: a
figure that a run lacks is not compared.

Legend: N workers, D floats a row, R rows of the fleet, m samples.
"""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import math
import warnings
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
from scipy import sparse
from torch import Tensor

from decentralized.api.inputs.sample_records import keep_random_state
from decentralized.api.sketches import Figure, digest_exactly, sketch_numbers
from decentralized.communication.topology import Topology
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_metrics
from decentralized.training.core.prepared_job import Job
from decentralized.training.prediction.trained_model import TrainedModel, avoid_fused_attention
from decentralized.training.protocols import Protocol, load_protocol
from decentralized.training.storage.same_run import NUDGE, TINY_LOSS
from decentralized.workers.evaluation import compute_outputs, evenly_spread
from decentralized.workers.worker_vision import Fleet

RECORD = "behaviour"  # its key in the record of a run
WEIGHTS = "the initial weights"
DATA = "the data"
START, FIRST = "the loss at the start", "the first evaluation"
IDENTITY = {"data": DATA, "shards": "the shards", "frozen": "the frozen weights"}
ROUNDS, STEPS = 3, 2  # that are trained, and local steps of each
PLANS = 64  # first rounds whose plans count, and as many over the whole run
SAMPLES, MOST_OUTPUTS = 64, 1 << 22  # for which the network is asked
MADE_UP_SAMPLES, MADE_UP_TEXTS = 8, 2  # that a finished model answers
FEW_STEPS, SMALL_SHARE = 32, 0.1  # a run is trained again up to its first evaluation where that takes one of these
# Shares that rounding may change: of numbers that are merely made, of a pass through a network, and of training
MADE = 1e-5
COMPUTED = 1e-4
TRAINED = 1e-2
ANSWERED = 1e-3  # of the answers of a finished model
COARSE = 3e-2  # at least, of what is computed with fewer digits than float32 has


def record_behaviour(job: Job) -> dict[str, Any]:
    """Return what the record of a run that begins says of its behaviour. Its length is part of it: learning rates
    depend on it, and a run may get more epochs."""
    with leave_no_trace():
        figures = {name: figure.format_values() for name, figure in measure_behaviour(job).items()}
    return {RECORD: {"epochs": job.config.epochs, "restarts": list(job.config.restarts), "figures": figures}}


@contextlib.contextmanager
def leave_no_trace() -> Iterator[None]:
    """Try a program's code without its warnings, which training repeats, and without using up its random numbers."""
    with keep_random_state(), warnings.catch_warnings(action="ignore"):
        yield


def measure_behaviour(job: Job, is_nudged: bool = False) -> dict[str, Figure]:
    """Return the figures of a job, which stays as it is. ``is_nudged``: train from weights that are rounded
    otherwise."""
    layers = [(name, list(tensor.shape), tensor.requires_grad) for name, tensor in job.model.named_parameters()]
    ids_m = evenly_spread(job.train_ids, min(SAMPLES, max(1, MOST_OUTPUTS // count_outputs(job))))
    inputs_m, targets_m = job.samples.plain(ids_m.to(job.initial_ND.device))
    if job.frozen is not None:  # standardized features enlarge the rounding of those that are nearly constant
        inputs_m = inputs_m.cpu() * job.frozen.std_F + job.frozen.mean_F
    outputs_1mC = compute_outputs(job.engine, job.initial_ND[:1], job.samples, ids_m)
    of_loss = {}
    if job.config.loss:
        losses_1m = job.samples.task.losses(outputs_1mC, targets_m[None])
        of_loss["the losses at the start"] = Figure(sketch_numbers([losses_1m]), widen_share(job, COMPUTED))
    return {
        "the layers, or which of them are trained": digest_exactly(layers),
        WEIGHTS: sketch_weights(job),
        "the inputs": Figure(sketch_numbers([inputs_m]), widen_share(job, COMPUTED)),
        "the targets": Figure(sketch_numbers([targets_m]), MADE),
        "the outputs at the start": Figure(sketch_numbers([outputs_1mC]), widen_share(job, COMPUTED)),
        **of_loss,
        **sketch_plans(copy_job(job)),
        **sketch_rounds(copy_job(job, is_nudged)),
    }


def count_outputs(job: Job) -> int:
    """Return how many numbers the network gives for a sample."""
    return max(1, math.prod(job.samples.task.output_shape(job.samples.shape)))


def widen_share(job: Job, share: float) -> float:
    """Return the share that rounding may change in the precision of a job."""
    is_coarse = job.config.amp or (job.config.tf32 and job.execution.device != "cpu")
    return max(share, COARSE) if is_coarse else share


def copy_job(job: Job, is_nudged: bool = False) -> Job:
    """Return a job whose training decides nothing for this one. ``is_nudged``: with weights that are rounded
    otherwise."""
    initial_ND = job.initial_ND
    if is_nudged:
        noise_D = torch.randn(initial_ND.shape[1], generator=torch.Generator().manual_seed(0))
        initial_ND = initial_ND * (1 + NUDGE * noise_D.to(initial_ND))
    return dataclasses.replace(job, initial_ND=initial_ND, decisions={}, _kept={})


def make_whole_fleet(job: Job) -> Fleet:
    """Return the fleet of a job at its start, with all workers in this process."""
    fleet = job.make_fleet(job.sample_weights_n[None])
    load_protocol(job.config).start(fleet, job)
    return fleet


def sketch_rows(job: Job, rows_RD: Tensor) -> np.ndarray:
    """Return the sketch of rows, however they lie in the memory."""
    return sketch_numbers(job.engine.layout.canonical(row_D) for row_D in rows_RD)


def sketch_weights(job: Job) -> Figure:
    """Return the figure of the weights that the workers start from."""
    return Figure(sketch_rows(job, job.initial_ND), MADE if job.frozen is None else widen_share(job, COMPUTED))


def sketch_plans(job: Job) -> dict[str, Figure]:
    """Return the figures of what is planned for the whole run: an algorithm may differ only in late or rare rounds."""
    protocol = load_protocol(job.config)
    rounds = protocol.rounds(job)
    chosen = sorted({*range(min(rounds, PLANS)), *evenly_spread(torch.arange(rounds), PLANS).tolist(), rounds - 1})
    figures = {"the number of rounds": digest_exactly(int(rounds))}
    if protocol.has_steps:
        rates = np.array([job.learning_rate(r, rounds) for r in chosen], dtype=float)
        figures["the learning rates"] = Figure(sketch_numbers([rates]), MADE)
    is_planned = type(protocol).run is Protocol.run and type(protocol).decide is Protocol.decide
    if is_planned and not is_built_in(protocol):
        numbers = np.concatenate([list_numbers(part) for r in chosen for part in list_plan(job, protocol, r)])
        figures["the plans of the algorithm"] = Figure(sketch_numbers([numbers]), MADE)
    return figures


def is_built_in(protocol: Protocol) -> bool:
    """Return whether an algorithm is one of this project."""
    return type(protocol).__module__.startswith("decentralized.")


def list_plan(job: Job, protocol: Protocol, r: int) -> list[Any]:
    """List the numbers and matrices of the plan of a round, all of them of a size near 1."""
    plan = protocol.plan(job, r)
    lines = (*plan.begin, *plan.linear.lines)
    factors = [line.sources[name] for line in lines for name in sorted(line.sources)]
    return [plan.steps_N.log1p(), plan.lr, math.log1p(plan.messages), len(plan.reset), *factors]


def list_numbers(part: Any) -> np.ndarray:
    """Return a number or an array as a vector, and for a sparse matrix its product with one."""
    if sparse.issparse(part):
        part = part @ np.cos(np.arange(part.shape[1]))
    return np.arcsinh(np.asarray(part, dtype=float).ravel())  # a factor such as 1 / lr must not hide the others


def sketch_rounds(job: Job) -> dict[str, Figure]:
    """Return how far the rows have moved after each of the first rounds. Of long rounds only the first steps are made,
    so that this costs little however few rounds a run has."""
    protocol = load_protocol(job.config)
    if is_built_in(protocol) and not protocol.has_steps:  # its first round is all of its work, on the same inputs
        return {}
    fleet = make_whole_fleet(job)
    figures = {}
    left = STEPS
    start_K = sketch_rows(job, fleet.rows_RD)
    of_weights = 8 * torch.finfo(fleet.rows_RD.dtype).eps * float(np.linalg.norm(start_K))  # averages round them

    def step_briefly(*arguments: Any, **options: Any) -> Tensor:
        nonlocal left
        left -= 1
        if left < 0:
            return torch.zeros(fleet.num_rows, device=fleet.device)
        return type(fleet).step(fleet, *arguments, **options)

    vars(fleet)["step"] = step_briefly
    for r, _ in enumerate(itertools.islice(protocol.run(fleet, job), ROUNDS), start=1):
        moved_K, left = sketch_rows(job, fleet.rows_RD) - start_K, STEPS
        figures[f"the weights after round {r}"] = Figure(moved_K, widen_share(job, TRAINED), of_weights)
    del vars(fleet)["step"]  # which would keep the rows in memory while the run trains
    return figures


def compute_answers(trained: TrainedModel) -> Figure:
    """Return the figure of a network's outputs for inputs that follow from their shape alone."""
    shape, draws = trained.input_shape, np.random.RandomState(0)
    if len(shape) == 1:
        inputs = torch.from_numpy(draws.randint(2, size=(MADE_UP_TEXTS, *shape))).long()  # tokens of every vocabulary
    elif "form" in trained.reading:  # any of them may be an id
        inputs = torch.from_numpy(draws.randint(2, size=(MADE_UP_SAMPLES, *shape))).float()
    else:
        sizes = np.geomspace(0.5, 4, MADE_UP_SAMPLES)  # beside 1, that of scaled samples
        sizes = sizes.reshape(-1, *(1,) * len(shape))
        inputs = torch.from_numpy(sizes * draws.standard_normal((MADE_UP_SAMPLES, *shape))).float()
    if len(shape) == 2:
        inputs[..., -1] = 1.0  # no step is padding
    with leave_no_trace(), avoid_fused_attention(), torch.no_grad(), torch.autocast("cpu", enabled=False):
        torch.default_generator.manual_seed(0)
        return Figure(sketch_numbers([trained.network(inputs)]), ANSWERED)


# ---- what every run records ----------------------------------------------------------------------


def sketch_setup(identity: Mapping[str, Any], topology: Topology) -> dict[str, Figure]:
    """Return the figures of what a run, stored or not, is made of."""
    figures = {name: digest_exactly(identity.get(part)) for part, name in IDENTITY.items() if identity}
    return figures | {"the graph": Figure(sketch_numbers(map(list_numbers, topology.matrices)), MADE)}


def read_first_evaluations(stage: Path) -> list[dict[str, Any]]:
    """Return the first two evaluations of a stored run, as far as it has them."""
    return read_metrics(stage)[:2] if RunFolder(stage).has_metrics else []


def read_first_losses(stage: Path) -> dict[str, np.ndarray]:
    """Return the figures of the first evaluations of a stored run."""
    lines = read_first_evaluations(stage)
    keys = {START: ["consensus_val_loss"], FIRST: ["consensus_val_loss", "consensus_distance"]}
    found = {name: [line.get(key) for key in keys[name]] for name, line in zip(keys, lines, strict=False)}
    return {name: take_logarithms(values) for name, values in found.items() if None not in values}


def take_logarithms(values: list[Any]) -> np.ndarray:
    """Return numbers whose differences are shares of these values, however unlike they are in size."""
    return np.log(np.abs(values) + TINY_LOSS)


def measure_first_losses(job: Job, stage: Path, is_nudged: bool) -> dict[str, Figure]:
    """Return the same of a job: the second evaluation only where it is soon reached, and is not the end of the run."""
    job, protocol = copy_job(job, is_nudged), load_protocol(job.config)
    fleet = make_whole_fleet(job)
    lines = read_first_evaluations(stage)

    def make_figure(share: float, *further: float) -> Figure:
        loss = fleet.evaluate(job.samples, job.val_ids, protocol.model(fleet))["loss"].item()
        return Figure(take_logarithms([loss, *further]), MADE, widen_share(job, share))

    figures = {START: make_figure(COMPUTED)}
    rounds, done = protocol.rounds(job), lines[1]["round"] if len(lines) > 1 else 0
    if 0 < done < rounds and done / rounds <= max(SMALL_SHARE, FEW_STEPS / job.total_steps):
        for _ in itertools.islice(protocol.run(fleet, job), done):
            pass
        figures[FIRST] = make_figure(TRAINED, fleet.consensus_distance().item())
    return figures
