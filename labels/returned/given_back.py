"""Give the user's data back: cleaned.csv with the corrected labels, and to_check.csv, a sheet for the next checks.

Legend: s training, validation and test samples of the data set, in this order; k some of them; G groups.
"""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.core.sample_groups import list_given_parts, list_groups
from decentralized.labels.checked_samples import can_refit
from decentralized.labels.returned.cleaned_table import tabulate_cleaned
from decentralized.labels.returned.row_verdicts import list_corrected_labels, list_labels
from decentralized.labels.returned.user_rows import UserData
from decentralized.labels.sample_record import SampleRecord
from decentralized.storage.cleaned_columns import LEAVE_OUT
from decentralized.storage.cleaned_files import write_sparing_edits
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.random import numpy_rng
from decentralized.visualization.spreadsheet import encode_table, write_table

FIRST_CHECKS = 400  # random samples, half for validation and half for testing
FURTHER_CHECKS = 200  # the least certain samples


def write_user_files(record: SampleRecord) -> list[str]:
    """Write both files, and return lines that name them."""
    data = read_user_data(record)
    path = write_sparing_edits(RunFolder(record.run.folder).cleaned_path, encode_table(tabulate_cleaned(data, record)))
    return [f"cleaned data: {path}", *write_next_checks(data, record)]


def read_user_data(record: SampleRecord) -> UserData:
    """Return the rows of a record as the user gave them."""
    job = record.run.job
    given = {i: change.given_label for i, change in record.changes.items() if change.given_label is not None}
    return UserData(job, {job.dataset.sources[i]: job.dataset.task.names[label] for i, label in given.items()})


def write_next_checks(data: UserData, record: SampleRecord) -> list[str]:
    """Write to_check.csv if samples are left to check, and return a line that names it."""
    job, folder = record.run.job, record.run.folder
    rows = tabulate_sheet(data, record)
    lines = []
    if count := sum(not row[1] and row[0] not in data.left_out for row in rows[1:]):
        path = write_sheet(RunFolder(folder).sheet_path, rows)
        samples = f"{count:,} random samples"
        advice = "fill in its column checked, and give this file to a new run as --checked_labels"
        if can_refit(job):
            samples = f"the {count:,} least certain samples"
            advice += "; your earlier checks stay, and the new ones are used only for training"
        lines.append(f"to verify next, {samples}: {path} ({advice})")
    return lines


# ---- to_check.csv ---------------------------------------------------------------------------------------------------


def tabulate_sheet(data: UserData, record: SampleRecord) -> list[list[str]]:
    """Return the header, the samples to check next, and the earlier checks with their parts."""
    is_checked_s = np.array([source in data.checked_parts for source in data.sources])
    group_s = list_groups(data.job.dataset)
    if can_refit(data.job):
        _, confidence_s = list_corrected_labels(record)
        confidence_s[record.places_m[list(record.judgement.strays)]] = 0
        open_k, parts = choose_uncertain_samples(group_s, np.where(is_checked_s, np.nan, confidence_s))
    else:
        open_k, parts = draw_random_samples(group_s, (list_given_parts(data.job.dataset) == "") & ~is_checked_s)
    checked_k = np.flatnonzero(is_checked_s)
    places_k = np.concatenate([open_k, checked_k])
    sources = [data.sources[place] for place in places_k]
    names, labels_s = data.job.dataset.task.names, list_labels(data.job)
    columns = {
        "source": sources,
        "checked": [""] * len(open_k) + [data.spell(names[labels_s[place]]) for place in checked_k],
        **data.show_samples(places_k),
        "label": [data.spell(data.labels[source]) for source in sources],
        "split": parts + [data.checked_parts[data.sources[place]] for place in checked_k],
    }
    if data.left_out or record.judgement.strays:
        columns[LEAVE_OUT] = [""] * len(sources)
    rows = [list(columns), *map(list, zip(*columns.values(), strict=True))]
    for source, (name, part) in data.unused_checks.items():
        cells = {"source": source, "checked": data.spell(name), "label": data.spell(data.labels[source]), "split": part}
        rows.append([cells.get(column, "") for column in columns])
    for source in sorted(data.left_out):
        rows.append([{"source": source, LEAVE_OUT: "yes"}.get(column, "") for column in columns])
    return rows


def draw_random_samples(group_s: np.ndarray, is_free_s: np.ndarray) -> tuple[np.ndarray, list[str]]:
    """Return the samples [k] of some random groups, and their parts. The groups validate and test in turns, so that a
    person may stop early."""
    free_groups = np.setdiff1d(group_s, group_s[~is_free_s])
    drawn = numpy_rng("samples to check").permutation(free_groups)[: len(free_groups) // 2]
    open_k, turn_k = take_groups(group_s, drawn, FIRST_CHECKS, fewest_groups=2)
    return open_k, [("val", "test")[turn % 2] for turn in turn_k]


def choose_uncertain_samples(group_s: np.ndarray, confidence_s: np.ndarray) -> tuple[np.ndarray, list[str]]:
    """Return the samples [k] of the least certain groups, and their parts. A confidence of NaN excludes a sample."""
    judged_k = np.flatnonzero(~np.isnan(confidence_s))
    confidence_G = pd.Series(confidence_s[judged_k]).groupby(group_s[judged_k]).mean()
    ranking_G = confidence_G.sort_values(kind="stable").index.to_numpy()
    chosen_k, _ = take_groups(group_s[judged_k], ranking_G, FURTHER_CHECKS, fewest_groups=1)
    return judged_k[chosen_k], ["train"] * len(chosen_k)  # they are no random sample, so they must not judge


def take_groups(
    group_s: np.ndarray, order_G: np.ndarray, count: int, fewest_groups: int
) -> tuple[np.ndarray, np.ndarray]:
    """Take whole groups in this order, until they have ``count`` samples. Return these [k], and their groups' turns."""
    turn_s = pd.Index(order_G).get_indexer(group_s)
    total_G = np.bincount(turn_s[turn_s >= 0]).cumsum()
    group_count = max(fewest_groups, int(np.searchsorted(total_G, count)) + 1)
    taken_k = np.flatnonzero((turn_s >= 0) & (turn_s < group_count))
    taken_k = taken_k[np.argsort(turn_s[taken_k], kind="stable")]
    return taken_k, turn_s[taken_k]


def write_sheet(path: Path, rows: list[list[str]]) -> Path:
    """Write a sheet, and return its path. A file with other content may be someone's work, and stays."""
    first_path = path
    number = 1
    content = encode_table(rows)
    while path.exists() and path.read_bytes() != content:
        number += 1
        path = first_path.with_stem(f"{first_path.stem}_{number}")
    write_table(path, rows)
    return path
