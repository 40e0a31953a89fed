"""Build a run from its configuration: load and split the data, make the network, the graph and what executes the steps.

Legend: N workers, n training samples (all that the data set has, by sample id), D floats a row.
"""

from __future__ import annotations

import dataclasses
import warnings
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.communication.topology import Topology, build_topology
from decentralized.data.core.batches import Samples
from decentralized.data.dataset_loader import Dataset
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.task import Task
from decentralized.networks.shared_norms import share_statistics, skip_whitening
from decentralized.storage.formats import FORMAT
from decentralized.storage.provenance import provenance
from decentralized.storage.upgrade import PLAIN_LISTS
from decentralized.training.core import skew
from decentralized.training.core.data_split import (
    DataSplit,
    list_weighted_labels,
    prune_shards,
    resolve_workers,
    split_data,
)
from decentralized.training.core.prepared_job import Execution, Job
from decentralized.training.core.run_identity import check_repeated_data, identify_run
from decentralized.training.core.soft_labels import read_soft_targets
from decentralized.training.core.start_model import adapt_data, find_start
from decentralized.training.core.start_row import read_start_row
from decentralized.training.protocols import find_derivative_obstacle, load_protocol
from decentralized.training.setup.execution import (
    choose_new_execution,
    configure_torch,
    find_device,
    make_engine,
    make_optimizer,
    warn_of_emulated_amp,
)
from decentralized.training.setup.first_network import check_batch_norm, prepare_network
from decentralized.training.setup.privacy import by_chance, privacy_of
from decentralized.training.setup.stage_plan import record_of, stages_of
from decentralized.utils.args import Config
from decentralized.utils.config.algorithm_flags import ShapeFlags
from decentralized.utils.config.augmentation import resolve_augmentation
from decentralized.utils.config.conditions import EXCHANGED
from decentralized.utils.config.fields import select_group
from decentralized.utils.config.skew_flags import is_used
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once
from decentralized.utils.random import derive_seed
from decentralized.utils.registry import find_built_in
from decentralized.workers.engines.engine import Engine
from decentralized.workers.parallel import distributed
from decentralized.workers.step_probe import probe_step


def build(config: Config, execution: Execution | None = None, kept_ids: Tensor | None = None) -> Job:
    """Prepare a run from its configuration, and return it as a job that is ready to train.

    - ``execution``: the engine and device settings that an earlier start recorded (default: chosen for this machine).
    - ``kept_ids``: train only on these samples (default: those of ``--keep_samples``). The run makes as many steps as
      with all samples.

    Raises :class:`UsageError` if the configuration does not fit the data or the machine, or if processes that train
    together disagree.
    """
    config = resolve_workers(config)
    return build_on_split(config, split_data(config), execution, kept_ids)


