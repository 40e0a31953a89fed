"""A folder of images or audio files whose labels, owners and split are in its manifest.csv
(:mod:`extras.file_tables.manifest_table`).

One label in every row makes it a classification, anything else findings (:mod:`data.tasks.multilabel`). Samples keep
the order of the rows.

Legend: k rows, n of them train or val rows, C labels.
"""

from __future__ import annotations

import os
import unicodedata
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
import torch

from decentralized.data.core.arrays import Arrays, Owners, ReadOptions
from decentralized.data.core.file_search import displayable, files_under, listed, say_skipped
from decentralized.data.labelling.label_targets import encode_findings
from decentralized.data.labelling.sample_list import MANIFEST, Findings, Kind
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.task import Task
from decentralized.extras.file_tables.manifest_table import COLUMNS, Row, checked_rows, manifest_of
from decentralized.extras.file_tables.sample_details import select_details
from decentralized.extras.tables.files.notation import spell_value
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.roles.column_roles import RoleRequest, check_column_flags, decide_roles
from decentralized.extras.tables.roles.label_columns import read_classes, read_owners
from decentralized.utils.errors import UsageError


def read_manifest(path: Path, options: ReadOptions, kind: Kind) -> tuple[Arrays, pd.DataFrame]:
    """Return the files that ``path``/manifest.csv names, and their further columns. Raise UsageError, in one line, for
    a row that cannot be right."""
    table = manifest_of(path / MANIFEST)
    check_column_flags(list(table.cells), options, "owner_column")
    details = select_details(table.cells, {*COLUMNS, options.owner_column}, options).set_axis(table.line_R)
    if owner := decide_roles([table], RoleRequest("files", options)).owner:
        table = replace(table, cells=table.cells.drop(columns=owner).assign(group=table.cells[owner]))
    table, unlabelled, of_cells = _compare_as_values(table)
    rows, further = checked_rows(table), [name for name in table.cells if name not in COLUMNS]
    read = [f"{MANIFEST}: {', '.join(table.notes)}"] if table.notes else []
    read += [f"unused columns of {MANIFEST}: {listed(further, most=3)}"] if further else []
    read += of_cells
    for split in ("train", "test"):
        if all(row.split != split for row in rows):
            raise UsageError(f"imagefolder: {path / MANIFEST} has no row with {split!r} in the column split: add some")
    rows = [_as_stored(path, row) for row in rows]
    if len({row.file for row in rows}) < len(rows):
        raise UsageError(
            f"imagefolder: {path / MANIFEST} lists a file twice under different spellings: delete one of the rows"
        )
    missing = [row for row in rows if not os.path.isfile(path / row.file)]
    if missing:
        number, file = missing[0].number, missing[0].file
        raise UsageError(
            f"imagefolder: line {number} of {path / MANIFEST}: the file {file!r} does not exist in the folder "
            f"({len(missing):,} of {len(rows):,} files are missing): add it or delete the row"
        )
    names = sorted(set().union(*(row.labels | row.unknown for row in rows)))
    _check_learnable(path, names, rows)
    _check_groups(path / MANIFEST, [row for row in rows if row.split != "test"])
    rows.sort(key=lambda row: row.split == "test")
    files = [str(path / row.file) for row in rows]
    decoded = kind.read(files, options)
    skipped = _unnamed(path, [*(row.file for row in rows), *unlabelled], kind) + kind.say_damaged(path, files, decoded)
    skipped += say_skipped(unlabelled, "without a label", f"{kind.many} without a label")
    rows = decoded.kept(rows)
    _check_learnable(path, names, rows)
    train, test = ([row for row in rows if (row.split == "test") == held_out] for held_out in (False, True))
    owners = _owners(train, test)
    task, targets_k = _targets(names, rows)
    notes = [*read, *decoded.notes, *_shared_owners(train, test)]
    n, val_n = len(train), None
    if any(row.split == "val" for row in train):
        val_n = torch.tensor([row.split == "val" for row in train])
        notes.append(f"the validation set is the rows marked val in manifest.csv ({val_n.sum():,})")
    digest_n = None
    if val_n is None:
        digest_n = torch.from_numpy(kind.digest_files([str(path / row.file) for row in train]))
    arrays = Arrays(
        decoded.inputs[:n], targets_k[:n], decoded.inputs[n:], targets_k[n:], task, skipped=skipped,
        sources=tuple(displayable(row.file) for row in train), owners=owners,
        notes=tuple(notes), val_n=val_n, has_given_test=True,
        reading=decoded.reading, test_sources=tuple(displayable(row.file) for row in test),
        test_owners=tuple(row.group for row in test) if any(row.group for row in rows) else (), digest_n=digest_n,
    )  # fmt: skip
    return arrays, details.loc[[row.number for row in rows]]


