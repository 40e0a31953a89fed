"""Cells that are no plain values: lists, objects and the bytes of files.

A file with types holds them as they are, and a CSV file as a program has printed them. Both give the same values here.
Every cell is a string, so such a cell is a string that carries its value.
"""

from __future__ import annotations

import ast
import base64
import hashlib
import json
import re
import warnings
from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from numbers import Real
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.core.held_files import HeldFile
from decentralized.extras.tables.files.cell_values import MISSING, Cells, are_plain

HALVES = re.compile("[\ud800-\udfff]")  # of letters that programs cut in two, such as emojis: no text can hold them
PRINTED = re.compile(r"""\[.*\]|\{.*\}|b'.*'|b".*"|\('.*',?\)|(?:tensor|array)\((?P<list>\[.*\])[^\]]*\)""", re.DOTALL)
DATA_URL = re.compile(r"data:(?:image|audio)/[\w.+-]+;base64,([A-Za-z0-9+/]+={0,2})")  # a file in JSON
QUOTED = re.compile(r"'([^']*)'")
NUMPY_WORDS = re.compile(r"\['[^']*'(?:\s+'[^']*')+\]")  # ['a' 'b'], which Python would read as ['ab']
NUMPY_NUMBERS = re.compile(r"\[[\d\s.eE+na-]+\]")  # [0.1 0.2], or [0.1 ... 0.9] where NumPy has shortened it
NUMPY_SCALAR = re.compile(r"\bnp\.\w+\(([^()]*)\)")  # np.float32(0.1)
CONTAINERS = (list, tuple, set, frozenset, Mapping, bytes)
LONG_VECTOR = 32  # numbers, beyond which printing them would take longer than reading the file
FEW_CELLS = 20  # that tell whether a column is nested
BEGINNING = 1024  # bytes, among which a file has a zero and a text has none


class NestedCell(str):
    """Stand for a list or an object, which is its ``value``. Equal values have equal texts."""

    value: Any

    @classmethod
    def hold(cls, value: Any) -> NestedCell:
        """Return the cell of a value from :func:`simplify`."""
        is_long = isinstance(value, np.ndarray) and value.size > LONG_VECTOR
        cell = cls(f"<{value.size}-numbers-{_digest(value.tobytes())}>" if is_long else write_json(value))
        cell.value = value
        return cell


def write_cell(value: Any) -> str:
    """Return a value as the text of a cell. Lists and bytes are printed, as formats before 13 read them."""
    if isinstance(value, np.ndarray):  # a list of Parquet's
        value = value.tolist()
    if isinstance(value, bytes):
        value = value.decode(errors="replace")
    if value is None or value is pd.NaT or value is pd.NA or value != value:
        return ""
    if isinstance(value, float | np.floating) and float(value).is_integer() and abs(float(value)) < 1e15:
        return str(int(value))
    if hasattr(value, "isoformat"):
        return value.isoformat().removesuffix("T00:00:00")
    return HALVES.sub("\ufffd", str(value)).strip()


def write_json(value: Any) -> str:
    """Return a nested value in full."""

    def convert(item: Any) -> Any:
        return item.tolist() if isinstance(item, np.ndarray | np.generic) else write_cell(item)

    return HALVES.sub("\ufffd", json.dumps(value, default=convert, ensure_ascii=False, separators=(",", ":")))


def write_in_full(cell: str) -> str:
    """Return a cell for the user's own files, with all numbers of a vector."""
    return write_json(cell.value) if isinstance(cell, NestedCell) else cell


def is_nested_type(kind: type) -> bool:
    """Return whether values of a type are no plain ones. Arrays and tensors have a length and a shape."""
    is_array = hasattr(kind, "shape") and hasattr(kind, "__len__") and not issubclass(kind, np.generic)
    return is_array or issubclass(kind, (*CONTAINERS, NestedCell, HeldFile))


def hold_cells(values: Iterable[Any]) -> np.ndarray:
    """Return the cells of some values, of which any may be nested."""
    return np.fromiter(map(hold_cell, values), dtype=object)


