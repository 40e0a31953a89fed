"""Write and print what is known about a run before it trains."""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from torch import Tensor

from decentralized.networks.frozen_parts import list_shared_tensors
from decentralized.networks.own_forms import has_one_logit
from decentralized.networks.own_outputs import find_selected_output
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_json, write_labels, write_partition, write_sources
from decentralized.storage.tensor_files import write_tensors
from decentralized.storage.worker_sentences import spell_workers
from decentralized.training.core.attack_advice import advise_against_attack, list_exposed_workers
from decentralized.training.core.data_split import find_direction
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.validation_set import say_unused_fraction
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.adaptation import describe_adaptation
from decentralized.training.setup.build import describe
from decentralized.training.setup.mixed_precision import estimate_time_factor, suggest_amp
from decentralized.training.setup.stage_plan import in_words
from decentralized.training.storage.listed_copies import list_data_notes, say_copy_groups, write_copies
from decentralized.training.storage.stored_corrections import store_corrections
from decentralized.utils.args import Config
from decentralized.utils.config.augmentation import may_augment_photos
from decentralized.utils.config.conditions import WITHOUT_SERVER, asks_graph
from decentralized.utils.config.origins import describe_seeds, find_origins
from decentralized.utils.config.recipes import describe_variant
from decentralized.utils.config.skew_flags import REMEDIES, is_used
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.process.progress import say_changes, say_once
from decentralized.utils.registry import NETWORKS, is_of_user, is_published_data
from decentralized.utils.wording import count_noun, spell_list

LONGEST_TEXT = 200  # letters of each sample that a run records
PRODUCTS_AN_HOUR = 8e13  # multiplications by a CPU core that trains a ResNet (docs/manual/networks.md)
WINOGRAD_FACTOR = 0.55  # of that time
CALLS_AN_HOUR = 3e6  # steps of one worker, or of several that are batched
QUICK_PRODUCTS = 10**7  # of a sample: cnn_quick would be no faster than a network with fewer


def write_record(job: Job, run_dir: Path, shards: Sequence[Tensor], notes: Mapping[str, Any]) -> None:
    """Write the graph, the shards, the labels and the configuration. ``notes``: further entries of config.json."""
    folder = RunFolder(run_dir)
    data = job.dataset
    write_json(folder.topology_path, job.topology.to_json())
    write_partition(run_dir, [shard.numpy() for shard in shards])
    write_labels(run_dir, data.task.strata(data.targets_n).numpy(), data.task.stratum_names(data.targets_n))
    write_sources(run_dir, data.sources)
    if texts := data.kind.spell(data, data.inputs_n, LONGEST_TEXT):
        write_sources(run_dir, texts, RunFolder.texts_path.name)
    if data.description:
        from decentralized.extras.tables.described_columns import write_columns

        write_columns(job, run_dir)
    write_copies(job, run_dir)
    if job.config.corrections:
        store_corrections(job.config.corrections, run_dir)
    if job.config.has_checked_sheet:
        store_corrections(str(job.config.checked_labels), run_dir, "checked_labels")
    if data.checks is not None and data.checks.place_s is not None:
        write_tensors(folder.places_path, {"places": data.checks.place_s})
    if job.corruption:
        write_json(folder.corruption_path, job.corruption)
    if (origins := find_origins(job.config)) is not None:
        notes = {"origins": origins, **notes}
    # Last: a folder with this file is a run, whole but for its training.
    write_json(folder.config_path, {**describe(job), **describe_seeds(), **notes})


def update_execution(job: Job, run_dir: Path) -> None:
    """Record that a training goes on with another device or engine, so that it resumes and replays with these."""
    path = RunFolder(run_dir).config_path
    record = read_json(path)
    now = {"device": job.execution.device, "engine": job.engine.name}
    if not now.items() <= record["execution"].items() and not record["config"].get("ledger"):
        record["execution"] |= now | {"threads": job.execution.threads, "batch_parts": job.execution.batch_parts}
        record["config"] |= {"device": job.config.device, "engine": job.config.engine}
        write_json(path, record)


