"""Find the file that a row of a table means, where several folders have a file of its name."""

from __future__ import annotations

import os
import re
import unicodedata
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path

from decentralized.data.core.file_search import listed
from decentralized.data.labelling.part_names import find_parts
from decentralized.data.labelling.sample_list import PARTS, get_stem
from decentralized.utils.errors import UsageError


def split_path(path: str) -> list[str]:
    """Return the names in a path of any system, in one spelling."""
    return re.split(r"[/\\]", unicodedata.normalize("NFC", path).lower())


def list_places(names: Iterable[str]) -> set[str]:
    """Return the names of folders or tables, and the parts that they mention."""
    return {place for name in names for place in (name, *find_parts(name))}


class FileIndex:
    """The files below a folder by their stems, each with the places in which it lies."""

    def __init__(self, root: Path, files: Sequence[str]):
        self.root = root
        self.places = {file: list_places(split_path(os.path.relpath(file, root))[:-1]) for file in files}
        self.files_by_stem: dict[str, list[str]] = defaultdict(list)
        for file in files:
            self.files_by_stem[get_stem(file)].append(file)
        first, *others = self.places.values()
        self.telling_places = first.union(*others) - first.intersection(*others)

    def find_file(self, stem: str, cell: str, row: Iterable[str], table: Path) -> str:
        """Return the file that a cell names, or '' if it is missing. Raises UsageError if several files fit.

        The folders in the cell decide, then the folder and name of the table, then a cell such as 'train' in the row.
        """
        in_cell = list_places(split_path(cell)[:-1])
        in_table = list_places(split_path(os.path.relpath(table.with_suffix(""), self.root)))
        in_row = {PARTS.get(word, word) for word in map(str.lower, row) if not word.isdecimal()}  # 1 may be a label
        files = self.files_by_stem[stem]
        for hints in (in_cell, in_table, in_row):
            if places := hints & self.telling_places:
                files = [file for file in files if places <= self.places[file]]
                if len(files) < 2:
                    break
        files = [file for file in files if split_path(file)[-1] == split_path(cell)[-1]] or files  # 1.png or 1.jpg
        if len(files) > 1:
            names = listed([os.path.relpath(file, self.root) for file in files], most=3)
            raise UsageError(f"{table}: {cell!r} fits several files ({names}): write such paths into the table")
        return files[0] if files else ""
