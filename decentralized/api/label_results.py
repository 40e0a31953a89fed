"""Write the results of a check of labels into the folder of its run, for the command and for ``Run.check_labels``."""

from __future__ import annotations

import os
from typing import Any

import pandas as pd

from decentralized.data.display import as_plotted
from decentralized.training.labels.label_check import LabelCheck
from decentralized.training.labels.label_listing import format_cell, record_check
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import write_json
from decentralized.visualization.spreadsheet import write_table


def write_results(check: LabelCheck, table: pd.DataFrame, has_plots: bool = True) -> dict[str, Any]:
    """Write label_check.csv, label_check.json and, of images and sequences, label_check.png. Return the record."""
    folder, record = RunFolder(check.run.folder), record_check(check, table)
    write_labels_csv(folder.label_table_path, table)
    write_json(folder.label_check_path, record)
    if has_plots and not any(suspect["content"] for suspect in record["suspects"]):
        from decentralized.visualization.plots.suspect_sheet import SHOWN, plot_suspects

        inputs_k = as_plotted(check.run.job.dataset, check.take_inputs(check.order_m[:SHOWN]))
        plot_suspects(inputs_k, record["suspects"][:SHOWN], folder.label_check_path.with_suffix(".png"))
    return record


def write_labels_csv(path: str | os.PathLike[str], table: pd.DataFrame) -> None:
    """Write the ranking as a table that spreadsheets open."""
    write_table(path, [list(table.columns), *(list(map(format_cell, row)) for row in table.itertuples(index=False))])
