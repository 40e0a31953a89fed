"""Describe the inputs and the outputs of an export, for somebody who has nothing else."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.data.readers.image_files import PICTURE_FORMATS, Reading
from decentralized.extras.tables.columns.description import name_parts
from decentralized.extras.tables.files.notation import UNKNOWN
from decentralized.extras.texts.tokens import Tokenizer
from decentralized.training.prediction.trained_model import TrainedModel

CALENDAR = ("sine of year", "cosine of year", "sine of day", "cosine of day")


def describe_privacy(trained: TrainedModel) -> str:
    """Return whether a guarantee covers the model. None covers a personal model, or noise that follows from a seed."""
    privacy = trained.privacy or {}
    if not privacy.get("is_private"):
        return "not private: this model can reveal its training samples"
    return f"private: epsilon {privacy['epsilon']:g} (delta {privacy['delta']:g}) for adding or removing a person"


def describe_outputs(trained: TrainedModel) -> dict[str, Any]:
    """Return the task, the names of the outputs with their unit, and whether the model is private."""
    record = trained.task.record()
    names = {"outputs" if record["kind"] == "regression" else "classes": record["names"]}
    notes = {"task": record["kind"], **names, "target": record.get("target"), "unit": record.get("unit")}
    return {key: value for key, value in notes.items() if value} | {"privacy": describe_privacy(trained)}


def describe_inputs(trained: TrainedModel) -> dict[str, Any]:
    """Return how images, texts, sounds and tables become inputs, as far as the model's file says it."""
    reading, shape = trained.reading, trained.samples.raw_shape
    if "form" in reading:
        return {"scaling": "none"} | ({"features": reading["columns"]} if "columns" in reading else {})
    if len(shape) == 3:
        notes = {"pixel_range": list(read_pixel_range(trained)), "channels": shape[0], "image_size": shape[1:]}
        return notes | ({"image_fit": reading.get("fit", "crop")} if "size" in reading else {})
    if len(shape) == 1:
        if "tokenizer" not in reading:
            return {"context": shape[0]}
        rules = reading["tokenizer"]
        return {"context": shape[0], "fill_token": Tokenizer(rules).size - 1, "tokenizer": rules}
    if "columns" in reading:
        missing = sorted(UNKNOWN | {""})
        cells = {"categories": "lower case", "missing": missing} if reading.get("kind") == "table" else {}
        return {"features": reading.get("given") or name_features(reading, shape[1]), **cells}
    return {key: reading[key] for key in ("sample_rate", "seconds") if key in reading}


def takes_image_files(trained: TrainedModel) -> bool:
    """Return whether image files can become the inputs of an export."""
    is_image = trained.kind == "images" and "form" not in trained.reading
    return is_image and trained.input_shape[0] in (1, 3)


def describe_image_files(trained: TrainedModel) -> dict[str, Any]:
    """Return how ``predict`` reads image files, for the script beside an export; nothing for other models."""
    if not takes_image_files(trained):
        return {}
    reading = Reading.of(trained.reading, size=None, channels=trained.input_shape[0])
    settings = {"fit": reading.fit, "background": reading.ground, "levels": reading.levels, "formats": PICTURE_FORMATS}
    return {"image_files": settings}


def describe_table(trained: TrainedModel) -> dict[str, Any]:
    """Return how each column of a table is read, and the features that it becomes."""
    parts = 1 if trained.reading.get("given") else None  # then the export itself notes what is missing
    columns = [{**one, "features": name_parts(one)[:parts]} for one in trained.reading["columns"]]
    return describe_outputs(trained) | describe_inputs(trained) | {"columns": columns}


def read_pixel_range(trained: TrainedModel) -> tuple[float, float]:
    """Return the values of black and white in the images that the run was given."""
    low, high = trained.reading.get("range") or (0, 255)
    return float(low), float(high)


def name_features(reading: Mapping[str, Any], count: int) -> list[str]:
    """Return a name for each number of a row, or of a step of a time series."""
    columns = reading["columns"]
    if reading.get("kind") == "series":
        return [*columns, f"{columns[0]} is known", *CALENDAR][:count]
    return [name for column in columns for name in name_parts(column)]
