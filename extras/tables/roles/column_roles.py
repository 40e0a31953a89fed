"""Decide what each column of a table is for. Recognition, readers, DataFrames and real owners all ask here.

The label column is the first of these that a table has:

1. the column that --label_column names, or several with commas between them
2. the columns that the file of --columns calls labels
3. in the export of an annotation tool, a question: one with a name of step 4, or else the first
4. the first of LABEL_NAMES, then of TOPIC_NAMES, then of OUTCOME_NAMES
5. in an export that does not say which columns are questions, the only one that may be one; if there are several,
   step 4 knows only LABEL_NAMES

Steps 3 to 5 pass over the columns to which a flag gives another role, unless step 4 has no others.

Letter case does not matter, nor what separates the words of a name. Without such a column, several may give the label
together: one for each annotator, or beside texts and files one of 1 and 0 for each class. A table that names files
finally takes its only column with few different cells (:func:`find_fitting_column`).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal

import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.labelling.sample_list import PART_COLUMNS, PARTS
from decentralized.extras.annotations import label_copies
from decentralized.extras.tables.files.notation import write_cells
from decentralized.extras.tables.files.table_files import ExportRoles, Table
from decentralized.extras.tables.roles.label_columns import has_fractions, has_words
from decentralized.extras.tables.roles.label_flags import read_flags
from decentralized.utils.errors import UsageError, name_flag, unknown_name
from decentralized.utils.wording import plain_name

# Beside a column x, y may be a coordinate and does not count here. For images and clips, target follows the topics.
LABEL_NAMES = ("label", "labels", "class", "target", "outcome", "y")
TOPIC_NAMES = ("class name", "category", "species", "genre", "emotion")  # these may as well be inputs
OUTCOME_NAMES = ("y", "diagnosis", "result", "response", "targets", "fine label")  # not beside texts or file names
TEXT_COLUMNS = (
    "text", "sentence", "content", "document", "review", "body", "comment", "message", "tweet", "post", "article",
    "abstract", "description", "question", "comment text", "review text", "tweet text", "full text", "review body",
)  # fmt: skip
OWNER_COLUMNS = ("owner", "author", "user", "user id", "user name", "username", "speaker", "writer", "client", "group")
NAMED_PIXEL = re.compile(r"pixel[ .]?\d+(?:[ .x]\d+)?")  # pixel7, or pixel_0_7 with its row
NUMBERED_PIXEL = re.compile(r"(?:pixel|px|p|column)? ?\d+")
FEWEST_PIXELS = 16

# What the rows of a table hold. Media are images or clips inside the cells, and files are their names.
TableKind = Literal["features", "texts", "pixels", "media", "files"]


@dataclass(frozen=True)
class ColumnRoles:
    """Name the columns of each role, as the table spells them. In a table of features, all others are inputs."""

    labels: tuple[str, ...]  # several for multi-label targets
    other_labels: tuple[str, ...]  # would have fitted too
    checked: tuple[str, ...]
    part: str | None
    group: str | None
    owner: str | None
    contents: tuple[str, ...]  # the texts, images, clips or pixels
    ignored: tuple[str, ...]
    bookkeeping: tuple[str, ...] = ()  # of an export, with its other questions and its imported labels
    notes: tuple[str, ...] = ()  # on the guesses

    @property
    def label(self) -> str | None:
        """Return the label column if there is exactly one."""
        return self.labels[0] if len(self.labels) == 1 else None

    @property
    def content(self) -> str | None:
        """Return the column of the contents if there is exactly one."""
        return self.contents[0] if len(self.contents) == 1 else None


@dataclass(frozen=True)
class RoleRequest:
    """Hold what is known of the roles before a table is read."""

    kind: TableKind
    options: ReadOptions
    stated: Mapping[str, str] = field(default_factory=dict)  # the kinds in --columns, with "label" for all labels
    media: Sequence[str] = ()  # the column whose cells hold files
    usual_labels: Sequence[str] = ()  # in place of the names above

    def list_stated(self, kind: str) -> list[str]:
        """Return the columns to which --columns gives this kind."""
        return [name for name, stated_kind in self.stated.items() if stated_kind == kind]

    @property
    def named_labels(self) -> list[str]:
        """Return the names by which the user may mean label columns."""
        flag = self.options.label_column
        return self.list_stated("label") if flag is None else [flag, *map(str.strip, flag.split(","))]

    @property
    def label_names(self) -> Sequence[str]:
        """Return what the label column may be called whatever the other columns are, the best name first."""
        return self.named_labels or _list_usual_labels(self, may_have_x=True)

    @property
    def content_names(self) -> Sequence[str]:
        """Return what the column of the texts or media may be called, the best name first."""
        if self.kind != "texts":
            return self.media
        return [self.options.text_column] if self.options.text_column else TEXT_COLUMNS


def decide_roles(tables: Sequence[Table], request: RoleRequest, row_names: Sequence[str] = ()) -> ColumnRoles:
    """Return the roles of the columns that these tables have. A flag that names none of them gives no role.

    With the ``row_names`` of all rows, also search the cells for further columns of checked or corrected labels."""
    options = request.options
    names = list(dict.fromkeys(name for table in tables for name in table.cells.columns.tolist()))

    # 1. Flags win, and then the file of --columns.
    checked = find_names(names, [options.checked_column])
    group = find_name(names, [options.group_column, *request.list_stated("group")])
    owner = find_name(names, [options.owner_column, *request.list_stated("owner")])
    part = find_name(names, request.list_stated("split"))
    ignored = find_names(names, split_names(options.ignore_columns, names))
    inputs = find_names(names, [options.text_column, *split_names(options.category_columns, names)])
    taken = {*checked, group, owner, *ignored, *inputs, *find_names(names, request.stated)}
    export = next((table.export for table in tables if table.export), None)
    labels, other_labels = choose_labels(names, request, taken, export)

    # 2. The other columns get roles by their names.
    free = [name for name in names if name not in taken and name not in labels]
    part = part or _find_part(tables, free, request.kind)
    bookkeeping = _list_bookkeeping(export, [name for name in free if name != part]) if export else ()
    free = [name for name in free if name not in bookkeeping]
    if request.kind == "pixels":
        contents = _find_pixels(free)
    else:
        contents = find_names(names if options.text_column else free, request.content_names)[:1]
        owner = owner or find_name(free, OWNER_COLUMNS if request.kind == "texts" else ())
    notes = _say_label(labels, other_labels, request)
    roles = ColumnRoles(labels, other_labels, checked, part, group, owner, contents, ignored, bookkeeping, notes)

    # 3. Their cells may show that they hold labels too.
    if not row_names or roles.label is None:
        return roles
    used = {part, owner, *contents}
    return _add_label_copies(roles, tables, [name for name in free if name not in used], request, row_names)


def choose_labels(
    names: Sequence[str], request: RoleRequest, taken: Collection[str | None] = (), export: ExportRoles | None = None
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the label columns, and the others that would have fitted. ``taken``: columns with another role."""
    flag = request.options.label_column
    if flag is None and request.named_labels:
        stated = find_names(names, request.named_labels)
        return tuple(name for name in names if name in stated), ()
    if flag is not None:
        wanted = split_names([flag], names)
        has_all = all(find_name(names, [name]) for name in wanted)
        return find_names(names, wanted) if has_all else (), ()
    fitting = find_names(names, _list_usual_labels(request, may_have_x="x" in map(plain_name, names)))
    free = tuple(name for name in fitting if name not in taken)
    if export is None:
        return (free or fitting)[:1], free[1:]
    usable = set(names) - {*taken, *export.bookkeeping, *list_part_candidates(names)}
    questions = [name for name in (*free, *export.questions) if name in export.questions]
    ranked = tuple(name for name in dict.fromkeys((*questions, *free)) if name in usable)
    candidates = tuple(name for name in export.candidates if name in usable and name not in ranked)
    if candidates and not export.questions and not find_names(ranked, LABEL_NAMES):
        ranked, candidates = (), ranked + candidates  # a topic may as well have been imported
    if not ranked:
        return (candidates, ()) if len(candidates) == 1 else ((), candidates)
    return ranked[:1], ranked[1:] + candidates


