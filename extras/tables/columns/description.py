"""A column as a run reads it, and what a user may say of it instead."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

FEATURES = ("number", "date", "time", "category")
LABELS = ("classes", "value", "finding")
LEFT_OUT = "left out"
KINDS = (*FEATURES, *LABELS, "owner", "group", "split", LEFT_OUT)
NOTATION = ("mark", "unit", "order", "has_multipliers", "is_past")  # a model that lacks one reads cells without it
OF_DATES = ("days", "month", "weekday", "hour")


class Scale(NamedTuple):
    """The median of a quantity in the training rows, its interquartile range, and about its least and largest value."""

    median: float
    spread: float
    low: float
    high: float


@dataclass(frozen=True)
class Column:
    """Say how a column is read. ``mark``, ``unit`` and ``order``: its notation ('': none was seen). ``absent``: words
    that stand for a missing value (None: the usual ones). ``remark``: why it is left out, or what else to know of it.
    ``is_stated``: the user has said its mark. ``has_multipliers``: 1.2K is 1200. ``is_past``: a year of two digits
    never lies in the future.

    The training rows add its categories (``values``), whether a feature says that it is missing (``has_gaps``), and a
    scale for each of its quantities. ``is_cut``: a number beyond the ends of its scale counts as the nearer end."""

    name: str
    kind: str
    mark: str = ""
    unit: str = ""
    order: str = ""
    absent: tuple[str, ...] | None = None
    remark: str = ""
    is_stated: bool = False
    values: tuple[str, ...] = ()
    has_gaps: bool = False
    scales: tuple[Scale, ...] = ()
    is_cut: bool = False
    has_multipliers: bool = False
    is_past: bool = False

    @property
    def quantities(self) -> list[str]:
        """Return the names of its features that are not 1 or 0."""
        if self.kind == "date":
            return [f"{self.name}: {part}" for part in OF_DATES[: max(3, len(self.scales))]]
        return [] if self.kind == "category" else [self.name]

    @property
    def features(self) -> list[str]:
        """Return the names of all its features."""
        names = self.quantities + [f"{self.name} = {value}" for value in self.values]
        if self.has_gaps:
            names.append(f"{self.name} is missing")
        return names

    def record(self) -> dict[str, Any]:
        """Return what a model keeps of it. That is no remark, which may quote a cell."""
        record: dict[str, Any] = {"name": self.name, "kind": self.kind}
        record |= {key: value for key in NOTATION if (value := getattr(self, key))}
        if self.absent is not None:
            record["absent"] = list(self.absent)
        if self.kind == "category":
            return record | {"values": list(self.values)}
        if self.is_cut:
            record["cut"] = True
        return record | {"missing": self.has_gaps, "scales": [list(scale) for scale in self.scales]}


def read_column(record: Mapping[str, Any] | str) -> Column:
    """Return the column that a model has recorded, in any format; a bare name is a number."""
    if isinstance(record, str):
        return Column(record, "number")
    notation = {key: record[key] for key in NOTATION if key in record}
    return Column(
        record["name"], record["kind"], **notation, absent=tuple(record["absent"]) if "absent" in record else None,
        values=tuple(record.get("values", ())), has_gaps=record.get("missing", False),
        scales=tuple(Scale(*scale) for scale in record.get("scales", ())), is_cut=record.get("cut", False),
    )  # fmt: skip


def name_parts(record: Mapping[str, Any] | str) -> list[str]:
    """Return the names of the features of a recorded column."""
    return read_column(record).features


@dataclass(frozen=True)
class Choice:
    """Hold what a user says of a column; '' and None leave it to its cells."""

    kind: str = ""
    mark: str = ""
    unit: str | None = None
    order: str = ""
    absent: tuple[str, ...] | None = None
    has_multipliers: bool | None = None
    is_past: bool | None = None
