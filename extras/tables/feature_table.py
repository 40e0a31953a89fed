"""Tables with a column to predict: ``--dataset_name table``, and DataFrames.

A CSV, Excel, Parquet or ARFF file, or a folder of them (train.csv and test.csv, say), has a row for each sample. Counts
of the cells decide the kind and the notation of each column, and the training rows its categories and its scale
(:mod:`extras.tables.columns`). The model keeps this description in ``reading``, and new rows are read by it.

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

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import displayable, listed
from decentralized.data.core.kinds import SampleKind
from decentralized.extras.annotations.label_lists import has_label_sets
from decentralized.extras.tables.columns import encoding, guesses
from decentralized.extras.tables.columns.cell_counts import FEW, add_summaries, summarize_table
from decentralized.extras.tables.columns.column_file import collect_choices, request_features, tabulate_column
from decentralized.extras.tables.columns.description import FEATURES, LABELS, LEFT_OUT, Choice, Column, read_column
from decentralized.extras.tables.columns.encoding import Values
from decentralized.extras.tables.columns.large_values import add_linear_features, say_unread_values
from decentralized.extras.tables.columns.leaks import LABEL_COPY, say_given_away
from decentralized.extras.tables.columns.misleading_values import add_missing_codes, is_constant
from decentralized.extras.tables.columns.persons import PERSON
from decentralized.extras.tables.columns.row_parts import (
    LabelledRows,
    label_rows,
    leave_out_columns,
    leave_out_label_copies,
    leave_out_persons,
)
from decentralized.extras.tables.columns.row_sources import (
    Source,
    join_arrays,
    prepare_sources,
    read_sources,
    rename_columns,
)
from decentralized.extras.tables.columns.targets import keep_na_class, read_labels
from decentralized.extras.tables.files.cell_style import recall_style
from decentralized.extras.tables.files.cell_values import MARKS
from decentralized.extras.tables.files.folder_columns import add_folder_columns, read_folder_columns
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.nested_columns import (
    ANNOTATION,
    BINARY,
    NESTED,
    measure_vectors,
    unpack_cells,
    unpack_known_vectors,
)
from decentralized.extras.tables.files.notation import UNKNOWN
from decentralized.extras.tables.files.shared_mark import write_plainly
from decentralized.extras.tables.files.table_files import Table, read_table
from decentralized.extras.tables.roles.column_roles import ColumnRoles
from decentralized.storage import recorded_columns
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.wording import plain_name

NOT_KNOWN = "not known to the model"
WHY_LEFT_OUT = {
    guesses.ONE_VALUE: "with one value", guesses.EMPTY: "that are almost empty",
    guesses.IDENTIFIER: "that look like identifiers", guesses.ROW_NUMBER: "that count the rows",
    PERSON: "that seem to name persons (--category_columns keeps them)",
    LABEL_COPY: "that copy the label (--category_columns or --columns keeps them)",
    NOT_KNOWN: "that the model does not know",
    guesses.OWNER_NAME: "that are constant at each owner (--category_columns or --columns keeps them)",
    guesses.OF_TYPES[NESTED]: "of objects, of lists of names, or of lists that are cut or differ in length",
    guesses.OF_TYPES[BINARY]: "of images or other files (--dataset_name imagefolder or audiofolder reads them)",
    guesses.OF_TYPES[ANNOTATION]: "about the labelling",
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
    sources, notes = read_sources(path, request_features(options).label_names)
    arrays = make_samples(sources, options, str(path)).arrays
    return replace(arrays, notes=(*notes, *arrays.notes))


def make_samples(
    sources: Sequence[Source], options: ReadOptions, where: str, usual_labels: Sequence[str] = ()
) -> TableData:
    """Turn tables whose columns have names into training and test samples. ``where`` names the tables in errors."""
    # 1. Decide the kind and the notation of each column.
    given_sources = sources
    sources, roles, source_notes = prepare_sources(sources, request_features(options, usual_labels))
    tables = [source.table for source in sources]
    known_columns = match_known(list(tables[0].cells), options.known_columns)
    choices = choose_columns(sources, roles, options, where)
    columns, guess_notes = describe_tables(tables, options, choices, known_columns)
    label_columns = [column for column in columns if column.kind in LABELS]

    # 2. Read the cells, keep the rows with a label, and split them.
    all_values, cell_notes = _read_feature_values(tables, columns)
    stated = {name for name, choice in choices.items() if choice.kind} | known_columns.keys()
    recorded = options.recorded_reading
    rows = label_rows(sources, columns, roles.group, where, stated, values=all_values, recorded=recorded)
    columns = leave_out_persons(columns, rows)
    is_test_R = rows.part_R == "test"

    # 3. Fit the features to the training rows, and encode all rows.
    values = {name: values_R[rows.kept_R] for name, values_R in all_values.items()}
    columns, fit_notes = fit_features(columns, values, ~is_test_R, known_columns)
    if not known_columns:
        columns = _leave_out_owner_names(columns, choices, values, rows)
    columns = leave_out_label_copies(columns, rows.label_matches)
    recorded_copies = set(recorded_columns.list_recorded(recorded, recorded_columns.COPY)) - stated
    columns = leave_out_columns(columns, recorded_copies, LABEL_COPY)
    features = order_features(columns, known_columns)
    left_out_notes = say_left_out(columns)
    if not features:
        reasons = "; ".join(source_notes + left_out_notes) or "there is none"
        raise UsageError(f"table: no column of {where} beside {rows.label!r} can be used: {reasons}")
    values = {column.name: values[column.name] for column in features}
    inputs_R1F = torch.from_numpy(encoding.encode_values(values, features))[:, None]

    # 4. Record how the tables were read, for the user and for the model.
    reading = _record_reading(tables[0], columns, features, rows.label)
    if rows.task.kind == "regression" and recorded_columns.CLIPPED not in recorded:
        reading = add_linear_features(reading, [inputs_R1F[~is_test_R]], [rows.targets_R[~is_test_R]], rows.task)
    notes = (
        *source_notes,
        say_features(label_columns, features),
        *guess_notes,
        *cell_notes,
        *left_out_notes,
        *fit_notes,
        *rows.notes,
        *say_leaks(values, rows),
    )
    arrays = _split_samples(
        inputs_R1F,
        rows,
        notes=notes,
        reading=reading,
        description=_tabulate_columns(tables, columns, all_values),
    )
    given_R = _find_given_rows(given_sources, sources)[rows.kept_R]
    return TableData(arrays, rows_n=given_R[~is_test_R], rows_m=given_R[is_test_R])


def _find_given_rows(given: Sequence[Source], prepared: Sequence[Source]) -> np.ndarray:
    """Return the place of each prepared row among the given ones, of which annotators may have had several."""
    lines = {(source.place, source.part): source.table.line_R for source in prepared}
    used = [source for source in given if (source.place, source.part) in lines]
    return np.flatnonzero(np.concatenate([np.isin(one.table.line_R, lines[one.place, one.part]) for one in used]))


def _leave_out_owner_names(
    columns: list[Column], choices: Mapping[str, Choice], values: Values, rows: LabelledRows
) -> list[Column]:
    """Leave out the guessed features that are constant at each owner, if others remain. Among many owners, such as
    patients, a constant such as the age is a real feature."""
    if rows.owners is None or len(rows.owners.names) > FEW:
        return columns
    row_n = np.flatnonzero(rows.part_R != "test")
    shards = [row_n[rows.owners.owner_n.numpy() == k] for k in range(len(rows.owners.names))]
    checked = []
    for column in columns:
        is_guessed = column.kind in FEATURES and not choices[column.name].kind
        is_name = is_guessed and all(is_constant(values[column.name][shard]) for shard in shards)
        checked.append(Column(column.name, LEFT_OUT, remark=guesses.OWNER_NAME) if is_name else column)
    return checked if any(column.kind in FEATURES for column in checked) else columns


def _read_feature_values(tables: Sequence[Table], columns: Sequence[Column]) -> tuple[Values, list[str]]:
    """Return the values of each feature column through all tables, and the notes on their cells, each note once."""
    features = [column for column in columns if column.kind in FEATURES]
    values_by_table = []
    notes = []
    for table in tables:
        table_values, table_notes = encoding.read_values(table, features)
        values_by_table.append(table_values)
        notes += table_notes
    values = {column.name: np.concatenate([part[column.name] for part in values_by_table]) for column in features}
    return values, list(dict.fromkeys(notes))


def _record_reading(
    first_table: Table, columns: Sequence[Column], features: Sequence[Column], label: str
) -> dict[str, Any]:
    """Return what a model keeps so that it reads new rows like its training rows."""
    reading: dict[str, Any] = {
        "kind": "table",
        "columns": [column.record() for column in features],
        "label": label,
        "is_robust": True,
    }
    if vectors := measure_vectors(column.name for column in columns):
        reading["vectors"] = dict(vectors)
    if NoteKind.NO_HEADER in map(get_kind, first_table.notes):
        reading["unnamed"] = [column.name for column in columns]
    return reading


def _tabulate_columns(
    tables: Sequence[Table], columns: Sequence[Column], feature_values: Values
) -> tuple[tuple[str, ...], ...]:
    """Return the description that the user sees, with a row for each column."""
    values = dict(feature_values)
    label_columns = [column for column in columns if column.kind in LABELS]
    if label_columns[0].kind == "value":  # the example of a regression target shows how it was read
        label = ", ".join(column.name for column in label_columns)
        values[label], _ = read_labels(tables, label_columns)
    return tuple(tabulate_column(column, join_arrays(tables, column), values.get(column.name)) for column in columns)


def _split_samples(
    inputs_R1F: Tensor, rows: LabelledRows, notes: tuple[str, ...], reading: dict[str, Any],
    description: tuple[tuple[str, ...], ...],
) -> Arrays:  # fmt: skip
    """Divide the encoded rows into the training and the test samples of a data set."""
    is_test_R = rows.part_R == "test"
    is_train_R = ~is_test_R  # validation rows are among them
    is_val_n = rows.part_R[is_train_R] == "val"
    train, test = torch.from_numpy(is_train_R), torch.from_numpy(is_test_R)
    return Arrays(
        inputs_R1F[train],
        rows.targets_R[train],
        inputs_R1F[test],
        rows.targets_R[test],
        rows.task,
        skipped=rows.skipped,
        notes=notes,
        reading=reading,
        sources=tuple(rows.source_R[is_train_R]),
        test_sources=tuple(rows.source_R[is_test_R]),
        owners=rows.owners,
        test_owners=rows.test_owners,
        val_n=torch.from_numpy(is_val_n) if is_val_n.any() else None,
        group_n=None if rows.group_R is None else torch.from_numpy(rows.group_R[is_train_R]),
        test_group_m=None if rows.group_R is None else torch.from_numpy(rows.group_R[is_test_R]),
        digest_n=rows.get_training_digests(),
        content_s=rows.get_contents(),
        description=description,
        has_given_test=rows.has_given_test,
    )


def say_leaks(values: Values, rows: LabelledRows) -> list[str]:
    """Say which inputs give the label away."""
    kind = rows.task.kind
    notes = [] if kind == "multilabel" else say_given_away(values, rows.label, rows.labels_R, kind == "regression")
    if not notes and kind == "classification":  # a copy of cheap labels differs from the label in the checked rows
        is_train_R = rows.part_R == "train"
        train_values = {name: values_R[is_train_R] for name, values_R in values.items()}
        notes = say_given_away(train_values, rows.label, rows.labels_R[is_train_R], is_value=False)
    return notes


def match_known(names: Sequence[str], records: Sequence[Mapping[str, Any]]) -> dict[str, Column]:
    """Return the columns that the model knows which is trained further, in its order, by their names in the table."""
    known = [read_column(record) for record in records]
    exact = {one.name for one in known}
    free = {plain_name(name): name for name in names if name not in exact}
    here = (one.name if one.name in names else free.pop(plain_name(one.name), None) for one in known)
    return {name: one for name, one in zip(here, known, strict=True) if name is not None}


def choose_columns(
    sources: Sequence[Source], roles: ColumnRoles, options: ReadOptions, where: str
) -> dict[str, Choice]:
    """Return what the user says of each column, with the label and the split. Raises UsageError without a label."""
    tables = [source.table for source in sources]
    choices = collect_choices(list(tables[0].cells), roles, options)
    if not (labels := roles.labels):
        names = listed(list(choices), most=8)
        raise UsageError(f"table: {where} has the columns {names}: choose the one to predict with --label_column")
    if sources[0].names is not None and choices[labels[0]].absent is None and len(labels) == 1:
        choices[labels[0]] = replace(choices[labels[0]], absent=("?",))  # a DataFrame has NaN, so NA is meant
    if len(labels) == 1:
        choices[labels[0]] = keep_na_class(choices[labels[0]], labels[0], sources)
    if len(labels) == 1 and any(has_label_sets(table.cells[labels[0]]) for table in tables):
        choices[labels[0]] = replace(choices[labels[0]], kind="finding")
    for name in [name for name, choice in choices.items() if choice.kind == "owner"]:
        if recorded_columns.MISSING_NA in options.recorded_reading and choices[name].absent is None:
            choices[name] = replace(choices[name], absent=tuple(sorted(UNKNOWN)))
        choices[name] = keep_na_class(choices[name], name, sources)
    return choices


def describe_tables(
    tables: Sequence[Table], options: ReadOptions, choices: dict[str, Choice], known: Mapping[str, Column]
) -> tuple[list[Column], list[str]]:
    """Return all columns with their kinds and notations, and notes on guesses that change values.

    ``known`` holds the feature columns of a model that is trained further. If the tables have any of them, these are
    read as that model read them, and all other feature columns are left out."""
    choices = dict(choices)
    feature_names = [name for name, choice in choices.items() if choice.kind in ("", *FEATURES)]
    unknown_names = set()
    if any(name in known for name in feature_names):
        unknown_names = set(feature_names) - known.keys()
        for name in feature_names:
            choices[name] = _follow_known_column(choices[name], known.get(name, Column(name, LEFT_OUT)))

    summary = add_summaries(summarize_table(table, choices) for table in tables)
    mark = MARKS.get(options.decimal_mark or "", "")
    columns, notes = guesses.describe_columns(summary, choices, mark=mark, order=options.date_order or "")
    columns = [replace(column, remark=NOT_KNOWN) if column.name in unknown_names else column for column in columns]
    if not options.find_missing:
        return columns, notes
    coded = [add_missing_codes(column, tables) for column in columns]
    changed = [new for new, old in zip(coded, columns, strict=True) if new != old]
    if codes := [f"{' and '.join(column.absent or ())} in {column.name}" for column in changed]:
        notes.append(f"codes are read as missing values (--no-find_missing keeps them): {listed(codes, most=10)}")
    return coded, notes


def _follow_known_column(choice: Choice, known: Column) -> Choice:
    """Give a choice the kind of a model's column, and its date order and missing words unless the user has set them."""
    absent = known.absent if choice.absent is None else choice.absent
    choice = replace(choice, has_multipliers=known.has_multipliers, is_past=known.is_past)
    return replace(choice, kind=known.kind, order=choice.order or known.order, absent=absent)


