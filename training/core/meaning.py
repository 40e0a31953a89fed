"""Describe what the weights of a network mean: how its inputs are read and scaled, and what its outputs are called.

Model files hold it in their metadata, and the ``state_dict`` of ``run.model`` as a tensor.

Legend: C channels or features.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor

from decentralized.data.core.kinds import SampleKind, describe_samples
from decentralized.data.tasks.task import Task, task_of
from decentralized.networks.model_files import select_blueprint
from decentralized.networks.model_upgrade import add_head_scale
from decentralized.utils.files import parse_json

IN_STATE = ("mean", "std", "_extra_state")  # the keys of a state_dict that are not those of the network
BLOCK = 4096  # bytes


@dataclass(frozen=True)
class Meaning:
    """All of a trained model but its weights. ``blueprint``: how its network is built (networks/model_files.py)."""

    input_shape: tuple[int, ...]
    mean_C: Tensor
    std_C: Tensor
    task: Task
    reading: Mapping[str, Any]
    blueprint: Mapping[str, Any]

    @property
    def samples(self) -> SampleKind:
        """Return the samples that the network takes."""
        return describe_samples(self.input_shape, self.reading)

    def record(self) -> dict[str, Any]:
        """Return the metadata of a model file."""
        record = {**self.blueprint, "num_outputs": self.task.num_outputs, "input_shape": list(self.input_shape)}
        record |= {"mean": self.mean_C.tolist(), "std": self.std_C.tolist(), "task": self.task.record()}
        return record | ({"reading": dict(self.reading)} if self.reading else {})

    def encode(self) -> Tensor:
        """Return the record without the scaling of inputs, as bytes with a checksum. They are floats, in whole blocks,
        since programs average state dicts."""
        text = json.dumps({key: value for key, value in self.record().items() if key not in IN_STATE}).encode()
        text += b" " * (-(len(text) + 4) % BLOCK)
        return torch.frombuffer(bytearray(text + zlib.crc32(text).to_bytes(4)), dtype=torch.uint8).float()


def read_meaning(record: Mapping[str, Any]) -> Meaning | None:
    """Return what the metadata of a model file say; None where they do not say all of it."""
    try:
        mean_C, std_C = (torch.tensor([float(value) for value in record[name]]) for name in ("mean", "std"))
        about = record.get("task") or {"kind": "classification", "names": record["class_names"]}  # of older versions
        task = task_of({**about, "names": [str(name) for name in about["names"]]})
        shape, reading = tuple(map(int, record["input_shape"])), dict(record.get("reading", {}))
        meaning = Meaning(shape, mean_C, std_C, task, reading, select_blueprint(record))
        is_whole = len(mean_C) == len(std_C) == meaning.samples.channels and task.num_outputs == record["num_outputs"]
    except (AttributeError, IndexError, KeyError, TypeError, ValueError):
        return None
    return meaning if is_whole and bool((std_C > 0).all() & mean_C.isfinite().all()) else None


def decode_meaning(mean: Tensor, std: Tensor, encoded: Tensor) -> Meaning | None:
    """Return what these entries of a ``state_dict`` say; None where :meth:`Meaning.encode` has not made the last."""
    found = encoded.detach().cpu().float().round().byte().numpy().tobytes()
    if zlib.crc32(found[:-4]).to_bytes(4) != found[-4:]:
        return None
    try:
        scaling = {"mean": mean.flatten().tolist(), "std": std.flatten().tolist()}
        return read_meaning(add_head_scale(parse_json(found[:-4].decode()) | scaling))
    except (TypeError, ValueError):
        return None
