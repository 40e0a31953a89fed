"""A record of a run, every value checked: a damaged file is one line of text, never a traceback."""

from __future__ import annotations

from typing import Any

import numpy as np

from decentralized.utils.errors import UsageError
from decentralized.utils.files import PathLike

LARGEST = 1e200  # figures beyond it are as good as infinite: the margins of a plot would overflow
BEYOND = 2**53  # whole numbers from here on are not exact in float64


def damaged(path: PathLike, reason: str) -> UsageError:
    """The error for a record that cannot be read."""
    return UsageError(f"{path} is damaged ({reason}): restore it, or write it again with --overwrite")


class Record:
    """A JSON object whose values are asked for by key and kind.

    Every question raises UsageError where the value is missing or of another kind; ``name`` is the
    object's place in the file, for the message.
    """

    def __init__(self, path: PathLike, values: Any, name: str = "") -> None:
        self.path, self.name = path, name
        if not isinstance(values, dict):
            raise damaged(path, f"{name or 'it'} is not a JSON object")
        self.values: dict[str, Any] = values

    def has(self, key: str) -> bool:
        """Whether there is a value other than null."""
        return self.values.get(key) is not None

    def text(self, key: str) -> str:
        """A text."""
        return self._expect(isinstance(self._value(key), str), key, "not a string")

    def count(self, key: str, least: int = 0) -> int:
        """A whole number, ``least`` or more."""
        value = self._value(key)
        whole = isinstance(value, int) and not isinstance(value, bool)
        return self._expect(whole and least <= value < BEYOND, key, f"not a whole number of at least {least}")

    def switch(self, key: str) -> bool:
        """True or false."""
        return self._expect(isinstance(self._value(key), bool), key, "neither true nor false")

    def number(self, key: str, known: bool = True) -> float:
        """A number; with ``known=False`` null is one, NaN."""
        number_1 = _numbers([self._value(key)])
        fits = number_1 is not None and not (known and np.isnan(number_1[0]))
        self._expect(fits, key, "not a number")
        assert number_1 is not None
        return float(number_1[0])

    def numbers(self, key: str, length: int | None = None, known: bool = False, least: float = -np.inf) -> np.ndarray:
        """A list of numbers (float64), of this length if one is given; null is NaN unless all must be ``known``."""
        numbers_k = _numbers(self._value(key))
        fits = numbers_k is not None and not (numbers_k < least).any() and not (known and np.isnan(numbers_k).any())
        self._expect(fits, key, "not a list of numbers" + f" of at least {least}" * (least > -np.inf))
        assert numbers_k is not None
        self._expect(length in (None, len(numbers_k)), key, f"not of length {length}")
        return numbers_k

    def table(self, key: str, size: int) -> np.ndarray:
        """As many lists of numbers as each has numbers (float64 [size, size])."""
        rows = self._value(key)
        rows = [_numbers(row) for row in rows] if isinstance(rows, list) else []
        fits = len(rows) == size and all(row is not None and len(row) == size for row in rows)
        self._expect(fits, key, f"not a table of {size} x {size} numbers")
        return np.array(rows)

    def texts(self, key: str) -> list[str]:
        """A list of texts."""
        values = self._value(key)
        fits = isinstance(values, list) and all(isinstance(value, str) for value in values)
        return self._expect(fits, key, "not a list of strings")

    def indices(self, key: str, below: int = BEYOND) -> np.ndarray:
        """A list of whole numbers from 0 on (int64), all under ``below``."""
        numbers_k = self.numbers(key, known=True)
        fits = ((numbers_k >= 0) & (numbers_k < below) & (numbers_k == np.floor(numbers_k))).all()
        self._expect(bool(fits), key, f"not a list of whole numbers from 0 to {below - 1}")
        return numbers_k.astype(np.int64)

    def part(self, key: str) -> Record:
        """A JSON object in this one."""
        return Record(self.path, self._value(key), self._name(key))

    def parts(self, key: str) -> list[Record]:
        """A list of JSON objects."""
        values = self._value(key)
        self._expect(isinstance(values, list), key, "not a list")
        return [Record(self.path, value, f"{self._name(key)}[{k}]") for k, value in enumerate(values)]

    def _value(self, key: str) -> Any:
        if key not in self.values:
            raise damaged(self.path, f"{self.name or 'it'} has no '{key}'")
        return self.values[key]

    def _expect(self, fits: bool, key: str, otherwise: str) -> Any:
        if not fits:
            raise damaged(self.path, f"{self._name(key)} is {otherwise}")
        return self.values[key]

    def _name(self, key: str) -> str:
        return f"{self.name}.{key}" if self.name else key


def _numbers(values: Any) -> np.ndarray | None:
    """A list of numbers and nulls as float64, what is not finite as NaN; None where it is something else."""
    if not isinstance(values, list):
        return None
    try:
        array = np.array([np.nan if value is None else value for value in values])
    except (ValueError, OverflowError):  # lists in the list
        return None
    if array.ndim != 1 or array.dtype.kind not in "iuf":  # text, truth values, objects, numbers of over 64 bits
        return None
    array = array.astype(np.float64)
    return np.where(np.abs(array) <= LARGEST, array, np.nan)
