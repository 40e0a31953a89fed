"""Recognize the cleaned.csv of files or arrays. It only lists the samples, so it corrects data and holds none."""

from __future__ import annotations

from collections.abc import Mapping

from decentralized.extras.tables.files.notation import spell_category
from decentralized.extras.tables.files.table_files import Table
from decentralized.storage.cleaned_columns import CALLED_WRONG, SUGGESTS
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.wording import plain_name

CORRECTED, PROBABILITY = "corrected_label", "corrected_probability"
LISTING = {"source", "path", "label"}  # the columns before these
YES = ("yes", "y", "x", "1", "true")
BY_USER = "left out"  # the removal_reason of samples that no pruning has removed


def list_names(table: Table) -> list[str]:
    """Return the cells of the first row, spelled as this project spells columns."""
    return [plain_name(cell).replace(" ", "_") for cell in table.cells.iloc[0]] if len(table.cells) else []


def is_cleaned_list(table: Table) -> bool:
    """Return whether a table is such a file, and has no column suggested that would override its labels."""
    names = list_names(table)
    if not {"source", "label", CORRECTED, PROBABILITY} <= set(names) or "suggested" in names:
        return False
    return "path" in names or set(names[: names.index(CORRECTED)]) <= {*LISTING, "content"}  # else a table of features


def refuse_as_data(table: Table) -> None:
    """Raise :class:`UsageError` if a table is such a file, and has nothing to learn from."""
    names = list_names(table)
    if is_cleaned_list(table) and set(names[: names.index(CORRECTED)]) <= LISTING:
        raise UsageError(
            f"{table.file} only lists samples with their corrected labels: keep the {name_flag('dataset_path')} of the "
            f"run that wrote it, and add {name_flag('corrections')} {quote_word(table.file)}"
        )


def refuse_cleaned_table(table: Table) -> None:
    """Raise :class:`UsageError` if a table is the cleaned.csv of a user's table, which trains by itself."""
    names = list_names(table)
    if PROBABILITY in names[1:] and "suggested" not in names:
        label = table.cells.iloc[0, names.index(PROBABILITY) - 1]
        raise UsageError(
            f"{table.file} is your whole table: train on it with {name_flag('dataset_path')} {quote_word(table.file)} "
            f"{name_flag('label_column')} {quote_word(label)}"
        )


def read_suggestion(cells: Mapping[str, str], corrected: str) -> str:
    """Return the label that a model has put into the column ``corrected`` of a row; empty if it has put none."""
    if spell_category(cells.get("is_checked", "")) in YES:
        return ""
    if spell_category(cells.get(CALLED_WRONG, "")) not in YES:
        return ""
    _, has_label, label = cells.get("label_reason", "").rpartition(SUGGESTS)
    return label if has_label else cells[corrected]


def translate_cells(cells: Mapping[str, str]) -> dict[str, str]:
    """Return a row of such a file with the cells of a correction."""
    is_left_out = spell_category(cells.get("removal_reason", "")) == BY_USER
    return {**cells, "suggested": cells[CORRECTED], "leave_out": "yes" if is_left_out else cells.get("leave_out", "")}
