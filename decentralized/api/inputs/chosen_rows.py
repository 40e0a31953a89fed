"""Turn the rows that a program keeps or drops into a file, which a run can record. Legend: n samples, k entries."""

from __future__ import annotations

import warnings
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.arrays.array_data import GivenData
from decentralized.data.dataset_loader import Dataset
from decentralized.data.id_lists import stamp_data
from decentralized.storage.run_files import write_atomically
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError


def is_choice(value: Any) -> bool:
    """Return whether a keyword holds samples, and not the path of their list, which may itself be in a list."""
    if isinstance(value, list | tuple) and len(value) == 1 and isinstance(value[0], str | Path):
        return not (Path(value[0]).is_file() and Path(value[0]).suffix in ("", ".txt", ".csv"))
    return pd.api.types.is_list_like(value)


def save_choice(keyword: str, choice: Any, data: Dataset, given: GivenData | None, results_dir: str) -> str:
    """Write the list into ``results_dir``, named by its content, and return its path."""
    text = format_choice(keyword, choice, data, given)
    path = Path(results_dir, f"samples-{digest_json(text)[:12]}.csv")
    write_atomically(path, lambda file: file.write(text.encode()))
    return str(path)


def format_choice(keyword: str, choice: Any, data: Dataset, given: GivenData | None) -> str:
    """Return the text of a list of the chosen samples."""
    if isinstance(choice, pd.DataFrame):
        if "source" not in choice:
            raise UsageError(f"{keyword} is a DataFrame without a column source: pass its index, or a mask.")
        return choice.filter(["id", "part", "source", "label"]).to_csv(index=False)
    if not isinstance(choice, pd.Series | pd.Index):
        choice = np.atleast_1d(np.squeeze(list(choice)))  # np.where and nonzero add an axis
    if choice.ndim > 1:
        raise UsageError(f"{keyword} has the shape {choice.shape}: pass a flat list of rows, or a mask.")
    entries_k = pd.Index(choice.tolist())
    if entries_k.dtype.kind == "O" and len(entries_k) and not (given and entries_k.isin(given.index).any()):
        return pd.DataFrame({"source": entries_k}).to_csv(index=False)
    index, row_n = (given.index, given.rows) if given else number_rows(keyword, choice, data)
    rows_k = find_positions(keyword, choice, entries_k, index)
    if count := len(np.setdiff1d(rows_k, row_n)):
        warnings.warn(f"{keyword} has no effect on {count:,} of its rows: they are test rows or unused", stacklevel=2)
    ids = np.flatnonzero(np.isin(row_n, rows_k))
    return "\n".join([f"# chosen in Python; data {stamp_data(data.fingerprint, data.sources)}", *map(str, ids), ""])


def number_rows(keyword: str, choice: Any, data: Dataset) -> tuple[pd.Index, np.ndarray]:
    """Return the rows of data that lie in files, and the row of each sample. Outside tables, the rows are the ids."""
    n = len(data.sources)
    lines = [source.rpartition(", line ")[2] for source in (*data.sources, *data.test_sources)]
    is_mask = choice.dtype.kind == "b"
    if not all(map(str.isdecimal, lines)) or (is_mask and len(choice) == n):
        return pd.RangeIndex(n), np.arange(n)
    has_header_line = not data.sources[0].lower().rpartition(", line ")[0].endswith((".parquet", ".jsonl"))
    rows = np.array(lines, dtype=int) - (2 if has_header_line else 1)
    may_be_ids = not is_mask and not isinstance(choice, np.ndarray)  # as the index of run.scores() is for files
    if may_be_ids or sorted(rows) != list(range(len(rows))):
        raise UsageError(f"{keyword}: it is not clear which rows of the file are meant: pass the data as a DataFrame.")
    if not is_mask:
        warnings.warn(f"{keyword} counts the file's rows; pass ids, as from run.scores(), in a file", stacklevel=2)
    return pd.RangeIndex(len(rows)), rows[:n]


def find_positions(keyword: str, choice: Any, entries_k: pd.Index, index: pd.Index) -> np.ndarray:
    """Return the positions of the rows that a mask, labels of the index or positions name."""
    if entries_k.dtype.kind == "b":
        if len(entries_k) != len(index):
            raise UsageError(f"{keyword} is a mask of {len(entries_k):,} values, but there are {len(index):,} rows.")
        if isinstance(choice, pd.Series) and index.is_unique and index.isin(choice.index).all():
            choice = choice.reindex(index)  # it may have been sorted
        return np.flatnonzero(choice)
    if len(entries_k) > 2 and entries_k.isin([0, 1]).all():
        raise UsageError(f"{keyword} holds only 0 and 1: if it is a mask, convert it with astype(bool).")
    labelled_k = np.flatnonzero(index.isin(entries_k))
    has_labels = entries_k.isin(index).all()
    has_positions = entries_k.isin(range(-len(index), len(index))).all()
    if has_labels and (isinstance(choice, pd.Index) or getattr(choice, "name", "") == "sample" or not has_positions):
        return labelled_k
    if not has_positions:
        raise UsageError(f"{keyword} names rows that the data lack: use their index, or 0 to {len(index) - 1}.")
    positions_k = np.unique(entries_k.astype(int) % len(index))
    if has_labels and not np.array_equal(positions_k, labelled_k):
        raise UsageError(f"{keyword} may be positions or labels of the index: pass a mask, or pd.Index(labels).")
    return positions_k
