"""Texts as people have them: .txt files in folders, tables with a column of texts, data sets that Hugging Face
``datasets`` saved. Each comes with its label and its owner, where something says them.
"""

from __future__ import annotations

import os
import re
import warnings
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.earlier_runs import leave_out_runs
from decentralized.data.core.file_search import ABOUT, SHEETS, displayable, find_files, listed, say_skipped, suffix_of
from decentralized.data.core.sample_ties import Ties
from decentralized.data.labelling.folder_layouts import labelled_files
from decentralized.data.labelling.part_names import name_part_folders
from decentralized.data.labelling.sample_list import PARTS, SUBMISSION, Found, Kind, Sample
from decentralized.data.labelling.sample_parts import divide, draw_test_samples
from decentralized.data.readers.file_digests import digest_wording
from decentralized.extras.annotations.label_copies import fill_labels
from decentralized.extras.annotations.label_lists import has_label_sets
from decentralized.extras.annotations.missing_labels import list_missing_labels
from decentralized.extras.file_tables.sample_details import join_details, list_used, read_file_details, select_details
from decentralized.extras.file_tables.sample_persons import tie_samples
from decentralized.extras.file_tables.table_of_files import list_samples, read_label_columns
from decentralized.extras.tables.columns import guesses
from decentralized.extras.tables.columns.annotated_tables import list_own_labels, read_annotations
from decentralized.extras.tables.columns.cell_counts import add_summaries, summarize_table
from decentralized.extras.tables.columns.description import Choice
from decentralized.extras.tables.columns.targets import read_labels
from decentralized.extras.tables.files.cell_style import USUAL_STYLE, CellStyle
from decentralized.extras.tables.files.cell_values import are_plain
from decentralized.extras.tables.files.folder_columns import add_folder_columns, read_folder_columns
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.nested_columns import BINARY, NESTED, join_texts, unpack_cells
from decentralized.extras.tables.files.notation import read_categories
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import LINES, Table, read_table, text_of
from decentralized.extras.tables.files.unread_files import is_data_table, say_unread
from decentralized.extras.tables.roles import label_columns
from decentralized.extras.tables.roles.column_roles import (
    TEXT_COLUMNS,
    RoleRequest,
    check_column_flags,
    decide_roles,
    find_name,
)
from decentralized.extras.tables.roles.label_flags import read_flags
from decentralized.extras.tables.roles.table_parts import find_table_parts, leave_out_other_splits
from decentralized.extras.texts.saved_texts import is_saved_dataset, read_saved_splits
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import NoteKind, get_fact, get_kind
from decentralized.utils.wording import plain_name, shortened

TABLES = (".csv", ".tsv", ".parquet", ".arff", ".json", *LINES, *SHEETS)
WRAPPED = re.compile(r"""(b|[{\[]\s*)(['"]).*['"][\]}]?""", re.DOTALL)  # bytes, lists, objects as programs print them
DESCRIPTION = re.compile(r"(?:data[ _-]?)?(?:description|dictionary|codebook)\.txt", re.IGNORECASE)  # of tables
WORDS = 3  # of a text: names of columns are shorter
EXPECTED = (
    "expected are .txt files in folders, or tables (CSV, JSON, JSON Lines, Parquet) with a text column (--dataset_path "
    "sets the folder; there is no download)"
)
FILES = Kind(
    "text", "text file", "text files", frozenset({".txt"}), None,
    "put them into train/<class>/ and test/<class>/, or into a table with the columns text and label",
    "save them as text",
)  # fmt: skip
ROWS = replace(FILES, one="text", many="texts", test_advice="to choose them, add a column split with train or test")


@dataclass(frozen=True)
class Text(Sample):
    """A text; its ``file`` says where it is from. ``cut``: after so many of its bytes it is for testing. ``value``: its
    score, where that is to be predicted. ``place``: among the ``Found.ties``."""

    text: str = ""
    owner: str = ""
    cut: int | None = None
    value: float = 0.0
    place: int = 0


