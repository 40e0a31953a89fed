"""Turn ``checked_labels=`` into a sheet where it is an array, or a column of a DataFrame. Legend: R rows."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.api.inputs.data_choice import has_media
from decentralized.api.inputs.user_texts import are_texts, find_text_column
from decentralized.arrays.array_data import GivenData
from decentralized.data.dataset_loader import Dataset
from decentralized.extras.checked.checked_reading import choose_table_options
from decentralized.extras.checked.user_table import read_user_table
from decentralized.extras.tables.columns.column_file import request_features
from decentralized.extras.tables.columns.row_sources import tabulate_frame
from decentralized.extras.tables.files.nested_cells import write_cell
from decentralized.extras.tables.roles.column_roles import decide_roles, find_name, list_part_candidates
from decentralized.utils.args import Config
from decentralized.utils.config.data_flags import VAL
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.visualization.spreadsheet import write_table


def is_array(checked: Any) -> bool:
    """Return whether the keyword holds labels, and not the name of a column or a file."""
    return not isinstance(checked, str | os.PathLike | None)


def take_checked_column(data: Any, settings: dict[str, Any]) -> dict[str, Any]:
    """Return the keywords with the labels in place of the name of a DataFrame's column, which is then no input."""
    name = settings.get("checked_labels")
    if isinstance(data, pd.DataFrame):
        name = _name_checked_column(data, name)
    if not isinstance(data, pd.DataFrame) or not isinstance(name, str) or name not in data:
        return settings
    if name == VAL or os.path.isfile(name):
        other = "the validation set" if name == VAL else "a file"
        raise UsageError(f"checked_labels={name!r} could mean a column or {other}: rename the column.")
    may_be_texts = settings.get("dataset_name") != "table"
    if may_be_texts and are_texts(data.drop(columns=name), settings):
        text = settings.get("text_column") or find_text_column(data, name, settings.get("label_column"))
        if text not in data or not has_media(data[text]):
            settings = settings | {"text_column": text}  # or the ignored column would make them a table of features
    ignored = settings.get("ignore_columns") or []
    ignored = [ignored] if isinstance(ignored, str) else list(ignored)
    return settings | {"checked_labels": data[name], "ignore_columns": [*ignored, name]}


def _name_checked_column(frame: pd.DataFrame, checked: Any) -> Any:
    """Return the name of the column that ``checked`` is, or spells in another way. Return anything else as it is."""
    if isinstance(checked, str) and checked != VAL and not os.path.isfile(checked):
        return find_name(list(map(str, frame)), [checked]) or checked
    if not isinstance(checked, pd.Series | np.ndarray | list) or getattr(checked, "ndim", 1) != 1:
        return checked
    if not isinstance(checked, pd.Series) and len(checked) != len(frame):
        return checked
    labels = checked if isinstance(checked, pd.Series) else pd.Series(checked, frame.index)
    labels = labels.dropna()
    if not 0 < len(labels) < len(frame):  # a full column may be the label itself
        return checked
    names = (name for name, column in frame.items() if column.dropna().equals(labels))
    return next((name for name in names if isinstance(name, str) and name != VAL), checked)


def save_checked(checked: Any, config: Config, samples: Dataset, given: GivenData | None, data: Any) -> str:
    """Write the labels as a sheet that is named by its content, and return its path. ``samples``: read without it."""
    if isinstance(checked, pd.DataFrame):
        rows = [list(map(str, checked)), *([write_label(cell) for cell in row] for row in checked.to_numpy(object))]
    else:
        sources = list_sources(config, samples, given, len(checked) if hasattr(checked, "__len__") else 0)
        has_index = isinstance(checked, pd.Series) and checked.index.is_unique
        if given and has_index and checked.index.isin(given.index).all():
            checked = checked.reindex(given.index)  # it may have been sorted, or hold only the checked rows
        labels_R = np.ma.filled(checked.astype(object), None) if np.ma.isMaskedArray(checked) else checked
        labels_R = np.asarray(labels_R, dtype=object)
        if labels_R.shape != (len(sources),):
            raise UsageError(
                f"checked_labels has the shape {labels_R.shape}, but there are {len(sources):,} rows: pass a label for "
                "each, with None or NaN where a sample has no trusted label."
            )
        parts = list_parts(data, len(sources), config)
        cells = zip(sources, map(write_label, labels_R), parts, strict=True)
        rows = [["source", "checked", "split"], *(list(row) for row in cells if row[1])]
    path = Path(config.results_dir, f"checked-{digest_json(rows)[:12]}.csv")
    if not path.exists():  # a stored run is bound to the bytes that its version wrote
        write_table(path, rows)
    return str(path)


def write_label(value: Any) -> str:
    """Return a label as a cell; a missing one is empty."""
    value = value.item() if hasattr(value, "item") else value
    return "" if pd.isna(value) else write_cell(value)


def list_sources(config: Config, samples: Dataset, given: GivenData | None, count: int) -> Sequence[str]:
    """Return the source of each row, as the program counts them. So many as ``count`` may include a given test set."""
    if given is None:
        table = read_user_table(config.dataset_name, config.dataset_path, choose_table_options(config))
        if table is not None:
            return list(table.cells.index)
        return samples.sources if count == len(samples.sources) else (*samples.sources, *samples.test_sources)
    sources = [f"row {name}" for name in given.index]
    for row, source in zip(given.rows, samples.sources, strict=True):
        sources[row] = source
    has_own_test = len(given.rows) == len(given.index)
    return [*sources, *samples.test_sources] if has_own_test and count > len(sources) else sources


def list_parts(data: Any, count: int, config: Config) -> list[str]:
    """Return what the column split of a DataFrame says of each row."""
    if not isinstance(data, pd.DataFrame) or len(data) != count:
        return [""] * count
    request = request_features(choose_table_options(config))
    names = [*list_part_candidates(map(str, data)), *request.list_stated("split")]
    table = tabulate_frame(data.filter(items=list(dict.fromkeys(names))).astype(object))
    part = decide_roles([table], request).part
    return [""] * count if part is None else table.cells[part].str.lower().tolist()
