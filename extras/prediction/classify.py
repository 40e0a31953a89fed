"""Print the classes that a trained model predicts for files of images or sounds."""

from __future__ import annotations

import argparse
import os
from collections.abc import Iterator

import torch
from torch import Tensor

from decentralized.data.core.file_search import displayable, find_files
from decentralized.data.core.held_files import HeldFile
from decentralized.data.readers.image_files import picture_suffixes
from decentralized.data.readers.new_media import open_rows
from decentralized.training.prediction.trained_model import BATCH, TrainedModel
from decentralized.utils.errors import UsageError, refusal

OF_HUB = (".parquet", ".arrow")  # tables with the bytes of images or clips


def files_of(paths: list[str], kind: str) -> Iterator[str]:
    """The files that are named, and those of the kind in the folders and tables that are named."""
    suffixes, many = picture_suffixes(), "images"
    if kind == "audio":
        from decentralized.extras.audio.audio import AUDIO

        suffixes, many = AUDIO.suffixes, AUDIO.many
    elif kind == "text":
        from decentralized.extras.texts.text_files import FILES

        suffixes, many = FILES.suffixes, FILES.many
    for path in paths:
        found = [path]
        if os.path.isdir(path):
            found = find_files(path, suffixes)[0] or ([] if kind == "text" else find_files(path, OF_HUB)[0])
        if not found:
            raise UsageError(f"{displayable(path)} contains no {many}.")
        for file in found:
            yield from [file] if kind == "text" else open_rows(file, kind)


def decoded(model: TrainedModel, files: list[str], refused: list[UsageError]) -> Iterator[tuple[str, Tensor]]:
    """Each file that can be read, with its sample; what is wrong with the others goes into ``refused``."""
    try:
        paths = (file for file in files if not isinstance(file, HeldFile))
        if missing := next((path for path in paths if not os.path.isfile(path)), None):
            raise UsageError(f"the file {displayable(missing)} does not exist: check the path.")
        yield from zip(files, model.decode(files), strict=True)
    except UsageError as error:
        if len(files) == 1:
            refused.append(error)
        else:
            for file in files:
                yield from decoded(model, [file], refused)


def classify(model: TrainedModel, arguments: argparse.Namespace) -> int:
    """Print a line for each file: its name, and the most probable classes with their probabilities, separated by tabs.
    Returns the exit code."""
    if model.kind != "text" and model.task.probabilities(torch.zeros(1, model.task.num_outputs)) is None:
        raise UsageError(f"{arguments.model} does not predict classes: use it in Python (docs/manual/predicting.md).")
    files, refused = list(files_of(arguments.files, model.kind)), []
    for start in range(0, len(files), BATCH):
        found = list(decoded(model, files[start : start + BATCH], refused))
        if found:
            samples = torch.stack([sample for _, sample in found])
            say_classes(model, [displayable(file) for file, _ in found], samples, arguments.top)
    return max([refusal(error) for error in refused], default=0)


def say_classes(model: TrainedModel, what: list[str], samples: Tensor, top: int) -> None:
    """Print a line for each sample: what it is called, and the ``top`` most probable classes, or its value."""
    names = model.task.names
    if model.task.kind == "regression":
        for one, values in zip(what, model.predicted(samples).tolist(), strict=True):
            print("\t".join([one, *(f"{value:.6g}" for value in values)]))
        return
    best = model.probabilities(samples).topk(min(top, len(names)))
    for one, values, classes in zip(what, best.values.tolist(), best.indices.tolist(), strict=True):
        said = (f"{displayable(names[c])}\t{p:.4f}" for c, p in zip(classes, values, strict=True))
        print("\t".join([one, *said]))
