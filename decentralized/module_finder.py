"""Find the folders of a checkout under the package's name.

The folders lie beside `decentralized/`, which holds links to them. `python -m training.predict` first imports
`training`. That package puts `decentralized.training` in its own place, so that no module is loaded twice.
"""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import ModuleSpec, PathFinder

TYPE_CHECKING = False
if TYPE_CHECKING:  # these take longer to load than the rest of the package
    from collections.abc import Sequence
    from types import ModuleType

PACKAGE = "decentralized"
TOP_LEVEL = {
    "attribution", "benchmarks", "communication", "data", "federated", "homogeneous", "ledger", "main", "main_pruned",
    "networks", "peers", "pruning", "training", "utils", "valuation", "visualization", "workers",
}  # fmt: skip
LINKED = {f"{PACKAGE}.{name}" for name in TOP_LEVEL}


class LinkedFolders:
    """Import the linked folders and scripts from where they really lie. Git may check a link out as a text file."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the spec of a linked folder or script, and None for any other module."""
        return PathFinder.find_spec(fullname, path[-1:]) if fullname in LINKED and path else None


def install_finder() -> None:
    """Make the linked folders importable."""
    if not any(isinstance(finder, LinkedFolders) for finder in sys.meta_path):
        sys.meta_path.insert(0, LinkedFolders())


def replace_package(name: str) -> None:
    """Put the package's folder in the place of one that `python -m` has found at the top of a checkout."""
    sys.modules[name] = importlib.import_module(f"{PACKAGE}.{name}")
