"""Where sites are: a table of sites with longitude and latitude in degrees, or x and y on a plane."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from decentralized.data.tables.cell_values import decimal_mark, numbers
from decentralized.data.tables.table_files import SAMPLE, Table, plain_name
from decentralized.utils.errors import UsageError

DEGREES = (("longitude", "lon", "long", "lng", "länge", "laengengrad"), ("latitude", "lat", "breite", "breitengrad"))
PLANE = (("x", "easting"), ("y", "northing"))
SITES = ("site", "station", "name", "id", "location", "city", "standort", "messstelle")


def read_places(raw: Table, sites: Sequence[str], who: str) -> tuple[list[tuple[float, float]], bool]:
    """The place of each site, and whether in degrees. Raises UsageError, in one line, for a place that is missing or
    cannot be."""
    for row in range(min(len(raw.cells), SAMPLE)):
        names = [plain_name(cell) for cell in raw.cells.iloc[row]]
        pairs = ([next((n for n in axis if n in names), None) for axis in pair] for pair in (DEGREES, PLANE))
        axes = next((pair for pair in pairs if None not in pair), None)
        if axes is not None and len(names) > 2:
            break
    else:
        raise UsageError(f"{who}: {raw.file} must begin with a line 'site,longitude,latitude' or 'site,x,y'")
    table, degrees = raw.below(row, names), axes[0] in DEGREES[0]
    if "" in names:  # the index of a data frame
        table = replace(table, cells=table.cells.rename(columns={"column 1": ""}))
    others = [name for name in names if name not in axes]
    of_site = table.cells[next((name for name in SITES if name in others), others[0])]
    mark, _ = decimal_mark((table.cells[name] for name in axes), table.separator)
    places = np.stack([numbers(table.cells[name], mark)[0] for name in axes], 1)
    at: dict[str, tuple[float, float]] = {}
    for row, (site, (x, y)) in enumerate(zip(of_site, places.tolist(), strict=True)):
        if not site or not np.isfinite(x + y):
            raise UsageError(f"{who}: {table.where(row)}: expected a site and two numbers")
        if degrees and not (abs(x) <= 360 and abs(y) <= 90):
            raise UsageError(f"{who}: {table.where(row)}: {x:g}, {y:g} is not a valid longitude and latitude")
        if at.setdefault(plain_name(site), (x, y)) != (x, y):
            raise UsageError(f"{who}: {table.where(row)}: the site {site} is duplicated")
    missing = [site for site in sites if plain_name(site) not in at]
    if missing:
        raise UsageError(f"{who}: {raw.file} has no position for {missing[0]}")
    return [at[plain_name(site)] for site in sites], degrees
