"""List files, and read the rows of tables, so that no row or file changes how another is read.

The ordinary reader looks at many rows to find the encoding, the separator and the meaning of quotes. Here only the
header and the byte-order mark decide, and each record is decoded and split alone. A bad one is left out and counted.
"""

from __future__ import annotations

import codecs
import csv
import io
import json
import math
import os
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from functools import lru_cache
from itertools import dropwhile, islice
from pathlib import Path
from typing import Any, NamedTuple

from decentralized.data.core.earlier_runs import leave_out_runs
from decentralized.data.core.file_search import SYSTEM_FILES, displayable, listed, visible
from decentralized.extras.tables.files.arrow_files import class_names
from decentralized.extras.tables.files.nested_cells import write_cell
from decentralized.extras.tables.files.table_files import LINES, long_cells
from decentralized.utils.errors import UsageError, check_installed, in_short
from decentralized.utils.files import read_bytes
from decentralized.utils.wording import plain_name

Cell = str | float  # a float is a fraction that the file stores as a number, so that its decimal mark is not in doubt
Wanted = Sequence[Sequence[str]]  # for each column that is read, the names that it may have, the preferred one first

SEPARATED = (".csv",)  # not TSV, of which nobody can tell whether a quotation mark is a letter
TABLE_SUFFIXES = (*SEPARATED, *LINES, ".parquet")  # not Excel: one bad cell can make a whole workbook unreadable
SEPARATORS = ",;"
KEPT_BYTE = re.compile("[\udc80-\udcff]")  # what a byte becomes that is not UTF-8
LONGEST_KEY = 1000  # letters; comparing a far longer key could take hours
HEADER_LINES = 20  # the header is among so many first lines that are not empty
SPLIT_NOTE = "the column split is not obeyed: a secret coin for each person decides between training and test"


class Row(NamedTuple):
    """A row of a table. ``cells`` are those of the wanted columns, and ``whole`` is the text of all its cells.
    ``separator`` is that of its file, or '' if the file has none."""

    source: str
    cells: list[Cell]
    whole: str
    separator: str = ""


class Line(NamedTuple):
    """A line of a file: its number from 1, the place of its first byte, and its bytes."""

    number: int
    start: int
    content: bytes


