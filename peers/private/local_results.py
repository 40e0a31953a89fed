"""Compute what stays on the owner's machine in a private run: its features, its own result, its personal model, and the
check of its labels. Nothing here has a connection to the other owners.

Legend: n samples of the owner, F features of the frozen network, D floats of a row.
"""

from __future__ import annotations

import dataclasses
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.batches import Batches, FeatureSamples, Samples
from decentralized.data.fingerprint import take_fingerprint
from decentralized.labels.checked_run import CheckedRun
from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.post import Post
from decentralized.peers.learning import own_results
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.private.private_samples import PrivateSamples
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.frozen_features import collect_features
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.run_identity import identify_run
from decentralized.training.measuring.run_end import FinalModels
from decentralized.training.participants import Participants
from decentralized.training.protocols import Protocol, Round, RoundPlan
from decentralized.training.trainer import Trainer
from decentralized.utils.process.machine import cores
from decentralized.utils.wording import count_noun
from decentralized.workers.worker_vision import Fleet

FEWEST_TRAINING_SAMPLES = 2


@dataclass(frozen=True)
class OwnFeatures:
    """Hold an owner's samples, and their features [n, F]: encoded rows of a table, or a frozen network's outputs."""

    samples: PrivateSamples
    features_nF: np.ndarray

    @property
    def has_local_results(self) -> bool:
        """Return whether there are enough samples to test the models and to train alone."""
        is_test_n = self.samples.is_test_n
        return bool(is_test_n.any() and (~is_test_n).sum() >= FEWEST_TRAINING_SAMPLES)


class TrainedElsewhere(Protocol):
    """Stand for rounds that are over: one round, which gives the fleet their model."""

    has_steps = False
    shared = True

    def __init__(self, model_1D: Tensor):
        self.model_1D = model_1D

    def rounds(self, job: Job) -> int:
        """Return one."""
        return 1

    def plan(self, job: Job, r: int) -> RoundPlan:
        """Return a round without local steps."""
        none_N = torch.zeros(job.config.num_workers, dtype=torch.int64)
        return RoundPlan(none_N, none_N, lr=0.0)

    def run(self, fleet: Fleet, job: Job, first: int = 0) -> Iterator[Round]:
        """Copy the model."""
        fleet.rows_RD.copy_(self.model_1D)
        no_loss_R = torch.zeros(fleet.num_rows, device=fleet.device)
        yield Round(
            done=1, lr=0.0, train_loss_R=no_loss_R, trained_R=no_loss_R.bool(), messages=0, seconds=0.0, samples=0
        )


class PrivateOwner(Participants):
    """A real owner whose private rounds are over, as the trainer sees it."""

    sees_all_workers = False

    def __init__(self, me: int, model_1D: Tensor):
        self.me = me
        self.model_1D = model_1D

    def load_protocol(self, job: Job) -> Protocol:
        """Return the stand-in for the rounds."""
        return TrainedElsewhere(self.model_1D)

    def check_stored_run(self, run_dir: Path, job: Job) -> None:
        """Forget results that were interrupted. They follow from the journal, whichever version began them."""
        stage = RunFolder(run_dir)
        shutil.rmtree(stage.checkpoints_path, ignore_errors=True)
        stage.config_path.unlink()

    def make_fleet(self, job: Job) -> Fleet:
        """Return the fleet of this owner's row."""
        return job.make_fleet()

    def list_shards(self, job: Job) -> list[Tensor]:
        """Return the own shard, and an empty shard for every other owner."""
        return [shard if k == self.me else shard[:0] for k, shard in enumerate(job.shards)]

    def introduce_run(self, job: Job, rounds: int, run_dir: Path) -> None:
        """Print nothing: the run has been introduced."""


def compute_own_features(job: Job, samples: PrivateSamples) -> OwnFeatures:
    """Return the samples with their features. Samples whose features are not finite are left out."""
    if job.config.dataset_name == "table":
        return OwnFeatures(samples, samples.inputs_n[:, 0].numpy())
    features_nF = compute_frozen_features(job, samples.inputs_n).numpy()
    is_finite_n = np.isfinite(features_nF).all(1)
    if is_finite_n.all():
        return OwnFeatures(samples, features_nF)
    note = f"left out: {count_noun(int((~is_finite_n).sum()), 'sample')} whose features are not finite"
    finite_samples = dataclasses.replace(
        samples,
        inputs_n=samples.inputs_n[torch.from_numpy(is_finite_n)],
        labels_n=samples.labels_n[torch.from_numpy(is_finite_n)],
        person_n=samples.person_n[is_finite_n],
        is_test_n=samples.is_test_n[is_finite_n],
        sources=tuple(np.array(samples.sources, dtype=object)[is_finite_n]),
        notes=(*samples.notes, note),
    )
    return OwnFeatures(finite_samples, features_nF[is_finite_n])


