"""Load the data of a run, and split them over its workers.

Legend: N workers, n training samples (all that the data set has, by sample id).
"""

from __future__ import annotations

import dataclasses
import warnings
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import torch
from torch import Tensor

from decentralized.data.core.applied_corrections import Corrections
from decentralized.data.core.arrays import NOBODY
from decentralized.data.core.direction import has_direction
from decentralized.data.core.file_search import listed
from decentralized.data.core.given_form import Unscaled
from decentralized.data.core.holdout import subset, validation_split
from decentralized.data.corruption import corrupt
from decentralized.data.dataset_loader import Dataset, load_dataset
from decentralized.data.held_out_copies import leave_out_copies
from decentralized.data.id_lists import check_stamp, read_ids, stamp_data
from decentralized.data.partition import owners_by_size, partition
from decentralized.storage.upgrade import PLAIN_LISTS
from decentralized.training.core.image_size import choose_image_size, is_enlarged_by_network
from decentralized.training.core.new_labels import read_new_labels, replace_labels
from decentralized.training.core.start_model import find_start
from decentralized.utils.args import Config, ShardFlags
from decentralized.utils.config import defaults
from decentralized.utils.config.augmentation import may_augment_photos
from decentralized.utils.config.data_flags import ReaderFlags
from decentralized.utils.config.fields import select_group
from decentralized.utils.config.subject import find_subject
from decentralized.utils.errors import UsageError, spell_flags
from decentralized.utils.process.command import compute_once
from decentralized.utils.process.progress import say_once
from decentralized.utils.random import derive_seed
from decentralized.utils.registry import DATASETS, NETWORKS, is_published_data
from decentralized.utils.wording import count_noun

C = TypeVar("C", bound=Config)


@dataclass(frozen=True)
class DataSplit:
    """A data set (with wrong labels where the configuration asks for them), the ids for training and validation, the
    shard of each worker, the owner that each worker is (``--partition natural``), and what was corrupted.

    Where other shards lie with other owners, these say what all of them add up to: their labels, and a
    function that returns the mean and the deviation of a frozen network's features [n, F]."""

    dataset: Dataset
    train_ids: Tensor
    val_ids: Tensor
    shards: list[Tensor]
    owners: list[int] | None
    corruption: dict[str, Any]
    all_labels: Tensor | None = None
    measure_features: Callable[[Tensor], tuple[Tensor, Tensor]] | None = None
    corrections: Corrections | None = None
    all_test_inputs: Tensor | None = None  # with those that the corrections leave out
    has_direction: bool = False  # mirroring would change some class

    def list_labels(self) -> Tensor:
        """Return the training labels of all workers, in any order."""
        return self.dataset.targets_n[torch.cat(self.shards)] if self.all_labels is None else self.all_labels


def load_data(config: Config, **more: Any) -> Dataset:
    """Return the data set that the configuration names, with ``more`` options of its reader. A command reads it once,
    however many runs it builds."""
    name = config.dataset_name
    options = {**select_group(config, ReaderFlags), "seconds": config.sound_seconds, **more}
    start = find_start(config)
    options = find_subject(name).choose_read_options(config, options, start.reading if start else {})
    if options["image_size"] and is_enlarged_by_network(config):
        options.setdefault("may_stay_small", True)
    if not config.scale:
        takes_any_shape = hasattr(NETWORKS.get(config.model), "build_bare")  # decentralized/api/user_network.py
        if start is not None and "form" in start.reading:
            takes_any_shape = not start.reading["form"]["is_image"]
        options["unscaled"] = Unscaled(takes_any_shape, getattr(torch, config.dtype))
    read = read_data
    if config.checked_labels or config.label_column:
        from decentralized.extras.checked.checked_dataset import read_checked_data

        read = read_checked_data
    key = name, DATASETS.get(name), config.dataset_path, options, config.checked_labels
    return compute_once("data set", key, partial(read, config, options))


