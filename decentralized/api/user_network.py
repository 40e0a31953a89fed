"""Networks that a program passes as objects: modules, and functions that make them.

They are registered under a name that follows from their weights and their code, so that a run of another network is
another run, also after a cell of a notebook has changed.
"""

from __future__ import annotations

import contextlib
import copy
import inspect
import json
import platform
import warnings
import weakref
from collections.abc import Callable
from functools import partial
from importlib import metadata
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.api.inputs.leases import Lease, find_lease, register_entry
from decentralized.api.modules.code_digest import digest_code
from decentralized.extras.prediction.model_object import Model
from decentralized.networks.architectures.states import load_state
from decentralized.networks.model_files import read_metadata
from decentralized.networks.own_forms import check_one_input
from decentralized.networks.trial_pass import copy_network
from decentralized.networks.weight_files import resize_head
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.tensor_files import read_tensor_file, write_tensor_file
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError, in_short
from decentralized.utils.files import parse_json
from decentralized.utils.registry import NETWORKS
from decentralized.utils.user_code import list_options

_of_runs: dict[tuple[str, Path], Any] = {}  # networks by their name and the folder of their run
_originals: weakref.WeakValueDictionary[str, Any] = weakref.WeakValueDictionary()  # as the program has them, by name


class WithoutPadding(nn.Module):
    """A network for samples in the shape that the program gave them: runs add a column to sequences that says which
    steps are padding, and take a row of numbers for a sequence of one step."""

    def __init__(self, network: nn.Module):
        super().__init__()
        self.network = network

    def forward(self, sequences: Tensor) -> Tensor:
        """Return the outputs of samples [n, T, F + 1]."""
        return self.network(self.remove_padding(sequences))

    @staticmethod
    def remove_padding(sequences: Tensor) -> Tensor:
        """Return samples [n, T, F + 1] as the program gave them."""
        inputs = sequences[..., :-1]
        return inputs.squeeze(-2) if inputs.shape[-2] == 1 else inputs


def register_network(network: Any, keyword: str = "model") -> str:
    """Register a module, or a function that makes one, and return its name. Raises UsageError for anything else."""
    if not callable(network):
        raise UsageError(f"{keyword} is {network!r}: pass a name, an nn.Module or a function that returns one.")
    word = getattr(network, "__name__", type(network).__name__).strip("<>")
    if isinstance(network, nn.Module):
        check_one_input(word, network)
    name = f"{word}-{digest_code(network)[:6]}"
    _register(name, network)
    with contextlib.suppress(TypeError):  # not every callable can have a weak reference
        _originals[name] = network
    return name


def find_original_network(name: str) -> Any:
    """Return the object that was registered under a name, if the program still has it."""
    return _originals.get(name)


def _register(name: str, network: Callable[..., Any]) -> None:
    if not isinstance(network, nn.Module):
        _register_function(name, network)
    elif _is_lazy(network):
        _register_function(name, partial(copy.deepcopy, network))
    else:
        _register_module(name, network)


def _is_lazy(network: nn.Module) -> bool:
    """Return whether layers take their sizes, and so their weights, from the first samples."""
    return any(map(nn.parameter.is_lazy, network.parameters()))


def copy_with_hooks(network: nn.Module) -> nn.Module:
    """Return a copy whose parameters keep their hooks, so that a new run notices these. A deep copy has none."""
    copied = copy_network(type(network).__name__, network)
    for original, parameter in zip(network.parameters(), copied.parameters(), strict=True):
        if original.requires_grad:
            for hook in (original._backward_hooks or {}).values():
                parameter.register_hook(hook)
            for hook in (original._post_accumulate_grad_hooks or {}).values():
                parameter.register_post_accumulate_grad_hook(hook)
    return copied


def _register_module(name: str, network: nn.Module) -> None:
    start = copy_with_hooks(network).cpu()  # training changes neither of the two
    if isinstance(start, Model):  # of another run: runs normalize samples themselves, as its meaning says

        def continue_training(outputs: int, shape: tuple[int, ...]) -> nn.Module:
            network = copy_with_hooks(start.network)
            if outputs != start.task.num_outputs and start.task.kind != "language":
                if hasattr(network, "own_output_shape"):
                    raise UsageError(f"the model returns one number for a sample, but the data need {outputs} outputs.")
                resize_head(network, outputs)
            return network

        vars(continue_training).update(takes="anything", learns=start.task.kind, meaning=start.meaning)
        register_entry(NETWORKS, name, continue_training)
    else:
        _register_function(name, partial(copy_with_hooks, start))
    NETWORKS[name].start = start  # type: ignore[attr-defined]


def _register_function(name: str, function: Callable[..., Any]) -> None:
    """Register a function without arguments, or one of the number of outputs and the shape of a sample. One that says
    what it ``takes`` is as the command line has it."""
    if hasattr(function, "takes"):
        register_entry(NETWORKS, name, function)
        return
    signature = inspect.signature(function)
    try:
        signature.bind()
        is_complete = True
    except TypeError:
        is_complete = False

    def build_bare(outputs: int, shape: tuple[int, ...], **options: Any) -> nn.Module:
        try:
            network = function(**options) if is_complete else function(outputs, shape, **options)
        except TypeError as error:
            if is_complete:
                raise
            raise UsageError(
                f"{name} was called with the number of outputs and the shape of a sample, ({outputs}, {shape}), and "
                f"failed ({in_short(error, 120)}): pass an nn.Module, or a function of these two that returns one."
            ) from error
        if isinstance(network, nn.Module):
            check_one_input(name, network)
        return network

    def build(outputs: int, shape: tuple[int, ...], **options: Any) -> nn.Module:
        if len(shape) != 2:
            return build_bare(outputs, shape, **options)
        given = tuple(WithoutPadding.remove_padding(torch.empty(1, *shape)).shape[1:])
        network = build_bare(outputs, given, **options)
        return WithoutPadding(network) if isinstance(network, nn.Module) else network

    vars(build).update(takes="anything", build_bare=build_bare)  # that one is for inputs that are passed unchanged
    if is_complete:
        vars(build).update(options=list_options(function))
    else:
        build.__signature__ = signature  # type: ignore[attr-defined]  # it may have options, such as pretrained
    register_entry(NETWORKS, name, build)


