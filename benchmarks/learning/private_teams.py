"""The accuracy of private teams (peers team --epsilon) beside central DP-SGD, and beside each owner alone.

    python -m benchmarks.learning.private_teams                       the digits, as a table
    python -m benchmarks.learning.private_teams --tables TABLES/heart.csv:disease --banking BANKING77 --cifar CIFAR10

Each seed deals the samples to the owners at random, and holds out a fifth of them. The team runs the product's code
with simulated noise. A table's codebook is drafted from the table itself, which is right only for public tables.

Both comparisons are favoured. Opacus trains the same layer on all data, gets the exact scaling for free, and counts
with the best of three learning rates. Owners alone have no privacy, and count with the best of their models.

Legend: n samples, G inputs of the trained layer.
"""

from __future__ import annotations

import dataclasses
import functools
import itertools
import warnings
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
from sklearn.datasets import load_digits
from sklearn.ensemble import HistGradientBoostingClassifier
from sklearn.linear_model import LogisticRegression

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.peers import private_run
from decentralized.peers.exchange.pools import LocalPool
from decentralized.peers.links.owner_keys import make_key
from decentralized.peers.owner_run import Choices
from decentralized.peers.private import noisy_rounds
from decentralized.peers.private.accounting import DELTA, find_mu
from decentralized.peers.private.codebook_draft import draft_codebook
from decentralized.peers.private.local_results import OwnFeatures, compute_own_features
from decentralized.peers.private.noisy_scaling import measure_features, measure_table
from decentralized.peers.private.private_pool import SimulatedPool
from decentralized.peers.private.private_samples import TEST_SHARE
from decentralized.peers.private.public_job import build_public_job
from decentralized.peers.team_file import make_team
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError, check_installed

TEXT_NETWORK = "hf:sentence-transformers/all-MiniLM-L6-v2"
IMAGE_NETWORK = "timm:resnet18.a1_in1k"
IMAGE_SIZE = 96
IMAGES_PER_CLASS = 500
OPACUS_STEPS = 50
OPACUS_SAMPLE_RATE = 0.2
OPACUS_PACES = (0.4, 0.8, 1.6)


class Options(OwnOptions):
    tables: tuple[str, ...] = option((), "further tables, each as FILE:LABEL")
    banking: str | None = option(None, "folder with the CSV files of Banking77 (columns text and category)")
    cifar: str | None = option(None, "folder with CIFAR-10 as train/CLASS/IMAGE")
    epsilons: tuple[float, ...] = option((1.0, 3.0, 8.0), "epsilons to train with")
    owners: tuple[int, ...] = option((4, 8), "sizes of the teams")
    seeds: int = option(5, "random divisions of the samples", (lambda seeds: seeds >= 1, "at least 1"))
    out: str | None = option(None, "JSON file to write")


class ExactPool(SimulatedPool):
    """Add without noise, for the scaling that the comparisons get for free."""

    def find_own_deviation(self, share: float) -> float:
        """Return next to nothing."""
        return 1e-6


# ---- data -----------------------------------------------------------------------------------------------------------


def list_data(options: Options) -> Iterator[tuple[str, Path, dict[str, Any], list[str] | None]]:
    """Yield the name, the path, the team's flags and the classes of each data set."""
    digits = options.folder / "digits.csv"
    load_digits(as_frame=True).frame.to_csv(digits, index=False)
    for word in (*options.tables, f"{digits}:target"):
        file, _, label = word.rpartition(":")
        if not file:
            raise UsageError(f"--tables {word}: name the label too, as in heart.csv:disease.")
        codebook = options.folder / f"{Path(file).stem}-codebook.csv"
        draft_codebook(Path(file), codebook, label, None, (), ())
        yield Path(file).stem, Path(file), {"columns": str(codebook)}, None
    if options.banking:
        import pandas as pd

        texts = pd.concat(map(pd.read_csv, sorted(Path(options.banking).glob("*.csv"))))
        texts.to_json(path := options.folder / "banking.jsonl", orient="records", lines=True)
        yield "Banking77", path, {"model": TEXT_NETWORK, "label_column": "category"}, sorted(set(texts["category"]))
    if options.cifar:
        class_folders = sorted(Path(options.cifar, "train").resolve().iterdir())
        for class_folder in class_folders:
            (copy := options.folder / "cifar" / class_folder.name).mkdir(parents=True)
            for image in sorted(class_folder.iterdir())[:IMAGES_PER_CLASS]:
                (copy / image.name).write_bytes(image.read_bytes())
        flags = {"model": IMAGE_NETWORK, "image_size": IMAGE_SIZE}
        yield "CIFAR-10", options.folder / "cifar", flags, [folder.name for folder in class_folders]


