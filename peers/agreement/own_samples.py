"""Read the data of one owner, and hold out its validation and test samples. Nothing here needs the others.

Legend: R rows with a label.
"""

from __future__ import annotations

import dataclasses
import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pandas as pd
import torch
from torch import Tensor

from decentralized.data.columns.column_file import list_named_labels, read_column_file
from decentralized.data.columns.description import Column
from decentralized.data.columns.row_parts import LabelledRows, label_rows
from decentralized.data.columns.row_sources import match_sources, read_sources
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.core.holdout import validation_split
from decentralized.data.labelling.sample_list import OUTCOMES
from decentralized.data.readers.feature_table import choose_columns, describe_tables, find_label
from decentralized.data.tables.table_files import Table, plain_name
from decentralized.training.core.data_split import load_data
from decentralized.training.core.image_size import choose_image_size, may_choose_size
from decentralized.utils.config import Config
from decentralized.utils.config.data_flags import ReaderFlags
from decentralized.utils.config.defaults import models_language
from decentralized.utils.config.fields import select_group
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.random import derive_seed
from decentralized.utils.stored.formats import record_rules

KINDS = {"imagefolder": "images", "table": "a table", "text": "texts"}


@dataclass(frozen=True)
class OwnTable:
    """Hold the cells of an owner, the kinds and notations that its own counts suggest, and its labelled rows."""

    tables: Sequence[Table]
    columns: Sequence[Column]
    rows: LabelledRows


@dataclass(frozen=True)
class OwnSamples:
    """Hold the samples of an owner, with the classes that it has itself. Those of a ``table`` have no features yet.
    ``sizing_network``: the pretrained network whose input size images take, if those of the owners differ."""

    arrays: Arrays
    train_ids: Tensor
    val_ids: Tensor
    digest: str
    table: OwnTable | None = None
    sizing_network: str | None = None


def read_own_samples(config: Config, classes: Sequence[str] | None = None) -> OwnSamples:
    """Return the samples at ``--dataset_path``. ``classes``: all that the team allows. Raise UsageError of other ones,
    and of data that owners cannot agree on."""
    if config.dataset_name not in KINDS:
        raise UsageError(
            f"{config.dataset_path} is read as {config.dataset_name}, but teams train on folders of images, tables and "
            "texts: give one of these, or name its kind with --dataset_name in the team file."
        )
    if config.dataset_name == "text" and models_language(config.model):
        raise UsageError("teams train on texts with labels, but --model is a language model: choose a classifier.")
    table = None
    if config.dataset_name == "table":
        arrays, table, digest = read_own_table(config)
    else:
        load = partial(load_data, may_have_one_class=True)
        arrays = dataset = load(choose_image_size(config, load))
        digest = digest_json([dataset.fingerprint, dict(dataset.reading)])
    if classes is not None and arrays.task.kind == "regression":
        raise UsageError("the team file lists classes, but these labels are values: see --label_kind.")
    if classes is not None and (unknown := [name for name in arrays.task.names if name not in classes]):
        raise UsageError(f"the team file does not list the class {listed(unknown, most=5)}: rename or remove it.")
    notes = tuple(note for note in arrays.notes if not note.startswith("all samples have the same class"))
    ids = validation_split(arrays, config.val_fraction, derive_seed(config.seed, "split"))
    sizing_network = config.model if may_choose_size(config) else None
    return OwnSamples(dataclasses.replace(arrays, notes=notes), *ids, digest, table, sizing_network)


def read_own_table(config: Config) -> tuple[Arrays, OwnTable, str]:
    """Return the samples of a table without their features, its cells, and their digest."""
    path = Path(str(config.dataset_path)).expanduser()
    options = ReadOptions(**select_group(config, ReaderFlags), rules=config.rules_in_force)
    described = read_column_file(options.columns) if options.columns else {}
    sources, notes = read_sources(path, list_named_labels(options, described) or OUTCOMES, options.rules)
    sources, of_files = match_sources(sources, list_named_labels(options, described) or find_label(sources, OUTCOMES))
    tables = [source.table for source in sources]
    names = set(map(plain_name, tables[0].cells))
    words = (
        part for word in options.ignore_columns for part in ([word] if plain_name(word) in names else word.split(","))
    )
    options = dataclasses.replace(options, ignore_columns=tuple(word for word in words if plain_name(word) in names))
    choices = choose_columns(sources, options, described, OUTCOMES, str(path))
    columns, of_guesses = describe_tables(tables, options, choices, {})
    rows = label_rows(sources, columns, options.group_column, str(path), options.rules)

    is_test_R, no_inputs_R = torch.from_numpy(rows.part_R == "test"), torch.zeros(len(rows.kept_R), 1, 0)
    is_val_n = torch.from_numpy(rows.part_R == "val")[~is_test_R]
    arrays = Arrays(
        no_inputs_R[~is_test_R], rows.targets_R[~is_test_R], no_inputs_R[is_test_R], rows.targets_R[is_test_R],
        rows.task, skipped=rows.skipped, notes=(*notes, *of_files, *of_guesses, *rows.notes),
        sources=tuple(rows.source_R[rows.part_R != "test"]), test_sources=tuple(rows.source_R[rows.part_R == "test"]),
        val_n=is_val_n if is_val_n.any() else None, reading=record_rules(options.rules),
        digest_n=rows.get_training_digests(),
        group_n=None if rows.group_R is None else torch.from_numpy(rows.group_R)[~is_test_R],
    )  # fmt: skip
    digest = hashlib.sha256()
    for table in tables:
        digest.update(repr(list(table.cells)).encode())
        digest.update(pd.util.hash_pandas_object(table.cells, index=False).to_numpy().astype("<u8").tobytes())
    return arrays, OwnTable(tables, columns, rows), digest.hexdigest()
