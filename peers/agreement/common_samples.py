"""Agree on what samples are: their shape, their scaling and their labels.

Legend: n training and validation samples, m test samples, C channels, K classes, findings or values, T tokens.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.applied_corrections import Corrections
from decentralized.data.core.arrays import Arrays
from decentralized.data.core.direction import has_direction
from decentralized.data.core.file_search import listed
from decentralized.data.core.kinds import Images, Tokens
from decentralized.data.labelling.spellings import are_told_apart, choose_spellings, group_spellings
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import UNKNOWN, Multilabel
from decentralized.data.tasks.regression import Regression
from decentralized.data.tasks.task import Task
from decentralized.extras.fitting_length import choose_values
from decentralized.extras.tables.columns.encoding import find_scaling
from decentralized.extras.tables.columns.large_values import add_linear_features
from decentralized.extras.tables.columns.quantiles import count_on_grid
from decentralized.extras.tables.columns.targets import rank_class
from decentralized.networks.input_size import read_input_size
from decentralized.peers.agreement.common_columns import NEW_TEAM, agree_on_columns
from decentralized.peers.agreement.own_samples import OwnSamples
from decentralized.peers.agreement.slips import check_truth_words, compare_medians, compare_words
from decentralized.peers.exchange.pools import Disagreement, Pool
from decentralized.peers.upgrade import has_further_exchanges, restore_reading
from decentralized.storage.checked_json import Count, Positive
from decentralized.training.core.image_size import resize_arrays
from decentralized.utils.config.augmentation import may_augment_photos
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import show_text

MOST_SAMPLES = 10**7  # of an owner: every other one keeps the order of so many
TASKS = {"classification": "classes", "regression": "regression targets", "multilabel": "multi-label targets"}


@dataclass(frozen=True)
class Outline:
    """Say what an owner's samples are like. ``names``: of its classes, findings or values, unless the team file lists
    them; ``reading``: how its files became samples; ``new_names``: classes that only its corrections name;
    ``has_direction``: mirroring would change one of its classes; ``context``: the tokens that its texts need;
    ``distinct_names``: spellings of a class that its inputs tell apart."""

    train: Positive
    val: Positive
    test: Positive
    shape: list[Count]
    task: str
    names: list[str]
    unit: str
    reading: str
    new_names: list[str] | None = None
    has_direction: bool = False
    context: Count = 0
    distinct_names: list[str] | None = None


@dataclass(frozen=True)
class Agreement:
    """Hold the samples and the corrections of each owner here in the team's terms, their scaling, and the outlines of
    all owners."""

    parts: list[Arrays]
    corrections: list[Corrections | None]
    mean_C: Tensor
    std_C: Tensor
    outlines: dict[int, Outline]


def agree_on_samples(own: Sequence[OwnSamples], pool: Pool, classes: Sequence[str] | None = None) -> Agreement:
    """Return the samples as all owners have them. ``classes``: as the team file lists them. Raise Disagreement."""
    outlines = pool.share([outline_samples(part, classes is None, pool.team_format) for part in own])
    for k, one in outlines.items():
        if len(one.shape) != own[0].arrays.inputs_n.dim() - 1 or max(one.train, *one.shape) > MOST_SAMPLES:
            raise Disagreement(f"{pool.names[k]} has samples of another form, or over {MOST_SAMPLES:,}: use fewer.")
    kinds = {k: TASKS.get(one.task, one.task) for k, one in outlines.items()}
    pool.require_equal(kinds, "the kind of the labels", f"correct them, or {NEW_TEAM} --label_kind")
    parts, mean_C, std_C = agree_on_inputs(own, outlines, pool)

    is_table = own[0].table is not None
    corrections = [part.corrections for part in own]
    if isinstance(parts[0].task, Regression):
        parts = agree_on_values(parts, [part.used_ids for part in own], outlines, pool, is_bounded=is_table)
        if is_table and has_further_exchanges(pool.team_format):
            parts = agree_on_linear_features(parts, [part.used_ids for part in own], pool)
        return Agreement(parts, corrections, mean_C, std_C, outlines)

    spellings, notes = agree_on_spellings(outlines) if parts[0].task.one_class else ({}, [])
    all_names = {spellings.get(name, name) for one in outlines.values() for name in one.names}
    names = list(classes or sorted(all_names, key=rank_class if is_table else None))
    notes += check_classes(names, parts[0].task, outlines, pool, spellings)
    corrections = [rename_corrections(part.corrections, part.arrays.task, names, spellings) for part in own]
    parts = [rename_labels(replace(part, notes=(*part.notes, *notes)), names, spellings) for part in parts]
    return Agreement(parts, corrections, mean_C, std_C, outlines)


def agree_on_spellings(outlines: Mapping[int, Outline]) -> tuple[dict[str, str], list[str]]:
    """Return the spelling of most owners for each class that some spell otherwise, and notes.

    Single letters stay apart, since no owner may have both to compare them."""
    owner_counts = Counter(name for one in outlines.values() for name in one.names)
    distinct = {name for one in outlines.values() for name in one.distinct_names or ()}
    groups = [group for group in group_spellings(owner_counts) if len(group[0]) > 1]
    return choose_spellings(groups, [not distinct.isdisjoint(group) for group in groups], owner_counts)


def agree_on_inputs(
    own: Sequence[OwnSamples], outlines: Mapping[int, Outline], pool: Pool
) -> tuple[list[Arrays], Tensor, Tensor]:
    """Return samples whose inputs have one form at all owners, and the mean [C] and deviation [C] that scale them."""
    if own[0].table is not None:
        parts = agree_on_columns(own, pool)
        return parts, *find_scaling(parts[0].reading)
    parts = [part.arrays for part in own]
    if parts[0].pictures:
        return agree_on_images(parts, outlines, pool, own[0].sizing_network)
    parts = agree_on_texts(parts, outlines, pool)
    return parts, *Tokens.measure_scaling(parts[0].inputs_n)


def check_classes(
    names: Sequence[str], task: Task, outlines: Mapping[int, Outline], pool: Pool, spellings: Mapping[str, str]
) -> list[str]:
    """Raise Disagreement where the team cannot learn these classes or findings. Return the slips in their names."""
    if task.one_class and len(names) < 2:
        raise Disagreement("all owners have the same single class, so there is nothing to learn: add others.")
    for k, outline in outlines.items():
        if unknown := [show_text(name) for name in outline.new_names or () if name not in names]:
            raise Disagreement(
                f"the --corrections of {pool.names[k]} suggest {listed(unknown, most=5)}, which no owner has in its "
                "data: correct that file, and let all repeat their command."
            )
    words = {k: [spellings.get(name, name) for name in one.names] for k, one in outlines.items()}
    check_truth_words(words, pool)
    return compare_words("the label", words, pool)


def outline_samples(own: OwnSamples, has_names: bool, team_format: int) -> Outline:
    """Return what an owner tells the others of its samples."""
    data = own.arrays
    reading = digest_json(restore_reading(data.reading, team_format))[:8]
    if data.pictures:
        depth = "pixels from {:g} to {:g}".format(*data.reading["levels"]) if data.reading.get("levels") else "8 bits"
        reading = f"{depth}, {data.reading.get('fit')}"
        if data.reading.get("ground") == 0:
            reading += ", on black"
    names = [name for name in data.task.names if name not in own.new_names]
    groups = group_spellings(names) if has_names and data.task.one_class else []
    return Outline(
        train=len(own.train_ids),
        val=len(own.val_ids),
        test=len(data.test_targets_m),
        shape=list(data.inputs_n.shape[1:]),
        task=data.task.kind,
        names=names if has_names else [],
        unit=getattr(data.task, "unit", ""),
        reading=reading,
        new_names=list(own.new_names) if has_names else [],
        has_direction=find_own_direction(own),
        context=choose_values(own.config, getattr(data, "fitting_flags", {})).get("context", 0),
        distinct_names=[name for group in groups if are_told_apart(data, group) for name in group],
    )


def find_own_direction(own: OwnSamples) -> bool:
    """Return whether an owner's images must not be mirrored. Their mirror images may be another owner's class."""
    if not may_augment_photos(vars(own.config)):
        return False
    data = own.arrays
    return has_direction(data.inputs_n, data.task.strata(data.targets_n), has_all_classes=False)


def agree_on_images(
    parts: Sequence[Arrays], outlines: Mapping[int, Outline], pool: Pool, sizing_network: str | None = None
) -> tuple[list[Arrays], Tensor, Tensor]:
    """Return images that have colour if any owner's have, and the scaling of all owners' pixels."""
    sizes = {k: "x".join(map(str, one.shape[:0:-1])) for k, one in outlines.items()}
    if len(set(sizes.values())) > 1 and sizing_network and (size := read_input_size(sizing_network)):
        parts = [resize_arrays(part, sizing_network, size) for part in parts]
    else:
        pool.require_equal(sizes, "the size of images", f"{NEW_TEAM} --image_size")
    readings = {k: one.reading for k, one in outlines.items()}
    pool.require_equal(readings, "how pixels are read", "convert all images to 8 bits without transparency, alike")
    C = 3 if any(one.shape[0] > 1 for one in outlines.values()) else 1

    def add_colours(images: Tensor) -> Tensor:
        return images.expand(-1, C, -1, -1).contiguous()

    parts = [
        replace(one, inputs_n=add_colours(one.inputs_n), test_inputs_m=add_colours(one.test_inputs_m)) for one in parts
    ]
    counts = pool.count([Images.count_pixels(part.inputs_n).flatten() for part in parts])
    return parts, *Images.scale_by_counts(torch.from_numpy(counts).view(C, -1))


def agree_on_texts(parts: Sequence[Arrays], outlines: Mapping[int, Outline], pool: Pool) -> list[Arrays]:
    """Return texts that are filled up to the length of the team's longest."""
    tokenizers = {k: one.reading for k, one in outlines.items()}
    pool.require_equal(tokenizers, "the tokenizer", "download the same version of it")
    T = max(one.shape[0] for one in outlines.values())

    def fill_up(tokens: Tensor) -> Tensor:
        return torch.nn.functional.pad(tokens, (0, T - tokens.shape[1]), value=parts[0].vocabulary - 1)

    return [replace(one, inputs_n=fill_up(one.inputs_n), test_inputs_m=fill_up(one.test_inputs_m)) for one in parts]


