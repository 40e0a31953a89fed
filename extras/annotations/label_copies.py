"""Find the columns that hold labels too, and so are no inputs: checked ones, and those that cleaned.csv has added.

Legend: R rows, k of them.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.labelling.cheap_labels import MARKS
from decentralized.data.labelling.spellings import spell_plainly
from decentralized.extras.tables.files.notation import NO_NUMBER, read_categories, spell_category, write_cells
from decentralized.extras.tables.files.table_files import Table
from decentralized.storage.cleaned_columns import ADDED, CALLED_WRONG
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.wording import plain_name

REASONS = ("label_reason", "removed_by")  # and so do these
MOST_FILLED = 0.6  # share of the rows that a column of checked labels has
LEAST_KNOWN = 0.8  # share of its cells that are classes of the label
LEAST_REPEATED = 0.9  # share of its cells that equal a sheet's checks, of which a person may have revised some
NEARLY_FULL = 0.9  # share of the rows from which on a column may be a good input with a few gaps
LEAST_BY_CLASS = 0.8  # the share of its cells that equal the checks, as a mean over the classes
NEARLY_EXACT = 0.99  # share of equal cells from which on a column is a copy, whatever its gaps
FEWEST_OF_CLASS = 3  # checks, for a class to count in that mean
CHECKED_NAMES = ("checked", "checked label", "checked labels")


def find_added_columns(names: Sequence[str], label: str) -> list[str]:
    """Return the columns that cleaned.csv has added, and the labels that they correct, except the ``label`` itself."""
    added = []
    for k, name in enumerate(names[1:], start=1):
        match = re.fullmatch(rf"{ADDED[0]}(_\d+)?", name)
        ending = match and match[1] or ""
        if match and f"{ADDED[1]}{ending}" in names and names[k - 1].startswith("corrected_"):
            original = names[k - 1].removeprefix("corrected_").removesuffix(ending)
            added += [original, names[k - 1], *(f"{column}{ending}" for column in (*ADDED, CALLED_WRONG, *REASONS))]
    return [name for name in names if name in added and name != label]


def find_checked_columns(cells: pd.DataFrame, label: str) -> list[str]:
    """Return the columns that are mostly empty, and otherwise have the classes of the label."""
    labels = write_cells(cells[label]).unique()
    if 2 * len(labels) > len(cells):  # values, and no classes
        return []
    classes = {spell_category(str(cell)) for cell in labels}
    checked = []
    upper = cells.iloc[: int(MOST_FILLED * len(cells)) + 1].to_numpy()
    is_full = (pd.notna(upper) & (upper != "")).all(0)  # spares a wide table most of the counting
    cells = cells.loc[:, ~is_full | (cells.columns == label)]
    texts = cells.select_dtypes(exclude="number")
    empty_counts = pd.Series((texts.to_numpy() == "").sum(0), texts.columns).reindex(cells.columns, fill_value=0)
    shares = (cells.count() - empty_counts).drop(label) / len(cells)
    for name in shares.index[(shares > 0) & (shares <= MOST_FILLED)]:
        counts = write_cells(cells[name][cells[name].notna() & cells[name].ne("")]).value_counts()
        is_class = [spell_category(str(cell)) in classes for cell in counts.index]
        if sum(is_class) > 1 and counts[is_class].sum() >= LEAST_KNOWN * counts.sum():
            checked.append(name)
    return checked


def find_repeated_checks(cells: pd.DataFrame, label: str, sources: Sequence[str], options: ReadOptions) -> list[str]:
    """Return the columns of checked labels, however full: those that repeat the checks of a sheet and have gaps
    elsewhere, and those that are called checked and have classes and gaps."""
    checks = options.checked or {}
    names = [name for name in cells.columns.drop(label) if checks or plain_name(name) in CHECKED_NAMES]
    if not names:
        return []
    labels_R = _spell_labels(cells[label], options)
    checks_R = _spell_checks(sources, options)
    is_checked_R = checks_R != ""
    most_spellings = 4 * len({*checks_R, *labels_R})
    repeating = []
    for name in names:
        if cells[name].nunique() > most_spellings:  # saves spelling each number of an input
            continue
        own_R = _spell_labels(cells[name], options)
        is_filled_R = own_R != ""
        is_shared_R = is_filled_R & is_checked_R
        is_repeated = is_shared_R.any() and (own_R == checks_R)[is_shared_R].mean() >= LEAST_REPEATED
        is_mostly_shared = 2 * is_shared_R.sum() >= is_filled_R.sum()
        has_gaps = is_filled_R.mean() < NEARLY_FULL
        has_classes = len(set(own_R[is_filled_R]) & set(labels_R)) > 1
        is_named = plain_name(name) in CHECKED_NAMES
        if (is_repeated and is_mostly_shared) or (has_gaps and has_classes and (is_repeated or is_named)):
            repeating.append(name)
    return repeating


def exempt_inputs(
    repeating: list[str], sparse: list[str], cells: pd.DataFrame, sources: Sequence[str], options: ReadOptions
) -> tuple[list[str], list[str]]:
    """Return the results of :func:`find_repeated_checks` and :func:`find_checked_columns` without the inputs that only
    resemble labels. If a class is rare, any column of mostly zeros agrees with most checks."""
    if not (repeating or sparse) or not options.checked:
        return repeating, sparse
    checks_R = _spell_checks(sources, options)
    names = [name for name in {*repeating, *sparse} if plain_name(name) not in CHECKED_NAMES]
    inputs = [name for name in names if _is_input(_spell_labels(cells[name], options), checks_R, name in sparse)]
    return [name for name in repeating if name not in inputs], [name for name in sparse if name not in inputs]


def _is_input(own_R: np.ndarray, checks_R: np.ndarray, is_sparse: bool) -> bool:
    """Return whether a column that resembles the checks is an input."""
    is_filled_R, is_checked_R = own_R != "", checks_R != ""
    is_shared_R = is_filled_R & is_checked_R
    words = {value for value in own_R[is_filled_R] if not value.isdigit()}
    if not is_shared_R.any() or (is_sparse and len(words) > 2):  # no input has so many class names by chance
        return False
    is_refuted = not _agrees_by_class(own_R[is_shared_R], checks_R[is_shared_R])
    if is_checked_R.all():
        return is_refuted
    filled_if_checked, filled_otherwise = is_filled_R[is_checked_R].mean(), is_filled_R[~is_checked_R].mean()
    if filled_otherwise < filled_if_checked / 10:  # it was filled in with the checks
        return False
    if is_refuted or is_sparse:
        return is_refuted
    # A good input agrees in each class too. But it errs now and then, and its gaps do not follow the checks.
    has_following_gaps = 1 - filled_otherwise > 2 * (1 - filled_if_checked)
    return not has_following_gaps and (own_R == checks_R)[is_shared_R].mean() < NEARLY_EXACT


def _agrees_by_class(own_k: np.ndarray, checks_k: np.ndarray) -> bool:
    """Return whether some cells agree with their checks beyond the commonest class."""
    is_same_k = own_k == checks_k
    classes = pd.Series(is_same_k).groupby(checks_k)
    agreements = classes.mean()[classes.size() >= FEWEST_OF_CLASS]
    if len(agreements) > 1:
        return bool(agreements.mean() >= LEAST_BY_CLASS)
    is_rare_k = checks_k != classes.size().idxmax()
    return bool((is_same_k & is_rare_k).sum() >= (~is_same_k).sum())


def _spell_checks(sources: Sequence[str], options: ReadOptions) -> np.ndarray:
    """Return the checked label [R] of each row, or ''."""
    checks = options.checked or {}
    return _spell_labels(pd.Series([checks.get(source, "") for source in sources], dtype=object), options)


def _spell_labels(column: pd.Series, options: ReadOptions) -> np.ndarray:
    """Return the cells [R] as labels compare, and '' for each word that may leave a cell open."""
    missing = set(map(spell_category, options.missing_values)) or {*NO_NUMBER, *MARKS}
    keys_R = read_categories(column, missing)
    return np.asarray(keys_R.map({key: spell_plainly(key) for key in keys_R.unique()}), dtype=object)


def suggest_checked_labels(names: Sequence[str]) -> list[str]:
    """Return a note on columns that seem to hold checked labels, for a run without that flag."""
    return [
        f"the column {name!r} has classes in some rows, and is not used as a label: if these are trusted labels, add "
        f"--checked_labels {quote_word(name)}"
        for name in names[:1]
    ]


def fill_labels(table: Table, label: str, sources: Sequence[str], options: ReadOptions) -> Table:
    """Return a table in which the checked rows without a cheap label have a stand-in, so that they are read."""
    if not options.stand_ins:
        return table
    cells_R = write_cells(table.cells[label])
    filled_R = [options.stand_ins.get(source, cell) for cell, source in zip(cells_R, sources, strict=True)]
    return replace(table, cells=table.cells.assign(**{label: pd.Series(filled_R, cells_R.index, dtype=object)}))
