"""Say why a table beside images or clips gives no labels, with advice that works."""

from __future__ import annotations

import re
from pathlib import Path

from decentralized.data.core.file_search import suffix_of
from decentralized.data.labelling import sample_list
from decentralized.data.labelling.sample_list import Found, Kind
from decentralized.extras.file_tables.table_of_files import (
    MOST_TABLES,
    TableReport,
    find_stems,
    list_label_tables,
    read_label_table,
    read_rows_of_files,
)
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.errors import UsageError
from decentralized.utils.process.shell_words import quote_word


def explain_unused_tables(found: Found, kind: Kind) -> dict[str, str]:
    """Say of each table among the other files why it gives no labels. A text that names no file is no table.
    Nor is one that is named after its class folder, as the lists of boxes in TinyImageNet are."""
    classes = {sample.label for sample in found.samples}
    files = [file for tables in list_label_tables(found.others) for file in tables if not _is_of_class(file, classes)]
    stems = {sample_list.get_stem(sample.file) for sample in found.samples}
    reasons = {}
    for file in files if len(files) <= MOST_TABLES else ():
        is_text = suffix_of(Path(file)) == ".txt"
        try:
            table = read_label_table(Path(file), stems)
            names_files = any(find_stems(column, stems).isin(stems).any() for _, column in table.cells.items())
            if names_files and found.is_labelled_by_tables:
                reasons[file] = "another table gives the labels: remove that one to use this"
            elif names_files:
                reasons[file] = _explain_table(table, stems, kind)
            elif not is_text:
                reasons[file] = f"none of its cells names one of the {kind.many}: add a column of file names"
        except UsageError as error:
            if not is_text:
                reasons[file] = re.sub(rf"^{re.escape(file)}(?= (?:is|has|names) )", "it", str(error))
    return reasons


def _is_of_class(file: str, classes: set[str]) -> bool:
    """Return whether a file lies in a class folder, and begins with its name."""
    folder = Path(file).parent.name
    return folder in classes and Path(file).name.startswith(folder)


def _explain_table(table: Table, stems: set[str], kind: Kind) -> str:
    """Say why a table that names files gives no labels, and how it would."""
    if table.cells.shape[1] < 2:
        return "it has no column beside the file names: add one with the labels"
    report = TableReport()
    rows = read_rows_of_files(table, stems, None, report=report)
    if not rows:
        return "no column looks like labels: choose one with --label_column"
    flag = f"--label_column {quote_word(report.column)}"
    if 2 * len(rows) < len(stems):
        return f"it names only {len(rows):,} of {len(stems):,} {kind.many}: {flag} uses just these"
    return f"if it has the labels, add {flag}"
