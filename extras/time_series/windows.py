"""Time series: windows that show the last T steps of a site and ask for the next H.

Test is what comes last (a quarter of the time), validation the end of what is left (see ``validation_split``), and no
window reaches from one into another.

Legend: S sites, D steps of time, T steps of a window, H steps ahead, F features, n windows.
"""

from __future__ import annotations

import datetime
import math
from dataclasses import replace
from pathlib import Path

import numpy as np
import torch

from decentralized.data.core.arrays import Arrays, Owners, ReadOptions
from decentralized.data.core.file_search import is_about, is_table, say_skipped
from decentralized.data.tasks.regression import Regression
from decentralized.extras.tables.files.table_files import choose_tables, read_table
from decentralized.extras.time_series.series_files import Series, check_memory, read_series
from decentralized.extras.time_series.site_positions import read_places
from decentralized.utils.errors import UsageError

TEST_SHARE = 0.25  # of the time
MOST_GAPS = 2  # missing values in what a window shows
POSITIONS = "positions"  # the table that says where sites are
EARTH_KM = 6371.0
SECONDS_OF = {"day": 86_400.0, "year": 365.2425 * 86_400.0}


def air(path: Path, options: ReadOptions) -> Arrays:
    """Daily PM10 at 70 rural stations in Germany, 1998 to 2009, half of it missing: the next days from the last ones.
    Source: AirBase of the European Environment Agency (data/air/SOURCE.md)."""
    try:
        series = read_series([path / "pm10.csv.xz"], ReadOptions(sites="columns", find_missing=False))
        places, degrees = read_places(read_table(path / "stations.csv"), series.sites, "air")
    except UsageError as error:
        raise UsageError(
            f"air: the files in {path} are damaged ({error}): restore them from the project's repository"
        ) from error
    return windows("air", series.sites, series.values_DSF, series.times_D, places, degrees, options, "µg/m³")


def timeseries(path: Path, options: ReadOptions) -> Arrays:
    """Your own series: tables in ``path``, with a column of times and columns of numbers, of which the first or
    ``--target_column`` is predicted. A site is a file, a column, or what a column says (``--sites``).
    ``positions.csv`` (site, and longitude, latitude or x, y) says where sites are."""
    files = series_files(path)
    about = [str(file) for file in list_tables(path) if file not in files]
    series = read_series(files, options)
    where = next((file for file in sorted(path.glob(f"{POSITIONS}.*")) if is_table(file)), None)
    positions = read_table(where) if where else None
    places, degrees = read_places(positions, series.sites, "timeseries") if positions else (None, False)
    arrays = make_samples(series, options, places, degrees)
    notes = [f"{where.name}: {', '.join(positions.notes)}"] if where and positions and positions.notes else []
    skipped = say_skipped(about, "a description of the tables", "descriptions of the tables")
    return replace(arrays, skipped=skipped, notes=(*arrays.notes, *notes))


def make_samples(
    series: Series, options: ReadOptions, places: list[tuple[float, float]] | None = None, degrees: bool = False
) -> Arrays:
    """Return the windows of your own series."""
    arrays = windows(
        "timeseries", series.sites, series.values_DSF, series.times_D if series.calendar.dated else None, places,
        degrees, options, series.unit, series.columns[0],
    )  # fmt: skip
    reading = {"kind": "series", **series.read, "history": options.history, "horizon": options.horizon}
    return replace(arrays, notes=tuple(series.notes), reading=reading)


def list_tables(path: Path) -> list[Path]:
    """Return the tables of a folder except its positions, or the one that is named."""
    found = [path] if path.is_file() else path.glob("*") if path.is_dir() else []
    named = (file for file in found if not file.name.startswith((".", "~$")) and file.is_file())
    named = (file for file in named if file.name.partition(".")[0] != POSITIONS)
    return sorted(choose_tables(named), key=lambda file: file.name)


def series_files(path: Path) -> list[Path]:
    """Return these tables without the texts that describe them, such as README.txt."""
    files = list_tables(path)
    files = [file for file in files if not is_about(file.name)] or files
    if not files:
        raise UsageError(
            f"timeseries: there are no CSV files in {path}; expected is a header line, then times and values, in one "
            "file per site or one for all (--dataset_path sets the folder)"
        )
    return files


