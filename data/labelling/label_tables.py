"""Labels of files by tables that lie beside them: one column has the labels, or each label has a column of 1 and 0."""

from __future__ import annotations

import os
import shlex
import unicodedata
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import displayable, listed, say_skipped
from decentralized.data.labelling import label_targets, sample_list
from decentralized.data.labelling.annotation_columns import (
    OF_EACH_ANNOTATOR,
    find_annotation_columns,
    find_columns,
    join_label_columns,
    remove_rejected,
)
from decentralized.data.labelling.file_index import FileIndex
from decentralized.data.labelling.label_columns import find_label_columns, normalize_labels, read_classes
from decentralized.data.labelling.label_lists import has_label_sets, list_label_sets
from decentralized.data.labelling.part_names import (
    MistypedPart,
    check_part_cells,
    name_all_parts,
    name_part_by_first_word,
    name_parts,
    say_parts,
)
from decentralized.data.labelling.path_lists import read_path_list
from decentralized.data.labelling.sample_list import Findings, Found, Kind, Sample
from decentralized.data.labelling.voting import LabelRows, LabelRules, settle_labels
from decentralized.data.tables.cell_values import numbers
from decentralized.data.tables.headers import find_header, name_table
from decentralized.data.tables.nested_columns import unpack_cells
from decentralized.data.tables.notation import read_categories
from decentralized.data.tables.table_files import LINES, SAMPLE, Table, is_table, plain_name, read_table, suffix_of
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import get_fact
from decentralized.utils.stored.formats import Rules
from decentralized.utils.wording import count_noun

NEW_SUFFIXES = (".json", ".lst", ".list")  # of tables that count since format 13, and often are something else
MOST_EXPLAINED = 20  # tables; among more, each describes one file


def label_by_tables(path: Path, found: Found, kind: Kind, rules: int, label_column: str | None) -> bool:
    """Label the files where tables among the others do so for half of them, and return whether they do. Raises
    UsageError where a table names the files, but not clearly their labels."""
    stems = {sample_list.get_stem(sample.file) for sample in found.samples}
    index = None
    if len(stems) < len(found.samples) and Rules(rules).has_labels_by_folder:
        index = FileIndex(path, [sample.file for sample in found.samples])
    get_key: Callable[[str], str] = str if index else sample_list.get_stem
    submissions = [file for file in found.others if sample_list.SUBMISSION.match(os.path.basename(file))]
    found.skipped += say_skipped(submissions, "its labels are examples", "tables with examples of labels")
    found.others = [file for file in found.others if file not in submissions]
    tables: dict[str, dict[str, Sample]] = {}
    notes, errors = [], []
    for file in list_label_tables(found.others, rules):
        table = None
        table_notes: list[str] = []
        try:
            table = read_label_table(Path(file), stems, rules)
            of_table = read_rows_of_files(table, stems, rules, label_column, index, table_notes)
        except MistypedPart:
            raise
        except UsageError as error:
            is_meant = Rules(rules).has_one_table_path and "label" in os.path.basename(file).lower()
            is_new_kind = suffix_of(Path(file)) in NEW_SUFFIXES and label_column is None  # names may have the labels
            errors += [error] if (table or is_meant) and not is_new_kind else []  # else it may be about anything
            continue
        if of_table:
            tables[file] = of_table
            place = displayable(os.path.relpath(file, path))
            file_notes = () if table.separator else table.notes
            notes += [f"{place}: {note}" for note in (*file_notes, *table_notes)]
    if Rules(rules).has_longer_part_names:
        tables = _add_table_parts(tables, notes)
        notes += _say_disagreement(tables)
    named = [pair for table in tables.values() for pair in table.items() if pair[0]]
    rows = dict(sorted(named, key=lambda pair: bool(pair[1].label)))  # an empty label replaces none
    is_asked = bool(rows) and label_column is not None and Rules(rules).has_record_files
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
    if Rules(rules).has_labels_as_values:
        labelled, of_labels = normalize_rows(rows, rules)
        found.notes += of_labels
        unlabelled = rows.keys() - labelled.keys()
        without = [sample.file for sample in found.samples if get_key(sample.file) in unlabelled]
        found.skipped += say_skipped(without, "without a label", f"{kind.many} without a label")
        rows = labelled
    known = [sample for sample in found.samples if get_key(sample.file) in rows]
    if Rules(rules).has_one_table_path and not any(sample.part for sample in known):
        rows = complete_parts(rows, names, found.notes)
    found.samples = choose_parts_of_files(known, [rows[get_key(one.file)] for one in known], names, found.notes)
    found.others = [file for file in found.others if file not in tables]
    return True


