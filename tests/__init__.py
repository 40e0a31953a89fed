"""Tests, in a folder for each subject. `make test` runs those in pyproject.toml's testpaths, `make test-all` all."""

from pathlib import Path
from types import ModuleType

import pytest

ROOT = Path(__file__).parent.parent


def import_beside_torchvision(name: str) -> ModuleType:
    """Return a library that imports torchvision, such as transformers or peft. Skip the test where it is missing."""
    import decentralized.utils.torchvision_shim  # noqa: F401

    return pytest.importorskip(name)
