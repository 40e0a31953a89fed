"""A run that is ready to start: everything that protocols, influence methods and the trainer read of it.

Legend: N workers, n training samples (all that the data set has, by sample id), D floats a row.
"""

from __future__ import annotations

import copy
import dataclasses
import math
import warnings
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, TypeVar

import torch
from torch import Tensor, nn

from decentralized.communication.topology import Topology
from decentralized.communication.virtual_time import VirtualTime
from decentralized.data.core.applied_corrections import Corrections
from decentralized.data.core.batches import Adjustment, Batches, Samples
from decentralized.data.dataset_loader import Dataset
from decentralized.training.core.data_split import read_dropped_ids
from decentralized.training.core.frozen_features import FrozenNetwork
from decentralized.training.core.run_identity import Identity
from decentralized.training.core.skew import adjust_logits, has_proportional_batches
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import WITHOUT_SERVER
from decentralized.utils.config.defaults import is_default
from decentralized.utils.random import derive_seed
from decentralized.utils.registry import SERVERS, find_built_in
from decentralized.utils.scheduler import learning_rate
from decentralized.workers.engines.engine import Engine
from decentralized.workers.engines.shared_statistics import BACKWARD_SHARE, ServerRounds
from decentralized.workers.optimizers import Adam, Optimizer
from decentralized.workers.parallel import distributed
from decentralized.workers.parallel.stages import Stage, StagedFleet, in_time
from decentralized.workers.private_step import Privacy
from decentralized.workers.robust import Byzantine, parse_byzantine
from decentralized.workers.tuning import products
from decentralized.workers.worker_vision import Fleet

T = TypeVar("T")


@dataclass(frozen=True)
class Execution:
    """What could change the bits of a run besides its configuration: chosen at the first start,
    recorded in config.json, and reused by resume, replay, audit and stage 2.

    ``backward_share``: of shared statistics. ``largest_pass``: a batch of more samples is computed in several passes
    (None: never). ``winograd``: see :mod:`networks.winograd`. ``skips_whitening``: see :mod:`networks.shared_norms`.
    The defaults are those of runs that have recorded none."""

    device: str
    engine: str
    threads: int
    channels_last: bool
    batch_parts: int = 1
    backward_share: float = BACKWARD_SHARE
    largest_pass: int | None = None
    winograd: bool = False
    skips_whitening: bool = False

    def __post_init__(self) -> None:
        kinds = {"device": str, "engine": str, "threads": int, "channels_last": bool, "batch_parts": int}
        kinds |= {"backward_share": float, "winograd": bool, "skips_whitening": bool}
        odd = [name for name, kind in kinds.items() if type(getattr(self, name)) is not kind]
        counts = [self.threads, self.batch_parts]
        if self.largest_pass is not None:
            counts.append(self.largest_pass)
        if odd or any(type(count) is not int or count < 1 for count in counts):
            raise TypeError(f"no execution: {vars(self)}")  # of a damaged record

    def to_json(self) -> dict[str, Any]:
        """Return it as records and digests have it."""
        return dict(vars(self))


