"""Find the folders of a checkout under the package's name.

The folders lie beside `decentralized/`, which holds links to them. `python -m training.predict` first imports
`training`. That package puts `decentralized.training` in its own place, and the modules below it are then those of
the package too. So no module is loaded twice.
"""

from __future__ import annotations

import importlib
import importlib.util
import sys
from importlib.machinery import ModuleSpec, PathFinder

TYPE_CHECKING = False
if TYPE_CHECKING:  # these take longer to load than the rest of the package
    from collections.abc import Sequence
    from types import CodeType, ModuleType

PACKAGE = "decentralized"
TOP_LEVEL = {
    "attribution", "benchmarks", "communication", "data", "experiments", "extras", "federated", "homogeneous", "labels",
    "ledger", "main", "main_pruned", "networks", "peers", "pruning", "scoring", "storage", "training", "utils",
    "valuation", "visualization", "workers",
}  # fmt: skip
LINKED = {f"{PACKAGE}.{name}" for name in TOP_LEVEL}


class LinkedFolders:
    """Import the linked folders and scripts from where they really lie. Git may check a link out as a text file."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the spec of a linked folder or script, or of a module below a replaced package; else None."""
        if fullname in LINKED and path:
            return PathFinder.find_spec(fullname, path[-1:])
        top = fullname.partition(".")[0]
        is_replaced = top in TOP_LEVEL and getattr(sys.modules.get(top), "__name__", "") == f"{PACKAGE}.{top}"
        if not is_replaced or (real := importlib.util.find_spec(f"{PACKAGE}.{fullname}")) is None:
            return None
        spec = ModuleSpec(fullname, self, origin=real.origin)  # type: ignore[arg-type]
        spec.submodule_search_locations = real.submodule_search_locations
        return spec

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Return the package's module. The import system overwrites its spec, which `exec_module` puts back."""
        module = importlib.import_module(f"{PACKAGE}.{spec.name}")
        spec.loader_state = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Give the module its own spec back, on which `importlib.reload` relies."""
        assert module.__spec__ is not None
        module.__spec__ = module.__spec__.loader_state

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the code that `python -m` runs."""
        real = importlib.util.find_spec(f"{PACKAGE}.{fullname}")
        return real.loader.get_code(real.name) if real else None  # type: ignore[union-attr]


def install_finder() -> None:
    """Make the linked folders importable."""
    if not any(isinstance(finder, LinkedFolders) for finder in sys.meta_path):
        sys.meta_path.insert(0, LinkedFolders())


def replace_package(name: str) -> None:
    """Put the package's folder in the place of one that `python -m` has found at the top of a checkout."""
    sys.modules[name] = importlib.import_module(f"{PACKAGE}.{name}")
