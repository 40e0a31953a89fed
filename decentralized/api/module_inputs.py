"""Choose the inputs of a program's module: scaled, as for all networks, or unchanged where it fails on those.

Legend: n samples, m tried samples, F features, C outputs.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from decentralized.api.behaviour import leave_no_trace
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.given_form import Unscaled, keep_form
from decentralized.data.core.kinds import find_kind
from decentralized.data.core.user_arrays import given
from decentralized.data.tasks.task import Task
from decentralized.networks import load_model
from decentralized.networks.own_forms import EMBEDDINGS, try_network
from decentralized.training.core.start_model import read_meaning_of_file
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.registry import DATASETS, NETWORKS
from decentralized.utils.user_code import format_options, parse_options

TRIED, MOST_EXTREMES = 5, 256  # samples
JUDGING = 64  # samples that show whether a module is trained
TRAINED = 0.85  # of the error of a constant
OF_SCALED = ("image_size", "augment", "config", "pretrained")  # flags with which inputs stay scaled
CASTS = ("long", "int", "short", "to", "type", "type_as")


class CastWatch(TorchFunctionMode):
    """Notice that fractions are cut to whole numbers, as standardized ids are by ``.long()``."""

    has_cut = False

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        is_cast = getattr(func, "__name__", "") in CASTS and isinstance(result, Tensor)
        if is_cast and result.dtype in (torch.int64, torch.int32, torch.int16) and args[0].is_floating_point():
            self.has_cut |= bool((args[0] != result).any())
        return result


def fit_inputs(model: Any, settings: dict[str, Any]) -> dict[str, Any]:
    """Return the settings, with ``scale=False`` added if the user's module needs its inputs unchanged."""
    if settings.get("scale") is not None:
        return settings
    if (reading := find_start_reading(settings)) is not None:
        return settings | {"scale": False} if reading.get("is_unscaled") else settings
    if form := find_unscaled_form(model, settings):
        say(f"the module cannot use standardized inputs, so it gets them unchanged (scale=False): samples of {form}")
        return settings | {"scale": False}
    if is_trained_on_unchanged(model, settings):
        say("the module seems to be trained, but it gets standardized inputs: scale=False leaves them unchanged")
    return settings


def is_trained_on_unchanged(model: Any, settings: dict[str, Any]) -> bool:
    """Tell whether a module already predicts the targets from the samples as they were given."""
    arrays = find_arrays(settings)
    if not isinstance(model, nn.Module) or arrays is None or not _allows_unscaled_inputs(settings):
        return False
    assert arrays.given_inputs is not None
    inputs_n = arrays.given_inputs[0]
    ids_m = torch.linspace(0, len(arrays.targets_n) - 1, JUDGING, dtype=torch.float64).long().unique()
    with leave_no_trace():
        outputs = try_network(copy.deepcopy(model).cpu().float().eval(), inputs_n[ids_m].float())
    return outputs is not None and beats_constant(outputs, arrays.targets_n[ids_m], arrays.task)


def beats_constant(outputs: Tensor, targets_m: Tensor, task: Task) -> bool:
    """Tell whether outputs have a clearly lower squared error than the best constant. Random weights do not."""
    if outputs.shape[:1] != targets_m.shape[:1]:
        return False
    predicted_mC = outputs.reshape(len(targets_m), -1).float()
    if task.kind == "regression":
        targets_mC = targets_m.reshape(len(targets_m), -1)[:, : task.num_outputs]
    elif task.one_class and predicted_mC.shape[1] > 1:
        predicted_mC = predicted_mC.softmax(1)
        targets_mC = nn.functional.one_hot(targets_m, task.num_outputs).float()
    else:
        predicted_mC = predicted_mC.sigmoid()
        targets_mC = targets_m.reshape(len(targets_m), -1).float()
    if predicted_mC.shape != targets_mC.shape:
        return False
    variance = (targets_mC - targets_mC.nanmean(0)).square().nanmean()
    return bool((predicted_mC - targets_mC).square().nanmean() < TRAINED * variance)


def find_unscaled_form(model: Any, settings: dict[str, Any]) -> str | None:
    """Return the type and shape of the given samples if a module takes only those, or garbles scaled ids."""
    arrays = find_arrays(settings)
    if arrays is None or not _allows_unscaled_inputs(settings):
        return None
    assert arrays.given_inputs is not None
    inputs_n = arrays.given_inputs[0]
    has_ids = has_whole_numbers(inputs_n)
    if _are_usual_inputs(inputs_n, arrays, has_ids) and not isinstance(model, nn.Module):
        return None  # a function is not called once more without a reason

    options = parse_options(format_options(settings.get("option") or ()))
    build = partial(load_model, settings["model"], arrays.task.num_outputs, seed=0, options=options)
    with leave_no_trace():
        takes_scaled, has_cut = try_scaled(build, arrays)
        is_garbled = has_cut and has_ids
        needs_unchanged = (is_garbled or not takes_scaled) and try_unchanged(build, arrays)
    return f"{str(inputs_n.dtype).removeprefix('torch.')} {list(inputs_n.shape[1:])}" if needs_unchanged else None


