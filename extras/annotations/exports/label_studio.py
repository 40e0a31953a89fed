"""Read the exports of Label Studio.

JSON has a record for each task. Its ``data`` were imported, and each of its ``annotations`` has a ``result`` for each
question. JSON-MIN and CSV have a row for each annotation, in which imported columns and questions stand side by side.

Sources: the guide "Export annotations", and the converter of label-studio-sdk.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection
from dataclasses import replace
from pathlib import PurePosixPath
from typing import Any
from urllib.parse import unquote

import pandas as pd

from decentralized.extras.annotations.label_lists import Answer, hold_answers
from decentralized.extras.tables.files.nested_cells import read_cell, write_cell
from decentralized.extras.tables.files.nested_columns import unpack_cells
from decentralized.extras.tables.files.notation import write_cells
from decentralized.extras.tables.files.table_files import ExportRoles, Table
from decentralized.utils.wording import plain_name

TOOL = "Label Studio"
BOOKKEEPING = ("id", "annotator", "annotation_id", "created_at", "updated_at", "lead_time", "agreement", "history")
ANSWER_KEYS = ("choices", "taxonomy", "rating", "number")
REGION_KEYS = ("start", "x", "points", "rle", "sequence")  # such a result is about a span or a part of an image
TEMPLATE_QUESTIONS = ("choice", "sentiment")  # of the tool's templates for images and texts
# A column with such a word in its name has earlier labels, and is no question.
IMPORT_WORDS = {"old", "original", "previous", "weak", "pred", "predicted", "prediction", "model", "llm", "gpt"}
COMMON_CELL = re.compile(r"[-\d.]+|(?i:yes|no|true|false)")  # an input may share these with the label by chance
SERVED = re.compile(r"(?:https?://[^/]+)?/data/(?:upload/\d+/|local-files/\?d=)")
UPLOAD_PREFIX = re.compile(r"^[0-9a-f]{8}-")


def read_export(table: Table, label_column: str | None) -> Table | None:
    """Return the plain table of an export; None for another table."""
    if "annotation_id" in table.cells and "annotator" in table.cells:
        return _read_annotation_rows(table)
    if "annotations" not in table.cells:
        return None
    tasks = [_list_objects(read_cell(cell)) for cell in write_cells(table.cells["annotations"])]
    has_results = any("result" in annotation for task in tasks for annotation in task)
    is_unanswered = "data" in table.cells and not any(tasks)
    return _read_tasks(table, tasks, label_column) if has_results or is_unanswered else None


def _read_tasks(table: Table, tasks: list[list[dict[str, Any]]], label_column: str | None) -> Table:
    """Return a table with a column for each key of the data and for each question. ``tasks``: their annotations."""
    answers: dict[str, list[list[Answer]]] = defaultdict(lambda: [[] for _ in tasks])
    for row, task in enumerate(tasks):
        for annotation in task:
            for result in [] if annotation.get("was_cancelled") else _list_objects(annotation.get("result")):
                if answer := _read_answer(result.get("value")):
                    answers[str(result.get("from_name", "label"))][row].append(answer)
    if label_column == "annotations" and len(answers) == 1:
        answers = dict.fromkeys([label_column], *answers.values())
    questions = {name: list(map(hold_answers, column)) for name, column in answers.items()}
    about_tasks = [name for name in table.cells if name not in ("data", *questions)]
    data = _list_objects([read_cell(cell) for cell in table.cells.get("data", ())])
    keys = {key for one in data for key in one}
    imported = [f"data.{key}" for key in keys if plain_name(key) in map(plain_name, questions)]
    plain = unpack_cells(table.with_columns(questions), kept=[*about_tasks, *questions, *keys - {"data"}])
    bookkeeping = (*about_tasks, *imported) if data else ("annotations", *BOOKKEEPING)
    return replace(plain, export=ExportRoles(TOOL, tuple(questions), bookkeeping))


def _read_annotation_rows(table: Table) -> Table:
    """Return a table of JSON-MIN or CSV with plain answers."""
    cells = pd.DataFrame({name: write_cells(column) for name, column in table.cells.items()})
    answers, regions = {}, []
    for name in (name for name in cells if name not in BOOKKEEPING):
        results = {cell: _list_objects(read_cell(cell)) for cell in cells[name].unique()}
        chosen = {cell: answer for cell, own in results.items() if own and (answer := _read_answer(own[0]))}
        if chosen:
            answers[name] = [hold_answers([chosen[cell]]) if cell in chosen else cell for cell in cells[name]]
        elif any(cell.startswith("[") and own and _is_region(own[0]) for cell, own in results.items()):
            regions.append(name)
    questions, candidates, remarks = _find_questions(cells.drop(columns=regions), answers)
    roles = ExportRoles(TOOL, questions, (*BOOKKEEPING, *regions, *remarks), "annotator", "id", candidates)
    return replace(table.with_columns(answers), export=roles)


def _find_questions(cells: pd.DataFrame, known: Collection[str]) -> tuple[tuple[str, ...], tuple[str, ...], list[str]]:
    """Return the questions, the columns that may be some, and the annotators' free texts. The file does not say which
    columns were imported, so its cells and its order must show it. ``known``: columns whose cells are results."""
    unanswered = cells[cells["annotation_id"] == ""]
    names = [name for name in cells if name not in BOOKKEEPING and (unanswered[name] == "").all()]
    filled = cells[names].mask(cells[names] == "")
    tasks = filled.groupby(cells["id"]).first() if "id" in cells else filled
    candidates = [name for name in names if 0 < 2 * tasks[name].nunique() <= tasks[name].count()]

    # 1. What differs between the annotators of one task is their work.
    differing = []
    if "id" in cells and not cells.duplicated(["id", "annotator"]).any():
        differing = [name for name in names if filled[name].groupby(cells["id"]).nunique().gt(1).any()]
    certain = {*known, *(name for name in differing if name in candidates)}

    # 2. The order of the columns, or else a template's name, suggests further questions.
    likely = [name for name in _list_ordered_answers(list(cells)) if name in candidates]
    if "label" in likely and _find_relabellings(filled, likely):
        likely.remove("label")
    if not certain and not likely:
        likely = [name for name in candidates if name in TEMPLATE_QUESTIONS]
        worded = [name for name in candidates if not filled[name].dropna().str.fullmatch(COMMON_CELL).all()]
        likely = likely or _find_relabellings(filled, worded)
    questions = tuple(name for name in names if name in certain or name in likely)
    return questions, tuple(candidates), [name for name in differing if name not in questions]


def _find_relabellings(filled: pd.DataFrame, names: list[str]) -> list[str]:
    """Return the columns that have classes of the column label in most rows, which suggests that it was imported."""
    if "label" not in names:
        return []
    classes = set(filled["label"].dropna().str.lower())
    others = [name for name in names if name != "label" and IMPORT_WORDS.isdisjoint(plain_name(name).split())]
    return [name for name in others if filled[name].str.lower().isin(classes).mean() > 0.5]


def _list_ordered_answers(columns: list[str]) -> list[str]:
    """Return the columns between id and annotator, where JSON-MIN writes the answers. CSV sorts its columns."""
    end = columns.index("annotator")
    if end > columns.index("annotation_id"):
        return []
    has_tools_id = "id" in columns[1:end]  # an imported id keeps its place, which is mostly the first
    return columns[columns.index("id") + 1 if has_tools_id else end - 1 : end]


def _read_answer(value: Any) -> Answer:
    """Return the classes or the number in the value of a result; nothing if it does not label the whole sample."""
    if not isinstance(value, dict) or _is_region(value):
        return ()
    chosen: Any = next((value[key] for key in ANSWER_KEYS if key in value), [])
    paths = [one if isinstance(one, list) else [one] for one in (chosen if isinstance(chosen, list) else [chosen])]
    return tuple(sorted({"/".join(map(write_cell, path)) for path in paths} - {""}))


def _is_region(value: dict[str, Any]) -> bool:
    return any(key in value for key in REGION_KEYS)


def _list_objects(value: Any) -> list[dict[str, Any]]:
    return [item for item in (value if isinstance(value, list) else [value]) if isinstance(item, dict)]


def restore_file_names(column: pd.Series, stems: Collection[str]) -> pd.Series:
    """Return the cells with the user's own file names in place of the tool's addresses. An upload gets a prefix, its
    blanks become underscores, and it loses other signs. One that fits several of the ``stems`` names none."""
    if not any(map(SERVED.match, column)):
        return column
    originals = defaultdict(list)
    for stem in stems:
        originals[re.sub(r"[^-\w.]", "", stem.lstrip().replace(" ", "_"))].append(stem)

    def restore(cell: str) -> str:
        if not (address := SERVED.match(cell)):
            return cell
        path = PurePosixPath(unquote(cell[address.end() :]))
        if path.stem in stems or "upload" not in address[0]:
            return str(path)
        stem = UPLOAD_PREFIX.sub("", path.stem)
        fitting = originals.get(stem, [stem])
        return fitting[0] + path.suffix if len(fitting) == 1 else cell

    return column.map(restore).astype(object)
