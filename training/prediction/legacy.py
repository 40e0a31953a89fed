"""Complete the metadata of model files of older formats from their runs."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Any

from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.checked_json import read_json
from decentralized.utils.stored.folder_reader import RunFolder


def notes_of_run(run_dir: Path) -> dict[str, Any]:
    """What a model file of format 1 leaves to the run that it lies in: how samples are normalized, and the classes."""
    if not RunFolder(run_dir).has_run:
        return {}
    data = load_data(parse(Config, ["--config", str(RunFolder(run_dir).config_path), "--quiet"], "", varied=True))
    return {"mean": data.mean_C.tolist(), "std": data.std_C.tolist(), "task": data.task.record()}


def add_image_size(said: dict[str, Any], run_dir: Path) -> dict[str, Any]:
    """Return the metadata of a model file with the ``--image_size`` of the run that it lies in, if they lack it."""
    if len(said["input_shape"]) != 3 or "size" in said.get("reading", {}) or not RunFolder(run_dir).has_run:
        return said
    with contextlib.suppress(UsageError, KeyError, TypeError):
        if (size := read_json(RunFolder(run_dir).config_path)["config"]["image_size"]) == said["input_shape"][-1]:
            return said | {"reading": {**said.get("reading", {}), "size": size}}
    return said
