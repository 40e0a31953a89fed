"""Read what Prodigy's ``db-out`` writes: a record for each decision, with all keys that were imported.

A choice lists the chosen ids of its ``options`` under ``accept``. A binary task proposes a ``label``. In both,
``answer`` says accept, reject or ignore.

Source: the page "Annotation interfaces" of its documentation.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from typing import Any

from decentralized.extras.annotations.label_lists import hold_answers
from decentralized.extras.tables.files.nested_cells import read_cell, write_cell
from decentralized.extras.tables.files.notation import write_cells
from decentralized.extras.tables.files.table_files import ExportRoles, Table

TOOL = "Prodigy"
ANNOTATORS = ("_annotator_id", "_session_id", "_task_hash")  # without a session, each decision stands for itself
BOOKKEEPING = ("answer", "options", "config", "spans", "tokens", "score", "priority", "flagged", "versions", "sessions")


def read_export(table: Table) -> Table | None:
    """Return the plain table of an export; None for another table."""
    names = set(table.cells)
    has_hash = bool(names & {"_input_hash", "_task_hash"})
    is_choice = "accept" in names and (has_hash or any(map(_read_options, _list_cells(table, "options"))))
    if not is_choice and not (has_hash and "answer" in names):
        return None
    annotator = next((name for name in ANNOTATORS if name in names), None)
    questions = _read_choices(table) if is_choice else _read_proposals(table)
    bookkeeping = (*BOOKKEEPING, "meta.score", "meta.pattern", *(name for name in table.cells if name.startswith("_")))
    return replace(table.with_columns(questions), export=ExportRoles(TOOL, tuple(questions), bookkeeping, annotator))


def _read_choices(table: Table) -> dict[str, list[str]]:
    """Return the cells of each question: accept, accept_2 and so on. Tasks that share an option ask the same one."""
    all_options = list(map(_read_options, _list_cells(table, "options")))
    chosen = list(map(read_cell, _list_cells(table, "accept")))
    configs = _list_cells(table, "config")
    has_own_texts = 2 * len({tuple(options.values()) for options in all_options}) > len(all_options)
    if has_own_texts:  # as in a quiz, where only the ids can be classes
        all_options = [{key: key for key in options} for options in all_options]
    rows_by_question: dict[int, list[int]] = defaultdict(list)
    question_of: dict[str, int] = {}
    for row, options in enumerate(all_options):
        names = list(options.values()) or [""]
        question = next((question_of[name] for name in names if name in question_of), len(rows_by_question))
        question_of |= dict.fromkeys(names, question)
        rows_by_question[question] += [row] if isinstance(chosen[row], list) else []
    questions = {}
    for question, rows in enumerate(filter(None, rows_by_question.values())):
        is_multiple = any(len(chosen[row]) > 1 or "multiple" in configs[row] for row in rows)
        cells = [""] * len(chosen)
        for row in rows:
            answer = tuple(sorted({all_options[row].get(key, key) for key in map(write_cell, chosen[row])}))
            if answer or is_multiple:  # then an empty choice says that no option applies
                cells[row] = hold_answers([answer])
        questions[f"accept_{question + 1}" if question else "accept"] = cells
    return questions


def _read_options(cell: str) -> dict[str, str]:
    """Return the class of each id: the id itself, or the option's text if the id is only a number."""
    value = read_cell(cell)
    options = [one for one in value if isinstance(one, dict) and "id" in one] if isinstance(value, list) else []
    names = (one["id"] if isinstance(one["id"], str) else one.get("text", one["id"]) for one in options)
    return {write_cell(one["id"]): write_cell(name) for one, name in zip(options, names, strict=True)}


def _read_proposals(table: Table) -> dict[str, list[str]]:
    """Return the cells of the label. All labels that one annotator accepts for an input are one answer."""
    if "label" not in table.cells:
        return {}
    labels = _list_cells(table, "label")
    keys = zip(*(_list_cells(table, name) for name in ("_input_hash", "text", *ANNOTATORS[:2])), strict=True)
    accepted: dict[Any, list[int]] = defaultdict(list)
    for row, (key, answer) in enumerate(zip(keys, _list_cells(table, "answer"), strict=True)):
        if answer == "accept" and key[0] and labels[row]:
            accepted[key].append(row)
    for first, *others in accepted.values():
        labels[first] = hold_answers([tuple(sorted({labels[row] for row in (first, *others)}))])
        for row in others:
            labels[row] = ""
    return {"label": labels}


def _list_cells(table: Table, name: str) -> list[str]:
    return write_cells(table.cells[name]).tolist() if name in table.cells else [""] * len(table.cells)
