"""Compare a network for images with what a user would do with all data in one place, on the same samples.

    python -m benchmarks.learning.against_central --dataset_path IMAGES --model resnet18 --pretrained --epochs 2
    python -m benchmarks.learning.against_central --dataset_path IMAGES --model resnet18 --no-dirichlet --epochs 5

With --pretrained, the baseline is logistic regression on the frozen features of images of the same size. The validation
samples choose its penalty. Otherwise it is a plain PyTorch loop with the same start, optimizer, rates, augmentation,
precision, total batch and steps. Further flags are those of main.py, and a finished run of them is reused.
"""

from __future__ import annotations

import copy

import numpy as np
import torch
from sklearn.linear_model import LogisticRegression
from torch import Tensor, nn

from decentralized.benchmarks.common import format_interval
from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark
from decentralized.benchmarks.tables import Table
from decentralized.data.core.batches import Samples
from decentralized.networks import find_head
from decentralized.storage.run_files import read_predictions
from decentralized.training.core.prepared_job import Job
from decentralized.training.runner import train_seeds
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.network_kinds import is_fine_tuning
from decentralized.utils.statistics import paired_interval


@benchmark(FurtherOptions, __doc__)
def main(options: FurtherOptions) -> Report:
    """Train both, and print their accuracies and the difference with its 95 % interval over the test samples."""
    config = options.parse_further(Config, "--resume", "--results_dir", "results/benchmarks/against_central")
    _, run_dirs = train_seeds(config)
    labels_m, predicted_m = read_predictions(run_dirs[0])
    job = build(config)
    baseline_m = fit_frozen_features(job) if is_fine_tuning(vars(config)) else train_centrally(job)
    hits = predicted_m == labels_m, baseline_m == labels_m
    difference = format_interval([100 * value for value in paired_interval(*hits)], "+.1f")
    yield Table(["network", "workers", "central baseline", "difference"])
    yield [config.model, *(f"{100 * hits_m.mean():.1f}" for hits_m in hits), difference]


@torch.no_grad()
def apply_network(network: nn.Module, samples: Samples, ids_m: Tensor | None = None) -> np.ndarray:
    """Return the outputs for these samples, or for all."""
    ids_m = torch.arange(len(samples.targets_n)) if ids_m is None else ids_m
    return torch.cat([network.eval()(samples.plain(ids_B)[0]) for ids_B in ids_m.split(16)]).cpu().numpy()


def fit_frozen_features(job: Job) -> np.ndarray:
    """Return the test predictions of logistic regression on the published features."""
    body = copy.deepcopy(job.model).to(job.initial_ND.device)
    body.set_submodule(find_head(body)[0].rpartition(".")[0], nn.Identity())  # the head with its normalization
    labels_n = job.dataset.targets_n
    train_nF, val_vF = (apply_network(body, job.samples, ids) for ids in (job.train_ids, job.val_ids))
    fits = [LogisticRegression(C=C, max_iter=1000).fit(train_nF, labels_n[job.train_ids]) for C in (0.01, 0.1, 1)]
    best = max(fits, key=lambda fit: fit.score(val_vF, labels_n[job.val_ids]))
    return best.predict(apply_network(body, job.test_samples))


def train_centrally(job: Job) -> np.ndarray:
    """Return the test predictions of one network that is trained on all shards."""
    config = job.config
    network = copy.deepcopy(job.model).to(job.initial_ND).train()
    optimizer = make_optimizer(config, network)
    generator = torch.Generator().manual_seed(config.seed)
    size = config.num_workers * config.batch_size
    waiting = job.train_ids[:0]
    for step in range(job.total_steps):
        if len(waiting) < size:
            waiting = torch.cat([waiting, job.train_ids[torch.randperm(len(job.train_ids), generator=generator)]])
        ids_B, waiting = waiting[:size], waiting[size:]
        keys_B = torch.randint(2**62, ids_B.shape, generator=generator).to(job.initial_ND.device)
        images, labels_B = job.samples.training(ids_B, keys_B)
        optimizer.param_groups[0]["lr"] = job.learning_rate(step, job.total_steps)
        optimizer.zero_grad()
        with job.engine.precision(images.device.type):
            outputs_BC = network(images)
        nn.functional.cross_entropy(outputs_BC.to(images.dtype), labels_B).backward()
        optimizer.step()
    return apply_network(network, job.test_samples).argmax(1)


def make_optimizer(config: Config, network: nn.Module) -> torch.optim.Optimizer:
    """Return PyTorch's optimizer with the constants of the run."""
    if config.optimizer in ("adam", "adamw"):
        adam = torch.optim.AdamW if config.optimizer == "adamw" else torch.optim.Adam
        return adam(network.parameters(), betas=(config.momentum, config.beta2), eps=config.eps, weight_decay=config.wd)
    is_nesterov = config.optimizer == "nesterov"
    return torch.optim.SGD(network.parameters(), momentum=config.momentum, weight_decay=config.wd, nesterov=is_nesterov)


if __name__ == "__main__":
    raise SystemExit(main())
