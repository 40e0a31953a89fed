"""Read a user's communication graph: an edge list or a square matrix.

- ``.npy``, ``.csv``: a square matrix. Other text: a matrix if it has N rows of N numbers (or more than
  three columns), else an edge list, one ``i j`` or ``i j weight`` a line. Numbers are separated by
  blanks, commas or semicolons (then commas may be decimal); ``#`` starts a comment; workers count from 0. Edges
  may have a header such as ``source,target``, and be as ``networkx.write_edgelist`` writes them; a matrix may have
  names of its rows and columns.
  Row = receiver: worker i receives from worker j, unless the columns are called ``sender`` and ``receiver``.
  A first line may count the workers. Spreadsheets and Parquet files are read like text.
- Entries that are all 0 or 1, and edges without weights: an undirected graph that is yet to be weighted.
- Anything else: the mixing weights themselves, the diagonal included.

Legend: N workers.
"""

from __future__ import annotations

import csv
import io
import re
import reprlib
import warnings
from pathlib import Path

import numpy as np
import scipy.sparse as sp
from numpy.lib.format import read_array_header_1_0, read_array_header_2_0, read_magic

from decentralized.communication.matrix_checks import (
    DIRECTION,
    check_entries,
    check_square,
    normalize_rows,
    say_direction,
)
from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_bytes

SEPARATOR = re.compile(r"\s*[,;]\s*|\s+")
EDGE_DATA = re.compile(r"(?m)[ \t]?\{[^{}\n]*\}(?=[ \r]*(#|$))")  # what networkx.write_edgelist writes behind an edge
ATTRIBUTE = re.compile(r"""['"](\w+)['"]: *([^,}]*)""")
TYPED_NUMBER = re.compile(r"\b(?:np\.\w+|tensor|array)\(([\d.e+-]+)(?:, dtype=[\w.]+)?\)")  # as repr writes it
DIRECTED_ENDS = ("receiver", "sender")
ENDS = (("source", "target"), ("from", "to"), ("i", "j"), ("u", "v"))  # columns of tables of edges
NUMBER = re.compile(r"[+-]?[\d.,]+(?:[eE][+-]?\d+)?")
Words = list[tuple[int, list[str]]]  # the number of each line, and its cells


def read_topology_file(path: str | Path, num_workers: int) -> tuple[sp.csr_array, bool]:
    """(matrix, weighted): the N x N mixing weights, or the symmetric 0/1 adjacency (its diagonal as given).

    Weights are nonnegative and their rows (for push-sum: columns) are rescaled to sum to 1. Raises UsageError
    for a file that cannot be read, is not square, has not ``num_workers`` workers, has negative weights
    or rows that do not sum to 1 (to 1e-5), or has 0/1 entries that are not symmetric. Whether the graph
    is connected is for the caller to check.
    """
    path = Path(path)
    is_directed = False
    if path.suffix == ".npy":
        matrix = sp.csr_array(_load_npy(path, num_workers))
    else:
        rows, has_ends, is_directed = _read_rows(path, num_workers)
        if _has_count(path, rows, num_workers):
            rows = rows[1:]
            has_ends |= len(rows[0][1]) < min(num_workers, 4)
        widths = {len(row) for _, row in rows}
        is_square = path.suffix == ".csv" or max(widths) > 3 or widths == {len(rows)} == {num_workers}
        is_matrix = is_square and not has_ends
        if is_matrix:
            if len(widths) > 1:
                lengths = ", ".join(map(str, sorted(widths)[:5]))
                raise UsageError(f"graph file {path}: its rows have different lengths ({lengths}).")
            check_square(f"graph file {path}", (len(rows), *widths), num_workers)
            matrix = sp.csr_array(np.array([row for _, row in rows]))
        else:
            matrix = _from_edges(path, rows, num_workers, is_directed)
    matrix, is_weighted = check_entries(f"graph file {path}", matrix)
    say_direction(f"graph file {path}", matrix, "as the columns say" if is_directed else DIRECTION)
    return matrix, is_weighted


def _has_count(path: Path, rows: list[tuple[int, list[float]]], num_workers: int) -> bool:
    """Tell whether the first line counts the workers, or the workers and the edges."""
    line, first = rows[0]
    if len(rows) == 1 or len(rows[1][1]) == 1:
        return False
    if len(first) == 1 and first[0] != num_workers:
        raise UsageError(
            f"graph file {path}, line {line} counts {first[0]:g} workers, but --num_workers is {num_workers}."
        )
    return first in ([num_workers], [num_workers, len(rows) - 1])


