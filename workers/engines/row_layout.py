"""Where each tensor of a network lies in a worker's row.

A row holds all float state of one worker: trainable parameters first, then float buffers (BatchNorm statistics), which
gossip mixes and SGD leaves alone. Integer counters stay outside, and so do constants that all workers share: frozen
parts of the network (:mod:`networks.frozen_parts`; unless they are shared, they are in the rows, behind the trainable
parameters) and the other buffers that are not floats (an index, a mask).

On a GPU tensors and rows start at multiples of 32 floats, so that odd rows are as well aligned as even ones for
tensor cores; what lies between is zero and never in a file.

Legend: N workers, P trainable floats, D = P + buffer floats (gaps included), n workers of a chunk.
"""

from __future__ import annotations

import copy
from dataclasses import dataclass
from functools import cached_property

import torch
from torch import Tensor, nn

from decentralized.networks.frozen_parts import list_fixed_statistics, list_shared_tensors, set_mode
from decentralized.networks.kernels import keep_weights_in_rows
from decentralized.networks.pretrained import is_counter
from decentralized.networks.shared_norms import list_shared_norms
from decentralized.utils.errors import UsageError

GPU_ALIGNMENT = 32  # floats: 128 bytes, a line of the cache


@dataclass(frozen=True)
class Entry:
    """One tensor of the network: ``row[offset : offset + numel]``, in ``shape``.

    ``channels_last``: the floats of a convolution's weight are stored output, height, width, input;
    the view still has the canonical shape (output, input, height, width).
    """

    name: str
    shape: torch.Size
    offset: int
    channels_last: bool = False

    @property
    def numel(self) -> int:
        return self.shape.numel()

    @cached_property
    def strides(self) -> tuple[int, ...]:
        """Return the strides of the tensor within a contiguous row."""
        return self.view(torch.empty(self.offset + self.numel, device="meta")).stride()

    def view(self, rows: Tensor) -> Tensor:
        """The tensor as a view: ``rows`` [D] gives ``shape``, [n, D] gives [n, *shape]."""
        flat = rows.narrow(-1, self.offset, self.numel)
        if not self.channels_last:
            return flat.unflatten(-1, self.shape) if self.shape else flat.squeeze(-1)
        out, inp, height, width = self.shape
        return flat.unflatten(-1, (out, height, width, inp)).movedim(-1, -3)


class RowLayout:
    """The map between a network's named tensors and a row of D floats.

    ``RowLayout(model, channels_last, align)``; ``parameters`` and ``buffers`` are the entries in row order, which
    start at multiples of ``align``; ``P`` and ``D`` the floats of the first and of both, ``num_parameters`` and
    ``num_floats`` without the gaps. ``sharing``: what shared statistics keep beside the network's tensors
    (shared_statistics.py). The last ``own_floats`` of a row are never sent. ``num_sent`` counts the others, without
    the gaps.
    """

    def __init__(self, model: nn.Module, channels_last: bool = False, align: int = 1):
        parameters = list(model.named_parameters())
        shared = list_shared_tensors(model) | list_fixed_statistics(model)
        floats = [(name, tensor) for name, tensor in parameters if not tensor.requires_grad]  # frozen ones
        floats += [(name, tensor) for name, tensor in model.named_buffers() if tensor.is_floating_point()]
        floats = [(name, tensor) for name, tensor in floats if name not in shared]
        self.align = align
        trained = [(name, tensor) for name, tensor in parameters if tensor.requires_grad]
        self.parameters, self.P = _entries(trained, 0, align, channels_last)
        self.buffers, end = _entries(floats, self.P, align)
        K = sum(len(layer.running_mean) for layer in list_shared_norms(model).values())
        further = [("gossiped gradient", torch.empty(K)), ("own statistics", torch.empty(3 * K + 1))] if K else []
        self.sharing, self.D = _entries(further, end, align)
        self.own_floats = self.D - self.sharing[-1].offset if K else 0
        self.num_parameters = sum(e.numel for e in self.parameters)
        self.num_floats = sum(e.numel for e in self.entries + self.sharing)
        self.num_sent = sum(e.numel for e in self.entries + self.sharing[:-1])

    @property
    def entries(self) -> list[Entry]:
        return self.parameters + self.buffers

    def select_sent(self, rows_nD: Tensor) -> Tensor:
        """Return a view of rows without what each worker keeps for itself."""
        return rows_nD[:, : self.D - self.own_floats]

    def complete_rows(self, sent_nX: Tensor) -> Tensor:
        """Return whole rows [n, D] from what was sent of them, with zeros for the rest."""
        return nn.functional.pad(sent_nX, (0, self.own_floats))

    def unfilled(self, like: Tensor) -> Tensor:
        """Memory for rows whose tensors will be filled: what lies between them is zero."""
        return torch.empty_like(like) if self.D == self.num_floats else torch.zeros_like(like)

    def write(self, model: nn.Module, row_D: Tensor) -> None:
        """Copy the model's tensors into a row."""
        state = {**dict(model.named_parameters()), **dict(model.named_buffers())}
        with torch.no_grad():
            for entry in self.entries:
                entry.view(row_D).copy_(state[entry.name])

    def state_dict(self, row_D: Tensor) -> dict[str, Tensor]:
        """The row as named tensors in canonical layout, copied."""
        return {e.name: e.view(row_D).detach().clone(memory_format=torch.contiguous_format) for e in self.entries}

    def attach(self, model: nn.Module, row_D: Tensor) -> nn.Module:
        """Make the model's parameters and float buffers views into the row; returns the model."""
        for entry in self.entries:
            path, _, leaf = entry.name.rpartition(".")
            owner = model.get_submodule(path)
            if leaf in owner._parameters:
                owner._parameters[leaf].data = entry.view(row_D)
            else:
                owner._buffers[leaf] = entry.view(row_D)
        return keep_weights_in_rows(model)

    def canonical(self, matrix: Tensor) -> Tensor:
        """The matrix [..., D] or [..., P] without gaps and with every tensor in canonical order (what files hold).
        The matrix itself where it already is."""
        if self.is_canonical:
            return matrix
        places = self._places if matrix.shape[-1] == self.D else self._places[: self.num_parameters]
        return matrix.index_select(-1, places.to(matrix.device))

    def from_canonical(self, matrix: Tensor) -> Tensor:
        """The inverse of :meth:`canonical`."""
        whole = matrix.shape[-1] == self.num_floats
        if self.is_canonical:
            return matrix
        result = matrix.new_zeros(*matrix.shape[:-1], self.D if whole else self.P)
        offset = 0
        for entry in self.entries + self.sharing if whole else self.parameters:
            plain = Entry(entry.name, entry.shape, offset)
            entry.view(result).copy_(plain.view(matrix))
            offset += entry.numel
        return result

    @cached_property
    def _places(self) -> Tensor:
        """Where each float of a canonical row is in a row [floats]. One gather is twice as fast as a copy a tensor."""
        row_D = torch.arange(self.D, dtype=torch.int32)
        return torch.cat([e.view(row_D).reshape(-1) for e in self.entries + self.sharing])

    @property
    def is_canonical(self) -> bool:
        """Whether rows are as files hold them."""
        return self.D == self.num_floats and not any(e.channels_last for e in self.parameters)