def read_texts(path: Path, options: ReadOptions) -> Found:
    """The texts of a folder or a file: with labels and parts for classification; for language with owners, and with
    parts where people have them. Raises UsageError where there are none, or where it is not clear what they are."""
    if is_saved_dataset(path):
        saved, skipped = read_saved_splits(path)
        found = read_rows(path, saved, options)
        found.skipped += skipped
        return found
    files, others = ([str(path)], []) if path.is_file() else find_files(path, FILES.suffixes)
    if path.is_file() and is_text_table(path, is_alone=not options.language):
        files, others = [], files
    files, _ = leave_out_runs(path, files)
    others, run_notes = leave_out_runs(path, others)
    tables = [Path(file) for file in others if path.is_file() or is_text_table(Path(file))]
    usual = [file for file in tables if suffix_of(file) not in (".arff", ".json")]
    tables = usual or tables
    about = [file for file in files if DESCRIPTION.fullmatch(Path(file).name)]
    if tables and all(ABOUT.match(os.path.basename(file)) or file in about for file in files):
        files = []
    if not files and not tables:
        raise UsageError(f"text: there are no texts in {path}; {EXPECTED}")
    if not files:
        found = _read_tables(path, tables, options)
        found.notes += run_notes
        found.notes += say_unread(sorted(set(map(Path, others)) - set(tables)), tables)
        found.skipped += say_skipped(about, "a description of the tables", "descriptions of the tables")
        return found
    if path.is_file() and not options.language:
        raise UsageError(f"text: {path} is one text without a label; {EXPECTED}")
    if options.language:
        found = _of_owners(path, files)
        found.skipped += FILES.say_others(others)
    else:
        found = labelled_files(path, FILES, may_have_one_class=options.may_have_one_class)
        if (details := read_file_details(path, found, options)) is not None:
            found.details = details.rename(index=lambda file: _name_source(path, file))
    found = _with_texts(path, found)
    if options.label_kind == "value" and not options.language:
        labels = pd.DataFrame({"label": [one.label for one in found.samples]}, dtype=object)
        _take_scores(found, [Table(path, labels, np.arange(len(labels)), "")], options.label_kind)
    _draw_test_texts(found, FILES, options)
    return found


def is_text_table(file: Path, is_alone: bool = False) -> bool:
    """Return whether a file may be a table of texts. A .json file must have records, unless it ``is_alone``: then its
    reader says what is wrong."""
    if suffix_of(file) == ".json":
        return is_alone or is_data_table(file)
    return suffix_of(file) in TABLES


def _read_tables(path: Path, files: list[Path], options: ReadOptions) -> Found:
    """Return the texts in some tables, with the parts that the names of the files give."""
    notes: list[str] = []
    if path.is_dir():
        files, notes = leave_out_other_splits(path, files)
    tables = [read_table(file) for file in files]
    tables = [_named(table, options.text_column) for table in tables]
    if path.is_dir():
        tables = [add_folder_columns(table, read_folder_columns(table.file.relative_to(path))) for table in tables]
    parts, part_notes = find_table_parts(path, tables)
    notes += part_notes
    found = read_rows(path, zip(tables, parts, strict=True), options)
    found.notes += notes
    return found


def _draw_test_texts(found: Found, kind: Kind, options: ReadOptions) -> None:
    """Find the persons, and draw the test set where one is needed. Texts that differ only in letter case or spacing
    stay on one side."""
    texts = [sample for sample in found.samples if isinstance(sample, Text)]
    empty = [sample for sample in texts if not sample.text.strip()]  # they are left out later
    texts = [sample for sample in texts if sample.text.strip()]
    if not texts or options.language:
        return
    details = None if found.details is None else found.details.loc[[sample.file for sample in texts]]
    needed = [[sample.label for sample in texts]]
    if _are_owners_meant(options):
        needed.append([sample.owner for sample in texts])
    ties = Ties(digest_wording(sample.text for sample in texts))
    ties = tie_samples(ties, details, [sample.part for sample in texts], needed, options)
    if ties.person_k is not None:
        found.ties = ties
        texts = [replace(sample, place=k) for k, sample in enumerate(texts)]
    found.samples = list(texts)
    if found.needs_test:
        draw_test_samples(found, kind, ties)
    found.samples += empty


def _are_owners_meant(options: ReadOptions) -> bool:
    """Return whether the owners count. A column such as author or speaker is otherwise one of persons."""
    return bool(options.owner_column or options.are_owners_workers)


# ---- files -------------------------------------------------------------------------------------------------------


