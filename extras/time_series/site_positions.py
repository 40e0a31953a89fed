"""Where sites are: a table of sites with longitude and latitude in degrees, or x and y on a plane."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Collection, Mapping, Sequence

import numpy as np

from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.notation import choose_marks, parse_amounts, spell_value
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import plain_name

DEGREES = (("longitude", "lon", "long", "lng", "länge", "laengengrad"), ("latitude", "lat", "breite", "breitengrad"))
PLANE = (("x", "easting"), ("y", "northing"))
SITES = ("site", "station", "name", "id", "location", "city", "standort", "messstelle")
SIGNS = ({"": 1, "E": 1, "W": -1}, {"": 1, "N": 1, "S": -1})  # of what follows a longitude and a latitude


def read_places(raw: Table, sites: Sequence[str], who: str) -> tuple[list[tuple[float, float]], bool]:
    """Return the position of each site, and whether it is in degrees. Raise UsageError for a position that is missing
    or invalid. ``who`` begins the message."""
    table = name_table(raw, wanted=[name for axis in (*DEGREES, *PLANE) for name in axis])
    written_names = {plain_name(name): name for name in table.cells}
    axes = _find_axes(written_names, DEGREES) or _find_axes(written_names, PLANE)
    if axes is None or len(written_names) < 3:
        raise UsageError(f"{who}: {raw.file} must begin with a line 'site,longitude,latitude' or 'site,x,y'")
    other_names = {name: written for name, written in written_names.items() if name not in axes}
    row_sites = _read_site_column(table, other_names, sites)
    is_in_degrees = axes[0] in DEGREES[0]
    row_places = _read_axes(table, [written_names[name] for name in axes], is_in_degrees)
    return match_places(table, row_sites, row_places, sites, is_in_degrees, who, _spell_site), is_in_degrees


def _find_axes(column_names: Collection[str], axis_synonyms: Sequence[Sequence[str]]) -> list[str] | None:
    """Return the column of each axis, by the first of its synonyms that the table has; None if an axis has none."""
    axes = []
    for synonyms in axis_synonyms:
        matches = [name for name in synonyms if name in column_names]
        if not matches:
            return None
        axes.append(matches[0])
    return axes


def _read_site_column(table: Table, written_names: Mapping[str, str], sites: Sequence[str]) -> list[str]:
    """Return the cells of the column that names most of the ``sites``. In a tie, a usual title such as 'station' wins.

    ``written_names`` maps the plain name of each candidate to its name in the table."""
    usual_names = [name for name in SITES if name in written_names]
    columns: list[list[str]] = [table.cells[written_names[name]].tolist() for name in (*usual_names, *written_names)]
    wanted_sites = set(map(_spell_site, sites))
    return max(columns, key=lambda cells: len(wanted_sites & set(map(_spell_site, cells))))


def _spell_site(name: str) -> str:
    return plain_name(spell_value(name))


def _read_axes(table: Table, axes: list[str], is_in_degrees: bool) -> np.ndarray:
    """Return the two numbers of each row; one that is not finite where a cell has none."""
    parsed = {name: parse_amounts(table.cells[name], table.separator, table.types.get(name) == "number")
              for name in axes}  # fmt: skip
    marks, columns = choose_marks({name: amounts.counts for name, amounts in parsed.items()}), []
    for (name, amounts), signs in zip(parsed.items(), SIGNS, strict=True):
        mark, is_guess = marks[name]
        if is_in_degrees:  # which have no thousands
            point_R, comma_R = amounts.by_mark["."], amounts.by_mark[","]
            units = [""] * len(point_R) if amounts.unit_R is None else amounts.unit_R
            sign_R = np.array([signs.get(unit.strip("° ").upper(), np.nan) for unit in units])
            columns.append(sign_R * np.where(np.abs(point_R) < np.abs(comma_R), point_R, comma_R))
            continue
        columns.append(amounts.read(mark, amounts.counts.unit))
        if is_guess:
            warnings.warn(
                f"{table.file}: {amounts.counts.doubt} in the column {name!r} can be a fraction or thousands, and is "
                f"read with the decimal mark {mark!r}: write it with another number of digits if that is wrong",
                stacklevel=2,
            )
    return np.stack(columns, 1)


def match_places(
    table: Table, of_site: Sequence[str], places: np.ndarray, sites: Sequence[str], degrees: bool, who: str,
    spell: Callable[[str], str],
) -> list[tuple[float, float]]:  # fmt: skip
    """Return the place of each site, by the site and the place of each row. ``spell``: a name as it is compared."""
    at: dict[str, tuple[float, float]] = {}
    for row, (site, (x, y)) in enumerate(zip(of_site, places.tolist(), strict=True)):
        if not site or not np.isfinite(x + y):
            raise UsageError(f"{who}: {table.where(row)}: expected a site and two numbers")
        if degrees and not (abs(x) <= 360 and abs(y) <= 90):
            raise UsageError(f"{who}: {table.where(row)}: {x:g}, {y:g} is not a valid longitude and latitude")
        if at.setdefault(spell(site), (x, y)) != (x, y):
            raise UsageError(f"{who}: {table.where(row)}: the site {site} is duplicated")
    missing = [site for site in sites if spell(site) not in at]
    if missing:
        raise UsageError(f"{who}: {table.file} has no position for {missing[0]}")
    return [at[spell(site)] for site in sites]
