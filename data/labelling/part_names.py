"""Check the cells that name the parts of the data, and say what follows where only two parts are given."""

from __future__ import annotations

import difflib
import warnings
from collections import Counter
from collections.abc import Iterable, Mapping

from decentralized.data.labelling.sample_list import PARTS
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, NoteKind

THREE_PARTS = "give train, val and test (as folders, files, a column split or keys of a dictionary)"
VALIDATION_AS_TEST = Note(
    "the validation samples are the test set: their labels judge the result, and held-out training labels decide the "
    f"scores; to choose both, {THREE_PARTS}",
    NoteKind.VALIDATION_AS_TEST,
)
WITHOUT_TEST = (
    "the validation labels decide the scores, but these held-out training labels judge the result; to choose both, "
    f"{THREE_PARTS}"
)
WITHOUT_VALIDATION = (
    "there is no validation set: held-out training labels decide the scores, and the test labels judge the result; to "
    f"choose both, {THREE_PARTS}"
)


class MistypedPart(UsageError):
    """A cell was meant to name a part, but does not."""


def check_part_cells(
    column: str, cells: Iterable[str], places: Iterable[str], parts: Mapping[str, str] = PARTS
) -> None:
    """Name the first cell that is no part, in a column that seems to hold parts. ``places``: where each cell lies.

    Raises :class:`MistypedPart` for a slip. A further part that is meant, such as 'unsupervised', gets a warning."""
    cells = list(cells)
    counts = Counter(cell.lower() for cell in cells if cell)
    named_parts = {parts[word] for word in counts if word in parts}
    training_count = sum(count for word, count in counts.items() if parts.get(word) == "train")
    if len(named_parts) < 2 and 2 * training_count <= counts.total():
        return
    for cell, place in zip(cells, places, strict=True):
        word = cell.lower()
        if not word or word in parts:
            continue
        fact = f"{place}: {cell[:40]!r} in the column {column!r} is not train, val or test"
        if counts[word] == 1 or difflib.get_close_matches(word, list(parts)):
            raise MistypedPart(f"{fact}: correct it")
        warnings.warn(f"{fact}, so this column does not split the data: rename or delete such rows", stacklevel=2)
        return
