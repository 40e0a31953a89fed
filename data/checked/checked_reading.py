"""Read a data set together with its checked labels, for a simulation and for a real owner."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any, TypeVar

from decentralized.data.checked.checked_data import apply_checked_rows, trust_held_out_sets
from decentralized.data.checked.checked_rows import VAL, CheckedRow, find_checked_column, read_column, read_sheet
from decentralized.data.checked.user_table import UserTable, read_user_table
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import say_skipped
from decentralized.utils.args import Config
from decentralized.utils.config.data_flags import ReaderFlags
from decentralized.utils.config.fields import select_group
from decentralized.utils.registry import DATASETS, get_reader_name

A = TypeVar("A", bound=Arrays)
OF_USERS = ("imagefolder", "audiofolder", "table", "text")  # all other named data sets have published labels


@dataclass(frozen=True)
class CheckedLabels:
    """Hold what ``--checked_labels`` names. ``rows``: None for the word val. ``table_rows``: the sources of all rows of
    the user's table."""

    config: Config
    rows: list[CheckedRow] | None
    column: str | None
    table_rows: frozenset[str]

    @property
    def read_options(self) -> dict[str, Any]:
        """Return what the readers of tables and texts must know."""
        if get_reader_name(self.config.dataset_name) not in ("table", "text"):
            return {}
        checked = {row.source: row.checked for row in self.rows or () if not row.cheap}
        classes = [row.checked for row in self.rows or ()]
        return {"checked": checked, "checked_column": self.column, "checked_classes": classes}

    def apply(self, data: A) -> A:
        """Return the data with the checked samples in their parts."""
        config = self.config
        if self.rows is None:
            is_published = isinstance(DATASETS.get(config.dataset_name), str) and config.dataset_name not in OF_USERS
            is_simulated = bool(config.flip_labels or config.worker_flips or config.bad_data)
            return trust_held_out_sets(data, has_true_labels=is_published or is_simulated)
        unread = self.table_rows - {*data.sources, *data.test_sources}  # such as an empty text
        dropped = [row.source for row in self.rows if row.source in unread]
        skipped = say_skipped(dropped, "checked, but no sample", "checked rows that are no samples")
        data = replace(data, skipped=(*data.skipped, *skipped))
        return apply_checked_rows(data, [row for row in self.rows if row.source not in unread])


def read_checked_labels(config: Config) -> CheckedLabels:
    """Read the column or the sheet that the flag names. Raise :class:`UsageError` where it is neither."""
    name = str(config.checked_labels)
    options = choose_table_options(config)
    table = read_user_table(config.dataset_name, config.dataset_path, options)
    column = find_checked_column(name, table)
    rows = _read_rows(name, table, column)
    if table and rows:  # they tell abstentions from classes, so the cheap labels are settled again
        classes = [row.checked for row in rows]
        table = table.annotate(replace(options, checked_column=column, checked_classes=classes))
        rows = _read_rows(name, table, column)
    return CheckedLabels(config, rows, column, frozenset(table.cells.index if table else ()))


def _read_rows(name: str, table: UserTable | None, column: str | None) -> list[CheckedRow] | None:
    if table and column:
        return read_column(table, column)
    return None if name == VAL else read_sheet(name, table)


def choose_table_options(config: Config) -> ReadOptions:
    """Return the options by which the columns of the user's table are found."""
    return ReadOptions(**select_group(config, ReaderFlags), rules=config.rules_in_force)
