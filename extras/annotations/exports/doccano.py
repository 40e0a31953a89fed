"""Read the exports of doccano: an ``id``, a ``text`` or a ``filename``, the imported keys, and a ``label``.

Unless a project is collaborative, each member gets a file USERNAME.jsonl with the same examples and its own labels.

Source: the package data_export of doccano's backend.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from decentralized.extras.tables.files.nested_cells import has_nested_cells
from decentralized.extras.tables.files.table_files import ExportRoles, Table

TOOL = "doccano"
CONTENTS = ("text", "filename", "data")  # older versions call both data
QUESTIONS = ("cats", "label")  # a project of intents and slots has the first
BOOKKEEPING = ("id", "Comments", "entities", "relations")


def read_exports(tables: Sequence[Table]) -> list[Table]:
    """Return the tables, of which the exports know their roles. Files that share examples get a column of members."""
    examples = list(map(_list_examples, tables))
    counts = Counter(example for own in examples for example in own)
    are_shared = [2 * sum(counts[example] > 1 for example in own) > len(own) for own in examples]
    has_comments = any(own and "Comments" in table.cells for table, own in zip(tables, examples, strict=True))
    has_members = any(are_shared) or (has_comments and counts.total() > len(counts))
    if not has_members and not has_comments:
        return list(tables)
    return [_add_roles(table, has_members) if own else table for table, own in zip(tables, examples, strict=True)]


def _list_examples(table: Table) -> set[tuple[str, str]]:
    """Return the id and the content of each example; nothing if the table lacks the tool's fields."""
    cells = table.cells
    content, question = _find_field(table, CONTENTS), _find_field(table, QUESTIONS)
    if table.export or "id" not in cells or not content or not question:
        return set()
    if content != "text" and not has_nested_cells(cells[question]):  # the labels of files always come as lists
        return set()
    return set(zip(cells["id"], cells[content], strict=True))


def _add_roles(table: Table, has_members: bool) -> Table:
    if has_members and "annotator" not in table.cells:
        table = table.with_columns({"annotator": [table.file.stem] * len(table.cells)})
    annotator = "annotator" if "annotator" in table.cells else None
    questions = (_find_field(table, QUESTIONS),)
    return replace(table, export=ExportRoles(TOOL, questions, (*BOOKKEEPING, "annotator"), annotator, "id"))


def _find_field(table: Table, names: Sequence[str]) -> str:
    return next((name for name in names if name in table.cells), "")
