"""Build the job of a team from the samples of the owners that are here. Of the others only the sizes are known, which
is all that batches, weights and the length of a run depend on.

Legend: N owners, H owners here, n samples here, F features of a frozen network.
"""

from __future__ import annotations

import dataclasses
import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import torch
from torch import Tensor

from decentralized.communication.matrix_checks import ROW_SUM_TOLERANCE
from decentralized.data.core.batches import Batches
from decentralized.data.dataset_loader import Dataset
from decentralized.data.fingerprint import take_fingerprint
from decentralized.extras.fitting_length import describe_changes
from decentralized.peers.agreement.common_samples import Agreement, Outline, agree_on_samples, measure_moments
from decentralized.peers.agreement.larger_owners import follow_larger_owners
from decentralized.peers.agreement.own_samples import OwnSamples, read_own_samples
from decentralized.peers.exchange.pools import Pool
from decentralized.peers.learning.team_checks import compare_networks, compare_settings
from decentralized.training.core.data_split import DataSplit
from decentralized.training.core.frozen_features import CONSTANT
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import check_algorithm
from decentralized.training.setup.build import build_on_split, make_topology
from decentralized.training.setup.execution import make_optimizer
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import drop_unused_options
from decentralized.utils.config.defaults import fit_to_data
from decentralized.utils.config.skew_flags import is_used
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once
from decentralized.workers.worker_vision import Fleet


@dataclass(frozen=True)
class Share:
    """Say which of a job's samples are an owner's: their ids, those for training and validation, and the test ones."""

    owner: int
    ids: range
    train_ids: Tensor
    val_ids: Tensor
    test_ids: range


@dataclass
class TeamJob(Job):
    """Hold the run of a team. ``shares``: of the owners here; ``outlines``: of all; ``fleet_kind``: what makes its
    fleets; ``own``: the samples of the owners here, as they were finally read. The shards of other owners have their
    lengths, but only repeat a validation sample."""

    shares: list[Share] = field(default_factory=list)
    outlines: dict[int, Outline] = field(default_factory=dict)
    fleet_kind: Callable[..., Fleet] = Fleet
    own: Sequence[OwnSamples] = ()
    best_round: int | None = None  # under --keep_best, once the owners have agreed on it

    def _kind(self, whole: bool) -> Callable[..., Fleet]:
        return self.fleet_kind


def build_team_job(config: Config, own: Sequence[OwnSamples], pool: Pool, classes: Sequence[str] | None) -> TeamJob:
    """Agree with the other owners, and return the job. Raise Disagreement where that fails."""
    compare_settings(config, pool)
    own = follow_larger_owners(own, pool, classes)
    agreement = agree_on_samples(own, pool, classes)
    context = max(one.context for one in agreement.outlines.values())
    if context > config.context:  # all read as much of a text as any owner needs
        config = dataclasses.replace(config, context=context)
        own = [read_longer_texts(samples, context, classes) for samples in own]
        agreement = agree_on_samples(own, pool, classes)
        if not config.quiet:
            say_once(describe_changes({"context": context}))
    rows = sum(one.train for one in agreement.outlines.values())
    data = agreement.parts[0]
    config = fit_to_data(config, rows, len(data.reading.get("columns", ())), data.inputs_n.shape[1:])
    shares = locate_shares(own, pool)
    split = split_samples(config, agreement, shares, pool)
    job = build_on_split(config, split, may_pad_rows=False)
    job.train_ids = torch.cat([share.train_ids for share in shares])
    job.objective = "error" if job.dataset.task.one_class else "loss"
    check_algorithm(job)
    compare_networks(job, pool)
    fields = {one.name: getattr(job, one.name) for one in dataclasses.fields(job)}
    return TeamJob(**fields, shares=shares, outlines=agreement.outlines, own=own)


def read_longer_texts(own: OwnSamples, context: int, classes: Sequence[str] | None) -> OwnSamples:
    """Return an owner's texts with so many tokens."""
    return read_own_samples(dataclasses.replace(own.config, context=context), classes, lambda _: own.old_parts)


def locate_shares(own: Sequence[OwnSamples], pool: Pool) -> list[Share]:
    """Return where the samples of each owner here lie when they follow each other."""
    ends = itertools.accumulate((len(part.arrays.targets_n) for part in own), initial=0)
    test_ends = itertools.accumulate((len(part.arrays.test_targets_m) for part in own), initial=0)
    places = zip(pool.here, own, itertools.pairwise(ends), itertools.pairwise(test_ends), strict=True)
    return [
        Share(k, range(*ids), part.train_ids + ids[0], part.val_ids + ids[0], range(*test_ids))
        for k, part, ids, test_ids in places
    ]