def _of_owners(path: Path, files: list[str]) -> Found:
    """Files whose owners are the folders that they lie in, or the files themselves; below train and test, where there
    is a folder of that name."""
    places = [os.path.relpath(file, path).split(os.sep) if path.is_dir() else [path.name] for file in files]
    while all(len(place) > 1 for place in places) and len({place[0] for place in places}) == 1:
        if places[0][0].lower() in PARTS:
            break
        places = [place[1:] for place in places]  # the folder that an archive was packed in
    parts = name_part_folders({place[0] for place in places if len(place) > 1})
    in_parts = "train" in parts.values()
    samples, beside = [], []
    for file, place in zip(files, places, strict=True):
        part = parts.get(place[0], "") if in_parts and len(place) > 1 else ""
        if in_parts and not part:
            beside.append(file)
            continue
        inside = place[1:] if part else place
        owner = inside[0] if len(inside) > 1 else Path(inside[0]).stem
        samples.append(Text(file, part=part, owner=displayable(owner)))
    return Found(list(samples), [], list(say_skipped(beside, "beside train", "text files beside train", path)))


def _name_source(path: Path, file: str) -> str:
    return displayable(os.path.relpath(file, path) if path.is_dir() else path.name).replace(os.sep, "/")


def _with_texts(path: Path, found: Found) -> Found:
    """The same with what the files hold, without those that are no text. Raises UsageError where half of them are."""
    texts: list[Sample] = []
    damaged: dict[str, UsageError] = {}
    assumptions: list[str] = []  # about the encoding, of which a folder may have thousands
    for sample in found.samples:
        try:
            text = text_of(Path(sample.file), warn=assumptions.append)
        except UsageError as error:
            damaged[sample.file] = error
            continue
        source = _name_source(path, sample.file)
        owner = sample.owner if isinstance(sample, Text) else ""
        texts.append(Text(source, displayable(sample.label), sample.part, text=text, owner=owner))
    if 2 * len(damaged) >= len(found.samples):
        first = next(iter(damaged.values()))
        raise UsageError(f"{len(damaged):,} of {len(found.samples):,} text files cannot be read: {first}")
    found.skipped += say_skipped(list(damaged), "in an unknown encoding", "files in unknown encodings", path)
    if assumptions:
        others = f"; {len(assumptions):,} files are read in this way" if len(assumptions) > 1 else ""
        found.notes.append(assumptions[0] + others)
    found.samples = texts
    return found


# ---- tables ------------------------------------------------------------------------------------------------------


