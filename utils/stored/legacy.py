"""Runs in format 1 (:mod:`utils.stored.formats`), read as today's.

They say what they trained on in partition.npz and labels.npz. What binds a run to its data is added where the data
are at hand (:mod:`training.storage.legacy`).
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.utils.errors import UsageError
from decentralized.utils.stored.checked_json import read_json
from decentralized.utils.stored.folder_reader import RunFolder, with_runs as with_runs


def is_first(record: Mapping[str, Any]) -> bool:
    """Whether a config.json is that of a run in format 1: one that was trained, and is bound to nothing."""
    return "execution" in record and "identity" not in record and "format" not in record


def upgraded(path: Path, record: dict[str, Any]) -> dict[str, Any]:
    """The config.json at ``path`` with the settings and the execution that mean the same today; the list of samples
    that a pruned run kept is written beside it."""
    if not is_first(record):
        return record
    from decentralized.utils.stored.run_files import read_partition, write_atomically  # numpy takes long to load

    config, files, pruning = dict(record["config"]), dict(record.get("files", {})), record.get("pruning")
    if pruning is not None:
        config["max_rounds"] = _rounds_of_stage1(path.parent)
        if pruning["algorithm"] != "noprune":
            kept = RunFolder(path.parent).kept_samples_path
            ids = sorted(i for shard in read_partition(path.parent) for i in shard.tolist())
            text = kept_text(pruning["algorithm"], ids)
            if not kept.exists():
                write_atomically(kept, lambda file: file.write(text))
            config["keep_samples"], files["keep_samples"] = str(kept), hashlib.sha256(text).hexdigest()
    return {**record, "config": config, "execution": {**record["execution"], "rules": 1}, "files": files}


def check_length(path: Path, record: Mapping[str, Any]) -> None:
    """Raises :class:`UsageError` for a pruned run whose epochs were counted as today's are not."""
    if is_first(record) and (record.get("pruning") or {}).get("stage2_epochs") is not None:
        raise UsageError(
            f"{path} was written by an older version, whose --stage2_epochs counted passes over the kept samples "
            "instead of epochs of stage 1: train it again."
        )


def kept_text(method: str, ids: list[int]) -> bytes:
    """kept_samples.txt of a run that a method pruned."""
    return (f"# {len(ids)} samples that {method} keeps\n" + "\n".join(map(str, ids)) + "\n").encode()


def _rounds_of_stage1(stage2: Path) -> int | None:
    """The rounds of a pruned run whose stage 1 stopped early."""
    first = RunFolder(stage2).parent.stage1
    stage1 = read_json(first.summary_path) if first.is_finished else {}
    return stage1.get("rounds") if stage1.get("stopped_early") else None