def list_label_tables(files: Sequence[str], rules: int) -> list[str]:
    """Return the files that may be tables of labels."""
    suffixes = {file: suffix_of(Path(file)) for file in files}
    further = [file for file, suffix in suffixes.items() if suffix in NEW_SUFFIXES]
    further = further if Rules(rules).has_record_files and len(further) <= MOST_EXPLAINED else []
    return [file for file, suffix in suffixes.items() if is_table(Path(file)) or suffix in LINES or file in further]


def read_label_table(file: Path, stems: set[str], rules: int) -> Table:
    """Return the cells of a table, with its header if it has one. The keys of its objects are columns."""
    if Rules(rules).has_record_files and suffix_of(file) in (".txt", ".lst", ".list"):
        if path_list := read_path_list(file, stems):
            return path_list
    table = read_table(file, rules=rules)
    if not Rules(rules).has_nested_cells or not table.types or not len(table.cells):
        return table
    named = unpack_cells(name_table(table, rules=rules), kept=sample_list.LABEL_COLUMNS)
    rows = np.concatenate([np.array([list(named.cells)], dtype=object), named.cells.to_numpy(dtype=object)])
    return replace(table, cells=pd.DataFrame(rows, dtype=object), line_R=np.array([0, *named.line_R]))


def explain_unused_tables(found: Found, kind: Kind, rules: int) -> dict[str, str]:
    """Say of each table among the other files why it gives no labels. A text that names no file is no table."""
    files = list_label_tables(found.others, rules)
    stems = {sample_list.get_stem(sample.file) for sample in found.samples}
    reasons = {}
    for file in files if len(files) <= MOST_EXPLAINED else ():
        is_text = suffix_of(Path(file)) == ".txt"
        try:
            table = read_label_table(Path(file), stems, rules)
            if any(find_stems(column, stems).isin(stems).any() for _, column in table.cells.items()):
                reasons[file] = _explain_table(table, stems, kind, rules)
            elif not is_text:
                reasons[file] = f"none of its cells names one of the {kind.many}: add a column of file names"
        except UsageError as error:
            if not is_text:
                reasons[file] = str(error).removeprefix(file).strip(" :,")
    return reasons


def _explain_table(table: Table, stems: set[str], kind: Kind, rules: int) -> str:
    """Say why a table that names files gives no labels, and how it would."""
    first_row = table.cells.iloc[0]
    has_names = not find_stems(first_row, stems).isin(stems).any()
    names = first_row.tolist() if has_names else [f"column {k + 1}" for k in range(len(first_row))]
    usual = [name for name in names if plain_name(name) in sample_list.LABEL_COLUMNS]
    flag = f"--label_column {shlex.quote([*usual, names[-1]][0])}"
    if len(names) < 2:
        return "it has no column beside the file names: add one with the labels"
    rows = read_rows_of_files(table, stems, rules, None)
    if not rows:
        return f"no column looks like labels: choose one, as with {flag}"
    if 2 * len(rows) < len(stems):
        return f"it names only {len(rows):,} of {len(stems):,} {kind.many}: {flag} uses just these"
    return f"the labels are not taken from it: {flag} does that"


def _add_table_parts(tables: dict[str, dict[str, Sample]], notes: list[str]) -> dict[str, dict[str, Sample]]:
    """Give the part that a table's name mentions to its rows, unless they name their own."""
    stems = {file: sample_list.get_stem(file) for file in tables}
    parts = name_parts(set(stems.values()))
    renamed = {}
    for file, rows in tables.items():
        part = "" if any(row.part for row in rows.values()) else parts.get(stems[file], "")
        renamed[file] = {key: replace(row, part=part) for key, row in rows.items()} if part else rows
    notes += say_parts(parts)
    return renamed


def _say_disagreement(tables: dict[str, dict[str, Sample]]) -> list[str]:
    """Say that tables give some files different labels."""
    first_labels: dict[str, str] = {}
    labels = ((key, row.label) for rows in tables.values() for key, row in rows.items() if key and row.label)
    disputed = {key for key, label in labels if first_labels.setdefault(key, label) != label}
    note = f"the tables disagree on {count_noun(len(disputed), 'file')}: the last one in the alphabet decides"
    return [note] if disputed else []


def normalize_rows(rows: dict[str, Sample], rules: int) -> tuple[dict[str, Sample], list[str]]:
    """Return the rows that have a label, with labels that compare as values, and notes."""
    single = [stem for stem, row in rows.items() if row.findings is None]
    written = [rows[stem].label for stem in single]
    is_minus_missing = not Rules(rules).has_annotations or "-2" not in written  # a whole table may have only -1
    if Rules(rules).has_one_table_path:
        classes, notes = read_classes(written, is_minus_missing)
    else:
        classes, notes = normalize_labels(written), []
    labels = dict(zip(single, classes, strict=True))
    normal = {stem: replace(row, label=labels.get(stem, row.label)) for stem, row in rows.items()}
    return {stem: row for stem, row in normal.items() if row.label}, notes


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


