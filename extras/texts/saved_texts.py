"""Read the splits of texts that Hugging Face ``datasets`` has saved with ``save_to_disk``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed, say_skipped
from decentralized.data.labelling.part_names import name_part_keys
from decentralized.extras.tables.files.arrow_files import class_names, read_nested_columns
from decentralized.extras.tables.files.nested_cells import hold_cells
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.errors import UsageError, advise_extra, in_short
from decentralized.utils.files import parse_json, read_bytes


def is_saved_dataset(path: Path) -> bool:
    """Return whether ``save_to_disk`` has written this folder."""
    return (path / "dataset_dict.json").is_file() or (path / "state.json").is_file()


def read_saved_splits(path: Path) -> tuple[list[tuple[Table, str]], list[str]]:
    """Return the training, validation and test splits with their parts, and a note on the other splits. Raise
    UsageError if there are only others."""
    try:
        import pyarrow as pa
    except ImportError as error:
        raise UsageError(f"{path}: reading this file needs the package 'pyarrow': {advise_extra('text')}.") from error
    whole, found = path / "dataset_dict.json", []
    try:
        splits = parse_json(read_bytes(whole))["splits"] if whole.is_file() else [""]
        parts = name_part_keys(splits)
        others = [split for split in splits if split and split not in parts]  # 'unsupervised', say
        for split in splits:
            if split in others:
                continue
            folder = path / split
            state = parse_json(read_bytes(folder / "state.json"))
            files = [folder / Path(one["filename"]).name for one in state["_data_files"]]
            if split and not files:
                continue  # it is empty
            arrow = pa.concat_tables([pa.ipc.open_stream(read_bytes(file)).read_all() for file in files])
            found.append((_tabulate_arrow(folder, arrow), parts.get(split, "")))
    except (pa.ArrowException, KeyError, TypeError, ValueError, AttributeError) as error:
        what = in_short(error, 200)
        raise UsageError(
            f"{path} is not a complete data set of Hugging Face datasets ({what}): save it again"
        ) from error
    if others and not found:
        raise UsageError(
            f"text: {path} has the splits {listed(others, most=3)}, but none for training: give the folder of one "
            "split with --dataset_path, or rename it to train"
        )
    return found, list(
        say_skipped(others, "not a train, validation or test split", "splits other than train, validation and test")
    )


def _tabulate_arrow(folder: Path, arrow: Any) -> Table:
    """Return the columns as cells, with classes by their names. Leave out columns of files."""
    cells, named = {}, class_names(arrow.schema.metadata)
    for name in arrow.column_names:
        values = arrow.column(name).to_pylist() if arrow.schema.field(name).type.num_fields == 0 else []
        if not values or any(isinstance(value, bytes) for value in values[:SAMPLE]):
            continue
        if classes := named.get(name):
            values = [classes[value] if value is not None and 0 <= value < len(classes) else None for value in values]
        cells[name] = ["" if value is None else str(value).strip() for value in values]
    cells |= {name: hold_cells(column).tolist() for name, column in read_nested_columns(arrow).items()}
    return Table(folder, pd.DataFrame(cells, dtype=object), np.arange(arrow.num_rows), "")
