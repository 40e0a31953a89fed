"""Read a data set together with its checked labels, for a simulation and for a real owner."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import say_skipped
from decentralized.extras.checked.checked_classes import match_checked_cells
from decentralized.extras.checked.checked_data import apply_checked_rows, check_task, trust_held_out_sets
from decentralized.extras.checked.checked_files import read_file_column
from decentralized.extras.checked.checked_rows import CheckedRow, find_checked_column, read_column, read_sheet
from decentralized.extras.checked.user_table import UserTable, read_user_table
from decentralized.extras.corrections.cleaned_tests import restore_test_labels
from decentralized.extras.corrections.label_cells import NameIndex
from decentralized.extras.tables.columns.column_file import read_column_file
from decentralized.utils.args import Config
from decentralized.utils.config.data_flags import VAL, ReaderFlags
from decentralized.utils.config.fields import select_group
from decentralized.utils.registry import DATASETS, OF_USERS, get_reader_name

A = TypeVar("A", bound=Arrays)


@dataclass(frozen=True)
class CheckedLabels:
    """Hold what ``--checked_labels`` names. ``rows``: None for the word val. ``table_rows``: the sources of all rows of
    the user's table. ``missing``: the user's own words for a missing label."""

    config: Config
    rows: list[CheckedRow] | None
    column: str | None
    table_rows: frozenset[str]
    missing: tuple[str, ...] = ()
    has_table: bool = False  # the samples are the rows of a file
    left_out: tuple[CheckedRow, ...] = ()

    @property
    def read_options(self) -> dict[str, Any]:
        """Return what the readers of tables and texts must know."""
        if get_reader_name(self.config.dataset_name) not in ("table", "text") and not self.has_table:
            return {}
        checked = {row.source: row.checked for row in self.rows or ()}
        classes = [row.checked for row in self.rows or ()]
        return {"checked": checked, "checked_column": self.column, "checked_classes": classes}

    def apply(self, data: A) -> A:
        """Return the data with the checked samples in their parts."""
        config = self.config
        if self.rows is None:
            return trust_held_out_sets(data, has_true_labels(config))
        unread = self.table_rows - {*data.sources, *data.test_sources}  # such as an empty text
        dropped = [row.source for row in self.rows if row.source in unread]
        skipped = say_skipped(dropped, "trusted, but no sample", "trusted rows that are no samples")
        data = replace(data, skipped=(*data.skipped, *skipped))
        rows = [row for row in (*self.rows, *self.left_out) if row.source not in unread]
        return apply_checked_rows(data, rows)


def has_true_labels(config: Config) -> bool:
    """Return whether a drawn validation set is right: the data are published, or their wrong labels are simulated."""
    is_published = isinstance(DATASETS.get(config.dataset_name), str) and config.dataset_name not in OF_USERS
    return is_published or bool(config.flip_labels or config.worker_flips or config.bad_data)


def read_with_checks(config: Config, read: Callable[[dict[str, Any]], A]) -> A:
    """Return the data with their checked labels. ``read`` calls their reader with some further options."""
    checked = read_checked_labels(config)
    options = checked.read_options
    data = read(options)
    if checked.rows is None:
        return checked.apply(data)

    # 1. The classes that the reader has found decide what a checked cell means.
    check_task(data)
    rows, notes = match_checked_cells(checked.rows, data.task.names, checked.missing)

    # 2. The reader has dropped the rows that it found no cheap label in. A stand-in brings the checked ones back.
    # Their own labels must not, since the reader's classes, draws and scales would then depend on test labels.
    sources = NameIndex((*data.sources, *data.test_sources))
    dropped = {row.source for row in rows if not sources.find(row.source)}
    if dropped and options:
        commonest = data.task.names[int(data.targets_n.bincount().argmax())]
        data = read(options | {"stand_ins": dict.fromkeys(sorted(dropped), commonest)})
        rows = [replace(row, cheap="") if row.source in dropped else row for row in rows]
    return replace(checked, rows=rows).apply(replace(data, notes=(*data.notes, *notes)))


def read_checked_labels(config: Config) -> CheckedLabels:
    """Read the column or the sheet that the flag names. Raise :class:`UsageError` where it is neither."""
    name = str(config.checked_labels)
    options = choose_table_options(config)
    table = read_user_table(config.dataset_name, config.dataset_path, options, checked=name)
    if table is None and (of_files := read_file_column(name, config.dataset_name, config.dataset_path, options)):
        return CheckedLabels(config, of_files, name, frozenset(row.source for row in of_files))
    column = find_checked_column(name, table)
    rows = _read_rows(name, table, column)
    if table and rows:  # they tell abstentions from classes, so the cheap labels are settled again
        classes = [row.checked for row in rows if not row.is_left_out]
        table = table.annotate(replace(options, checked_column=column, checked_classes=classes))
        rows = _read_rows(name, table, column)
    table_rows = frozenset(table.cells.index if table else ())
    left_out = tuple(row for row in rows or () if row.is_left_out)
    rows = rows and [row for row in rows if not row.is_left_out]
    missing = _list_missing_words(options)
    return CheckedLabels(config, rows, column, table_rows, missing, has_table=table is not None, left_out=left_out)


def _read_rows(name: str, table: UserTable | None, column: str | None) -> list[CheckedRow] | None:
    if table and column:
        return read_column(table, column)
    return None if name == VAL else read_sheet(name, table)


def _list_missing_words(options: ReadOptions) -> tuple[str, ...]:
    """Return the words that --missing_values or --columns calls a missing label."""
    choices = read_column_file(options.columns).values() if options.columns else ()
    stated = tuple(word for choice in choices if choice.kind == "classes" for word in choice.absent or ())
    return tuple(options.missing_values) or stated


def restore_given_tests(config: Config, data: A) -> A:
    """Return the data without a model's suggestions among the test labels, if they were read from a cleaned.csv."""
    if not (config.label_column or "").strip().lower().startswith("corrected_") or not data.task.one_class:
        return data
    table = read_user_table(config.dataset_name, config.dataset_path, choose_table_options(config))
    return restore_test_labels(data, table.cells, table.label) if table and table.label else data


def choose_table_options(config: Config) -> ReadOptions:
    """Return the options by which the columns of the user's table are found."""
    return ReadOptions(**select_group(config, ReaderFlags))
