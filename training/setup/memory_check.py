"""Whether the workers of a run fit into memory, asked before it is taken: a process that takes too much is killed, and
says nothing.

Legend: D floats a row, P trainable ones.
"""

from __future__ import annotations

import torch

from decentralized.training.core.free_memory import check_room
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.workers.optimizers import state_size
from decentralized.workers.parallel import distributed


def check_memory(job: Job) -> None:
    """Raises :class:`UsageError` where the run's workers are more than memory holds; warns where they may be."""
    distributed.run_on_rank_0(lambda: _check(job))


def _check(job: Job) -> None:
    """What is held of a worker at least: its row, its twin for gossip and the optimizer's state; at most also what the
    protocol keeps, which depends on its settings, a row that it works in, and the gradients of those that train."""
    layout, engine, N = job.engine.layout, job.engine, job.config.num_workers
    further = load_protocol(job.config).further_rows * layout.P
    stored = layout.D + state_size(job.optimizer, layout)  # in a checkpoint
    least = layout.D + stored + min(0, further)
    most = layout.D + stored + further + layout.D + 2 * layout.D * min(N, engine.workers_a_chunk * engine.threads) // N
    copied = 0 if layout.is_canonical else stored  # while a checkpoint is written
    device, itemsize = torch.device(job.execution.device), job.samples.dtype.itemsize
    if device.type == "cpu":
        check_room(job.config, (least + copied) * itemsize, (most + copied) * itemsize, device)
    else:
        check_room(job.config, least * itemsize, most * itemsize, device)
        check_room(job.config, (stored + copied) * itemsize, (stored + copied) * itemsize, torch.device("cpu"))