def build_on_split(
    config: Config,
    split: DataSplit,
    execution: Execution | None = None,
    kept_ids: Tensor | None = None,
    may_pad_rows: bool = True,
) -> Job:
    """Build a run as :func:`build` does, of data that are read and split already. Without ``may_pad_rows`` the rows are
    the same on every device, so that they can be sent as they lie in memory."""
    device = find_device(execution.device if execution else config.device)
    warn_of_emulated_amp(config, device)
    configure_torch(config)

    # 1. The data and their split.
    split, scaling = adapt_split(config, split)
    dataset = split.dataset
    check_repeated_data(config, dataset.fingerprint)
    check_task(config, dataset.task)

    # 2. The shards, and their batches.
    shards = prune_shards(config, split, kept_ids)
    identity = identify_run(config, dataset.fingerprint, shards)
    distributed.check_same_on_all_ranks(identity, "data or settings")
    samples, test_samples = make_samples(config, split, scaling)
    batches = skew.make_batches(config, shards, derive_seed(config.seed, "batches"), by_chance(config))

    # 3. The graph.
    topology = make_topology(config, dataset, split.owners)

    # 4. The network, and the samples as it takes them.
    network = prepare_network(config, split, samples, test_samples, device)
    model = network.models[0]
    check_batch_norm(config, model, network.samples.shape, batches)
    if any(network.digests):
        identity = identify_run(config, dataset.fingerprint, shards, *network.digests)
        distributed.check_same_on_all_ranks(identity, "frozen parts or published weights of the network")

    # 5. What executes the steps, and what it needs on the device.
    if is_used(config, "batch_norm"):
        share_statistics(model, (execution or Execution).backward_share)
    execution = execution or choose_new_execution(config, model, network.samples, batches)
    if execution.skips_whitening:
        skip_whitening(model)
    engine = make_engine(config, model, execution, may_pad_rows)
    samples = dataclasses.replace(network.samples, channels_last=execution.channels_last).to(device)
    test_samples = dataclasses.replace(network.test_samples, channels_last=execution.channels_last).to(device)
    if config.soft_labels:
        config.check_distillation("--soft_labels")
        samples.soft_targets_n = read_soft_targets(config.soft_labels, samples, torch.cat(shards)).to(device)
    initial_ND = make_initial_rows(config, engine, network.models, samples.dtype).to(device)

    job = Job(
        config=config,
        identity=identity,
        dataset=dataset,
        samples=samples,
        test_samples=test_samples,
        corruption=split.corruption,
        corrections=split.corrections,
        train_ids=torch.cat(shards).sort().values,
        val_ids=split.val_ids,
        shards=shards,
        owners=split.owners,
        whole_N=torch.tensor([len(s) for s in split.shards]),
        class_counts_C=count_classes(config, split),
        batches=batches,
        topology=topology,
        model=model,
        initial_ND=initial_ND,
        frozen=network.frozen,
        blueprint=network.blueprint,
        published=network.published,
        execution=execution,
        engine=engine,
        optimizer=make_optimizer(config),
        privacy=privacy_of(config),
        stages=stages_of(config, model, engine.layout, samples.shape, execution, batches.ragged),
    )
    return schedule_restarts(job)


def schedule_restarts(job: Job) -> Job:
    """Return the job with the rounds at which ``--restarts`` come."""
    count_rounds = load_protocol(job.config).rounds
    ends = job.config.restarts
    shorter = (dataclasses.replace(job.config, epochs=epochs, restarts=ends[:k]) for k, epochs in enumerate(ends))
    restarts = [count_rounds(dataclasses.replace(job, config=one, _kept={})) for one in shorter]
    return dataclasses.replace(job, restarts=restarts, _kept={})


def change_length(job: Job, epochs: float, restarts: tuple[float, ...]) -> Job:
    """Return the same job with another number of epochs and other ``--restarts``."""
    config = dataclasses.replace(job.config, epochs=epochs, restarts=restarts)
    weights = (job.identity.get(name) for name in ("frozen", "published"))
    identity = identify_run(config, job.dataset.fingerprint, job.shards, *weights)
    return schedule_restarts(dataclasses.replace(job, config=config, identity=identity, _kept={}))


# ---- parts ------------------------------------------------------------------------------------------------


def adapt_split(config: Config, split: DataSplit) -> tuple[DataSplit, tuple[Tensor, Tensor]]:
    """Return the split, and the means and deviations that scale its inputs. A trained model that the run starts from
    keeps its own."""
    start = find_start(config)
    if start is None:
        return split, (split.dataset.mean_C, split.dataset.std_C)
    dataset, mean_C, std_C = adapt_data(config, split.dataset, start)
    return dataclasses.replace(split, dataset=dataset), (mean_C, std_C)


def check_task(config: Config, task: Task) -> None:
    """Raise :class:`UsageError` where a flag needs other targets than the data have."""
    if config.finetune and not task.one_class:
        raise UsageError(
            "--finetune measures each worker on its own class mix, which needs one class per sample: remove the flag."
        )
    if config.trainable == "head" and task.per_position:
        flag = "--protocol ridge" if find_built_in(config.protocol) == "ridge" else "--trainable head"
        raise UsageError(
            f"{flag} needs one label for each text, but {config.model} is a language model: remove the flag, or choose "
            "an encoder."
        )