def agree_on_values(
    parts: Sequence[Arrays], used_ids: Sequence[Tensor], outlines: Mapping[int, Outline], pool: Pool, is_bounded: bool
) -> list[Arrays]:
    """Return samples whose values are standardized by those of all owners, and have their mean as the forecast to beat.
    ``used_ids``: the samples of each part that count. ``is_bounded``: predictions stay at 0 or above where
    all values do."""
    unit = pool.require_equal({k: one.unit for k, one in outlines.items()}, "the unit of the labels", "convert them")
    values = [part.targets_n[ids, 0].double() for part, ids in zip(parts, used_ids, strict=True)]
    mean_K, std_K = measure_moments(values, pool)
    names = next(iter(outlines.values())).names
    task = Regression(names, mean_K.tolist(), std_K.where(std_K > 0, 1.0).tolist(), unit, names[0])
    if is_bounded and not pool.count([[int((values_nK < 0).sum())] for values_nK in values])[0]:
        task = task.bound_by(torch.zeros(1))
    total_G = pool.count([count_on_grid(values_nK[:, 0].numpy()) for values_nK in values])
    parts = [
        replace(one, notes=(*one.notes, *compare_medians(names[0], values_nK[:, 0].numpy(), total_G)))
        for one, values_nK in zip(parts, values, strict=True)
    ]

    def forecast_mean(targets: Tensor) -> Tensor:
        return torch.stack([targets[:, 0], mean_K.float().expand_as(targets[:, 0])], 1)

    return [
        replace(
            one, task=task, targets_n=forecast_mean(one.targets_n), test_targets_m=forecast_mean(one.test_targets_m)
        )
        for one in parts
    ]


