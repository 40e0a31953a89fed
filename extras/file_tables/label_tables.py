"""Labels of files by tables that lie beside them: one column has the labels, or each label has a column of 1 and 0."""

from __future__ import annotations

import os
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from decentralized.data.core.file_search import displayable, listed, say_skipped, suffix_of
from decentralized.data.labelling import sample_list
from decentralized.data.labelling.cheap_labels import find_abstentions
from decentralized.data.labelling.part_names import name_parts, say_parts
from decentralized.data.labelling.sample_list import Found, Kind, Sample
from decentralized.extras.file_tables.file_index import FileIndex
from decentralized.extras.file_tables.table_of_files import (
    TableReport,
    join_exports,
    list_label_tables,
    read_label_table,
    read_rows_of_files,
)
from decentralized.extras.tables.roles.label_columns import read_classes
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.wording import count_noun, plain_name

CHECKED = re.compile(r"clean|checked|gold|verified|expert|correct", re.IGNORECASE)  # in the name of a table
Tables = dict[str, dict[str, Sample]]  # the row of each file, by the table that has it


def label_by_tables(path: Path, found: Found, kind: Kind, label_column: str | None) -> bool:
    """Label the files where tables among the others do so for half of them, and return whether they do. Raises
    UsageError where a table names the files, but not clearly their labels."""
    stems = {sample_list.get_stem(sample.file) for sample in found.samples}
    index = None
    if len(stems) < len(found.samples):
        index = FileIndex(path, [sample.file for sample in found.samples])
    get_key: Callable[[str], str] = str if index else sample_list.get_stem
    submissions = [file for file in found.others if sample_list.SUBMISSION.match(os.path.basename(file))]
    found.skipped += say_skipped(submissions, "its labels are examples", "tables with examples of labels")
    found.others = [file for file in found.others if file not in submissions]
    usual, further = list_label_tables(found.others)
    tables, notes, errors = _read_tables(path, usual, stems, label_column, index)
    if further and not tables:
        tables, notes, further_errors = _read_tables(path, further, stems, label_column, index)
        errors += further_errors if label_column is not None else []  # else the names of the files may have labels
    tables = _rank_tables(_add_table_parts(tables, notes), notes)
    named = [pair for table in tables.values() for pair in table.items() if pair[0]]
    rows = dict(sorted(named, key=lambda pair: bool(pair[1].label)))  # an empty label replaces none
    is_asked = bool(rows) and label_column is not None
    if (2 * len(rows) < len(stems) and not is_asked) or (len(stems) < len(found.samples) and not index):
        if errors and (label_column is not None or not any(sample.label for sample in found.samples)):
            raise errors[0]
        return False
    names = listed([os.path.relpath(file, path) for file in tables], most=3)
    several = sorted({label for row in rows.values() if row.findings for label in row.findings.labels})
    of_columns = f" ({listed(several, most=6)}: each {kind.one} may have several)" if several else ""
    found.notes += [f"labels are read from {names}{of_columns}", *notes]
    unknown = [sample.file for sample in found.samples if get_key(sample.file) not in rows]
    found.skipped += say_skipped(unknown, f"not in {names}", f"{kind.many} that are not in {names}")
    labelled, of_labels = normalize_rows(rows, {get_key(sample.file): sample.part for sample in found.samples})
    found.notes += of_labels
    unlabelled = rows.keys() - labelled.keys()
    without = [sample.file for sample in found.samples if get_key(sample.file) in unlabelled]
    found.skipped += say_skipped(without, "without a label", f"{kind.many} without a label")
    rows = labelled
    known = [sample for sample in found.samples if get_key(sample.file) in rows]
    if not any(sample.part for sample in known):
        rows = complete_parts(rows, names, found.notes)
    found.samples = choose_parts_of_files(known, [rows[get_key(one.file)] for one in known], names, found.notes)
    found.others = [file for file in found.others if file not in tables]
    found.is_labelled_by_tables = True
    return True


def _read_tables(
    path: Path, files: Sequence[str], stems: set[str], label_column: str | None, index: FileIndex | None
) -> tuple[Tables, list[str], list[UsageError]]:
    """Return the rows of the files that are tables of labels, notes, and what is wrong with those that seem meant."""
    tables: Tables = {}
    notes, errors = [], []
    readable = {}
    for file in files:
        try:
            readable[file] = read_label_table(Path(file), stems, label_column)
        except UsageError as error:
            is_meant = "label" in os.path.basename(file).lower()
            errors += [error] if is_meant else []  # else it may be about anything
    for file, table in join_exports(readable).items():
        if table.file != Path(file):  # its rows have joined an earlier export
            tables |= {file: tables[str(table.file)]} if str(table.file) in tables else {}
            continue
        report = TableReport()
        try:
            rows = read_rows_of_files(table, stems, label_column, index, report)
        except UsageError as error:
            errors.append(error)
            continue
        is_guess = report.is_guess and plain_name(report.column) != "choice"
        if rows and not (is_guess and suffix_of(Path(file)) == ".json"):  # such a file may hold sizes or cameras
            tables[file] = rows
            place = displayable(os.path.relpath(file, path))
            file_notes = () if table.separator else table.notes
            for note in (*file_notes, *report.notes):
                notes.append(note if get_kind(note) == NoteKind.UNCLEAR else f"{place}: {note}")  # which has its place
    return tables, notes, errors


