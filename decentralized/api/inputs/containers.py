"""Gather the samples of whatever a program passes as its data: pairs of arrays, tables, data sets, and dictionaries of
these by owner or by part."""

from __future__ import annotations

import os
import warnings
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from torch.utils.data import DataLoader

from decentralized.api.inputs.class_numbers import match_classes
from decentralized.api.inputs.dataset_classes import find_numberings
from decentralized.api.inputs.loaders import follow_loader
from decentralized.api.inputs.sample_records import choose_fields, is_dataset, is_hub_data, is_like_dataset, read_fields
from decentralized.arrays.given_parts import (
    FORMS,
    Gathered,
    Part,
    Splits,
    are_words,
    check_labels_fit,
    convert_array,
    describe_object,
    gather_splits,
    is_scalar,
    join_parts,
    list_objects,
    make_part,
    make_plain,
    name_owners,
)
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.labelling.folder_layouts import labelled_files
from decentralized.data.labelling.part_names import name_part_keys, say_parts
from decentralized.data.labelling.sample_list import MANIFEST, Kind
from decentralized.data.labelling.sample_parts import draw_test_by_name
from decentralized.data.readers.image_folders import IMAGES
from decentralized.data.recognition import recognize
from decentralized.extras.audio.audio import AUDIO
from decentralized.extras.file_tables.sample_details import read_file_details
from decentralized.extras.tables.columns.row_sources import match_sources, read_sources
from decentralized.extras.tables.roles.column_roles import LABEL_NAMES, TEXT_COLUMNS, RoleRequest
from decentralized.utils.errors import UsageError

Flags = Mapping[str, Any]


def gather_data(data: Any, owners: Any = None, flags: Flags | None = None) -> Gathered:
    """Return the samples of a program. ``flags``: its keywords, of which some name columns. Raises UsageError for what
    has no samples."""
    if isinstance(data, Gathered):
        return data
    notes: list[str] = []
    flags = flags or {}
    splits = match_classes(_read_splits(data, flags, notes))
    if any(part.balanced_count for split, part in splits.items() if split != "train"):
        notes.append("the sampler of validation or test data is not used: each of their samples counts once")
    if owners is not None:
        splits = _add_owners(splits, owners)
    return gather_splits(splits, notes)


def _read_splits(data: Any, flags: Flags, notes: list[str]) -> Splits:
    """Return the parts of any form of data."""
    if isinstance(data, Part):
        return {"train": data}
    if isinstance(data, str | os.PathLike):
        return _read_path(Path(data).expanduser(), flags, notes)
    if isinstance(data, Mapping) and data:
        return _read_dictionary(data, flags, notes)
    data = _convert_table(data)
    if isinstance(data, pd.DataFrame):
        return {"train": make_part(data)}
    if _has_two_or_four_parts(data):
        if _are_train_and_test(data, flags):
            return _read_parts(dict(zip(("train", "test"), data, strict=True)), flags, notes)
        if not any(map(is_dataset, data[1::2])):
            return _read_arrays(data, flags)
    items = list_objects(data)
    if are_words(items):
        return {"train": make_part(data)}
    if _is_list_of_samples(data, items) or is_dataset(data) or isinstance(data, Iterator) or is_like_dataset(data):
        return {"train": _read_samples(data, flags, notes)}
    if items and all(map(is_dataset, items)):
        raise UsageError(
            f"the data are {describe_object(data)}: name them in a dictionary, by owner or as train, val and test."
        )
    raise UsageError(f"cannot read data that are {describe_object(data)}: {FORMS}.")


def _read_samples(data: Any, flags: Flags, notes: list[str]) -> Part:
    """Return the samples of a Dataset, a DataLoader or a list, with what the object says about them."""
    part = choose_fields(read_fields(data, notes), flags, notes)
    if isinstance(data, DataLoader):
        part = follow_loader(data, part, notes)
    return replace(part, numberings=find_numberings(data, part))


