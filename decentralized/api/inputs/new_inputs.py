"""Turn what a program passes to ``predict`` or ``explain`` into samples, by the rules of the model's training."""

from __future__ import annotations

import os
import re
import warnings
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from PIL import Image
from torch import Tensor

from decentralized.api.inputs.sample_records import choose_fields, is_dataset, read_fields, stack_inputs
from decentralized.api.inputs.user_data import store_inputs
from decentralized.api.inputs.user_media import hold_files
from decentralized.api.inputs.user_texts import find_text_column
from decentralized.arrays.given_parts import (
    UnfitInputs,
    are_words,
    convert_array,
    describe_object,
    get_shape,
    is_scalar,
    list_objects,
    make_plain,
    measure_shapes,
)
from decentralized.data.core.file_search import listed
from decentralized.data.core.held_files import HeldFile
from decentralized.data.readers.image_folders import IMAGES
from decentralized.extras.audio.audio import AUDIO
from decentralized.extras.tables.columns.column_file import read_column_file
from decentralized.extras.tables.columns.description import FEATURES, LABELS, LEFT_OUT
from decentralized.extras.tables.files.nested_cells import write_cell
from decentralized.extras.tables.roles.column_roles import TEXT_COLUMNS, find_name
from decentralized.extras.texts.text_files import TABLES
from decentralized.training.prediction.trained_model import TrainedModel
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import plain_name, shortened

ENDING = r"\w\.[A-Za-z]\w{1,6}"
LIKE_PATH = re.compile(rf"\S*{ENDING}|\S*[/\\]\S*|\S*[/\\].*{ENDING}|.*[/\\]\S*{ENDING}")  # blanks only in part of it
TAKEN = {
    "text": "a sentence, a list or Series of texts, a DataFrame with their column, or files",
    "table": "a DataFrame, one row as a Series, dictionary or list, or files",
    "images": "images of PIL, arrays or files",
    "audio": "files, or waveforms with the sampling rate of the run",
}


def make_inputs(values: Any, model: TrainedModel, columns_file: Path, input_field: str | None = None) -> Tensor:
    """Return new inputs, one or several, as data sets hold them. ``columns_file``: of the run, if it has a table;
    ``input_field``: the item that was the input of the training samples. Raises UsageError for what the model cannot
    take."""
    if (files := find_files(values, model)) is not None:
        return model.decode(files)
    try:
        values = unpack_inputs(values, model, input_field)
        if values is None or is_scalar(values) and not isinstance(values, str) or isinstance(values, set):
            raise UnfitInputs(describe_object(values))
        if isinstance(values, list | tuple) and not values:
            raise UnfitInputs("empty")
        if (texts := find_texts(values, model)) is not None:
            return model.of_texts(texts)
        if model.kind in ("images", "audio") and (files := hold_media(values, model)) is not None:
            return model.decode(files)
        if "columns" in model.reading:
            values = frame_rows(values, model, columns_file)
        return check_length(store_inputs(values, model.input_shape, model.reading), model)
    except UnfitInputs as error:
        taken = TAKEN.get(model.kind, f"arrays with samples of shape {model.samples.raw_shape}")
        raise UsageError(f"the inputs are {error}, but the model takes {taken}.") from error


def check_length(inputs: Tensor, model: TrainedModel) -> Tensor:
    """Return the inputs, unless they are more tokens than the network has positions for."""
    if model.kind == "text" and inputs.shape[1] > model.input_shape[0]:
        try:
            model.outputs(inputs[:1])
        except (IndexError, RuntimeError) as error:
            raise UnfitInputs(f"texts of {inputs.shape[1]:,} tokens, more than {model.input_shape[0]:,}") from error
    return inputs