def compute_frozen_features(job: Job, inputs_n: Tensor) -> Tensor:
    """Return the features [n, F] of each sample by itself. They are cached for a restart."""
    assert job.frozen is not None
    frozen = dataclasses.replace(job.frozen, is_one_by_one=True)
    samples = dataclasses.replace(frozen.samples, inputs_n=inputs_n, targets_n=torch.zeros(len(inputs_n)))
    part = "one by one"
    threads = job.config.threads or cores()
    return collect_features(frozen, {part: samples}, {part: torch.arange(len(inputs_n))}, threads, job.config.quiet)[
        part
    ]


def write_local_results(
    public_job: Job,
    own: OwnFeatures,
    model_1D: Tensor,
    post: Post,
    run: RunFolder,
    config_notes: dict[str, Any],
    summary_notes: Mapping[str, Any],
) -> None:
    """Write the owner's run as an ordinary team does. ``post`` only names the owner: its links are closed."""
    job = attach_samples(public_job, own, post)
    participants = PrivateOwner(post.me, model_1D)
    trainer = Trainer(job, run.stage1.path, notes=config_notes, participants=participants, is_finished=False)
    with trainer.open():
        trainer.run()
        checked_run = CheckedRun(
            job=job,
            folder=run.path,
            shards=participants.list_shards(job),
            moments=1,
            read_models=lambda: [model_1D],
            owner=post.names[post.me],
        )
        own_results.write_label_check(checked_run, has_review=False)
        team_result = dict(summary_notes["team"])
        if job.config.compare_alone is not False:
            ridge_job = dataclasses.replace(job, config=dataclasses.replace(job.config, protocol="ridge"))
            team_result |= own_results.train_alone(ridge_job, run, model_1D)
        trainer.finish(FinalModels(model_1D), {**summary_notes, "team": team_result})


def attach_samples(public_job: Job, own: OwnFeatures, post: Post) -> TeamJob:
    """Return the scaled job with the owner's samples in the place of its placeholders."""
    frozen = public_job.frozen
    assert frozen is not None
    samples = own.samples
    is_test_n = torch.from_numpy(samples.is_test_n)
    sources_n = np.array(samples.sources, dtype=object)
    dataset = dataclasses.replace(
        public_job.dataset,
        inputs_n=samples.inputs_n[~is_test_n],
        targets_n=samples.labels_n[~is_test_n],
        test_inputs_m=samples.inputs_n[is_test_n],
        test_targets_m=samples.labels_n[is_test_n],
        raw_test_inputs=samples.inputs_n[is_test_n],  # for the check of the model file, whose reader numbers rows anew
        sources=tuple(sources_n[~samples.is_test_n]),
        test_sources=tuple(sources_n[samples.is_test_n]),
    )
    dataset = dataclasses.replace(dataset, fingerprint=take_fingerprint(dataset))
    if public_job.config.dataset_name == "table":
        features_nF = frozen.transform(samples.inputs_n)
    else:
        features_nF = (torch.from_numpy(own.features_nF) - frozen.mean_F) / frozen.std_F

    def select_samples(is_chosen_n: Tensor) -> Samples:
        labels_n = samples.labels_n[is_chosen_n]
        chosen = FeatureSamples(features_nF[is_chosen_n], labels_n, torch.zeros(1), torch.ones(1), task=dataset.task)
        return chosen.to(public_job.initial_ND.device)

    train_ids, val_ids = hold_out_validation(len(dataset.targets_n), public_job.config.val_fraction)
    shards = [train_ids] * len(post.names)  # the others' shards are never read
    fields = {field.name: getattr(public_job, field.name) for field in dataclasses.fields(Job)}
    return dataclasses.replace(
        TeamJob(**fields),
        identity=identify_run(public_job.config, dataset.fingerprint, shards),
        dataset=dataset,
        samples=select_samples(~is_test_n),
        test_samples=select_samples(is_test_n),
        train_ids=train_ids,
        val_ids=val_ids,
        shards=shards,
        whole_N=torch.tensor([len(shard) for shard in shards]),
        batches=Batches(shards, public_job.config.batch_size, public_job.batches.seed),
        frozen=dataclasses.replace(
            frozen, samples=dataclasses.replace(frozen.samples, inputs_n=dataset.inputs_n, targets_n=dataset.targets_n)
        ),
        fleet_kind=partial(PeerFleet, post=post),
        _kept={},
    )


def hold_out_validation(count: int, fraction: float) -> tuple[Tensor, Tensor]:
    """Return the ids for training alone, and those that validate it. The private rounds have trained on both."""
    order_n = torch.randperm(count, generator=torch.Generator().manual_seed(0))
    val_count = max(1, round(fraction * count))
    return order_n[val_count:].sort().values, order_n[:val_count].sort().values
