"""Agree on the features of the owners' tables. Each owner reads numbers and dates in its own notation.

All see the names, kinds and notations of an owner's columns, and the categories that it has often. Everything else is
a masked sum of counts.

Legend: R rows with a label.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pandas as pd
import torch

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.file_search import listed
from decentralized.extras.tables.columns import encoding, guesses
from decentralized.extras.tables.columns.column_file import tabulate_column
from decentralized.extras.tables.columns.description import FEATURES, LABELS, LEFT_OUT, Column
from decentralized.extras.tables.columns.encoding import Values
from decentralized.extras.tables.columns.leaks import LabelMatch
from decentralized.extras.tables.columns.misleading_values import is_constant
from decentralized.extras.tables.columns.person_words import may_be_persons
from decentralized.extras.tables.columns.persons import PERSON, list_cells
from decentralized.extras.tables.columns.quantiles import search_scale
from decentralized.extras.tables.columns.row_parts import leave_out_label_copies
from decentralized.extras.tables.columns.row_sources import join_arrays
from decentralized.extras.tables.feature_table import say_leaks, say_left_out
from decentralized.extras.tables.files.notation import MULTIPLIERS
from decentralized.peers.agreement.joint_counts import Counting, count_jointly
from decentralized.peers.agreement.own_samples import OwnSamples, OwnTable
from decentralized.peers.agreement.slips import compare_medians, compare_words
from decentralized.peers.exchange.pools import Disagreement, Pool
from decentralized.utils.errors import show_text
from decentralized.utils.wording import plain_name

OFTEN = 5  # rows, or groups of --group_column, in which an owner has a category before it names it to the others
NAMING = (guesses.IDENTIFIER, guesses.ROW_NUMBER, PERSON)
NEW_TEAM = "make a new team file with"


@dataclass(frozen=True)
class Heading:
    """Say of a column what its owner has decided. ``kind``: that of a feature, or why a guess leaves it out."""

    name: str
    kind: str
    mark: str
    unit: str
    order: str
    absent: list[str] | None
    has_multipliers: bool = False
    is_past: bool = False


@dataclass(frozen=True)
class Headings:
    """List the columns of an owner that may become features, and name its label. ``label_copies``: the plain names
    of the columns that match its labels one to one. ``unsure``: those of the categories that may be persons."""

    label: str
    columns: list[Heading]
    label_copies: list[str] | None = None
    unsure: list[str] | None = None


@dataclass(frozen=True)
class Categories:
    """List the values that an owner has often, for each column of categories."""

    values: dict[str, list[str]]


def agree_on_columns(parts: Sequence[OwnSamples], pool: Pool) -> list[Arrays]:
    """Return the samples of each owner here with the team's features."""
    tables = [part.table for part in parts if part.table is not None]
    headings = pool.share([list_headings(table) for table in tables])
    labels = {k: plain_name(one.label) for k, one in headings.items()}
    pool.require_equal(labels, "the column to predict", f"rename it, or {NEW_TEAM} --label_column")
    headings_by_column = group_headings(headings)
    kinds = (agree_on_kind(of_owners, pool) for of_owners in headings_by_column)
    columns = count_jointly((settle_codes(column, tables) for column in kinds), pool)
    columns = leave_out_label_copies(columns, match_labels_jointly(columns, headings, tables, pool))
    common_notes = [note for of_owners in headings_by_column for note in say_lost_column(of_owners, pool)]

    features = [column for column in columns if column.kind in FEATURES]
    check_no_persons(features, headings)
    values, notes = zip(*(read_own_values(table, features) for table in tables), strict=True)
    fitted, slips = fit_features(features, tables, values, pool)
    columns = [fitted.get(column.name, column) for column in columns]
    if not any(column.kind in FEATURES for column in columns):
        reasons = "; ".join([*say_left_out(columns), *common_notes])
        raise Disagreement(f"the owners' tables have no column to learn from: {reasons}.")

    label = next(iter(headings.values())).label
    return [
        encode_own_table(part.arrays, tables[h], values[h], columns, label, [*notes[h], *slips[h], *common_notes])
        for h, part in enumerate(parts)
    ]


def match_labels_jointly(
    columns: Sequence[Column], headings: Mapping[int, Headings], tables: Sequence[OwnTable], pool: Pool
) -> dict[str, LabelMatch]:
    """Count in the rows of all owners how well those columns match the labels that do so at any one of them."""
    suspects = {name for one in headings.values() for name in one.label_copies or ()}
    own_matches = [{plain_name(name): match for name, match in one.rows.label_matches.items()} for one in tables]

    def add_matches(name: str) -> Counting[LabelMatch]:
        total = yield [matches.get(plain_name(name), LabelMatch()) for matches in own_matches]
        return LabelMatch(*total.tolist())

    names = [column.name for column in columns if column.kind in FEATURES and plain_name(column.name) in suspects]
    return dict(zip(names, count_jointly(map(add_matches, names), pool), strict=True))


