"""Read the data of one owner, and hold out its validation and test samples. Nothing here needs the others.

Legend: R rows with a label, n training and validation samples, m test samples, s = n + m.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.core.applied_corrections import Corrections
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.core.holdout import TooFewSamples
from decentralized.data.fingerprint import take_fingerprint
from decentralized.data.held_out_copies import leave_out_copies
from decentralized.data.labelling.label_targets import encode_findings
from decentralized.extras.checked.checked_reading import choose_table_options, read_with_checks
from decentralized.extras.corrections.corrected_data import remove_left_out
from decentralized.extras.tables.columns.column_file import request_features
from decentralized.extras.tables.columns.description import Column
from decentralized.extras.tables.columns.row_parts import LabelledRows, label_rows, leave_out_persons
from decentralized.extras.tables.columns.row_sources import prepare_sources, read_sources
from decentralized.extras.tables.feature_table import choose_columns, describe_tables
from decentralized.extras.tables.files.table_files import Table
from decentralized.peers.agreement.own_corrections import correct_own_labels
from decentralized.peers.agreement.own_parts import OldParts, divide_samples, draw_validation_set
from decentralized.peers.upgrade import restore_reading
from decentralized.storage.formats import FORMAT
from decentralized.training.core.data_split import load_data
from decentralized.training.core.image_size import choose_image_size, may_choose_size
from decentralized.utils.args import Config
from decentralized.utils.config.network_kinds import models_language
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.random import derive_seed
from decentralized.utils.wording import plain_name

KINDS = {"imagefolder": "images", "table": "a table", "text": "texts"}


@dataclass(frozen=True)
class OwnTable:
    """Hold the cells of an owner, the kinds and notations that its own counts suggest, and its labelled rows.

    ``row_n`` and ``row_m``: the row of each sample. ``fitted_rows``: those that categories and scales are taken from.
    ``has_persons``: categories are counted by the groups of the rows. ``stated``: plain names of the columns whose
    kind the team file gives."""

    tables: Sequence[Table]
    columns: Sequence[Column]
    rows: LabelledRows
    row_n: np.ndarray
    row_m: np.ndarray
    fitted_rows: np.ndarray
    has_persons: bool
    stated: frozenset[str] = frozenset()

    @property
    def person_R(self) -> np.ndarray:
        """Return who each row is about. Rows that name no group may all be of one person."""
        if self.has_persons and self.rows.group_name_R is not None:
            return self.rows.group_name_R
        return np.arange(len(self.rows.kept_R))


@dataclass(frozen=True)
class OwnData:
    """Hold an owner's data as they were read, with the classes that it has itself. The samples of a ``table`` have no
    features yet."""

    config: Config
    arrays: Arrays
    digest: str
    table: OwnTable | None = None


@dataclass(frozen=True, kw_only=True)
class OwnSamples(OwnData):
    """Hold the samples of an owner, divided and corrected.

    ``old_parts``: what the team's previous run did with them. ``new_names``: classes that only the ``corrections``
    name."""

    train_ids: Tensor
    val_ids: Tensor
    read_digest: str  # of the data before they were divided and corrected
    old_parts: OldParts | None = None
    corrections: Corrections | None = None
    new_names: tuple[str, ...] = ()

    @property
    def used_ids(self) -> Tensor:
        """Return the training and validation samples that the corrections do not leave out, in order."""
        return torch.cat([self.train_ids, self.val_ids]).sort().values

    @property
    def sizing_network(self) -> str | None:
        """Return the pretrained network whose input size images take, if those of the owners differ."""
        return self.config.model if may_choose_size(self.config) else None


def read_own_samples(
    config: Config,
    classes: Sequence[str] | None = None,
    find_old_parts: Callable[[OwnData], OldParts | None] | None = None,
    column_kinds: Mapping[str, str] | None = None,
    team_format: int = FORMAT,
) -> OwnSamples:
    """Return the samples at ``--dataset_path``. Raise UsageError of data that owners cannot agree on.

    ``classes``: all that the team allows. ``column_kinds``: what replaces the guesses of some columns."""
    try:
        data = read_own_data(config, column_kinds, team_format)
        check_listed_classes(data.arrays, classes)
        own = hold_out_samples(data, find_old_parts(data) if find_old_parts else None)
    except TooFewSamples as error:
        raise UsageError(
            f"{config.dataset_path} has too few different samples: an owner needs three at least, one each for "
            "training, validation and testing. Add some, or hand them to another owner."
        ) from error
    return correct_samples(own, classes) if config.corrections else own


def read_own_data(config: Config, column_kinds: Mapping[str, str] | None, team_format: int) -> OwnData:
    """Return the data at ``--dataset_path``."""
    if config.dataset_name not in KINDS:
        raise UsageError(
            f"{config.dataset_path} is read as {config.dataset_name}, but teams train on folders of images, tables and "
            "texts: give one of these, or name its kind with --dataset_name in the team file."
        )
    if config.dataset_name == "text" and models_language(config.model):
        raise UsageError("teams train on texts with labels, but --model is a language model: choose a classifier.")
    table = None
    if config.dataset_name == "table":
        arrays, table, digest = read_own_table(config, column_kinds)
    else:
        # Owners need one common size. Each is one worker, whatever a column says.
        load = partial(load_data, may_have_one_class=True, may_stay_small=False, are_owners_workers=False)
        arrays = dataset = load(choose_image_size(config, load))
        digest = digest_json([dataset.fingerprint, restore_reading(dataset.reading, team_format)])
    notes = tuple(note for note in arrays.notes if get_kind(note) != NoteKind.ONE_CLASS)
    return OwnData(config, replace(arrays, notes=notes), digest, table)


def check_listed_classes(arrays: Arrays, classes: Sequence[str] | None) -> None:
    """Raise UsageError where the team file lists classes, and these samples have other labels."""
    if classes is None:
        return
    if arrays.task.kind == "regression":
        raise UsageError("the team file lists classes, but these labels are regression targets: see --label_kind.")
    if unknown := [name for name in arrays.task.names if name not in classes]:
        raise UsageError(f"the team file does not list the class {listed(unknown, most=5)}: rename or remove it.")


def hold_out_samples(data: OwnData, old_parts: OldParts | None) -> OwnSamples:
    """Return the data with their final test and validation sets."""
    config = data.config
    seed = derive_seed(config.data_seed, "split")

    table = data.table
    if table is None:
        arrays, _ = divide_samples(data.arrays, old_parts)
    else:
        row_s = np.concatenate([table.row_n, table.row_m])
        digest_R, group_R = table.rows.digest_R, table.rows.group_R
        assert digest_R is not None
        group_s = None if group_R is None else group_R[row_s]
        arrays, order_s = divide_samples(data.arrays, old_parts, digest_R[row_s], group_s)
        row_n, row_m = np.split(row_s[order_s], [len(arrays.targets_n)])
        part_R = np.where(table.rows.part_R == "val", "val", "train")
        part_R[row_m] = "test"
        table = replace(table, rows=replace(table.rows, part_R=part_R), row_n=row_n, row_m=row_m, fitted_rows=row_n)
    train_ids, val_ids = draw_validation_set(arrays, config.val_fraction, seed)
    if config.separate_tests:
        arrays, train_ids, val_ids = leave_out_copies(arrays, train_ids, val_ids)
    digest = data.digest if old_parts is None else digest_json([data.digest, arrays.test_sources])
    return OwnSamples(
        config,
        arrays,
        digest,
        table,
        train_ids=train_ids,
        val_ids=val_ids,
        read_digest=data.digest,
        old_parts=old_parts,
    )


def correct_samples(own: OwnSamples, classes: Sequence[str] | None) -> OwnSamples:
    """Return the samples as ``--corrections`` says. This follows the draws, so all stay in their parts."""
    arrays, corrections = correct_own_labels(own.arrays, str(own.config.corrections), classes)
    train_ids = remove_left_out(own.train_ids, corrections)
    val_ids = remove_left_out(own.val_ids, corrections)
    if len(train_ids) == 0 or len(val_ids) == 0:
        part = "validation" if len(train_ids) else "training"
        raise UsageError(f"--corrections leaves out all {part} samples: keep some of them.")
    table = own.table
    if table is not None:
        is_kept_n = ~corrections.is_left_out_s[: corrections.first_test]
        table = replace(table, row_m=table.row_m[corrections.kept_tests], fitted_rows=table.row_n[is_kept_n])
    changes = {"labels": corrections.new_labels_s, "left out": corrections.is_left_out_s}
    digest_of_changes = digest_tensors({name: torch.from_numpy(array) for name, array in changes.items()})
    return replace(
        own,
        arrays=arrays,
        digest=digest_json([own.digest, arrays.task.names, digest_of_changes]),
        table=table,
        train_ids=train_ids,
        val_ids=val_ids,
        corrections=corrections,
        new_names=tuple(arrays.task.names[len(own.arrays.task.names) :]),
    )


def read_own_table(config: Config, column_kinds: Mapping[str, str] | None = None) -> tuple[Arrays, OwnTable, str]:
    """Return the samples of a table without their features, its cells, and their digest."""
    path = Path(str(config.dataset_path)).expanduser()
    options = choose_table_options(config)
    if not config.checked_labels:
        arrays, table = _read_rows(path, options, column_kinds)
        return arrays, table, digest_tables(table.tables)
    readings = []

    def read_arrays(checked_options: dict[str, Any]) -> Arrays:
        arrays, table = _read_rows(path, replace(options, **checked_options), column_kinds)
        readings.append(table)
        return arrays

    arrays = read_with_checks(config, read_arrays)
    table = follow_checks(readings[-1], arrays)
    return arrays, table, digest_json([digest_tables(table.tables), take_fingerprint(arrays)])


def _read_rows(path: Path, options: ReadOptions, column_kinds: Mapping[str, str] | None) -> tuple[Arrays, OwnTable]:
    """Return the samples of a table without their features, and its cells."""
    request = request_features(options)
    sources, notes = read_sources(path, request.label_names)
    sources, roles, of_files = prepare_sources(sources, request)
    tables = [source.table for source in sources]
    options = replace(options, ignore_columns=roles.ignored)  # the team may ignore columns that this owner lacks

    choices = choose_columns(sources, roles, options, str(path))
    stated_names = [name for name, choice in choices.items() if choice.kind]
    for name, kind in (column_kinds or {}).items():
        choices[name] = replace(choices[name], kind=kind)
    columns, of_guesses = describe_tables(tables, options, choices, {})
    rows = label_rows(sources, columns, roles.group, str(path), stated_names, recorded=options.recorded_reading)
    columns = leave_out_persons(columns, rows)  # before anything is sent
    if rows.task.kind == "multilabel":
        rows = keep_all_findings(rows)

    row_n = np.flatnonzero(rows.part_R != "test")
    row_m = np.flatnonzero(rows.part_R == "test")
    is_val_n = torch.from_numpy(rows.part_R[row_n] == "val")
    arrays = Arrays(
        inputs_n=torch.zeros(len(row_n), 1, 0),
        targets_n=rows.targets_R[row_n],
        test_inputs_m=torch.zeros(len(row_m), 1, 0),
        test_targets_m=rows.targets_R[row_m],
        task=rows.task,
        skipped=rows.skipped,
        notes=(*notes, *of_files, *of_guesses, *rows.notes),
        sources=tuple(rows.source_R[row_n]),
        test_sources=tuple(rows.source_R[row_m]),
        val_n=is_val_n if is_val_n.any() else None,
        digest_n=rows.get_training_digests(),
        group_n=None if rows.group_R is None else torch.from_numpy(rows.group_R[row_n]),
        test_group_m=None if rows.group_R is None else torch.from_numpy(rows.group_R[row_m]),
        has_given_test=rows.has_given_test,
        content_s=rows.get_contents(),
    )
    has_persons = roles.group is not None
    stated = frozenset(map(plain_name, stated_names))
    table = OwnTable(tables, columns, rows, row_n, row_m, fitted_rows=row_n, has_persons=has_persons, stated=stated)
    return arrays, table


def follow_checks(table: OwnTable, arrays: Arrays) -> OwnTable:
    """Return the table with the rows in the parts that ``--checked_labels`` has given them."""
    assert arrays.checks is not None and arrays.checks.place_s is not None and arrays.val_n is not None
    row_s = np.concatenate([table.row_n, table.row_m])[arrays.checks.place_s.numpy()]
    row_n, row_m = np.split(row_s, [len(arrays.targets_n)])
    part_R = np.full(len(table.rows.part_R), "train", dtype=object)
    part_R[row_n[arrays.val_n.numpy()]] = "val"
    part_R[row_m] = "test"
    return replace(table, rows=replace(table.rows, part_R=part_R), row_n=row_n, row_m=row_m, fitted_rows=row_n)


def keep_all_findings(rows: LabelledRows) -> LabelledRows:
    """Return the rows with a target for every column of labels, also where no row here is positive."""
    task, targets_R, _ = encode_findings(rows.labels_R.tolist(), (rows.part_R != "test").tolist(), keeps_all=True)
    notes = [note for note in rows.notes if get_kind(note) != NoteKind.UNUSED_LABELS]
    return replace(rows, task=task, targets_R=targets_R, notes=notes)


def digest_tables(tables: Sequence[Table]) -> str:
    """Return the SHA-256 of the names and cells of tables."""
    digest = hashlib.sha256()
    for table in tables:
        digest.update(repr(list(table.cells)).encode())
        digest.update(pd.util.hash_pandas_object(table.cells, index=False).to_numpy().astype("<u8").tobytes())
    return digest.hexdigest()