def _add_table_parts(tables: Tables, notes: list[str]) -> Tables:
    """Give the part that a table's name mentions to its rows, unless they name their own."""
    stems = {file: sample_list.get_stem(file) for file in tables}
    parts = name_parts(set(stems.values()))
    renamed = {}
    for file, rows in tables.items():
        part = "" if any(row.part for row in rows.values()) else parts.get(stems[file], "")
        renamed[file] = {key: replace(row, part=part) for key, row in rows.items()} if part else rows
    notes += say_parts(parts)
    return renamed


def _rank_tables(tables: Tables, notes: list[str]) -> Tables:
    """Return the tables in the order in which each overrides the earlier ones, and note where they disagree. Held-out
    rows win against training rows, and then tables such as clean_labels.txt against others."""

    def rank_table(file: str) -> tuple[bool, bool]:
        is_held_out = all(sample_list.PARTS.get(row.part) in ("val", "test") for row in tables[file].values())
        return is_held_out, CHECKED.search(os.path.basename(file)) is not None

    ranked = {file: tables[file] for file in sorted(tables, key=rank_table)}
    labels: dict[str, str] = {}
    for file, rows in ranked.items():
        own_labels = {key: row.label for key, row in rows.items() if key and row.label}
        if count := sum(labels.get(key, label) != label for key, label in own_labels.items()):
            name = displayable(os.path.basename(file))
            notes.append(f"the tables disagree on {count_noun(count, 'file')}, for which {name} decides")
        labels |= own_labels
    return ranked


def normalize_rows(rows: dict[str, Sample], folder_parts: Mapping[str, str]) -> tuple[dict[str, Sample], list[str]]:
    """Return the rows that have a label, with labels that compare as values, and notes. ``folder_parts``: the part
    that its folder gives each file."""
    single = [stem for stem, row in rows.items() if row.findings is None]
    classes, notes = read_classes([rows[stem].label for stem in single])
    labels = dict(zip(single, classes, strict=True))
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for stem in filter(labels.get, single):
        part = sample_list.PARTS.get(rows[stem].part.lower()) or folder_parts.get(stem) or "train"
        counts[part][labels[stem]] += 1
    abstentions, mark_notes = find_abstentions(counts)
    normal = {stem: replace(row, label=labels.get(stem, row.label)) for stem, row in rows.items()}
    return {stem: row for stem, row in normal.items() if row.label not in ("", *abstentions)}, notes + mark_notes


def complete_parts(rows: dict[str, Sample], names: str, notes: list[str]) -> dict[str, Sample]:
    """Return the rows, of which those without a part are for training where others name parts or folds. Note that, and
    parts that are neither."""
    parts = {row.part for row in rows.values()} - {""}
    is_folded = len(parts) > 1 and all(map(str.isdecimal, parts))
    if not is_folded and not parts <= sample_list.PARTS.keys():
        notes.append(f"the parts in {names} are not used: {listed(sorted(parts), most=4)}; write train, val and test")
    elif parts and (without := [stem for stem, row in rows.items() if not row.part]):
        notes.append(f"rows of {names} without a part or a fold are for training ({len(without):,})")
        part = min(parts, key=int) if is_folded else "train"
        return rows | {stem: replace(rows[stem], part=part) for stem in without}
    return rows


def choose_parts_of_files(
    samples: Sequence[Sample], rows: Sequence[Sample], names: str, notes: list[str]
) -> list[Sample]:
    """Return the files with their labels, and with the parts of the tables where these say which are for testing."""
    labelled = [replace(row, file=sample.file) for row, sample in zip(rows, samples, strict=True)]
    parts = {sample.part.lower() for sample in labelled}
    if parts <= sample_list.PARTS.keys() and "train" in map(sample_list.PARTS.get, parts):
        return [replace(sample, part=sample_list.PARTS[sample.part.lower()]) for sample in labelled]
    if len(parts) > 1 and all(part.isdecimal() for part in parts):
        last = max(parts, key=int)
        notes.append(f"fold {last} of {names} is the test set")
        return [replace(sample, part="test" if sample.part == last else "train") for sample in labelled]
    return [replace(sample, part=old.part) for sample, old in zip(labelled, samples, strict=True)]
