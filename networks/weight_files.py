"""``--weights FILE``: a network starts from a file of the user's own."""

from __future__ import annotations

import re
import warnings
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import safetensors
import safetensors.torch
import torch
from torch import Tensor, nn

from decentralized.networks.architectures.states import load_state
from decentralized.networks.fine_tuning import HEAD
from decentralized.networks.model_files import read_metadata, read_model_file
from decentralized.networks.pretrained import is_counter
from decentralized.networks.trial_pass import find_head, has_head
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once

WITHIN = ("state_dict", "model_state_dict", "model", "module")  # where training scripts put it in a checkpoint
MOST_KEYS = 3  # that lead to the weights in a checkpoint
TABLE_GATES = {"gate_F": "mlp_table", "input_gate_F": "mlp_wide"}  # a parameter that only this network has
WRAPPER = "network."  # what a module of this project calls the one within it
COMPILED = "_orig_mod."  # and what torch.compile calls it
BASE_LAYER, LORA_A, LORA_B = ".base_layer.", ".lora_A.default.weight", ".lora_B.default.weight"  # as peft has them
LORA_SCALE = 2  # lora_alpha / rank: extras/hub/lora.py


def copy_weights(
    model: nn.Module, found: Mapping[str, Tensor], source: str, steps: int | None = None
) -> tuple[list[str], list[str]]:
    """Give a network the tensors that have its names and shapes. Return the parameters that stay as they were, and the
    tensors of which it has no name. ``steps``: the places of a text that the tensors were trained for; a table of these
    may be cut or lengthened."""
    own = model.state_dict()
    fitting = {name: tensor for name, tensor in found.items() if name in own and own[name].shape == tensor.shape}
    for name, layer in model.named_modules() if steps else ():
        table = found.get(key := f"{name}.weight")
        if isinstance(layer, nn.Embedding) and table is not None and table.shape == (steps, layer.embedding_dim):
            fitting[key] = torch.cat([table.to(own[key]), own[key][steps:]])[: len(own[key])]
    if not any(name in fitting for name, _ in model.named_parameters()):
        theirs, mine = next(iter(found), "nothing"), next(iter(own))
        raise UsageError(
            f"{source} matches no layer of this network: the file has names like {theirs}, the network like {mine}."
        )
    first_names: dict[nn.Parameter, str] = {}
    for name, parameter in model.named_parameters(remove_duplicate=False):
        first = first_names.setdefault(parameter, name) if name in fitting else name
        if first != name and not torch.equal(fitting[first], fitting[name]):
            warnings.warn(
                f"--weights: {first} and {name} differ in the file but are tied in this network: {first} is dropped",
                stacklevel=2,
            )
    load_state(model, fitting, strict=False)
    known = own.keys() | dict(model.named_buffers()).keys()
    unused = [name for name in found if name not in known and not is_counter(name)]
    return [name for name, _ in model.named_parameters() if name not in fitting], unused


def align_names(found: Mapping[str, Tensor], model: nn.Module) -> dict[str, Tensor]:
    """Return tensors under the names that a network has, where either lies in wrappers, as in ``run.model``."""
    own = {name.replace(BASE_LAYER, ".") for name in model.state_dict()}

    def rename(name: str, depth: int) -> str:
        return WRAPPER * depth + name if depth >= 0 else name.removeprefix(WRAPPER * -depth)

    def count_known(depth: int) -> int:
        return sum(rename(name, depth).replace(BASE_LAYER, ".") in own for name in found)

    depth = max((0, -1, 1, -2, 2), key=count_known)
    return {rename(name, depth): tensor for name, tensor in found.items()}


def unwrap_names(found: Mapping[str, Tensor], model: nn.Module) -> Mapping[str, Tensor]:
    """Return tensors without the prefix of a wrapper that the network lacks, such as Lightning's ``model.``."""
    own = {name.removeprefix(WRAPPER) for name in model.state_dict()}
    if not any(COMPILED in name for name in own):  # also single parts may have been compiled
        found = {name.replace(COMPILED, ""): tensor for name, tensor in found.items()}
    if align_names(found, model).keys() & model.state_dict().keys():
        return found
    ends = ((name, dot.end()) for name in found for dot in re.finditer(r"\.", name))
    counts = Counter(name[:end] for name, end in ends if name[end:] in own)
    # A few names, such as 0.weight, also match by chance.
    prefixes = [prefix for prefix, count in counts.items() if count == max(counts.values()) and 2 * count >= len(own)]
    if not prefixes:
        return found
    if len(prefixes) > 1:
        raise UsageError(f"--weights contains several networks ({' and '.join(prefixes[:2])}): save one of them.")
    say_once(f"the weights are read without their prefix {prefixes[0]!r}")
    return {name.removeprefix(prefixes[0]): tensor for name, tensor in found.items()}


