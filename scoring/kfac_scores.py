"""The method ``kfac``: attribution/kfac.py on the averaged models and the samples of a run.

Legend: n samples of the data set, Q queries, G folds, v validation samples, B batch, C outputs, R models,
D floats a row, T temperatures.
"""

from __future__ import annotations

import copy
from collections.abc import Sequence

import torch
from scipy.sparse.csgraph import breadth_first_order
from torch import Tensor
from torch.nn import functional as F

from decentralized.attribution import harm, kfac
from decentralized.attribution.kfac import Batches, Loss, Resources
from decentralized.attribution.method import Limits, Memory, Method, Options
from decentralized.data.core.batches import Samples
from decentralized.scoring.averaged_models import find_final_model, read_models, space_rounds
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.shard_weights import are_workers_alike
from decentralized.training.core.free_memory import limit_to_device
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.utils.process.devices import send
from decentralized.utils.process.progress import Progress, ignored
from decentralized.utils.random import derive_seed
from decentralized.workers.evaluation import compute_outputs


def score_validation(run: RecordedRun, options: Options, progress: Progress) -> Tensor:
    """Return the scores [n] for the objective on the validation samples."""
    return score_folds(run, options, progress, folds=())[0]


def score_folds(
    run: RecordedRun, options: Options, progress: Progress, folds: Sequence[Tensor]
) -> tuple[Tensor, Tensor]:
    """Return these scores, and the influences [G, n] on the cross-entropy of each fold."""
    job = run.job
    sets = [batch_samples(run.objective_samples, run.val_ids)]
    if folds:
        sets += batch_folds(job, find_final_model(run, options.target), folds)
    scores_Qn = sum_over_models(run, options, batch_training(job), sets, progress)
    return scores_Qn[0] / len(run.val_ids), scores_Qn[1:]


def score_queries(run: RecordedRun, options: Options, progress: Progress) -> Tensor:
    """Return the scores [Q, n] for each sample that judges the run: for its margin, or without classes for its loss."""
    samples = run.job.samples
    train = batch_training(run.job)
    queries = batch_samples(run.objective_samples, run.val_ids)
    if samples.task.one_class:
        train = batch_training(run.job, weigh_classes(samples, kfac.compute_tempered_losses))
        queries = queries._replace(loss=kfac.negate_margins)
    return sum_over_models(run, options, train, queries, progress)


def sum_over_models(
    run: RecordedRun, options: Options, train: Batches, queries: Batches | Sequence[Batches], progress: Progress
) -> Tensor:
    """Return the sum of the scores [Q, n] at the models of ``--kfac_checkpoints``."""
    weights_n = weigh_samples(run.job, list_teaching_shards(run.job, options.target))
    total_Qn = torch.zeros((), dtype=torch.float64)
    for model_1D in read_models(run, options.kfac_checkpoints, options.target):
        total_Qn = total_Qn + score_model(run.job, model_1D, train, queries, weights_n, run.memory_limit, progress)
    return total_Qn


def score_model(
    job: Job,
    model_1D: Tensor,
    train: Batches,
    queries: Batches | Sequence[Batches],
    weights_n: Tensor,
    memory: float,
    progress: Progress = ignored,
) -> Tensor:
    """Return the scores [Q, n] at one model. Samples outside ``train`` get 0."""
    module = copy.deepcopy(job.model).to(job.samples.dtype).to(model_1D.device).eval()
    job.engine.layout.attach(module, model_1D[0])
    resources = Resources(limit_to_device(memory, model_1D.device), job.engine.threads, job.engine.each)
    seed = derive_seed(job.config.seed, "kfac")
    train = train._replace(has_ignored_outputs=job.samples.task.per_position)
    scores = kfac.compute_influence(module, train, queries, weights_n[train.ids], resources, progress, seed)
    return scores.new_zeros(len(scores), len(weights_n)).index_copy_(1, train.ids, scores)


