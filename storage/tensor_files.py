"""Files of named tensors: the one writer and reader of safetensors for checkpoints, models, caches and agents, and the
saved state of a long computation, by which the same command continues it."""

from __future__ import annotations

import contextlib
import os
import re
import time
import warnings
from collections.abc import Callable, Mapping
from pathlib import Path

from safetensors import SafetensorError, safe_open
from safetensors.torch import save_file
from torch import Tensor

from decentralized.utils.digest import digest_tensors
from decentralized.utils.files import PathLike, replaced

PRIVATE, SHARED = 0o600, 0o666  # modes: of what holds data, and of what is made to be handed on
PAUSE = 60.0  # seconds between two states
SYSTEM_ERROR = re.compile(r"\(os error (\d+)\)")
SHARE = 0.02  # of the time that saving may take


def write_tensor_file(
    path: PathLike, tensors: Mapping[str, Tensor], metadata: dict[str, str] | None = None, mode: int | None = None
) -> None:
    """Write a file that takes its place whole. ``mode``: its permissions, less the umask (default: those that
    safetensors gives). Raise OSError where the disk refuses."""
    try:
        with replaced(path) as temporary:
            temporary.touch(mode or 0o666)
            allowed = temporary.stat().st_mode
            save_file(separate_tensors(tensors), temporary, metadata)  # which may put a file of its own there
            if mode:
                temporary.chmod(allowed)
    except SafetensorError as error:
        if code := SYSTEM_ERROR.search(str(error)):  # safetensors has the number only in its text
            raise OSError(int(code[1]), os.strerror(int(code[1]))) from error
        raise OSError(str(error)) from error


def read_tensor_file(
    path: PathLike, is_wanted: Callable[[dict[str, str]], bool] = lambda _: True
) -> tuple[dict[str, Tensor], dict[str, str]]:
    """Return the tensors of a file, or none unless its metadata are wanted, and the metadata. Raise OSError where it
    cannot be read, and ValueError where it is damaged."""
    try:
        with safe_open(path, "pt") as file:
            metadata = file.metadata() or {}
            return {name: file.get_tensor(name) for name in file.keys()} if is_wanted(metadata) else {}, metadata
    except SafetensorError as error:
        raise ValueError(str(error)) from error


def write_tensors(path: Path, tensors: Mapping[str, Tensor]) -> None:
    """Write tensors with their digest, for this user alone. Raise OSError where the disk refuses."""
    own = separate_tensors(tensors)
    write_tensor_file(path, own, {"digest": digest_tensors(own)}, PRIVATE)


def read_tensors(path: Path) -> dict[str, Tensor]:
    """Return what :func:`write_tensors` wrote. Raise OSError or ValueError of a damaged file."""
    tensors, metadata = read_tensor_file(path)
    if metadata.get("digest") != digest_tensors(tensors):
        raise ValueError("its digest does not match")
    return tensors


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
        except (OSError, ValueError):
            return None

    def save_when_due(self, collect_state: Callable[[], Mapping[str, Tensor]]) -> None:
        """Save the state if the last one was saved a minute ago, or longer where saving takes seconds."""
        start = time.monotonic()
        if start < self._due:
            return
        try:
            write_tensors(self.path, collect_state())
        except OSError as error:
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


def load_tensor(path: Path, name: str, compute: Callable[[], Tensor]) -> Tensor:
    """Return a stored tensor. Compute and store it where it is missing or damaged."""
    with contextlib.suppress(OSError, ValueError, KeyError):
        return read_tensors(path)[name]
    tensor = compute()
    write_tensors(path, {name: tensor})
    return tensor
