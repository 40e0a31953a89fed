"""Show the rows of the user's table in the files that a run gives back: cleaned.csv and to_check.csv."""

from __future__ import annotations

from dataclasses import dataclass

from decentralized.extras.annotations.label_copies import find_added_columns
from decentralized.extras.checked.checked_reading import choose_table_options
from decentralized.extras.checked.checked_rows import LONGEST_SHOWN, SHEET_COLUMNS
from decentralized.extras.checked.user_table import UserTable, read_as_typed, read_user_table
from decentralized.utils.args import Config
from decentralized.utils.wording import plain_name


def find_given_rows(config: Config, source: str) -> TableRows | None:
    """Return the table that has the sample with this source as a row. A CSV file cannot hold images or clips."""
    options = choose_table_options(config)
    table = read_user_table(config.dataset_name, config.dataset_path, options, config.checked_labels)
    return TableRows(table) if table and table.request.kind != "media" and source in table.cells.index else None


@dataclass(frozen=True)
class TableRows:
    """Give the cells of a table by the sources of its rows."""

    table: UserTable

    @property
    def label(self) -> str | None:
        """Return the column of the labels."""
        return self.table.label

    def list_labels(self) -> dict[str, str]:
        """Return the label of each row, as the table spells it."""
        return self.table.cells[self.table.label].to_dict()

    def show_rows(self, sources: list[str], inputs: list[str]) -> dict[str, list[str]]:
        """Return the columns by which a person recognizes these rows: the text, or the ``inputs`` of the network."""
        table = self.table
        hidden = {table.label, table.split, *find_added_columns(list(table.cells), table.label or "")}
        names = [name for name in ([table.text] if table.text else inputs) if name in table.cells]
        names = [name for name in names if name not in hidden and plain_name(name) not in SHEET_COLUMNS]
        return {name: [cell[:LONGEST_SHOWN] for cell in table.cells.loc[sources, name]] for name in names}

    def read_as_typed(self) -> tuple[list[str], list[tuple[str, list[str]]]]:
        """Return the header, and the source and the cells of each row. Several files get a column with their names."""
        files = [read_as_typed(source) for source in self.table.sources]
        if len(files) == 1:
            return files[0][0], list(files[0][1].items())
        names = list(dict.fromkeys(name for header, _ in files for name in header))
        rows = []
        for source, (header, typed_rows) in zip(self.table.sources, files, strict=True):
            for name, cells in typed_rows.items():
                by_name = dict(zip(header, cells, strict=True))
                file = source.place.removesuffix(", line")
                rows.append((name, [file, *(by_name.get(column, "") for column in names)]))
        return ["file_of_row" if "file" in names else "file", *names], rows
