"""The tables that benchmarks print: in Markdown, or in columns of given widths."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

Columns = Mapping[str, Callable[[Any], object]]  # by its head, how each cell follows from the result of a row


class Table(NamedTuple):
    """A table, whose rows may still have to be measured. With ``widths`` it is not Markdown: the first column is to the
    left and figures are to the right. ``rule``: in Markdown, what stands under the heads of figures."""

    head: Sequence[object]
    rows: Iterable[Sequence[object]] = ()
    widths: Sequence[int] = ()
    rule: str = "---"

    def format_head(self) -> list[str]:
        """Return the lines above the rows."""
        rules = [] if self.widths else [["---", *[self.rule] * (len(self.head) - 1)]]
        return [self.format_row(cells) for cells in (self.head, *rules)]

    def format_row(self, cells: Sequence[object]) -> str:
        """Return the line of a row, with None as a dash."""
        texts = ["-" if cell is None else str(cell) for cell in cells]
        if not self.widths:
            return f"| {' | '.join(texts)} |"
        (first, left), *figures = zip(texts, self.widths, strict=True)
        return "  ".join([first.ljust(left), *(text.rjust(width) for text, width in figures)])


def tabulate(columns: Columns, results: Iterable[Any]) -> Table:
    """Return the table that has a row for each result."""
    return Table(list(columns), ([format_cell(result) for format_cell in columns.values()] for result in results))


class Printer:
    """Prints texts, tables and further rows. A head waits for what follows it, so that bad input, which the first row
    may find, leaves none behind."""

    def __init__(self) -> None:
        self._table = Table(())
        self._waiting: list[str] = []

    def print_part(self, part: str | Table | Sequence[object]) -> None:
        """Print a text, a table, or a further row of the last table."""
        if isinstance(part, Table):
            self._table, self._waiting = part, part.format_head()
            for row in part.rows:
                self.print_part(row)
        else:
            print(*self._waiting, part if isinstance(part, str) else self._table.format_row(part), sep="\n", flush=True)
            self._waiting = []