class Tally:
    """Count what was left out, cut or read as missing, and keep the first example of each cause."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.examples: dict[str, str] = {}
        self.remarks: list[str] = []

    def count(self, what: str, example: str) -> None:
        """Count one case. ``what`` names all cases of its cause, as in 'rows without a label'."""
        self.counts[what] += 1
        self.examples.setdefault(what, example)

    def remark(self, note: str) -> None:
        """Keep a note that has no count, once."""
        if note not in self.remarks:
            self.remarks.append(note)

    def list_notes(self) -> list[str]:
        """Return a line for each cause, the commonest first, and then the remarks."""
        notes = [f"{what}: {count:,}, such as {self.examples[what]}" for what, count in self.counts.most_common()]
        return notes + self.remarks


class BrokenTable(UsageError):
    """A table is damaged or ambiguous. One cell can cause that, so the table must not be left out of a folder."""


class BadLine(Exception):
    """A line is no row. The message completes 'lines left out because ...'."""


# ---- files -------------------------------------------------------------------------------------------------------


def list_files(folder: Path, tally: Tally) -> list[str]:
    """Return the sorted paths of all files below a folder, relative to it and with '/'. Hidden files do not count.

    A link to a folder is followed if it leads elsewhere, and if no other link led to it. Whether a folder is read
    must not depend on which folders were read before it."""
    root = Path(os.path.realpath(folder))
    files = []
    waiting = [("", False)]
    while waiting:
        inside, is_linked = waiting.pop()
        try:
            names = os.listdir(folder / inside)
        except OSError as error:
            if not inside:
                raise UsageError(f"cannot read the folder {displayable(str(folder))}: {error.strerror}") from error
            tally.count("folders left out because they cannot be read", displayable(inside))
            continue
        for name in sorted(filter(visible, names)):
            path = folder / inside / name
            if not os.path.isdir(path):
                if name.lower() not in SYSTEM_FILES:
                    files.append(inside + name)
            elif not os.path.islink(path):
                waiting.append((f"{inside}{name}/", is_linked))
            elif is_linked or _are_nested(root, Path(os.path.realpath(path))):
                tally.count("links to folders left out because they may repeat files", displayable(inside + name))
            else:
                waiting.append((f"{inside}{name}/", True))
    files_by_path = {str(folder / file): file for file in sorted(files)}
    paths, notes = leave_out_runs(folder, list(files_by_path))
    tally.remarks += notes
    return [files_by_path[path] for path in paths]


def _are_nested(first: Path, second: Path) -> bool:
    return first.is_relative_to(second) or second.is_relative_to(first)


def has_suffix(name: str, suffixes: Iterable[str]) -> bool:
    """Return whether a file name has one of these endings, in any letter case."""
    return name.lower().endswith(tuple(suffixes))


def read_rows(file: Path, name: str, wanted: Wanted, tally: Tally) -> list[Row]:
    """Return the rows of a table. ``name`` is what their sources call the file.

    Raise UsageError if the file as a whole cannot be read, or if its header lacks a wanted column."""
    if not has_suffix(file.name, TABLE_SUFFIXES):
        raise UsageError(f"private training cannot read {file}: save it as CSV, JSON Lines or Parquet")
    data = read_bytes(file, limit=math.inf)  # one long row must not push the file over a limit
    reader = _TableReader(displayable(name), wanted, tally)
    if has_suffix(file.name, SEPARATED):
        with long_cells():
            return list(reader.read_separated(data))
    if has_suffix(file.name, LINES):
        return list(reader.read_objects(data))

    check_installed(["pyarrow"], "text", f"reading {file}")
    try:
        return list(reader.read_parquet(data))
    except UsageError:
        raise
    except Exception as error:  # pyarrow raises what it likes for a damaged file
        raise BrokenTable(f"{file} cannot be read ({in_short(error, 200)}): save the table as CSV") from error


# ---- lines and cells ---------------------------------------------------------------------------------------------


def convert_to_utf8(data: bytes) -> bytes:
    """Return a text without its byte-order mark, and UTF-16 as UTF-8. In the bytes of UTF-16, the halves of two
    neighbouring letters could look like the end of a line."""
    if data[:2] in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE):
        return data.decode("utf-16", errors="replace").encode()
    return data.removeprefix(codecs.BOM_UTF8)


def find_line_end(data: bytes) -> bytes:
    """Return what ends the first line: a line feed, or a carriage return alone, as Excel for macOS writes it."""
    first_end = re.search(rb"\r{0,2}\n|\r", data)
    return b"\r" if first_end is not None and first_end[0] == b"\r" else b"\n"


def split_lines(data: bytes, line_end: bytes) -> Iterator[Line]:
    """Yield the lines that are not empty."""
    start = 0
    for number, content in enumerate(data.split(line_end), start=1):
        if content.strip(b"\r\0"):
            yield Line(number, start, content)
        start += len(content) + len(line_end)


def take_record(data: bytes, start: int, separators: str, line_ends: bytes) -> bytes:
    """Return the bytes up to the first line end outside a quoted cell, whether they are a valid record or not."""
    borders = separators.encode() + line_ends
    quoted_cell = rb'(?<![^%b]) *"(?:[^"]|"")*+" *(?=[%b\r]|\Z)' % (borders, borders)
    match = re.compile(rb"(?:%b|[^%b])*+" % (quoted_cell, line_ends)).match(data, start)
    return match[0] if match else b""


def count_cells(line: bytes, separator: str) -> int:
    """Count the cells that a line has by itself, if a quotation mark without a partner is a letter."""
    try:
        return len(split_cells(decode_line(line), separator))
    except BadLine:
        between = separator.encode()
        return re.sub(rb'(?<![^%b])"[^"]*"(?![^%b\r])' % (between, between), b"", line).count(between) + 1


def compile_record(separator: str, line_end: bytes, fewest_cells: int, most_cells: int) -> re.Pattern[bytes]:
    """Return the pattern of a valid CSV record, whose quoted cells may have line breaks."""
    between = re.escape(separator).encode()
    cell = rb'(?: *"(?:[^"]|"")*+" *|[^"%b%b]*+)' % (between, line_end)
    further_cells = b"(?:%b%b){%d,%d}" % (between, cell, fewest_cells - 1, most_cells - 1)
    return re.compile(cell + further_cells + rb"(?=\r*(?:%b|\Z))" % line_end)


def decode_line(line: bytes) -> str:
    """Return the text of a line without its end. Bytes that are not UTF-8 are kept for :func:`decode_cell`."""
    if b"\0" in line:
        raise BadLine("they contain bytes that are not text")
    return line.decode(errors="surrogateescape").strip("\r\n")


def decode_cell(cell: str) -> str:
    """Return a trimmed cell, read as Windows-1252 if it is not UTF-8. Each cell decides alone, so that a bad byte in
    one cell does not change the identifier in another."""
    if not cell.isascii() and KEPT_BYTE.search(cell):
        cell = cell.encode(errors="surrogateescape").decode("cp1252", errors="backslashreplace")
    return cell.strip()


def split_cells(text: str, separator: str) -> list[str]:
    """Return the trimmed cells of a line."""
    if text.count('"') % 2:
        raise BadLine("a quotation mark is not closed")
    if '"' not in text:
        return [decode_cell(cell) for cell in text.split(separator)]
    try:
        cells = next(csv.reader([text], delimiter=separator, skipinitialspace=True))
    except csv.Error as error:
        raise BadLine("they cannot be divided into cells") from error
    return [decode_cell(cell) for cell in cells]


def convert_cell(value: Any) -> Cell:
    """Return a value of a file with types as a cell. A value that cannot be written is empty.

    Bytes and exact whole numbers lose nothing, since they may be identifiers."""
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    try:
        if isinstance(value, Decimal) and value == value.to_integral_value():
            return str(int(value))
        text = write_cell(value)
        is_fraction = isinstance(value, float | Decimal) and "." in text
        return float(value) if is_fraction else text
    except (ValueError, ArithmeticError, RecursionError):
        return ""


def _list_arrow_values(column: Any) -> list[Any]:
    """Return the values of a column of Parquet. A value that Python cannot hold, such as the year 50000, is None."""

    def take_value(scalar: Any) -> Any:
        try:
            return scalar.as_py()
        except Exception:  # pyarrow raises what it likes
            return None

    return [take_value(scalar) for scalar in column]


# ---- tables ------------------------------------------------------------------------------------------------------


class _TableReader:
    """Read the wanted columns of one file, in any of the formats."""

    def __init__(self, name: str, wanted: Wanted, tally: Tally) -> None:
        self.name = name
        self.wanted = wanted
        self.tally = tally
        self.lacking = [names[0] for names in wanted]  # in the line that is most like a header

    def place_columns(self, names: Sequence[str]) -> list[list[int]]:
        """Return for each wanted column the places of the names that match it. An exact spelling is preferred."""
        places_by_name: dict[str, list[int]] = {}
        for place, name in enumerate(names):
            places_by_name.setdefault(plain_name(name), []).append(place)
        matches = []
        for choices in self.wanted:
            chosen = next((name for name in choices if plain_name(name) in places_by_name), choices[0])
            places = places_by_name.pop(plain_name(chosen), [])
            matches.append([place for place in places if names[place] == chosen] or places)
        if "split" in places_by_name and any(matches):
            self.tally.remark(SPLIT_NOTE)
        return matches

    def match_header(self, names: Sequence[str]) -> list[int] | None:
        """Return the place of each wanted column, or None if these names are not the header."""
        matches = self.place_columns(names)
        lacking = [choices[0] for choices, places in zip(self.wanted, matches, strict=True) if not places]
        if lacking:
            self.lacking = min(self.lacking, lacking, key=len)
            return None
        for places in matches:
            if len(places) > 1:
                raise UsageError(f"{self.name} has the column {names[places[0]]!r} twice: delete one")
        return [places[0] for places in matches]

    def refuse_header(self) -> UsageError:
        """Return the error for a file without a header."""
        return UsageError(
            f"{self.name} has no column {listed(self.lacking, most=5)}: add or rename it in the header. In a CSV file, "
            "commas or semicolons must separate the columns."
        )

    def name_line(self, number: int) -> str:
        """Return the source of a row."""
        return f"{self.name}, line {number}"

    def parse_lines(self, lines: Iterable[Line], parse: Callable[[str, str], Row | None]) -> Iterator[Row]:
        """Yield the row that ``parse`` makes of the source and the text of each line, and count the bad lines."""
        for line in lines:
            source = self.name_line(line.number)
            try:
                text = decode_line(line.content)
                row = parse(source, text) if text.strip() else None
            except BadLine as cause:
                self.tally.count(f"lines left out because {cause}", source)
                continue
            if row is not None:
                yield row

    def read_separated(self, data: bytes) -> Iterator[Row]:
        """Yield the rows of a CSV file."""
        data = convert_to_utf8(data)
        first_record = take_record(data, 0, SEPARATORS, b"\r\n")
        line_end = find_line_end(data[len(first_record) :])
        names, places, separator, end_of_header = self.find_header(data, line_end)
        lines = dropwhile(lambda line: line.start < end_of_header, split_lines(data, line_end))
        named_width = max(place + 1 for place, name in enumerate(names) if name)

        def parse(source: str, text: str) -> Row | None:
            cells = split_cells(text, separator)
            if not any(cells):
                return None
            if not named_width <= len(cells) <= len(names):
                raise BadLine("they have more or fewer cells than the header")
            return Row(source, [cells[place] for place in places], ascii(cells[:named_width]), separator)

        widths = range(named_width, len(names) + 1)
        return self.parse_lines(self.join_quoted_lines(lines, data, separator, line_end, widths), parse)

    def join_quoted_lines(
        self, lines: Iterable[Line], data: bytes, separator: str, line_end: bytes, widths: range
    ) -> Iterator[Line]:
        """Yield the records of a CSV file. Lines are joined only where they form a valid record.

        Raise BrokenTable if the lines of a quoted cell could be rows: joined, a stray quotation mark would swallow
        other persons, and apart, one person's text would pose as several persons."""
        record = compile_record(separator, line_end, widths[0], widths[-1])

        def has_inner_rows(line: Line) -> bool:
            first, *others = split_lines(take_record(data, line.start, separator, line_end), line_end)
            for other in others:
                # The end of a text in the first column always looks like a row with a stray quotation mark.
                may_be_row = other.content.count(b'"') % 2 == 0 or count_cells(first.content, separator) in widths
                is_row = may_be_row and count_cells(other.content, separator) in widths
                if is_row or record.match(data, line.start + other.start):
                    return True
            return False

        end_of_record = 0
        for line in lines:
            if line.start < end_of_record:
                continue
            if b'"' in line.content and has_inner_rows(line):
                raise BrokenTable(
                    f"{self.name_line(line.number)}: a quotation mark opens a cell whose lines could also be other "
                    "persons' rows: remove the mark if it is stray, or save the table as JSON Lines or Parquet"
                )
            if line.content.count(b'"') % 2 and (match := record.match(data, line.start)):
                end_of_record = match.end()
                yield line._replace(content=match[0])
            else:
                yield line

    def find_header(self, data: bytes, line_end: bytes) -> tuple[list[str], list[int], str, int]:
        """Find the first record that names all wanted columns. Return its names, the places of the wanted ones, its
        separator, and the place of its end."""
        for line in islice(split_lines(data, line_end), HEADER_LINES):
            for separator in SEPARATORS:
                header = take_record(data, line.start, separator, line_end)
                try:
                    names = split_cells(decode_line(header), separator)
                except BadLine:
                    continue
                inner_lines = [inner for inner in header.split(line_end)[1:] if b'"' not in inner]
                if any(count_cells(inner, separator) == len(names) for inner in inner_lines):
                    continue  # a stray quotation mark has swallowed rows
                places = self.match_header(names)
                if places is not None:
                    return names, places, separator, line.start + len(header)
        raise self.refuse_header()

    def read_objects(self, data: bytes) -> Iterator[Row]:
        """Yield the rows of JSON Lines. There is no header, so a key that a line lacks is an empty cell."""
        place_keys = lru_cache(maxsize=64)(self.place_columns)

        def parse(source: str, text: str) -> Row:
            if KEPT_BYTE.search(text):
                raise BadLine("they are not UTF-8")
            try:
                record = json.loads(text.removeprefix("\ufeff"))
            except (ValueError, RecursionError) as error:
                raise BadLine("they are not JSON objects") from error
            if not isinstance(record, dict):
                raise BadLine("they are not JSON objects")
            if any(len(key) > LONGEST_KEY for key in record):
                raise BadLine(f"they have a key of over {LONGEST_KEY:,} letters")
            values = [convert_cell(value) for value in record.values()]
            cells = []
            for choices, places in zip(self.wanted, place_keys(tuple(record)), strict=True):
                if not places:
                    self.tally.count(f"lines without the key {choices[0]}", source)
                cells.append(values[places[0]] if places else "")
            return Row(source, cells, ascii(values))

        # No UTF-16: without a header, the first bytes are a person's, and must not decide how the others are read.
        return self.parse_lines(split_lines(data, b"\n"), parse)

    def read_parquet(self, data: bytes) -> Iterator[Row]:
        """Yield the rows of a Parquet file. Classes that Hugging Face has numbered get their names."""
        from pyarrow import parquet

        table = parquet.ParquetFile(io.BytesIO(data)).read()
        places = self.match_header(table.column_names)
        if places is None:
            raise self.refuse_header()
        classes_by_column = class_names(table.schema.metadata)
        columns = []
        for name, column in zip(table.column_names, table.columns, strict=True):
            cells = [convert_cell(value) for value in _list_arrow_values(column)]
            classes: dict[Cell, str] = {str(k): word for k, word in enumerate(classes_by_column.get(name, ()))}
            columns.append([classes.get(cell, cell) for cell in cells])
        for number, row in enumerate(zip(*columns, strict=True), start=1):
            yield Row(self.name_line(number), [row[place] for place in places], ascii(list(row)))
