"""The default selection of a classifier up to format 11."""

from __future__ import annotations

from decentralized.utils.stored.formats import Rules

SMALLEST_BY_INFLUENCE = 0.6


def choose_former_default(rules: Rules, ratio: float, has_consensus: bool) -> str:
    """Return the selection by which each worker keeps this share."""
    is_by_influence = rules.has_influence_selection and ratio >= SMALLEST_BY_INFLUENCE and has_consensus
    return "influence" if is_by_influence else "cover"