def introduce_run(job: Job, rounds: int, run_dir: Path) -> None:
    """Print the job and the notes on its data. Of several trainings in one command, print only what differs."""
    if not job.config.quiet:
        # The result of a pruning has a table of its trainings.
        is_like_stage1 = RunFolder(run_dir).is_stage2 and not getattr(job.config, "model_B", None)
        if not RunFolder(run_dir).is_alone and not is_like_stage1:
            variant = describe_variant("training", job.config.recipe, list_deviations(job))
            say_changes([*describe_job(job, rounds), variant])
        if job.config.model == "squeezenet" and not (job.config.pretrained or job.config.weights):
            say_once("from random weights, --model squeezenet_bn learns much faster than squeezenet")
        if adaptation_line := describe_adaptation(job):
            say_once(adaptation_line)
        if job.dataset.description:
            from decentralized.extras.tables.described_columns import say_columns

            say_columns(job)
        announce_mirroring(job)
        suggest_augmentation(job)
        if RunFolder(run_dir).is_stage1 and (amp_line := suggest_amp(job, estimate_hours(job, rounds))):
            say_once(amp_line)
    for note in job.dataset.skipped:
        say_once(f"left out: {note}")
    is_subset = RunFolder(run_dir).is_stage2 and bool(job.config.max_train)  # whose copies stage 1 has counted
    for note in list_data_notes(job):
        if not (is_subset and get_kind(note) == NoteKind.SHARED_COPIES):
            say_once(note)
    say_unused_fraction(job.config, job.dataset)
    if RunFolder(run_dir).is_stage1:
        say_copy_groups(job)
    if slowness := describe_slow_training(job, rounds):
        say_once(slowness)
    warn_of_exposed_workers(job)


def announce_mirroring(job: Job) -> None:
    """Say whether colour images are mirrored by default."""
    if not may_augment_photos(vars(job.config)) or job.dataset.channels != 3:
        return
    if "flip" in job.samples.augmentation:
        say_once("training images are mirrored at random, since no class shows a direction; --augment changes that")
    else:
        say_once("training images are not mirrored, since some class has a direction; --augment changes that")


def suggest_augmentation(job: Job) -> None:
    """Name ``--augment`` for the colour images of a program. Nothing says that they are photographs."""
    config, dataset = job.config, job.dataset
    if config.augment != "auto" or job.samples.augmentation != "none" or config.trainable == "head":
        return
    if may_augment_photos(vars(config)) or is_published_data(config.dataset_name):
        return
    if dataset.pictures and dataset.channels == 3 and not find_direction(dataset):
        say_once("colour images from arrays are not augmented: photographs gain from --augment flip")


def estimate_hours(job: Job, rounds: int) -> float:
    """Return roughly how long a network trains on this CPU. Each step of a small one costs the interpreter's time."""
    config = job.config
    epochs = config.epochs * min(1, (config.max_rounds or rounds) / rounds)
    products = 3 * epochs * int(job.whole_N.sum()) * job.sample_products  # a step costs three forward passes
    threads = min(job.execution.threads, config.num_workers)
    calls = epochs * job.steps_per_epoch * len(job.engine.chunks(range(config.num_workers)))
    factor = WINOGRAD_FACTOR if job.execution.winograd else estimate_time_factor(job)
    return max(factor * products / threads / PRODUCTS_AN_HOUR, calls / CALLS_AN_HOUR)


