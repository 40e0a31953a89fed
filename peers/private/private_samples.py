"""Read an owner's tables, texts or images for private training.

The guarantee bounds what one person adds to a sum. That holds only if one person's presence changes no other person's
inputs, label or part. So the form of the samples follows from public flags, each row and file is read alone, and a
secret coin for each person decides between training and test. An error would tell the other owners something too, so a
bad row or file is left out, with a note that stays on the owner's machine.

Legend: n samples, F features, T tokens, S pixels a side.
"""

from __future__ import annotations

import hashlib
import hmac
import os
import posixpath
import re
import unicodedata
import warnings
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import displayable
from decentralized.data.labelling.sample_list import MANIFEST, PARTS
from decentralized.data.readers.image_files import Reading, check_memory, fitted, picture_suffixes, read_picture
from decentralized.extras.hub.hub_files import CONFIG, read_settings
from decentralized.extras.tables.files.notation import UNKNOWN
from decentralized.extras.tables.files.table_files import text_of
from decentralized.extras.tables.roles.column_roles import TEXT_COLUMNS, RoleRequest, TableKind
from decentralized.extras.texts.tokens import LEARNED, Tokenizer, rules_of
from decentralized.networks.input_size import read_input_size
from decentralized.peers.private import private_rows
from decentralized.peers.private.codebook import Codebook, count_features
from decentralized.peers.private.private_cells import encode_rows, place_labels, record_reading
from decentralized.peers.private.private_rows import BrokenTable, Row, Tally, Wanted
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import cores
from decentralized.utils.wording import shortened

TEST_SHARE = 0.2
NO_PERSON = {*UNKNOWN, "none", "unknown", "-"}  # placeholders, which would merge different persons
LONGEST_CELL = 1000  # letters of a label, a group or a feature
WHOLE_AS_FLOAT = re.compile(r"(-?\d+)[.,](?!000$)0+")  # 1,000 may be a thousand
ROUNDED_NUMBER = re.compile(r"-?\d{16,}[.,]0+|-?\d([.,]\d+)?[eE]\+\d+")  # a long whole number, written as a float
SPARE_POSITIONS = 4  # a network puts up to two tokens around a text, and RoBERTa skips two positions
LETTERS_PER_TOKEN = 200  # more than any token has: the rest of a longer text is not tokenized
LARGEST_TEXT, LARGEST_IMAGE = 10**7, 5 * 10**8  # bytes of a file
WHITE = 255
FILE_COLUMNS = ("file", "filename", "file name", "path", "image")
PART_FOLDER_NOTE = (
    "folders such as train and test are not obeyed: a secret coin for each person decides between training and test"
)


@dataclass(frozen=True)
class SampleForm:
    """The shape of one stored sample, how files become samples (``Arrays.reading``), and the number of tokens that
    texts may have (0 for other data)."""

    shape: tuple[int, ...]
    reading: dict[str, Any]
    vocabulary: int


@dataclass(frozen=True, eq=False)
class PrivateSamples:
    """The training and test samples of one owner. All of it, also the notes and the digest, must stay local."""

    inputs_n: Tensor  # float32 [n, 1, F] with NaN for missing numbers, int32 [n, T], or uint8 [n, 3, S, S]
    labels_n: Tensor  # int64: places among the classes
    person_n: np.ndarray  # int64: persons are numbered from 0, in the order in which they first occur
    is_test_n: np.ndarray  # bool: the same for all samples of a person
    sources: tuple[str, ...]
    notes: tuple[str, ...]
    digest: str


class Entry(NamedTuple):
    """A row or a file that may become a sample. The cells of ``row`` are its label, its group, and what its inputs are
    made of. ``file`` is the path of its text or image inside the data's folder, if it has one."""

    row: Row
    file: str = ""


# ---- the public form ---------------------------------------------------------------------------------------------


def describe_form(config: Config, codebook: Codebook | None) -> SampleForm:
    """Return the form of a team's samples, from its flags and its codebook alone."""
    if config.dataset_name == "text":
        return _describe_texts(config)
    if config.dataset_name == "imagefolder":
        return _describe_images(config)
    if config.dataset_name != "table":
        raise UsageError(f"private training reads tables, texts and images, not {config.dataset_name}")
    if codebook is None:
        raise UsageError("private training on a table needs a codebook: draft one with python -m peers codebook")
    return SampleForm((1, count_features(codebook)), record_reading(codebook), 0)


