"""Give the nodes the samples that they have in the paper's world (``--paper``), which homogeneous/paper.py describes.

Legend: N nodes, n samples, m test samples, C channels.
"""

from __future__ import annotations

import dataclasses

import torch
from torch import Tensor

from decentralized.data.core.batches import Batches
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError

MAIN, OTHERS = 400, 100  # samples of a node's main class, and of all other classes


def paper_job(job: Job, test_samples: int) -> Job:
    """The job with the paper's shards and pixels, and with test samples in the place of validation samples."""
    data = job.dataset
    if data.task.metric.name != "accuracy" or not data.pictures:
        raise UsageError("--paper needs images with one class each: use mnist, fashionmnist or digits.")
    targets_n = data.targets_n
    shards = main_class_shards(targets_n, job.config.num_workers)
    inputs_n = torch.cat([data.inputs_n, data.test_inputs_m[:test_samples]])
    both_n = torch.cat([targets_n, data.test_targets_m[:test_samples]])
    channels = len(data.mean_C)
    samples = dataclasses.replace(
        job.samples,
        inputs_n=inputs_n.to(job.samples.inputs_n.device),
        targets_n=data.task.encoded(both_n).to(job.samples.targets_n.device),
        mean_C=torch.zeros(channels).to(job.samples.mean_C),
        std_C=torch.ones(channels).to(job.samples.std_C),
    )
    return dataclasses.replace(
        job,
        dataset=dataclasses.replace(data, inputs_n=inputs_n, targets_n=both_n),
        samples=samples,
        shards=shards,
        whole_N=torch.tensor([len(shard) for shard in shards]),
        batches=Batches(shards, job.config.batch_size, job.batches.seed),
        train_ids=torch.cat(shards).unique(),
        val_ids=torch.arange(len(targets_n), len(both_n)),
        _kept={},
    )


def main_class_shards(targets_n: Tensor, num_workers: int) -> list[Tensor]:
    """Node k's sample ids: of class k mod C the next samples that no node before it has, and the first of all other
    classes. 400 and 100, or as many fewer, 4 : 1, as the smallest class makes it."""
    classes = int(targets_n.max()) + 1
    rounds = -(-num_workers // classes)
    main = min(MAIN, int(torch.bincount(targets_n).min()) // rounds)
    others = main * OTHERS // MAIN
    if others < 1:
        raise UsageError(
            f"--paper: {num_workers} workers need at least {rounds * MAIN // OTHERS} samples of each class."
        )
    shards = []
    for k in range(num_workers):
        own, place = (targets_n == k % classes).nonzero()[:, 0], k // classes
        rest = (targets_n != k % classes).nonzero()[:, 0]
        shards.append(
            torch.cat([own[place * main : (place + 1) * main], rest[place * others : (place + 1) * others]])
        )
    return shards
