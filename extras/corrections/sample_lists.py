"""Read lists of samples as users write them: ids, sources, or a table with a column of either."""

from __future__ import annotations

import re
import warnings
from collections.abc import Mapping
from pathlib import Path

from decentralized.data.core.arrays import Arrays
from decentralized.data.id_lists import has_types, is_binary_list, parse_whole
from decentralized.extras.corrections.binary_lists import read_binary_list
from decentralized.extras.corrections.correction_file import BadRow, CorrectionRow
from decentralized.extras.corrections.label_cells import spell_loosely
from decentralized.extras.corrections.matching import SampleIndex, name_sample
from decentralized.extras.tables.files.table_files import read_table
from decentralized.utils.decoding import decode_text
from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_bytes
from decentralized.utils.wording import plain_name

KEYS = ("source", "path", "file", "filename", "sample", "id", "0")  # the best column first; pandas calls an unnamed 0
OWN_COLUMN = re.compile(r"column 1|0|id|worker|label|rank|(unnamed|score|kept).*")  # what may stand beside ids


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