def _list_usual_labels(request: RoleRequest, may_have_x: bool) -> Sequence[str]:
    """Return the usual names of a label column, the best one first."""
    if request.usual_labels:
        return request.usual_labels
    names = [name for name in (*LABEL_NAMES, *TOPIC_NAMES) if name != "y" or not may_have_x]
    if request.kind in ("files", "media"):  # as in ESC-50, whose target only numbers the names in category
        names.sort(key=lambda name: name == "target")
    return names if request.kind in ("texts", "files") else [*names, *OUTCOME_NAMES]


def find_fitting_column(cells: pd.DataFrame, names: Sequence[str], file: Path) -> int | None:
    """Return the only column that has as few different cells as labels have; None where there is none. Raises
    UsageError where there are several."""
    fitting = [k for k in cells if 2 <= cells[k].nunique() <= len(cells) / 2 and not has_fractions(cells[k])]
    in_words = [k for k in fitting if has_words(cells[k])]
    if len(in_words) == 1 and len(read_flags(cells[fitting]).columns) < 2:
        fitting = in_words
    if len(fitting) > 1:
        raise UsageError(
            f"{file} names the files, but several of its columns may have the labels "
            f"({listed([names[k] for k in fitting], most=6)}): choose one with --label_column, or several of 1 and "
            "0 with commas between them"
        )
    return fitting[0] if fitting else None