def _entries(
    tensors: list[tuple[str, Tensor]], offset: int, align: int, channels_last: bool = False
) -> tuple[list[Entry], int]:
    """Entries of named tensors from ``offset`` on, each at a multiple of ``align``, and where the next one goes."""
    entries = []
    for name, tensor in tensors:
        entries.append(Entry(name, tensor.shape, offset, channels_last and tensor.dim() == 4))
        offset = -(-(offset + tensor.numel()) // align) * align
    return entries, offset


def ties_of(model: nn.Module) -> dict[str, str]:
    """The further names of tensors that have several, as tied weights do, and the name that the row knows."""
    first: dict[int, str] = {}
    floats = [(name, b) for name, b in model.named_buffers(remove_duplicate=False) if b.is_floating_point()]
    tensors = [*model.named_parameters(remove_duplicate=False), *floats]
    shared = list_shared_tensors(model) | list_fixed_statistics(model)
    names = {name: first.setdefault(id(tensor), name) for name, tensor in tensors if name not in shared}
    return {name: known for name, known in names.items() if name != known}


def constants_of(model: nn.Module, duplicates: bool = True) -> dict[str, Tensor]:
    """The tensors that all workers share, by all their names, or by one: frozen parts, and copies of buffers that are
    not floats. BatchNorm's counters are left out: see :func:`without_counters`."""
    buffers = model.named_buffers(remove_duplicate=not duplicates)
    others = {name: b.clone() for name, b in buffers if not b.is_floating_point() and not is_counter(name)}
    return others | list_shared_tensors(model, duplicates) | list_fixed_statistics(model, duplicates)


def place_constants(constants: dict[str, Tensor], rows: Tensor) -> dict[str, Tensor]:
    """Return constants on the device of these rows, and floats also in their precision."""
    return {
        name: tensor.to(rows.device, rows.dtype if tensor.is_floating_point() else tensor.dtype)
        for name, tensor in constants.items()
    }


def shell(model: nn.Module, train: bool) -> nn.Module:
    """A copy of the network without memory, for functional calls. Its mode is set before it is on no device: a network
    may have a ``train()`` of its own, as those of transformers, that asks where it is."""
    return keep_weights_in_rows(without_counters(set_mode(copy.deepcopy(model), train))).to("meta")


def without_counters(model: nn.Module) -> nn.Module:
    """Drop BatchNorm's integer step counters (unused while its momentum is a number), in place.
    They would be state outside the row."""
    for module in model.modules():
        if isinstance(module, nn.modules.batchnorm._BatchNorm):
            if module.momentum is None:
                raise UsageError("BatchNorm with momentum=None is not supported: set a momentum, such as 0.1.")
            module.num_batches_tracked = None
    return model
