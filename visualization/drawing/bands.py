"""Choose the curves of a panel that show their standard deviation, since many bands would hide each other."""

from __future__ import annotations

from collections.abc import Sequence

MOST_BANDS = 4


def choose_bands(is_control: Sequence[bool]) -> list[bool]:
    """Return which curves get a band: all of a few, otherwise the methods, and none where these are too many."""
    if len(is_control) <= MOST_BANDS:
        return [True] * len(is_control)
    has_few_methods = is_control.count(False) <= MOST_BANDS
    return [has_few_methods and not control for control in is_control]


def describe_bands(seeds: int, has_band: Sequence[bool]) -> list[str]:
    """Return what the curves and the bands of a figure show, for its caption."""
    if seeds < 2:
        return ["one seed"]
    if not any(has_band):
        return [f"mean of {seeds} seeds, without bands because they would hide each other"]
    notes = [f"mean ± standard deviation of {seeds} seeds"]
    if not all(has_band):
        notes.append(f"in a panel with more than {MOST_BANDS} curves, the controls have no band")
    return notes
