"""Files of named tensors with a digest, which take their place whole; among them those that say how far a long
computation is, so that the same command continues it. (Checkpoints and models have formats of their own.)"""

from __future__ import annotations

import time
import warnings
from collections.abc import Callable, Mapping
from pathlib import Path

from safetensors import SafetensorError, safe_open
from safetensors.torch import save_file
from torch import Tensor

from decentralized.utils.digest import digest_tensors
from decentralized.utils.files import replaced


def write_tensors(path: Path, tensors: Mapping[str, Tensor]) -> None:
    """Write tensors of the CPU that share no memory. Raises OSError or SafetensorError where the disk refuses."""
    with replaced(path) as temporary:
        temporary.touch(0o600)  # the user's alone, as the data
        save_file(dict(tensors), temporary, {"digest": digest_tensors(tensors)})


def read_tensors(path: Path) -> dict[str, Tensor]:
    """Return what :func:`write_tensors` wrote. Raises OSError, SafetensorError or ValueError of a damaged file."""
    with safe_open(path, "pt") as file:
        found = {name: file.get_tensor(name) for name in file.keys()}  # noqa: SIM118 - not a dictionary
        if (file.metadata() or {}).get("digest") != digest_tensors(found):
            raise ValueError("its digest does not match")
    return found



PAUSE = 60.0  # seconds between two states
SHARE = 0.02  # of the time that saving may take


class Unfinished:
    """The last saved state of a computation: named tensors. Results must not depend on when it was saved."""

    def __init__(self, path: Path):
        self.path = path
        self._due = time.monotonic() + PAUSE

    def read(self) -> dict[str, Tensor] | None:
        """Return the saved state, or None where there is none or where it is damaged."""
        if not self.path.is_file():
            return None
        try:
            return read_tensors(self.path)
        except (SafetensorError, OSError, ValueError):
            return None

    def save_when_due(self, collect_state: Callable[[], Mapping[str, Tensor]]) -> None:
        """Save the state if the last one was saved a minute ago, or longer where saving takes seconds."""
        start = time.monotonic()
        if start < self._due:
            return
        try:
            write_tensors(self.path, separate_tensors(collect_state()))
        except (OSError, SafetensorError) as error:
            warnings.warn(f"cannot save the state of this computation for a later command: {error}", stacklevel=2)
            self._due = float("inf")
            return
        end = time.monotonic()
        self._due = end + max(PAUSE, (end - start) / SHARE)

    def remove(self) -> None:
        """Remove the state of a computation that has ended."""
        self.path.unlink(missing_ok=True)


def separate_tensors(tensors: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Return the tensors on the CPU, contiguous, and without memory in common, which safetensors refuses."""
    found, taken = {}, set()
    for name, tensor in tensors.items():
        own = tensor.detach().cpu().contiguous()
        if own.untyped_storage().data_ptr() in taken:
            own = own.clone()
        taken.add(own.untyped_storage().data_ptr())
        found[name] = own
    return found