def read_rows_of_files(
    table: Table, stems: set[str], rules: int, label_column: str | None, index: FileIndex | None = None,
    notes: list[str] | None = None,
) -> dict[str, Sample]:  # fmt: skip
    """Return the label and the part ('': none) of each file that a table names, by its stem, or with an ``index`` by
    its path; nothing where it names none. Add to the ``notes``. Raises UsageError where the labels are not clear."""
    notes = [] if notes is None else notes
    cells, is_one_path = table.cells, Rules(rules).has_one_table_path
    stems_of = {k: find_stems(cells[k], stems) if is_one_path else cells[k].map(sample_list.get_stem) for k in cells}
    order = list(cells)
    if Rules(rules).has_labels_by_folder:  # row numbers fit numbered files too, but they have no title or are shorter
        order.sort(key=lambda k: (not any(cells[k].iloc[:1]), -cells[k].iloc[1:].map(len).sum()))
    files = max((stems_of[k] for k in order), key=lambda column: len(stems & set(column)), default=None)
    if files is None or not stems & set(files):
        return {}
    is_named_R = files.isin(stems)
    first = int(is_named_R.to_numpy().argmax())
    above = first - 1 if Rules(rules).has_names_below_titles else 0
    has_names = first > 0
    if is_one_path and has_names:  # the first rows may name files that are not there
        wanted = [*sample_list.LABEL_COLUMNS, *sample_list.PART_COLUMNS, *(label_column or "").split(",")]
        row, has_names = find_header(cells.iloc[:SAMPLE], [name for name in wanted if name])
        above = min(row, above)
    header = [str(cell) for cell in cells.iloc[above]] if has_names else [f"column {k + 1}" for k in cells]
    plain = list(map(plain_name, header))
    named = cells[is_named_R]
    keys = files[is_named_R].tolist()
    if index:
        mentions = zip(keys, named[files.name], named.to_numpy(), strict=True)
        keys = [index.find_file(stem, cell, row, table.file) for stem, cell, row in mentions]
    parts = next((cells.columns[plain.index(name)] for name in sample_list.PART_COLUMNS if name in plain), None)
    others = [k for k in cells if k != parts and not files.equals(stems_of[k])]
    part = name_part_by_first_word(table.file.name)  # train.csv
    part_R = [part] * len(named) if parts is None else named[parts].tolist()
    titled = named[others].set_axis([header[k] for k in others], axis=1)
    if is_one_path:
        part_R = read_categories(pd.Series(part_R, dtype=object)).tolist()
        titled = titled.apply(read_categories, is_cased=True)
    if Rules(rules).has_longer_part_names and (longer := name_all_parts(set(part_R) - {""})):
        part_R = [longer.get(cell, "") for cell in part_R]
        notes += say_parts(longer)
    if parts is not None and Rules(rules).has_checked_parts:
        places = (f"{displayable(table.file.name)}, line {line}" for line in table.line_R[is_named_R.to_numpy()])
        check_part_cells(header[parts], part_R, places)
    if label_column is not None:
        asked = find_label_columns(titled, label_column, ())
        labels = cells.columns[header.index(asked[0])] if len(asked) == 1 else None
    else:
        asked = []
        labels = next((cells.columns[plain.index(name)] for name in sample_list.LABEL_COLUMNS if name in plain), None)
    is_annotated = Rules(rules).has_annotations and len(set(header)) == len(header)
    if is_annotated:
        written = named[others].set_axis(titled.columns, axis=1)
        of_annotators = asked or find_columns(written, OF_EACH_ANNOTATOR)
        joined = join_label_columns(written, of_annotators) if labels is None and len(of_annotators) > 1 else None
        if joined is not None:
            return _settle_rows(keys, "the labels", joined, part_R, notes)
        about = find_annotation_columns(written)
        others = [k for k in others if header[k] not in about]
        titled = titled.drop(columns=[name for name in about if name not in asked])
    if labels is None and Rules(rules).has_labels_as_values:
        if found := read_label_columns(titled, asked):
            pairs = zip(keys, found, part_R, strict=True)
            return {stem: replace(sample, part=of) for stem, sample, of in pairs if sample.label or is_one_path}
    if labels is None:
        labels = find_fitting_column(named[others], header if Rules(rules).has_labels_as_values else None, table.file)
    if labels is None:
        return {}
    if is_annotated:
        answers, _, verdict_notes = remove_rejected(named.set_axis(header, axis=1), header[labels], but=())
        notes += [get_fact(note) for note in verdict_notes]
        return _settle_rows(keys, header[labels], answers, part_R, notes)
    rows: dict[str, Sample] = {}
    for stem, label, of in zip(keys, named[labels], part_R, strict=True):
        sample = Sample("", label, of)
        if stem and label and rows.setdefault(stem, sample) != sample:
            return {}
    return dict.fromkeys(keys, Sample("")) | rows if is_one_path and rows else rows