def check_no_persons(features: Sequence[Column], headings: Mapping[int, Headings]) -> None:
    """Raise Disagreement before any owner sends the values of a column that may name persons."""
    unsure = {name for one in headings.values() for name in one.unsure or ()}
    names = [column.name for column in features if plain_name(column.name) in unsure]
    if names:
        raise Disagreement(
            f"{show_text(listed(names, most=5))} may name persons, so no values were sent: {NEW_TEAM} --group_column "
            "or --ignore_columns if so, and otherwise with --category_columns."
        )


def group_headings(headings: Mapping[int, Headings]) -> list[dict[int, Heading]]:
    """Return, for each column that any owner has, what each of these owners says of it."""
    by_name: dict[str, dict[int, Heading]] = {}
    for k, of_owner in headings.items():
        for heading in of_owner.columns:
            by_name.setdefault(plain_name(heading.name), {})[k] = heading
    return list(by_name.values())


def fit_features(
    features: Sequence[Column], tables: Sequence[OwnTable], values: Sequence[Values], pool: Pool
) -> tuple[dict[str, Column], list[list[str]]]:
    """Return the features with their categories or scales, by name, and the slips of each owner here."""
    owners_here = list(zip(tables, values, strict=True))
    categories = pool.share([list_categories(table, own_values, features) for table, own_values in owners_here])

    def fit_feature(column: Column) -> Counting[tuple[Column, list[list[str]]]]:
        parts = [own_values[column.name][table.fitted_rows] for table, own_values in owners_here]
        if column.kind == "category":
            fitted = yield from fit_categories(column, parts, categories)
        else:
            fitted, first_histogram = yield from fit_scales(column, parts)
        if fitted.kind in FEATURES:
            is_stated = plain_name(column.name) in tables[0].stated
            [varying_owners] = yield [[int(is_stated or not is_constant(part))] for part in parts]
            if not varying_owners:
                return replace(column, kind=LEFT_OUT, remark=guesses.OWNER_NAME), [[] for _ in parts]
        words = {k: one.values.get(column.name, []) for k, one in categories.items()}
        slips = compare_words(show_text(column.name), words, pool)
        if column.kind == "number":
            return fitted, [slips + compare_medians(column.name, part, first_histogram) for part in parts]
        return fitted, [slips for _ in parts]

    results = count_jointly(map(fit_feature, features), pool)
    slips_by_owner = [[slip for _, slips in results for slip in slips[h]] for h in range(len(tables))]
    return {column.name: column for column, _ in results}, slips_by_owner


def list_headings(table: OwnTable) -> Headings:
    """Return what an owner tells the others of its columns. Those that flags leave out are not named."""
    named = [one for one in table.columns if one.kind in FEATURES or one.remark in (guesses.EMPTY, *NAMING)]
    label_copies = [plain_name(name) for name, match in table.rows.label_matches.items() if match.is_close]
    return Headings(table.rows.label, [
        Heading(one.name, one.remark if one.kind == LEFT_OUT else one.kind, one.mark, one.unit, one.order,
                None if one.absent is None else list(one.absent), one.has_multipliers, one.is_past)
        for one in named
    ], label_copies, list_unsure(table))  # fmt: skip


def list_unsure(table: OwnTable) -> list[str]:
    """Return the plain names of the guessed categories that may be persons."""
    guessed = [one for one in table.columns if one.kind == "category" and plain_name(one.name) not in table.stated]
    return [plain_name(one.name) for one in guessed if may_be_persons(one.name, list_cells(table.tables, one))]


