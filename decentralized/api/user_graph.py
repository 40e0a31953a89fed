"""Communication graphs that a program passes as objects: matrices, graphs of networkx, functions.

Legend: N workers.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from decentralized.api.modules.code_digest import digest_code
from decentralized.communication.graph_objects import count_dimensions, read_graph
from decentralized.communication.topology import Topology
from decentralized.utils.digest import digest_tensors
from decentralized.utils.registry import TOPOLOGIES, knows
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_json


def register_graph(graph: Any, workers: int | None) -> tuple[str, int | None]:
    """Register a graph and return its name, and its number of workers where ``workers`` does not say it."""
    if callable(graph) and not hasattr(graph, "nodes"):
        name = f"{digest_code(graph)[:6]}-{getattr(graph, '__name__', 'graph').strip('<>')}"
        TOPOLOGIES[name] = graph
        return name, workers
    if workers is None and (dimensions := count_dimensions(graph)) >= 2:
        workers = len(graph if dimensions == 2 else graph[0])
    matrices = read_graph(graph, workers or 1)
    parts = {f"{k}.{part}": getattr(one, part) for k, one in enumerate(matrices) for part in ("data", "indices")}
    parts |= {f"{k}.indptr": one.indptr for k, one in enumerate(matrices)}
    name = f"{digest_tensors(parts)[:6]}-graph"  # the number of workers follows it in the names of runs
    TOPOLOGIES[name] = matrices
    return name, workers


def reopen_graph(name: str, stage: Path) -> None:
    """Register the graph of a run again, which its folder records."""
    if not knows(TOPOLOGIES, name):
        TOPOLOGIES[name] = Topology.from_json(read_json(RunFolder(stage).topology_path)).matrices