def _describe_images(config: Config) -> SampleForm:
    size = config.image_size
    if size is None and config.pretrained:
        size = read_input_size(config.model)
    if size is None:
        raise UsageError("private training cannot take the size of the images from the files: add --image_size")
    reading = Reading(size, config.image_fit or "stretch", ground=WHITE, levels=None)
    return SampleForm((3, size, size), reading.record(), 0)


def _describe_texts(config: Config) -> SampleForm:
    if config.tokenizer == LEARNED:
        raise UsageError("--tokenizer bpe would be learned from private texts: use bytes or hf:NAME")
    tokenizer = Tokenizer(rules_of(config.tokenizer))
    reading = {"kind": "text", "tokenizer": tokenizer.rules}
    if config.text_column:
        reading["text_column"] = config.text_column
    token_count = config.context
    if config.model.startswith("hf:"):
        settings = read_settings(config.model.removeprefix("hf:"), CONFIG) or {}
        position_count = settings.get("max_position_embeddings") or settings.get("n_positions") or 0
        if position_count > SPARE_POSITIONS:
            token_count = min(token_count, position_count - SPARE_POSITIONS)
    return SampleForm((token_count,), reading, tokenizer.size)


# ---- an owner's samples ------------------------------------------------------------------------------------------


def read_private_samples(
    config: Config, path: Path, form: SampleForm, codebook: Codebook | None, classes: Sequence[str], coin_secret: bytes
) -> PrivateSamples:
    """Read the samples of a file or a folder. Raise UsageError for a wrong path, header or flag, for an ambiguous
    table, and if no sample is usable. Every other fault costs only the row or the file that has it."""
    if not os.path.exists(path):
        raise UsageError(f"{path} does not exist: check the path of the data")
    tally = Tally()
    group_column = config.group_column if codebook is None else codebook.group
    folder = path if path.is_dir() else path.parent

    # 1. List the rows and files, and keep those with a class and a person.
    if codebook is not None:
        feature_names = [[column.name] for column in codebook.columns]
        entries = _list_table_entries(path, [codebook.label], group_column, feature_names, tally)
    elif config.dataset_name == "text":
        entries = _list_text_entries(path, config, classes, tally)
    else:
        entries = _list_image_entries(path, config, classes, tally)
    _empty_long_cells(entries, has_features=codebook is not None, tally=tally)
    entries = _keep_labelled(entries, classes, tally)
    if group_column is not None:
        entries = _keep_grouped(entries, group_column, tally)
    _check_any_left(entries, path, tally)

    # 2. Make the inputs of each one.
    if codebook is not None:
        inputs_n = encode_rows([entry.row for entry in entries], codebook, tally)[:, None]
    elif config.dataset_name == "text":
        entries, inputs_n = _encode_texts(entries, folder, form, tally)
    else:
        entries, inputs_n = _decode_images(entries, folder, form, tally)
    _check_any_left(entries, path, tally)

    # 3. Toss the coin of each person.
    if group_column is None:
        _count_repeated_rows(entries, tally)
    labels_n = place_labels([entry.row.cells[0] for entry in entries], classes).copy()
    if group_column is None:
        names = _name_samples(entries, inputs_n, labels_n)
    else:
        names = [f"group {_spell_group(entry)}" for entry in entries]
    numbers = {name: number for number, name in enumerate(dict.fromkeys(names))}
    person_n = np.array([numbers[name] for name in names], dtype=np.int64)
    is_test_n = np.array([is_test_person(name, coin_secret) for name in numbers], dtype=bool)[person_n]
    return PrivateSamples(
        inputs_n=torch.from_numpy(inputs_n),
        labels_n=torch.from_numpy(labels_n),
        person_n=person_n,
        is_test_n=is_test_n,
        sources=tuple(entry.row.source for entry in entries),
        notes=tuple(tally.list_notes()),
        digest=_digest_arrays([inputs_n, labels_n, person_n, is_test_n]),
    )


def is_test_person(name: str, coin_secret: bytes) -> bool:
    """Toss the coin of a person. Nobody can predict it without the secret."""
    toss = hmac.digest(coin_secret, name.encode(errors="surrogatepass"), "sha256")
    return int.from_bytes(toss[:8], "big") < TEST_SHARE * 2**64