def fit_features(
    columns: Sequence[Column], values: Values, is_train_R: np.ndarray, known: Mapping[str, Column]
) -> tuple[list[Column], list[str]]:
    """Give each feature column the categories or the scales of the training rows. Return all columns, and notes.

    The columns in ``known``, of a model that is trained further, keep the features that they have in that model."""
    fitted_columns = []
    notes = []
    for column in columns:
        known_column = known.get(column.name)
        if column.kind not in FEATURES:
            fitted = column
        elif known_column is None:
            fitted = encoding.fit_column(column, [values[column.name][is_train_R]])
            has_rare_values = fitted.kind == "category" and fitted.remark != column.remark
            if has_rare_values:
                notes.append(f"{column.name}: {fitted.remark}")
        elif column.kind == "category":
            fitted = replace(column, values=known_column.values)
            notes += encoding.say_surprises(values, [fitted])
        else:
            fitted = _rescale_known_column(column, values[column.name][is_train_R], known_column)
        fitted_columns.append(fitted)
    return fitted_columns, notes


def _rescale_known_column(column: Column, values_n: np.ndarray, known: Column) -> Column:
    """Measure new scales for a column that a model knows. Their ranges also cover the model's earlier values."""
    measured = encoding.measure_scales(column, [values_n], of_dates=len(known.quantities))
    scales = []
    for new, old in zip(measured.scales, known.scales or measured.scales, strict=True):
        scales.append(new._replace(low=min(new.low, old.low), high=max(new.high, old.high)))
    return replace(measured, has_gaps=known.has_gaps, scales=tuple(scales))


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
    """Read a file of new rows for a trained model. Return the table with its cells unchanged, the model's inputs
    [R, 1, F], and notes on what was left out or is unknown to the model. Raise UsageError if columns are missing."""
    raw_table = read_table(file, style=recall_style(reading))
    needed_names = [column["name"] for column in reading["columns"]]
    default_names = list_unnamed(reading, raw_table.cells.shape[1])
    table = name_table(raw_table, wanted=needed_names, known=default_names, is_new=True)
    table = _add_needed_folder_columns(table, file, needed_names)
    inputs_R1F, cell_notes = encode_rows(write_plainly(table) if reading.get("shares_mark") else table, reading)

    notes = [note for note in table.notes if get_kind(note) == NoteKind.NOT_READ]
    notes += cell_notes
    empty_count = _count_empty_rows(raw_table, table)
    if empty_count:
        notes.append(f"empty rows left out: {empty_count:,}")
    return table, inputs_R1F, notes


