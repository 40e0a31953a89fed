"""Read the arrays of a .npz file as if a program had passed them as ``data``, so that both give the same run."""

from __future__ import annotations

import contextlib
import re
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.arrays.array_data import GivenData, check_shape, read_parts
from decentralized.arrays.given_parts import Part, gather_splits, make_part, name_owners
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import displayable, listed
from decentralized.data.labelling.sample_list import PARTS
from decentralized.utils.errors import UsageError, unknown_name

INPUTS, LABELS = "inputs", "labels"
ROLES = {  # by the name of an array, without the word for its part
    **dict.fromkeys(("x", "images", "inputs", "features", "data"), INPUTS),
    **dict.fromkeys(("y", "labels", "label", "targets", "target"), LABELS),
}
UNNAMED = {"arr_0": "X", "arr_1": "y", "arr_2": "X_test", "arr_3": "y_test"}  # as numpy.savez numbers them
ADVICE = "save them with numpy.savez(FILE, X=X, y=y), and perhaps X_test and y_test"

Place = tuple[str, str]  # the part of an array, and its role or else its name without the part
Named = dict[Place, tuple[str, np.ndarray]]


def read_arrays(path: Path, options: ReadOptions) -> Arrays:
    """Read the data set of ``--dataset_name arrays``."""
    return _read_samples(path, options).choose_fit(options)


def find_usual_network(path: Path) -> str | None:
    """Return the network for the samples of a file, or None if the default one suits them."""
    return _read_samples(path, ReadOptions(separate_tests=False)).usual_model


def load_inputs(path: Path) -> dict[str, np.ndarray]:
    """Return the arrays of a file that hold inputs, by their names."""
    return {name: array for (_, role), (name, array) in _load_arrays(path).items() if role == INPUTS}


def _read_samples(path: Path, options: ReadOptions) -> GivenData:
    """Return the samples of a file. Raise UsageError unless each of its parts has inputs, and as many labels."""
    arrays = _load_arrays(path)
    parts = dict.fromkeys(["train", *(part for part, role in arrays if role in (INPUTS, LABELS))])
    for part in parts:
        for role in INPUTS, LABELS:
            if (part, role) not in arrays:
                raise UsageError(f"{displayable(str(path))} has no {role} for its part '{part}': {ADVICE}.")
    owner, group = (_find_role(arrays, options, flag) for flag in ("owner_column", "group_column"))
    try:
        gathered = gather_splits({part: _make_part(arrays, part, owner, group) for part in parts}, [])
        samples = read_parts(gathered, replace(options, group_column=group))
        check_shape(samples)
    except UsageError as error:
        raise UsageError(f"{displayable(str(path))}: {error}") from error
    unused = [name for (_, role), (name, _) in arrays.items() if role not in (INPUTS, LABELS, owner, group)]
    notes = [f"arrays that are neither inputs nor labels are not trained on: {listed(unused, 6)}"] if unused else []
    return samples.add_notes(notes)


def _find_role(arrays: Named, options: ReadOptions, flag: str) -> str | None:
    """Return the role of the arrays that a flag names. Raise UsageError if the training samples have none."""
    name = getattr(options, flag)
    if name is None:
        return None
    _, role = _find_place(name)
    if ("train", role) not in arrays or role == INPUTS:
        further = [name for (part, role), (name, _) in arrays.items() if part == "train" and role != INPUTS]
        raise unknown_name(f"--{flag}", name, further)
    return role


def _make_part(arrays: Named, part: str, owner: str | None, group: str | None) -> Part:
    """Return the samples of a part, with their owners and the further arrays that have a value for each."""
    samples = make_part(arrays[part, INPUTS][1], arrays[part, LABELS][1])
    count = len(samples.names)
    columns = {}
    for (own_part, role), (name, array) in arrays.items():
        is_named = role in (owner, group)
        if own_part != part or (role in (INPUTS, LABELS) and not is_named):
            continue
        if array.shape in ((count,), (count, 1)) and array.dtype.kind in "biufSU":
            columns[role] = (np.char.decode(array, errors="replace") if array.dtype.kind == "S" else array).ravel()
        elif is_named:
            raise UsageError(f"{name} needs a number or a string for each of {count:,} samples, and no Python objects.")
    if owner in columns:
        names = name_owners(columns[owner])
        numbers = sorted(set(names), key=int) if columns[owner].dtype.kind in "iu" else ()
        samples = replace(samples, owners=names, owner_order=tuple(numbers))
    details = {role: values for role, values in columns.items() if role != owner or role == group}
    return replace(samples, details=pd.DataFrame(details) if details else None)


def _load_arrays(path: Path) -> Named:
    """Return the name and the content of the arrays. No code from the file runs."""
    file = displayable(str(path))
    if not path.is_file():
        raise UsageError(f"the file {file} does not exist: give the path of a .npz file.")
    try:
        with open(path, "rb") as stream, np.lib.npyio.NpzFile(stream, allow_pickle=False) as archive:
            places = {name: _find_place(name) for name in archive.files}
            others = [name for name, (_, role) in places.items() if role not in (INPUTS, LABELS)]
            arrays = {name: np.asarray(archive[name]) for name in places if name not in others}
            arrays |= {name: _load_column(archive, name) for name in others}
    except Exception as error:  # a damaged file can raise anything
        if "allow_pickle" in str(error):
            raise UsageError(
                f"{file} has an array of Python objects, whose loading could run code: save numbers of one shape, and "
                "names of classes with y.astype(str)."
            ) from error
        raise UsageError(f"{file} is damaged, or no .npz file: copy it again, or {ADVICE}.") from error
    placed: Named = {}
    for name, place in places.items():
        if place in placed and name not in others:
            raise UsageError(f"{file} has its {place[1]} twice, as {placed[place][0]} and as {name}: keep one of them.")
        placed[place] = name, arrays[name]
    if others and not any(role == INPUTS for _, role in placed):
        raise UsageError(f"{file} has the arrays {listed(others, 6)}, but none is called X: {ADVICE}.")
    return placed


def _load_column(archive: np.lib.npyio.NpzFile, name: str) -> np.ndarray:
    """Return a further array, or an empty one in place of Python objects, damage and large contents such as masks."""
    with contextlib.suppress(Exception):
        array = np.asarray(archive[name])
        if array.ndim <= 2:
            return array
    return np.empty(0)


def _find_place(name: str) -> Place:
    """Return what an array holds, by a name such as y_test, train_images or site_test."""
    words = re.split(r"[_\- ]", UNNAMED.get(name, name).lower())
    part = next((PARTS[word] for word in words if word in PARTS), "train")
    rest = "_".join(word for word in words if word not in PARTS)
    return part, ROLES.get(rest, rest or name)