def _allows_unscaled_inputs(settings: dict[str, Any]) -> bool:
    """Return whether the network is a module of the program, and no flag is set that needs scaled inputs."""
    network = NETWORKS.get(settings.get("model") or "")
    if not hasattr(network, "build_bare"):
        return False
    return all(settings.get(flag) in (None, False, "none", "auto") for flag in OF_SCALED)


def _are_usual_inputs(inputs_n: Tensor, arrays: Arrays, has_ids: bool) -> bool:
    """Return whether the given inputs are what most modules take scaled: images in the stored shape, or rows or
    sequences of measurements."""
    if arrays.pictures:
        return inputs_n.shape == arrays.inputs_n.shape
    if has_ids:
        return False
    is_sequence = inputs_n.dim() == 3 and inputs_n.shape[1] > 1
    return inputs_n.dim() == 2 or is_sequence


def find_start_reading(settings: dict[str, Any]) -> Mapping[str, Any] | None:
    """Return how the inputs were read for the trained model that a run starts from, if there is one."""
    start = getattr(NETWORKS.get(settings.get("model") or ""), "meaning", None)
    if settings.get("weights") and Path(settings["weights"]).is_file():
        start = read_meaning_of_file(Path(settings["weights"])) or start
    return start.reading if start else None


def find_arrays(settings: dict[str, Any]) -> Arrays | None:
    """Return the data, if a program gave them as arrays."""
    if not re.fullmatch("data-[0-9a-f]{6}", name := str(settings.get("dataset_name"))) or name not in DATASETS:
        return None
    arrays = DATASETS[name](Path(), ReadOptions())
    return arrays if arrays.given_inputs is not None else None


def has_whole_numbers(inputs_n: Tensor) -> bool:
    """Return whether a feature is a whole number in each of the first samples."""
    first_mF = inputs_n[:MOST_EXTREMES].reshape(min(len(inputs_n), MOST_EXTREMES), -1).double()
    return bool((first_mF == first_mF.round()).all(0).any())


def try_scaled(build: Callable[..., nn.Module], arrays: Arrays) -> tuple[bool, bool]:
    """Return whether a network takes the scaled samples, and whether it cuts them to whole numbers. One that does is
    also tried on the extremes of each feature, which may lie outside an embedding."""
    try:
        stored_n = given(arrays).inputs_n
        kind = find_kind(stored_n.shape[1:])
        scaling = kind.measure_scaling(stored_n)
        samples = kind.batches(stored_n[:TRIED], arrays.targets_n, *scaling)
        network = build(samples.shape)
    except UsageError:
        return False, False
    with CastWatch() as watch:
        is_taken = has_outputs(network, samples.plain(torch.arange(len(samples.inputs_n)))[0], arrays)
    if is_taken and watch.has_cut:
        values_nF = stored_n.flatten(1).float().nan_to_num(float(scaling[0].mean()))
        ids_m = torch.cat([values_nF.argmin(0), values_nF.argmax(0)]).unique()[:MOST_EXTREMES]
        extremes = kind.batches(stored_n[ids_m], arrays.targets_n, *scaling)
        is_taken = has_outputs(network, extremes.plain(torch.arange(len(ids_m)))[0], arrays)
    return is_taken, watch.has_cut


def try_unchanged(build: Callable[..., nn.Module], arrays: Arrays) -> bool:
    """Return whether a network takes the samples as they were given, or is made for their ids."""
    kept = keep_form(arrays, Unscaled(takes_any_shape=True))
    assert kept is not None
    inputs_m = nn.functional.pad(kept.inputs_n[:TRIED].nan_to_num(), (0, 1), value=1.0)
    try:
        network = build(inputs_m.shape[1:], form=kept.reading["form"])
    except UsageError:
        return False
    has_embedding = any(isinstance(layer, EMBEDDINGS) for layer in network.modules())
    return has_outputs(network, inputs_m, arrays) or has_embedding and has_whole_numbers(kept.inputs_n)


def has_outputs(network: nn.Module, inputs_m: Tensor, arrays: Arrays) -> bool:
    """Return whether a network gives these samples the outputs that the data need."""
    outputs = try_network(network, inputs_m)
    return outputs is not None and outputs.shape == (len(inputs_m), arrays.task.num_outputs)