def _convert_table(data: Any) -> Any:
    """Return a table of another package, an array of records or a time series as a DataFrame; other data unchanged."""
    if not is_hub_data(data) and hasattr(data, "to_pandas"):  # a table of Polars or Arrow
        data = data.to_pandas()
    elif isinstance(data, np.ndarray):
        data = make_plain(data)
    has_times = isinstance(data, pd.Series) and isinstance(data.index, pd.DatetimeIndex | pd.PeriodIndex)
    if has_times and data.dtype.kind in "iuf":
        return data.to_frame(data.name or "value")
    return data


def _has_two_or_four_parts(data: Any) -> bool:
    """Return whether the data may be (X, y), (train, test) or (X, y, X_test, y_test)."""
    return isinstance(data, tuple | list) and len(data) in (2, 4) and not any(isinstance(one, str) for one in data)


def _is_list_of_samples(data: Any, items: list[Any] | None) -> bool:
    """Return whether each item is a sample with its label, such as a pair or a dictionary."""
    if not items or not all(isinstance(item, Mapping | tuple | list) for item in items):
        return False
    if isinstance(data, tuple) and len(data) <= 6:  # a short tuple holds parts
        return False
    first = data[0]
    is_row_of_numbers = isinstance(first, list) and all(map(is_scalar, first)) and not are_words(first[:1])
    return not is_row_of_numbers


def _are_train_and_test(data: Any, flags: Flags) -> bool:
    """Return whether two objects are two data sets, and not X and y."""
    if len(data) != 2:
        return False
    first, second = data
    if all(isinstance(one, pd.DataFrame) for one in data):
        names = {*LABEL_NAMES, str(flags.get("label_column")).lower()}
        has_label = any(str(name).lower() in names for name in first.columns)
        is_alike = first.shape[1] > 1 and set(first.columns) == set(second.columns) and not first.equals(second)
        return is_alike and (has_label or len(first) != len(second))
    if all(isinstance(one, tuple) and len(one) == 2 and not any(map(is_scalar, one)) for one in data):
        return True
    return all(map(is_dataset, data))


def _read_arrays(data: Any, flags: Flags) -> Splits:
    """Return the parts of (X, y) or (X, y, X_test, y_test)."""
    if any(labels is None for labels in data[1::2]) and not are_words(list_objects(data[0])):
        raise UsageError(f"y is None, but only texts for a language model need no labels: {FORMS}.")
    if (label := flags.get("label_column")) is not None:
        is_feature = isinstance(data[0], pd.DataFrame) and str(label) in map(str, data[0].columns)
        warning = "label_column has no effect, since y has the labels"
        if is_feature:
            warning += f"; the column {label} of X is an input: remove it, or pass the DataFrame without y"
        warnings.warn(warning, stacklevel=2)
    counts = [getattr(one, "shape", None) or (len(one) if isinstance(one, list) else None,) for one in data]
    if len(data) == 4 and counts[0][0] == counts[2][0] != counts[1][0] == counts[3][0]:
        raise UsageError("the data have the order of train_test_split: pass (X_train, y_train, X_test, y_test).")
    pairs = zip(("train", "test"), data[::2], data[1::2], strict=False)
    return {name: make_part(_read_inputs(inputs), labels) for name, inputs, labels in pairs}


def _read_inputs(inputs: Any) -> Any:
    """Return X; of a Dataset its samples, and of dictionaries of cells their table."""
    if isinstance(inputs, dict) and inputs and all(isinstance(one, list) for one in inputs.values()):
        if all(is_scalar(cell) for one in inputs.values() for cell in one[:1]):
            return choose_fields({f"{key}": one for key, one in inputs.items()}, {}, [], has_labels=False).inputs
    if is_dataset(inputs) or isinstance(inputs, list) and inputs and isinstance(inputs[0], Mapping):
        return choose_fields(read_fields(inputs, []), {}, [], has_labels=False).inputs
    return inputs


