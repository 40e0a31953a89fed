"""Forecast what comes next in new tables, with a model that was trained on time series (training.predict calls it).

Legend: S sites, T steps that a model sees, H steps ahead.
"""

from __future__ import annotations

import argparse
import warnings
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.time_series.series_files import Series, read_series
from decentralized.extras.time_series.windows import MOST_GAPS, latest, moment, series_files
from decentralized.training.prediction.trained_model import TrainedModel, model_file
from decentralized.utils.errors import UsageError, refusal
from decentralized.utils.registry import PICTURES, load


@dataclass(frozen=True)
class Forecast:
    """The next values of a site, in the unit of its table, and times and values of the steps before. Times are seconds
    since 1970 where the table has dates."""

    site: str
    dated: bool
    times_H: np.ndarray
    values_H: np.ndarray
    past: tuple[np.ndarray, np.ndarray]


def forecast(model: TrainedModel, arguments: argparse.Namespace) -> int:
    """Print a line for each site and step ahead, and draw a plot beside the model. Returns the exit code: 2 where a
    file cannot be used, which does not stop the others."""
    about = model.task.record()
    name, unit = about.get("target") or "value", about.get("unit", "")
    errors: list[UsageError] = []
    done: list[Forecast] = []
    for path in map(Path, arguments.files):
        try:
            if not path.exists():
                raise UsageError(f"the file {path} does not exist: check the path.")
            files = series_files(path)
        except UsageError as error:
            errors.append(error)
            continue
        for file in files:
            try:
                for found in forecasts(model, file, errors):
                    if not done:
                        print(f"site\ttime\t{name}{f' ({unit})' if unit else ''}")
                    done.append(found)
                    for time, value in zip(found.times_H, found.values_H, strict=True):
                        print(f"{found.site}\t{moment(time) if found.dated else f'{time:g}'}\t{value:.6g}")
            except UsageError as error:
                errors.append(error)
    if done:
        plot = model_file(arguments.model).with_name("forecast.png")
        try:
            load(PICTURES, "forecast", "pictures")(plot, done, name, unit)
            print(f"plot: {plot}")
        except (OSError, UsageError) as error:
            warnings.warn(f"cannot plot the forecast: {error}", stacklevel=2)
    return max([refusal(error) for error in errors], default=0)


def forecasts(model: TrainedModel, file: Path, errors: list[UsageError]) -> Iterator[Forecast]:
    """That of each site in a table, read as those for training; what is wrong with a site goes into ``errors``."""
    options = choose_options(model.reading)
    return forecast_sites(model, read_series([file], options, model.reading), str(file), errors)


def forecast_sites(model: TrainedModel, series: Series, where: str, errors: list[UsageError]) -> Iterator[Forecast]:
    """Yield the forecast of each site; what is wrong with one goes into ``errors``."""
    reading: Mapping[str, Any] = model.reading
    inputs_STF, last_S, missing_S = latest(series, reading["history"])
    values_SH = model.predicted(inputs_STF).numpy()
    for s, site in enumerate(series.sites):
        if last_S[s] < 0 or missing_S[s] > MOST_GAPS:
            what = f"{missing_S[s]} of the last {reading['history']} values of {site} are missing"
            errors.append(UsageError(f"{where}: {what}, but the model accepts at most {MOST_GAPS}: use a longer table"))
            continue
        times_H = series.calendar.after(series.times_D[last_S[s]], reading["horizon"])
        past = slice(max(0, last_S[s] + 1 - 3 * reading["history"]), last_S[s] + 1)
        yield Forecast(
            site, series.calendar.dated, times_H, values_SH[s], (series.times_D[past], series.values_DSF[past, s, 0])
        )


def choose_options(reading: Mapping[str, Any]) -> ReadOptions:
    """Return the options by which new tables are read as those of a training."""
    return ReadOptions(date_order=reading["date_order"])