def read_data(folder: Path, path: Path, flags: dict[str, Any], classes: list[str] | None) -> tuple[Job, OwnFeatures]:
    """Return the public job of a private team, and all samples with their features."""
    cards = [make_key("first", "127.0.0.1:7400", folder).card, make_key("second", None, folder).card]
    team = make_team(folder / "team.json", cards, flags, classes, epsilon=3)
    config, form = private_run.configure_private_owner(team, Choices(flags={"quiet": True}))
    job = build_public_job(config, form, team.terms.classes or ())
    return job, compute_own_features(job, private_run.read_samples(team, config, form, str(path), b""))


def select_samples(data: OwnFeatures, is_chosen_n: np.ndarray, is_test_n: np.ndarray) -> OwnFeatures:
    """Return the samples of one owner."""
    samples = dataclasses.replace(
        data.samples,
        labels_n=data.samples.labels_n[torch.from_numpy(is_chosen_n)],
        person_n=data.samples.person_n[is_chosen_n],
        is_test_n=is_test_n[is_chosen_n],
    )
    return OwnFeatures(samples, data.features_nF[is_chosen_n])


def scale_exactly(job: Job, data: OwnFeatures, is_test_n: np.ndarray) -> np.ndarray:
    """Return all rows [n, G], scaled as a team would scale them without noise."""
    pool = ExactPool(LocalPool(["all", "nobody"]), epsilon=1, seed=0)
    own = [select_samples(data, np.full(len(is_test_n), has_samples), is_test_n) for has_samples in (True, False)]
    pool.admit_persons([private_run.list_persons(part.samples) for part in own])
    parts = [part.features_nF[~part.samples.is_test_n] for part in own]
    if job.config.dataset_name == "table":
        return measure_table(pool, parts, job.dataset.reading).scale_rows(data.features_nF)
    return measure_features(pool, parts).scale_rows(data.features_nF)


# ---- the three ways to train ----------------------------------------------------------------------------------------


def train_team(
    job: Job, data: OwnFeatures, owner_n: np.ndarray, is_test_n: np.ndarray, epsilon: float, seed: int
) -> float:
    """Return the exact test accuracy of the model that a private team writes."""
    owners = range(owner_n.max() + 1)
    pool = SimulatedPool(LocalPool([str(k) for k in owners]), epsilon, seed)
    outcome = private_run.train_privately(job, [select_samples(data, owner_n == k, is_test_n) for k in owners], pool)
    frozen = outcome.job.frozen
    assert frozen is not None
    if job.config.dataset_name == "table":
        features_nF = frozen.transform(data.samples.inputs_n)
    else:
        features_nF = (torch.from_numpy(data.features_nF) - frozen.mean_F) / frozen.std_F
    layer = job.engine.layout.state_dict(outcome.model_1D[0])
    predicted_n = (features_nF @ layer["weight"].T + layer["bias"]).argmax(1)
    return float((predicted_n == data.samples.labels_n).numpy()[is_test_n].mean())


@functools.cache
def find_noise_multiplier(epsilon: float) -> float:
    """Return the noise that Opacus needs for an epsilon."""
    from opacus.accountants.utils import get_noise_multiplier

    return get_noise_multiplier(
        target_epsilon=epsilon, target_delta=DELTA, sample_rate=OPACUS_SAMPLE_RATE, steps=OPACUS_STEPS, accountant="prv"
    )


def train_opacus(
    rows_nG: np.ndarray, labels_n: np.ndarray, is_test_n: np.ndarray, epsilon: float, pace: float, seed: int
) -> float:
    """Return the test accuracy of central DP-SGD with Poisson batches."""
    from opacus import GradSampleModule
    from opacus.optimizers import DPOptimizer

    torch.manual_seed(seed)
    inputs_nG = torch.from_numpy(rows_nG).float()
    train_ids = torch.from_numpy(np.flatnonzero(~is_test_n))
    layer = torch.nn.Linear(rows_nG.shape[1], int(labels_n.max()) + 1, bias=False)
    torch.nn.init.zeros_(layer.weight)
    network = GradSampleModule(layer)
    learning_rate = pace * find_mu(epsilon) * len(train_ids) / OPACUS_STEPS
    optimizer = DPOptimizer(
        torch.optim.SGD(network.parameters(), learning_rate, momentum=noisy_rounds.MOMENTUM),
        noise_multiplier=find_noise_multiplier(epsilon),
        max_grad_norm=noisy_rounds.CLIPPING_NORM,
        expected_batch_size=round(OPACUS_SAMPLE_RATE * len(train_ids)),
    )
    for _ in range(OPACUS_STEPS):
        batch_ids = train_ids[torch.rand(len(train_ids)) < OPACUS_SAMPLE_RATE]
        optimizer.zero_grad()
        loss = torch.nn.functional.cross_entropy(network(inputs_nG[batch_ids]), torch.from_numpy(labels_n)[batch_ids])
        loss.backward()
        optimizer.step()
    predicted_n = (inputs_nG @ layer.weight.detach().T).argmax(1).numpy()
    return float((predicted_n == labels_n)[is_test_n].mean())