def split_samples(config: Config, agreement: Agreement, shares: Sequence[Share], pool: Pool) -> DataSplit:
    """Return the samples of the owners here as one data set, with a shard for every owner."""
    parts, task = agreement.parts, agreement.parts[0].task
    group_n = parts[0].group_n if len(parts) == 1 else None
    arrays = dataclasses.replace(parts[0], owners=None, test_owners=(), val_n=None, group_n=group_n)
    if len(parts) > 1:
        tensors = ("inputs_n", "targets_n", "test_inputs_m", "test_targets_m")
        joined = {name: torch.cat([getattr(part, name) for part in parts]) for name in tensors}
        sources = {name: sum((getattr(part, name) for part in parts), ()) for name in ("sources", "test_sources")}
        notes = tuple(f"{pool.names[k]}: {note}" for k, part in enumerate(parts) for note in part.notes)
        arrays = dataclasses.replace(arrays, notes=notes, **joined, **sources)  # type: ignore[arg-type]
    scaling = {"mean_C": agreement.mean_C, "std_C": agreement.std_C}
    dataset = Dataset(**vars(arrays) | scaling | {"name": config.dataset_name, "fingerprint": take_fingerprint(arrays)})
    val_ids = torch.cat([share.val_ids for share in shares])
    own_ids = {share.owner: share.train_ids for share in shares}
    shards = [own_ids.get(k, val_ids[:1].expand(one.train)) for k, one in agreement.outlines.items()]
    all_labels = None
    if (config.class_weights or is_used(config, "logit_adjustment")) and task.one_class:
        counts = pool.count([dataset.targets_n[ids].bincount(minlength=task.num_outputs) for ids in own_ids.values()])
        all_labels = torch.repeat_interleave(torch.from_numpy(counts))

    def measure_features(features_nF: Tensor) -> tuple[Tensor, Tensor]:
        used_ids = [torch.cat([share.train_ids, share.val_ids]).sort().values for share in shares]
        mean_F, std_F = measure_moments([features_nF[ids] for ids in used_ids], pool)
        is_constant_F = std_F.float() < CONSTANT  # what is left of these would be rounded to noise in masked sums
        features_nF[:, is_constant_F] = mean_F.float()[is_constant_F]
        return mean_F.float(), std_F.float()

    train_ids = torch.cat(list(own_ids.values()))
    corrections = agreement.corrections[0] if len(parts) == 1 else None  # a simulation takes none
    has_direction = any(one.has_direction for one in agreement.outlines.values())
    return DataSplit(
        dataset, train_ids, val_ids, shards, None, {}, all_labels, measure_features, corrections,
        has_direction=has_direction,
    )  # fmt: skip


def check_undirected(job: Job, why: str) -> None:
    """Raise UsageError unless an owner can be left out of an average. ``why``: the flag that asks for that."""
    if any(abs(matrix - matrix.T).max() > ROW_SUM_TOLERANCE for matrix in job.topology.matrices):
        raise UsageError(f"{why} needs an undirected graph, unlike --mode {job.config.mode}: use ring, grid or all.")


def make_baseline_job(job: TeamJob) -> Job:
    """Return the job of an owner's baseline: it trains alone, with the same samples, network and settings."""
    config = dataclasses.replace(
        job.config,
        num_workers=1,
        protocol="ridge" if job.config.protocol == "ridge" else "local",
        mode="ring",
        order="atc",
        worker_weights="equal",
        logit_adjustment=0.0,
        final_average=False,
        absent_workers=0.0,
        lost_messages=0.0,
        restarts=(),
        max_rounds=None,
        keep_best=job.config.ends_at_best,
        quiet=True,
        log=(),
    )
    config = drop_unused_options(config)
    fields = {field.name: getattr(job, field.name) for field in dataclasses.fields(Job)}
    return dataclasses.replace(
        Job(**fields),
        config=config,
        shards=[job.train_ids],
        whole_N=torch.tensor([len(job.train_ids)]),
        dataset=dataclasses.replace(job.dataset, notes=(), skipped=()),
        batches=Batches([job.train_ids], config.batch_size, job.batches.seed),
        optimizer=make_optimizer(config),
        topology=make_topology(config, job.dataset, None),
        class_counts_C=None,
        restarts=[],
        decisions={},
        _kept={},
    )
