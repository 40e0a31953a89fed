"""How well scores find the labels that were flipped on purpose (``--flip_labels``): the first result of a report."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np

from decentralized.storage.pruning_sentences import spell_method
from decentralized.storage.score_files import read_scores, strip_digest
from decentralized.utils.statistics import measure_detection, share_interval
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.reading.sample_scores import find_scores
from decentralized.visualization.report.html_page import Cell, Table, Text, number

Found = Mapping[str, Mapping[str, float]]  # of each method: see measure_detection
GOOD = 0.8  # an AUROC


def detected(run: Records) -> Found:
    """Of each method whose scores are there how well they find the flipped labels; empty where none were flipped."""
    if not run.bad["flipped"]:
        return {}
    found = {}
    for method in run.scored:
        if strip_digest(method) != method:  # under other options, or by a part of the validation set
            continue
        record = read_scores(find_scores(run.stage, method))
        bad_n = np.isin(record["sample_id"], run.bad["flipped"])
        if bad_n.any():
            found[method] = measure_detection(record["scores"], bad_n)
    return found


def say_detected(found: Found) -> list[Text]:
    """Return the result in a sentence for each method but the random baseline."""
    return [
        Text(
            f"{100 * one['found_as_many']:.0f} % of the lowest-scored samples by {spell_method(method)} have a wrong "
            f"label, and {100 * one['chance']:.0f} % of all samples.",
            "good" if one["auroc"] >= GOOD else "",
        )
        for method, one in found.items()
        if method != "random"
    ]


def say_detected_over_seeds(records: Sequence[Found]) -> list[Text]:
    """Return the same over seeds: means with 95 % intervals."""
    said = []
    for method in records[0]:
        if method == "random" or not all(method in record for record in records):
            continue
        mean, low, high = share_interval([record[method]["found_as_many"] for record in records])
        ends = f" [{100 * low:.0f}, {100 * high:.0f}]" if len(records) > 2 else ""  # that of two seeds is too wide
        area = np.mean([record[method]["auroc"] for record in records])
        text = f"{100 * mean:.0f}{ends} % of the lowest-scored samples by {spell_method(method)} have a wrong label, "
        text += f"and {100 * records[0][method]['chance']:.0f} % of all samples ({len(records)} seeds)."
        said.append(Text(text, "good" if area >= GOOD else ""))
    return said


def table(found: Found) -> list[Table]:
    """All figures, also of the baseline."""
    shares = "found_as_many", "found_10", "found_20"
    rows: list[list[str | Cell]] = [
        [name, *(number(one[key], ".0%") for key in shares), number(one["auroc"], ".3f")] for name, one in found.items()
    ]
    head = ["method", "wrong among as many lowest-scored", "found in the lowest 10 %", "in the lowest 20 %", "AUROC"]
    return [Table("Flipped labels among the lowest scores", head, rows)] if rows else []
