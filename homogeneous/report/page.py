"""The report of ``python -m homogeneous``: where a walking model goes."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from decentralized.storage.run_files import read_record
from decentralized.storage.run_result import spell_metric
from decentralized.visualization.plots.figures import find_pictures
from decentralized.visualization.report.html_page import Cell, Report, Section, Table, Text, number
from decentralized.visualization.report.page_frame import list_last_sections, make_page

FEWEST_EPISODES = 6  # of fewer, one of two equal policies wins all in over 5 % of comparisons
TOO_FEW_EPISODES = f"no verdict: that needs at least {FEWEST_EPISODES} test episodes for each policy"


def report_of_walks(folder: Path) -> Report:
    """The report of ``python -m homogeneous``. Raises UsageError where a record is damaged."""
    record = read_record(folder / "policies.json", "policies", "goal", "max_hops", "metric", "seeds")
    words, policies = spell_metric(record["metric"]), record["policies"]
    said = [
        Text(
            f"{len(policies)} policies for the next worker, {len(record['seeds'])} test episodes each, until {words} "
            f"on validation samples is {record['goal']:g} or after {record['max_hops']} hops."
        )
    ]
    less = record.get("reduction") or {}
    has_verdict = len(record["seeds"]) >= FEWEST_EPISODES
    if not has_verdict:
        said.append(Text(f"{TOO_FEW_EPISODES.capitalize()}.", "unknown"))
    for name in ("agent", "gradient"):
        if has_verdict and name in less:
            share, (low, high) = less[name]["total"], less[name]["total_interval"]
            text = f"{name} needs {_share(share, low, high)} less than the random policy (hops and weighted distance)."
            if low > 0:
                said.append(Text(text, "good"))
            else:
                said.append(Text(text, "bad" if high < 0 else "unknown"))
    rows = []
    for name, one in policies.items():
        means = [number(float(np.mean(one[key])), ".3g") for key in ("counted", "cost", "total")]
        found = less.get(name)
        saved = Cell("–")
        if found and has_verdict:
            saved = Cell(_share(found["total"], *found["total_interval"]), found["total"])
        rows.append([name, *means, number(float(np.mean(one["reached"])), ".0%"), saved])
    head = ["policy", "hops", "distance", "hops and weighted distance", "goal reached", "less than random, 95 %"]
    drawn = find_pictures(folder / "plots")
    sections = [
        Section("Policies", [Table("Means over test episodes", head, rows), *drawn.get("Policies", [])]),
        Section("One episode", drawn.get("One episode", [])),
        Section("Learning", drawn.get("Learning", [])),
        *list_last_sections(folder, "homogeneous"),
    ]  # fmt: skip
    return make_page(folder, "homogeneous", said, sections, {"policies": record})


def _share(share: float, low: float, high: float) -> str:
    return f"{share:.0%} [{low:.0%}, {high:.0%}]".replace("-", "−")