def windows(
    name: str,
    sites: list[str],
    values_DSF: np.ndarray,
    seconds_D: np.ndarray | None,
    places: list[tuple[float, float]] | None,
    degrees: bool,
    options: ReadOptions,
    unit: str = "",
    target: str = "",
) -> Arrays:
    """All windows of all sites, site by site in the order of time, of which at most two steps of the first column are
    missing and what is to be predicted is known.

    A step shows the columns, whether the first one is known, and, where there are dates, the time of the year (and of
    the day, for shorter steps) as sine and cosine. The forecast to beat: the last known value stays.
    """
    T, H = options.history, options.horizon
    D, S, _ = values_DSF.shape
    first_test = int((1 - TEST_SHARE) * D)
    if D - first_test < T + H:
        raise UsageError(f"{name}: {D} time steps are too few for windows of {T} + {H} steps: lower --history")
    calendar_DF = _calendar(seconds_D, D)
    check_memory(name, D * S * T * (values_DSF.shape[2] + 1 + calendar_DF.shape[1]))
    known_DS = np.isfinite(values_DSF[:, :, 0])
    parts: dict[bool, list] = {False: [], True: []}
    for s in range(S):
        target_D = values_DSF[:, s, 0]
        gaps_D = np.convolve(~known_DS[:, s], np.ones(T))[: D]  # in the T steps that end here
        known_after_D = np.convolve(known_DS[:, s], np.ones(H))[H - 1 :]  # in the H steps that begin here
        last_D = np.maximum.accumulate(np.where(known_DS[:, s], np.arange(D), -1))
        for test, (low, high) in ((False, (0, first_test)), (True, (first_test, D))):
            now_n = np.arange(low + T - 1, high - H)
            now_n = now_n[(gaps_D[now_n] <= min(MOST_GAPS, T - 1)) & (known_after_D[now_n + 1] == H)]
            shown_nT = now_n[:, None] + np.arange(1 - T, 1)
            inputs_nTF = _shown(values_DSF[:, s], calendar_DF, shown_nT)
            ahead_nH = target_D[now_n[:, None] + np.arange(1, H + 1)]
            stays_nH = np.broadcast_to(target_D[last_D[now_n], None], ahead_nH.shape)
            parts[test].append((inputs_nTF, np.stack([ahead_nH, stays_nH], 1), now_n, np.full(len(now_n), s)))
    train, test = ([torch.from_numpy(np.concatenate(a)) for a in zip(*parts[t], strict=True)] for t in (False, True))
    for what, part in (("training", train), ("test", test)):
        if len(part[0]) == 0:
            raise UsageError(
                f"{name}: every window of {T} + {H} steps for {what} has more than {MOST_GAPS} missing values"
            )
    inputs_nTF, targets_n2H, now_n, owner_n = train
    horizons = [f"{h} ahead" for h in range(1, H + 1)]
    positions_SX = None if places is None else torch.from_numpy(_straight(np.array(places), degrees))
    moments = [f"step {d}" if seconds_D is None else moment(seconds_D[d]) for d in range(D)]
    sources = tuple(f"{sites[s]} {moments[d]}" for s, d in zip(owner_n.tolist(), now_n.tolist(), strict=True))
    tested = tuple(f"{sites[s]} {moments[d]}" for s, d in zip(test[3].tolist(), test[2].tolist(), strict=True))
    owners = Owners(owner_n, tuple(sites), positions_SX, test_owner_m=test[3])
    return Arrays(
        inputs_nTF, targets_n2H, test[0], test[1], Regression.of(horizons, targets_n2H, unit, target),
        sources=sources, owners=owners, order_n=now_n, gap=T + H, test_sources=tested,
    )  # fmt: skip


def latest(series: Series, history: int) -> tuple[torch.Tensor, np.ndarray, np.ndarray]:
    """What a model sees of each site to forecast what comes after its last known value: inputs [S, T, F], the step of
    that value [S] (-1: there is none), and how many of the values shown are missing [S]."""
    D, S, _ = series.values_DSF.shape
    before = np.full((history, *series.values_DSF.shape[1:]), np.nan, dtype=np.float32)  # files may be short
    values_DSF = np.concatenate([before, series.values_DSF])
    known_DS = np.isfinite(values_DSF[:, :, 0])
    last_S = np.where(known_DS.any(0), len(known_DS) - 1 - known_DS[::-1].argmax(0), history)
    shown_ST = last_S[:, None] + np.arange(1 - history, 1)
    seconds_D = np.concatenate([np.full(history, series.times_D[0]), series.times_D]) if series.calendar.dated else None
    calendar_DF = _calendar(seconds_D, len(values_DSF), series.calendar.step)
    inputs_STF = np.stack([_shown(values_DSF[:, s], calendar_DF, shown_ST[s]) for s in range(S)])
    missing_S = (~known_DS[shown_ST, np.arange(S)[:, None]]).sum(1)
    return torch.from_numpy(inputs_STF), np.where(known_DS.any(0), last_S - history, -1), missing_S


def _shown(values_DF: np.ndarray, calendar_DF: np.ndarray, steps: np.ndarray) -> np.ndarray:
    """These steps of a site [..., F]: its columns, whether the first one is known, and the calendar."""
    known = np.isfinite(values_DF[steps, :1])
    return np.concatenate([values_DF[steps], known, calendar_DF[steps]], -1, dtype=np.float32)


def _calendar(seconds_D: np.ndarray | None, D: int, step: float | None = None) -> np.ndarray:
    """Sine and cosine [D, F] of the time of the year, and of the day where steps are shorter than one."""
    if seconds_D is None:
        return np.zeros((D, 0), dtype=np.float32)
    step = np.diff(seconds_D).min() if step is None else step
    periods = ["year"] + (["day"] if step < SECONDS_OF["day"] else [])
    angles = [2 * math.pi * seconds_D / SECONDS_OF[period] for period in periods]
    return np.stack([wave(angle) for angle in angles for wave in (np.sin, np.cos)], 1).astype(np.float32)


def _straight(places_S2: np.ndarray, degrees: bool) -> np.ndarray:
    """Places [S, X] whose straight distances say who is near: longitude and latitude as points of the sphere, in km."""
    if not degrees:
        return places_S2.astype(np.float64)
    longitude_S, latitude_S = np.radians(places_S2.astype(np.float64)).T
    across_S = np.cos(latitude_S)
    return EARTH_KM * np.stack([across_S * np.cos(longitude_S), across_S * np.sin(longitude_S), np.sin(latitude_S)], 1)


def moment(seconds: float) -> str:
    """A time as ISO 8601 has it."""
    text = datetime.datetime.fromtimestamp(float(seconds), datetime.UTC).isoformat()
    return text.removesuffix("+00:00").removesuffix("T00:00:00")
