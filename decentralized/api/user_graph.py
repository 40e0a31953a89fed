"""Communication graphs that a program passes as objects: matrices, graphs of networkx, functions.

Legend: N workers.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pandas as pd

from decentralized.api.inputs.leases import register_entry
from decentralized.api.modules.code_digest import digest_code
from decentralized.communication.graph_objects import count_dimensions, is_networkx_graph, read_graph
from decentralized.communication.topology import Topology
from decentralized.data.core.file_search import listed
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json
from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import TOPOLOGIES, knows


def register_graph(graph: Any, workers: int | None) -> tuple[str, int | None]:
    """Register a graph and return its name, and its number of workers where ``workers`` does not say it."""
    if callable(graph) and not hasattr(graph, "nodes"):
        name = f"{digest_code(graph)[:6]}-{getattr(graph, '__name__', 'graph').strip('<>')}"
        register_entry(TOPOLOGIES, name, graph)
        return name, workers
    if workers is None and (dimensions := count_dimensions(graph)) >= 2:
        workers = len(graph if dimensions == 2 else graph[0])
    matrices = read_graph(graph, workers or 1)
    parts = {f"{k}.{part}": getattr(one, part) for k, one in enumerate(matrices) for part in ("data", "indices")}
    parts |= {f"{k}.indptr": one.indptr for k, one in enumerate(matrices)}
    name = f"{digest_tensors(parts)[:6]}-graph"  # the number of workers follows it in the names of runs
    register_entry(TOPOLOGIES, name, matrices)
    return name, workers


def match_owners(graph: Any, config: Config) -> Any:
    """Return a graph whose nodes are called as the owners in the order of the workers, and any other as it is. Raises
    UsageError where only some nodes have the name of an owner."""
    if isinstance(graph, tuple | list):
        return [match_owners(one, config) for one in graph]
    if config.partition_kind != "natural" or not (is_networkx_graph(graph) or isinstance(graph, pd.DataFrame)):
        return graph
    owners, nodes = load_data(config).owners, {str(node): node for node in graph}
    if owners is None or len(owners.names) != len(nodes):
        return graph
    if missing := [name for name in owners.names if name not in nodes]:
        if any(isinstance(nodes.get(name), str) for name in owners.names):
            raise UsageError(f"the graph names owners, but not {listed(missing, 5)}: name its nodes after the owners.")
        return graph
    order = [nodes[name] for name in owners.names]
    if isinstance(graph, pd.DataFrame):  # rows without these names are in the order of the columns
        return (graph if set(graph.index) == set(order) else graph.set_axis(graph.columns)).loc[order, order]
    return sys.modules["networkx"].relabel_nodes(graph, {node: k for k, node in enumerate(order)})


def reopen_graph(name: str, stage: Path) -> None:
    """Register the graph of a run again, which its folder records."""
    if not knows(TOPOLOGIES, name):
        topology = Topology.from_json(read_json(RunFolder(stage).topology_path))
        register_entry(TOPOLOGIES, name, topology.matrices)
