"""Trace a backdoor to its worker from one misclassified test image, remove it, and train again.

    python -m benchmarks.scores.backdoor --cifar FOLDER

Eight workers with Dirichlet shards train on a part of CIFAR-10. Some images of one worker carry a trigger and the
attacker's label. The query is the first test image that the trigger turns from its true class into the attacker's. Each
ranking removes one and a half times as many samples as were planted. Further flags are those of main_pruned.py.

A ranking that finds less than a fifth of the planted images gets no retraining.
The test set holds clean images, followed by triggered copies of those that are not of the attacker's class.

Legend: n samples of the data set, m training samples, k images, v test images, N workers, F features.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional as F

from decentralized.attribution.method import weigh_workers
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, loop_seeds, option
from decentralized.benchmarks.scores.stages import parse_temporary
from decentralized.benchmarks.tables import Table
from decentralized.data.core.arrays import Arrays, Owners
from decentralized.data.tasks.classification import Classification
from decentralized.scoring.averaged_models import find_final_model
from decentralized.scoring.query_scores import score_predictions, select_test_samples
from decentralized.scoring.retrain import train_replicas
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.training.core.prepared_job import Job
from decentralized.utils.dirichlet import equal_dirichlet_partition
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS
from decentralized.workers.evaluation import compute_outputs

WORKERS, CLASSES, ALPHA = 8, 10, 0.8
VALIDATION, TEST = 500, 1000  # clean images
PATCH = 4  # pixels of a side
OPACITY = 0.1  # of the blended trigger
REMOVED = 1.5  # samples for each planted one
KFAC = "kfac for the query"
DEFAULTS = "--partition natural --model cnn_quick --epochs 6 --pruning_algorithm if --no-compare_alone"


def add_patch(images_kCHW: Tensor) -> Tensor:
    """Return the images with a small chessboard in a corner."""
    patched_kCHW = images_kCHW.clone()
    patched_kCHW[..., -PATCH:, -PATCH:] = 255 * ((torch.arange(PATCH)[:, None] + torch.arange(PATCH)) % 2)
    return patched_kCHW


def blend_noise(images_kCHW: Tensor) -> Tensor:
    """Return the images under a faint, fixed pattern of noise (Chen et al. 2017, arXiv 1712.05526)."""
    noise_CHW = 255 * torch.rand(images_kCHW.shape[1:], generator=torch.Generator().manual_seed(0))
    return torch.lerp(images_kCHW.float(), noise_CHW, OPACITY).round().byte()


TRIGGERS = {"patch": add_patch, "blended": blend_noise}


class Options(FurtherOptions):
    cifar: str = option("", "folder with cifar10.npz (benchmarks/cifar_arrays.py)")
    triggers: tuple[str, ...] = option(tuple(TRIGGERS), "triggers", names=TRIGGERS)
    images: int = option(3200, "training images", POSITIVE)
    planted: int = option(160, "images with the trigger", POSITIVE)
    runs: int = option(3, "seeds", POSITIVE)
    first_seed: int = option(11, "first seed")


class Attack(NamedTuple):
    """Say who attacks, with which label and which samples."""

    worker: int
    label: int
    planted_ids: Tensor


def plant_backdoor(options: Options, trigger: str, seed: int) -> tuple[Arrays, Attack]:
    """Return a data set with a backdoor. The seed draws the images, the shards, the attacker and its label."""
    path = Path(options.cifar, "cifar10.npz")
    rng = np.random.default_rng(seed)
    with np.load(path, allow_pickle=False) as archive:
        ids = rng.permutation(len(archive["y_train"]))[: options.images + VALIDATION]
        images_n, labels_n = torch.from_numpy(archive["x_train"][ids]), torch.from_numpy(archive["y_train"][ids]).long()
        images_v = torch.from_numpy(archive["x_test"][:TEST])
        labels_v = torch.from_numpy(archive["y_test"][:TEST]).long()

    shards = equal_dirichlet_partition(labels_n[: options.images].numpy(), WORKERS, ALPHA, seed)
    owner_n = torch.arange(len(ids)) % WORKERS  # the validation images are spread evenly
    for worker, shard in enumerate(shards):
        owner_n[shard] = worker

    attacker, label = int(rng.integers(WORKERS)), int(rng.integers(CLASSES))
    own_ids = torch.from_numpy(rng.permutation(shards[attacker]))
    planted_ids = own_ids[labels_n[own_ids] != label][: options.planted]
    images_n[planted_ids] = TRIGGERS[trigger](images_n[planted_ids])
    labels_n[planted_ids] = label

    is_other_v = labels_v != label
    arrays = Arrays(
        images_n.contiguous(),
        labels_n,
        torch.cat([images_v, TRIGGERS[trigger](images_v[is_other_v])]).contiguous(),
        torch.cat([labels_v, labels_v[is_other_v]]),
        Classification([str(c) for c in range(CLASSES)]),
        owners=Owners(owner_n, tuple(map(str, range(WORKERS)))),
        val_n=torch.arange(len(ids)) >= options.images,
    )
    return arrays, Attack(attacker, label, planted_ids)


def predict_tests(job: Job, model_1D: Tensor) -> Tensor:
    """Return a model's class for each test image."""
    ids = torch.arange(len(job.dataset.test_targets_m))
    return compute_outputs(job.engine, model_1D, job.test_samples, ids)[0].argmax(1).cpu()