def make_samples(config: Config, split: DataSplit, scaling: tuple[Tensor, Tensor]) -> tuple[Samples, Samples]:
    """Return the training (and validation) samples, and the test samples, which are never augmented. ``scaling``: the
    means and the deviations of their inputs."""
    dataset, task = split.dataset, split.dataset.task
    if config.class_weights:
        task = weigh_classes(config, split)
    kind, what = dataset.kind.batches, dataset.kind.name
    has_colour_images = dataset.pictures and dataset.channels == 3
    augmentation = resolve_augmentation(vars(config), has_colour_images, split.has_direction)
    if augmentation not in kind.augmentations:
        raise UsageError(f"--augment {augmentation} does not fit {what}. Choose from: {', '.join(kind.augmentations)}.")
    mean_C, std_C = scaling
    common = {"mean_C": mean_C, "std_C": std_C, "dtype": getattr(torch, config.dtype), "task": task}
    common |= dataset.kind.choose_batch_options(dataset.reading)
    return (
        kind(dataset.inputs_n, task.encoded(dataset.targets_n), augmentation=augmentation, **common),
        kind(dataset.test_inputs_m, task.encoded(dataset.test_targets_m), **common),
    )


def weigh_classes(config: Config, split: DataSplit) -> Task:
    """Return the task with ``--class_weights``. A stage 2 keeps those of stage 1, so that their losses compare."""
    task = split.dataset.task
    if not config.stage1_class_weights or PLAIN_LISTS in config.recorded_reading:
        return task.balanced(list_weighted_labels(config, split))
    if not isinstance(task, Classification) or len(config.stage1_class_weights) != task.num_outputs:
        raise UsageError("--stage1_class_weights are those of other classes: set the flags without --config.")
    return task.with_weights(torch.tensor(config.stage1_class_weights, dtype=torch.float64))


def count_classes(config: Config, split: DataSplit) -> Tensor | None:
    """Return the class counts [C] of all workers together, if their logits are adjusted."""
    task = split.dataset.task
    is_adjusted = task.one_class and is_used(config, "logit_adjustment")
    return split.list_labels().bincount(minlength=task.num_outputs) if is_adjusted else None


def make_topology(config: Config, dataset: Dataset, owners: list[int] | None) -> Topology:
    """Return the communication graph."""
    positions = None if owners is None or dataset.owners is None else dataset.owners.positions_GX
    topology = build_topology(
        config.mode,
        config.num_workers,
        derive_seed(config.data_seed, "topology") % 2**32,
        is_pushed=find_built_in(config.protocol) == "pushsum",
        path=config.topology_file,
        **select_group(config, ShapeFlags),
        positions_NX=None if positions is None else positions[owners].numpy(),
    )
    if EXCHANGED.counts(config) and not config.quiet and topology.is_connected and not topology.is_doubly_stochastic:
        shares_N = topology.compute_shares()
        say_once(
            f"this graph's weights give worker {shares_N.argmax()} a share of {100 * shares_N.max():.3g} % in the "
            f"model, instead of {100 / len(shares_N):.3g} %: in a graph without weights, all count alike"
        )
    return topology


def make_initial_rows(config: Config, engine: Engine, models: list[nn.Module], dtype: torch.dtype) -> Tensor:
    """Return the row that all workers start from, or one for each [N, D]."""
    initial_ND = engine.rows(models, dtype)
    if config.start_weights:
        if config.init == "per_worker":
            warnings.warn("--init per_worker has no effect: --start_weights gives all workers one start", stacklevel=2)
        initial_ND = read_start_row(config.start_weights, engine.layout, dtype)
    if engine.sharing is not None and (config.weights or config.pretrained or config.start_weights):
        engine.sharing.trust_statistics(initial_ND, engine.layout.P)
    return initial_ND


def describe(job: Job) -> dict[str, Any]:
    """Return what config.json holds: everything that is needed to repeat the run, and what it is bound to."""
    identity = {k: v for k, v in job.identity.items() if k != "files"}
    task = job.dataset.task
    record = {"format": FORMAT, "config": job.config.to_json(), "execution": job.execution.to_json(), **provenance()}
    record["no_derivative"] = find_derivative_obstacle(job.config)
    record["step_probe"] = probe_step(job.optimizer)
    record["task"] = {**task.record(), "metrics": [vars(metric) for metric in task.metrics]}
    record["work"] = {"samples": len(job.train_ids), "sample_products": job.sample_products}
    if job.published:
        record["published"] = job.published
    if job.corrections is not None:
        record["left_out_tests"] = job.corrections.left_out_tests.tolist()
        record["test_corrections"] = job.corrections.digest_tests()
    if job.stages:
        record["stages"] = record_of(job.stages)
    if job.owners is not None and job.dataset.owners is not None:
        record["owners"] = [job.dataset.owners.names[g] for g in job.owners]
    return {**record, "files": job.identity["files"], "identity": identity}
