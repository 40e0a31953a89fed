"""How the typed cells of a file become text. A stored model reads new rows as it has read its training rows."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any


@dataclass(frozen=True)
class CellStyle:
    """Say which cells lose their meaning. A new training takes the defaults.

    prints_nested: lists, objects and bytes are read as Python prints them, and not as vectors, labels and files
    is_inexact: durations in sheets, long whole numbers in Parquet, and short years and weights in ARFF are not restored
    reads_one_sheet: sheets with the same header are not joined
    """

    prints_nested: bool = False
    is_inexact: bool = False
    reads_one_sheet: bool = False


USUAL_STYLE = CellStyle()


def recall_style(reading: Mapping[str, Any]) -> CellStyle:
    """Return the style that the ``reading`` of a model asks for."""
    return CellStyle(**{field.name: bool(reading.get(field.name)) for field in fields(CellStyle)})