def train_alone(rows_nG: np.ndarray, labels_n: np.ndarray, owner_n: np.ndarray, is_test_n: np.ndarray) -> list[float]:
    """Return the test accuracy of each kind of model, if every owner fits it to its own samples without privacy."""
    models: list[Any] = [LogisticRegression(C=strength, max_iter=300) for strength in (3, 30)]
    if labels_n.max() == 1:
        models.append(HistGradientBoostingClassifier())
    is_right_Mn = np.zeros((len(models), len(labels_n)), bool)
    for (m, model), owner in itertools.product(enumerate(models), np.unique(owner_n)):
        is_own_n = owner_n == owner
        model.fit(rows_nG[is_own_n & ~is_test_n], labels_n[is_own_n & ~is_test_n])
        is_right_Mn[m, is_own_n] = model.predict(rows_nG[is_own_n]) == labels_n[is_own_n]
    return is_right_Mn[:, is_test_n].mean(1).tolist()


def measure_seed(job: Job, data: OwnFeatures, options: Options, seed: int) -> dict[str, list[float]]:
    """Return the accuracies of one division of the samples: a list of the variants of each way to train."""
    generator = np.random.default_rng(seed)
    labels_n = data.samples.labels_n.numpy()
    is_test_n = generator.random(len(labels_n)) < TEST_SHARE
    rows_nG = scale_exactly(job, data, is_test_n)
    results = {}
    for owners in options.owners:
        owner_n = generator.permutation(len(labels_n)) % owners
        results[f"alone {owners}"] = train_alone(rows_nG, labels_n, owner_n, is_test_n)
        for epsilon in options.epsilons:
            results[f"team {owners} {epsilon:g}"] = [train_team(job, data, owner_n, is_test_n, epsilon, seed)]
    for epsilon in options.epsilons:
        variants = [train_opacus(rows_nG, labels_n, is_test_n, epsilon, pace, seed) for pace in OPACUS_PACES]
        results[f"opacus {epsilon:g}"] = variants
    return results


def select_best_variant(seeds: Sequence[dict[str, list[float]]], name: str) -> np.ndarray:
    """Return the accuracy in percent for each seed, of the variant with the best mean."""
    accuracies_SV = 100 * np.array([results[name] for results in seeds])
    return accuracies_SV[:, accuracies_SV.mean(0).argmax()]


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train on each data set in the three ways."""
    check_installed(["opacus"], "privacy", "this benchmark")
    if min(options.owners) < 2 or min(options.epsilons) <= 0:
        raise UsageError("a team needs two owners or more, and a positive epsilon.")
    sizes = " / ".join(map(str, options.owners))
    yield Table(["data", "samples", f"alone, {sizes}", "epsilon", "Opacus", f"team, {sizes}", "team minus Opacus"])
    record = {}
    for name, path, flags, classes in list_data(options):
        job, data = read_data(options.folder, path, flags, classes)
        with warnings.catch_warnings(action="ignore"):  # of Opacus's hooks and of scikit-learn's convergence
            seeds = [measure_seed(job, data, options, seed) for seed in range(options.seeds)]
        best = {way: select_best_variant(seeds, way) for way in seeds[0]}
        record[name] = {way: accuracies.tolist() for way, accuracies in best.items()}
        alone = " / ".join(f"{best[f'alone {owners}'].mean():.1f}" for owners in options.owners)
        for epsilon in options.epsilons:
            central = best[f"opacus {epsilon:g}"].mean()
            teams = [best[f"team {owners} {epsilon:g}"].mean() for owners in options.owners]
            yield [
                name,
                f"{len(data.features_nF):,}",
                alone,
                f"{epsilon:g}",
                f"{central:.1f}",
                " / ".join(f"{team:.1f}" for team in teams),
                " / ".join(f"{team - central:+.1f}" for team in teams),
            ]
    yield "Test accuracy in percent, as the mean over the seeds."
    yield record


if __name__ == "__main__":
    raise SystemExit(main())
