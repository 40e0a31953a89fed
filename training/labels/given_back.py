"""Give the user's data back: cleaned.csv with the corrected labels, and to_check.csv, a sheet for the next checks.

Legend: s training, validation and test samples of the data set, in this order; k some of them; G groups.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import numpy as np
import pandas as pd
import torch

from decentralized.data.annotations.label_copies import ADDED, CALLED_WRONG, find_added_columns, name_added_columns
from decentralized.data.checked.checked_parts import list_given_parts, list_groups
from decentralized.data.checked.checked_reading import choose_table_options
from decentralized.data.checked.checked_rows import LEAVE_OUT, LONGEST_SHOWN, SHEET_COLUMNS
from decentralized.data.checked.user_table import UserTable, read_as_typed, read_user_table
from decentralized.data.display import describe_inputs
from decentralized.data.tables.table_files import plain_name
from decentralized.former_names import forward_names
from decentralized.training.core.data_split import load_data
from decentralized.training.core.prepared_job import Job
from decentralized.training.labels.label_listing import cannot_tell
from decentralized.training.labels.refit.checked_judgement import can_refit
from decentralized.training.labels.sample_record import Rule, SampleRecord
from decentralized.utils.random import numpy_rng
from decentralized.utils.stored.cleaned_files import write_cleaned
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.visualization.spreadsheet import encode_table, write_table

FIRST_CHECKS = 400  # random samples, half for validation and half for testing
FURTHER_CHECKS = 200  # the least certain samples


@dataclass(frozen=True)
class UserData:
    """Say what the user knows the samples of a job as."""

    job: Job

    @cached_property
    def sources(self) -> tuple[str, ...]:
        """Return the source of each sample [s]."""
        return (*self.job.dataset.sources, *self.job.dataset.test_sources)

    @cached_property
    def table(self) -> UserTable | None:
        """Return the table whose rows the samples are, or None. A CSV file cannot hold images or clips."""
        config = self.job.config
        table = read_user_table(
            config.dataset_name, config.dataset_path, choose_table_options(config), config.checked_labels
        )
        return table if table and table.request.kind != "media" and self.sources[0] in table.cells.index else None

    @cached_property
    def checked_parts(self) -> dict[str, str]:
        """Return the part of each checked sample, by its source."""
        data = self.job.dataset
        if data.checks is None:
            return {}
        parts = {source: "train" for source in self.sources if source in data.checks.cheap_labels}
        parts |= {data.sources[i]: "val" for i in self.job.val_ids.tolist()}
        return parts | dict.fromkeys(data.test_sources, "test")

    @cached_property
    def labels(self) -> dict[str, str]:
        """Return the label of each sample in the user's files, by its source. A checked one may have none."""
        job, data = self.job, self.job.dataset
        sources, labels_s = self.sources, list_labels(job)
        if job.corruption or job.config.new_labels:
            read = load_data(job.config)
            sources = (*read.sources, *read.test_sources)
            labels_s = torch.cat([read.targets_n, read.test_targets_m]).numpy()
        elif job.corrections is not None:
            sources, labels_s = job.corrections.sources, job.corrections.old_labels_s
        labels = {source: data.task.names[c] for source, c in zip(sources, labels_s.tolist(), strict=True)}
        cheap_labels = data.checks.cheap_labels if data.checks else {}
        return labels | {source: cheap_labels.get(source) or "" for source in (*self.checked_parts, *cheap_labels)}

    @cached_property
    def typed_labels(self) -> dict[str, str]:
        """Return the same as the user's table spells them, also for rows that are no samples."""
        return self.table.cells[self.table.label].to_dict() if self.table and self.table.label else self.labels

    @cached_property
    def spellings(self) -> dict[str, str]:
        """Return the commonest spelling of each class in the user's table, such as 01 for the class 1."""
        pairs = Counter((name, self.typed_labels.get(source, name)) for source, name in self.labels.items() if name)
        return dict(pair for pair, _ in reversed(pairs.most_common()))

    @property
    def unused_checks(self) -> Mapping[str, tuple[str, str]]:
        """Return the label and the part of each checked row that is no sample, by its source."""
        return self.job.dataset.checks.unused if self.job.dataset.checks else {}

    @cached_property
    def left_out(self) -> frozenset[str]:
        """Return the sources that the user's sheet has removed."""
        return frozenset(self.job.dataset.checks.left_out if self.job.dataset.checks else ())

    def spell(self, name: str) -> str:
        """Return a class as the user writes it."""
        return self.spellings.get(name, name)

    def show_samples(self, places_k: np.ndarray) -> dict[str, list[str]]:
        """Return the columns by which a person recognizes some samples: cells of the table, or paths and texts."""
        sources, data = [self.sources[place] for place in places_k], self.job.dataset
        if table := self.table:
            hidden = {table.label, table.split, *find_added_columns(list(table.cells), table.label or "")}
            names = [table.text] if table.text else [column["name"] for column in data.reading.get("columns", ())]
            names = [name for name in names if name in table.cells and name not in hidden]
            shown = {name: [cell[:LONGEST_SHOWN] for cell in table.cells.loc[sources, name]] for name in names}
            return {name: cells for name, cells in shown.items() if plain_name(name) not in SHEET_COLUMNS}
        columns = {}
        folder = Path(self.job.config.dataset_path or "").expanduser()
        if self.job.config.dataset_path and (folder / self.sources[0]).is_file():
            columns["path"] = [str(folder / source) for source in sources]
        if not data.pictures:
            contents = describe_inputs(data, torch.cat([data.inputs_n, data.test_inputs_m])[places_k])
            columns |= {"content": contents} if any(contents) else {}
        return columns


