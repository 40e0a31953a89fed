"""Time series that a program passes as DataFrames: the reader of their files reads them."""

from __future__ import annotations

import os
import warnings
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.api.inputs.containers import gather_data
from decentralized.api.inputs.held_data import HeldData, list_cells
from decentralized.api.inputs.user_frames import has_own_names, tabulate_part
from decentralized.arrays.array_data import GivenData
from decentralized.arrays.given_parts import Gathered, Part, describe_object
from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.annotations.exports.tools import is_export
from decentralized.extras.tables.columns.row_sources import tabulate_frame
from decentralized.extras.tables.feature_table import TableData
from decentralized.extras.tables.files.nested_cells import write_cell
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.files.time_columns import TIME_NAMES
from decentralized.extras.tables.roles.column_roles import RoleRequest, choose_labels
from decentralized.extras.time_series.forecast import choose_options, forecast_sites
from decentralized.extras.time_series.series_files import join_series, read_series
from decentralized.extras.time_series.windows import make_samples, series_files
from decentralized.training.prediction.trained_model import TrainedModel
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import plain_name

OF_SERIES = ("history", "horizon", "target_column", "sites")  # flags


class TimeSeries(HeldData):
    """Hold a table of times and values, or one for each site."""

    reader = "timeseries"

    def __init__(self, gathered: Gathered):
        super().__init__(gathered)
        self._tables = tabulate_series(gathered)

    def list_content(self) -> Iterable[bytes]:
        """Return the sites and the cells."""
        return [repr([table.file.name for table in self._tables]).encode(), *list_cells(self._tables)]

    def make_samples(self, options: ReadOptions) -> TableData:
        """Return the windows."""
        if self.gathered.has_owners:
            options = replace(options, sites=options.sites or "files")
        arrays = make_samples(join_series(self._tables, options), options)
        return TableData(arrays, np.arange(len(arrays.sources)), np.arange(len(arrays.test_sources)))

    def describe(self, options: ReadOptions) -> GivenData:
        """Return the windows, each called by its site and its last time."""
        data = self._last[1] if self._last else self.read(options)
        names, test_names = pd.Index(data.arrays.sources), pd.Index(data.arrays.test_sources)
        return GivenData(self.name, data.arrays, names, data.rows_n, test_names)


def tabulate_series(gathered: Gathered) -> list[Table]:
    """Return the table of each site as a file has it, with the names of the columns in its first row."""
    part = gathered.parts[0]
    if len(gathered.parts) > 1 or part.labels is not None or not isinstance(part.inputs, pd.DataFrame):
        raise UsageError(
            f"the data are {describe_object(part.inputs)}, but time series are a DataFrame of times and values, or one "
            "for each site, without labels and test data: the last quarter of the time is the test set."
        )
    times = part.names.get_level_values(-1)
    frame = part.inputs.reset_index(drop=True)
    if is_time_index(times):
        frame.insert(0, times.name if times.name not in (None, "row", *frame.columns) else "time", times, True)
    if part.owners is None:
        return [_tabulate_site("series", part, frame)]
    return [_tabulate_site(str(site), part, rows) for site, rows in frame.groupby(part.owners)]


def _tabulate_site(site: str, part: Part, frame: pd.DataFrame) -> Table:
    periods = [name for name, kind in frame.dtypes.items() if isinstance(kind, pd.PeriodDtype)]
    table = tabulate_part(part, frame.assign(**{name: frame[name].dt.to_timestamp() for name in periods}))
    cells = pd.DataFrame([list(table.cells), *table.cells.map(write_cell).to_numpy()], dtype=object)
    name = site.replace(".", "\u2024").replace("/", "\u2215")  # the name of a file ends at these
    return replace(table, file=Path(name), cells=cells, line_R=np.arange(len(cells)))


def forecast_series(values: Any, model: TrainedModel) -> pd.DataFrame:
    """Return the next values of each site, with a column for each step ahead. ``values``: what a run trains on."""
    options, errors = choose_options(model.reading), list[UsageError]()
    if isinstance(values, str | os.PathLike):
        series = read_series(series_files(Path(values).expanduser()), options, model.reading)
    else:
        series = join_series(tabulate_series(gather_data(values)), options, model.reading)
    found = {one.site: one.values_H for one in forecast_sites(model, series, "the data", errors)}
    if not found:
        raise errors[0]
    for error in errors:
        warnings.warn(str(error), stacklevel=3)
    return pd.DataFrame.from_dict(found, "index", columns=list(model.task.names)).rename_axis("site")


def is_time_index(index: pd.Index) -> bool:
    """Return whether an index has the times of its rows."""
    return isinstance(index, pd.DatetimeIndex | pd.PeriodIndex) or plain_name(str(index.name)) in TIME_NAMES


def has_series(gathered: Gathered, flags: Mapping[str, Any]) -> bool:
    """Return whether a table has times, and nothing says that one of its columns is a label."""
    part = gathered.parts[0]
    if not isinstance(part.inputs, pd.DataFrame) or part.labels is not None or flags.get("label_column") is not None:
        return False
    names = {plain_name(str(name)) for name in part.inputs.columns}
    is_asked = any(flags.get(name) for name in OF_SERIES)
    options = ReadOptions()
    labels, _ = choose_labels(list(names), RoleRequest("features", options))
    if flags.get("columns") or labels:
        return is_asked and not all(kind.kind in "biuf" for kind in part.inputs.dtypes)
    has_dates = any(kind.kind == "M" for kind in part.inputs.dtypes) or is_time_index(part.names.get_level_values(-1))
    has_times = has_dates or bool(names & set(TIME_NAMES))
    if is_asked or not has_times or not has_own_names(part.inputs):
        return is_asked or has_times
    return not is_export(tabulate_frame(part.inputs.iloc[:SAMPLE]), options)  # whose times are those of the answers
