"""Say which class each checked cell means: one of the data, a new one, or none."""

from __future__ import annotations

import difflib
import re
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace

from decentralized.data.core.file_search import listed
from decentralized.data.labelling.cheap_labels import MARKS
from decentralized.data.labelling.spellings import match_spellings
from decentralized.extras.checked.checked_rows import CheckedRow
from decentralized.extras.corrections.label_cells import NameIndex, spell_loosely
from decentralized.extras.tables.roles.label_columns import read_classes
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.wording import shortened

FEWEST_OF_NEW_CLASS = 3  # a rarer name that resembles a class is a slip of the pen
ALIKE = 0.65  # two of three letters
WHOLE_FLOAT = re.compile(r"^(-?\d+)\.0+$")  # pandas writes 3.0 for 3 in a column with empty cells


def match_checked_cells(
    rows: Sequence[CheckedRow], names: Sequence[str], missing: Collection[str]
) -> tuple[list[CheckedRow], list[str]]:
    """Return the rows that have a checked label, spelled as the classes ``names`` are, and notes.

    A cell that names a class is a label. Any other is missing if it would be so among the cheap labels. ``missing``:
    the user's own words for that."""
    classes = NameIndex(names)
    others = {cell for cell in {row.checked for row in rows} if not classes.find(cell)}
    spellings, notes = match_spellings(names, others)
    open_cells = {cell for cell in others - spellings.keys() if _is_missing(cell, names, missing)}
    kept = [row for row in rows if row.checked not in open_cells]
    words = listed(sorted(map(shortened, open_cells)), most=3)
    if not kept:
        raise UsageError(f"{name_flag('checked_labels')} has no trusted label yet, but only {words}: fill some in.")
    if open_cells:
        notes.append(
            f"trusted labels with {words} count as missing, so their rows are untrusted ({len(rows) - len(kept):,})"
        )
    return [replace(row, checked=spellings.get(row.checked, row.checked)) for row in kept], notes


def _is_missing(cell: str, names: Sequence[str], missing: Collection[str]) -> bool:
    """Return whether a cell that names no class says that there is no label."""
    if not missing and spell_loosely(cell) in MARKS:
        return True
    labels, _ = read_classes([*names, cell], missing=missing)
    return not labels[-1]


def add_classes(names: Sequence[str], rows: Sequence[CheckedRow]) -> list[str]:
    """Return the classes, followed by those that only checked rows have. Refuse a name that seems to be mistyped."""
    classes = NameIndex(names)
    spellings = [spell_loosely(name) for name in names]
    counts = Counter(spell_loosely(row.checked) for row in rows)
    new_names: dict[str, str] = {}
    for row in rows:
        places, spelling = classes.find(row.checked), spell_loosely(row.checked)
        if len(places) > 1:
            candidates = " or ".join(shortened(names[place]) for place in places)
            raise UsageError(f"{row.where}: {shortened(row.checked)} may be {candidates}: write the exact name.")
        if places:
            continue
        near = difflib.get_close_matches(spelling, spellings, 1, ALIKE)
        if near and counts[spelling] < FEWEST_OF_NEW_CLASS:
            meant = shortened(names[spellings.index(near[0])])
            raise UsageError(f"{row.where}: {shortened(row.checked)} is not a class of the data: did you mean {meant}?")
        new_names.setdefault(spelling, WHOLE_FLOAT.sub(r"\1", row.checked))
    if 2 * sum(counts[spelling] for spelling in new_names) > len(rows):
        unknown = listed(list(new_names.values()), most=3)
        raise UsageError(
            f"{name_flag('checked_labels')}: most trusted labels, such as {unknown}, are no classes of the data: write "
            f"the right class of each trusted row, from {listed(list(names), most=10)}."
        )
    return [*names, *sorted(new_names.values())]
