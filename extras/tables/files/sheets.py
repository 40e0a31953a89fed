"""Choose the sheets of a workbook that hold one table: the fullest one, and those that continue it under its header.

Legend: R rows, K columns.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed
from decentralized.extras.tables.files.nested_cells import write_cell
from decentralized.utils.process.notes import Note, NoteKind

TITLE_ROWS = 10  # above a header, at most
Key = tuple[str, int]  # the name of a column, and how many columns to its left have that name too
SPLIT: Key = ("split", 0)
PART_NAME = re.compile(r"(train|val|dev|test)(?:ing|id|idation)?(?:[ _-]?(?:set|data))?")


@dataclass(frozen=True)
class Sheet:
    """Hold the values of a sheet, the same as texts, and the row of its header. Both have a Key for each column."""

    values: pd.DataFrame
    texts: pd.DataFrame
    header: int

    @property
    def names(self) -> list[Key]:
        """Return the columns that have a name, in alphabetical order."""
        return sorted(key for key in self.texts.columns if key[0])

    def list_rows(self) -> list[tuple[str, ...]]:
        """Return the filled rows below the header, in the named columns."""
        rows = self.texts[self.names].iloc[self.header + 1 :].itertuples(index=False, name=None)
        return [row for row in rows if any(row)]


def join_sheets(frames: Mapping[str, pd.DataFrame], may_join: bool) -> tuple[pd.DataFrame, tuple[str, ...]]:
    """Return the values of the table in a workbook, and notes on the sheets that are joined or left out."""
    texts = {name: frame.apply(lambda column: column.map(write_cell)) for name, frame in frames.items()}
    filled_counts = {name: int((cells != "").to_numpy().sum()) for name, cells in texts.items()}
    fullest = max(filled_counts, key=filled_counts.__getitem__)
    sheets = {name: _find_header(frames[name], texts[name]) for name, count in filled_counts.items() if count}
    if len(sheets) < 2:
        return frames[fullest], ()

    chosen = _choose_sheets(sheets, fullest) if may_join else [fullest]
    others = listed([repr(name) for name in sheets if name not in chosen], most=3)
    if len(chosen) == 1:
        return frames[fullest], (Note(f"only the sheet {fullest!r} is read, not {others}", NoteKind.NOT_READ),)
    values, note = _stack_sheets({name: sheets[name] for name in chosen})
    return values, (Note(f"{note}; left out: {others}" if others else note, NoteKind.NOT_READ),)


def _find_header(values: pd.DataFrame, texts: pd.DataFrame) -> Sheet:
    """Return a sheet whose header is the first row that is nearly as full as any. Titles above it are shorter."""
    width_R = (texts.iloc[: TITLE_ROWS + 1] != "").sum(axis=1).to_numpy()
    header = int((3 * width_R >= 2 * width_R.max()).argmax())
    names = pd.Series([" ".join(name.split()).casefold() for name in texts.iloc[header]], dtype=object)
    keys = pd.Index(list(zip(names, names.groupby(names).cumcount(), strict=True)), tupleize_cols=False)
    return Sheet(values.set_axis(keys, axis=1), texts.set_axis(keys, axis=1), header)


def _choose_sheets(sheets: Mapping[str, Sheet], fullest: str) -> list[str]:
    """Return the sheets with the header of the fullest one. A backup or a filtered view would only repeat its rows."""
    main = sheets[fullest]
    if not any(isinstance(value, str) and value for value in main.values.iloc[main.header]):  # it has no header
        return [fullest]
    main_rows = main.list_rows()
    known_rows = set(main_rows)
    do_rows_differ = len(known_rows) > 0.9 * len(main_rows)  # otherwise equal rows may be chance
    chosen = []
    for name, sheet in sheets.items():
        rows = sheet.list_rows() if sheet.names == main.names else []
        is_copy = do_rows_differ and 2 * sum(row in known_rows for row in rows) > len(rows)
        if name == fullest or (rows and not is_copy):
            chosen.append(name)
            known_rows.update(rows)
    return chosen


def _stack_sheets(sheets: Mapping[str, Sheet]) -> tuple[pd.DataFrame, str]:
    """Return the rows of all sheets below the first header, and a note. Sheets such as train and test stay parts."""
    first = next(iter(sheets.values()))
    parts = {name: match[1] if (match := PART_NAME.fullmatch(name.lower())) else "train" for name in sheets}
    are_parts = SPLIT not in first.names and len(set(parts.values())) > 1
    blocks = []
    for name, sheet in sheets.items():
        block = sheet.values.iloc[0 if sheet is first else sheet.header + 1 :].copy()
        if are_parts:
            is_filled_R = (sheet.texts != "").any(axis=1)
            part_R = pd.Series(parts[name], index=is_filled_R.index, dtype=object)
            part_R[~is_filled_R | (part_R.index < sheet.header)] = ""
            part_R[sheet.header] = SPLIT[0]
            block[SPLIT] = part_R
        blocks.append(block)
    first_lines = np.cumsum([1, *map(len, blocks[:-1])])
    places = listed([f"{name!r} from line {line}" for name, line in zip(sheets, first_lines, strict=True)], most=5)
    values = pd.concat(blocks, ignore_index=True)
    return values.set_axis(range(values.shape[1]), axis=1), f"sheets with the same header are joined: {places}"
