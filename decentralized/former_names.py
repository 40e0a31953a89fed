"""Former names of modules: programs written for version 0.1 import `utils.registry` instead of
`decentralized.utils.registry`, and get the same module, not a copy.

A former name gives way to another package of that name which comes first on the path, such as a program's own `utils`.
"""

from __future__ import annotations

import functools
import importlib
import importlib.util
import os
import sys
from importlib.machinery import ModuleSpec, PathFinder

TYPE_CHECKING = False
if TYPE_CHECKING:  # these take longer to load than the rest of the package
    from collections.abc import Callable, Sequence
    from types import CodeType, ModuleType
    from typing import TypeVar

    F = TypeVar("F", bound=Callable[..., object])

PACKAGE = "decentralized"
TOP_LEVEL = {
    "benchmarks", "data", "federated", "homogeneous", "ledger", "main", "main_pruned", "networks", "peers", "training",
    "utils", "valuation", "visualization", "workers",
}  # fmt: skip
LINKED = {f"{PACKAGE}.{name}" for name in (*TOP_LEVEL, "attribution", "communication", "pruning")}


def read_table(path: str) -> tuple[dict[str, str], dict[str, str]]:
    """Return the modules that have moved, and the modules that have lost some names. Refuse any other line."""
    moved, moved_apart = {}, {}
    with open(path, encoding="utf-8") as table:
        for number, line in enumerate(table, start=1):
            words = line.partition("#")[0].split()
            if len(words) == 3 and words[1] == "->":
                moved[words[0]] = words[2]
            elif len(words) >= 3 and words[1] == "+":
                moved_apart[words[0]] = " ".join(words[2:])
            elif words:
                raise ValueError(f"{path}, line {number}: write 'OLD -> NEW' or 'MODULE + PLACE ...'.")
    return moved, moved_apart


MOVED, MOVED_APART = read_table(os.path.join(os.path.dirname(__file__), "former_names.txt"))


def find_present_name(name: str) -> str:
    """Return the name that a module has now."""
    if name in ("", PACKAGE):
        return PACKAGE
    inner = name.removeprefix(f"{PACKAGE}.")
    package, _, module = inner.rpartition(".")
    return f"{PACKAGE}.{MOVED[inner]}" if inner in MOVED else f"{find_present_name(package)}.{module}"


class FormerNames:
    """Import a module by its former name, and the linked folders and scripts from where they really lie."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec that leads to the module of today, or None where the name is not a former one."""
        if fullname in LINKED and path:  # pass over the link: git may have checked it out as a text file
            return PathFinder.find_spec(fullname, path[-1:])
        top = fullname.partition(".")[0]
        if top == PACKAGE:
            if find_present_name(fullname) == fullname:
                return None
        elif top not in TOP_LEVEL or not _is_ours(fullname, top):
            return None
        real = importlib.util.find_spec(find_present_name(fullname))
        if real is None:
            return None
        spec = ModuleSpec(fullname, self, origin=real.origin, loader_state=real)  # type: ignore[arg-type]
        spec.submodule_search_locations = real.submodule_search_locations
        return spec

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Return the module itself. The import system overwrites its spec, which `exec_module` puts back."""
        module = importlib.import_module(find_present_name(spec.name))
        spec.loader_state = module.__spec__
        forward_names(spec.name, module)
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Give the module its own spec back, on which `importlib.reload` relies."""
        assert module.__spec__ is not None
        module.__spec__ = module.__spec__.loader_state

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the code that `python -m` runs."""
        real = importlib.util.find_spec(find_present_name(fullname))
        return real.loader.get_code(real.name) if real else None  # type: ignore[union-attr]


def forward_names(module_name: str, module: ModuleType | None = None) -> None:
    """Let a module give the names that have left it (MOVED_APART). Their new places load when one is asked for."""
    places = MOVED_APART.get(module_name.removeprefix(f"{PACKAGE}."), "").split()

    def find(name: str) -> object:
        for place in [] if name.startswith("_") else places:
            if name in (there := vars(importlib.import_module(f"{PACKAGE}.{place}"))):
                return there[name]
        raise AttributeError(f"module {module_name!r} has no attribute {name!r}")

    if places:
        vars(module or sys.modules[module_name])["__getattr__"] = find


def accept_keyword(**present_names: str) -> Callable[[F], F]:
    """Return a decorator with which a function also takes these former keywords."""

    def decorate(function: F) -> F:
        @functools.wraps(function)
        def call(*args: object, **keywords: object) -> object:
            return function(*args, **{present_names.get(name, name): value for name, value in keywords.items()})

        return call  # type: ignore[return-value]

    return decorate


def _is_ours(fullname: str, top: str) -> bool:
    """Return whether a top-level name, or the package that a module is asked of, is this project's."""
    if "." in fullname:
        return sys.modules.get(top) is sys.modules.get(f"{PACKAGE}.{top}")
    found = PathFinder.find_spec(top)
    if found is None or found.origin is None:  # nothing, or a folder without code; main.py of a checkout is a file
        return True
    home = os.path.realpath(os.path.join(sys.modules[PACKAGE].__path__[-1], top))
    return os.path.realpath(found.origin).startswith(home + os.sep)


def install_finder() -> None:
    """Make former names importable."""
    if not any(isinstance(finder, FormerNames) for finder in sys.meta_path):
        sys.meta_path.insert(0, FormerNames())


def replace_package(name: str) -> None:
    """Put the package of today in the place of one that was found under its former name."""
    sys.modules[name] = importlib.import_module(f"{PACKAGE}.{name}")