def _read_dictionary(data: Mapping[Any, Any], flags: Flags, notes: list[str]) -> Splits:
    """Return the parts of a dictionary of columns, of parts, or of owners."""
    of_owners = {key if isinstance(key, int | np.integer) else str(key): value for key, value in data.items()}
    data = {str(key): value for key, value in data.items()}
    if {"data", "target"} <= data.keys() and hasattr(data["data"], "shape"):  # as scikit-learn loads them
        return {"train": make_part(data["data"], data["target"])}
    columns = {*LABEL_NAMES, *TEXT_COLUMNS, *(str(flags.get(name)).lower() for name in ("label_column", "text_column"))}
    if any(key.lower() in columns and _is_column(value) for key, value in data.items()):
        if odd := [key for key, value in data.items() if not _is_column(value)]:
            raise UsageError(f"the column {odd[0]} is {describe_object(data[odd[0]])}: give it a value a sample.")
        fields = {key: list_objects(one) or convert_array(make_plain(one), key) for key, one in data.items()}
        return {"train": choose_fields(fields, flags, notes)}
    if "train" in name_part_keys(data).values():
        return _read_parts(data, flags, notes)
    return _read_owners(of_owners, flags, notes)


def _is_column(value: Any) -> bool:
    is_table = isinstance(value, pd.DataFrame) or is_dataset(value)
    return isinstance(value, list) or not is_table and bool(getattr(value, "shape", ()))


def _read_parts(data: Mapping[str, Any], flags: Flags, notes: list[str]) -> Splits:
    """Return the parts that a dictionary names."""
    splits: Splits = {}
    parts = name_part_keys(data)
    notes += say_parts(parts)
    for name, value in data.items():
        split = parts.get(name)
        if split is None or split in splits:
            notes.append(f"the part {name} is left out: train, validation and test are read")
            continue
        found = _read_splits(value, flags, notes)
        if len(found) > 1:
            raise UsageError(f"the part {name} has test samples of its own: pass them as the part test.")
        if split != "train" and _has_no_labels(found["train"]):
            notes.append(f"the part {name} has no labels, and is left out")
        else:
            splits[split] = found["train"]
    return splits


def _has_no_labels(part: Part) -> bool:
    """Return whether all labels are missing, as in the test sets of competitions."""
    if part.labels is not None:
        return bool(pd.isna(convert_array(part.labels)).all())
    columns = part.inputs.items() if isinstance(part.inputs, pd.DataFrame) else ()
    labels = [column for name, column in columns if str(name).lower() in LABEL_NAMES]
    return bool(labels) and all(column.isna().all() for column in labels)


def _read_owners(data: Mapping[Any, Any], flags: Flags, notes: list[str]) -> Splits:
    """Return the parts of all owners together. A sample is called by its owner and its row there."""
    of_splits: dict[str, dict[str, Part]] = {"train": {}, "val": {}, "test": {}}
    order = tuple(name_owners(list(data)))
    for owner, value in data.items():
        try:
            splits = _read_splits(value, flags, notes)
        except UsageError as error:
            raise UsageError(f"the data of the owner {owner!r}: {error}") from error
        for split, part in splits.items():
            if part.owners is not None:
                raise UsageError(f"the data of the owner {owner!r} name owners again: name them in one place.")
            rows = part.names.to_flat_index()
            names = pd.MultiIndex.from_arrays([[owner] * len(rows), rows], names=["owner", "row"])
            owners = name_owners([owner] * len(rows))
            of_splits[split][str(owner)] = replace(part, names=names, owners=owners, owner_order=order)
    if of_splits["test"] and (untested := [one for one in map(str, data) if one not in of_splits["test"]]):
        notes.append(f"owners without test samples: {listed(untested, 5)}; the test set is that of the others")
    return {split: join_parts(parts) for split, parts in of_splits.items() if parts}