def read_rows(
    path: Path, tables: Iterable[tuple[Table, str]], options: ReadOptions, row_names: Sequence[str] = ()
) -> Found:
    """Return the rows of tables, each with the part that the table is ('': its rows say it, if at all).
    ``row_names``: what a program calls each line."""
    found, tables = Found([], []), list(tables)
    made_up = [table.file for table, _ in tables if SUBMISSION.match(table.file.name)]
    found.skipped += say_skipped(list(map(str, made_up)), "its labels are examples", "tables with examples of labels")
    tables = [(table, part) for table, part in tables if table.file not in made_up]
    request = RoleRequest("texts", options)
    parts = [part for _, part in tables]
    annotated, notes = read_annotations([table for table, _ in tables], parts, request)
    found.notes += notes
    tables = list(zip(annotated, parts, strict=True))
    if not options.language:
        tables = _leave_out_unlabelled_tables(tables, request, found)
    of_labels = []
    details = []
    for table, part in tables:
        names = list(table.cells)
        place = displayable(os.path.relpath(table.file, path) if path.is_dir() else path.name)
        sources = [row_names[line] if row_names else f"{place}, line {line}" for line in table.line_R.tolist()]
        check_column_flags(names, options, "text_column")
        roles = decide_roles([table], request, sources)
        text, label, owner = roles.content, roles.label, roles.owner
        is_unnamed = names[-1:] == [f"column {len(names)}"] or any(len(name.split()) >= WORDS for name in names)
        if text is None and options.text_column is None and is_unnamed:
            raise UsageError(
                f"text: the first row of {table.file} is a text and not the names of the columns: add a first row such "
                "as label,text"
            )
        if text is None:
            raise UsageError(
                f"text: {table.file}{table.say_sheet()} has no column 'text' (its columns are "
                f"{listed(names, most=6)}): set the text column with --text_column"
            )
        check_column_flags(names, options, "label_column", "owner_column")
        labels = list(roles.labels)
        if label and options.language:
            found.notes.append(f"{table.file.name}: a language model does not use the labels in the column {label!r}")
        samples = []
        if not label and not options.language:
            flags = table.cells.drop(columns=[text, *roles.checked])
            samples = read_label_columns(flags.apply(read_categories, is_cased=True), labels)
        if label is None and not options.language and not samples:
            raise UsageError(
                f"text: {table.file} has no column 'label' (its columns are {listed(names, most=6)}): set the label "
                "column with --label_column, or train a language model with --model gpt"
            )
        found.notes += [f"{place}: {note}" for note in table.notes if get_kind(note) != NoteKind.SEPARATOR]
        found.notes += [note for note in roles.notes if note not in found.notes]
        upper = table.cells.iloc[:SAMPLE]
        unused = [name for name in names if name not in (text, owner, *labels)]
        unread = [name for name in unused if table.types.get(name) in (NESTED, BINARY) or is_in_words(upper[name])]
        if unread:
            found.notes.append(
                f"{place}: texts are read from the column {text!r}, not from {listed(unread, most=3)}; --text_column "
                "chooses another"
            )
        used = {*list_used(roles), owner if _are_owners_meant(options) else None}
        details.append(select_details(table.cells, used, options).set_axis(sources))
        table = join_texts(table, text)
        filled = table.cells[text][table.cells[text] != ""].iloc[:SAMPLE]
        if 2 * filled.str.fullmatch(WRAPPED).sum() > len(filled):
            found.notes.append(
                f"{place}: the column {text!r} contains bytes, lists or objects, which are read as printed "
                f"({shortened(filled.iloc[0])}): save it as plain text, or choose another column with --text_column"
            )
        if label:
            table = fill_labels(table, label, sources, options)
            of_labels.append(replace(table, cells=table.cells[[label]]))
        other_cells = table.cells.drop(columns=[*labels, *roles.ignored], errors="ignore")
        parts_R = label_columns.read_part_column(other_cells, roles.part, part, sources, found.notes)
        if not samples:
            samples = [Sample("", name) for name in _cells(table, label)]
        rows = zip(sources, parts_R, samples, _cells(table, text), _cells(table, owner), strict=True)
        for source, of, row, words, who in rows:
            name = displayable(row.label)
            found.samples.append(Text(source, name, of, row.findings, text=words, owner=displayable(who)))
    texts = [sample for sample in found.samples if isinstance(sample, Text)]
    if any(one.owner for one in texts):
        names = [one.owner for one in texts]
        owners, notes = label_columns.read_owners(names, list_missing_labels(set(names)))
        found.samples = [replace(one, owner=owner) for one, owner in zip(texts, owners, strict=True)]
        found.notes += notes
    label_cells = [cell for table in of_labels for cell in table.cells.iloc[:, 0]]
    if not options.language and len(of_labels) == len(tables) and has_label_sets(label_cells):
        pairs = zip(found.samples, list_samples(label_cells), strict=True)
        found.samples = [replace(sample, label=row.label, findings=row.findings) for sample, row in pairs]
        _leave_out_unlabelled(found)
    elif not options.language:
        if found.samples and len(of_labels) == len(tables):
            _take_scores(found, of_labels, options.label_kind)
        if found.target is None:
            _take_classes(found, options)
    if not found.samples:
        raise UsageError(f"text: {path} has no texts{' with labels' if not options.language else ''}; {EXPECTED}")
    if not options.language:
        order = {sample.file: i for i, sample in enumerate(found.samples)}
        divide(path, found, ROWS, by_hand=False, is_of_team=options.may_have_one_class)
        found.details = join_details(details, list(order))
        _draw_test_texts(found, ROWS, options)
        found.samples.sort(key=lambda sample: (sample.part == "test", order[sample.file]))
    return found


def _leave_out_unlabelled_tables(
    tables: list[tuple[Table, str]], request: RoleRequest, found: Found
) -> list[tuple[Table, str]]:
    """Return the tables that have a column of labels, or one for each label; all of them if none has."""
    labelled = set()
    for (table, _), labels in zip(tables, list_own_labels([table for table, _ in tables], request), strict=True):
        if labels or (not request.named_labels and len(read_flags(table.cells).columns) > 1):
            labelled.add(table.file)
    others = [str(table.file) for table, _ in tables if labelled and table.file not in labelled]
    found.skipped += say_skipped(others, "without labels", "tables without labels")
    return [(table, part) for table, part in tables if str(table.file) not in others]