def find_files(values: Any, model: TrainedModel) -> list[str] | None:
    """Return the inputs as paths if they name files, and else None.

    For a model of texts or tables, a string may also be the input itself. Raise UsageError where such strings look
    like paths but name no file."""
    items = [values] if isinstance(values, str | os.PathLike) else values
    if not _could_be_paths(items):
        return None
    files = [item if isinstance(item, str) else os.fspath(item) for item in items]
    has_path_objects = not all(isinstance(item, str) for item in items)
    if model.kind not in ("text", "table") or all(map(os.path.isfile, files)) or has_path_objects:
        return files

    likely_paths = list(filter(is_like_path, files))
    is_one_table = model.kind == "table" and isinstance(values, str)  # a single string is no row
    if 2 * len(likely_paths) >= len(files) or is_one_table:
        raise _make_missing_file_error([*likely_paths, *files], model)
    if likely_paths and model.kind == "text":
        warnings.warn(
            f"{shortened(likely_paths[0])} is taken for a text, as the others are, not for a file", stacklevel=4
        )
    return None


def _could_be_paths(items: Any) -> bool:
    """Return whether this is a list or tuple of one or more strings or path objects."""
    if not isinstance(items, list | tuple) or not items:
        return False
    return all(isinstance(item, str | os.PathLike) for item in items)


def _make_missing_file_error(files: Sequence[str], model: TrainedModel) -> UsageError:
    """Return the error for the first of these files that does not exist."""
    missing = next(file for file in files if not os.path.isfile(file))
    advice = "a text, pass pandas.Series([...])" if model.kind == "text" else "a row, pass a dictionary"
    return UsageError(f"the file {missing[:200]!r} does not exist: check the path, or if this is {advice}.")


def is_like_path(text: str) -> bool:
    """Return whether a string is more likely the name of a file than a sentence."""
    if len(text) > 1000 or "\n" in text or "://" in text:
        return False
    return text.lower().endswith((".txt", *TABLES)) or bool(LIKE_PATH.fullmatch(text)) or os.path.isfile(text)


def unpack_inputs(values: Any, model: TrainedModel, input_field: str | None = None) -> Any:
    """Take the inputs out of a data set, a dictionary or a list of dictionaries. Rows of cells become a DataFrame."""
    if isinstance(values, Iterator):
        values = list(values)
    values = name_cells(values, model)
    is_list = isinstance(values, list) and len(values) > 0
    if is_list and "columns" in model.reading and all(isinstance(row, Mapping) for row in values):
        return pd.DataFrame(values)

    if isinstance(values, Mapping) and values:
        fields = _read_dictionary(values)
    elif is_dataset(values) or (is_list and isinstance(values[0], Mapping)):
        fields = read_fields(values, [])
    else:
        return make_plain(values)
    return _choose_inputs(fields, model, input_field)


def _read_dictionary(values: Mapping[Any, Any]) -> dict[str, Any]:
    """Return the fields of a dictionary, each with a value for every sample. With a scalar in it, it is one sample."""
    is_one_sample = any(map(is_scalar, values.values()))
    fields: dict[str, Any] = {}
    for key, value in values.items():
        if is_one_sample:
            fields[str(key)] = [value]
        else:
            fields[str(key)] = list_objects(make_plain(value)) or value
    if not all(hasattr(field, "__len__") and not isinstance(field, Mapping) for field in fields.values()):
        raise UsageError(f"the inputs are a dictionary of {listed(list(fields), 5)}: pass the inputs themselves.")
    return fields


def _choose_inputs(fields: dict[str, Any], model: TrainedModel, input_field: str | None) -> Any:
    """Return the field that was the input during training. Without it, choose the inputs as a training would."""
    if input_field in fields and len(fields[input_field]):
        return stack_inputs(fields[input_field])
    flags = {}
    if model.kind == "text" and any(isinstance(next(iter(field), None), str) for field in fields.values()):
        flags["text_column"] = model.reading.get("text_column", "text")
    return choose_fields(fields, flags, [], has_labels=False).inputs


