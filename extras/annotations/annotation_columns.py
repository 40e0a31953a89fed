"""Find the columns that annotation tools add to a table: who has labelled a row, and whether its label was accepted.

Legend: R rows, K columns.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection
from itertools import islice
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed
from decentralized.extras.tables.files.cell_values import Cells, are_plain
from decentralized.extras.tables.files.nested_cells import FEW_CELLS, hold_cells, read_cell
from decentralized.extras.tables.files.notation import write_cells
from decentralized.extras.tables.files.table_files import ExportRoles
from decentralized.utils.process.notes import Note
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.wording import count_noun, plain_name

ANNOTATOR = r"(?:annotator|rater|labell?er|coder)"
ONE_ANNOTATOR = re.compile(rf"{ANNOTATOR}(?: ?id| name)?|completed by")  # a column that names them
WORKER = re.compile(r"worker(?: ?id)?")  # in a table of features, workers may be the subjects
OF_EACH_ANNOTATOR = re.compile(rf"(?:label )?{ANNOTATOR} ?(?:\d+|[a-z])(?: label)?")  # a column of labels for each
ITEM = re.compile(r"(?:(?:item|task|sample|example|instance|unit) ?)?id|item")
OF_ANNOTATION = re.compile(r"annotation id|assignment ?id|(?:created|updated) at|lead time|timestamp|confidence")
ROW_ID = re.compile(r"id|unnamed: 0|column 1")
VERDICT = re.compile(r"answer|(?:label|annotation|assignment).*status")
PROPOSAL = re.compile(r"(?:suggestions|responses)\..*|.*\.(?:suggestion|responses)\b.*|data\.label")  # no inputs
ACCEPTED = {"accept", "accepted", "approved", "submitted", "validated", ""}
REJECTED = {"reject", "rejected"}
NOT_ACCEPTED = {*REJECTED, "ignore", "ignored", "skip", "skipped", "discard", "discarded"}
VERDICTS = ACCEPTED | NOT_ACCEPTED
LONGEST_VERDICT = 20  # letters; a cell may hold a book
TWICE = 0.1  # share of the rows in which an annotator may meet equal features again


def find_columns(cells: pd.DataFrame, pattern: re.Pattern[str], but: Collection[str] = ()) -> list[str]:
    """Return the columns whose names fit a pattern. ``but``: names that have another role."""
    taken = set(map(plain_name, but))
    return [name for name in cells if pattern.fullmatch(plain_name(name)) and plain_name(name) not in taken]


def has_annotation_columns(cells: pd.DataFrame) -> bool:
    """Return whether any column may say who has given a label, or whether it counts."""
    has_annotators = bool(find_columns(cells, ONE_ANNOTATOR) or find_columns(cells, WORKER))
    texts_KR = cells.select_dtypes(exclude="number").to_numpy().T
    return has_annotators or any(_read_verdicts(texts_R) is not None for texts_R in texts_KR)


def find_annotation_columns(cells: pd.DataFrame) -> list[str]:
    """Return the columns of a table of labels that say who has answered, and how. They hold no labels."""
    verdicts = [name for name in find_columns(cells, VERDICT) if _read_verdicts(cells[name]) is not None]
    patterns = (ONE_ANNOTATOR, WORKER, OF_ANNOTATION)
    return verdicts + [name for pattern in patterns for name in find_columns(cells, pattern)]


def remove_rejected(cells: pd.DataFrame, label: str, but: Collection[str]) -> tuple[list[str], list[str], list[str]]:
    """Return the labels, '' where a person has not accepted one; the columns that say so; and notes."""
    labels_R = write_cells(cells[label]).to_numpy(dtype=object, copy=True)
    if f"{label}.status" in cells:
        labels_R = hold_cells(map(_keep_submitted, labels_R, write_cells(cells[f"{label}.status"])))
    verdict_names, notes = [], []
    for name in cells.columns.drop(label):
        verdict_R = None if plain_name(name) in map(plain_name, but) else _read_verdicts(cells[name])
        if verdict_R is None:
            continue
        is_refused_R = np.isin(verdict_R, list(NOT_ACCEPTED))
        is_rejected_R = np.isin(verdict_R, list(REJECTED))
        rows = count_noun(is_refused_R.sum(), "row")
        words = " or ".join(sorted(set(verdict_R[is_refused_R])))
        is_of_argilla = plain_name(name) == "status" and "discarded" in words
        if not VERDICT.fullmatch(plain_name(name)) and not is_of_argilla:  # it may be about a loan or a paper
            notes.append(f"{name} says {words} in {rows}: if that refers to their labels, rename the column to answer")
            continue
        verdict_names.append(name)
        proposed = set(labels_R) - {""}
        if len(proposed) == 1 and is_rejected_R.any():  # a question of yes or no
            labels_R[is_refused_R] = ""
            labels_R[is_rejected_R] = f"not {min(proposed)}"
            notes.append(f"all rows propose {min(proposed)}, so those that {name} rejects are the other class")
        else:
            labels_R[is_refused_R] = ""
            fact = f"{name} says {words} in {rows}, so they have no label"
            notes.append(Note(f"{fact}; --ignore_columns {quote_word(name)} keeps them", fact=fact))
    return labels_R.tolist(), verdict_names, notes


def _keep_submitted(cell: str, statuses: str) -> Any:
    """Return the answers in a cell without those that a parallel list of Argilla calls discarded or a draft."""
    answers, verdicts = read_cell(cell), read_cell(statuses)
    if isinstance(answers, str) or not isinstance(verdicts, list) or len(answers) != len(verdicts):
        return cell
    return [answer for answer, verdict in zip(answers, verdicts, strict=True) if str(verdict) in ACCEPTED]


def _read_verdicts(column: Cells) -> np.ndarray | None:
    """Return the cells in lower case, if most are verdicts and some do not accept; else None."""
    if column.dtype.kind != "O":
        return None
    first_cells = list(islice(filter(None, np.asarray(column)), FEW_CELLS))
    if are_plain(first_cells) or 2 * sum(_spell_verdict(cell) in VERDICTS for cell in first_cells) <= len(first_cells):
        return None
    verdict_R = np.array(list(map(_spell_verdict, column)), dtype=object)
    return None if NOT_ACCEPTED.isdisjoint(verdict_R) else verdict_R


def _spell_verdict(cell: Any) -> str:
    return unicodedata.normalize("NFKC", str(cell)[:LONGEST_VERDICT]).lower().rstrip(".")


def find_items(
    cells: pd.DataFrame, content: str | None, no_inputs: Collection[str], but: Collection[str]
) -> tuple[np.ndarray | None, list[str], list[str]]:
    """Return the item of each row [R] if annotators share items, or else None; the columns about single answers; and
    notes. ``content``: the column of the texts or images. Without one, the rows of an item are equal in all inputs."""
    annotators = find_columns(cells, ONE_ANNOTATOR, but) + (find_columns(cells, WORKER, but) if content else [])
    if not annotators:
        return None, [], []
    of_answers = annotators + find_columns(cells, OF_ANNOTATION)
    row_ids = [name for name in find_columns(cells, ROW_ID) if cells[name].is_unique]
    keys = [content] if content else [name for name in cells if name not in {*no_inputs, *of_answers, *row_ids}]
    if not keys:
        return None, [], []
    item_R = pd.util.hash_pandas_object(cells[keys], index=False).to_numpy()
    pairs = pd.DataFrame({"item": item_R, "annotator": cells[annotators[0]].to_numpy()})
    is_shared = pairs.drop_duplicates()["item"].duplicated().any()
    may_be_chance = pairs.duplicated().mean() > TWICE or 2 * pairs["annotator"].nunique() > len(pairs)
    if is_shared and (content or not may_be_chance):
        fact = f"the rows of one sample are joined, since {annotators[0]} names annotators"
        note = Note(f"{fact}; --ignore_columns {quote_word(annotators[0])} keeps all rows", fact=fact)
        return item_R, of_answers, [note]
    return None, [], [] if content else _say_differences(cells[keys])


def find_exported_items(
    cells: pd.DataFrame, export: ExportRoles, keys: list[str], but: Collection[str]
) -> tuple[np.ndarray | None, list[str], list[str]]:
    """Return the same for an export, in which rows that are equal in the columns ``keys`` are one item."""
    if export.annotator is None or export.annotator in but or not keys:
        return None, [], []
    item_R = pd.util.hash_pandas_object(cells[keys], index=False)
    if item_R.is_unique:
        return None, [], []
    fact = "the rows of one sample are joined"
    note = Note(f"{fact}; --ignore_columns {quote_word(export.annotator)} keeps all rows", fact=fact)
    return item_R.to_numpy(), [], [note]


def _say_differences(inputs: pd.DataFrame) -> list[str]:
    """Say which inputs keep the rows of one id from being joined."""
    for name in find_columns(inputs, ITEM)[:1]:
        differs = inputs.groupby(name).nunique().gt(1).any()
        if differing := differs.index[differs].tolist():
            return [
                f"rows with the same {name} differ in {listed(differing, most=5)}, so their annotators do not vote: if "
                "these are no inputs, leave them out with --ignore_columns"
            ]
    return []