def weigh_samples(job: Job, shards: Sequence[Tensor]) -> Tensor:
    """Return the weight [n] of the samples of these shards in the loss that the algorithm minimizes; 0 for others."""
    is_averaged = are_workers_alike(job.config)
    weights_n = torch.zeros(len(job.sample_weights_n), dtype=torch.float64)
    for shard in shards:
        weights_n[shard] = job.sample_weights_n[shard].double() / (len(shard) if is_averaged else 1)
    return weights_n


def list_teaching_shards(job: Job, target: str) -> list[Tensor]:
    """Return the shards that the scored model has learned from. A worker may never hear of some others."""
    protocol = load_protocol(job.config)
    if not target.startswith("worker:") or protocol.has_consensus(job):
        return job.shards
    worker = int(target.removeprefix("worker:"))
    mixing = protocol.plan(job, 0).mixing
    senders = [worker] if mixing is None else breadth_first_order(mixing, worker, return_predecessors=False)
    return [job.shards[k] for k in senders]


def batch_samples(samples: Samples, ids: Tensor) -> Batches:
    """Return some samples without augmentation, with the loss of their task."""
    return Batches(
        ids,
        read=lambda ids_B: samples.plain(send(ids_B, samples.targets_n.device)),
        loss=lambda outputs, targets: samples.task.losses(outputs[None], targets[None])[0],
    )


def batch_training(job: Job, loss: Loss | None = None) -> Batches:
    """Return the training samples with the training's loss, or with another of the logits that steps got."""
    samples = job.trained_samples

    def read_with_ids(ids_B: Tensor) -> tuple[Tensor, Tensor]:
        ids_B = send(ids_B, samples.targets_n.device)
        return samples.plain(ids_B)[0], ids_B

    def compute_losses(outputs_BC: Tensor, ids_B: Tensor) -> Tensor:
        if loss is not None:
            return loss(samples.adjust(outputs_BC, ids_B), samples.targets_n[ids_B])
        return samples.training_losses(outputs_BC[None], samples.targets_n[ids_B][None], ids_B[None])[0]

    return Batches(job.train_ids, read_with_ids, compute_losses)


def batch_folds(job: Job, final_RD: Tensor, folds: Sequence[Tensor]) -> list[Batches]:
    """Return each fold with what the test of harm measures under any training loss: its cross-entropy, at the
    temperature of these final models."""
    samples, device = job.samples, job.samples.targets_n.device
    ids_v = torch.cat(list(folds))
    outputs_vC = compute_outputs(job.engine, final_RD, samples, ids_v).to(device).double().mean(0)
    weights_C = samples.task.weights(torch.arange(outputs_vC.shape[1], device=device)).double()
    losses_T = harm.measure_losses(outputs_vC, samples.targets_n[send(ids_v, device)], weights_C)
    temperature = harm.Team().choose_temperature(losses_T)

    def compute_losses(outputs_BC: Tensor, labels_B: Tensor) -> Tensor:
        return F.cross_entropy(outputs_BC / temperature, labels_B, reduction="none")

    loss = weigh_classes(samples, compute_losses)
    return [batch_samples(samples, ids)._replace(loss=loss) for ids in folds]


def weigh_classes(samples: Samples, loss: Loss) -> Loss:
    """Return a loss with the weights of ``--class_weights``."""
    return lambda outputs_BC, labels_B: loss(outputs_BC, labels_B) * samples.task.weights(labels_B).to(outputs_BC.dtype)


def count_ticks(run: RecordedRun, options: Options) -> int:
    """Return the total of the progress bar."""
    return len(space_rounds(run, options.kfac_checkpoints)) * kfac.count_ticks(len(run.job.train_ids))


METHOD = Method(
    score_validation,
    reads=("target", "objective", "kfac_checkpoints"),
    ticks=count_ticks,
    title="influence through all layers (kfac)",
    limits=Limits(needs_derivative=False, needs_smooth_training=False),
    memory=lambda options: Memory(0, 1, remedy="--kfac_checkpoints 1") if options.kfac_checkpoints > 1 else None,
    score_each=score_queries,
    has_margins=True,
    query_matrices=0,  # it divides the queries itself
    score_folds=score_folds,
)