def _name_samples(entries: Sequence[Entry], inputs_n: np.ndarray, labels_n: np.ndarray) -> list[str]:
    """Return a name for each sample that is a person by itself: its file, or else its input and its label.

    The line of a row, a running number and the spelling of its cells may all change when another row is removed.
    Identical samples are numbered, so removing any of them has the same effect as removing the last."""
    names = []
    occurrences: Counter[str] = Counter()
    for entry, sample_input, label in zip(entries, inputs_n, labels_n.tolist(), strict=True):
        if entry.file:
            names.append(f"file {entry.file}")
            continue
        content = f"{hashlib.sha256(sample_input.tobytes()).hexdigest()} {label}"
        occurrences[content] += 1
        names.append(f"row {content} {occurrences[content]}")
    return names


def _spell_group(entry: Entry) -> str:
    """Return the group of an entry. 17.0 is 17, because pandas writes all ids so as soon as one is missing."""
    group = unicodedata.normalize("NFC", str(entry.row.cells[1]))
    whole_number = WHOLE_AS_FLOAT.fullmatch(group)
    return whole_number[1] if whole_number else group


def _count_repeated_rows(entries: Sequence[Entry], tally: Tally) -> None:
    """Note rows that equal an earlier row in all cells. A copy of a table would weaken the guarantee for everybody."""
    seen = set()
    for row, file in entries:
        if not file and row.whole in seen:
            tally.count("rows that repeat another row, and are protected as if they were another person's", row.source)
        seen.add(row.whole)


def _empty_long_cells(entries: Sequence[Entry], has_features: bool, tally: Tally) -> None:
    """Empty the overlong labels, groups and features, since comparing them could take hours. Texts stay."""
    for row, _ in entries:
        for place, cell in enumerate(row.cells if has_features else row.cells[:2]):
            if isinstance(cell, str) and len(cell) > LONGEST_CELL:
                row.cells[place] = ""
                tally.count(f"cells read as empty because they have over {LONGEST_CELL:,} letters", row.source)


def _keep_labelled(entries: Sequence[Entry], classes: Sequence[str], tally: Tally) -> list[Entry]:
    """Return the entries whose label is one of the classes."""
    kept = []
    for entry, place in zip(entries, place_labels([entry.row.cells[0] for entry in entries], classes), strict=True):
        if place >= 0:
            kept.append(entry)
        else:
            example = f"{shortened(str(entry.row.cells[0]))} ({entry.row.source})"
            tally.count("samples left out because their label is not one of the classes", example)
    return kept


def _keep_grouped(entries: Sequence[Entry], group_column: str, tally: Tally) -> list[Entry]:
    """Return the entries that name their person. A word such as NA would merge different persons, so it names none."""
    kept = []
    first_spellings: dict[str, str] = {}
    for entry in entries:
        group = _spell_group(entry)
        if not group or group.lower() in NO_PERSON:
            tally.count(f"samples left out because they name no person in {group_column}", entry.row.source)
            continue
        kept.append(entry)
        if ROUNDED_NUMBER.fullmatch(str(entry.row.cells[1])):
            what = f"samples whose {group_column} may be rounded, which merges persons (export that column as text)"
            tally.count(what, entry.row.source)
        first_spelling = first_spellings.setdefault(group.casefold().lstrip("0"), group)
        if first_spelling != group:
            example = f"{shortened(group)} beside {shortened(first_spelling)} ({entry.row.source})"
            tally.count(f"samples counted as another person, although {group_column} is spelled almost alike", example)
    return kept


def _check_any_left(entries: Sequence[Entry], path: Path, tally: Tally) -> None:
    if not entries:
        causes = "; ".join(tally.list_notes()[:3]) or "it is empty"
        raise UsageError(f"{path} has no usable sample: {causes}")


def _digest_arrays(arrays: Sequence[np.ndarray]) -> str:
    digest = hashlib.sha256()
    for array in arrays:
        digest.update(f"{array.dtype} {array.shape}".encode())
        digest.update(np.ascontiguousarray(array).data)
    return digest.hexdigest()


# ---- layouts -----------------------------------------------------------------------------------------------------


