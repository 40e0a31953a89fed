"""Read a column of checked labels in the tables that name the images, clips or text files of a folder."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from pathlib import Path

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.earlier_runs import leave_out_runs
from decentralized.data.core.file_search import displayable, find_files
from decentralized.data.labelling.sample_list import PARTS, Sample, get_stem
from decentralized.data.readers.image_folders import IMAGES
from decentralized.extras.audio.audio import AUDIO
from decentralized.extras.checked.checked_rows import CheckedRow
from decentralized.extras.file_tables.file_index import FileIndex
from decentralized.extras.file_tables.table_of_files import (
    TableReport,
    list_label_tables,
    read_label_table,
    read_rows_of_files,
)
from decentralized.extras.texts.text_files import FILES
from decentralized.utils.config.data_flags import VAL
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.wording import plain_name

KINDS = {kind.dataset: kind for kind in (IMAGES, AUDIO, FILES)}


def read_file_column(column: str, dataset_name: str, path: str | None, options: ReadOptions) -> list[CheckedRow]:
    """Return the files for which a table in their folder fills this column; none if the name means something else."""
    if path is None or dataset_name not in KINDS:
        return []
    folder = Path(path).expanduser().absolute()
    if column == VAL or Path(column).is_file() or not folder.is_dir():
        return []
    files, others = find_files(folder, KINDS[dataset_name].suffixes)
    stems = set(map(get_stem, files))
    index = FileIndex(folder, files) if len(stems) < len(files) else None
    usual, further = list_label_tables(leave_out_runs(folder, others)[0])
    checks: dict[str, Sample] = {}
    for table_file in map(Path, usual + further):
        cheap = TableReport()
        with contextlib.suppress(UsageError):  # this table lacks the column
            table = read_label_table(table_file, stems, column)
            table = replace(table, file=folder / "labels")  # a name such as train.csv does not mark its checks train
            checks |= read_rows_of_files(table, stems, column, index)
            read_rows_of_files(table, stems, options.label_column, index, cheap)
        if plain_name(cheap.column) == plain_name(column):
            raise UsageError(
                f"{name_flag('checked_labels')} {column} is the column of labels in {table_file}: name the untrusted "
                "labels with --label_column, or give trusted ones as a CSV file with the columns source and checked."
            )
    rows = []
    for file in files:
        check = checks.get(file if index else get_stem(file))
        if check and check.label:
            source = displayable(Path(file).relative_to(folder).as_posix())
            rows.append(CheckedRow(source, source, check.label, PARTS.get(check.part, ""), None))
    return rows
