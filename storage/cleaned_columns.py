"""Name the columns of the tables that a run gives back. The readers of corrections and of checks know them too."""

from __future__ import annotations

from collections.abc import Collection, Sequence

# The columns that cleaned.csv adds, after corrected_LABEL. They share an ending, such as _2, if a name is taken.
ADDED = ("corrected_probability", "is_checked", "is_removed", "removal_reason")
CALLED_WRONG = "is_called_wrong"  # follows them
SUGGESTS = "; the check suggests "  # in the label_reason of a test sample, before that label
BY_MODEL = "model_suggested"  # the check's copy of its suggestions, which shows the ones that a person has edited
LEAVE_OUT = "leave_out"  # a further column of a sheet, unless the user's table has one of this name


def name_added_columns(names: Collection[str], label: str, added: Sequence[str] = ADDED) -> list[str]:
    """Return free names for the corrected label and for the ``added`` columns."""
    taken = {name.strip().lower() for name in names}
    wanted = ["corrected_class" if label.lower() == "probability" else f"corrected_{label}", *added]
    ending, number = "", 1
    while taken & {f"{name}{ending}".lower() for name in wanted}:
        number += 1
        ending = f"_{number}"
    return [f"{name}{ending}" for name in wanted]