def _settle_rows(
    keys: list[str], column: str, cell_R: list[str], part_R: list[str], notes: list[str]
) -> dict[str, Sample]:
    """Return the label and the part of each file, where all rows of a file vote. Add to the ``notes``."""
    known_part_R = [sample_list.PARTS.get(part.lower(), "train") for part in part_R]
    rows = LabelRows(column, cell_R, known_part_R, [key or None for key in keys], lambda row: keys[row])
    label_R, is_first_R, label_notes = settle_labels(rows, LabelRules())
    notes += map(get_fact, label_notes)  # files have no flags for these guesses
    samples = list_samples(label_R)
    if not any(label_R):
        return {}
    return {keys[row]: replace(samples[row], part=part_R[row]) for row in np.flatnonzero(is_first_R)}


def list_samples(cells: Sequence[str]) -> list[Sample]:
    """Return a sample for each settled label. If any cell has several labels, all samples are multi-label."""
    return name_samples(list_label_sets(cells)) if has_label_sets(cells) else [Sample("", cell) for cell in cells]


def find_stems(column: pd.Series, stems: set[str]) -> pd.Series:
    """Return the stem of the file that each cell names: Windows writes backslashes, and macOS stores an umlaut as two
    characters. ``stems``: those that are there."""
    stored = {unicodedata.normalize("NFC", stem): stem for stem in stems if not stem.isascii()}

    def find_stem(cell: str) -> str:
        stem = sample_list.get_stem(cell.replace("\\", "/"))
        return stem if stem in stems else stored.get(unicodedata.normalize("NFC", stem), stem)

    return column.map({cell: find_stem(cell) for cell in column.unique()})


def find_fitting_column(cells: pd.DataFrame, names: Sequence[str] | None, file: Path) -> int | None:
    """Return the only column that has as few different cells as labels have; None where there is none. Raises
    UsageError where there are several. ``names``: None in older formats, which left out such tables and took
    measurements for labels."""
    fitting = [k for k in cells if 2 <= cells[k].nunique() <= len(cells) / 2]
    if names is not None:
        fitting = [k for k in fitting if not has_fractions(cells[k])]
        in_words = [k for k in fitting if has_words(cells[k])]
        if len(in_words) == 1 and len(label_targets.read_flags(cells[fitting]).columns) < 2:
            fitting = in_words
        if len(fitting) > 1:
            raise UsageError(
                f"{file} names the files, but several of its columns may have the labels "
                f"({listed([names[k] for k in fitting], most=6)}): choose one with --label_column, or several of 1 and "
                "0 with commas between them"
            )
    return fitting[0] if len(fitting) == 1 else None


def has_words(column: pd.Series) -> bool:
    """Return whether no cell of a column is a number."""
    return not any(np.isfinite(numbers(column, mark)[0]).any() for mark in ".,")


def has_fractions(column: pd.Series) -> bool:
    """Return whether a column is of numbers, and some are not whole: they measure something."""
    values_R = min((numbers(column, mark)[0] for mark in ".,"), key=lambda values: (~np.isfinite(values)).sum())
    known_R = values_R[np.isfinite(values_R)]
    return len(known_R) > len(column) / 2 and bool((known_R != known_R.round()).any())


def read_label_columns(cells: pd.DataFrame, asked: Sequence[str] = ()) -> list[Sample]:
    """Return the labels of each row ('': unknown) where each label has a column of 1 and 0, and no column of words may
    have them instead; else nothing. ``asked``: the columns that the user names."""
    if asked:
        return name_samples(label_targets.read_findings(cells[list(asked)]))
    flags = label_targets.read_flags(cells) if cells.columns.is_unique else pd.DataFrame()
    others = [cells[name] for name in cells if name not in flags and 2 <= cells[name].nunique() <= len(cells) / 2]
    if len(flags.columns) < 2 or any(map(has_words, others)):
        return []
    if label_targets.has_one_each(flags):
        return [Sample("", str(label)) for label in flags.eq(1).idxmax(axis=1)]
    return name_samples(label_targets.list_findings(flags))


def name_samples(findings: Sequence[Findings | None]) -> list[Sample]:
    """Return samples with these labels, whose files are not known yet."""
    labels = iter(label_targets.name_rarest(one for one in findings if one is not None))
    return [Sample("") if one is None else Sample("", next(labels), findings=one) for one in findings]
