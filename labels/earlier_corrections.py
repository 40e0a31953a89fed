"""Carry the corrections of a run into the table of its own check, so that a second review loses none of them.

The table gets two more columns: ``original``, the label in the user's data, and ``leave_out``. The samples that were
left out follow the ranking.

Legend: n training and validation samples, s all samples of the data set, r rows of the table, k samples left out.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import pandas as pd

from decentralized.labels.label_listing import format_cell, name_labels, tabulate_labels
from decentralized.labels.sample_record import TEST, SampleRecord
from decentralized.storage.cleaned_columns import BY_MODEL


def tabulate_for_review(
    check: SampleRecord, classes: Sequence[Any] | None = None, names_s: pd.Index | None = None
) -> pd.DataFrame:
    """Return the table of :func:`tabulate_labels`, with the corrections of the run if it has any. ``names_s``: what the
    program calls each sample of the uncorrected data, the test samples last."""
    job, table = check.run.job, tabulate_labels(check, classes)
    corrections, n = job.corrections, len(job.dataset.targets_n)
    places_r, is_test_r = check.ids_m[check.order_m], check.part_m[check.order_m] == TEST
    if corrections is None:
        places_r[is_test_r] += n
    else:
        places_r[is_test_r] = n + corrections.kept_tests[places_r[is_test_r]]
        is_corrected_s = corrections.is_changed_s | corrections.is_left_out_s
        unranked_k = np.setdiff1d(np.flatnonzero(is_corrected_s), places_r)  # also those outside --max_train
        table = append_rows(table, tabulate_unranked(check, unranked_k, classes))
        places_r = np.concatenate([places_r, unranked_k])
        table["original"] = name_labels(job.dataset.task, corrections.old_labels_s[places_r], classes)
        table["leave_out"] = corrections.is_left_out_s[places_r]
    if names_s is None:
        table["sample"] = np.where(places_r < n, places_r, places_r - n)
    else:
        table["sample"] = names_s[places_r].to_flat_index()
    table[BY_MODEL] = table["suggested"]
    return table


def tabulate_unranked(check: SampleRecord, places_k: np.ndarray, classes: Sequence[Any] | None) -> pd.DataFrame:
    """Return rows for corrected samples that the check has not seen. Validation samples count as training samples."""
    corrections = check.run.job.corrections
    assert corrections is not None
    labels = name_labels(check.run.job.dataset.task, corrections.new_labels_s[places_k], classes)
    parts = np.where(places_k < corrections.first_test, "train", "test")
    sources = [corrections.sources[place] for place in places_k]
    return pd.DataFrame({"part": parts, "source": sources, "label": labels, "suggested": labels})


def append_rows(table: pd.DataFrame, rows: pd.DataFrame) -> pd.DataFrame:
    """Return the table with more rows, and with its ``attrs``."""
    if rows.empty:
        return table
    longer = pd.concat([table, rows], ignore_index=True)
    longer.attrs = table.attrs
    return longer


def list_corrections(table: pd.DataFrame) -> list[dict[str, str]]:
    """Return the run's own corrections among these rows, as rows of a file of corrections."""
    if "original" not in table:
        return []
    is_changed_r = table["original"].map(format_cell) != table["label"].map(format_cell)
    corrections = []
    for row in table[is_changed_r | table["leave_out"]].to_dict("records"):
        names = {name: format_cell(row[name]) for name in ("part", "sample", "source")}
        labels = {"label": format_cell(row["original"]), "suggested": format_cell(row["label"])}
        corrections.append(names | labels | {"leave_out": "yes" if row["leave_out"] else ""})
    return corrections
