"""Read JSON and check it against annotations: a damaged file is one line that names file and key, never a traceback.

A kind is str, bool, float, one of the aliases below, a TypedDict or dataclass of kinds, `list[kind]`, `dict[str, kind]`
or `kind | None`. NumPy is loaded when the first list of numbers is read.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Mapping, Sized
from functools import cache, partial
from types import NoneType
from typing import TYPE_CHECKING, Annotated, Any, TypeVar, get_args, get_origin, get_type_hints

from decentralized.storage.formats import check_format
from decentralized.utils.errors import DamagedFile
from decentralized.utils.files import PathLike, parse_json, read_bytes

if TYPE_CHECKING:
    from numpy import ndarray as Array
else:
    Array = Any

T = TypeVar("T")
LARGEST = 1e200  # figures beyond it are as good as infinite: the margins of a plot would overflow
BEYOND = 2**53  # whole numbers from here on are not exact in float64


def damaged(path: PathLike, reason: str) -> DamagedFile:
    """The error for a record that cannot be read."""
    return DamagedFile(f"{path} is damaged ({reason}): restore it, or write it again with --overwrite")


def read_json(path: PathLike) -> dict[str, Any]:
    """The JSON object in a file. Raises UsageError where it is missing, damaged or something else."""
    data = read_bytes(path, limit=math.inf)
    try:
        record = parse_json(data)
    except ValueError as error:
        raise damaged(path, str(error)) from error
    if not isinstance(record, dict):
        raise damaged(path, "it is not a JSON object")
    check_format(path, record)
    return record


def read_lines(path: PathLike) -> list[tuple[dict[str, Any], bytes]]:
    """Read each complete line of a log of rounds, parsed and as its bytes."""
    raw_lines = read_bytes(path, limit=math.inf).splitlines(keepends=True)
    lines = []
    for number, raw in enumerate(raw_lines, start=1):
        try:
            line = parse_json(raw)
            complete = raw.endswith(b"\n") and isinstance(line, dict) and type(line.get("round")) is int
        except ValueError:
            complete = False
        if complete:
            lines.append((line, raw))
        elif number < len(raw_lines):
            raise damaged(path, f"line {number} is not a JSON object with a whole number 'round'")
    return lines


# ---- kinds of values ----------------------------------------------------------------------------


class _Misfit(Exception):
    """A value is not what the message says."""


def _expect(value: T, fits: object, what: str) -> T:
    if not fits:
        raise _Misfit(what)
    return value


def _check_number(value: Any, is_known: bool = False) -> float:
    _expect(value, value is None or isinstance(value, float) or type(value) is int and abs(value) < 2**63, "a number")
    is_finite = value is not None and abs(value) <= LARGEST
    return _expect(value if is_finite else math.nan, is_finite or not is_known, "a number")


def _check_count(value: Any, least: int = 0) -> int:
    return _expect(value, type(value) is int and least <= value < BEYOND, f"a whole number of at least {least}")


def _check_numbers(values: Any, is_known: bool = False, least: float = -math.inf, length: int | None = None) -> Array:
    import numpy as np

    what = f"a list of numbers of at least {least}" if least > -math.inf else "a list of numbers"
    _expect(values, isinstance(values, list | tuple) and not any(isinstance(v, list) for v in values), what)
    array = np.array([np.nan if value is None else value for value in values])
    array = _expect(array, array.dtype.kind in "iuf", what).astype(np.float64)  # no text, objects, numbers over 64 bits
    array[~(np.abs(array) <= LARGEST)] = np.nan
    _expect(array, not (array < least).any() and not (is_known and np.isnan(array).any()), what)
    return _expect(array, length in (None, len(array)), f"of length {length}")


def _check_indices(values: Any) -> Array:
    array = _check_numbers(values, is_known=True)
    fits = ((array >= 0) & (array < BEYOND) & (array == array.round())).all()
    return _expect(array, fits, "a list of whole numbers from 0 on").astype("int64")


def _check_texts(values: Any) -> list[str]:
    return _expect(values, isinstance(values, list) and all(isinstance(v, str) for v in values), "a list of strings")


# Records hold null for a number that was not finite. It comes back as NaN, and is damage in a plain `float`.
Number = Annotated[float, _check_number]
Numbers = Annotated[Array, _check_numbers]  # float64
KnownNumbers = Annotated[Array, partial(_check_numbers, is_known=True)]
Deviations = Annotated[Array, partial(_check_numbers, least=0)]
Ends = Annotated[list[float], lambda values: _check_numbers(values, length=2).tolist()]  # of an interval
Estimate = Annotated[Array, partial(_check_numbers, length=3)]  # a mean, and the ends of its interval
Count = Annotated[int, _check_count]
Positive = Annotated[int, partial(_check_count, least=1)]
Indices = Annotated[Array, _check_indices]  # int64
Ids = Annotated[list[int], lambda values: _check_indices(values).tolist()]
_PLAIN = {
    Any: lambda value: value,
    str: lambda value: _expect(value, isinstance(value, str), "a string"),
    bool: lambda value: _expect(value, isinstance(value, bool), "true or false"),
    float: partial(_check_number, is_known=True),
    list[str]: _check_texts,
}


@dataclasses.dataclass(frozen=True)
class Key:
    """Annotate a field with its key in the file, where {} is the name of the metric, or with what stands for null."""

    name: str = ""
    default: Any = None


class Record:
    """A JSON object. ``name``: its place in the file; ``metric``: the name that is part of some keys."""

    def __init__(self, path: PathLike, values: Any, name: str = "", metric: str = "") -> None:
        self.path = path
        self.values = values
        self.name = name
        self.metric = metric
        self.check(isinstance(values, Mapping), f"{name or 'it'} is not a JSON object")

    def check(self, fits: object, reason: str) -> None:
        """Raise UsageError where something does not fit."""
        if not fits:
            raise damaged(self.path, reason)

    def check_length(self, name: str, values: Sized | None, length: int) -> None:
        """Raise UsageError where a list has another length."""
        self.check(values is None or len(values) == length, f"{name} is not of length {length}")

    def has(self, key: str) -> bool:
        """Return whether there is a value other than null."""
        return self.values.get(key) is not None

    def get(self, key: str, kind: Any) -> Any:
        """Return a value of a kind, which may be `Record`. Raise UsageError where it is missing or of another."""
        self.check(key in self.values or _is_optional(kind), f"{self.name or 'it'} has no '{key}'")
        return self._convert(kind, self.values.get(key), f"{self.name}.{key}" if self.name else key)

    def convert(self, kind: type[T], **known: Any) -> T:
        """Return the object as a TypedDict or dataclass, of which some fields may be known."""
        for field, (annotation, key, has_default) in _list_fields(kind).items():  # type: ignore[arg-type]
            name = (key.name or field).format(self.metric)
            if field in known or (has_default and not self.has(name)):
                continue
            is_stored = self.has(name) or key.default is None
            known[field] = self.get(name, annotation) if is_stored else self._convert(annotation, key.default, name)
        return kind(**known)

    def _convert(self, kind: Any, value: Any, name: str) -> Any:
        origin, parts = get_origin(kind), get_args(kind)
        try:
            if origin is Annotated:
                return parts[1](value) if callable(parts[1]) else self._convert(parts[0], value, name)
            if NoneType in parts:
                return None if value is None else self._convert(parts[0], value, name)
            if kind in _PLAIN:
                return _PLAIN[kind](value)  # type: ignore[operator]
            if origin is list:
                _expect(value, isinstance(value, list), "a list")
                return [self._convert(parts[0], one, f"{name}[{k}]") for k, one in enumerate(value)]
        except _Misfit as misfit:
            raise damaged(self.path, f"{name} is not {misfit}") from None
        part = Record(self.path, value, name, self.metric)
        if origin is dict:
            return {key: part.get(key, parts[1]) for key in value}
        return part if kind is Record else part.convert(kind)


def _is_optional(kind: Any) -> bool:
    return _is_optional(get_args(kind)[0]) if get_origin(kind) is Annotated else NoneType in get_args(kind)


@cache
def _list_fields(kind: type) -> dict[str, tuple[Any, Key, bool]]:
    """List the fields of a class, each with its kind, its key, and whether the class has a default for it."""
    return {
        field: (hint, next((note for note in get_args(hint) if isinstance(note, Key)), Key()), hasattr(kind, field))
        for field, hint in get_type_hints(kind, include_extras=True).items()
    }
