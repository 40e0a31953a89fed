"""Read and scale new data as a trained model expects them, where a run starts from one: from ``run.model``, or from
``--weights`` with the file of a run.

Legend: C channels or features, F features of the new data, K outputs, T tokens.
"""

from __future__ import annotations

import dataclasses
import re
import warnings
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

import torch
from torch import Tensor

from decentralized.data.core.file_search import listed
from decentralized.data.core.kinds import Images, Tokens, find_kind
from decentralized.data.dataset_loader import Dataset
from decentralized.data.tasks.regression import Regression
from decentralized.networks.model_files import read_metadata
from decentralized.networks.weight_files import read_state
from decentralized.training.core.meaning import IN_STATE, Meaning, decode_meaning, read_meaning
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError, spell_flags
from decentralized.utils.process.command import compute_once
from decentralized.utils.registry import NETWORKS
from decentralized.utils.wording import plain_name

FAR = 30.0  # deviations between two means, or the ratio of two deviations: such values are hardly the same quantity
OTHER_UNITS = 10.0  # the ratio of deviations that suffices where most of three or more features have it
USUAL_RANGES = ((0.0, 1.0), (0.0, 255.0))  # of pixels: two ways to write the same image
SETTINGS = {"sample_rate": "--sample_rate", "seconds": "--sound_seconds", "fit": "--image_fit", "history": "--history"}
NUMBERED = re.compile(r"(?:LABEL_)?(\d+)")  # how classes are called that have no names


def find_start(config: Config) -> Meaning | None:
    """Return the meaning of the weights that a run starts from; None where they have none."""
    return find_meaning_of_weights(config) or getattr(NETWORKS.get(config.model), "meaning", None)


def find_meaning_of_weights(config: Config) -> Meaning | None:
    """Return the meaning of ``--weights``: of the model file of a run, or the ``state_dict`` of ``run.model``."""
    if not config.weights:
        return None
    return read_meaning_of_file(Path(config.weights))


def read_meaning_of_file(path: Path) -> Meaning | None:
    """Return the meaning of the weights in a file; None where they have none."""

    def read() -> Meaning | None:
        if (metadata := read_metadata(path)) is not None:
            return read_meaning(metadata)
        state = read_state(path)
        return decode_meaning(*(state[key] for key in IN_STATE)) if state.keys() >= set(IN_STATE) else None

    return compute_once("meaning of weights", path, read)


def adapt_data(config: Config, dataset: Dataset, start: Meaning) -> tuple[Dataset, Tensor, Tensor]:
    """Return the data with the columns and the units of a model, and the means and deviations [C] that scale their
    inputs. Warn of what cannot be matched."""
    kind, own = find_kind(dataset.inputs_n.shape[1:]), (dataset.mean_C, dataset.std_C)
    if bool(start.reading.get("is_unscaled")) == config.scale:
        known = "unchanged inputs: add --no-scale" if config.scale else "scaled inputs: remove --no-scale"
        raise UsageError(f"the model that is trained further has learned from {known}.")
    if "form" in start.reading:
        shape, columns = start.reading["form"]["shape"], start.reading.get("columns")
        has_other_columns = columns and dataset.reading.get("columns", columns) != columns
        if has_other_columns or dataset.reading.get("form", {}).get("shape") != shape:
            what = f"the columns {listed(columns, most=5)}" if columns else f"samples of shape {tuple(shape)}"
            raise UsageError(f"the model that is trained further takes its inputs unchanged: pass arrays of {what}.")
        return keep_units(dataset, start), *own
    if not isinstance(start.samples, kind):
        warn_unmatched(f"it was trained on {start.samples.name}, and these data are {kind.name}")
        return dataset, *own
    for key, flag in SETTINGS.items():
        then, now = start.reading.get(key), dataset.reading.get(key)
        if then is not None and now is not None and then != now:
            warn_unmatched(f"it was trained with {spell_flags(flag)} {then}, not {now}")
    dataset = keep_units(dataset, start)
    if kind is Images:
        return keep_pixels(dataset, start)
    if kind is Tokens:
        from decentralized.extras.texts.known_length import keep_length

        return keep_length(config, dataset, start), *own
    from decentralized.extras.tables.known_columns import keep_columns

    return keep_columns(dataset, start)


def warn_unmatched(what: str) -> None:
    """Say in what the data do not fit the model that a run starts from."""
    warnings.warn(f"the model that is trained further does not fit in full: {what}", stacklevel=2)


