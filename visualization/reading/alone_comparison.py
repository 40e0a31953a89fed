"""Choose how a run compares "alone" with "together": by the most detailed of its records."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.owner_results import OwnerGains, describe_owners, read_gains
from decentralized.visualization.reading.own_table import OwnTable, compare_own_models, describe_own_table


class Verdict(NamedTuple):
    """Hold a real owner's comparison as one sentence. ``kind``: its colour in a report."""

    text: str
    kind: str = ""


AloneComparison = OwnTable | OwnerGains | Verdict | None


def choose_comparison(stages: Sequence[RunFolder], verdict: Verdict | None = None) -> AloneComparison:
    """Return the comparison of a stage, or of one stage for each seed; None where the workers are not owners.

    Runs with personal models have the loss of each test sample. Of other runs, a real owner has its ``verdict``, and a
    simulation has the summaries of its owners.
    """
    return compare_own_models(stages) or verdict or read_gains(stages)


def describe_alone_comparison(comparison: AloneComparison) -> str:
    """Return a comparison as lines for the terminal."""
    if isinstance(comparison, OwnTable):
        return describe_own_table(comparison)
    if isinstance(comparison, OwnerGains):
        return describe_owners(comparison)
    return comparison.text if comparison else ""