def agree_on_linear_features(parts: Sequence[Arrays], used_ids: Sequence[Tensor], pool: Pool) -> list[Arrays]:
    """Return the tables of a regression with the numbers that all read without the clip."""
    inputs = [part.inputs_n[ids] for part, ids in zip(parts, used_ids, strict=True)]
    targets = [part.targets_n[ids] for part, ids in zip(parts, used_ids, strict=True)]
    reading = add_linear_features(parts[0].reading, inputs, targets, parts[0].task, pool.add)
    return [replace(part, reading=reading) for part in parts]


def measure_moments(parts: Sequence[Tensor], pool: Pool) -> tuple[Tensor, Tensor]:
    """Return the mean [K] and the standard deviation [K] of the rows [n, K] of all owners, in float64."""
    count, *sums = pool.add([np.append(len(part), part.sum(0, dtype=torch.float64).numpy()) for part in parts])
    mean_K = torch.tensor(sums) / count
    squares = [torch.stack([(rows - mean_K).square().sum(0) for rows in part.split(4096)]).sum(0) for part in parts]
    return mean_K, torch.from_numpy(np.sqrt(pool.add([part.numpy() for part in squares]) / count))


def rename_labels(data: Arrays, names: Sequence[str], spellings: Mapping[str, str]) -> Arrays:
    """Return samples with the team's classes or findings. A finding that the owner does not have is unknown."""
    return replace(
        data,
        task=Classification(names) if data.task.one_class else Multilabel(names),
        targets_n=renumber_labels(data.targets_n, data.task, names, spellings),
        test_targets_m=renumber_labels(data.test_targets_m, data.task, names, spellings),
    )


def rename_corrections(
    corrections: Corrections | None, task: Task, names: Sequence[str], spellings: Mapping[str, str]
) -> Corrections | None:
    """Return the corrections of an owner with the team's classes or findings."""
    if corrections is None:
        return None
    return replace(
        corrections,
        old_labels_s=renumber_labels(torch.from_numpy(corrections.old_labels_s), task, names, spellings).numpy(),
        new_labels_s=renumber_labels(torch.from_numpy(corrections.new_labels_s), task, names, spellings).numpy(),
    )


def renumber_labels(targets_n: Tensor, task: Task, names: Sequence[str], spellings: Mapping[str, str]) -> Tensor:
    """Return the targets of an owner's task by the places of their names among the team's."""
    number = {name: k for k, name in enumerate(names)}
    places = torch.tensor([number[spellings.get(name, name)] for name in task.names])
    if task.one_class:
        return places[targets_n]
    return targets_n.new_full((len(targets_n), len(names)), UNKNOWN).index_copy(1, places, targets_n)