def _add_needed_folder_columns(table: Table, file: Path, needed_names: Sequence[str]) -> Table:
    """Add those of the needed columns that the folders above a file give, such as site=north."""
    needed = set(map(plain_name, needed_names))
    folder_cells = read_folder_columns(file.absolute())
    return add_folder_columns(table, {name: cell for name, cell in folder_cells.items() if plain_name(name) in needed})


def _count_empty_rows(raw_table: Table, named_table: Table) -> int:
    """Count the lines that were skipped between the rows of a file. Return 0 if cells span several lines."""
    if not len(raw_table.line_R):
        return 0
    skipped_count = int(np.ptp(raw_table.line_R)) + 1 - len(raw_table.line_R)
    if skipped_count and any("\n" in "".join(cells_R) for cells_R in named_table.arrays.values()):
        return 0
    return skipped_count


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
    if not recall_style(reading).prints_nested:
        found = unpack_known_vectors(unpack_cells(found, kept=[reading["label"]]), reading.get("vectors", {}))
    found = rename_columns(found, [one.name for one in columns])
    if missing := [one.name for one in columns if one.name not in found.cells]:
        raise UsageError(f"{found.file} has no column {listed(missing, most=5)}, which the model needs")
    values, notes = encoding.read_values(found, columns)
    features_RF = torch.from_numpy(encoding.encode_values(values, columns))
    notes += encoding.say_surprises(values, columns)
    notes += say_unread_values(features_RF, reading)
    return features_RF[:, None], notes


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
