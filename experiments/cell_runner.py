"""Run cells, in this process or on a cluster. A cell that fails does not stop the others."""

from __future__ import annotations

import contextlib
import functools
import io
import json
import sys
import warnings
from collections.abc import Callable, Sequence
from typing import Any

from decentralized.experiments.cell_needs import estimate_gigabytes
from decentralized.experiments.cells import Cell
from decentralized.training.core.data_split import resolve_workers
from decentralized.utils.args import Config
from decentralized.utils.config.defaults import ProvisionalName
from decentralized.utils.config.fields import where
from decentralized.utils.config.from_record import absolute
from decentralized.utils.config.origins import remember_flags
from decentralized.utils.config.parser import read_flags
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import explain_interrupt, refuse_without_memory, restore_settings
from decentralized.utils.process.progress import bar, within

RunCell = Callable[[Any], Any]  # gets the configuration of a cell, and returns what JSON can hold


def run_cells(cells: Sequence[Cell], run_cell: RunCell) -> dict[str, Any]:
    """Run all cells, and return their results by name. A cell that fails gets a line instead."""
    with explain_interrupt("finished runs are kept; run the same command to continue"):
        results, failed = try_cells(cells, run_cell)
    if len(failed) == len(cells) and len(set(failed.values())) == 1:
        raise UsageError(failed[cells[0].name])
    for name, error in failed.items():
        print(f"error: {name}: {' '.join(error.split())}", file=sys.stderr)
    return results


def try_cells(cells: Sequence[Cell], run_cell: RunCell) -> tuple[dict[str, Any], dict[str, str]]:
    """Run all cells, here or elsewhere. Return the results of some, and why the others failed."""
    config = cells[0].config
    results: dict[str, Any] = {}
    failed: dict[str, str] = {}
    cluster = where(config.cluster, config.cluster_options)
    is_single = len(cells) == 1 and not cluster  # its own bars say all
    with bar(len(cells), "all runs", "run", config.quiet or is_single) as ticks:
        if cluster:
            tasks = [json.dumps(_elsewhere(cell)) for cell in cells]
            work = functools.partial(run_text, run_cell, type(config))
            memory_gb = estimate_gigabytes(cells) if cluster.startswith("slurm:") else 0
            death = json.dumps({"error": "its process died, possibly out of memory", "warnings": []})
            from decentralized.extras.clusters.cluster import run_on_cluster

            for k, text in run_on_cluster(cluster, tasks, work, memory_gb, death):
                answer = json.loads(text)
                for warning in answer["warnings"]:
                    warnings.warn(warning, stacklevel=2)
                if "error" in answer:
                    failed[cells[k].name] = answer["error"]
                else:
                    results[cells[k].name] = answer["result"]
                ticks.update(1)
            return results, failed
        for k, cell in enumerate(cells):
            with contextlib.nullcontext() if is_single else within(name_progress(cells, k)):
                try:
                    remember_flags(type(cell.config), read_flags(type(cell.config), cell.words, ""))
                    with refuse_without_memory():
                        results[cell.name] = run_cell(cell.config)
                except UsageError as error:
                    failed[cell.name] = str(error)
            ticks.update(1)
    return results, failed


def name_progress(cells: Sequence[Cell], k: int) -> str:
    """Return which cell is running, such as "run 3 of 10 (mode ring, seed 2)"."""
    settings = dict(cells[k].settings)
    if len({cell.config.seed for cell in cells}) > 1:
        settings["seed"] = str(cells[k].config.seed)
    values = ", ".join(f"{name} {value}" for name, value in settings.items())
    return f"run {k + 1} of {len(cells)} ({values})"


def _elsewhere(cell: Cell) -> dict[str, Any]:
    """Return a cell as another process needs it: with absolute paths, and without a progress bar."""
    config = cell.config
    paths = absolute(config, "results_dir", "ledger", "ledger_keys")
    if getattr(config, "stage1_dir", None):
        paths |= absolute(config, "stage1_dir")
    own = config.to_json() | paths | {"quiet": True, "cluster": None, "cluster_options": None}
    if getattr(config, "has_added_checks", False):  # JSON would lose them
        own["checked_labels"] = "val"
    if isinstance(config.model, ProvisionalName):  # JSON would make it final
        own["model"] = resolve_workers(config).model
    return {"words": cell.words, "own": own}


def run_text(run_cell: RunCell, kind: type[Config], text: str) -> str:
    """Run the cell that another process wrote. Return its result or its error, and its warnings, as JSON."""
    task = json.loads(text)
    flags: dict[str, Any] = {name: tuple(one) if isinstance(one, list) else one for name, one in task["own"].items()}
    with restore_settings(), warnings.catch_warnings(record=True) as seen, contextlib.redirect_stderr(io.StringIO()):
        try:
            given = read_flags(kind, task["words"], "")  # which allows the code that the user has named
            remember_flags(kind, given)
            with refuse_without_memory():
                answer = {"result": run_cell(kind(**flags))}
        except UsageError as error:
            answer = {"error": str(error)}
    return json.dumps(answer | {"warnings": [str(warning.message) for warning in seen]})
