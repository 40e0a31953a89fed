"""Make the further tables of an experiment's report: what its trainings cost, and whose samples they keep.

Legend: n samples of the data set, m training samples, k kept ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_labels, read_partition
from decentralized.visualization.experiment_figures import MOST_PANELS
from decentralized.visualization.experiment_results import COSTS, Setting
from decentralized.visualization.reading.sample_scores import owners_of
from decentralized.visualization.report.html_page import Cell, Table


def tabulate_costs(settings: Sequence[Setting]) -> list[Table]:
    """Return a table with a row for each training, or none if the record is older than its costs."""
    rows = []
    for setting in settings:
        for name, costs in setting.list_costs().items():
            cells = [format_cost(kind, costs[kind]) if kind in costs else Cell("–") for kind in COSTS]
            rows.append([Cell(setting.name), Cell(name), *cells])
    head = ["setting", "training", "rounds", "MB sent", "seconds of training", "seconds of scoring"]
    return [Table("The cost of each training, as a mean over the seeds", head, rows)] if rows else []


def format_cost(kind: str, value: float) -> Cell:
    """Return a cost in the unit of its column."""
    return Cell(f"{value:,.0f}" if kind == "rounds" else f"{value / 1e6 if kind == 'bytes' else value:,.1f}", value)


def tabulate_kept_shares(settings: Sequence[Setting]) -> list[Table]:
    """Return for each setting which share of each class, and of each worker's shard, the prunings keep."""
    tables = []
    for setting in settings[:MOST_PANELS]:
        prunings = {name: entry.stages for name, entry in setting.entries.items() if entry.is_pruned}
        stages = [*setting.first_stages, *(stage for stages in prunings.values() for stage in stages)]
        if not prunings or not all(RunFolder(stage).has_run for stage in stages):
            continue
        samples = [list_samples(stage) for stage in setting.first_stages]
        is_kept = {name: pd.concat(map(find_kept, samples, stages)) for name, stages in prunings.items()}
        table = pd.concat(samples).assign(**{name: column.to_numpy() for name, column in is_kept.items()})
        for group in "class", "worker":
            shares = table.groupby([f"{group} number", group])[list(prunings)].mean()
            rows = [[name, *(Cell(f"{100 * x:.0f} %", x) for x in row)] for (_, name), *row in shares.itertuples()]
            tables.append(Table(f"The kept share of each {group}: {setting.name}", [group, *prunings], rows))
    return tables


def list_samples(stage: Path) -> pd.DataFrame:
    """Return the class and the worker of each training sample, by its id."""
    shards = read_partition(stage)
    ids_m = np.concatenate(shards)
    labels_n, names = read_labels(stage)
    worker_m = np.repeat(np.arange(len(shards)), list(map(len, shards)))
    columns = {
        "class number": labels_n[ids_m],
        "class": np.array(names, object)[labels_n[ids_m]],
        "worker number": worker_m,
        "worker": np.array(owners_of(stage, len(shards)), object)[worker_m],
    }
    return pd.DataFrame(columns, ids_m)


def find_kept(samples: pd.DataFrame, stage: Path) -> pd.Series:
    """Return whether a stage 2 trains on each sample."""
    return pd.Series(samples.index.isin(np.concatenate(read_partition(stage))))