def _say_label(labels: Sequence[str], other_labels: Sequence[str], request: RoleRequest) -> tuple[str, ...]:
    """Name the label column and its rivals. Without a rival, the readers of features and media name it themselves."""
    if not labels or request.options.language:
        return ()
    if not other_labels and request.kind in ("features", "media"):
        return ()
    return (describe_label_choice(labels, other_labels),)


def describe_label_choice(labels: Sequence[str], other_labels: Sequence[str]) -> str:
    """Return a line that names the label columns, and the others that would have fitted."""
    fact = f"the labels are in {'the column' if len(labels) == 1 else 'the columns'} {_quote(labels)}"
    if other_labels:
        return f"{fact}, not in {_quote(other_labels)}; --label_column chooses another"
    return fact


def _quote(names: Sequence[str]) -> str:
    return listed(list(map(repr, names)), most=6)


def _list_bookkeeping(export: ExportRoles, names: Sequence[str]) -> tuple[str, ...]:
    """Return those of an export's columns that are about the labelling. New samples will not have them."""
    imported_labels = find_names(names, LABEL_NAMES[:2])
    return tuple(name for name in names if name in (*export.bookkeeping, *export.questions, *imported_labels))


def check_export(table: Table, roles: ColumnRoles) -> None:
    """Refuse an export for which no label column was found."""
    if table.export is None or roles.labels:
        return
    fact = f"{table.file} is an export of {table.export.tool}"
    if roles.other_labels:
        names = _quote(roles.other_labels)
        raise UsageError(f"{fact}, whose answers may be in {names}: choose one with --label_column")
    raise UsageError(
        f"{fact} without classes of whole samples (spans, boxes and free texts are none): choose a column with "
        "--label_column"
    )