def keep_pixels(dataset: Dataset, start: Meaning) -> tuple[Dataset, Tensor, Tensor]:
    """Return the data, and the scaling under which a pixel reaches the network as it did before."""
    if len(start.mean_C) != dataset.channels:
        warn_unmatched(f"its images had {len(start.mean_C)} channels and these have {dataset.channels}")
        return dataset, dataset.mean_C, dataset.std_C
    (height, width), (new_height, new_width) = start.input_shape[1:], dataset.inputs_n.shape[2:]
    if (height, width) != (new_height, new_width):
        warn_unmatched(f"its images had {width}x{height} pixels and these have {new_width}x{new_height}")
    elif "size" in start.reading:
        dataset = dataclasses.replace(dataset, reading={**dataset.reading, "size": height})
    ranges = [Images(start.input_shape, reading).pixel_range for reading in (start.reading, dataset.reading)]
    if ranges[0] == ranges[1] or all(one in USUAL_RANGES for one in ranges):
        return dataset, start.mean_C, start.std_C
    (low, high), (new_low, new_high) = ranges
    factor = (high - low) / (new_high - new_low)
    return dataset, start.mean_C * factor + (low - new_low) / (new_high - new_low), start.std_C * factor


def keep_units(dataset: Dataset, start: Meaning) -> Dataset:
    """Return the data with values that are standardized as those were that the model has learned."""
    old, new = start.task, dataset.task
    if not isinstance(old, Regression) or not isinstance(new, Regression):
        return dataset
    mean_K, std_K = list(new.mean_C), list(new.std_C)
    for k, place in enumerate(match_outputs(old.names, new.names, is_any_order=True)):
        if place < 0:
            continue
        scales = torch.tensor([[old.mean_C[place]], [old.std_C[place]], [mean_K[k]], [std_K[k]]])
        then, now = old.target or old.names[place], new.target or new.names[k]
        if are_far(*scales) or have_other_units(*scales[1::2]):
            warn_unmatched(
                f"the targets of {now} are far from the targets of {then} that it has learned, and are scaled anew"
            )
            continue
        if plain_name(then) != plain_name(now) and "value" not in (then, now):  # as values without a name are called
            warn_unmatched(f"it has learned {then}, whose scaling is kept for {now}")
        mean_K[k], std_K[k] = old.mean_C[place], old.std_C[place]
    task = Regression(new.names, mean_K, std_K, new.unit, new.target, new.is_nonnegative)
    return dataclasses.replace(dataset, task=task)


def are_far(mean_C: Tensor, std_C: Tensor, new_mean_C: Tensor, new_std_C: Tensor) -> bool:
    """Return whether any new values lie far from the old ones, or vary far more. Constants have the deviation 1."""
    is_far_C = ((new_mean_C - mean_C).abs() > FAR * std_C) | ((new_std_C > FAR * std_C) & (new_std_C != 1))
    return bool(is_far_C.any())


def have_other_units(std_C: Tensor, new_std_C: Tensor) -> bool:
    """Return whether most values that are not constant vary far more than the old ones, or far less."""
    ratio_C = (new_std_C / std_C)[(std_C != 1) & (new_std_C != 1)]
    factor = OTHER_UNITS if len(ratio_C) > 2 else FAR
    return 2 * max(int((ratio_C > factor).sum()), int((ratio_C < 1 / factor).sum())) > len(ratio_C)


def match_names(wanted: Sequence[str], given: Sequence[str]) -> list[int]:
    """Return the place of each wanted name among the given ones, or -1. Equal spellings are matched first, then those
    that differ in case, blanks or underscores."""
    places = [-1] * len(wanted)
    for spell in (str, plain_name):
        free, taken = defaultdict(list), set(places)
        for place, name in reversed(list(enumerate(given))):
            if place not in taken:
                free[spell(name)].append(place)
        for k, name in enumerate(wanted):
            if places[k] < 0 and free[spell(name)]:
                places[k] = free[spell(name)].pop()
    return places


def match_outputs(old: Sequence[str], new: Sequence[str], is_any_order: bool = False) -> list[int]:
    """Return the old output that each new one is, or -1. Where no name is in common, numbers are places, and as many
    outputs keep their order if one side has no names (or ``is_any_order``)."""
    places = match_names(new, old)
    if max(places, default=0) >= 0:
        return places
    old_numbers, new_numbers = (read_numbers(names) for names in (old, new))
    if new_numbers and max(new_numbers) < len(old) and (len(old) == len(new) or old_numbers == list(range(len(old)))):
        return new_numbers if old_numbers in ([], list(range(len(old)))) else places
    is_in_order = is_any_order or old_numbers == list(range(len(old)))
    return list(range(len(new))) if is_in_order and len(old) == len(new) else places


def read_numbers(names: Sequence[str]) -> list[int]:
    """Return the numbers that stand for the names of classes; none unless all are such."""
    found = [NUMBERED.fullmatch(name) for name in names]
    return [int(one[1]) for one in found if one] if all(found) else []


def name_network_of_weights(config: Config) -> str | None:
    """Return the network of the run that has written ``--weights``, if the file says so."""
    meaning = find_meaning_of_weights(config)
    return None if meaning is None else meaning.blueprint.get("model")
