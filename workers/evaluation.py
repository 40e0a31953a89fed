"""What models given as rows make of samples: loss, metrics, predictions, in evaluation mode.

Legend: R rows, D floats a row, m samples, B batch, C outputs, K sums; [n, B] in ``_evaluate``: n rows of a chunk.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial

import torch
from torch import Tensor

from decentralized.data.core.batches import Samples
from decentralized.data.tasks.task import Task
from decentralized.networks.fine_tuning import limit_batch
from decentralized.utils.process import devices
from decentralized.utils.process.devices import send
from decentralized.utils.process.progress import Progress, ignored
from decentralized.workers.engines.engine import Engine

# Samples evaluated at once: larger batches cost the CNN 1.8 times as much a sample on a CPU (freshly mapped memory),
# while a GPU idles at small ones.
EVALUATION_BATCH, GPU_EVALUATION_BATCH = 128, 1024
MOST_OUTPUTS = 1 << 24  # of a batch: language has one for each token at each place


@torch.no_grad()
def evaluate_rows(
    engine: Engine, rows_RD: Tensor, samples: Samples, ids_m: Tensor, batch_size: int | None = None,
    progress: Progress = ignored,
) -> dict[str, Tensor]:
    """The mean 'loss' [R] and the task's metrics [R] of models given as rows, in evaluation mode; float64."""
    task = samples.task
    if task.summed:
        sums = _evaluate(engine, rows_RD, samples, ids_m, batch_size, partial(_sum_batch, task), progress)
        return _average_sums(task, sums, len(ids_m))
    kept = _evaluate(engine, rows_RD, samples, ids_m, batch_size, lambda outputs, _: outputs, progress)
    return measure_outputs(task, torch.cat(kept, 1), samples.targets_n[send(ids_m, samples.targets_n.device)])


def measure_outputs(task: Task, outputs_RmC: Tensor, targets_m: Tensor) -> dict[str, Tensor]:
    """Return what :func:`evaluate_rows` does, from outputs that are computed already."""
    targets_Rm = targets_m.expand(len(outputs_RmC), *targets_m.shape)
    if task.summed:
        batches = zip(outputs_RmC.split(EVALUATION_BATCH, 1), targets_Rm.split(EVALUATION_BATCH, 1), strict=True)
        return _average_sums(task, [_sum_batch(task, *batch) for batch in batches], len(targets_m))
    metrics = task.of_outputs(outputs_RmC, targets_m)
    loss_R = task.losses(outputs_RmC, targets_Rm).mean(1, dtype=torch.float64)
    return {"loss": loss_R, **{name: value_R.to(loss_R.device) for name, value_R in metrics.items()}}


def _sum_batch(task: Task, outputs_nBC: Tensor, targets_nB: Tensor) -> Tensor:
    loss_n = task.losses(outputs_nBC, targets_nB).sum(1, dtype=torch.float64)
    return torch.cat([loss_n[:, None], task.sums(outputs_nBC, targets_nB)], 1)


def _average_sums(task: Task, sums: list[Tensor], count: int) -> dict[str, Tensor]:
    totals_RK = torch.stack(sums).sum(0)
    return {"loss": totals_RK[:, 0] / count, **task.of_sums(totals_RK[:, 1:], count)}


@torch.no_grad()
def losses_of_each(engine: Engine, rows_RD: Tensor, samples: Samples, ids_m: Tensor) -> Tensor:
    """The loss [R, m] of models given as rows on each sample, in evaluation mode; float64."""

    def losses(outputs_nBC: Tensor, ids_nB: Tensor) -> Tensor:
        return samples.losses(outputs_nBC.double(), samples.targets_n[ids_nB], ids_nB)  # some are below 1e-7

    return torch.cat(_evaluate(engine, rows_RD, samples, ids_m, None, losses, gives_ids=True), 1)


@torch.no_grad()
def predictions(engine: Engine, rows_RD: Tensor, samples: Samples, ids_m: Tensor) -> Tensor:
    """What each row makes of each sample, as the task's :meth:`Task.kept`: [R, m, ...]."""
    return torch.cat(_evaluate(engine, rows_RD, samples, ids_m, None, samples.task.kept), 1)


@torch.no_grad()
def compute_outputs(
    engine: Engine,
    rows_RD: Tensor,
    samples: Samples,
    ids_m: Tensor,
    progress: Progress = ignored,
    batch_size: int | None = None,
) -> Tensor:
    """Return the outputs [R, m, C] of models given as rows, in evaluation mode."""
    return torch.cat(_evaluate(engine, rows_RD, samples, ids_m, batch_size, lambda outputs, _: outputs, progress), 1)


def _evaluate(
    engine: Engine,
    rows_RD: Tensor,
    samples: Samples,
    ids_m: Tensor,
    batch_size: int | None,
    reduce: Callable[[Tensor, Tensor], Tensor],
    progress: Progress = ignored,
    gives_ids: bool = False,
) -> list[Tensor]:
    """``reduce(outputs [n, B, C], targets [n, B, ...])`` for all rows, one tensor [R, ...] a batch of samples.
    With ``gives_ids``, the samples' ids take the place of their targets.

    Every (chunk of rows, batch of samples) is a task of its own, so that a single row uses all threads.
    """
    if batch_size is None:
        is_on_gpu = devices.is_accelerator(rows_RD.device)
        batch_size = GPU_EVALUATION_BATCH if is_on_gpu else limit_batch(engine.model, EVALUATION_BATCH)
        outputs = max(1, math.prod(samples.task.output_shape(samples.shape)))
        batch_size = max(1, min(batch_size, MOST_OUTPUTS // outputs))
    chunks = engine.chunks(range(len(rows_RD)))
    ids_m = send(ids_m, samples.targets_n.device)

    def run(chunk: list[int], piece: Tensor) -> Tensor:
        inputs, targets_B = samples.plain(piece)
        given_B = piece if gives_ids else targets_B
        rows_nD = rows_RD[chunk[0] : chunk[-1] + 1]
        parameters = engine.plain_views(engine.layout.parameters, rows_nD)
        outputs_nBC = engine.outputs(parameters, rows_nD, inputs.expand(len(chunk), *inputs.shape), train=False)
        return reduce(outputs_nBC, given_B.expand(len(chunk), *given_B.shape))

    def run_all(size: int) -> list[Tensor]:
        tasks = [(chunk, piece) for piece in ids_m.split(size) for chunk in chunks]
        results = []
        for task, result in zip(tasks, engine.each(torch.no_grad()(run), *zip(*tasks, strict=True)), strict=True):
            results.append(result)
            progress(len(task[0]) * len(task[1]))
        return [torch.cat(results[i : i + len(chunks)]) for i in range(0, len(results), len(chunks))]

    return devices.halve_until_fit(run_all, batch_size)


def evenly_spread(ids_n: Tensor, most: int) -> Tensor:
    """At most this number of the ids, as evenly spread as can be."""
    count = min(most, len(ids_n))
    return ids_n[torch.arange(count) * len(ids_n) // count]
