"""Tell which data set reads the user's files, by their kinds and by the columns of tables."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import SUFFIXES, is_table, listed, suffix_of
from decentralized.data.labelling.folder_layouts import count_endings, labelled_files
from decentralized.data.labelling.sample_list import MANIFEST, PARTS, Kind, get_stem
from decentralized.data.readers.image_folders import IMAGES
from decentralized.data.recognition import count_kinds, get_ending
from decentralized.extras.annotations.exports.tools import read_exports
from decentralized.extras.audio.audio import AUDIO
from decentralized.extras.corrections.cleaned_list import refuse_as_data
from decentralized.extras.file_tables.media_table import find_media_columns
from decentralized.extras.file_tables.pixel_table import has_pixels
from decentralized.extras.file_tables.table_of_files import find_stems
from decentralized.extras.tables.files.cell_values import numbers
from decentralized.extras.tables.files.header_rows import MOSTLY
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.nested_cells import has_nested_cells
from decentralized.extras.tables.files.nested_columns import unpack_cells, unpack_vectors
from decentralized.extras.tables.files.notation import parse_amounts
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import RARE_SUFFIXES, Table, choose_tables, read_table, text_of
from decentralized.extras.tables.files.time_columns import TIME_NAMES, Timed, with_times
from decentralized.extras.tables.files.unread_files import FORMATS, is_data_table
from decentralized.extras.tables.roles.column_roles import RoleRequest, decide_roles
from decentralized.extras.texts.saved_texts import is_saved_dataset
from decentralized.extras.texts.text_files import DESCRIPTION, FILES, TABLES, is_in_words, text_column_of
from decentralized.extras.time_series.windows import POSITIONS
from decentralized.utils.decoding import FROM_PYTHON
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import plain_name

LOOSE_FILES = {  # all of which lie in the folder itself; they count only where nothing else can be read
    "cifar10": ("data_batch_1",), "cifar100": ("train", "meta"), "svhn": ("train_32x32.mat",),
}  # fmt: skip
FEW = 10  # files of a kind are beside the point where there are so many times as many of another
FEW_FEATURES = 4  # columns beside one of texts: with more, these are names or remarks
MOST_TABLES = 3  # that are looked into
SURE_LABELS = {"label", "labels", "class", "outcome", "diagnosis"}  # no series are called so
TABLES_OF = {
    "imagefolder": "images in a table", "timeseries": "tables of time series", "text": "tables of texts",
    "table": "a table to learn from", "audiofolder": "audio clips in a table",
}  # fmt: skip
DIGITS = 0.05  # of what a line of measurements says, at least


def find_readers(place: Path, files: list[str], text_column: str | None, label_column: str | None) -> dict[str, str]:
    """Return the data sets for own files that could read these, each with what it would read. Raises UsageError
    where there are none."""
    if is_saved_dataset(place):
        return {_find_saved_kind(place, text_column): "a data set of Hugging Face datasets"}
    files = _leave_out_side_files(files)
    found = {kind: [file for file in files if get_ending(file) in kind.suffixes] for kind in (IMAGES, AUDIO, FILES)}
    most = max(map(len, found.values()))
    found = {kind: own for kind, own in found.items() if own and FEW * len(own) > most}
    media = {kind: own for kind, own in found.items() if kind is not FILES}
    if media and place.is_file():
        raise UsageError(
            f"--dataset_path {place} is a single {next(iter(media)).one}: give the folder that contains all of them"
        )
    if media and os.path.lexists(place / MANIFEST):
        return count_kinds(media)
    tables = choose_tables(map(Path, files), {*SUFFIXES, *TABLES} - {*RARE_SUFFIXES, ".json"})
    if not found.keys() - {FILES} and all(suffix_of(file) == ".txt" for file in tables):
        records = [file for file in map(Path, files) if suffix_of(file) in (".json", ".arrow")]
        tables += [file for file in records if file == place or is_data_table(file)]
    if found:  # beside images, say, such files may be anything
        tables = [file for file in tables if suffix_of(file) not in RARE_SUFFIXES]
    tables = [file for file in tables if file.name.partition(".")[0] != POSITIONS]
    tables.sort(key=lambda file: (file.parent != place, file))
    stems = {get_stem(file) for own in media.values() for file in own}
    errors, of_tables, deeper = [], dict[str, str](), None
    for file in tables[:MOST_TABLES]:
        try:
            kinds = _kinds_of_table(file, stems, text_column, label_column, is_alone=file == place)
        except UsageError as error:
            errors.append(error)
            continue
        if "timeseries" in kinds and place not in (file, file.parent):  # no series are looked for there
            kinds.remove("timeseries")
            deeper = deeper or file.parent
        of_tables |= {name: TABLES_OF[name] for name in kinds}
        if "timeseries" in kinds and suffix_of(file) == ".txt":  # so do those beside it
            texts = [text for text in found.pop(FILES, []) if os.path.dirname(text) != str(file.parent)]
            found |= {FILES: texts} if texts else {}
    if found or len(of_tables) > 1:  # a table of anything else is beside the data
        of_tables.pop("table", None)
    if not found and not of_tables:
        folder = place.parent if place.is_file() else place
        for name, loose in LOOSE_FILES.items():
            if all((folder / file).is_file() for file in loose) and (folder == place or place.name in loose):
                return {name: "a published data set"}
        if deeper:
            raise UsageError(f"--dataset_path {place}: the tables of time series are in {deeper}: give that folder")
        raise errors[0] if errors else _unknown(place, tables, files)
    if len(found) + len(of_tables) > 1:  # a plot, say, or a list of names lies beside the data
        labelled = {kind: own for kind, own in found.items() if _is_labelled(place, kind)}
        found = labelled if labelled or of_tables else found
        if any(len(own) > FEW * len(tables) for own in labelled.values()):
            of_tables = {}
    return {**of_tables, **count_kinds(found)}


def _find_saved_kind(place: Path, text_column: str | None) -> str:
    """Return the data set that reads what ``save_to_disk`` wrote: texts, unless it has images, clips or vectors."""
    files = sorted(place.glob("**/data-*.arrow"))
    with contextlib.suppress(UsageError, IndexError):  # the reader of texts says what is wrong
        return _find_nested_kind(read_table(files[0], beginning=True), text_column) or "text"
    return "text"


def _find_nested_kind(table: Table, text_column: str | None) -> str | None:
    """Return the data set for a table whose samples are images, clips or vectors; None for others, and beside texts."""
    if not any(has_nested_cells(cells_R[1:]) for cells_R in table.arrays.values()):
        return None
    try:
        named = unpack_cells(name_table(table), kept=_request_roles().label_names)
        texts = text_column_of(table, text_column)
    except UsageError:  # its reader says what is wrong
        return None
    if texts is not None and (text_column is not None or is_in_words(texts)):
        return None
    if readers := find_media_columns(named):
        return next(iter(readers.values()))
    return "table" if unpack_vectors(named) is not named and texts is None else None


def _find_exported_kind(table: Table, options: ReadOptions, is_alone: bool) -> str | None:
    """Return the data set for the export of an annotation tool, whose own columns say nothing; None for others."""
    try:
        [plain], _ = read_exports([name_table(table)], options)
    except UsageError:  # its reader says what is wrong
        return None
    if plain.export is None:
        return None
    if options.text_column is not None:
        return "text"
    if readers := find_media_columns(plain):
        return next(iter(readers.values()))
    roles = decide_roles([plain], RoleRequest("texts", options))
    inputs = plain.cells.drop(columns=[*roles.bookkeeping, *roles.labels])
    are_texts = [is_in_words(column) and not has_nested_cells(column) for _, column in inputs.items()]
    kind = _find_listed_kind(inputs)
    if kind and not (roles.content and is_in_words(inputs[roles.content])):
        if is_alone:
            raise _lists_files(table, kind)
        return "table"
    return "text" if roles.content or (any(are_texts) and are_texts.count(False) <= FEW_FEATURES) else "table"


def _refuse_list_of_files(table: Table) -> None:
    """Refuse a table that only gives the labels of images or clips: their folder is the data."""
    if table.cells.shape[1] == 2 and (kind := _find_listed_kind(table.cells)):
        raise _lists_files(table, kind)


def _find_listed_kind(cells: pd.DataFrame) -> Kind | None:
    """Return whether some column names images or clips; None if none does."""
    for kind in (IMAGES, AUDIO):
        if any(column.map(get_ending).isin(kind.suffixes).mean() > MOSTLY for _, column in cells.items()):
            return kind
    return None


def _lists_files(table: Table, kind: Kind) -> UsageError:
    return UsageError(
        f"--dataset_path {table.file} lists {kind.many}: put it into their folder, and give that as --dataset_path"
    )


def _leave_out_side_files(files: list[str]) -> list[str]:
    """Return the files without those that a competition puts beside train.csv: a description, a form for answers."""
    tables = [Path(file) for file in files if suffix_of(Path(file)) in TABLES]
    if not any(PARTS.get(file.name.partition(".")[0].lower()) == "train" for file in tables):
        return files
    names = {file: os.path.basename(file).lower() for file in files}
    return [file for file, name in names.items() if not DESCRIPTION.fullmatch(name) and "submission" not in name]


def _unknown(place: Path, tables: Sequence[Path], files: list[str]) -> UsageError:
    if tables:
        table = read_table(tables[0], beginning=True)
        first = listed(list(table.cells.iloc[0]), most=6) if len(table.cells) else "nothing"
        return UsageError(
            f"{tables[0]}{table.say_sheet()} has neither a time column nor a column 'text' (its first row is {first}): "
            "add --dataset_name timeseries, --dataset_name text and --text_column, or --label_column for a table of "
            "features"
        )
    advice = f"unpack or convert them, or {FROM_PYTHON}; {FORMATS}"
    there = f", but {count_endings(files)}: {advice}" if files else ": check the path"
    return UsageError(f"--dataset_path {place} contains no readable images, audio, texts or tables{there}")


def _is_labelled(place: Path, kind: Kind) -> bool:
    """Return whether files of this kind lie there as those of a data set do."""
    try:
        return len({sample.label for sample in labelled_files(place, kind).samples}) > 1
    except UsageError:
        return False


def _kinds_of_table(
    file: Path, stems: set[str], text_column: str | None, label_column: str | None, is_alone: bool
) -> list[str]:
    """Return what a table holds: time series, texts, or rows with a column to predict. ``is_alone``: the user has
    named this file, and no folder."""
    if suffix_of(file) == ".txt" and _is_prose(file):
        return []
    table = read_table(file, beginning=True)
    if stems and any(_names_files(column, stems) for _, column in table.cells.items()):
        return []
    if is_alone:
        refuse_as_data(table)
    if is_alone and text_column is None:
        _refuse_list_of_files(table)
    if exported_kind := _find_exported_kind(table, ReadOptions(text_column=text_column), is_alone):
        return [exported_kind]
    if nested_kind := _find_nested_kind(table, text_column):
        return [nested_kind]
    body = table.cells.iloc[1:].set_axis(table.cells.iloc[0], axis=1) if len(table.cells) else table.cells
    with contextlib.suppress(UsageError):  # its reader says what is wrong
        wanted = [name for name in (text_column, label_column) if name]
        body = name_table(table, wanted).cells
    has_numbers = is_table(file) or suffix_of(file) in RARE_SUFFIXES
    named = replace(table, cells=body.loc[:, ~body.columns.duplicated()])
    request = _request_roles(label_column)
    if has_pixels(named, request.options):
        return ["imagefolder"]
    kinds, texts, unknown = [], None, None
    try:
        texts = text_column_of(table, text_column) if suffix_of(file) in TABLES else None
    except UsageError as error:
        unknown = error if text_column else None
    # Lists of tokens count as texts, but no other printed lists.
    columns = [cells_R for cells_R in table.arrays.values() if not has_nested_cells(cells_R[1:])]
    columns += [] if texts is None else [texts.to_numpy()]
    has_texts = any(map(is_in_words, columns))
    if text_column is not None and texts is not None:
        return ["text"]
    if has_texts and texts is None:
        has_texts = sum(not is_in_words(column) for _, column in body.items()) <= FEW_FEATURES
    if label_column is not None and texts is None or (not has_texts and has_numbers and _has_classes(named)):
        return ["table"]
    in_words = texts is not None and is_in_words(texts)
    if has_numbers and (texts is None or text_column is None):
        with contextlib.suppress(UsageError):
            timed = with_times(table)
            if timed.dated or (_counts_steps(timed) and not in_words):
                kinds += ["timeseries"] * _has_measurements(timed)
    if texts is not None and (not kinds or in_words):
        kinds.append("text")
    if unknown and not kinds:
        raise unknown
    is_of_samples = suffix_of(file) in (*TABLES, *RARE_SUFFIXES, ".arrow")
    has_features = is_of_samples and min(table.cells.shape) > 1 and not has_texts
    return ["table"] if not kinds and has_features else kinds


def _has_measurements(timed: Timed) -> bool:
    """Return whether some column beside the time has mostly numbers."""
    columns = (parse_amounts(column) for _, column in timed.table.cells.items())
    values = (amounts.read(".", amounts.counts.unit) for amounts in columns)
    return any(np.isfinite(values_R).sum() >= max(1, np.isinf(values_R).sum()) for values_R in values)


def _request_roles(label_column: str | None = None) -> RoleRequest:
    return RoleRequest("features", ReadOptions(label_column=label_column))


def _has_classes(table: Table) -> bool:
    """Return whether a column that suits a label has a name that no series has, or has words."""
    roles = decide_roles([table], _request_roles())
    names = (*roles.labels, *roles.other_labels)
    if SURE_LABELS & set(map(plain_name, names)):
        return True
    return any(not np.isfinite(numbers(table.cells[name])).any() for name in names)


def _is_prose(file: Path) -> bool:
    """Return whether most lines have hardly a digit. (As a table, a text on one line has a column a word, and takes
    minutes to read.)"""
    lines = [line for line in text_of(file, beginning=True).split("\n") if line.strip()][:SAMPLE]
    return sum(sum(map(str.isdigit, line)) < DIGITS * len(line) for line in lines) > len(lines) / 2


def _names_files(column: pd.Series, stems: set[str]) -> bool:
    """Return whether most cells name a file, each another one."""
    return column.nunique() > len(column) / 2 and find_stems(column, stems).isin(stems).mean() > 0.5


def _counts_steps(timed: Timed) -> bool:
    """Return whether numbers are times: they are called so, or at least grow (or fall) and number no things."""
    if plain_name(timed.name) in TIME_NAMES:
        return True
    change_R = np.diff(timed.by_order[""])
    return not timed.name.lower().endswith("id") and bool((change_R > 0).all() or (change_R < 0).all())