def describe_slow_training(job: Job, rounds: int) -> str | None:
    """Return that a network will train for an hour or more on this CPU, or None."""
    config = job.config
    hours = estimate_hours(job, rounds)
    if job.execution.device != "cpu" or hours < 1 or not load_protocol(config).has_steps:
        return None
    cores = count_noun(min(job.execution.threads, config.num_workers), "CPU core")
    duration = f"one training of {config.model} takes roughly {count_noun(round(hours), 'hour')} on {cores}"
    if len(job.samples.shape) != 3 or config.model == "cnn_quick" or job.sample_products < QUICK_PRODUCTS:
        return f"{duration}: it has --epochs {config.epochs:g}"
    flags = "--model cnn_quick" if max(job.samples.shape[1:]) <= 64 else "--model cnn_quick --image_size 64"
    if config.model == "resnet_quick_64":
        return f"{duration}: it has --epochs {config.epochs:g}, and a smaller --image_size is faster"
    if config.model == "resnet_quick":
        return f"{duration}: {flags} is faster, and less accurate"
    return f"{duration}: {flags} is made for a CPU, and learns CIFAR-10 in minutes"


def warn_of_exposed_workers(job: Job) -> None:
    """Name the workers that have more bad neighbours than ``--aggregation`` can withstand."""
    rule = job.config.aggregation
    if workers := list_exposed_workers(job, rule):
        remedy = advise_against_attack(job)
        warnings.warn(
            f"--aggregation {rule} cannot protect workers {workers}, because too many of their neighbours are bad"
            + (f": use {remedy}" if remedy else ""),
            stacklevel=2,
        )


def describe_job(job: Job, rounds: int) -> list[str]:
    """Return one line each on the data, the workers, the training, its steps and the model."""
    lines = [
        f"data      {describe_data(job)}",
        f"workers   {describe_workers(job)}",
        f"training  {describe_training(job, rounds)}",
    ]
    if load_protocol(job.config).has_steps:
        lines.append(f"steps     {describe_steps(job.config)}")
    if remedies := list_remedies(job):
        lines.append(f"non-IID   {describe_skew(job.config)}countered by {spell_list(remedies)}")
    if corruptions := list_corruptions(job):
        lines.append(f"noise     on purpose: {'; '.join(corruptions)}")
    return [*lines, f"model     {describe_model(job)}"]


def list_deviations(job: Job) -> dict[str, Any]:
    """Return the settings by which a training differs from the published one."""
    names = [name for name in REMEDIES if is_used(job.config, name)]
    if job.engine.sharing is None and "batch_norm" in names:  # the network has no BatchNorm
        names.remove("batch_norm")
    if job.worker_weights_N:
        names.append("worker_weights")
    return {name: getattr(job.config, name) for name in names}


def describe_steps(config: Config) -> str:
    """Return the settings of a step as flags, which a user can copy."""
    names = ["optimizer", "lr", "momentum" if config.optimizer in ("sgd", "nesterov") else "eps", "wd", "batch_size"]
    return " ".join(f"--{name} {getattr(config, name)}" for name in [*names, "scheduler"])


def describe_skew(config: Config) -> str:
    """Return how Dirichlet shards were drawn, as the beginning of a line."""
    return f"Dirichlet shards (--alpha {config.alpha:g}), " if config.partition_kind == "dirichlet" else ""


def list_corruptions(job: Job) -> list[str]:
    """Return what the flags have done to the training data."""
    corruptions = []
    if flipped := job.corruption.get("flipped"):
        corruptions.append(count_noun(len(flipped), "flipped training label"))
    if workers := job.corruption.get("bad_workers"):
        corruptions.append(f"bad data at {spell_workers(list(map(str, workers)))} (--bad_data {job.config.bad_data})")
    return corruptions


def list_remedies(job: Job) -> list[str]:
    """Return those remedies for skew that act on this training, each with its flag."""
    remedies = []
    if is_used(job.config, "batches") and job.batches.ragged and WITHOUT_SERVER.counts(job.config):
        remedies.append("larger batches for larger shards, so that an epoch has every sample (--batches proportional)")
    if job.engine.sharing is not None:
        remedies.append("shared BatchNorm statistics (--batch_norm shared)")
    if job.class_counts_C is not None:
        remedies.append(f"logit adjustment (--logit_adjustment {job.config.logit_adjustment:g})")
    return remedies