def agree_on_kind(headings: Mapping[int, Heading], pool: Pool) -> Column:
    """Return a column as the team's model knows it. One that names rows at any owner is left out by all."""
    first = next(iter(headings.values()))
    filled, shown = {k: one for k, one in headings.items() if one.kind in FEATURES}, show_text(first.name)
    if not filled or any(one.kind in NAMING for one in headings.values()):
        why = next((one.kind for one in headings.values() if one.kind in NAMING), guesses.EMPTY)
        return Column(first.name, LEFT_OUT, remark=why)
    if lacking := [k for k in pool.present if k not in headings]:
        raise Disagreement(
            f"the column {shown} is at {pool.name_owners(list(headings))}, but not at {pool.name_owners(lacking)}: "
            f"rename or add it (it may be empty), or {NEW_TEAM} --ignore_columns."
        )
    remedy = f"correct its cells, or {NEW_TEAM} --category_columns or --columns"
    kinds = {k: one.kind for k, one in filled.items()}
    if guesses.is_code(first.name) and set(kinds.values()) == {"number", "category"}:  # some have too few codes to tell
        return Column(first.name, "category")
    kind = pool.require_equal(kinds, f"the kind of the column {shown}", remedy)
    has_multipliers = any(one.has_multipliers for one in filled.values())
    units = {k: one.unit for k, one in filled.items() if one.unit}
    if has_multipliers:  # an owner with nothing but K has taken it for a unit
        units = {k: unit for k, unit in units.items() if unit.lower() not in MULTIPLIERS}
    unit = pool.require_equal(units, f"the unit of the column {shown}", "convert it") if units else ""
    marks, orders = ({getattr(one, key) for one in filled.values()} - {""} for key in ("mark", "order"))
    mark, order = (found.pop() if len(found) == 1 else "" for found in (marks, orders))  # else new rows must show it
    absent = first.absent
    if kind == "number":  # a code that one owner has found holds for all
        absent = sorted({word for one in filled.values() for word in one.absent or ()}) or absent
    column = Column(first.name, kind, mark, unit, order, None if absent is None else tuple(absent))
    return replace(column, has_multipliers=has_multipliers, is_past=any(one.is_past for one in filled.values()))


def settle_codes(column: Column, tables: Sequence[OwnTable]) -> Counting[Column]:
    """Return a column without the codes that lie among some owner's values, as a weight of 99 does among adults."""
    if column.kind != "number" or not column.absent:
        return column
    disputes = []
    for table in tables:
        values_R = read_own_values(table, [replace(column, absent=None)])[0][column.name]
        [own] = [one for one in table.columns if plain_name(one.name) == plain_name(column.name)]
        codes = pd.to_numeric([None if word in (own.absent or ()) else word for word in column.absent], errors="coerce")
        disputes.append([int((values_R < code).any() and (values_R > code).any()) for code in codes])
    counts = yield disputes
    return replace(column, absent=tuple(word for word, count in zip(column.absent, counts, strict=True) if not count))


def say_lost_column(headings: Mapping[int, Heading], pool: Pool) -> list[str]:
    """Say at which owners a column seems to name rows, if others would have learned from it, and how to keep it."""
    naming_owners = [k for k, one in headings.items() if one.kind in NAMING]
    features = [one for one in headings.values() if one.kind in FEATURES]
    if not naming_owners or not features:
        return []
    flag = "--category_columns" if features[0].kind == "category" else "--columns"
    return [
        f"{show_text(features[0].name)} is left out by all, since it looks like an identifier at "
        f"{pool.name_owners(naming_owners)}: to keep it, {NEW_TEAM} {flag}"
    ]


def read_own_values(table: OwnTable, features: Sequence[Column]) -> tuple[Values, list[str]]:
    """Return the values [R] of the features by the team's names, and notes on cells that cannot be read."""
    own = {plain_name(column.name): column for column in table.columns}
    columns = []
    for feature in features:
        column = replace(own[plain_name(feature.name)], kind=feature.kind, is_past=feature.is_past)
        if feature.has_multipliers:
            column = replace(column, has_multipliers=True, unit=feature.unit)
        if feature.kind == "number" and feature.absent:
            column = replace(column, absent=(*feature.absent, *(column.absent or ())))
        columns.append(column)
    found = [encoding.read_values(one, columns) for one in table.tables]
    values = {
        feature.name: np.concatenate([of_table[column.name] for of_table, _ in found])[table.rows.kept_R]
        for feature, column in zip(features, columns, strict=True)
    }
    return values, list(dict.fromkeys(note for _, notes in found for note in notes))


def list_categories(table: OwnTable, values: Values, features: Sequence[Column]) -> Categories:
    """Return the categories that an owner names to the others: those that enough of its training rows have, or enough
    persons where groups say who they are. A value that only one recognized person has may be that person's name."""
    categories = {}
    for column in features:
        if column.kind != "category":
            continue
        cells = pd.DataFrame({"category": values[column.name], "person": table.person_R}).iloc[table.fitted_rows]
        counts = cells.drop_duplicates()["category"].value_counts()
        if table.rows.group_name_R is not None and plain_name(column.name) not in table.stated:
            cells = cells.assign(person=table.rows.group_name_R[table.fitted_rows])
            person_counts = cells.groupby("category")["person"].nunique()
            counts = counts[person_counts.reindex(counts.index) > 1]
        frequent = counts[(counts >= OFTEN) & (counts.index != "")]
        categories[column.name] = sorted(frequent.index[:encoding.MOST_CATEGORIES])
    return Categories(categories)


