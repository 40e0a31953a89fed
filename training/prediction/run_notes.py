"""Complete a model file that does not describe its samples, from the run that it lies in."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse


def read_run_notes(run_dir: Path) -> dict[str, Any]:
    """Return how a run has normalized its samples, and its task. Return nothing for a folder without a run."""
    if not RunFolder(run_dir).has_run:
        return {}
    data = load_data(parse(Config, ["--config", str(RunFolder(run_dir).config_path), "--quiet"], "", varied=True))
    return {"mean": data.mean_C.tolist(), "std": data.std_C.tolist(), "task": data.task.record()}
