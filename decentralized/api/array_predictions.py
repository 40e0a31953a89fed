"""Predict the samples of .npz files, for ``python -m training.predict``."""

from __future__ import annotations

import argparse
from pathlib import Path

from decentralized.api.inputs.user_data import store_inputs
from decentralized.arrays.array_file import load_inputs
from decentralized.data.core.file_search import displayable
from decentralized.extras.prediction.classify import say_classes
from decentralized.training.prediction.trained_model import TrainedModel
from decentralized.utils.errors import UsageError


def print_predictions(model: TrainedModel, arguments: argparse.Namespace) -> int:
    """Print a line for each input in the files, and return the exit code."""
    for file in arguments.files:
        arrays = load_inputs(Path(file))
        if not arrays:
            raise UsageError(f"{displayable(file)} has no inputs: save them with numpy.savez(FILE, X=X).")
        for name, array in arrays.items():
            samples = store_inputs(array, model.input_shape, model.reading)
            sources = [f"{displayable(file)} {name}[{row}]" for row in range(len(samples))]
            say_classes(model, sources, samples, arguments.top)
    return 0
