"""Store what selections compute.

    results/<run_name>/influence/table-*.safetensors    the table by which a pruning has chosen, for scores.csv
    results/<run_name>/influence/cover-*.safetensors    a costly order; likewise growth-* and choice-*
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.scoring.score_cache import load_result
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.tensor_files import read_tensors, write_tensors
from decentralized.utils.digest import digest_json, digest_tensors


def remember_array(
    stage1: Stage1, final_state: str, samples: pd.DataFrame, name: str, compute: Callable[[], np.ndarray]
) -> np.ndarray:
    """Return an array that follows from a table and from the models with this final state. It is computed once."""
    digest = digest_json([final_state, digest_tensors(list_columns(samples)), name, stage1.describe_rule()])
    path = RunFolder(stage1.folder).locate_selection(name.split()[0], digest[:12])
    return load_result(stage1, path, "values", lambda: torch.from_numpy(compute())).numpy()


def store_table(stage1: Stage1, method: str, selection: str, kept_ids: Tensor, table: pd.DataFrame) -> None:
    """Store the table from which a selection has kept these samples."""
    path = locate_table(stage1, method, selection, digest_tensors({"ids": kept_ids}))
    write_tensors(path, list_columns(table))


def read_table(stage1: Stage1, method: str, selection: str, kept_digest: str) -> pd.DataFrame | None:
    """Return that table; None if it is missing or damaged."""
    return read_table_file(locate_table(stage1, method, selection, kept_digest))


def read_table_file(path: Path) -> pd.DataFrame | None:
    """Return the table in a file; None if it is missing or damaged."""
    with contextlib.suppress(OSError, ValueError):
        columns = sorted(read_tensors(path).items())
        return pd.DataFrame({key.partition(" ")[2]: values.numpy() for key, values in columns}).set_index("id")
    return None


def locate_table(stage1: Stage1, method: str, selection: str, kept_digest: str) -> Path:
    """Return the file of a table, by what the record of its stage 2 says."""
    digest = digest_json([stage1.final_state, method, selection, kept_digest])
    return RunFolder(stage1.folder).locate_selection("table", digest[:12])


def list_columns(table: pd.DataFrame) -> dict[str, Tensor]:
    """Return the ids and the columns as tensors. Their names begin with a number, since the file keeps no order."""
    columns = enumerate(table.reset_index().items())
    return {f"{place:02} {name}": torch.tensor(values.to_numpy()) for place, (name, values) in columns}
