"""Read a list with a path and a class in each line. Both may contain commas and blanks, so it is no ordinary table."""

from __future__ import annotations

import re
from collections.abc import Collection
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.labelling.sample_list import get_stem
from decentralized.extras.tables.files.table_files import Table, text_of

LINE = re.compile(r"(?P<path>[^\t]+?\.[A-Za-z]\w{1,3}) +(?P<label>[^\t]+)")  # the path ends with its extension


def read_path_list(file: Path, stems: Collection[str]) -> Table | None:
    """Return the two columns of such a list, if its paths name files of these ``stems``. Return None for other texts,
    and for plain columns between blanks, which may be more than two."""
    lines = {number: line.strip() for number, line in enumerate(text_of(file).split("\n"), 1) if line.strip()}
    rows = [match.groups() for line in lines.values() if (match := LINE.fullmatch(line))]
    if not rows or len(rows) < len(lines):
        return None
    has_odd_paths = any(re.search(r"[ ,;|]", path) for path, _ in rows)
    has_even_columns = len({len(label.split()) for _, label in rows}) == 1
    if has_even_columns and not has_odd_paths:
        return None
    if not any(get_stem(path.replace("\\", "/")) in stems for path, _ in rows):
        return None
    return Table(file, pd.DataFrame(rows, dtype=object), np.array(list(lines)), " ")
