"""Read the arrays of a .npz file as if a program had passed them as ``data``, so that both give the same run."""

from __future__ import annotations

import argparse
import re
from pathlib import Path

import numpy as np

from decentralized.api.inputs.user_data import GivenData, check_shape, read_data, store_inputs
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import displayable, listed
from decentralized.data.labelling.sample_list import PARTS
from decentralized.training.prediction.classify import say_classes
from decentralized.training.prediction.trained_model import TrainedModel
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once

INPUTS, LABELS = "inputs", "labels"
ROLES = {  # by the name of an array, without the word for its part
    **dict.fromkeys(("x", "images", "inputs", "features", "data"), INPUTS),
    **dict.fromkeys(("y", "labels", "label", "targets", "target"), LABELS),
}
UNNAMED = {"arr_0": "X", "arr_1": "y", "arr_2": "X_test", "arr_3": "y_test"}  # as numpy.savez numbers them
ADVICE = "save them with numpy.savez(FILE, X=X, y=y), and perhaps X_test and y_test"

Place = tuple[str, str]  # the part and the role of an array


def read_arrays(path: Path, options: ReadOptions) -> Arrays:
    """Read the data set of ``--dataset_name arrays``."""
    return _read_samples(path).choose_fit(options)


def find_usual_network(path: Path) -> str | None:
    """Return the network for the samples of a file, or None if the default one suits them."""
    return _read_samples(path).usual_model


def print_predictions(model: TrainedModel, arguments: argparse.Namespace) -> int:
    """Print a line for each input in the files, and return the exit code."""
    for file in arguments.files:
        arrays = {name: array for (_, role), (name, array) in _load_arrays(Path(file)).items() if role == INPUTS}
        if not arrays:
            raise UsageError(f"{displayable(file)} has no inputs: save them with numpy.savez(FILE, X=X).")
        for name, array in arrays.items():
            samples = store_inputs(array, model.input_shape, model.reading)
            sources = [f"{displayable(file)} {name}[{row}]" for row in range(len(samples))]
            say_classes(model, sources, samples, arguments.top)
    return 0


def _read_samples(path: Path) -> GivenData:
    """Return the samples of a file. Raise UsageError unless each of its parts has inputs, and as many labels."""
    arrays = _load_arrays(path)
    parts = {}
    for part in dict.fromkeys(["train", *(part for part, _ in arrays)]):
        for role in INPUTS, LABELS:
            if (part, role) not in arrays:
                raise UsageError(f"{displayable(str(path))} has no {role} for its part '{part}': {ADVICE}.")
        parts[part] = arrays[part, INPUTS][1], arrays[part, LABELS][1]
    try:
        samples = read_data(parts)
        check_shape(samples)
    except UsageError as error:
        raise UsageError(f"{displayable(str(path))}: {error}") from error
    return samples


def _load_arrays(path: Path) -> dict[Place, tuple[str, np.ndarray]]:
    """Return the name and the content of the arrays with inputs or labels. No code from the file runs."""
    file = displayable(str(path))
    if not path.is_file():
        raise UsageError(f"the file {file} does not exist: give the path of a .npz file.")
    try:
        with open(path, "rb") as stream, np.lib.npyio.NpzFile(stream, allow_pickle=False) as archive:
            places = {name: place for name in archive.files if (place := _find_place(name))}
            arrays = {name: np.asarray(archive[name]) for name in places}
            others = [name for name in archive.files if name not in arrays]
    except Exception as error:  # a damaged file can raise anything
        if "allow_pickle" in str(error):
            raise UsageError(
                f"{file} has an array of Python objects, whose loading could run code: save numbers of one shape, and "
                "names of classes with y.astype(str)."
            ) from error
        raise UsageError(f"{file} is damaged, or no .npz file: copy it again, or {ADVICE}.") from error
    placed: dict[Place, tuple[str, np.ndarray]] = {}
    for name, place in places.items():
        if place in placed:
            raise UsageError(f"{file} has its {place[1]} twice, as {placed[place][0]} and as {name}: keep one of them.")
        placed[place] = name, arrays[name]
    if others and not any(role == INPUTS for _, role in placed):
        raise UsageError(f"{file} has the arrays {listed(others, 6)}, but none is called X: {ADVICE}.")
    if others:
        say_once(f"left out of {displayable(path.name)}, since they are neither inputs nor labels: {listed(others, 6)}")
    return placed


def _find_place(name: str) -> Place | None:
    """Return what an array holds, by a name such as y_test or train_images. Return None for other names."""
    words = re.split(r"[_\- ]", UNNAMED.get(name, name).lower())
    part = next((PARTS[word] for word in words if word in PARTS), "train")
    role = ROLES.get("_".join(word for word in words if word not in PARTS))
    return (part, role) if role else None
