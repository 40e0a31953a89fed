"""``--weights FILE``: a network starts from a file of the user's own."""

from __future__ import annotations

import warnings
from pathlib import Path
from typing import Any

import safetensors
import safetensors.torch
import torch
from torch import Tensor, nn

from decentralized.utils.errors import UsageError

WITHIN = ("state_dict", "model_state_dict", "model", "module")  # where training scripts put it in a checkpoint


def start_from(model: nn.Module, path: str | Path) -> list[str]:
    """Give the network what a file holds in the shapes that it has; returns the names of the tensors that stay as they
    were. Raises :class:`UsageError` where the file is no ``state_dict``, or has nothing of this network."""
    found, own = read_state(Path(path)), model.state_dict()
    fitting = {name: tensor for name, tensor in found.items() if name in own and own[name].shape == tensor.shape}
    if not any(name in fitting for name, _ in model.named_parameters()):
        theirs, mine = next(iter(found), "nothing"), next(iter(own))
        raise UsageError(
            f"--weights {path} matches no layer of this network: the file has names like {theirs}, the network like "
            f"{mine}."
        )
    first_names: dict[nn.Parameter, str] = {}
    for name, parameter in model.named_parameters(remove_duplicate=False):
        first = first_names.setdefault(parameter, name) if name in fitting else name
        if first != name and not torch.equal(fitting[first], fitting[name]):
            warnings.warn(
                f"--weights: {first} and {name} differ in the file but are tied in this network: {first} is dropped",
                stacklevel=2,
            )
    model.load_state_dict(fitting, strict=False)
    return [name for name, _ in model.named_parameters() if name not in fitting]


def read_state(path: Path) -> dict[str, Tensor]:
    """The tensors of a file by their names. Nothing but tensors and plain containers is unpickled."""
    if not path.is_file():
        raise UsageError(f"--weights {path}: this file does not exist.")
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
    if not isinstance(found, dict) or not any(isinstance(value, Tensor) for value in found.values()):
        raise UsageError(
            f"--weights {path} does not contain a state_dict: save it with torch.save(model.state_dict(), FILE)."
        )
    return {str(name).removeprefix("module."): value for name, value in found.items() if isinstance(value, Tensor)}