def _load_npy(path: Path, num_workers: int) -> np.ndarray:
    """The header is judged before anything is read by it: it may claim a matrix of terabytes."""
    data = read_bytes(path, "graph file")
    file = io.BytesIO(data)
    try:
        header = {(1, 0): read_array_header_1_0, (2, 0): read_array_header_2_0}[read_magic(file)]
        shape, fortran_order, dtype = header(file)
    except Exception as error:  # damaged headers are parsed as Python, and raise what Python raises
        raise UsageError(f"cannot read graph file {path}: it has no valid .npy header.") from error
    if dtype.kind not in "biuf":
        raise UsageError(f"graph file {path}: entries must be real numbers, not {dtype.name}.")
    check_square(f"graph file {path}", shape, num_workers)
    if len(data) - file.tell() < num_workers**2 * dtype.itemsize:
        raise UsageError(
            f"graph file {path} is incomplete: it has fewer than {num_workers} x {num_workers} numbers."
        )
    entries = np.frombuffer(data, dtype, num_workers**2, file.tell()).astype(np.float64)
    return entries.reshape(num_workers, num_workers, order="F" if fortran_order else "C")


def _read_rows(path: Path, num_workers: int) -> tuple[list[tuple[int, list[float]]], bool, bool]:
    """Return (line number, numbers) of every row of data, without titles and the names of rows and columns; whether
    the columns are called as the two ends of an edge; and whether these are the sender and the receiver."""
    rows = [(number, words) for number, words in _read_words(path) if any(words)]
    if not rows:
        raise UsageError(f"graph file {path} is empty: write an edge list ('i j' per line) or a square matrix.")
    while all(words[-1] == "" for _, words in rows):  # spreadsheets save empty columns
        rows = [(number, words[:-1]) for number, words in rows]
    while all(words[0] == "" for _, words in rows):
        rows = [(number, words[1:]) for number, words in rows]
    names, rows = _take_names(path, rows, num_workers)
    plain, width = [name.lower() for name in names], len(rows[0][1])
    ends = next((pair for pair in (DIRECTED_ENDS, *ENDS) if set(pair) <= set(plain)), None)
    if ends is not None and all(len(words) == len(names) for _, words in rows):
        weights = [k for k, name in enumerate(plain) if name and name not in ends]
        weights = [plain.index("weight")] if "weight" in plain else weights
        rows = [(number, [words[k] for k in (*map(plain.index, ends), *weights)]) for number, words in rows]
    elif ends == DIRECTED_ENDS:
        raise UsageError(f"graph file {path}: each line needs a cell for each of the columns {', '.join(names)}.")
    elif ends is None and names and width == len(rows) + 1:  # the first column names the rows
        own, above = [words[0] for _, words in rows], names[-len(rows) :]
        is_counted = all(name == str(k + int(own[0] == "1")) for k, name in enumerate(own))
        if own != above and set(own) & set(above) and (sorted(own) == sorted(above) or not is_counted):
            raise UsageError(f"graph file {path}: its rows and columns differ in their names or their order.")
        rows = [(number, words[1:]) for number, words in rows]
    is_edge_list = ends is not None or bool(names) and len(rows[0][1]) in (2, 3) and len(rows[0][1]) != num_workers
    return _parse_words(path, rows), is_edge_list, ends == DIRECTED_ENDS


def _take_names(path: Path, rows: Words, num_workers: int) -> tuple[list[str], Words]:
    """Return the names of the columns, if there are any, and the rows of data. Numbers are names only where they count
    the columns of a matrix: else a mistyped edge would be taken for a header."""
    import pandas as pd

    from decentralized.extras.tables.files.headers import find_header
    from decentralized.extras.tables.files.separated_text import SAMPLE

    def has_counts(row: int) -> bool:
        names = [name for name in rows[row][1] if name]
        counts = [[str(k + first) for k in range(num_workers)] for first in (0, 1)]
        has_corner = rows[row][1][0] == "" and len(names) == len(rows) - row - 1
        return has_corner or (len(rows) - row == num_workers + 1 and num_workers > 2 and names in counts)

    header = 0
    if not has_counts(0):
        if all(map(NUMBER.fullmatch, rows[0][1])) or len(rows) == 1:
            return [], rows
        width = len(rows[-1][1])
        upper = [[""] * (len(words) == width - 1) + words[:width] for _, words in rows[:SAMPLE]]  # R has no corner
        header, _ = find_header(pd.DataFrame(upper, dtype=object).fillna(""), [name for pair in ENDS for name in pair])
    has_names = header + 1 < len(rows) and (has_counts(header) or not any(map(NUMBER.fullmatch, rows[header][1])))
    if any(all(map(NUMBER.fullmatch, words)) for _, words in rows[:header]):
        return [], rows
    if header:
        warnings.warn(f"graph file {path}: the lines above line {rows[header][0]} are left out", stacklevel=2)
    return rows[header][1] if has_names else [], rows[header + has_names :]