def list_labels(job: Job) -> np.ndarray:
    """Return the labels [s] of a job."""
    return torch.cat([job.dataset.targets_n, job.dataset.test_targets_m]).numpy()


def list_corrected_labels(record: SampleRecord) -> tuple[np.ndarray, np.ndarray]:
    """Return the suggested labels [s], and their probabilities [s]. These are NaN where the check cannot tell."""
    labels_s = list_labels(record.run.job)
    labels_s[record.places_m] = record.judgement.suggested_m
    confidence_s = np.full(len(labels_s), np.nan)
    if not cannot_tell(record):
        confidence_s[record.places_m] = record.judgement.confidence_m
    return labels_s, confidence_s


def write_user_files(record: SampleRecord) -> list[str]:
    """Write both files, and return lines that name them."""
    job, folder = record.run.job, record.run.folder
    data = UserData(job)
    usual_path = RunFolder(folder).cleaned_path
    path = write_cleaned(usual_path, encode_table(tabulate_cleaned(data, record)))
    rows = tabulate_sheet(data, record)
    remark = "" if path == usual_path else f" ({usual_path.name} may hold your edits, and stays)"
    lines = [f"cleaned data: {path}{remark}"]
    if count := sum(not row[1] and row[0] not in data.left_out for row in rows[1:]):
        kind = "least certain" if can_refit(job) else "random"
        path = write_sheet(RunFolder(folder).sheet_path, rows)
        lines.append(
            f"{count:,} {kind} samples to check: {path} (fill in its column checked, and give it to a new run as "
            "--checked_labels)"
        )
    return lines


# ---- cleaned.csv ----------------------------------------------------------------------------------------------------


def tabulate_cleaned(data: UserData, record: SampleRecord) -> Iterator[list[str]]:
    """Yield the header and the rows of the user's table, each with the added columns."""
    header, rows = read_user_rows(data)
    label = data.table.label if data.table and data.table.label else "label"
    removals = {} if data.left_out and record.removals is None else record.removals
    labels_s, confidence_s = list_corrected_labels(record)
    wrong_places = set(record.places_m[record.judgement.is_wrong_m].tolist())
    has_marks = record.has_check and data.job.execution.rules.has_wrong_label_column
    if has_marks:
        confidence_s[record.places_m[record.judgement.rule_m == Rule.SPARED]] = np.nan
    added_names = name_added_columns(header, label, (*ADDED, CALLED_WRONG) if has_marks else ADDED)
    if removals is None:
        del added_names[3:5]
    yield [*header, *added_names]
    places = {source: place for place, source in enumerate(data.sources)}
    for source, cells in rows:
        corrected, probability = data.typed_labels.get(source, ""), ""
        if (place := places.get(source)) is not None:
            suggested = data.job.dataset.task.names[labels_s[place]]
            corrected = corrected if suggested == data.labels[source] else data.spell(suggested)
            confidence = 1.0 if source in data.checked_parts else confidence_s[place]
            probability = "" if np.isnan(confidence) else f"{confidence:.3f}"
        elif source in data.unused_checks:
            corrected, probability = data.spell(data.unused_checks[source][0]), "1.000"
        added = [corrected, probability, str(source in data.checked_parts or source in data.unused_checks)]
        if removals is not None:
            reason = "left out" if source in data.left_out else removals.get(-1 if place is None else place, "")
            added += [str(bool(reason)), reason]
        if has_marks:
            added.append(str(place in wrong_places))
        yield [*cells, *added]


def read_user_rows(data: UserData) -> tuple[list[str], list[tuple[str, list[str]]]]:
    """Return the header of the user's data, and the source and the cells of each row. Other data than tables are
    listed by their sources. Several files get a first column that names the file."""
    if data.table is None:
        columns = {"source": list(data.sources), **data.show_samples(np.arange(len(data.sources)))}
        pairs = zip(data.sources, list_labels(data.job), strict=True)
        columns["label"] = [data.labels[source] or data.job.dataset.task.names[c] for source, c in pairs]
        rows = [(cells[0], list(cells)) for cells in zip(*columns.values(), strict=True)]
        rows += [(source, [source, *[""] * (len(columns) - 1)]) for source in sorted(data.left_out)]
        return list(columns), rows
    files = [read_as_typed(source) for source in data.table.sources]
    if len(files) == 1:
        return files[0][0], list(files[0][1].items())
    names = list(dict.fromkeys(name for header, _ in files for name in header))
    rows = []
    for source, (header, typed_rows) in zip(data.table.sources, files, strict=True):
        for name, cells in typed_rows.items():
            by_name = dict(zip(header, cells, strict=True))
            rows.append((name, [source.place.removesuffix(", line"), *(by_name.get(column, "") for column in names)]))
    return ["file_of_row" if "file" in names else "file", *names], rows


# ---- to_check.csv ---------------------------------------------------------------------------------------------------


def tabulate_sheet(data: UserData, record: SampleRecord) -> list[list[str]]:
    """Return the header, the samples to check next, and the earlier checks with their parts."""
    is_checked_s = np.array([source in data.checked_parts for source in data.sources])
    has_groups = data.job.config.rules_in_force.has_checked_groups
    group_s = list_groups(data.job.dataset) if has_groups else np.arange(len(data.sources))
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


forward_names(__name__)