def keep_network(name: str, folder: Path) -> None:
    """Remember what a name means for the run in a folder: a network that behaves otherwise may get the same one."""
    register_entry(_of_runs, (name, folder.resolve()), NETWORKS[name])


def restore_network(name: str, stage: Path) -> None:
    """Let a name mean again what it meant for the run of a stage, if that was trained or opened in this process."""
    home = next((home for home in stage.resolve().parents if (name, home) in _of_runs), None)
    if home is not None and name in NETWORKS:
        register_entry(NETWORKS, name, _of_runs[name, home])


def find_kept_network(name: str, stage: Path) -> Lease | None:
    """Return the lease of what :func:`keep_network` remembers for the run of a stage."""
    leases = (find_lease(_of_runs, (name, home)) for home in stage.resolve().parents)
    return next(filter(None, leases), None)


def write_start(name: str, folder: Path) -> None:
    """Write the weights that a module had when it was passed into the folder of its run: scores replay the run."""
    start, path = getattr(NETWORKS.get(name), "start", None), _start_file(name, folder)
    if start is None or path.is_file():
        return
    write_tensor_file(path, start.state_dict())


def trim_start(name: str, folder: Path) -> None:
    """Take the frozen weights out of the file of :func:`write_start`, once the model of the run has them."""
    path, lender = _start_file(name, folder), _find_first_model(folder)
    metadata = (read_metadata(lender) or {}) if lender and path.is_file() else {}
    if lender is None or not metadata.keys() & {"shares_frozen", "features"}:
        return
    state, said = read_tensor_file(path)
    if "borrowed" not in said:
        there = {digest_tensors({"": tensor}): key for key, tensor in read_tensor_file(lender)[0].items()}
        found = {key: there.get(digest_tensors({"": tensor})) for key, tensor in state.items()}
        own = {key: tensor.clone() for key, tensor in state.items() if found[key] is None}
        del state  # it lies in the file, and Windows replaces none that is in use
        write_tensor_file(path, own, {"borrowed": json.dumps({key: one for key, one in found.items() if one})})


def _read_start(path: Path, network: nn.Module) -> dict[str, Tensor]:
    """Return the weights that a module started from. While its run has no model, the frozen ones are its own."""
    state, said = read_tensor_file(path)
    borrowed, lender = parse_json(said.get("borrowed", "{}")), _find_first_model(path.parent)
    there, own = read_tensor_file(lender)[0] if borrowed and lender else {}, network.state_dict()
    return state | {key: there.get(name, own[key]) for key, name in borrowed.items() if key in own}


def _find_first_model(folder: Path) -> Path | None:
    """Return the model file of a run, or of its first seed that has one."""
    return next((stage.model_path for stage in RunFolder(folder).list_first_stages() if stage.is_finished), None)


def reopen_network(name: str, network: Any, folder: Path, versions: dict[str, str]) -> None:
    """Register a network again, for a run that was made with it: a module gets the weights that it started from.
    ``versions``: of Python and PyTorch when it was trained. Raises UsageError where it is another network."""
    if isinstance(NETWORKS.get(name), str):
        raise UsageError(f"{folder} was trained with the network {name}: remove model.")
    if not isinstance(network, nn.Module) or _is_lazy(network):
        _compare_code(name, network, versions)
        _register(name, network)
        return
    path = next(filter(Path.is_file, (_start_file(name, home) for home in (folder, *folder.parents))), None)
    if path is None:
        raise UsageError(f"{folder} was not trained from an nn.Module: pass the model that was used for training.")
    network = copy.deepcopy(network)
    try:
        load_state(network, _read_start(path, network))
    except (RuntimeError, ValueError) as error:
        raise UsageError(
            f"{path} does not match this {type(network).__name__}: pass the network of the run."
        ) from error
    _compare_code(name, network, versions)
    _register_module(name, network)


def _compare_code(name: str, network: Any, versions: dict[str, str]) -> None:
    """Raises UsageError where a network is not what its name says. Other versions of Python and PyTorch may describe
    the same code differently: under these it is a warning."""
    if name.endswith(digest_code(network)[:6]):
        return
    if versions.get("python") == platform.python_version() and versions.get("torch") == metadata.version("torch"):
        raise UsageError(
            "the code of this model, or a constant that it uses, has changed since the run was trained: pass the "
            "original network."
        )
    warnings.warn(
        "the run was trained with other versions of Python or PyTorch, so the code of this model cannot be compared "
        "with the original: if it computes something else, the scores are wrong.",
        stacklevel=2,
    )


def _start_file(name: str, folder: Path) -> Path:
    """Return where the first weights of a network are, in the folder of a run."""
    return folder / f"start-{name.rpartition('-')[2]}.safetensors"