def name_cells(values: Any, model: TrainedModel) -> Any:
    """Return named tuples, as ``itertuples`` gives them, as dictionaries where they name the model's columns, and else
    without their index."""
    rows = values if isinstance(values, list) else [values]
    if "columns" not in model.reading or not rows or not all(hasattr(row, "_asdict") for row in rows):
        return values
    if set(map(plain_name, list_input_columns(model))) <= set(map(plain_name, rows[0]._fields)):
        return [row._asdict() for row in rows]
    return [row[1:] for row in rows] if rows[0]._fields[0] == "Index" else values


def find_texts(values: Any, model: TrainedModel) -> list[str] | None:
    """Return the texts for a model of texts; None for tokens, and for other models."""
    if model.kind != "text":
        return None
    values = _select_text_column(values, model.reading.get("text_column"))
    items = [values] if isinstance(values, str) else list_objects(values)
    if items is None or not are_words(items):
        return None
    texts = list(map(write_cell, items))
    if "" in texts:
        raise UsageError(f"text {texts.index('')} of {len(texts):,} is empty or missing: remove it.")
    return texts


def _select_text_column(values: Any, trained_column: str | None) -> Any:
    """Return the column of texts of a DataFrame, or of one row as a Series. Return other values as they are."""
    names = [plain_name(trained_column), *TEXT_COLUMNS] if trained_column else list(TEXT_COLUMNS)
    if isinstance(values, pd.Series) and values.index.is_unique:
        is_one_row = any(plain_name(str(name)) in names for name in values.index[:1000])
        if is_one_row:
            values = values.to_frame().T
    if not isinstance(values, pd.DataFrame):
        return values
    if all(dtype.kind in "biuf" for dtype in values.dtypes):  # numbers are tokens
        return values
    frame = values.rename(columns=str)
    column = find_name(list(frame), names) or find_text_column(frame)
    if column is None or not frame.columns.is_unique:
        raise UsageError(
            f"the DataFrame needs one column {trained_column or 'text'!r}, but has {listed(list(frame), 6)}: pass the "
            "column with the texts."
        )
    return frame[column]


def hold_media(values: Any, model: TrainedModel) -> list[str] | None:
    """Return images or clips as files; None for arrays that the model takes as they are."""
    if isinstance(values, pd.DataFrame):
        object_columns = [column for _, column in values.items() if column.dtype.kind == "O"]
        if object_columns:
            values = object_columns[0]
    items: list[Any] | None = [values] if isinstance(values, Image.Image) else list_objects(values)
    if model.kind == "audio":
        clips = _split_waveforms(values, model) if items is None else items
        if not clips or not _are_clips(clips, model):
            return None
        return hold_files(clips, _name_inputs(clips), AUDIO, model.reading["sample_rate"])
    if items and (are_words(items) or _needs_decoding(items, model)):
        return hold_files(items, _name_inputs(items), IMAGES)
    return None


def _name_inputs(items: Sequence[Any]) -> list[str]:
    """Return what messages call each input."""
    return [f"input {k}" for k in range(len(items))]


def _split_waveforms(values: Any, model: TrainedModel) -> list[Any]:
    """Return the waveforms in an array: one, in mono or stereo, or one in each row. A spectrogram has none."""
    shape = get_shape(values)
    if not shape or len(shape) > 2 or shape[-1] == model.samples.channels:
        return []
    is_one_clip = len(shape) == 1 or min(shape) == 1 or shape[1] == 2
    return [values] if is_one_clip else list(values)


def _are_clips(items: Sequence[Any], model: TrainedModel) -> bool:
    """Return whether items are paths or waveforms, and not single numbers or spectrograms."""
    if is_scalar(items[0]) and not are_words(items):
        return False
    return np.shape(items[0])[-1:] != (model.samples.channels,)