def _read_entries(
    file: Path, name: str, label_names: Sequence[str], group_column: str | None, input_names: Wanted, tally: Tally
) -> list[Entry]:
    """Return an entry for each row of one table."""
    if group_column is not None:
        rows = private_rows.read_rows(file, name, [label_names, [group_column], *input_names], tally)
        return [Entry(row) for row in rows]
    rows = private_rows.read_rows(file, name, [label_names, *input_names], tally)
    for row in rows:
        row.cells.insert(1, "")
    return [Entry(row) for row in rows]


def _list_table_entries(
    path: Path,
    label_names: Sequence[str],
    group_column: str | None,
    input_names: Wanted,
    tally: Tally,
    files: Sequence[str] | None = None,
) -> list[Entry]:
    """Return the rows of a table, or of the tables among the ``files`` of a folder (default: all its files).

    A table in a folder may be one person's, so a wrong header is no error."""
    if not path.is_dir():
        return _read_entries(path, path.name, label_names, group_column, input_names, tally)
    entries = []
    for file in private_rows.list_files(path, tally) if files is None else files:
        if not private_rows.has_suffix(file, private_rows.TABLE_SUFFIXES):
            tally.count("files left out because of their ending", displayable(file))
            continue
        if any(posixpath.splitext(part)[0].lower() in PARTS for part in file.split("/")):
            tally.remark(PART_FOLDER_NOTE)
        try:
            entries += _read_entries(path / file, file, label_names, group_column, input_names, tally)
        except BrokenTable:
            raise
        except UsageError as error:
            tally.count("tables left out because they cannot be read", f"{displayable(file)} ({error})")
    return entries


def _list_class_files(files: Sequence[str], classes: Sequence[str], tally: Tally) -> list[Entry]:
    """Return an entry for each file. Its label is the name of its first folder, after one such as train or test."""
    class_words = {name.casefold() for name in classes}
    entries = []
    for file in files:
        folders = file.split("/")[:-1]
        if folders and folders[0].lower() in PARTS and folders[0].casefold() not in class_words:
            tally.remark(PART_FOLDER_NOTE)
            folders = folders[1:]
        if folders:
            entries.append(Entry(Row(displayable(file), [displayable(folders[0]), ""], ""), file))
        else:
            tally.count("files left out because they are not in the folder of a class", displayable(file))
    return entries


def _list_label_names(config: Config, kind: TableKind) -> Sequence[str]:
    """Return what the label column may be called. Only names decide, since no cell may affect another row."""
    if config.label_column:
        return [config.label_column]
    return RoleRequest(kind, ReadOptions()).label_names


def _list_text_entries(path: Path, config: Config, classes: Sequence[str], tally: Tally) -> list[Entry]:
    """Return the rows of all tables and all .txt files. Both are read, so that no file decides on a layout."""
    label_names = _list_label_names(config, "texts")
    text_names = [config.text_column] if config.text_column else TEXT_COLUMNS
    files = private_rows.list_files(path, tally) if path.is_dir() else []
    text_files = [file for file in files if private_rows.has_suffix(file, [".txt"])]
    other_files = [file for file in files if not private_rows.has_suffix(file, [".txt"])]
    entries = _list_table_entries(path, label_names, config.group_column, [text_names], tally, other_files)
    return entries + _list_class_files(text_files, classes, tally)


def _list_image_entries(path: Path, config: Config, classes: Sequence[str], tally: Tally) -> list[Entry]:
    """Return the images that a table lists, or else those in the folders of classes."""
    if not path.is_dir():
        return _list_manifest_entries(path, config, tally)
    if os.path.lexists(path / MANIFEST):
        return _list_manifest_entries(path / MANIFEST, config, tally)
    if config.group_column is not None or config.label_column is not None:
        flag = "--group_column" if config.group_column is not None else "--label_column"
        raise UsageError(f"{flag} needs a table that lists the images: add {path / MANIFEST}")
    image_files = []
    for file in private_rows.list_files(path, tally):
        if private_rows.has_suffix(file, picture_suffixes()):
            image_files.append(file)
        else:
            tally.count("files left out because of their ending", displayable(file))
    return _list_class_files(image_files, classes, tally)


def _list_manifest_entries(manifest: Path, config: Config, tally: Tally) -> list[Entry]:
    """Return the images that a table lists. A row is dropped as a repetition only for an equal row of its person."""
    label_names = _list_label_names(config, "files")
    entries = []
    seen = set()
    for row, _ in _read_entries(manifest, manifest.name, label_names, config.group_column, [FILE_COLUMNS], tally):
        label, group, written_file = row.cells
        file = posixpath.normpath(str(written_file).replace("\\", "/"))
        if not _is_inner_path(file):
            tally.count("rows left out because they name no file inside the folder", row.source)
        elif (label, group, file) in seen:
            tally.count("rows left out because they repeat an earlier row", row.source)
        else:
            seen.add((label, group, file))
            entries.append(Entry(row._replace(source=displayable(file)), file))
    return entries


