"""Give each table to the reader of the tool that has exported it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.annotations.exports import doccano, label_studio, prodigy
from decentralized.extras.tables.files.table_files import Table


def read_exports(tables: Sequence[Table], options: ReadOptions) -> tuple[list[Table], list[str]]:
    """Return tables with names, of which the exports are plain and know their roles, and notes."""
    tables = [label_studio.read_export(one, options.label_column) or prodigy.read_export(one) or one for one in tables]
    tables = find_members(tables)

    # All files need one order of the questions, since the first one is learned.
    exports = [table.export for table in tables if table.export]
    questions = tuple(dict.fromkeys(name for export in exports for name in export.questions))
    tables = [replace(one, export=replace(one.export, questions=questions)) if one.export else one for one in tables]
    return tables, [f"this is read as an export of {tool}" for tool in dict.fromkeys(one.tool for one in exports)]


def is_export(table: Table, options: ReadOptions) -> bool:
    """Return whether a tool's reader knows a table with names."""
    [plain], _ = read_exports([table], options)
    return plain.export is not None


def find_members(tables: Sequence[Table]) -> list[Table]:
    """Return the tables with the roles that show only side by side, where each annotator has a file."""
    return doccano.read_exports(tables)
