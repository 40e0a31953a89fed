"""``python -m benchmarks.scores.trust --only cascade`` or ``--only accuracy``: fewer trainings, and a row for each
seed.

Legend: M groups, g samples of a group.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from typing import Any

from decentralized.benchmarks.common import format_interval
from decentralized.benchmarks.tables import Table
from decentralized.scoring.audit import measure_changes
from decentralized.scoring.retrain import draw_groups
from decentralized.scoring.stage1 import Stage1
from decentralized.utils.statistics import lds


def measure_cascade(stage1: Stage1, fractions: Sequence[float]) -> dict[str, dict[str, list[float]]]:
    """Return the LDS of ``cascade`` and its interval for each removed share, without the other parts of an audit."""
    found = {}
    for fraction in fractions:
        stage1.config = dataclasses.replace(stage1.config, audit_fraction=fraction, audit_queries=0)
        groups_Mg = draw_groups(stage1)
        predicted_M = stage1.scores("cascade")[0][groups_Mg].sum(1).numpy()
        value, interval = lds(predicted_M, measure_changes(stage1, groups_Mg)[0])
        found[str(fraction)] = {"cascade": [value, *interval]}
    return found


def tabulate_seeds(lines: Sequence[dict[str, Any]], fractions: Sequence[float]) -> Table:
    """Return the accuracy or perplexity of each setting and seed, and the LDS of ``cascade`` with its interval."""
    metric = "perplexity" if "perplexity" in lines[0] else "accuracy"
    rows = []
    for line in lines:
        cells = [format_interval(line["lds"][str(fraction)]["cascade"]) for fraction in fractions]
        rows.append([line["setting"], str(line["seed"]), f"{line[metric]:.3f}", *cells])
    return Table(["setting", "seed", f"test {metric}", *(f"LDS of cascade, {100 * f:g} %" for f in fractions)], rows)
