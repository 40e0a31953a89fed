"""The file of ``--start_weights``: the tensors of a worker's row by their names, as safetensors.

Unlike ``--weights``, it changes neither the network, nor the scaling of the inputs, nor a default.

Legend: D floats a row.
"""

from __future__ import annotations

import safetensors
import safetensors.torch
import torch
from torch import Tensor

from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_bytes
from decentralized.workers.engines.row_layout import RowLayout


def format_start_row(layout: RowLayout, row_D: Tensor) -> bytes:
    """Return the content of the file."""
    return safetensors.torch.save(layout.state_dict(row_D))


def read_start_row(path: str, layout: RowLayout, dtype: torch.dtype) -> Tensor:
    """Return the row [1, D] from which all workers start."""
    try:
        tensors = safetensors.torch.load(read_bytes(path, "--start_weights", limit=10**8 + 8 * layout.D))
    except safetensors.SafetensorError as error:
        raise UsageError(f"--start_weights {path} is not a safetensors file: {error}.") from error
    shapes = {name: tensor.shape for name, tensor in tensors.items()}
    if shapes != {entry.name: entry.shape for entry in layout.entries}:
        raise UsageError(f"--start_weights {path} does not fit this network: to start from a model, use --weights.")
    row_D = torch.zeros(layout.D, dtype=dtype)
    for entry in layout.entries:
        entry.view(row_D).copy_(tensors[entry.name])
    return row_D[None]
