"""The files of a folder with their labels and parts."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from decentralized.data.core.file_search import say_skipped
from decentralized.utils.errors import UsageError

if TYPE_CHECKING:
    import numpy as np
    import pandas as pd

    from decentralized.data.core.arrays import ReadOptions
    from decentralized.data.core.decoded import Decoded
    from decentralized.data.core.sample_ties import Ties


PARTS = {
    "train": "train", "training": "train", "val": "val", "valid": "val", "validation": "val", "dev": "val",
    "test": "test", "testing": "test",
}  # fmt: skip
SUBMISSION = re.compile(r"(sample|example)?[\W_]*submission", re.IGNORECASE)  # the form of an answer, on Kaggle
PART_COLUMNS = ("split", "part", "subset", "set", "fold")
MANIFEST = "manifest.csv"


@dataclass(frozen=True)
class Kind:
    """A kind of files: the data set that reads them, what one and several are called, how their names end, what decodes
    them (None: the data set does), and what to do about a layout that is not clear and about files in other formats."""

    dataset: str
    one: str
    many: str
    suffixes: frozenset[str]
    decode: Callable[[list[str], ReadOptions], Decoded] | None
    advice: str
    convert: str
    digest: Callable[[list[str]], np.ndarray] | None = None  # of the content of files, to draw them by
    test_advice: str = "use folders train/ and test/ to choose them"

    def read(self, files: list[str], options: ReadOptions) -> Decoded:
        """Decode files, of which some may be damaged. Raises UsageError where that is half of them or more: then
        something else is wrong."""
        assert self.decode is not None
        decoded = self.decode(files, options)
        if 2 * len(decoded.damaged) >= len(files):
            first = next(iter(decoded.damaged.values()))
            raise UsageError(f"{len(decoded.damaged):,} of {len(files):,} {self.many} cannot be read: {first}")
        return decoded

    def digest_files(self, files: list[str]) -> np.ndarray:
        """Return a digest of the content of each file, all of which can be read: int64."""
        assert self.digest is not None
        return self.digest(files)

    def say_others(self, files: list[str]) -> tuple[str, ...]:
        """A note on files of other kinds; no note where there are none."""
        return say_skipped(files, f"not an {self.one}", f"files that are not {self.many}")

    def say_damaged(self, path: Path, files: list[str], decoded: Decoded) -> tuple[str, ...]:
        """A note on the files that could not be read; no note where there are none."""
        return say_skipped([files[place] for place in decoded.damaged], "damaged", f"damaged {self.many}", path)


@dataclass(frozen=True)
class Findings:
    """Hold the labels of a sample, the labels of which it is unknown whether it has them, and the labels that no row of
    its table has."""

    labels: frozenset[str]
    unknown: frozenset[str]
    unused: frozenset[str] = frozenset()


@dataclass(frozen=True)
class Sample:
    """A file, its label ('': not known yet) and its part ('': not known yet). ``findings``: its labels, where a table
    has a column for each; then ``label`` is the rarest of them."""

    file: str
    label: str = ""
    part: str = ""
    findings: Findings | None = None


@dataclass
class Found:
    """What a folder holds: samples in the order of their ids, and what a run should print. ``target``: the column
    and the unit of labels that are values. ``is_test_drawn``: nothing says which files are for testing. ``beside``: all
    files of other kinds. ``details``: further columns, by the file of each sample. ``ties``: of texts with persons."""

    samples: list[Sample]
    others: list[str]
    skipped: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    target: tuple[str, str] | None = None
    is_test_drawn: bool = False
    is_labelled_by_tables: bool = False
    beside: list[str] = field(default_factory=list)
    details: pd.DataFrame | None = None
    ties: Ties | None = None

    @property
    def needs_test(self) -> bool:
        """Return whether the test set is still to be drawn, which takes the content of the files."""
        return self.is_test_drawn and all(sample.part != "test" for sample in self.samples)


def get_stem(file: str) -> str:
    """Return a file's name without folders and ending: tables leave out the one or the other."""
    return os.path.splitext(os.path.basename(file))[0]