@dataclass(kw_only=True)
class Job:
    """A run, ready to start. Its fields are in the order in which training/setup/build.py makes them."""

    config: Config
    identity: Identity

    # The data. Sample ids index ``dataset.inputs_n``.
    dataset: Dataset
    samples: Samples
    test_samples: Samples
    corruption: dict[str, Any]
    corrections: Corrections | None = None  # what --corrections has done to ``dataset``

    # Their split. No sample is in both parts.
    train_ids: Tensor
    val_ids: Tensor
    objective: str = "loss"  # by which validation samples judge models where samples are scored

    # The shards, which partition ``train_ids``.
    shards: list[Tensor]
    owners: list[int] | None  # the owner that each worker is, where shards are owners'
    whole_N: Tensor  # their sizes before pruning. These give a run its length, so pruning does not shorten it.
    class_counts_C: Tensor | None = None  # of all workers before pruning, if they adjust their logits
    batches: Batches

    # The graph.
    topology: Topology

    # The network.
    model: nn.Module
    initial_ND: Tensor
    frozen: FrozenNetwork | None = None  # with --trainable head, it computed the features that ``samples`` hold
    blueprint: dict[str, Any] = field(default_factory=dict, repr=False)  # how the whole network is built again
    published: dict[str, Any] | None = None  # the revision and the digest of its weights

    # The execution.
    execution: Execution
    engine: Engine
    optimizer: Optimizer
    privacy: Privacy | None
    stages: list[Stage]
    restarts: list[int] = field(default_factory=list)  # rounds at which the schedule of the learning rate begins anew

    # What is decided as the run goes, and does not follow from the configuration. Checkpoints keep it for replays.
    decisions: dict[str, list] = field(default_factory=dict)
    _kept: dict[str, Any] = field(default_factory=dict, repr=False)

    def once(self, name: str, compute: Callable[[], T]) -> T:
        """Return ``compute()``, cached under ``name``. Algorithms use this for what they derive from the configuration.
        """
        if name not in self._kept:
            self._kept[name] = compute()
        return self._kept[name]

    @cached_property
    def objective_samples(self) -> Samples:
        """Return the samples with the objective as their loss. Those of the validation set measure a model."""
        if self.objective == "loss":
            return self.samples
        return dataclasses.replace(self.samples, task=self.samples.task.judge_by(self.objective))

    @cached_property
    def trained_samples(self) -> Samples:
        """Return the samples with the losses of the local steps. Evaluations and predictions use ``samples``."""
        samples, device = copy.copy(self.samples), self.samples.targets_n.device
        samples.is_trained = True
        if self.class_counts_C is not None:
            row_n, offsets = adjust_logits(
                self.config.logit_adjustment, self.dataset.targets_n, self.shards, self.val_ids, self.class_counts_C
            )
            samples.adjustment = Adjustment(row_n.to(device), offsets.to(device, samples.dtype))
        return samples

    @cached_property
    def byzantine(self) -> Byzantine | None:
        """The workers that send bad rows, drawn by the seed."""
        if self.config.byzantine is None:
            return None
        return parse_byzantine(
            self.config.byzantine, self.config.num_workers, derive_seed(self.config.data_seed, "byzantine")
        )

    @cached_property
    def virtual_time(self) -> VirtualTime:
        """How long steps and messages take in the simulated world."""
        c = self.config
        return VirtualTime.draw(
            c.num_workers,
            derive_seed(c.data_seed, "virtual time"),
            step_ms=c.step_ms,
            row_bytes=self.engine.layout.num_sent * self.samples.dtype.itemsize,
            work_N=self.batches.sizes_N.numpy() / c.batch_size if has_proportional_batches(c) else 1.0,
            speed_spread=c.speed_spread,
            latency_ms=c.latency_ms,
            bandwidth_mbps=c.bandwidth_mbps,
            **in_time(self.stages, self.execution.batch_parts, c.batch_size, self.samples.dtype.itemsize),
        )

    @property
    def parameter_bytes(self) -> int:
        """Bytes of a worker's parameters, without the statistics of BatchNorm."""
        return self.engine.layout.num_parameters * self.samples.dtype.itemsize

    @cached_property
    def sample_products(self) -> int:
        """Multiplications of a forward pass of one sample."""
        return products(self.model, self.samples.shape)

    @property
    def steps_per_epoch(self) -> int:
        """ceil(n / (N B)), with the mean batch B: the same for every worker."""
        return math.ceil(int(self.whole_N.sum()) / (self.config.num_workers * self.config.batch_size))

    @property
    def total_steps(self) -> int:
        """Local steps of the whole run (each worker's)."""
        return self.count_steps(self.config.epochs)

    def count_steps(self, epochs: float) -> int:
        """Return the local steps that each worker makes in so many epochs."""
        return math.ceil(epochs * self.steps_per_epoch)

    def count_local_steps(self, length: float = 1) -> Tensor:
        """Return the local steps [N] that ``--local_epochs`` passes over each worker's own shard take. Pruned samples
        count, so that stage 2 makes as many steps as stage 1. Each worker makes a step at least.

        ``length``: of the round, as a share of a full one."""
        steps_N = -(-self.whole_N // self.whole_N.clamp(max=self.config.batch_size))
        steps_N = self.config.local_epochs * steps_N.double()
        if length < 1:
            steps_N = (length * steps_N).round(decimals=6).clamp(min=1)  # an error of rounding must not add a step
        return steps_N.ceil().long()

    @property
    def server_rounds(self) -> ServerRounds | None:
        """Return the rounds of a server that averages; None without one. Added epochs do not change earlier rounds."""
        config = self.config
        if find_built_in(config.protocol) not in SERVERS:
            return None
        first_epochs = config.restarts[0] if config.restarts else config.epochs
        return ServerRounds(self.count_local_steps(), first_epochs / config.local_epochs)

    def learning_rate(self, r: int, total_rounds: int) -> float:
        """The schedule at round r, a pure function."""
        c = self.config
        ends = [*zip(self.restarts, c.restarts, strict=True), (total_rounds, c.epochs)]
        part = sum(r >= end for end, _ in ends[:-1])  # of the run, with a schedule of its own
        (first, begun), (last, ended) = ends[part - 1] if part else (0, 0.0), ends[part]
        total_rounds, epochs = last - first, ended - begun
        rounds_per_epoch = max(1e-9, total_rounds / epochs)
        milestones = c.milestones or (epochs / 2, epochs * 3 / 4)
        return learning_rate(
            c.scheduler,
            r - first,
            base_lr=c.lr,
            rounds_per_epoch=rounds_per_epoch,
            total_rounds=total_rounds,
            gamma=c.gamma,
            warmup_step=c.warmup_step,
            milestones=milestones,
        )

    def warn_of_schedule(self, total_rounds: int, made: int) -> None:
        """Warn of a warm-up and of milestones that end or come after the run, of which ``made`` rounds are made."""
        c, ends = self.config, [*(end for end in self.restarts if end < made), made]
        longest = max(end - start for start, end in zip([0, *ends], ends, strict=False))
        where = "between --restarts" if self.restarts else "of the run"
        if c.warmup_step > longest and not is_default(c, "warmup_step"):
            warnings.warn(
                f"--warmup_step {c.warmup_step} is longer than the {longest} rounds {where}, so the learning rate "
                "never reaches --lr",
                stacklevel=2,
            )
        epochs = c.epochs * longest / total_rounds
        late = [f"{milestone:g}" for milestone in c.milestones if milestone >= epochs]
        if late and c.scheduler == "multistep":
            warnings.warn(
                f"--milestones {' '.join(late)} come after the {epochs:.4g} epochs {where} and have no effect",
                stacklevel=2,
            )

    @cached_property
    def worker_weights_N(self) -> list[float]:
        """Return the size of each shard over the mean size with ``--worker_weights samples``; none without it."""
        if self.config.worker_weights != "samples" or not WITHOUT_SERVER.counts(self.config):
            return []
        mean_size = sum(map(len, self.shards)) / len(self.shards)
        return [len(shard) / mean_size for shard in self.shards]

    @property
    def step_weights_N(self) -> list[float]:
        """Return the weights of the workers where their steps have to take them, because Adam would cancel them."""
        return self.worker_weights_N if isinstance(self.optimizer, Adam) else []

    @cached_property
    def sample_weights_n(self) -> Tensor:
        """Weight of every sample: 1, or 0 where ``--drop_samples`` switches it off. With ``--worker_weights samples``
        those of a worker weigh as much as its shard is larger than the mean one, because the losses that workers
        average over their own samples count alike."""
        weights_n = torch.ones(len(self.dataset.targets_n))
        for shard, weight in zip(self.shards, self.worker_weights_N, strict=False):
            weights_n[shard] = weight
        weights_n[read_dropped_ids(self.config, self.dataset)] = 0.0
        return weights_n

    def take_samples(self, inputs_k: Tensor, targets_k: Tensor) -> Samples:
        """Return new samples, with inputs as data sets hold them, as the workers' models take them."""
        device = self.initial_ND.device
        if self.frozen is not None:
            inputs_k = self.frozen.transform(inputs_k)
        return dataclasses.replace(self.test_samples, inputs_n=inputs_k, targets_n=targets_k).to(device)

    def make_fleet(self, weights_Mn: Tensor | None = None) -> Fleet:
        """A fleet at the start of the run; ``weights_Mn`` for several replicas (default: one). Under torchrun
        the part of it that lives in this process."""
        fleet = self._kind(whole=weights_Mn is not None)(
            self.engine,
            self.initial_ND,
            self.trained_samples,
            self.batches,
            optimizer=self.optimizer,
            seed=derive_seed(self.config.seed, "augmentation"),
            weights_Mn=self.sample_weights_n[None] if weights_Mn is None else weights_Mn,
            privacy=self.privacy,
            step_weights_N=self.step_weights_N,
            worker_weights_N=self.worker_weights_N,
            server_rounds=self.server_rounds,
        )
        if self.byzantine is not None:
            fleet.uncounted = frozenset(self.byzantine.workers)
        return fleet

    def _kind(self, whole: bool) -> Callable[..., Fleet]:
        """What makes a fleet of this run. ``whole``: of several replicas, all here and unsplit, which gives the same
        numbers."""
        if whole:
            return Fleet
        if in_processes(self.config):
            from decentralized.workers.parallel.pipeline import PipelineFleet  # takes long to load

            how = {"schedule": self.config.schedule, "labels": self.config.split_labels}
            return partial(PipelineFleet, stages=self.stages, **how)
        if self.stages:
            return partial(StagedFleet, stages=self.stages)
        return distributed.ShardedFleet if distributed.started() else Fleet


def in_processes(config: Config) -> bool:
    """Whether each stage has a process of its own."""
    return config.stages > 1 and distributed.started()
