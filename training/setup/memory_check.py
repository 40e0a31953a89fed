"""Whether the workers of a run fit into memory, asked before it is taken: a process that takes too much is killed, and
says nothing."""

from __future__ import annotations

import contextlib
import copy
from typing import NamedTuple

import torch
from torch import Tensor, nn

from decentralized.networks import blank
from decentralized.training.core.free_memory import check_room, free_on
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.workers.engines.step_graph import STREAMS
from decentralized.workers.optimizers import state_size
from decentralized.workers.parallel import distributed

BACKWARD = 1.5  # the peak of a backward pass, over the activations that it starts with
SCORING_ROWS = 16  # for each worker, which the most demanding scoring method holds


class MemoryNeeds(NamedTuple):
    """Hold the certain minimum and the estimate, in bytes: for each worker, and for the passes of all workers."""

    least: int
    most: int
    passes: tuple[int, int]


def check_memory(job: Job) -> None:
    """Raises :class:`UsageError` where the run's workers are more than memory holds; warns where they may be."""
    if job.engine.recorded and job.engine.may_fall_back:  # each process asks its own GPU
        needs = estimate_training(job)
        here = -(-job.config.num_workers // distributed.world())
        if here * needs.most + needs.passes[1] > free_on(job.initial_ND.device):
            job.engine.give_up_graph(torch.OutOfMemoryError())
    distributed.run_on_rank_0(lambda: _check(job))


def _check(job: Job) -> None:
    device = job.initial_ND.device
    needs = estimate_training(job)
    if job.engine.batched and job.config.num_workers <= job.engine.workers_a_chunk:  # fewer workers make fewer passes
        needs = MemoryNeeds(needs.least, needs.most + needs.passes[1] // job.config.num_workers, (needs.passes[0],) * 2)
    check_room(job.config, needs.least, needs.most, device, needs.passes)
    if device.type != "cpu":  # a checkpoint is copied, and then reordered matrix by matrix
        check_room(job.config, count_stored_bytes(job), 2 * count_stored_bytes(job), torch.device("cpu"))


def estimate_training(job: Job) -> MemoryNeeds:
    """Return what a training holds on its device.

    A worker has its row, a twin for gossip and the optimizer's state. It may also have what the algorithm keeps, and a
    row to work in. Workers that train at the same time each have activations and a gradient.
    """
    engine = job.engine
    row = job.initial_ND[0].nbytes
    further = load_protocol(job.config).further_rows * row
    held = row + count_stored_bytes(job)
    if job.initial_ND.device.type == "cpu" and not engine.layout.is_canonical:
        held += count_stored_bytes(job)  # while a checkpoint is written
    at_once = min(job.config.num_workers, STREAMS if engine.recorded else engine.workers_a_chunk * engine.threads)
    sizes_N = job.batches.sizes_N.clamp(min=0, max=engine.largest_pass)
    batch = int(sizes_N.max()) * count_activation_bytes(job)
    smallest_pass = 0 if job.privacy else batch // (2 * engine.parts * job.config.stages)  # half, in mixed precision
    largest_batches = int(sizes_N.sort().values[-at_once:].sum()) * count_activation_bytes(job)
    passes = smallest_pass, int(BACKWARD * largest_batches) + at_once * 2 * row
    return MemoryNeeds(held + min(0, further), held + further + row, passes)


def estimate_cell(job: Job) -> int:
    """Return the bytes of a cell of a grid beside Python's own: its data, and its training or the scores after it."""
    data_bytes = job.dataset.inputs_n.nbytes + job.dataset.test_inputs_m.nbytes
    training = estimate_training(job)
    of_worker = max(training.most, SCORING_ROWS * job.initial_ND[0].nbytes)
    return 3 * data_bytes + len(job.shards) * of_worker + training.passes[1]


def count_stored_bytes(job: Job) -> int:
    """Return the bytes of a worker's row and of its optimizer's state."""
    return (job.engine.layout.D + state_size(job.optimizer, job.engine.layout)) * job.samples.dtype.itemsize


def count_activation_bytes(job: Job) -> int:
    """Return the bytes that a forward pass keeps for its backward pass, for each sample."""

    def count_saved(model: nn.Module, samples: int) -> int:
        storages = {}

        def keep(tensor: Tensor) -> None:
            if tensor.layout == torch.strided:
                storages[tensor.untyped_storage().data_ptr()] = tensor.untyped_storage()

        with torch.enable_grad(), torch.autograd.graph.saved_tensors_hooks(keep, lambda nothing: nothing):
            model(torch.cat([blank(model, job.samples.shape)] * samples))
        return sum(storage.nbytes() for storage in storages.values())

    def measure() -> int:
        model = copy.deepcopy(job.model).eval()
        with contextlib.suppress(RuntimeError):  # an estimate must not stop a network that dislikes the hooks
            return max(0, count_saved(model, 3) - count_saved(model, 2))  # the weights cancel
        return 0

    return job.once("activation bytes", measure)
