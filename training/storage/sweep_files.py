"""Store a sweep without losing the results of an earlier one."""

from __future__ import annotations

import contextlib
import itertools
from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.run_result import Metric
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say


def write_sweep(folder: Path, record: dict[str, Any]) -> None:
    """Write sweep.json. An earlier sweep gets a numbered file, unless the new one has all of its results."""
    path = RunFolder(folder).sweep_path
    earlier: dict[str, Any] = {}
    with contextlib.suppress(UsageError):  # there is none, or it is damaged
        RunFolder(folder).read_sweep()
        earlier = read_json(path)
    if earlier and not list_results(earlier) <= list_results(record):
        numbered = (path.with_suffix(f".{number}.json") for number in itertools.count(1))
        free_path = next(one for one in numbered if not one.exists())
        write_json(free_path, earlier)
        say(f"the earlier sweep is now {free_path}; one --sweep with all shares and methods joins them")
    write_json(path, record)


def list_results(record: dict[str, Any]) -> set[tuple[str, float, float]]:
    """Return the method, the share and the test result of each training of a sweep."""
    key = f"test_{Metric.of(record).name}"
    return {
        (method, ratio, value)
        for method, values in record["methods"].items()
        for ratio, value in zip(record["ratios"], values[key], strict=True)
    }