def describe_data(job: Job) -> str:
    """Return the name of the data, the sizes of their parts, the task and the shape of a sample."""
    data = job.dataset
    line = (
        f"{data.name}: {len(job.train_ids):,} training, {len(job.val_ids):,} validation and "
        f"{len(data.test_targets_m):,} test samples {data.task.what}, {describe_shape(job)}"
    )
    return line if job.config.scale else f"{line}, not scaled"


def describe_shape(job: Job) -> str:
    """Return the shape of one sample: '3 x 32 x 32', '12 features' or '64 tokens'."""
    data = job.dataset
    user_shape = data.reading.get("form", {}).get("shape", ())  # as a program passed its samples
    if len(user_shape) > 1:
        return " x ".join(map(str, user_shape))
    lengths = data.inputs_n.shape[1:]
    is_table_row = len(lengths) == 2 and lengths[0] == 1
    if is_table_row:
        return count_noun(lengths[1], "feature")
    shape = " x ".join(map(str, lengths))
    return f"{shape} tokens" if data.vocabulary else shape


def describe_workers(job: Job) -> str:
    """Return the number of workers and the sizes of their shards."""
    smallest = min(map(len, job.shards))
    largest = int(job.batches.lengths_N.max())
    sizes = f"{smallest:,} to {largest:,}" if smallest < largest else f"{smallest:,}"
    line = f"{job.config.num_workers:,} with {sizes} samples"
    if job.config.num_workers > 1:
        line += " each"
    if len(set(job.worker_weights_N)) > 1:
        line += "; a worker's loss is weighted by its number of samples (--worker_weights samples)"
    return line


def describe_training(job: Job, rounds: int) -> str:
    """Return the algorithm, its graph, its length and a loss that the user has chosen."""
    config = job.config
    line = "each worker alone" if config.protocol == "local" else config.protocol
    if config.num_workers == 1 and config.protocol == "gossip":
        line = "one model on all samples"
    elif config.num_workers > 1 and asks_graph(config):
        line += f" (graph: {config.mode})"
    epochs = float(f"{config.epochs:.4g}")
    line += f", {count_noun(epochs, 'epoch')} in {count_noun(rounds, 'round')}"
    if config.loss:
        line += f", loss {config.loss}"
        if job.dataset.task.kind == "regression":
            line += " of standardized targets"
    return line


def describe_model(job: Job) -> str:
    """Return the network, its size and where it runs."""
    trained = job.engine.layout.num_parameters
    frozen = count_frozen_parameters(job)
    parameters = f"{trained:,} trained of {trained + frozen:,}" if frozen else f"{trained:,}"
    line = f"{job.config.model} with {parameters} parameters on {job.execution.device}, {describe_start(job)}"
    if job.stages:
        line += f", {in_words(job.config, job.stages, job.execution.batch_parts)}"
    if (key := find_selected_output(job.model)) is not None:
        line += f"; of its outputs only [{key!r}] is used"
    if has_one_logit(job.model):
        line += f"; its single logit stands for {job.dataset.task.names[1]}"
    return line


def describe_start(job: Job) -> str:
    """Return where the first weights of the network come from."""
    if job.config.start_weights:
        return "weights of an earlier stage"
    if job.config.weights:
        return f"pretrained ({job.config.weights})"
    if job.config.pretrained:
        return "pretrained"
    return "weights as your code sets them" if is_of_user(NETWORKS, job.config.model) else "random weights"


def count_frozen_parameters(job: Job) -> int:
    """Return how many parameters of the network all workers share."""
    frozen = list(job.frozen.body.parameters()) if job.frozen else list_shared_tensors(job.model, False).values()
    return sum(tensor.numel() for tensor in frozen)