def list_own_categories(table: OwnTable) -> Categories:
    """Return the categories that an owner will name, before it has met the others."""
    columns = [one for one in table.columns if one.kind == "category"]
    values, _ = read_own_values(table, columns)
    return list_categories(table, values, columns)


def fit_categories(column: Column, parts: Sequence[np.ndarray], often: Mapping[int, Categories]) -> Counting[Column]:
    """Return a column with the categories of all owners' training rows; left out where it is constant."""
    named = sorted({value for one in often.values() for value in one.values.get(column.name, ())})
    total = yield [[len(part), *pd.Series(part).value_counts().reindex(named, fill_value=0)] for part in parts]
    rows, *counts = total.tolist()
    if not named or max(counts) == rows:
        remark = guesses.ONE_VALUE if named else "no owner has a value often enough to name it"
        return replace(column, kind=LEFT_OUT, remark=remark)
    most = max(encoding.FEWEST_CATEGORIES, min(encoding.MOST_CATEGORIES, encoding.CATEGORY_CELLS // rows))
    ranked = sorted(zip(named, counts, strict=True), key=lambda pair: -pair[1])[:most]
    return replace(column, values=tuple(sorted(value for value, _ in ranked)))


def fit_scales(column: Column, parts: Sequence[np.ndarray]) -> Counting[tuple[Column, np.ndarray]]:
    """Return a column with the scales of all owners' training rows, or left out where it is constant. Also return the
    histogram of their values."""
    is_date = column.kind == "date"
    total = yield [[len(part), np.isnan(part).sum(), is_date and (part[np.isfinite(part)] % 1).any()] for part in parts]
    rows, gaps, timed = total.tolist()
    quantities = zip(*(encoding.split_quantities(column, part)[: 3 + bool(timed)] for part in parts), strict=True)
    searches = []
    for quantity in quantities:
        searches.append((yield from search_scale(quantity)))
    scales, histograms = zip(*searches, strict=True)
    if scales[0].low == scales[0].high and gaps in (0, rows):
        return replace(column, kind=LEFT_OUT, remark=guesses.ONE_VALUE), histograms[0]
    return replace(column, scales=scales, has_gaps=gaps > 0), histograms[0]


def encode_own_table(
    arrays: Arrays, table: OwnTable, values: Values, columns: Sequence[Column], label: str, notes: Sequence[str]
) -> Arrays:
    """Return an owner's samples with the features of these columns, their description, and notes."""
    features = [one for one in columns if one.kind in FEATURES]
    values = {one.name: values[one.name] for one in features}
    inputs_R1F = torch.from_numpy(encoding.encode_values(values, features))[:, None]
    agreed = {plain_name(one.name): one for one in columns}
    described = []
    for own in table.columns:
        common = own if own.kind in LABELS else agreed.get(plain_name(own.name), own)
        absent = common.absent if common.kind == "number" else own.absent
        described.append(replace(own, kind=common.kind, values=common.values, remark=common.remark, absent=absent))
    notes = [*notes, *say_left_out(columns), *say_rare(values, features, table)]
    own_words = {word for column in table.columns for word in column.absent or ()}
    if codes := {word for one in features if one.kind == "number" for word in one.absent or ()} - own_words:
        notes.append(f"other owners' codes are read as missing values here too: {show_text(', '.join(sorted(codes)))}")
    notes += say_leaks(values, table.rows)
    reading = {"kind": "table", "columns": [one.record() for one in features], "label": label, "is_robust": True}
    return replace(
        arrays,
        inputs_n=inputs_R1F[table.row_n],
        test_inputs_m=inputs_R1F[table.row_m],
        notes=(*arrays.notes, *notes),
        reading=reading,
        description=tuple(tabulate_column(one, join_arrays(table.tables, one), None) for one in described),
    )


def say_rare(values: Values, features: Sequence[Column], table: OwnTable) -> list[str]:
    """Say in which columns some own categories have no feature."""
    rare = [one.name for one in features if one.kind == "category" and not set(values[one.name]) <= {*one.values, ""}]
    if not rare:
        return []
    often = describe_often(table.has_persons)
    if table.rows.group_name_R is not None and not table.has_persons:
        often += " and for several persons"
    return [f"categories that no owner has {often} get no feature, in the columns {listed(rare, most=5)}"]


def describe_often(has_persons: bool) -> str:
    """Return how often an owner must have a category to name it."""
    return f"in at least {OFTEN} groups" if has_persons else f"at least {OFTEN} times"