def _find_part(tables: Sequence[Table], names: Sequence[str], kind: TableKind) -> str | None:
    """Return the first column that is called split or the like, and has nothing but names of parts."""
    if kind == "files":  # its cells may also number folds
        return find_name(names, PART_COLUMNS)
    for name in list_part_candidates(names):
        columns = [write_cells(table.cells[name]) for table in tables if name in table.cells]
        words = {word.lower() for column in columns for word in column.unique()} - {""}
        if words and words <= PARTS.keys():
            return name
    return None


def list_part_candidates(names: Iterable[str]) -> list[str]:
    """Return the columns that are called split or the like."""
    return [name for name in names if plain_name(name) in PART_COLUMNS]


def _find_pixels(names: Sequence[str]) -> tuple[str, ...]:
    """Return the column with all pixels of an image, or the column of each pixel."""
    if whole := find_names(names, ["pixels"]):
        return whole
    for pattern in (NAMED_PIXEL, NUMBERED_PIXEL):
        pixels = tuple(name for name in names if pattern.fullmatch(plain_name(name)))
        if len(pixels) >= FEWEST_PIXELS:
            return pixels
    return ()


def _add_label_copies(
    roles: ColumnRoles, tables: Sequence[Table], free: list[str], request: RoleRequest, row_names: Sequence[str]
) -> ColumnRoles:
    """Return the roles with those ``free`` columns that hold checked or corrected labels, and so are no inputs."""
    options = request.options
    [label] = roles.labels
    cells = pd.concat([table.cells[list(dict.fromkeys([label, *free, *roles.ignored]))] for table in tables])
    cells = cells.reset_index(drop=True)
    checked = label_copies.find_repeated_checks(cells, label, row_names, options)
    sparse = label_copies.find_checked_columns(cells[[label, *free]], label)
    checked, sparse = label_copies.exempt_inputs(checked, sparse, cells, row_names, options)
    added = label_copies.find_added_columns(list(tables[0].cells), label)
    notes = []
    if options.checked is None and not added and not options.language:
        notes += label_copies.suggest_checked_labels([name for name in free if name in (*checked, *sparse)])
        sparse = []  # without any checks, it may as well be an input with gaps
    copies = [name for name in free if name in (*checked, *sparse, *added)]
    if copies and request.kind == "features":
        notes.append(f"columns about the label are no inputs (--columns keeps them): {listed(copies, most=7)}")
    ignored = tuple(name for name in (*roles.ignored, *copies) if name not in checked)
    return replace(roles, checked=(*roles.checked, *checked), ignored=ignored, notes=(*roles.notes, *notes))


# ---- names -------------------------------------------------------------------------------------------------------


def find_names(names: Collection[str], wanted: Iterable[str | None]) -> tuple[str, ...]:
    """Return those of the ``wanted`` names that a table has, in their order and as the table spells them."""
    asked = [name for name in wanted if name]
    spellings = {plain_name(name): name for name in reversed(list(names))} if asked else {}
    matches = (name if name in names else spellings.get(plain_name(name)) for name in asked)
    return tuple(dict.fromkeys(name for name in matches if name is not None))


def find_name(names: Collection[str], wanted: Iterable[str | None]) -> str | None:
    """Return the first of the ``wanted`` names that a table has, as it spells it."""
    return next(iter(find_names(names, wanted)), None)


def split_names(words: Iterable[str], names: Collection[str]) -> list[str]:
    """Return the names in the words of a flag. Commas separate them, unless a column has that very name."""
    parts = [[word] if find_name(names, [word]) else word.split(",") for word in words]
    return [name for own_names in parts for name in own_names if name.strip()]


def check_column_flags(names: Sequence[str], options: ReadOptions, *flags: str) -> None:
    """Refuse these flags if they name a column that is not there."""
    for flag in flags:
        value = getattr(options, flag) or ()
        words = [value] if isinstance(value, str) else value
        may_be_several = flag == "label_column" or not isinstance(value, str)
        for name in split_names(words, names) if may_be_several else words:
            if find_name(names, [name]) is None:
                raise unknown_name(name_flag(flag), name, list(names))