def find_lora_rank(state: Mapping[str, Tensor]) -> int:
    """Return the rank of the LoRA matrices among tensors; 0 without any."""
    return next((len(tensor) for name, tensor in state.items() if name.endswith(LORA_A)), 0)


def merge_lora(state: Mapping[str, Tensor], model: nn.Module) -> dict[str, Tensor]:
    """Return tensors with their LoRA matrices added to the layers of a network that has none."""
    merged = {name.replace(BASE_LAYER, "."): tensor for name, tensor in state.items()}
    for name, layer in model.named_modules():
        if {f"{name}.weight", name + LORA_A, name + LORA_B} <= merged.keys():
            change = LORA_SCALE * merged.pop(name + LORA_B) @ merged.pop(name + LORA_A)
            change = change if isinstance(layer, nn.Linear) else change.T  # GPT-2 holds its weights transposed
            if change.shape == merged[f"{name}.weight"].shape:
                merged[f"{name}.weight"] = merged[f"{name}.weight"] + change
    return merged


def find_plain_head(model: nn.Module) -> str | None:
    """Return the name of the last layer of a network where that is linear and its weight is a parameter."""
    if not has_head(model):
        return None
    place, layer = find_head(model)
    return place if isinstance(layer.weight, nn.Parameter) else None


def resize_head(model: nn.Module, outputs: int) -> None:
    """Give the last layer of a network, if that is a plain one, another number of outputs with random weights."""
    place = find_plain_head(model)
    layer: Any = None if place is None else model.get_submodule(place)
    if layer is not None and layer.out_features != outputs:
        fresh = nn.Linear(layer.in_features, outputs, layer.bias is not None, dtype=layer.weight.dtype)
        layer.weight, layer.bias, layer.out_features = fresh.weight, fresh.bias, outputs
        for module in model.modules():
            if hasattr(getattr(module, "config", None), "num_labels"):  # of transformers
                module.config.num_labels = outputs  # type: ignore[assignment, union-attr]


def find_table_network(path: Path) -> str | None:
    """Return the network for tables whose weights a file has, if any."""
    names = {name.removeprefix(WRAPPER) for name in read_state(path)}
    return next((network for gate, network in TABLE_GATES.items() if gate in names), None)


def has_table_network(path: Path) -> bool:
    """Return whether a file has the weights of a network for tables."""
    return find_table_network(path) is not None


def is_fine_tuned(path: Path) -> bool:
    """Return whether a file has the weights of a network that was adapted to fine-tuning."""
    if (metadata := read_metadata(path)) is not None:
        return "has_fixed_statistics" in metadata.get("adaptation", {})
    return any(f".{HEAD}." in name for name in read_state(path))


def find_states(content: Any, keys: str = "") -> dict[str, dict[str, Any]]:
    """Return the weights of each network in a checkpoint, by the keys that lead to them, such as "['net']"."""
    if not isinstance(content, dict) or "param_groups" in content or keys.count("[") > MOST_KEYS:  # no optimizers
        return {}
    tensors = {str(name): one for name, one in content.items() if isinstance(one, Tensor) and one.is_floating_point()}
    if any("." in name or tensor.dim() > 1 for name, tensor in tensors.items()):  # more than a loss or an accuracy
        return {keys: content}
    states: dict[str, dict[str, Any]] = {}
    for key, inner in content.items():
        states |= find_states(inner, f"{keys}[{key!r}]")
    return states


def read_state(path: Path) -> dict[str, Tensor]:
    """The tensors of a file by their names. Nothing but tensors and plain containers is unpickled."""
    if not path.is_file():
        raise UsageError(f"--weights {path}: this file does not exist.")
    if "borrowed" in (read_metadata(path) or {}):
        return read_model_file(path)[0]
    try:
        if path.suffix == ".safetensors":
            return safetensors.torch.load_file(path)
        found: Any = torch.load(path, map_location="cpu", weights_only=True)
    except Exception as error:  # a damaged file can raise anything, as can one that holds more than tensors
        raise UsageError(
            f"--weights {path} cannot be read as a state_dict ({' '.join(str(error).split())[:120]}): save it with "
            "torch.save(model.state_dict(), FILE)."
        ) from error
    for name in WITHIN:
        if isinstance(found, dict) and isinstance(found.get(name), dict):
            found = found[name]
    states = find_states(found)
    if len(states) > 1:
        raise UsageError(
            f"--weights {path} contains several networks ({', '.join(states)}): save one of them with torch.save."
        )
    if keys := next(iter(states), ""):
        say_once(f"the weights in {path} are read from {keys}")
        found = states[keys]
    if not isinstance(found, dict) or not any(isinstance(value, Tensor) for value in found.values()):
        raise UsageError(
            f"--weights {path} does not contain a state_dict: save it with torch.save(model.state_dict(), FILE)."
        )
    return {str(name).removeprefix("module."): value for name, value in found.items() if isinstance(value, Tensor)}
