"""A digest of what a network, a function or a class does: it changes when a cell of a notebook, or a file, is edited.

Weights and attributes count, its own code, and that of the program's functions, classes, constants and arrays to which
it refers. Of installed packages only the names count.
"""

from __future__ import annotations

import dis
import functools
import hashlib
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import PurePath
from types import CodeType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor, nn

from decentralized.extras.prediction.model_object import Model
from decentralized.training.core.meaning import IN_STATE
from decentralized.utils.digest import digest_tensors

CONSTANTS = (int, float, complex, str, bytes, type(None), torch.dtype)
OWN_OF_MODULES = frozenset(vars(nn.Module()))  # what all modules have: parameters, hooks, whether they train
OF_MEANING = frozenset(("reading", "blueprint", "layers"))  # of run.model; the names of stored runs are without them
INSTALLED = tuple(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))
RELEASED_PLACES = {  # of this project's layers. Their order is part of the digests in the names of stored runs.
    "decentralized.extras.prediction.model_object.": "decentralized.model.",
    "decentralized.api.user_network.": "decentralized.given_network.",
    "decentralized.networks.architectures.": "decentralized.networks.",
}


class _Strict(set[int]):
    """Hold what a walk has seen that also counts the values which the names of stored runs leave out."""


def digest_code(value: object, is_strict: bool = False) -> str:
    """Return the digest of a module, function, class or callable object. ``is_strict``: sets, paths, tables, the ends
    of long lists and the objects of methods count too."""
    digest = hashlib.sha256()
    for part in _walk(value, _Strict() if is_strict else set()):
        digest.update(part.encode() + b"\0")
    return digest.hexdigest()


def _walk(value: Any, seen: set[int]) -> Iterator[str]:
    """Walk through the code of a value, and of what it refers to."""
    if isinstance(seen, _Strict):
        yield from _walk_strictly(value, seen)
    value = getattr(value, "__func__", None) or getattr(value, "fget", None) or value  # of methods and properties
    if isinstance(value, CONSTANTS):
        yield repr(value)
    elif isinstance(value, tuple | list):
        for part in value[:1000]:
            yield from _walk(part, seen)
    elif isinstance(value, dict):
        yield from _walk(list(value.items()), seen)
    elif isinstance(value, functools.partial):
        yield from _walk([value.func, value.args, value.keywords], seen)
    elif isinstance(value, nn.Module) and id(value) not in seen:
        seen.add(id(value))
        models = [name for name, part in value.named_modules() if isinstance(part, Model)]
        added = {f"{name}.{key}".removeprefix(".") for name in models for key in IN_STATE}
        state = {key: one for key, one in value.state_dict().items() if not (key in added or nn.parameter.is_lazy(one))}
        yield repr(value) + digest_tensors(state)
        yield from _walk(sorted({type(part) for part in value.modules()}, key=_name_as_released), seen)
        for part in value.modules():
            skipped = OWN_OF_MODULES | OF_MEANING if isinstance(part, Model) else OWN_OF_MODULES
            yield from _walk({name: one for name, one in vars(part).items() if name not in skipped}, seen)
    elif isinstance(value, Tensor):
        yield digest_tensors({"": value.detach().cpu()})
    elif isinstance(value, np.ndarray | np.generic):
        content = repr(value).encode() if value.dtype.kind == "O" else value.tobytes()
        yield f"{value.dtype} {value.shape} {hashlib.sha256(content).hexdigest()}"
    elif _is_installed(value):
        yield getattr(value, "__qualname__", type(value).__qualname__)
    elif id(value) not in seen:
        seen.add(id(value))
        if isinstance(value, FunctionType):
            yield from _walk_function(value, seen)
        elif isinstance(value, type):
            for base in value.__mro__:
                if not _is_installed(base):
                    own = {name: part for name, part in vars(base).items() if name not in ("__dict__", "__weakref__")}
                    yield from _walk(own, seen)
        elif not isinstance(value, ModuleType):
            yield from _walk([type(value), getattr(value, "__dict__", {})], seen)


def _walk_strictly(value: Any, seen: set[int]) -> Iterator[str]:
    """Walk through what :func:`_walk` leaves out of a value."""
    if isinstance(value, set | frozenset):
        yield repr(sorted(map(repr, value)))
    elif isinstance(value, PurePath | range | slice):
        yield repr(value)
    elif isinstance(value, pd.DataFrame | pd.Series | pd.Index):
        yield pd.DataFrame(value).to_csv()
    elif isinstance(value, MethodType | SimpleNamespace):
        yield from _walk(value.__self__ if isinstance(value, MethodType) else vars(value), seen)
    elif isinstance(value, tuple | list):
        for part in value[1000:]:
            yield from _walk(part, seen)


def _name_as_released(kind: type) -> str:
    """Return the text by which a class is sorted, wherever in the project it lies now."""
    name = str(kind)
    for present, released in RELEASED_PLACES.items():
        name = name.replace(present, released)
    return name


def _walk_function(function: FunctionType, seen: set[int]) -> Iterator[str]:
    """Walk through the instructions of a function, its defaults, and the global values that it names."""
    names, of_globals = set[str](), set[str]()
    for code in _codes(function.__code__):
        constants = [sorted(map(repr, one)) if isinstance(one, frozenset) else one for one in code.co_consts]
        yield repr((code.co_code, code.co_names, [one for one in constants if not isinstance(one, CodeType)]))
        names.update(code.co_names)
        steps = dis.get_instructions(code)
        of_globals |= {step.argval for step in steps if step.opname in ("LOAD_GLOBAL", "LOAD_NAME")}
    found = [function.__globals__[name] for name in sorted(of_globals) if name in function.__globals__]
    modules = [module for module in found if isinstance(module, ModuleType) and not _is_installed(module)]
    found += [vars(module)[name] for module in modules for name in sorted(names) if name in vars(module)]
    cells = [cell.cell_contents for cell in function.__closure__ or ()]
    yield from _walk([function.__defaults__, function.__kwdefaults__, cells, found], seen)


def _codes(code: CodeType) -> Iterator[CodeType]:
    """Return the code and that of the functions within it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _codes(constant)


def _is_installed(value: Any) -> bool:
    """Return whether something is defined by Python, an installed package or this project."""
    name = value.__name__ if isinstance(value, ModuleType) else getattr(value, "__module__", None) or "builtins"
    if name == "__main__":
        return False
    file = getattr(sys.modules.get(name), "__file__", None)
    if name in sys.modules and file is None:
        return True  # built in
    return file is not None and (file.startswith(INSTALLED) or name.partition(".")[0] == "decentralized")