def _is_inner_path(file: str) -> bool:
    """Return whether a normalized path lies inside its folder, and has only letters that file names can have here."""
    try:
        os.fsencode(file)
    except UnicodeEncodeError:
        return False
    return file != "." and not os.path.isabs(file) and file.split("/")[0] != ".."


# ---- texts and images --------------------------------------------------------------------------------------------


def _check_size(file: Path, limit: int) -> None:
    """Raise UsageError if a file has more bytes than the limit, and OSError if it is missing."""
    if os.path.getsize(file) > limit:
        raise UsageError(f"it has more than {limit:,} bytes")


def _read_text(entry: Entry, folder: Path) -> str | None:
    """Return the text of a row or of a file, or None if the file cannot be read."""
    if not entry.file:
        return str(entry.row.cells[2])
    try:
        _check_size(folder / entry.file, LARGEST_TEXT)
        return text_of(folder / entry.file, warn=lambda line: None)  # the line would quote a private word
    except (OSError, ValueError):
        return None


def _encode_texts(
    entries: Sequence[Entry], folder: Path, form: SampleForm, tally: Tally
) -> tuple[list[Entry], np.ndarray]:
    """Return the entries that have a text, and the first tokens [n, T] of these texts."""
    [T] = form.shape
    tokenizer = Tokenizer(form.reading["tokenizer"])
    kept: list[Entry] = []
    inputs_nT = np.full((len(entries), T), tokenizer.size - 1, np.int32)  # the last token fills up a short text
    for entry in entries:
        text = _read_text(entry, folder)
        if text is None:
            tally.count("files left out because they are not texts, or too large", entry.row.source)
            continue
        if not text.strip():
            tally.count("samples left out because their text is empty", entry.row.source)
            continue
        try:
            [tokens] = tokenizer.encoded([text[: LETTERS_PER_TOKEN * T]])
        except Exception:  # the library raises nothing narrower
            tally.count("texts left out because the tokenizer refuses them", entry.row.source)
            continue
        if len(tokens) > T:
            tally.count(f"texts cut after {T:,} tokens (see --context)", entry.row.source)
        inputs_nT[len(kept), : len(tokens)] = tokens[:T]
        kept.append(entry)
    return kept, inputs_nT[: len(kept)]


def _decode_images(
    entries: Sequence[Entry], folder: Path, form: SampleForm, tally: Tally
) -> tuple[list[Entry], np.ndarray]:
    """Return the entries whose images can be read, and their pixels [n, 3, S, S]."""
    _, S, _ = form.shape
    reading = Reading.of(form.reading, S, channels=3)
    check_memory(len(entries), 3, S, S)
    images_n3SS = np.zeros((len(entries), 3, S, S), np.uint8)

    def decode(place: int) -> tuple[bool, str]:
        """Store the pixels of an entry. Return whether that worked, and what the owner should know."""
        file = folder / entries[place].file
        try:
            _check_size(file, LARGEST_IMAGE)
            picture = read_picture(str(file), 2 * S, reading)
            assert picture.image is not None
            images_n3SS[place] = np.asarray(fitted(picture.image, S, reading.fit).convert("RGB")).transpose(2, 0, 1)
        except Exception:  # PIL raises what it likes
            return False, "images left out because they are missing, damaged or too large"
        if picture.deep:
            return True, "images of 16 bits, of which only the upper 8 are read"
        return True, "transparent images laid on white" if picture.transparent else ""

    with warnings.catch_warnings(action="ignore"), ThreadPoolExecutor(min(16, cores())) as pool:
        outcomes = list(pool.map(decode, range(len(entries))))
    kept_places = []
    for place, (is_read, remark) in enumerate(outcomes):
        if is_read:
            kept_places.append(place)
        if remark:
            tally.count(remark, entries[place].row.source)
    if len(kept_places) < len(entries):
        images_n3SS = images_n3SS[kept_places]
    return [entries[place] for place in kept_places], images_n3SS