def _add_owners(splits: Splits, owners: Any) -> Splits:
    """Return the parts with the owners of the training samples, or with those of each part."""
    if splits["train"].owners is not None:
        raise UsageError("the data name their owners already: remove owners=.")
    if is_scalar(owners) or not hasattr(owners, "__len__") or isinstance(owners, Mapping | set):
        raise UsageError(
            f"owners is {describe_object(owners)}: pass the owner of each sample, or a column's name as owner_column=."
        )
    is_nested = isinstance(owners, tuple | list) and len(owners) == len(splits) and not any(map(is_scalar, owners))
    order = [name for name in ("train", "val", "test") if name in splits]
    for name, values in zip(order, owners if is_nested else [owners], strict=False):
        names = name_owners(values)
        check_labels_fit(splits[name].inputs, values, "owners", "owner")
        numbers = sorted(set(names), key=int) if convert_array(values, "owners").dtype.kind in "iu" else ()
        splits = splits | {name: replace(splits[name], owners=names, owner_order=tuple(numbers))}
    return splits


def _read_path(path: Path, flags: Flags, notes: list[str]) -> Splits:
    """Return the parts of the tables, or of the class folders, that one owner has."""
    label = flags.get("label_column")
    if not os.path.exists(path):
        raise UsageError(f"the file or folder {path} does not exist: check the path.")
    reader = flags.get("dataset_name") or recognize(str(path), flags.get("text_column"), label)
    kind = {IMAGES.dataset: IMAGES, AUDIO.dataset: AUDIO}.get(reader)
    splits: Splits = {}
    if kind is not None and path.is_dir() and not (path / MANIFEST).exists():
        splits = _read_class_folders(path, kind, flags, notes)
    elif reader in ("table", "timeseries") or (reader == "text" and not _has_text_files(path)):
        splits = _read_tables(path, label, notes)
    if "train" not in splits:
        raise UsageError(f"{path} is read only alone, as data=PATH: in a dictionary, give tables or class folders.")
    return splits


def _read_class_folders(path: Path, kind: Kind, flags: Flags, notes: list[str]) -> Splits:
    """Return the paths of the images or clips in class folders, with their labels."""
    options = ReadOptions(label_column=flags.get("label_column"), group_column=flags.get("group_column"))
    found = labelled_files(path, kind, options.label_column)
    details = read_file_details(path, found, options)
    if found.needs_test:  # A run finds its data by a name that includes this draw. It then draws again, by content.
        draw_test_by_name(path, found, kind)
    notes += found.notes
    notes += [f"left out of {path}: {reason}" for reason in found.skipped]
    splits = {}
    for split in dict.fromkeys(sample.part for sample in found.samples):
        samples = [sample for sample in found.samples if sample.part == split and not sample.findings]
        names = [os.path.relpath(sample.file, path) for sample in samples]
        files = pd.Series([sample.file for sample in samples], names)
        splits[split] = make_part(files, [sample.label for sample in samples])
        if details is not None:
            splits[split] = replace(splits[split], details=details.loc[files])
    if found.is_test_drawn and "test" in splits:
        drawn_from = frozenset(os.path.abspath(sample.file) for sample in found.samples)
        splits["test"] = replace(splits["test"], drawn_from=drawn_from)
    return splits


def _read_tables(path: Path, label: str | None, notes: list[str]) -> Splits:
    """Return the cells of a table, or of all tables in a folder, joined by their part."""
    label_names = RoleRequest("features", ReadOptions(label_column=label)).label_names
    sources, file_notes = read_sources(path, label_names)
    sources, column_notes = match_sources(sources, label_names)
    notes += file_notes + column_notes
    tables_by_split: dict[str, dict[str, Part]] = {}
    for source in sources:
        part = Part(source.table.cells, None, pd.Index(source.name_rows()), file=source.table)
        tables_by_split.setdefault(source.part or "train", {})[source.place] = part
    return {split: join_parts(tables) for split, tables in tables_by_split.items()}


def _has_text_files(path: Path) -> bool:
    return path.suffix == ".txt" or path.is_dir() and any(path.rglob("*.txt"))
