"""What model files of format 1 do not say of themselves."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from decentralized.training.core.data_split import load_data
from decentralized.utils.config import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.stored.folder_reader import RunFolder


def notes_of_run(run_dir: Path) -> dict[str, Any]:
    """What a model file of format 1 leaves to the run that it lies in: how samples are normalized, and the classes."""
    if not RunFolder(run_dir).has_run:
        return {}
    data = load_data(parse(Config, ["--config", str(RunFolder(run_dir).config_path), "--quiet"], "", varied=True))
    return {"mean": data.mean_C.tolist(), "std": data.std_C.tolist(), "task": data.task.record()}
