"""Read lists of samples: ids, sources, or a table with a column of either.

An id is a place in the data, so it names another sample once they change. The first line of a list that this project
writes therefore ends in a stamp of its data. The other lines stay bare numbers, which users' programs read.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from decentralized.data.core.arrays import Arrays
from decentralized.data.corrections.binary_lists import is_binary_list, read_binary_list
from decentralized.data.corrections.correction_file import BadRow, CorrectionRow
from decentralized.data.corrections.label_cells import spell_loosely
from decentralized.data.corrections.matching import SampleIndex, name_sample, parse_whole
from decentralized.data.tables.table_files import SHEETS, plain_name, read_table
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, read_sources
from decentralized.utils.decoding import decode_text
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_bytes

STAMP = re.compile(r"^#.*; data (\w{12}-\w{12})\s*$", re.MULTILINE)
COUNT = re.compile(r"# (?:new labels of (\d+) samples|(\d+) samples that .* keeps)")  # in the first line
KEYS = ("source", "path", "file", "filename", "sample", "id", "0")  # the best column first; pandas calls an unnamed 0
OWN_COLUMN = re.compile(r"column 1|0|id|worker|label|rank|(unnamed|score|kept).*")  # what may stand beside ids


def stamp_data(fingerprint: Mapping[str, Any], sources: Sequence[str] | None) -> str:
    """Return a digest of the inputs, and one of sources and labels. Ids keep their meaning while either stays."""
    return f"{fingerprint['inputs'][:12]}-{digest_json([sources, fingerprint['labels']])[:12]}"


def has_types(path: str) -> bool:
    """Return whether a list is a spreadsheet or a Parquet file, and so no text."""
    return Path(path).suffix.lower() in (".parquet", *SHEETS)


def check_length(flag: str, path: str, text: str) -> None:
    """Refuse a list that has fewer samples than its first line states."""
    if not (match := COUNT.match(text)):
        return
    stated = int(match[1] or match[2])
    entries = [line for line in text.splitlines() if line.partition("#")[0].strip()]
    count = len(entries)
    if count > 1 and not text.endswith("\n") and len(entries[-1]) < len(entries[-2]):  # the last id lacks digits
        count -= 1
    if count < stated:
        raise UsageError(
            f"{flag} {path} is cut off after {count:,} of its {stated:,} samples: copy it again, or correct the number "
            "in its first line if you have removed samples."
        )


def check_stamp(flag: str, path: str, stamp: str) -> None:
    """Refuse a list that is cut off, or whose stamp is that of other data. Warn of an older list, if the run beside it
    had other data."""
    content = read_bytes(path, flag)
    text = "" if has_types(path) or is_binary_list(content) else decode_text(Path(path), content)
    check_length(flag, path, text)
    match = STAMP.search(text)
    written = match[1] if match else stamp
    run = RunFolder(Path(path).parent)
    if not match and run.has_run and Path(path) in (run.kept_samples_path, run.new_labels_path):
        if identity := read_json(run.config_path).get("identity"):
            written = stamp_data(identity["data"], read_sources(run.path))
    change = f"{flag} {path}: the data have changed since this list was written"
    if set(written.split("-")).isdisjoint(stamp.split("-")):
        message = f"{change}, so its ids name other samples: make it again, or name the samples by their sources"
        if match:
            raise UsageError(f"{message}.")
        warnings.warn(message, stacklevel=2)  # stored runs may have begun with it
    elif written[:12] != stamp[:12]:
        warnings.warn(f"{change}, or are prepared in another way; their sources and labels are the same", stacklevel=2)


def read_entries(flag: str, path: str, num_samples: int | None = None) -> list[tuple[int, dict[str, str]]]:
    """Return the line and the cells of each entry of a list."""
    if not has_types(path):
        if is_binary_list(content := read_bytes(path, flag)):
            return list(enumerate(read_binary_list(f"{flag} {path}", content, num_samples), start=1))
        whole_lines = decode_text(Path(path), content).split("\n")
        bare_lines = (line.partition("#")[0].strip() for line in whole_lines)
        lines = [(number, line) for number, line in enumerate(bare_lines, start=1) if line]
        word_pattern = r"[^\s,\[\]]+" if len(lines) == 1 else r"\S+"  # on several lines, commas separate columns
        words = [(number, word) for number, line in lines for word in re.findall(word_pattern, line)]
        if all(parse_whole(word) is not None for number, word in words if number == lines[0][0]):
            if Path(path).suffix == ".csv" and lines[:1] == [(1, "0")]:
                warnings.warn(f"{flag} {path}: the first 0 is read as an id; remove it if it is a header", stacklevel=2)
            return [(number, {"id": word}) for number, word in words]
        header = [plain_name(cell.strip('"')) for cell in re.split("[,;\t]", lines[0][1])]
        has_header = not header[0].isdecimal() and not set(header).isdisjoint(KEYS)
        if not has_header or len(header) == 1:
            key, lines = (header[0], lines[1:]) if has_header else ("source", lines)
            # A name may contain #.
            return [(number, {key: whole_lines[number - 1].strip().strip('"')}) for number, _ in lines]
    table = read_table(Path(path))
    return list(table.below(0, [plain_name(name) for name in table.cells[:1].to_numpy().flat]).rows())


def match_list(flag: str, path: str, data: Arrays) -> list[int]:
    """Return the ids of the samples of a list. Test samples are numbered after all others."""
    index = SampleIndex(data)
    ids = []
    changed_lines = []
    for line, cells in read_entries(flag, path, len(data.targets_n)):
        try:
            ids.append(find_entry(index, line, cells))
        except BadRow as fault:
            raise UsageError(f"{flag} {path}, line {line}: {fault}.") from fault
        if "source" in cells and has_changed(cells, ids[-1], data):
            changed_lines.append(line)
    if changed_lines:
        change = f"line {changed_lines[0]}: the sample has another id or label now, so the data may have changed"
        warnings.warn(f"{flag} {path}, {change}; samples are found by their sources", stacklevel=2)
    if len(ids) > 2 and max(ids) <= 1:
        warnings.warn(f"{flag} {path} looks like a mask, but is read as ids: list the samples instead", stacklevel=2)
    return ids


def find_entry(index: SampleIndex, line: int, cells: Mapping[str, str]) -> int:
    """Return the id of the one sample that an entry names."""
    key = next((key for key in KEYS if cells.get(key)), "")
    name = cells.get(key, "")
    if key in ("id", "0") and (sample_id := parse_whole(name)) is not None:
        if others := [column for column in cells if not OWN_COLUMN.fullmatch(column)]:
            raise BadRow(f"beside '{others[0]}', the column '{key}' may be your own: list sources or bare ids")
        if not 0 <= sample_id < index.first_test:
            raise BadRow(f"sample ids must be from 0 to {index.first_test - 1}; they skip the rows of the test set")
        return sample_id
    row = CorrectionRow(line, cells.get("part", ""), sample=name, source="" if key == "sample" else name)
    places = index.find(row)
    if len(places) > 1:
        raise BadRow(f"{name_sample(row)} names {len(places)} samples: write its whole source, or list ids")
    return places[0]


def has_changed(cells: Mapping[str, str], sample_id: int, data: Arrays) -> bool:
    """Return whether a table gives a training sample another id or class than it has."""
    if sample_id >= len(data.targets_n):
        return "id" in cells
    now = {"id": str(sample_id)}
    if data.task.one_class:
        now["label"] = data.task.names[int(data.targets_n[sample_id])]
    return any(spell_loosely(cells.get(column, cell)) != spell_loosely(cell) for column, cell in now.items())
