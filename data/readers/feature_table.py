"""Tables with a column to predict: ``--dataset_name table``, and DataFrames.

A CSV, Excel, Parquet or ARFF file, or a folder of them (train.csv and test.csv, say), has a row for each sample. Counts
of the cells decide the kind and the notation of each column, and the training rows its categories and its scale
(:mod:`data.columns`). The model keeps this description in ``reading``, and new rows are read by it.

Legend: n training rows, m test rows, R rows, F features.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.data.columns import guesses
from decentralized.data.columns.cell_counts import add_summaries, summarize_table
from decentralized.data.columns.column_file import collect_choices, list_named_labels, read_column_file, tabulate_column
from decentralized.data.columns.description import FEATURES, LABELS, LEFT_OUT, Choice, Column, read_column
from decentralized.data.columns.encoding import (
    Values,
    encode_values,
    fit_column,
    measure_scales,
    read_values,
    say_surprises,
)
from decentralized.data.columns.leaks import say_given_away, suggest_group
from decentralized.data.columns.row_parts import LabelledRows, find_split, label_rows
from decentralized.data.columns.row_sources import Source, join_cells, match_sources, read_sources, rename_columns
from decentralized.data.columns.targets import read_labels
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import displayable, listed
from decentralized.data.core.kinds import SampleKind
from decentralized.data.labelling.sample_list import OUTCOMES
from decentralized.data.readers import legacy
from decentralized.data.tables.cell_values import MARKS
from decentralized.data.tables.folder_columns import add_folder_columns, read_folder_columns
from decentralized.data.tables.headers import name_table
from decentralized.data.tables.notation import read_categories
from decentralized.data.tables.table_files import Table, plain_name, read_table
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.formats import recall_rules, record_rules

NOT_KNOWN = "not known to the model"
WHY_LEFT_OUT = {
    guesses.ONE_VALUE: "with one value", guesses.EMPTY: "that are almost empty",
    guesses.IDENTIFIER: "that look like identifiers", guesses.ROW_NUMBER: "that count the rows",
    NOT_KNOWN: "that the model does not know",
}  # fmt: skip


@dataclass(frozen=True)
class TableData:
    """A data set, and which rows of its tables, counted through all of them, are its training and its test samples."""

    arrays: Arrays
    rows_n: np.ndarray
    rows_m: np.ndarray


def table(path: Path, options: ReadOptions) -> Arrays:
    """Read tables with a column to predict. Raises UsageError where there are none, or where it is not clear which
    column that is."""
    if not options.rules.has_described_columns:
        return legacy.table(path, options)
    described = read_column_file(options.columns) if options.columns else {}
    sources, notes = read_sources(path, list_named_labels(options, described) or OUTCOMES, options.rules)
    arrays = make_samples(sources, options, str(path)).arrays
    return replace(arrays, notes=(*notes, *arrays.notes))


def make_samples(
    sources: Sequence[Source], options: ReadOptions, where: str, usual_labels: Sequence[str] = OUTCOMES
) -> TableData:
    """Return the samples of tables with names. ``where``: what messages call them."""
    described = read_column_file(options.columns) if options.columns else {}
    sources, notes = match_sources(sources, list_named_labels(options, described) or find_label(sources, usual_labels))
    tables = [source.table for source in sources]
    known = match_known(list(tables[0].cells), options.known_columns)
    choices = choose_columns(sources, options, described, usual_labels, where)
    columns, of_guesses = describe_tables(tables, options, choices, known)
    labels = [one for one in columns if one.kind in LABELS]
    found = [read_values(one, [column for column in columns if column.kind in FEATURES]) for one in tables]
    all_values = {name: np.concatenate([values[name] for values, _ in found]) for name in found[0][0]}
    rows = label_rows(sources, columns, options.group_column, where, options.rules, all_values)
    is_test_R = rows.part_R == "test"

    values = {name: values_R[rows.kept_R] for name, values_R in all_values.items()}
    columns, of_features = fit_features(columns, values, ~is_test_R, known)
    features, left_out = order_features(columns, known), say_left_out(columns)
    if not features:
        why = "; ".join(notes + left_out) or "there is none"
        raise UsageError(f"table: no column of {where} beside {rows.label!r} can be used: {why}")
    values = {one.name: values[one.name] for one in features}
    inputs_R1F = torch.from_numpy(encode_values(values, features))[:, None]

    notes += [say_features(labels, features), *of_guesses, *dict.fromkeys(note for _, own in found for note in own)]
    notes += [*left_out, *of_features, *rows.notes, *say_leaks(tables, columns, values, rows)]
    reading: dict[str, Any] = {"kind": "table", "columns": [one.record() for one in features], "label": rows.label}
    reading |= {"is_described": True, "is_robust": True, **record_rules(options.rules)}
    if any("has no names" in note for note in tables[0].notes):
        reading["unnamed"] = [one.name for one in columns]
    if labels[0].kind == "value":
        all_values[rows.label] = read_labels(tables, labels)[0]
    train, test, is_val_n = torch.from_numpy(~is_test_R), torch.from_numpy(is_test_R), rows.part_R[~is_test_R] == "val"
    arrays = Arrays(
        inputs_R1F[train], rows.targets_R[train], inputs_R1F[test], rows.targets_R[test], rows.task,
        skipped=rows.skipped, notes=tuple(notes), reading=reading,
        sources=tuple(rows.source_R[~is_test_R]), test_sources=tuple(rows.source_R[is_test_R]),
        owners=rows.owners, test_owners=rows.test_owners, val_n=torch.from_numpy(is_val_n) if is_val_n.any() else None,
        group_n=None if rows.group_R is None else torch.from_numpy(rows.group_R[~is_test_R]),
        digest_n=rows.get_training_digests(),
        description=tuple(tabulate_column(one, join_cells(tables, one), all_values.get(one.name)) for one in columns),
    )  # fmt: skip
    return TableData(arrays, rows.kept_R[~is_test_R], rows.kept_R[is_test_R])


def say_leaks(tables: Sequence[Table], columns: Sequence[Column], values: Values, rows: LabelledRows) -> list[str]:
    """Say which columns give the label away, and which seems to name persons that are on both sides."""
    kind = rows.task.kind
    notes = [] if kind == "multilabel" else say_given_away(values, rows.label, rows.labels_R, kind == "regression")
    if rows.group_R is not None:
        return notes
    persons = [one for one in columns if one.remark == guesses.IDENTIFIER]
    candidates = {one.name: read_categories(join_cells(tables, one).iloc[rows.kept_R]).to_numpy() for one in persons}
    candidates |= {name: one for name, one in values.items() if one.dtype == object or not np.nansum(one % 1)}
    with_units = {one.name for one in columns if one.unit}
    candidates = {name: cells_R for name, cells_R in candidates.items() if name not in with_units}
    return notes + suggest_group(candidates, values, rows.part_R == "test")


def find_label(sources: Sequence[Source], usual: Sequence[str]) -> list[str]:
    """Return the first of the usual names of a label that some table has."""
    names = {plain_name(name) for source in sources for name in source.table.cells}
    return [name for name in usual if name in names][:1]


def match_known(names: Sequence[str], records: Sequence[Mapping[str, Any]]) -> dict[str, Column]:
    """Return the columns that the model knows which is trained further, in its order, by their names in the table."""
    known = [read_column(record) for record in records]
    exact = {one.name for one in known}
    free = {plain_name(name): name for name in names if name not in exact}
    here = (one.name if one.name in names else free.pop(plain_name(one.name), None) for one in known)
    return {name: one for name, one in zip(here, known, strict=True) if name is not None}


def choose_columns(
    sources: Sequence[Source], options: ReadOptions, described: dict[str, Choice], usual: Sequence[str], where: str
) -> dict[str, Choice]:
    """Return what the user says of each column, with the label and the split. Raises UsageError without a label."""
    tables = [source.table for source in sources]
    choices = collect_choices(list(tables[0].cells), options, described, usual)
    if not (labels := [name for name, choice in choices.items() if choice.kind in (*LABELS, guesses.LABEL)]):
        names = listed(list(choices), most=8)
        raise UsageError(f"table: {where} has the columns {names}: choose the one to predict with --label_column")
    if sources[0].names is not None and choices[labels[0]].absent is None and len(labels) == 1:
        choices[labels[0]] = replace(choices[labels[0]], absent=("?",))  # a DataFrame has NaN, so NA is meant
    if not any(choice.kind == "split" for choice in choices.values()):
        choices |= {name: Choice("split") for name in find_split(tables) if not choices[name].kind}
    return choices


def describe_tables(
    tables: Sequence[Table], options: ReadOptions, choices: dict[str, Choice], known: Mapping[str, Column]
) -> tuple[list[Column], list[str]]:
    """Return all columns with their kinds and notations, and notes on guesses that change values. A model that is
    trained further reads those that it knows as it did, and no others."""
    free = [name for name, choice in choices.items() if choice.kind in ("", *FEATURES)]
    free, choices = free if known.keys() & set(free) else [], dict(choices)
    for name in free:
        then, choice = known.get(name, Column(name, LEFT_OUT)), choices[name]
        absent = then.absent if choice.absent is None else choice.absent
        choices[name] = replace(choice, kind=then.kind, order=choice.order or then.order, absent=absent)
    summary = add_summaries(summarize_table(one, choices) for one in tables)
    mark, order = MARKS.get(options.decimal_mark or "", ""), options.date_order or ""
    columns, notes = guesses.describe_columns(summary, choices, mark, order)
    new = set(free) - known.keys()
    return [replace(one, remark=NOT_KNOWN) if one.name in new else one for one in columns], notes


def fit_features(
    columns: Sequence[Column], values: Values, is_train_R: np.ndarray, known: Mapping[str, Column]
) -> tuple[list[Column], list[str]]:
    """Return the columns with what the training rows add, and notes. Those that a model knows keep their features."""
    fitted, notes = [], list[str]()
    for column in columns:
        then = known.get(column.name)
        if column.kind not in FEATURES:
            fitted.append(column)
        elif then is None:
            fitted.append(fit_column(column, [values[column.name][is_train_R]]))
            notes += [f"{column.name}: {fitted[-1].remark}"] * ("rare values" in fitted[-1].remark)
        elif column.kind == "category":
            fitted.append(replace(column, values=then.values))
            notes += say_surprises(values, fitted[-1:])
        else:
            now = measure_scales(column, [values[column.name][is_train_R]], len(then.quantities))
            pairs = zip(now.scales, then.scales or now.scales, strict=True)
            scales = tuple(new._replace(low=min(new.low, old.low), high=max(new.high, old.high)) for new, old in pairs)
            fitted.append(replace(now, has_gaps=then.has_gaps, scales=scales))
    return fitted, notes


def order_features(columns: Sequence[Column], known: Mapping[str, Column]) -> list[Column]:
    """Return the columns that become features, in the order in which a model knows them."""
    places = {name: k for k, name in enumerate(known)}
    return sorted((one for one in columns if one.kind in FEATURES), key=lambda one: places.get(one.name, 0))


def say_left_out(columns: Sequence[Column]) -> list[str]:
    """Say which columns are left out by a guess, and why."""
    named = {why: [one.name for one in columns if one.kind == LEFT_OUT and one.remark == remark]
             for remark, why in WHY_LEFT_OUT.items()}  # fmt: skip
    return [f"columns {why} are left out: {listed(names, most=5)}" for why, names in named.items() if names]


def say_features(labels: Sequence[Column], features: Sequence[Column]) -> str:
    """Say what is predicted from which columns, by their kind."""
    kinds = {"number": "numbers", "date": "dates", "time": "times", "category": "categories"}
    named = {many: [one.name for one in features if one.kind == kind] for kind, many in kinds.items()}
    used = ", ".join(f"{listed(names, most=5)} ({many})" for many, names in named.items() if names)
    return f"{', '.join(one.name for one in labels)} {'is' if len(labels) == 1 else 'are'} predicted from {used}"


# ---- new rows ----------------------------------------------------------------------------------------------------


def encode_table(file: Path, reading: Mapping[str, Any]) -> tuple[Table, Tensor, list[str]]:
    """Return a new table with its cells as they are, the inputs [R, 1, F] of its rows as a model takes them, and notes
    on what the model does not know. Raises UsageError where columns are missing."""
    rules = recall_rules(reading)
    if not reading.get("is_described"):
        _, inputs_RF, notes = legacy.encode_table(file, reading)
        return legacy.find_rows(read_table(file, rules=rules)), inputs_RF, notes
    whole = read_table(file, rules=rules)
    wanted, unnamed = [one["name"] for one in reading["columns"]], list_unnamed(reading, whole.cells.shape[1])
    found = name_table(whole, wanted, unnamed, is_new=True, rules=rules)
    if rules.has_folder_columns:
        needed = set(map(plain_name, wanted))
        of_folders = read_folder_columns(file.absolute())
        of_folders = {name: cell for name, cell in of_folders.items() if plain_name(name) in needed}
        found = add_folder_columns(found, of_folders)
    inputs_RF, notes = encode_rows(found, reading)
    has_breaks = any("\n" in "".join(found.cells[name]) for name in found.cells)
    empty = 0 if has_breaks or not len(whole.line_R) else int(np.ptp(whole.line_R)) + 1 - len(whole.line_R)
    dropped = [note for note in found.notes if "left out" in note or "sheet" in note or "the header" in note]
    return found, inputs_RF, [*dropped, *notes, *[f"empty rows left out: {empty:,}"] * bool(empty)]


def list_unnamed(reading: Mapping[str, Any], count: int) -> list[str]:
    """Return the names of so many columns without a header: those of a training without one, with its labels or
    without them; else none."""
    names = reading.get("unnamed", [])
    if len(names) > count:
        names = [name for name in names if name not in reading["label"].split(", ")]
    return names if len(names) == count else []


def encode_rows(found: Table, reading: Mapping[str, Any]) -> tuple[Tensor, list[str]]:
    """Return the inputs [R, 1, F] of a table with names, by the description that a model keeps, and notes on what the
    model does not know. Raises UsageError where columns are missing."""
    columns = [read_column(one) for one in reading["columns"]]
    found = rename_columns(found, [one.name for one in columns])
    if missing := [one.name for one in columns if one.name not in found.cells]:
        raise UsageError(f"{found.file} has no column {listed(missing, most=5)}, which the model needs")
    values, notes = read_values(found, columns)
    return torch.from_numpy(encode_values(values, columns))[:, None], [*notes, *say_surprises(values, columns)]


def decode_rows(files: list[str], samples: SampleKind) -> tuple[list[str], Tensor]:
    """Return where each row of new tables lies, and its inputs. Warn of cells that the model does not know."""
    places, parts = [], []
    for file in files:
        found, inputs_RF, notes = encode_table(Path(file), samples.reading)
        places += [f"{displayable(file)}, line {line}" for line in found.line_R]
        parts.append(inputs_RF)
        for note in notes:
            warnings.warn(f"{displayable(file)}: {note}", stacklevel=2)
    return places, torch.cat(parts)
