"""Read one table that names files: find its header, the column of the files, and their labels and parts.

Legend: R rows that name a file.
"""

from __future__ import annotations

import re
import unicodedata
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import displayable, is_table, suffix_of
from decentralized.data.labelling import sample_list
from decentralized.data.labelling.part_names import (
    name_all_parts,
    name_part_by_first_word,
    name_parts,
    say_parts,
    say_unknown_part,
)
from decentralized.data.labelling.sample_list import Findings, Sample
from decentralized.extras.annotations.annotation_columns import (
    OF_EACH_ANNOTATOR,
    find_annotation_columns,
    find_columns,
    remove_rejected,
)
from decentralized.extras.annotations.exports.label_studio import restore_file_names
from decentralized.extras.annotations.exports.tools import find_members, read_exports
from decentralized.extras.annotations.label_lists import REPEATING, has_label_sets
from decentralized.extras.annotations.voting import LabelRows, LabelRules, settle_labels
from decentralized.extras.file_tables.file_index import FileIndex
from decentralized.extras.file_tables.path_lists import read_path_list
from decentralized.extras.tables.files.headers import find_header, name_table
from decentralized.extras.tables.files.nested_cells import NestedCell
from decentralized.extras.tables.files.nested_columns import unpack_cells
from decentralized.extras.tables.files.notation import read_categories
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import LINES, Table, read_table
from decentralized.extras.tables.roles import label_flags
from decentralized.extras.tables.roles.column_roles import (
    ColumnRoles,
    RoleRequest,
    check_column_flags,
    check_export,
    decide_roles,
    find_fitting_column,
)
from decentralized.extras.tables.roles.label_columns import has_fractions, has_words, join_label_columns
from decentralized.extras.tables.roles.label_flags import list_label_sets
from decentralized.utils.process.notes import NoteKind, get_fact, get_kind

LISTS = (".lst", ".list")  # of paths, as .txt files may be
MOST_TABLES = 20  # among more JSON files, each describes one file
EXTENSION = re.compile(r"\.[A-Za-z]\w{1,4}$")


@dataclass
class TableReport:
    """Collect what reading a table has found: the ``column`` of its labels, whether only its cells suggest it, and
    notes."""

    column: str = ""
    is_guess: bool = False
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class FileRows:
    """Hold the rows of a table that name files. ``header``: the name of each column of the ``cells``. ``others``: the
    columns beside those of files and parts. ``key_R``: the stem or the path of each file, '' if it is missing."""

    cells: pd.DataFrame
    header: list[str]
    roles: ColumnRoles
    others: list[int]
    key_R: list[str]
    part_R: list[str]
    is_export: bool

    def may_vote(self) -> bool:
        """Return whether answers are settled by votes, which finds columns by their names."""
        return len(set(self.header)) == len(self.header)

    def name_columns(self, columns: Sequence[int]) -> pd.DataFrame:
        """Return some columns with their names."""
        return self.cells[list(columns)].set_axis([self.header[k] for k in columns], axis=1)


