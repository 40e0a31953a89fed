"""Find the columns that annotation tools add to a table: who has labelled a row, and whether its label was accepted.

Legend: R rows, K columns.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence

import numpy as np
import pandas as pd

from decentralized.data.labelling.label_lists import are_probabilities
from decentralized.data.labelling.label_targets import read_flags
from decentralized.data.tables.cell_values import numbers
from decentralized.data.tables.nested_cells import NestedCell, read_cell
from decentralized.data.tables.notation import read_categories, write_cells
from decentralized.data.tables.table_files import SAMPLE, plain_name
from decentralized.utils.process.notes import Note
from decentralized.utils.wording import count_noun

ANNOTATOR = r"(?:annotator|rater|labell?er|coder)"
ONE_ANNOTATOR = re.compile(rf"{ANNOTATOR}(?: ?id| name)?|completed by")  # a column that names them
WORKER = re.compile(r"worker(?: ?id)?")  # in a table of features, workers may be the subjects
OF_EACH_ANNOTATOR = re.compile(rf"(?:label )?{ANNOTATOR} ?(?:\d+|[a-z])(?: label)?")  # a column of labels for each
ITEM = re.compile(r"(?:item|task|sample|example|instance|unit) ?id|item")
OF_ANNOTATION = re.compile(r"annotation id|assignment ?id|(?:created|updated) at|lead time|timestamp|confidence")
ROW_ID = re.compile(r"id|unnamed: 0|column 1")
VERDICT = re.compile(r"answer|(?:label|annotation)\b.*status")
ACCEPTED = {"accept", "accepted", "approved", "submitted", "validated", ""}
REJECTED = {"reject", "rejected"}
NOT_ACCEPTED = {*REJECTED, "ignore", "ignored", "skip", "skipped", "discard", "discarded"}
AGREEING = 0.5  # share of the rows in which the columns of two annotators are equal, at least
TWICE = 0.05  # share of the rows in which an annotator may meet an item again


def find_columns(cells: pd.DataFrame, pattern: re.Pattern[str], but: Collection[str] = ()) -> list[str]:
    """Return the columns whose names fit a pattern. ``but``: names that have another role."""
    taken = set(map(plain_name, but))
    return [name for name in cells if pattern.fullmatch(plain_name(name)) and plain_name(name) not in taken]


def find_annotation_columns(cells: pd.DataFrame) -> list[str]:
    """Return the columns of a table of labels that say who has answered, and how. They hold no labels."""
    verdicts = [name for name in find_columns(cells, VERDICT) if _read_verdicts(cells[name]) is not None]
    patterns = (ONE_ANNOTATOR, WORKER, OF_ANNOTATION)
    return verdicts + [name for pattern in patterns for name in find_columns(cells, pattern)]


def remove_rejected(cells: pd.DataFrame, label: str, but: Collection[str]) -> tuple[list[str], list[str], list[str]]:
    """Return the labels, '' where a person has not accepted one; the columns that say so; and notes."""
    labels_R = write_cells(cells[label]).to_numpy(dtype=object, copy=True)
    verdict_names, notes = [], []
    for name in cells.columns.drop(label):
        verdict_R = None if plain_name(name) in map(plain_name, but) else _read_verdicts(cells[name])
        if verdict_R is None:
            continue
        is_refused_R = np.isin(verdict_R, list(NOT_ACCEPTED))
        is_rejected_R = np.isin(verdict_R, list(REJECTED))
        rows = count_noun(is_refused_R.sum(), "row")
        words = " or ".join(sorted(set(verdict_R[is_refused_R])))
        if not VERDICT.fullmatch(plain_name(name)) and "discarded" not in words:  # it may be about a loan or a paper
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
            notes.append(Note(f"{fact}; --ignore_columns {shlex.quote(name)} keeps them", fact=fact))
    return labels_R.tolist(), verdict_names, notes


def _read_verdicts(column: pd.Series) -> np.ndarray | None:
    """Return the cells in lower case, if all are verdicts and some do not accept; else None."""
    verdicts = ACCEPTED | NOT_ACCEPTED
    if column.dtype.kind != "O" or not all(cell.lower() in verdicts for cell in column.iloc[:SAMPLE]):
        return None
    verdict_R = np.array([cell.lower() for cell in column], dtype=object)
    return verdict_R if set(verdict_R) <= verdicts and not set(verdict_R) <= ACCEPTED else None


def find_items(
    cells: pd.DataFrame, content: str | None, labels: Collection[str], but: Collection[str]
) -> tuple[np.ndarray | None, list[str]]:
    """Return the item of each row [R] and the columns about single answers, if annotators share items; else None.

    ``content``: the column of the texts or images. Without one, an item has an id, or is the same in all features."""
    annotators = find_columns(cells, ONE_ANNOTATOR, but) + (find_columns(cells, WORKER, but) if content else [])
    if not annotators:
        return None, []
    of_answers = annotators + find_columns(cells, OF_ANNOTATION)
    others = {*labels, *of_answers, *find_columns(cells, ROW_ID)}
    keys = [content] if content else find_columns(cells, ITEM)[:1] or [name for name in cells if name not in others]
    if not keys:
        return None, []
    item_R = pd.util.hash_pandas_object(cells[keys], index=False).to_numpy()
    pairs = pd.DataFrame({"item": item_R, "annotator": cells[annotators[0]].to_numpy()})
    if not pairs["item"].duplicated().any() or pairs.duplicated().mean() > TWICE:
        return None, []
    return item_R, of_answers


def join_label_columns(cells: pd.DataFrame, names: Sequence[str]) -> list[str] | None:
    """Return one cell a row for several columns that hold annotators' labels or the probabilities of classes. Return
    None for other columns, such as those of multi-label targets."""
    columns = cells[list(names)].apply(write_cells)
    are_annotators = len(find_columns(columns, OF_EACH_ANNOTATOR)) == len(names)
    if not are_annotators and len(read_flags(columns, may_be_constant=True).columns) == len(names):
        return None
    values_RK = np.stack([np.minimum(*(numbers(columns[name], mark)[0] for mark in ".,")) for name in names], 1)
    is_known_R = ~np.isnan(values_RK).all(1)
    if not are_annotators and is_known_R.any() and are_probabilities(values_RK[is_known_R]):
        scores = (dict(zip(names, values_K, strict=True)) for values_K in values_RK.tolist())
        return [NestedCell.hold(row) if is_known else "" for row, is_known in zip(scores, is_known_R, strict=True)]
    if not are_annotators and not _do_columns_agree(columns.apply(read_categories)):
        return None
    return [NestedCell.hold([[read_cell(cell)] for cell in row if cell]) for row in columns.to_numpy()]


def _do_columns_agree(columns: pd.DataFrame) -> bool:
    """Return whether each column mostly equals the next one, in the rows that both have."""
    labels_RK = columns.to_numpy()
    is_filled_RK = (labels_RK[:, :-1] != "") & (labels_RK[:, 1:] != "")
    is_equal_RK = is_filled_RK & (labels_RK[:, :-1] == labels_RK[:, 1:])
    return bool(is_filled_RK.any() and (is_equal_RK.sum(0) >= AGREEING * is_filled_RK.sum(0)).all())
