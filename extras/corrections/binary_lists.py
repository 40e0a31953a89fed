"""Read a list of samples that NumPy or PyTorch has saved, without running code from the file."""

from __future__ import annotations

import io
import warnings
import zipfile
from collections.abc import Mapping
from typing import Any

import numpy as np
import torch

from decentralized.data.id_lists import NPY, ZIP
from decentralized.utils.errors import UsageError

ADVICE = "save one array of ids with numpy.save, or write an id on each line"


def read_binary_list(name: str, content: bytes, num_samples: int | None) -> list[dict[str, str]]:
    """Return the id or the source of each entry. A mask needs a truth value for each of ``num_samples``."""
    try:
        entries = np.atleast_1d(np.squeeze(load_array(content)))
    except Exception as error:  # a damaged file can raise anything
        raise UsageError(f"{name} cannot be read as a single array: {ADVICE}.") from error
    if entries.ndim != 1 or entries.dtype.kind not in "biufU":
        raise UsageError(f"{name} holds an array of {entries.dtype.name} with the shape {entries.shape}: {ADVICE}.")
    if entries.dtype.kind == "U":
        return [{"id" if entry.isdecimal() else "source": entry} for entry in entries.tolist()]
    if entries.dtype == bool:
        if len(entries) != num_samples:
            raise UsageError(f"{name} is a mask of {len(entries)} samples, but the data have {num_samples}: {ADVICE}.")
        entries = np.flatnonzero(entries)
    if not np.isfinite(entries).all() or (entries % 1).any():
        raise UsageError(f"{name} holds numbers that are not whole: {ADVICE}.")
    return [{"id": str(int(entry))} for entry in entries.tolist()]


def load_array(content: bytes) -> np.ndarray:
    """Return the only array of a file."""
    is_npz = content.startswith(ZIP) and zipfile.ZipFile(io.BytesIO(content)).namelist()[0].endswith(".npy")
    if is_npz or content.startswith(NPY):
        loaded: Any = np.load(io.BytesIO(content), allow_pickle=False)
    else:
        with warnings.catch_warnings(action="ignore"), torch.serialization.safe_globals(list_array_types()):
            loaded = torch.load(io.BytesIO(content), map_location="cpu", weights_only=True)
    if isinstance(loaded, Mapping):
        [loaded] = loaded.values()
    return np.asarray(sorted(loaded) if isinstance(loaded, set) else loaded)


def list_array_types() -> list[Any]:
    """Return what ``weights_only`` must allow for NumPy's integers and truth values, and arrays of them."""
    builders = [np.zeros(0).__reduce__()[0], np.int64().__reduce__()[0]]
    return [*builders, np.ndarray, np.dtype, *(type(np.dtype(code)) for code in "?" + np.typecodes["AllInteger"])]
