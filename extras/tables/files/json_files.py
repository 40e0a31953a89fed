"""Read the records of a JSON file: an array of objects, or an object in each line."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from decentralized.extras.tables.files.limits import check_column_count
from decentralized.utils.errors import UsageError
from decentralized.utils.files import parse_json

Records = list[dict[str, Any]]


def parse_lines(file: Path, text: str) -> tuple[Records, list[int]]:
    """Return the object in each line, and the numbers of these lines. Python writes NaN for a missing number."""
    records, line_numbers = [], []
    for number, line in enumerate(text.split("\n"), start=1):
        if line.strip():
            try:
                records.append(dict(parse_json(line, allows_nan=True)))
            except (TypeError, ValueError) as error:
                raise UsageError(f"{file}, line {number} is not a JSON object ({error})") from error
            check_column_count(file, len(records[-1]))
            line_numbers.append(number)
    return records, line_numbers


def parse_records(file: Path, text: str) -> tuple[Records, list[int]]:
    """Return the records of a .json file, and their numbers. They may be an array, the only array of an object, or
    JSON Lines. Raise UsageError for other content."""
    try:
        content = json.loads(text)
    except (ValueError, RecursionError) as error:
        if getattr(error, "msg", "") == "Extra data":
            return parse_lines(file, text)
        raise UsageError(f"{file} is not valid JSON ({error}): export it again") from error
    arrays = content.values() if isinstance(content, dict) else [content]
    arrays = [array for array in arrays if _has_objects(array)]
    if len(arrays) != 1:
        raise UsageError(
            f'{file} is not one array of records: save it as [{{"label": ...}}, ...], JSON Lines or CSV (in pandas, '
            "with orient='records')"
        )
    return arrays[0], list(range(1, len(arrays[0]) + 1))


def _has_objects(array: Any) -> bool:
    return isinstance(array, list) and bool(array) and all(isinstance(item, dict) for item in array)
