"""Match the columns of new data to the inputs of the model that a run trains further.

Legend: C inputs of the model, F features of the new data.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from typing import Any

import torch
from torch import Tensor

from decentralized.data.core.file_search import listed
from decentralized.data.core.kinds import Sequences
from decentralized.data.dataset_loader import Dataset
from decentralized.extras.tables.columns.description import name_parts
from decentralized.training.core.meaning import Meaning
from decentralized.training.core.start_model import are_far, have_other_units, match_names, warn_unmatched


def keep_columns(dataset: Dataset, start: Meaning) -> tuple[Dataset, Tensor, Tensor]:
    """Match the features of the data to the inputs of a trained model, by name or else by order.

    Return the data, whose reading records the match, and the means and deviations [C] that scale the inputs."""
    F = dataset.channels
    model_names = start.reading.get("inputs") or name_features(start.reading, len(start.mean_C))
    data_names = name_features(dataset.reading, F)
    has_both_names = bool(model_names and data_names)

    # 1. Find the feature for each input of the model.
    places = match_names(model_names, data_names) if has_both_names else []
    is_renamed = False
    if _has_match_by_name(model_names, places):
        warn_of_features(model_names, data_names, places)
    elif F == Sequences(start.input_shape, start.reading).raw_shape[1]:
        places = start.reading.get("places") or list(range(F))
        is_renamed = has_both_names
        if is_renamed:
            warn_unmatched("it knows none of these columns by name, so they are taken in their order")
    else:
        warn_unmatched(f"it takes {len(start.mean_C)} features and these data have {F} others, which are scaled anew")
        return dataset, dataset.mean_C, dataset.std_C

    # 2. Choose the scaling, and record the match.
    reading, mean_C, std_C = choose_scaling(dataset, start, places, is_renamed)
    if model_names and model_names != data_names and not is_renamed:
        reading["inputs"] = model_names
        if start.reading.get("kind") == reading.get("kind") == "table":  # a later table may have all of them again
            reading["known_columns"] = start.reading.get("known_columns") or start.reading["columns"]
    if places != list(range(F)):
        reading |= {"places": places, "width": F}
    return dataclasses.replace(dataset, reading=reading), mean_C, std_C


def _has_match_by_name(model_names: Sequence[str], places: Sequence[int]) -> bool:
    """Return whether the data have at least one of the model's inputs. A name that begins with # does not count."""
    return any(place >= 0 and not name.startswith("#") for name, place in zip(model_names, places, strict=False))


def warn_of_features(known: Sequence[str], names: Sequence[str], places: Sequence[int]) -> None:
    """Name the features that only the model knows, and those that only the data have."""
    if missing := [name for name, place in zip(known, places, strict=True) if place < 0]:
        warn_unmatched(f"these data lack {listed(missing, most=5)}, which it takes for missing values")
    used_places = set(places)
    if unknown := [name for place, name in enumerate(names) if place not in used_places]:
        warn_unmatched(f"it has no input for {listed(unknown, most=5)}, so this is left out")


def choose_scaling(
    dataset: Dataset, start: Meaning, places: list[int], is_renamed: bool
) -> tuple[dict[str, Any], Tensor, Tensor]:
    """Return the reading of the data, and the means and deviations [C] for the inputs of a model: its own, unless the
    features at ``places`` seem to have other units."""
    reading = dict(dataset.reading)
    own_linear = reading.pop("linear", ())
    is_there_C = torch.tensor(places) >= 0
    mean_C = dataset.mean_C[places].where(is_there_C, start.mean_C)
    std_C = dataset.std_C[places].where(is_there_C, start.std_C)
    is_far = are_far(start.mean_C[is_there_C], start.std_C[is_there_C], mean_C[is_there_C], std_C[is_there_C])
    if have_other_units(start.std_C[is_there_C], std_C[is_there_C]) or (is_far and is_renamed):
        warn_unmatched("these inputs seem to have other units, so they are scaled anew")
        if linear := [[places.index(place), *rest] for place, *rest in own_linear if place in places]:
            reading["linear"] = linear
        return reading, mean_C, std_C
    if "is_robust" in reading or start.reading.get("is_robust"):  # its inputs are clipped as they were
        reading["is_robust"] = bool(start.reading.get("is_robust"))
    if "linear" in start.reading:
        reading["linear"] = start.reading["linear"]
    if is_far:
        warn_unmatched("some inputs are far from those that it knows, and keep its scaling: check their units")
    return reading, start.mean_C, start.std_C


def name_features(reading: Mapping[str, Any], count: int) -> list[str]:
    """Return the names of the features of sequences; none where their columns have no names. What the reader of series
    adds to the columns is numbered."""
    names = [name for column in reading.get("columns") or () for name in name_parts(column)]
    return [*names, *(f"#{k + 1}" for k in range(count - len(names)))] if names else []