def hold_cell(value: Any) -> str:
    """Return a value as a cell: a :class:`NestedCell`, a :class:`HeldFile`, or the text of a plain value."""
    value = simplify(value)
    if isinstance(value, NestedCell | HeldFile):
        return value
    return NestedCell.hold(value) if isinstance(value, list | dict | np.ndarray) else write_cell(value)


def simplify(value: Any) -> Any:
    """Return a value in which containers are lists, dictionaries or arrays of numbers, and bytes are texts or files."""
    if isinstance(value, str | Real) or not is_nested_type(type(value)):
        return value
    if isinstance(value, bytes):
        return hold_bytes(value)
    if isinstance(value, Mapping):
        if "bytes" in value and value.keys() <= {"bytes", "path"}:  # an image or a clip of Hugging Face
            return simplify(value["bytes"] or value.get("path"))
        return {str(key): simplify(item) for key, item in value.items()}
    if isinstance(value, set | frozenset):
        return sorted(value, key=str)
    if isinstance(value, list | tuple) and not _is_long_vector(value):
        return list(map(simplify, value))
    array = np.asarray(value)
    if array.ndim == 0:
        return array.item()
    return array if array.dtype.kind in "biuf" else list(map(simplify, array))


def _is_long_vector(items: list[Any] | tuple[Any, ...]) -> bool:
    return len(items) > LONG_VECTOR and set(map(type, items)) <= {int, float}


def hold_bytes(content: bytes, hold: Callable[[str, bytes], HeldFile] = HeldFile.hold) -> str:
    """Return bytes as the text that they spell, or else as a file."""
    if b"\0" not in content[:BEGINNING]:
        return write_cell(content)
    return hold(f"<{len(content)}-bytes-{_digest(content)}>", content)


def _digest(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=8).hexdigest()


def read_cell(cell: str) -> Any:
    """Return the list, object or file that a cell holds or spells; any other cell as it is."""
    if isinstance(cell, NestedCell):
        return cell.value
    if (url := DATA_URL.fullmatch(cell)) and len(url[1]) % 4 == 0:
        return hold_bytes(base64.b64decode(url[1]))
    printed = PRINTED.fullmatch(cell)
    if not printed:
        return cell
    try:
        return simplify(_parse(printed["list"] or cell))
    except (ValueError, SyntaxError, TypeError, RecursionError, MemoryError):  # such as [deleted]
        return cell


def _parse(text: str) -> Any:
    """Return what JSON, Python or NumPy has printed. Raise an error for other texts."""
    try:
        return json.loads(text)
    except ValueError:
        text = NUMPY_SCALAR.sub(r"\1", text)
    if NUMPY_WORDS.fullmatch(text):
        return QUOTED.findall(text)
    if NUMPY_NUMBERS.fullmatch(text):
        words = text[1:-1].split()
        return words if "..." in words else list(map(float, words))
    with warnings.catch_warnings(action="ignore"):  # of backslashes
        return ast.literal_eval(text)


def has_nested_cells(column: Cells) -> bool:
    """Return whether most of the first filled cells of a column hold or spell nested values."""
    if column.dtype.kind != "O":
        return False
    first_cells = np.asarray(column)[:FEW_CELLS].tolist()
    if are_plain(first_cells) and 2 * sum(map(MISSING.__contains__, first_cells)) <= len(first_cells):
        return False
    cells = list(islice((cell for cell in np.asarray(column) if cell and cell.lower() not in MISSING), FEW_CELLS))
    nested_count = sum(isinstance(cell, HeldFile) or read_cell(cell) is not cell for cell in cells)
    return 2 * nested_count > len(cells)


def list_texts(value: Any) -> list[str]:
    """Return all texts inside a nested value, in their order."""
    if isinstance(value, list | dict):
        items = value.values() if isinstance(value, dict) else value
        return [text for item in items for text in list_texts(item)]
    return [value] if isinstance(value, str) and not isinstance(value, HeldFile) else []