def _take_scores(found: Found, tables: list[Table], kind: str | None) -> None:
    """Give the texts their labels as values, where a table of features would; all are then of one class for the test
    set. ``tables``: each has nothing but its column of labels."""
    [name] = tables[0].cells
    tables = [replace(one, cells=one.cells.set_axis([name], axis=1), types={name: one.types.get(own, "")})
              for one in tables for own in one.cells]  # fmt: skip
    choices = {name: Choice(kind or guesses.LABEL)}
    summary = add_summaries(summarize_table(one, choices) for one in tables)
    [column], doubts = guesses.describe_columns(summary, choices)
    if column.kind != "value":
        return
    values_R, notes = read_labels(tables, [column])
    if not guesses.are_numbers(summary[name]):
        word = next((one.label for one, value in zip(found.samples, values_R, strict=True) if np.isnan(value)), "")
        raise UsageError(f"text: --label_kind value needs numbers, but {name!r} has labels such as {shortened(word)}")
    pairs = zip(found.samples, values_R.tolist(), strict=True)
    found.samples = [replace(one, label="" if np.isnan(value) else name, value=value) for one, value in pairs
                     if isinstance(one, Text)]  # fmt: skip
    found.target = name, column.unit
    if kind is None:
        found.notes.append(
            f"{name} has numbers, so this is a regression; --label_kind classes makes each number a class"
        )
    found.notes += [*notes, *map(get_fact, doubts)]  # texts have no flags for the mark
    _leave_out_unlabelled(found)


def _take_classes(found: Found, options: ReadOptions) -> None:
    """Give the texts labels that compare as values."""
    written = [sample.label for sample in found.samples]
    if not any(sample.findings for sample in found.samples):
        labels, notes = label_columns.read_classes(written, missing=options.missing_values)
        found.notes += notes
    else:
        labels = label_columns.normalize_labels(written)
    found.samples = [replace(one, label=label) for one, label in zip(found.samples, labels, strict=True)]
    _leave_out_unlabelled(found)


def _leave_out_unlabelled(found: Found) -> None:
    without = [sample.file for sample in found.samples if not sample.label]
    found.samples = [sample for sample in found.samples if sample.label]
    found.skipped += say_skipped(without, "without a label", "texts without a label")


def is_in_words(column: pd.Series | np.ndarray) -> bool:
    """Return whether most cells are texts."""
    cells = column.tolist()
    return not are_plain(cells) and sum(len(cell.split(None, WORDS)) >= WORDS for cell in cells) > len(cells) / 2


def _find_text_column(table: Table, asked: str | None) -> str | None:
    """Return the column of the texts. Raise UsageError if the one that is ``asked`` for is not there."""
    options = ReadOptions(text_column=asked)
    check_column_flags(list(table.cells), options, "text_column")
    return decide_roles([table], RoleRequest("texts", options)).content


def text_column_of(table: Table, asked: str | None) -> pd.Series | None:
    """The cells of the column that holds the texts; None where no column is called so."""
    named = _unpack(_named(table, asked), asked)
    column = _find_text_column(named, asked)
    return None if column is None else named.cells[column]


def _unpack(table: Table, asked: str | None) -> Table:
    """Return a table whose texts are plain, also where they lie in lists or objects."""
    names = [asked] if asked else TEXT_COLUMNS
    table = unpack_cells(table, kept=names)
    column = find_name(list(table.cells), names)
    return table if column is None else join_texts(table, column)


def rows_of_text(file: Path, known: str | None = None, style: CellStyle = USUAL_STYLE) -> list[tuple[str, str]]:
    """The texts of a new table, each with its place. ``known``: their column in the training. Raises UsageError where
    no column is called so, or as theirs usually are."""
    if not is_text_table(file) and suffix_of(file) == ".json":
        return [(displayable(str(file)), text_of(file))]
    whole = read_table(file, style=style)
    upper_cells = whole.cells.iloc[:SAMPLE].to_numpy().flat
    has_known = bool(known) and plain_name(str(known)) in map(plain_name, upper_cells)
    table = _named(whole, known if has_known else None)
    if not style.prints_nested:
        if known and not has_known:  # it may be a key of an object
            has_known = find_name(list(unpack_cells(table).cells), [known]) is not None
        table = _unpack(table, known if has_known else None)
    column = _find_text_column(table, known if has_known else None)
    if column is None:
        names = listed(list(table.cells), most=6)
        raise UsageError(
            f"{file} has no column 'text' (its columns are {names}): rename the column with the texts to 'text'"
        )
    for note in table.notes[len(whole.notes) :]:  # on rows that get no answer
        warnings.warn(f"{displayable(str(file))}: {note}", stacklevel=2)
    rows = zip(table.line_R.tolist(), table.cells[column], strict=True)
    return [(f"{displayable(str(file))}, line {line}", text) for line, text in rows if text]


def _named(table: Table, asked: str | None) -> Table:
    """The rows below the one that names the columns."""
    return name_table(table, wanted=[asked] if asked else TEXT_COLUMNS) if len(table.cells) else table


def _cells(table: Table, column: str | None) -> list[str]:
    return [""] * len(table.cells) if column is None else table.cells[column].tolist()