def _parse_words(path: Path, rows: Words) -> list[tuple[int, list[float]]]:
    """Return the rows as numbers, which have no thousands: each is a worker or a weight."""
    import pandas as pd

    from decentralized.extras.tables.files.notation import parse_amounts

    distinct = [word for word in dict.fromkeys(word for _, words in rows for word in words) if word.isascii()]
    amounts = parse_amounts(pd.Series(distinct, dtype=object))
    point_D, comma_D = amounts.read("."), amounts.read(",")
    values_D = np.where(np.abs(point_D) < np.abs(comma_D), point_D, comma_D).tolist()
    known = {word: value for word, value in zip(distinct, values_D, strict=True) if np.isfinite(value)}
    return [(line, [known[word] if word in known else _number(word, path, line) for word in words])
            for line, words in rows]  # fmt: skip


def _keep_weights(path: Path, text: str) -> str:
    """Return a text in which the attributes of each edge of networkx are replaced by its weight."""
    names: set[str] = set()

    def take_weight(match: re.Match[str]) -> str:
        attributes = dict(ATTRIBUTE.findall(match[0]))
        names.update(attributes)
        return " " + attributes.get("weight", "")

    text = EDGE_DATA.sub(take_weight, TYPED_NUMBER.sub(r"\1", text))
    if others := sorted(names - {"weight"}):
        warnings.warn(f"graph file {path}: these attributes are left out: {', '.join(others[:5])}", stacklevel=2)
    return text


def _split_lines(text: str) -> Words:
    """Return the cells of each line. Blanks separate numbers, and names only where nothing else does."""
    lines = [(k, line.partition("#")[0].strip(" ")) for k, line in enumerate(text.split("\n"), start=1)]
    lines = [(number, line) for number, line in lines if line.strip()]
    lines = lines[1:] if lines and lines[0][1].startswith("sep=") else lines  # for Excel
    separator = next((one for one in ";\t|," if 2 * sum(one in line for _, line in lines) > len(lines)), " ")
    rows = []
    for number, line in lines:
        if separator in ", " and '"' not in line and (separator not in line or separator == " " or line[0].isdigit()):
            rows.append((number, SEPARATOR.split(line.strip())))
            continue
        cells = [cell.strip() for cell in next(csv.reader([line], delimiter=separator, skipinitialspace=True))]
        parts = (cell.split() if cell and all(map(NUMBER.fullmatch, cell.split())) else [cell] for cell in cells)
        rows.append((number, [word for words in parts for word in words]))
    return rows


def _read_words(path: Path) -> list[tuple[int, list[str]]]:
    from decentralized.data.core.file_search import SHEETS
    from decentralized.extras.tables.files.table_files import read_table, text_of

    if path.suffix.lower() in (*SHEETS, ".parquet"):
        table = read_table(path)
        for note in table.notes:  # which sheet it is
            warnings.warn(f"graph file {path}: {note}", stacklevel=2)
        return list(zip(table.line_R.tolist(), table.cells.to_numpy(dtype=object).tolist(), strict=True))
    try:
        text = text_of(path)
    except UsageError as error:
        raise UsageError(f"cannot read graph file: {error}") from error
    try:
        return _split_lines(_keep_weights(path, text))
    except csv.Error as error:
        raise UsageError(f"graph file {path} is not a table of numbers ({error}).") from error


def _number(word: str, path: Path, line: int) -> float:
    """As ``float`` reads it, but for underscores and the digits of other scripts, which are likelier an accident."""
    try:
        if word.isascii() and "_" not in word:
            return float(word)
    except ValueError:
        pass
    raise UsageError(f"graph file {path}, line {line}: {reprlib.repr(word)} is not a number.")


def _from_edges(path: Path, rows: list[tuple[int, list[float]]], num_workers: int, is_directed: bool) -> sp.csr_array:
    seen: dict[tuple[int, int], float] = {}
    if len({len(row) for _, row in rows}) > 1:
        raise UsageError(f"graph file {path}: give a weight for every edge or for none ('i j' or 'i j weight').")
    unweighted = all(len(row) < 3 or row[2] == 1 for _, row in rows)
    for number, row in rows:
        where = f"graph file {path}, line {number}"
        if len(row) == 1 or not all(x.is_integer() and x >= 0 for x in row[:2]):
            raise UsageError(f"{where}: write an edge as 'i j' or 'i j weight', with worker numbers from 0.")
        i, j = int(row[0]), int(row[1])
        if max(i, j) >= num_workers:
            raise UsageError(
                f"{where}: worker {max(i, j):.15g} does not exist: --num_workers is {num_workers}, and numbers begin "
                "at 0."
            )
        if unweighted:
            seen[i, j] = 1.0
        elif (i, j) in seen:
            raise UsageError(f"{where}: the edge {i} {j} is duplicated.")
        else:
            seen[i, j] = row[2]
    receivers, senders = zip(*seen, strict=True)
    matrix = sp.csr_array((list(seen.values()), (receivers, senders)), shape=(num_workers, num_workers))
    if unweighted and is_directed and (matrix != matrix.T).nnz:  # a worker takes the mean of itself and its senders
        return normalize_rows(matrix.maximum(sp.eye_array(num_workers)))
    return matrix.maximum(matrix.T) if unweighted else matrix
