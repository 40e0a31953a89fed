"""Read what older versions of a team have stored."""

from __future__ import annotations

WARNING = "warning: "


def find_slips(notes: list[str]) -> list[str]:
    """Return the warnings among the notes of an agreed.json that does not list them under ``slips``."""
    return [note.removeprefix(WARNING) for note in notes if note.startswith(WARNING)]