def _needs_decoding(items: Sequence[Any], model: TrainedModel) -> bool:
    """Return whether images take the way of files: all do but those that are like the array of the training."""
    shapes, (C, H, W) = measure_shapes(items), model.input_shape
    if None in shapes:
        return isinstance(items[0], HeldFile)
    has_pictures, is_of_arrays = isinstance(items[0], Image.Image), "range" in model.reading
    if len(shapes) > 1 or has_pictures and not is_of_arrays:
        return True
    [shape] = shapes
    if len(shape or ()) < 2 or shape in ((C, H, W), (H, W, C), (H, W) if C == 1 else None):
        return False
    return not (is_of_arrays and "size" in model.reading and not has_pictures)


def frame_rows(values: Any, model: TrainedModel, columns_file: Path) -> Any:
    """Return rows with the names of their columns, where they have or need them; arrays of features as they are."""
    model_columns = list_input_columns(model)
    if isinstance(values, pd.Series) and _is_named_row(values, model):
        return values.to_frame().T.infer_objects()
    if model.kind != "table" or isinstance(values, pd.DataFrame):
        return values
    cells = _convert_cells(values)
    if cells is None:
        return values
    width = cells.shape[1]
    has_numbers = cells.dtype.kind in "biuf" or all(isinstance(cell, int | float | np.number) for cell in cells.flat)
    input_columns = len(model.reading.get("given") or ())  # of the DataFrame that the model was trained on
    if has_numbers and width in (input_columns, model.samples.raw_shape[1]):
        return cells.astype(np.float64) if cells.dtype == object else values
    names = _guess_column_names(width, model_columns, columns_file)
    return pd.DataFrame(cells, columns=names).infer_objects()


def list_input_columns(model: TrainedModel) -> list[str]:
    """List the names of the columns that a model reads."""
    return [column if isinstance(column, str) else column["name"] for column in model.reading.get("columns", ())]


def _is_named_row(row: pd.Series, model: TrainedModel) -> bool:
    """Return whether the index of a Series has the names of columns."""
    needed_names = set(map(plain_name, list_input_columns(model)))
    if needed_names <= {plain_name(str(name)) for name in row.index}:
        return True
    return model.kind == "table" and not isinstance(row.index, pd.RangeIndex)


def _convert_cells(values: Any) -> np.ndarray | None:
    """Return one row or several as a matrix of cells; None for empty values and for those with more dimensions. Raise
    UnfitInputs where the rows differ in length, or hold something other than cells."""
    items = list_objects(values) or []
    lengths = {len(item) if isinstance(item, list | tuple) else get_shape(item) or None for item in items}
    if len(lengths) > 1:
        raise UnfitInputs(f"{describe_object(values)} with rows of different lengths")
    has_objects = bool(items) and not isinstance(items[0], Tensor) and not isinstance(values, np.ndarray)
    cells = np.array(items, object) if has_objects else convert_array(values, "the inputs")
    if cells.ndim not in (1, 2) or not cells.size:
        return None
    cells = np.atleast_2d(cells)
    if cells.dtype == object and not all(map(is_scalar, cells[0])):
        raise UnfitInputs(describe_object(values))
    return cells


def _guess_column_names(width: int, model_columns: list[str], columns_file: Path) -> list[str]:
    """Return the names for a row of ``width`` bare values: the columns of the training table, with or without its
    labels and owners. Raise UsageError where no such choice has this width, or two put the model's columns apart."""
    kinds = {}
    if columns_file.is_file():
        kinds = {name: column.kind for name, column in read_column_file(str(columns_file)).items()}
    choices = [
        [name for name, kind in kinds.items() if kind not in LABELS],
        list(kinds),
        [name for name, kind in kinds.items() if kind in (*FEATURES, LEFT_OUT)],
        model_columns,
        [name for name, kind in kinds.items() if kind != "owner"],
    ]
    fitting = [names for names in choices if len(names) == width]
    positions = {tuple(names.index(name) if name in names else -1 for name in model_columns) for names in fitting}
    if len(positions) != 1:
        raise UsageError(
            f"a row has {width} values, but the model reads the {len(model_columns)} columns "
            f"{listed(model_columns, 20)}: pass these, or name them in a dictionary or DataFrame."
        )
    return fitting[0]