def list_label_tables(files: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the files that may be tables of labels, and those that count only without them, since they often hold
    something else."""
    suffixes = {file: suffix_of(Path(file)) for file in files}
    usual = [file for file, suffix in suffixes.items() if is_table(Path(file)) or suffix in LINES]
    further = [file for file, suffix in suffixes.items() if suffix in (".json", *LISTS)]
    return usual, further if len(further) <= MOST_TABLES else []


def read_label_table(file: Path, stems: set[str], label_column: str | None = None) -> Table:
    """Return the cells of a table, with its header if it has one. The keys of its objects are columns."""
    path_list = read_path_list(file, stems) if suffix_of(file) in (".txt", *LISTS) else None
    table = path_list or read_table(file)
    request = _request_roles(label_column)
    if len(table.cells) and (table.types or table.cells.iloc[0].is_unique):
        named = name_table(table) if table.types else _name_by_first_row(table)
        [named], _ = read_exports([named], request.options)
        if table.types or named.export:
            kept = [label_column] if label_column else [*request.label_names]
            kept += [*named.export.questions, *named.export.bookkeeping] if named.export else []
            table = replace(_put_names_on_top(unpack_cells(named, kept)), notes=table.notes)
    cells = table.cells.copy()
    for k, column in table.cells.items():
        cells[k] = restore_file_names(column, stems)
    return replace(table, cells=cells)


def join_exports(tables: dict[str, Table]) -> dict[str, Table]:
    """Give each export the rows of all that have its part, so that annotators with files of their own vote."""
    files = [file for file, table in tables.items() if len(table.cells) and (table.types or table.export)]
    if len(files) < 2:
        return tables
    named = find_members([_name_by_first_row(tables[file]) for file in files])
    parts = name_parts(set(map(sample_list.get_stem, files)))
    groups: dict[tuple[str, str, Path], dict[str, Table]] = defaultdict(dict)
    for file, table in zip(files, named, strict=True):
        if table.export:
            groups[table.export.tool, parts.get(sample_list.get_stem(file), ""), table.file.parent][file] = table
    joined = dict(tables)
    for group in groups.values():
        cells = pd.concat([table.cells for table in group.values()], ignore_index=True).fillna("")
        line_R = np.concatenate([table.line_R for table in group.values()])
        first = next(iter(group.values()))
        joined |= dict.fromkeys(group, _put_names_on_top(replace(first, cells=cells, line_R=line_R)))
    return joined


def _name_by_first_row(table: Table) -> Table:
    rows = table.select(list(range(1, len(table.cells))))
    return replace(rows, cells=rows.cells.set_axis(table.cells.iloc[0].tolist(), axis=1), is_number_RK=None)


def _put_names_on_top(table: Table) -> Table:
    rows = np.concatenate([np.array([list(table.cells)], dtype=object), table.cells.to_numpy(dtype=object)])
    return replace(table, cells=pd.DataFrame(rows, dtype=object), line_R=np.array([0, *table.line_R]))


def _request_roles(label_column: str | None = None) -> RoleRequest:
    return RoleRequest("files", ReadOptions(label_column=label_column))


def read_rows_of_files(
    table: Table, stems: set[str], label_column: str | None, index: FileIndex | None = None,
    report: TableReport | None = None,
) -> dict[str, Sample]:  # fmt: skip
    """Return the label and the part ('': none) of each file that a table names, by its stem, or with an ``index`` by
    its path; nothing where it names none. Raises UsageError where the labels are not clear."""
    report = report or TableReport()
    rows = find_file_rows(table, stems, label_column, index, report.notes)
    if rows is None:
        return {}

    # 1. One column has the labels if the user names it, or if it has a usual name.
    check_column_flags([rows.header[k] for k in rows.others], ReadOptions(label_column=label_column), "label_column")
    check_export(table, rows.roles)
    asked = rows.roles.labels
    report.is_guess = not asked
    report.notes += rows.roles.notes
    if rows.roles.label is not None:
        return _read_one_column(rows, rows.header.index(rows.roles.label), report)

    # 2. Several columns may have them.
    candidates = _list_candidates(rows, asked)
    samples = _read_several_columns(rows, candidates, asked, report)
    if samples is not None:
        return samples

    # 3. Otherwise it is the only column that looks like labels.
    labels = find_fitting_column(rows.cells[candidates], rows.header, table.file)
    if labels is None:
        return {}
    report.notes.append(f"the labels are in the column {rows.header[labels]!r}")
    return _read_one_column(rows, labels, report)


def _list_candidates(rows: FileRows, asked: Sequence[str]) -> list[int]:
    """Return the columns that may have labels. Those about annotators do not, unless the user names them."""
    if not rows.may_vote():
        return rows.others
    about = set(find_annotation_columns(rows.name_columns(rows.others))) - set(asked)
    return [k for k in rows.others if rows.header[k] not in about]


def _read_several_columns(
    rows: FileRows, candidates: list[int], asked: Sequence[str], report: TableReport
) -> dict[str, Sample] | None:
    """Return the samples if there is a column for each annotator, each probability or each label; else None."""
    cells = rows.name_columns(candidates)
    if rows.may_vote() and (joined := _join_columns(cells, asked)):
        names, cell_R = joined
        report.column = ",".join(names)
        return _settle_rows(rows, cell_R, report)
    cells = cells.apply(read_categories, is_cased=True)
    samples = read_label_columns(cells, asked)
    if not samples:
        return None
    report.column = ",".join(asked or label_flags.read_flags(cells).columns)
    triples = zip(rows.key_R, samples, rows.part_R, strict=True)
    return {key: replace(row, part=part) for key, row, part in triples}


def _label_without_votes(keys: list[str], labels: list[str], parts: list[str]) -> dict[str, Sample]:
    """Return the label and the part of each file; nothing if one has two labels."""
    rows: dict[str, Sample] = {}
    for stem, label, part in zip(keys, labels, parts, strict=True):
        sample = Sample("", label, part)
        if stem and label and rows.setdefault(stem, sample) != sample:
            return {}
    return dict.fromkeys(keys, Sample("")) | rows if rows else rows


def _read_one_column(rows: FileRows, labels: int, report: TableReport) -> dict[str, Sample]:
    """Return the samples whose labels are in the column at this place."""
    report.column = rows.header[labels]
    if not rows.may_vote():
        return _label_without_votes(rows.key_R, rows.cells[labels].tolist(), rows.part_R)
    answers, _, verdict_notes = remove_rejected(rows.name_columns(range(len(rows.header))), report.column, but=())
    report.notes += map(get_fact, verdict_notes)  # files have no flags for these guesses
    if not rows.is_export and not find_annotation_columns(rows.name_columns(rows.others)):
        answers = _collect_label_sets(rows.key_R, answers)
    return _settle_rows(rows, answers, report)


def find_file_rows(
    table: Table, stems: set[str], label_column: str | None, index: FileIndex | None, notes: list[str]
) -> FileRows | None:
    """Return the rows that name files; None if no column does. Add to the ``notes``."""
    cells = table.cells
    stems_of = {k: find_stems(cells[k], stems) for k in cells}
    order = _list_file_columns(table, stems_of, stems)
    # Row numbers fit numbered files too, but they have no title or are shorter.
    order.sort(key=lambda k: (not any(cells[k].iloc[:1]), -cells[k].iloc[1:].map(len).sum()))
    files = max((stems_of[k] for k in order), key=lambda column: len(stems & set(column)), default=None)
    if files is None or not stems & set(files):
        return None
    named_rows = np.flatnonzero(files.isin(stems)).tolist()
    named = table.select(named_rows)
    key_R = files.iloc[named_rows].tolist()
    if index:
        mentions = zip(key_R, named.cells[files.name], named.cells.to_numpy(), strict=True)
        key_R = [index.find_file(stem, cell, row, table.file) for stem, cell, row in mentions]
    header = cells.iloc[0].tolist() if table.export else _read_header(cells, named_rows[0], label_column)
    with_names = replace(named, cells=named.cells.set_axis(header, axis=1))
    roles = decide_roles([with_names], _request_roles(label_column))
    parts = None if roles.part is None else header.index(roles.part)
    others = [k for k in cells if k != parts and not files.equals(stems_of[k])]
    part_R = _read_parts(named, header, parts, notes)
    return FileRows(named.cells, header, roles, others, key_R, part_R, is_export=table.export is not None)


def _list_file_columns(table: Table, stems_of: dict[int, pd.Series], stems: set[str]) -> list[int]:
    """Return the columns that may name files. Any numbers fit numbered files, so names with an extension win."""
    no_files = (*table.export.bookkeeping, *table.export.questions) if table.export else ()
    matches = {k: column[stems_of[k].isin(stems)] for k, column in table.cells.items()}
    columns = [k for k, cells in matches.items() if len(cells) and table.cells[k].iloc[0] not in no_files]
    counts = {k: sum(EXTENSION.search(cell) is not None for cell in set(matches[k])) for k in columns}
    are_mostly_filled = {k: table.cells[k].ne("").mean() > 0.5 for k in columns}  # unlike a column copy_of, say
    return [k for k in columns if counts[k] > 1 and are_mostly_filled[k]] or columns


def _read_header(cells: pd.DataFrame, first_file: int, label_column: str | None) -> list[str]:
    """Return the names in the header above the row of the first file, or numbered ones if there is no header."""
    if first_file > 0:  # the first rows may name files that are not there
        wanted = [*_request_roles().label_names, *sample_list.PART_COLUMNS, *(label_column or "").split(",")]
        row, has_names = find_header(cells.iloc[:SAMPLE], list(filter(None, wanted)))
        if has_names:
            return list(map(str, cells.iloc[min(row, first_file - 1)]))
    return [f"column {k + 1}" for k in cells]


def _read_parts(table: Table, header: list[str], parts: int | None, notes: list[str]) -> list[str]:
    """Return the part of each row, from the column at the place ``parts`` or else from the name of the table."""
    if parts is None:
        return [name_part_by_first_word(table.file.name)] * len(table.cells)
    part_R = table.cells[parts].tolist()
    if longer := name_all_parts(set(part_R) - {""}):
        part_R = [longer.get(cell, "") for cell in part_R]
        notes += say_parts(longer)
    part_R = read_categories(pd.Series(part_R, dtype=object)).tolist()
    places = (f"{displayable(table.file.name)}, line {line}" for line in table.line_R)
    notes += say_unknown_part(header[parts], part_R, places)
    return part_R


def _join_columns(cells: pd.DataFrame, asked: Sequence[str]) -> tuple[list[str], list[str]] | None:
    """Return the columns of several annotators or of probabilities, and one cell a row for them; else None."""
    names = list(asked) or find_columns(cells, OF_EACH_ANNOTATOR) or [one for one in cells if has_fractions(cells[one])]
    joined = join_label_columns(cells, names) if len(names) > 1 else None
    return None if joined is None else (names, joined)


def _collect_label_sets(key_R: list[str], cell_R: list[str]) -> list[str]:
    """Return all labels of a file in its first row, if the table has a row for each label. Then many files have
    several rows, and none repeats a label as annotators would."""
    labels: dict[str, list[str]] = defaultdict(list)
    for key, cell in zip(key_R, cell_R, strict=True):
        labels[key] += [cell] if key and cell else []
    several = [own for own in labels.values() if len(own) > 1]
    if len(several) <= REPEATING * len(labels) or any(len(set(own)) < len(own) for own in several):
        return cell_R
    return [NestedCell.hold(labels.pop(key)) if key in labels else "" for key in key_R]


def _settle_rows(rows: FileRows, cell_R: list[str], report: TableReport) -> dict[str, Sample]:
    """Return the label and the part of each file, where all rows of a file vote."""
    part_R = [sample_list.PARTS.get(part.lower(), "train") for part in rows.part_R]
    item_R = [key or None for key in rows.key_R]
    answers = LabelRows(report.column, cell_R, part_R, item_R, lambda row: rows.key_R[row])
    label_R, first_R, notes = settle_labels(answers, LabelRules())
    notes = [note for note in notes if get_kind(note) != NoteKind.MARK_AS_CLASS]  # other tables have a say too
    report.notes += map(get_fact, notes)
    if not any(label_R):
        return {}
    samples = list_samples(label_R)
    return {rows.key_R[row]: replace(samples[row], part=rows.part_R[row]) for row in dict.fromkeys(first_R.tolist())}


def find_stems(column: pd.Series, stems: set[str]) -> pd.Series:
    """Return the stem of the file that each cell names: Windows writes backslashes, and macOS stores an umlaut as two
    characters. ``stems``: those that are there."""
    stored = {unicodedata.normalize("NFC", stem): stem for stem in stems if not stem.isascii()}

    def find_stem(cell: str) -> str:
        stem = sample_list.get_stem(cell.replace("\\", "/"))
        return stem if stem in stems else stored.get(unicodedata.normalize("NFC", stem), stem)

    return column.map({cell: find_stem(cell) for cell in column.unique()})


def read_label_columns(cells: pd.DataFrame, asked: Sequence[str] = ()) -> list[Sample]:
    """Return the labels of each row ('': unknown) where each label has a column of 1 and 0, and no column of words may
    have them instead; else nothing. ``asked``: the columns that the user names."""
    if asked:
        return name_samples(label_flags.read_findings(cells[list(asked)]))
    flags = label_flags.read_flags(cells) if cells.columns.is_unique else pd.DataFrame()
    others = [cells[name] for name in cells if name not in flags and 2 <= cells[name].nunique() <= len(cells) / 2]
    if len(flags.columns) < 2 or any(map(has_words, others)):
        return []
    if label_flags.has_one_each(flags):
        return [Sample("", str(label)) for label in flags.eq(1).idxmax(axis=1)]
    return name_samples(label_flags.list_findings(flags))


def name_samples(findings: Sequence[Findings | None]) -> list[Sample]:
    """Return samples with these labels, whose files are not known yet."""
    labels = iter(label_flags.name_rarest(one for one in findings if one is not None))
    return [Sample("") if one is None else Sample("", next(labels), findings=one) for one in findings]


def list_samples(cells: Sequence[str]) -> list[Sample]:
    """Return a sample for each settled label. If any cell has several labels, all samples are multi-label."""
    return name_samples(list_label_sets(cells)) if has_label_sets(cells) else [Sample("", cell) for cell in cells]
