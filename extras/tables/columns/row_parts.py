"""Say of each row of a table what its target is, whether it is for training, validation or testing, and who owns it.

Legend: R rows, n training rows, m test rows, G owners.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.core import holdout
from decentralized.data.core.arrays import NOBODY, Owners
from decentralized.data.core.file_search import displayable, listed, say_skipped
from decentralized.data.labelling.part_names import WITHOUT_TEST, say_unknown_part
from decentralized.data.labelling.sample_list import PARTS
from decentralized.data.labelling.sample_parts import TEST_SHARE
from decentralized.data.tasks.task import Task
from decentralized.extras.annotations.missing_labels import list_missing_labels
from decentralized.extras.tables.columns.description import FEATURES, LABELS, LEFT_OUT, Column
from decentralized.extras.tables.columns.encoding import Values, spell_absent
from decentralized.extras.tables.columns.leaks import LABEL_COPY, LabelMatch, match_classes, match_targets
from decentralized.extras.tables.columns.persons import PERSON, count_shared, number_groups
from decentralized.extras.tables.columns.related_rows import relate_rows
from decentralized.extras.tables.columns.row_digests import RowContent, read_content
from decentralized.extras.tables.columns.row_sources import Source, join_cells
from decentralized.extras.tables.columns.targets import encode_targets, match_held_out_classes, read_labels
from decentralized.extras.tables.files.notation import name_alike, write_cells
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.roles.column_roles import list_part_candidates
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, NoteKind
from decentralized.utils.wording import shortened


@dataclass(frozen=True)
class LabelledRows:
    """The rows that have a label. ``kept_R``: their places among the rows of all tables; ``label``: the names of the
    columns to predict; ``part_R``: train, val or test; ``group_R``: which stay together; ``digest_R``: what they are
    drawn by, which copies share. ``person_columns``: the guessed features that name persons. ``label_matches``: how
    well each other guessed feature matches the labels of the training rows."""

    kept_R: np.ndarray
    source_R: np.ndarray
    label: str
    labels_R: np.ndarray
    targets_R: Tensor
    task: Task
    part_R: np.ndarray
    group_R: np.ndarray | None
    owners: Owners | None
    test_owners: tuple[str, ...]
    skipped: tuple[str, ...]
    notes: list[str]
    digest_R: np.ndarray
    copy_R: np.ndarray | None = None  # a number that only copies share
    group_name_R: np.ndarray | None = None  # of the group or the person; '' where a row names none
    has_given_test: bool = False
    person_columns: tuple[str, ...] = ()
    label_matches: dict[str, LabelMatch] = field(default_factory=dict)

    def get_training_digests(self) -> Tensor:
        """Return the digests of the training and validation rows, for ``Arrays.digest_n``."""
        return torch.from_numpy(self.digest_R[self.part_R != "test"])

    def get_contents(self) -> Tensor | None:
        """Return the numbers of the copies with the test rows last, for ``Arrays.content_s``."""
        order_R = np.argsort(self.part_R == "test", kind="stable")
        return None if self.copy_R is None else torch.from_numpy(self.copy_R[order_R])


def label_rows(
    sources: Sequence[Source],
    columns: Sequence[Column],
    group: str | None,
    where: str,
    stated: Collection[str],
    values: Values | None = None,
    recorded: Sequence[str] = (),
) -> LabelledRows:
    """Keep the rows that have a label, and give each its target, its part (train, val or test), group and owner.

    ``group`` is the column of the groups, which may be the owner column. ``where`` names the tables in errors.
    ``stated`` names the columns whose kind the user has given. ``values`` holds the columns that are already read.
    ``recorded``: the setting ``recorded_reading``. Raise UsageError if too few rows remain for training."""
    tables = [source.table for source in sources]
    label_columns = [column for column in columns if column.kind in LABELS]
    label = ", ".join(column.name for column in label_columns)

    # 1. Drop the rows without a label.
    labels_R, notes = read_labels(tables, label_columns)
    kept_R = np.flatnonzero(~pd.isna(labels_R))
    source_R = np.array([row for source in sources for row in source.name_rows()], dtype=object)
    skipped = say_skipped(np.delete(source_R, kept_R).tolist(), f"without {label}", f"rows without {label}")
    if len(kept_R) < 2:
        needed = "a number" if label_columns[0].kind == "value" else "a value"
        raise UsageError(f"table: {where} has {len(kept_R)} rows with {needed} in the column {label!r}: add more")
    labels_R = labels_R[kept_R]

    # 2. Split the rows as the tables say.
    is_from_data_frame = sources[0].names is not None
    # Classes that a program passes as strings are sorted as Python sorts strings, with "10" before "9".
    is_in_text_order = is_from_data_frame and tables[0].types.get(label) == "text"
    split = [column for column in columns if column.kind == "split"]
    if not split:
        notes += say_unused_split(sources, [name for name in tables[0].cells if name not in stated])
    part_R = read_parts(sources, split)[kept_R]
    if "train" not in part_R:
        raise UsageError(f"table: no row of {where} with a label is for training: add such rows")
    if label_columns[0].kind == "classes":
        labels_R, spelling_notes = match_held_out_classes(labels_R, part_R)
        notes += spelling_notes

    # 3. Find the rows that must stay together. Draw test rows if the tables name none.
    content = read_content(tables, columns, values or {})
    features = [column.name for column in columns if column.kind in FEATURES]
    stated_features = [name for name in features if name in stated]
    class_R = pd.factorize(labels_R)[0] if label_columns[0].kind == "classes" else None
    related = relate_rows(tables, columns, content, kept_R, part_R, class_R, group, stated_features, recorded)
    digest_R, group_R = related.digest_R, related.group_R
    notes += related.notes
    has_given_test = "test" in part_R
    if not has_given_test:
        targets_R, task, _ = encode_targets(labels_R, label_columns, part_R != "test", is_in_text_order)
        strata_R = holdout.choose_strata(task, targets_R)
        part_R, draw_note = draw_test_rows(part_R, strata_R, group_R, digest_R)
        notes.append(draw_note)
    is_test_R = part_R == "test"
    if related.name_R is not None and (shared := count_shared(number_groups(related.name_R), is_test_R)):
        fact = f"{shared:,} test rows have the same {related.column} as a training row"
        notes.append(Note(f"{fact}: results may be too good", NoteKind.SHARED_GROUPS))

    # 4. Encode the targets and number the owners, both by the training rows.
    targets_R, task, target_notes = encode_targets(labels_R, label_columns, ~is_test_R, is_in_text_order)
    owners, test_owners, owner_notes = _find_owners(tables, columns, kept_R, part_R)

    # 5. Say which guessed features may be no inputs.
    guessed = [name for name in features if name not in stated]
    person_columns = tuple(name for name in guessed if name in related.persons.columns)
    notes += [ask_about_names(name) for name in guessed if name in related.persons.unsure]
    other_names = [name for name in guessed if name not in person_columns]
    is_train_R = part_R == "train"  # a copy of cheap labels differs from the checked ones of held-out rows
    label_matches = _match_labels(content, other_names, kept_R[is_train_R], labels_R[is_train_R], task)
    return LabelledRows(
        kept_R=kept_R,
        source_R=source_R[kept_R],
        label=label,
        labels_R=labels_R,
        targets_R=targets_R,
        task=task,
        part_R=part_R,
        group_R=group_R,
        group_name_R=related.name_R,
        owners=owners,
        test_owners=test_owners,
        skipped=skipped,
        notes=[*target_notes, *owner_notes, *notes],
        digest_R=digest_R,
        copy_R=related.copy_R,
        has_given_test=has_given_test,
        person_columns=person_columns,
        label_matches=label_matches,
    )


def ask_about_names(column: str) -> Note:
    """Return the note that stops a new run whose input may be persons as well as products."""
    return Note(
        f"the column {shortened(column)} may name persons: if so, pass it as --group_column or --ignore_columns, and "
        "otherwise as --category_columns",
        NoteKind.UNCLEAR,
    )


def _match_labels(
    content: RowContent, names: Sequence[str], row_n: np.ndarray, labels_n: np.ndarray, task: Task
) -> dict[str, LabelMatch]:
    """Count how well each of these columns matches the labels of some rows."""
    if task.kind == "regression":
        return {name: match_targets(content.values[name][row_n], labels_n) for name in names}
    if task.one_class:
        return match_classes({name: content.values[name][row_n] for name in names}, pd.factorize(labels_n)[0])
    return {}


def leave_out_persons(columns: Sequence[Column], rows: LabelledRows) -> list[Column]:
    """Return the columns without the guessed features that name persons."""
    return leave_out_columns(columns, rows.person_columns, PERSON)


def leave_out_label_copies(columns: Sequence[Column], matches: Mapping[str, LabelMatch]) -> list[Column]:
    """Return the columns without the copies of the label, unless these are all that a model could learn from."""
    remaining = leave_out_columns(columns, [name for name, match in matches.items() if match.is_copy], LABEL_COPY)
    return remaining if any(column.kind in FEATURES for column in remaining) else list(columns)


def leave_out_columns(columns: Sequence[Column], names: Collection[str], remark: str) -> list[Column]:
    """Return the columns, of which the features with these names are left out for a reason."""
    return [
        Column(column.name, LEFT_OUT, remark=remark) if column.kind in FEATURES and column.name in names else column
        for column in columns
    ]


def _find_owners(
    tables: Sequence[Table], columns: Sequence[Column], kept_R: np.ndarray, part_R: np.ndarray
) -> tuple[Owners | None, tuple[str, ...], list[str]]:
    """Apply :func:`read_owners` to the kept rows of the owner column, if the tables have one."""
    for column in columns:
        if column.kind == "owner":
            return read_owners(column, join_cells(tables, column).iloc[kept_R], part_R == "test", part_R == "val")
    return None, (), []


def say_unused_split(sources: Sequence[Source], names: Iterable[str]) -> list[Note]:
    """Name the cell for which one of these columns was not taken for the split."""
    sources = [source for source in sources if not source.part]
    notes = []
    for name in list_part_candidates(names):
        cells = (cell for source in sources for cell in write_cells(source.table.cells[name]))
        places = (place for source in sources for place in source.name_rows())
        notes += say_unknown_part(name, cells, places)
    return notes


def read_parts(sources: Sequence[Source], split: Sequence[Column]) -> np.ndarray:
    """Return the part of each row [R]: what its file is called, what the column ``split`` says, or train."""
    parts = []
    for source in sources:
        words = pd.Series(source.part, index=source.table.cells.index, dtype=object)
        if split and not source.part:
            words = write_cells(source.table.cells[split[0].name]).str.lower()
        if odd := sorted(set(words) - PARTS.keys() - {""}):
            place = source.name_rows()[words.tolist().index(odd[0])]
            raise UsageError(f"{place}: {shortened(odd[0])} in {split[0].name} is not train, val or test: correct it")
        parts.append(words.map(PARTS | {"": "train"}).to_numpy(dtype=object))
    return np.concatenate(parts)


def draw_test_rows(
    part_R: np.ndarray, strata_R: Tensor, group_R: np.ndarray | None, digest_R: np.ndarray,
    copy_group_R: np.ndarray | None = None,
) -> tuple[np.ndarray, str]:  # fmt: skip
    """Return the parts with a fifth of each class for testing, always the same and in whole groups, and a note.
    ``copy_group_R``: of rows that are images."""
    train = np.flatnonzero(part_R == "train")
    strata_n = strata_R[train]
    if group_R is None:
        copy_group_n = None if copy_group_R is None else copy_group_R[train]
        drawn = train[holdout.draw_test_set(strata_n.numpy(), digest_R[train], TEST_SHARE, copy_group_n)]
    else:
        drawn = train[holdout.draw_groups_by_name(strata_n.numpy(), digest_R[train], TEST_SHARE, 0)]
    part_R = part_R.copy()
    part_R[drawn] = "test"
    how = "at random" if group_R is None else "in whole groups"
    share = f"{len(drawn):,} of {len(part_R):,} rows"
    note = f"{share} are held out {how} as the test set, the same in every run"
    if "val" in part_R:
        note += f"; {WITHOUT_TEST}"
    return part_R, Note(note, NoteKind.DRAWN_TEST)


def read_owners(
    column: Column, cells_R: pd.Series, is_test_R: np.ndarray, is_val_R: np.ndarray | bool = False
) -> tuple[Owners, tuple[str, ...], list[str]]:
    """Return the owners of the training rows in alphabetical order, the name of each test row's owner, and notes."""
    notes = []
    missing_words = list_missing_labels(set(write_cells(cells_R))) if column.absent is None else spell_absent(column)
    name_R, rare_spellings = name_alike(cells_R, missing_words)
    if rare_spellings:
        notes.append(f"spellings of {column.name} are taken for one owner: {listed(rare_spellings, most=3)}")
    nameless_count = int((name_R[~(is_test_R | is_val_R)] == "").sum())
    if nameless_count:
        notes.append(f"{nameless_count:,} training rows without {column.name} belong to an owner called {NOBODY}")
    default_name = NOBODY if (name_R[~is_test_R] == "").any() else ""
    name_R = name_R.map({name: displayable(name) or default_name for name in name_R.unique()})

    names_G = pd.Index(sorted(set(name_R[~is_test_R])), dtype=object)
    owner_R = torch.from_numpy(names_G.get_indexer(name_R).astype(np.int64))  # -1: an owner with only test rows
    test_owner_m = owner_R[is_test_R] if bool((owner_R >= 0).all()) else None
    owners = Owners(owner_R[~is_test_R], tuple(names_G), test_owner_m=test_owner_m)
    return owners, tuple(name_R[is_test_R]), notes
