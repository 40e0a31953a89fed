"""Give the networks of a run the weights that it starts from, with their LoRA matrices and their classes by name.

Legend: B batch, K outputs, F inputs of the last layer.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.data.core.file_search import listed
from decentralized.data.tasks.task import Task
from decentralized.networks import build_from_blueprint, weight_files
from decentralized.networks.architectures.states import update_names
from decentralized.networks.fine_tuning import HEAD
from decentralized.networks.pretrained import fit_channels
from decentralized.training.core.meaning import IN_STATE, Meaning
from decentralized.training.core.start_model import (
    find_meaning_of_weights,
    find_start,
    match_names,
    match_outputs,
    read_numbers,
    warn_unmatched,
)
from decentralized.training.setup.blueprint import has_longer_texts
from decentralized.utils.args import Config
from decentralized.utils.config.network_kinds import is_published
from decentralized.utils.errors import name_flag
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import NETWORKS
from decentralized.utils.user_code import is_own

MANY_CLASSES = 100  # a network that was published with more, such as ImageNet's, is expected to get a new last layer


def load_weights(config: Config, model: nn.Module, seed: int) -> list[str]:
    """Give a network ``--weights``, and return the parameters that the file lacks. LoRA matrices in the file are
    trained further under ``--trainable lora`` of their rank, and else added to their layers. ``seed``: of new ones."""
    path = Path(str(config.weights))
    start = find_meaning_of_weights(config)
    state = read_weights(path, model, has_meaning=start is not None)
    is_of_user = is_own(config.model) or callable(NETWORKS.get(config.model))
    if start is None and is_of_user and config.scale and not config.quiet:
        say_once("the inputs are standardized: if these weights were trained on unchanged inputs, add --no-scale")
    if rank := weight_files.find_lora_rank(state):
        if start is None:
            warnings.warn(f"--weights: LoRA matrices are read with lora_alpha {2 * rank}, twice the rank", stacklevel=2)
        if weight_files.find_lora_rank(model.state_dict()) or (config.trainable, config.lora_rank) == ("lora", rank):
            from decentralized.extras.hub.lora import add_lora

            add_lora(model, rank, seed)
        else:
            state = weight_files.merge_lora(state, model)

    is_convolutional = any(isinstance(layer, nn.Conv2d) for layer in model.modules())
    if is_published(config.model) and is_convolutional:
        fit_channels(state, model)

    head = weight_files.find_plain_head(model)
    is_filled = is_head_filled_later(model, head, state, start)
    has_body = any(name.rpartition(".")[0] != head for name, _ in model.named_parameters())
    fresh: list[str] = []
    unused: list[str] = []
    if has_body or not is_filled:
        steps = start.input_shape[0] if start is not None and start.samples.name == "texts" else None
        fresh, unused = weight_files.copy_weights(model, state, f"{name_flag('weights')} {path}", steps)
    if f"{head}.weight" not in fresh and hasattr(model, "has_new_head"):
        model.has_new_head = False  # type: ignore[assignment]
    fresh = [name for name in fresh if not is_filled or name.rpartition(".")[0] != head]
    unused = [name for name in unused if f"{name.rpartition('.')[0]}.{HEAD}" != head]
    fresh = [name for name in fresh if f".{HEAD}." not in name]  # a fine-tuning says that its head starts at zero
    if unused:
        warnings.warn(f"--weights: the network has no place for {listed(unused, most=3)}", stacklevel=2)
    return fresh


def is_head_filled_later(
    model: nn.Module, head: str | None, state: Mapping[str, Tensor], start: Meaning | None
) -> bool:
    """Return whether :func:`keep_outputs` will fill the last layer from these weights, for any number of classes."""
    if start is None or head is None or start.task.per_position:
        return False
    weight_KF = state.get(f"{head}.weight".removeprefix("."), torch.zeros(0))
    return weight_KF.shape[1:] == (model.get_submodule(head).in_features,)


def lengthen_texts(blueprint: Mapping[str, Any], model: nn.Module, outputs: int, shape: tuple[int, ...]) -> nn.Module:
    """Return the network of a ``run.model`` with a place for each token of longer texts; other networks as they are."""
    if not has_longer_texts(blueprint, shape) or blueprint["model"].startswith("hf:"):
        return model
    longer = build_from_blueprint({**blueprint, "built_for": shape}, outputs, shape)
    weight_files.copy_weights(longer, model.state_dict(), "the model", blueprint["built_for"][0])
    for new, old in zip(longer.parameters(), model.parameters(), strict=True):
        new.requires_grad_(old.requires_grad)
    return longer


def read_weights(path: Path, model: nn.Module, has_meaning: bool) -> dict[str, Tensor]:
    """Return the weights in a file, under the names that they have in a network."""
    state = weight_files.read_state(path)
    weights = {key: one for key, one in state.items() if not has_meaning or key not in IN_STATE}
    weights = update_names(weights, model)
    if not has_meaning:
        weights = dict(weight_files.unwrap_names(weights, model))
    weights = weight_files.align_names(weights, model)
    for name, module in model.named_modules():
        if hasattr(module, "replaced_heads"):
            from decentralized.extras.hub.timm_heads import merge_heads

            merge_heads(module, weights, prefix=f"{name}." if name else "")
    return weights


def keep_outputs(config: Config, models: Sequence[nn.Module], task: Task) -> None:
    """Put the rows of a trained last layer at the places of their names in the task. Warn of outputs that are new or
    gone."""
    published = [vars(model).pop("published_head", None) for model in models][0]
    start = find_start(config)
    has_unnamed_weights = bool(config.weights) and find_meaning_of_weights(config) is None
    if task.per_position or has_unnamed_weights:
        return
    if start is not None and config.protocol == "ridge":
        warn_of_discarded_head()
    place = weight_files.find_plain_head(models[0])
    is_regression = task.kind == "regression"
    if start is not None:
        old = start.task.names
        places = [-1] * task.num_outputs
        if (start.task.kind == "regression") == is_regression:
            places = match_outputs(old, task.names, is_any_order=is_regression)
        head = None if place is None else read_start_head(config, models[0], place)
        copy_outputs(models, place, head, old, places, task)
    elif published is not None:
        old = published["names"]
        places = match_outputs(old, task.names, is_any_order=is_regression)
        num_matched = sum(one >= 0 for one in places)
        if len(old) <= MANY_CLASSES or num_matched >= 2:
            copy_outputs(models, place, published, old, places, task)


def warn_of_discarded_head() -> None:
    """Say that a ridge regression does not build on the last layer of the model that it starts from."""
    warnings.warn(
        "--protocol ridge discards the last layer of the earlier run's model, and solves a new one from these data "
        "alone: give the old and the new data together, or train that layer further with --protocol gossip and "
        "--trainable head",
        stacklevel=3,
    )


def copy_outputs(
    models: Sequence[nn.Module],
    place: str | None,
    head: Mapping[str, Any] | None,
    old: Sequence[str],
    places: list[int],
    task: Task,
) -> None:
    """Copy the rows of a trained ``head`` into the last layers at ``place``, or warn where it does not fit them.
    ``old``: the names of its rows. ``places``: the row for each output of the task, or -1."""
    if place is None or head is None or head["weight"].shape != (len(old), models[0].get_submodule(place).in_features):
        if places != list(range(len(old))):
            warn_unmatched(
                f"its outputs are {listed(list(old), most=5)}, and these are {listed(list(task.names), most=5)}, but "
                "only a plain nn.Linear of the same width is matched by names"
            )
        return
    warn_of_outputs(old, task, places)
    if max(places) < 0 and len(old) != len(places):  # it is new already
        return
    for model in models:
        fill_head(model.get_submodule(place), head, places, task)
        if hasattr(model, "has_new_head"):
            model.has_new_head = False  # type: ignore[assignment]


def read_start_head(config: Config, model: nn.Module, place: str) -> dict[str, Any] | None:
    """Return the weight and the bias of the last layer of the model that a run starts from."""
    if config.weights:
        state: Mapping[str, Tensor] = read_weights(Path(config.weights), model, has_meaning=True)
    else:
        state = NETWORKS[config.model].start.network.state_dict()
    weight_KF, bias_K = (state.get(f"{place}.{name}".removeprefix(".")) for name in ("weight", "bias"))
    return None if weight_KF is None else {"weight": weight_KF, "bias": bias_K}


@torch.no_grad()
def fill_head(layer: Any, head: Mapping[str, Any], places: Sequence[int], task: Task) -> None:
    """Give each output the row at its place. A new class gets the mean of the others, less a little, so that it is
    never the answer at first; other new outputs begin at zero."""
    place_K = torch.tensor(places)
    is_known_K = place_K >= 0
    for name in ("weight", "bias"):
        if (tensor := getattr(layer, name)) is None:
            continue
        tensor.zero_()
        if head[name] is not None:
            tensor[is_known_K] = head[name][place_K[is_known_K]].to(tensor)
        if task.one_class and is_known_K.any():
            tensor[~is_known_K] = tensor[is_known_K].mean(0) - float(name == "bias")


def warn_of_outputs(old: Sequence[str], task: Task, places: Sequence[int]) -> None:
    """Name the outputs that were not matched by their names."""
    one = "class" if task.one_class else "output"
    if max(places) < 0:
        warn_unmatched(f"its outputs are {listed(list(old), most=5)}, so its last layer is new")
        return
    if max(match_names(task.names, old)) < 0 and not (read_numbers(old) and read_numbers(task.names)):
        pairs = [f"{old[place]} for {name}" for name, place in zip(task.names, places, strict=True)]
        if len(pairs) > 1:
            warn_unmatched(f"no {one} has its name, so its last layer is taken in order: {listed(pairs, most=5)}")
    if new := [name for name, place in zip(task.names, places, strict=True) if place < 0]:
        warn_unmatched(f"its last layer gets a new {one} for {listed(new, most=5)}")
    if gone := [name for place, name in enumerate(old) if place not in set(places)]:
        warn_unmatched(f"these data have no {one} {listed(gone, most=5)}, so its last layer loses it")