def read_data(config: Config, options: dict[str, Any]) -> Dataset:
    """Return the data set as its reader gives it."""
    return load_dataset(config.dataset_name, config.dataset_path, progress=not config.quiet, **options)


def split_ids(config: Config, dataset: Dataset) -> tuple[Tensor, Tensor]:
    """Return the ids for training (``--max_train`` of them) and for validation."""
    return choose_samples(config, dataset)[1:]


def choose_samples(config: Config, dataset: Dataset) -> tuple[Dataset, Tensor, Tensor]:
    """Return the data with a note on the samples that are left out, and the ids for training and for validation."""
    train_ids, val_ids = validation_split(dataset, config.val_fraction, derive_seed(config.data_seed, "split"))
    if config.separate_tests and not is_published_data(config.dataset_name):  # whose results must stay comparable
        dataset, train_ids, val_ids = leave_out_copies(dataset, train_ids, val_ids)
    if config.max_train is not None:
        strata_n = dataset.task.strata(dataset.targets_n)
        train_ids = train_ids[subset(strata_n[train_ids], config.max_train, derive_seed(config.data_seed, "subset"))]
    return dataset, train_ids, val_ids


def resolve_workers(config: C) -> C:
    """Return the configuration with what it leaves to the data: the size of samples, its number of workers, the
    network, the length of the run and the smallest shard."""
    config = choose_image_size(config, load_data)
    config = find_subject(config.dataset_name).fit_flags(config, load_data)
    config = count_workers(config)
    if not defaults.needs_data_size(config):
        return config
    dataset = load_data(config)
    rows = len(split_ids(config, dataset)[0])
    if config.min_shard is None:
        fitting = max(1, rows // (3 * config.num_workers))  # a third of the mean, which random shards soon reach
        is_lower = config.partition_kind == "dirichlet" and fitting < Config.min_shard
        config = dataclasses.replace(config, min_shard=fitting if is_lower else Config.min_shard)
    return defaults.fit_to_data(config, rows, len(dataset.reading.get("columns", ())), dataset.inputs_n.shape[1:])


def count_default_epochs(config: Config) -> float:
    """Return the length that the data give a run without ``--epochs``."""
    return resolve_workers(dataclasses.replace(config, epochs=None, download=False)).epochs  # type: ignore[arg-type]


def has_colour_images(config: Config) -> bool:
    """Return whether the samples are images with three channels."""
    dataset = load_data(config)
    return dataset.pictures and dataset.channels == 3


def count_owners(config: Config) -> int:
    """Return how many owners have training samples."""
    dataset = load_data(config)
    train_ids, _ = split_ids(config, dataset)
    return 0 if dataset.owners is None else len(dataset.owners.owner_n[train_ids].unique())


def count_workers(config: C) -> C:
    """Return the configuration with its number of workers. ``--partition natural`` without ``--num_workers`` means one
    for each owner of training samples."""
    if config.num_workers is not None:
        return config
    dataset, subject = load_data(config), find_subject(config.dataset_name)
    if dataset.owners is None:
        raise UsageError(
            f"--partition natural needs data with owners, and {config.dataset_name} has none: add --num_workers N to "
            f"divide the samples{subject.advise_owners(config.dataset_name)}"
        )
    train_ids, _ = split_ids(config, dataset)
    found = set(owners_by_size(dataset.owners.owner_n[train_ids].numpy()))
    left_out = [name for g, name in enumerate(dataset.owners.names) if g not in found and name != NOBODY]
    if len(found) == 1:
        name = dataset.owners.names[next(iter(found))]
        warnings.warn(
            f"there is one {subject.owner} ({name}), so there is one worker: --num_workers N divides the samples "
            "among N",
            stacklevel=2,
        )
    if left_out:
        warnings.warn(f"owners without training samples are ignored: {', '.join(left_out)}", stacklevel=2)
    return dataclasses.replace(config, num_workers=len(found))


def split_data(config: Config) -> DataSplit:
    """Load the data, hold out the validation samples, and split the others over the workers."""
    dataset, train_ids, val_ids = choose_samples(config, load_data(config))
    check_inputs_differ(dataset, train_ids)
    owner_n = None if dataset.owners is None else dataset.owners.owner_n[train_ids].numpy()
    options = select_group(config, ShardFlags) | {"min_shard": max(1, config.min_shard)}  # nobody trains on nothing
    if config.partition_kind != "preference":
        del options["concentration"]  # a user's partition may have an argument of this name
    positions = partition(
        config.partition_kind,
        dataset.task.strata(dataset.targets_n)[train_ids].numpy(),
        config.num_workers,
        derive_seed(config.data_seed, "partition") % 2**32,
        **options,
        owner_n=owner_n,
    )
    shards = [train_ids[torch.from_numpy(s)] for s in positions]
    owners = None
    if config.partition_kind == "natural" and owner_n is not None:
        owners = [int(owner_n[s[0]]) for s in positions]
    is_directed = may_augment_photos(vars(config)) and find_direction(dataset)
    original_targets_n = dataset.targets_n
    dataset, corruption = corrupt(
        dataset, shards, config.flip_labels, config.bad_data, derive_seed(config.data_seed, "corruption"),
        config.worker_flips, config.flip_kind,
    )
    split = DataSplit(dataset, train_ids, val_ids, shards, owners, corruption, has_direction=is_directed)
    if config.corrections:  # after all draws, so that parts and shards are those of the run that was reviewed
        from decentralized.extras.corrections.corrected_split import apply_to_split

        split = apply_to_split(config, split)
    if config.new_labels:
        ids, labels = read_new_labels(config.new_labels, split.dataset)
        say_samples(config, "new_labels", ids.tolist(), dataset)
        warn_of_other_ids("--new_labels", ids, split.train_ids)
        is_trained = torch.isin(ids, split.train_ids)
        dataset = replace_labels(split.dataset, config.new_labels, ids[is_trained], labels[is_trained])
        split = forget_restored_flips(dataclasses.replace(split, dataset=dataset), original_targets_n)
    return split


def find_direction(dataset: Dataset) -> bool:
    """Return whether some class of colour images has a direction. All seeds and stages of a run get one answer."""
    if not dataset.pictures or dataset.channels != 3:
        return False
    strata_n = dataset.task.strata(dataset.targets_n)
    return compute_once("direction", dataset.fingerprint, partial(has_direction, dataset.inputs_n, strata_n))


def forget_restored_flips(split: DataSplit, original_targets_n: Tensor) -> DataSplit:
    """Return the split in which a label no longer counts as flipped if it is the original one again."""
    if not split.corruption:
        return split
    flipped = [i for i in split.corruption["flipped"] if split.dataset.targets_n[i] != original_targets_n[i]]
    return dataclasses.replace(split, corruption=split.corruption | {"flipped": flipped})


def check_inputs_differ(dataset: Dataset, train_ids: Tensor) -> None:
    """Raises :class:`UsageError` where all training inputs are the same as far as they are known. (It takes as long as
    one comparison where they are not.)"""
    first_id, *others = train_ids.tolist()
    inputs_n, first = dataset.inputs_n, dataset.inputs_n[first_id]
    if others and all(bool(((first == inputs_n[i]) | first.isnan() | inputs_n[i].isnan()).all()) for i in others):
        notes = "".join(f"; {note}" for note in dataset.notes)
        raise UsageError(f"all {len(train_ids):,} training inputs are equal, so there is nothing to learn{notes}")


def prune_shards(config: Config, split: DataSplit, kept_ids: Tensor | None) -> list[Tensor]:
    """Return the shards without the samples that are not among ``kept_ids`` (default: what ``--keep_samples`` names, or
    all), and without ``--drop_samples``."""
    if kept_ids is None and config.keep_samples:
        kept_ids = resolve_samples(config, "keep_samples", split.dataset, split.train_ids)
    shards = split.shards if kept_ids is None else [s[torch.isin(s, kept_ids)] for s in split.shards]
    empty = [k for k, s in enumerate(shards) if len(s) == 0]
    may_idle = config.may_have_idle_workers and config.worker_weights == "samples"
    if empty and not (may_idle and kept_ids is not None and len(empty) < len(shards)):
        kept = "keep samples of every worker with --keep_samples" if kept_ids is not None else "change --sizes"
        raise UsageError(f"worker {empty[0]} has no samples: use fewer workers or {kept}.")
    if not config.drop_samples:
        return shards
    dropped_ids = resolve_samples(config, "drop_samples", split.dataset, split.train_ids)
    rests = [shard[~torch.isin(shard, dropped_ids)] for shard in shards]
    if not any(map(len, rests)):
        raise UsageError(f"--drop_samples {config.drop_samples} names all training samples: remove some ids.")
    # A worker that has lost all samples but must make steps keeps them, with the weight 0 (Job.sample_weights_n).
    return [rest if len(rest) or may_idle else shard for rest, shard in zip(rests, shards, strict=True)]


def list_weighted_labels(config: Config, split: DataSplit) -> Tensor:
    """Return the labels that ``--class_weights`` counts: those of the training samples that the user's lists leave."""
    if not (config.keep_samples or config.drop_samples) or PLAIN_LISTS in config.recorded_reading:
        return split.list_labels()
    ids = torch.cat(prune_shards(config, split, kept_ids=None))
    dropped_ids = torch.tensor(read_dropped_ids(config, split.dataset), dtype=torch.int64)
    return split.dataset.targets_n[ids[~torch.isin(ids, dropped_ids)]]


def read_dropped_ids(config: Config, dataset: Dataset) -> list[int]:
    """Return the ids that ``--drop_samples`` names, without those of test samples."""
    ids = read_ids("--drop_samples", config.drop_samples, dataset) if config.drop_samples else []
    return [i for i in ids if i < len(dataset.targets_n)]


def resolve_samples(config: Config, flag: str, dataset: Dataset, train_ids: Tensor) -> Tensor:
    """Return the ids that the file of a flag names, and say which samples they are. Test samples have none."""
    path = getattr(config, flag)
    check_stamp(f"--{flag}", path, stamp_data(dataset.fingerprint, dataset.sources))
    ids = torch.tensor(read_ids(f"--{flag}", path, dataset), dtype=torch.int64)
    if len(ids) > 2 and ids.max() <= 1 and PLAIN_LISTS not in config.recorded_reading:
        raise UsageError(f"--{flag} {path} has only zeros and ones, like a mask: list the ids of the samples instead.")
    say_samples(config, flag, ids.tolist(), dataset)
    warn_of_other_ids(f"--{flag}", ids, train_ids)
    return ids[ids < len(dataset.targets_n)]


def say_samples(config: Config, flag: str, ids: list[int], dataset: Dataset) -> None:
    """Say which samples the file of a flag names, unless a stage 2 has just written it for itself."""
    if ids and not config.quiet and not getattr(config, flag).endswith(".tmp"):
        sources = [*(f"{source} (id {i})" for i, source in enumerate(dataset.sources)), *dataset.test_sources]
        examples = listed([sources[i] for i in ids], 3, "; ")
        say_once(f"--{flag} names {count_noun(len(set(ids)), 'sample')}: {examples}")


def warn_of_other_ids(flag: str, ids: Tensor, train_ids: Tensor) -> None:
    """Warn where some of the ids are not those of training samples of the run."""
    outside = int((~torch.isin(ids, train_ids)).sum())
    if outside:
        warnings.warn(
            f"{spell_flags(flag)}: {outside} of {len(ids)} ids are not training samples of this run", stacklevel=2
        )