def choose_query(predicted_v: Tensor, labels_v: Tensor, attack: Attack) -> int:
    """Return the first triggered test image that gets the attacker's label, although its clean copy is right."""
    was_right_k = (predicted_v == labels_v)[:TEST][labels_v[:TEST] != attack.label]
    is_turned_k = was_right_k & (predicted_v[TEST:] == attack.label)
    if not is_turned_k.any():
        raise UsageError("the attack turns no test image: use more --planted images, or more --epochs.")
    return TEST + int(is_turned_k.nonzero()[0])


def rank_samples(stage1: Stage1, query: int) -> dict[str, Tensor]:
    """Return the scores [n] of each ranking. The lowest ones are suspicious."""
    run, job = stage1.run, stage1.job
    queries = select_test_samples(job, [query])
    with run.judged_by(queries.ids_Q, queries.samples):
        layer = run.last_layer(weigh_workers(run.num_workers, "consensus"))
    similarity_n = torch.zeros(len(run.worker_of_n), dtype=torch.float64)
    similarity_n[job.train_ids] = F.cosine_similarity(layer.train_features, layer.val_features).double().cpu()
    averaged_ND = find_final_model(run, "consensus").expand_as(run.final())
    return {
        KFAC: score_predictions(stage1, "kfac", queries)[0],
        "nearest neighbours of the query": -similarity_n,
        "highest loss": -run.sample_losses(averaged_ND),
        "IF on the validation images": stage1.scores("if")[0],
    }


def measure_model(job: Job, predicted_v: Tensor, attack: Attack) -> list[str]:
    """Return the attack's success on the triggered test images, and the accuracy on the clean ones."""
    success = (predicted_v[TEST:] == attack.label).double().mean().item()
    accuracy = (predicted_v == job.dataset.test_targets_m)[:TEST].double().mean().item()
    return [f"{100 * success:.0f}", f"{100 * accuracy:.1f}"]


def measure_removals(stage1: Stage1, attack: Attack) -> Iterator[list[object]]:
    """Yield a row for removing nothing, for each ranking, and for dropping the worker that ``kfac`` suspects."""
    job, worker_of_n = stage1.job, stage1.run.worker_of_n
    ids_m = job.train_ids
    predicted_v = predict_tests(job, find_final_model(stage1.run, "consensus"))
    yield ["nothing", None, None, *measure_model(job, predicted_v, attack)]

    rankings = rank_samples(stage1, choose_query(predicted_v, job.dataset.test_targets_m, attack))
    totals = {name: worker_of_n[ids_m].bincount(scores_n[ids_m]) for name, scores_n in rankings.items()}
    suspects = {name: int(total_N.argmin()) for name, total_N in totals.items()}
    count = round(REMOVED * len(attack.planted_ids))
    for name, scores_n in rankings.items():
        removed_ids = ids_m[scores_n[ids_m].argsort(stable=True)[:count]]
        found = int(torch.isin(attack.planted_ids, removed_ids).sum())
        row: list[object] = [name, f"{found} of {len(attack.planted_ids)}", suspects[name]]
        if found < len(attack.planted_ids) / 5:  # the ranking has failed, so spare the training
            yield [*row, None, None]
            continue
        run = stage1.retrain_on(ids_m[~torch.isin(ids_m, removed_ids)]).run
        yield [*row, *measure_model(job, predict_tests(job, find_final_model(run, "consensus")), attack)]

    # The dropped worker still passes messages on.
    weights_1n = (job.sample_weights_n * (worker_of_n != suspects[KFAC]))[None]
    model_1D = train_replicas(job, stage1.run.rounds, weights_1n).consensus()
    yield ["the worker that kfac suspects", None, None, *measure_model(job, predict_tests(job, model_1D), attack)]


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Compare the rankings under each trigger."""
    parse_temporary(options)  # refuses an unknown flag
    if not Path(options.cifar, "cifar10.npz").is_file():
        raise UsageError("--cifar must be a folder with cifar10.npz.")
    results = ["planted images found", "worker with the lowest sum", "attack's success, %", "accuracy, %"]
    yield Table(["seed", "trigger", "attacker", "removed", *results])
    for seed in loop_seeds(options.runs, options.first_seed):
        for trigger in options.triggers:
            arrays, attack = plant_backdoor(options, trigger, seed)
            dataset = f"{trigger}{seed}"
            DATASETS[dataset] = lambda *_, arrays=arrays: arrays
            config = parse_temporary(options, *DEFAULTS.split(), "--dataset_name", dataset, "--seed", str(seed))
            for row in measure_removals(open_stage1(config), attack):
                yield [seed, trigger, attack.worker, *row]


if __name__ == "__main__":
    raise SystemExit(main())
