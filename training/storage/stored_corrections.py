"""The copies of its ``--corrections`` and ``--checked_labels`` that a run keeps, so that it opens without the files."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_atomically
from decentralized.utils.args import Config
from decentralized.utils.config.from_record import locate_copy
from decentralized.utils.files import read_bytes
from decentralized.utils.process.progress import say_once

C = TypeVar("C", bound=Config)


def store_corrections(path: str, stage: Path, flag: str = "corrections") -> None:
    """Copy the file of a flag into the folder of a training."""
    content = read_bytes(path, f"--{flag}")
    write_atomically(locate_copy(stage, flag, path), lambda file: file.write(content))


def use_stored_corrections(config: C, find_folder: Callable[[C], Path]) -> C:
    """Return the configuration with the copy in place of a file that is gone, if exactly one stored run was begun with
    this command. The name of a run depends on the content of the file, so all runs are looked at."""
    path = config.corrections
    if not path or config.overwrite or Path(path).exists():
        return config
    folders = [find_folder(config)] if config.run_name else sorted(Path(config.results_dir).glob("*/"))
    candidates = []
    for folder in folders:
        for stage in RunFolder(folder).list_first_stages()[:1]:
            copy = locate_copy(stage.path, "corrections", path)
            if copy.is_file() and read_json(stage.config_path).get("config", {}).get("corrections") == path:
                candidate = dataclasses.replace(config, corrections=str(copy))
                if find_folder(candidate) == folder:
                    candidates.append(candidate)
    if len(candidates) != 1:
        return config
    say_once(f"{path} is gone: using the run's copy of it, {candidates[0].corrections}")
    return candidates[0]