def _compare_as_values(table: Table) -> tuple[Table, list[str], list[str]]:
    """Return the table with one spelling of each label and owner, the files whose label says that there is none, which
    are left out, and notes. (An empty cell says that no label applies.)"""
    cells = table.cells
    labels, notes = read_classes(cells["labels"].tolist())
    is_missing_R = (cells["labels"] != "") & (np.array(labels, dtype=object) == "")
    cells = cells.assign(labels=["|".join(map(spell_value, label.split("|"))) for label in labels])
    if "group" in cells:
        cells["group"], of_owners = read_owners(cells["group"].tolist(), missing=())
        notes += of_owners
    kept = replace(table, cells=cells, width_R=None, is_number_RK=None).select(np.flatnonzero(~is_missing_R).tolist())
    return kept, [file.replace("\\", "/") for file in cells["file"][is_missing_R]], notes


def _as_stored(path: Path, row: Row) -> Row:
    """The row with its file as the folder has it: Windows writes backslashes, and macOS an umlaut as two characters."""
    if os.path.isfile(path / row.file):
        return row
    plain = row.file.replace("\\", "/")
    names = [os.path.normpath(unicodedata.normalize(form, plain)) for form in ("NFC", "NFD")]
    inside = [name for name in names if not os.path.isabs(name) and all(part[0] != "." for part in Path(name).parts)]
    return replace(row, file=next((name for name in inside if os.path.isfile(path / name)), row.file))


def _check_learnable(path: Path, names: list[str], rows: list[Row]) -> None:
    """Raises UsageError where there are no labels, or no training row has one of them."""
    untrained = sorted(set(names).difference(*(row.labels for row in rows if row.split == "train")))
    if untrained or not names:
        what = f"no training row has the label {untrained[0]!r}" if names else "no row has a label"
        raise UsageError(f"imagefolder: {path / MANIFEST}: {what}, so there is nothing to learn: add such rows")


def _targets(names: list[str], rows: list[Row]) -> tuple[Task, torch.Tensor]:
    """int64 [rows] where every row has one label and nothing is unknown, else uint8 [rows, C]."""
    column = {name: c for c, name in enumerate(names)}
    if all(len(row.labels) == 1 and not row.unknown for row in rows):
        return Classification(names), torch.tensor([column[name] for row in rows for name in row.labels])
    findings = [Findings(row.labels, row.unknown) for row in rows]
    task, targets_kC, _ = encode_findings(findings, [row.split == "train" for row in rows])
    return task, targets_kC


def _check_groups(file: Path, train: list[Row]) -> None:
    """Raises UsageError where some training rows have an owner and others have none."""
    without = next((row for row in train if not row.group), None)
    if without is not None and any(row.group for row in train):
        raise UsageError(
            f"imagefolder: line {without.number} of {file} has no group, but other training rows do: fill the column "
            "for every row, or leave it empty"
        )


def _owners(train: list[Row], test: list[Row]) -> Owners | None:
    """Who owns each training row, and each test row where all are of owners that train; None where no row says so."""
    names = sorted({row.group for row in train} - {""})
    if not names:
        return None
    of_tests = None
    if test and all(row.group in names for row in test):
        of_tests = torch.tensor([names.index(row.group) for row in test])
    return Owners(torch.tensor([names.index(row.group) for row in train]), tuple(names), test_owner_m=of_tests)


def _unnamed(path: Path, listed_files: list[str], kind: Kind) -> tuple[str, ...]:
    """A note on files that no row names; no note where there are none."""
    named = {str(path / file) for file in listed_files}
    files = (file for file in files_under(path) if os.path.splitext(file)[1].lower() in kind.suffixes)
    others = sorted(file for file in files if file not in named)
    return say_skipped(others, "not in manifest.csv", f"{kind.many} that are not in manifest.csv")


def _shared_owners(train: list[Row], test: list[Row]) -> tuple[str, ...]:
    """A note on owners with pictures on both sides: a model that knows an owner's pictures may look better than it is
    for others."""
    both = sorted({row.group for row in train} & {row.group for row in test} - {""})
    if not both:
        return ()
    who = "1 owner has" if len(both) == 1 else f"{len(both):,} owners have"
    return (f"{who} images in both train and test, so test results may be too good ({listed(both, most=2)})",)
