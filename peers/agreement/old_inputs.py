"""Prepare an owner's samples of today as the model of the team's previous run takes them.

Legend: R rows of a table, s samples (training and validation, then test), T tokens.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.file_search import listed
from decentralized.data.core.transforms import resize
from decentralized.extras.tables.columns.description import read_column
from decentralized.extras.tables.columns.encoding import encode_values
from decentralized.peers.agreement.common_columns import read_own_values
from decentralized.peers.agreement.own_samples import OwnData, OwnTable
from decentralized.training.core.data_split import load_data
from decentralized.training.core.meaning import Meaning
from decentralized.training.core.start_model import read_meaning_of_file
from decentralized.training.prediction.trained_model import model_file
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import plain_name


def read_old_meaning(folder: Path) -> Meaning:
    """Return how the model of a run reads samples, without its weights."""
    path = model_file(folder)
    meaning = read_meaning_of_file(path) if path.is_file() else None
    if meaning is None:
        raise UsageError(f"{folder} has no finished model")
    return meaning


def prepare_inputs(data: OwnData, meaning: Meaning, folder: Path) -> Tensor:
    """Return the inputs [s, ...] for the model in ``folder``. Raise UsageError where it takes other data."""
    old_kind = meaning.reading.get("kind")
    if data.table is not None and old_kind == "table":
        return encode_rows(data.table, meaning)
    if data.table is not None or old_kind != data.arrays.reading.get("kind"):
        raise UsageError(f"{folder} was trained on another kind of data")

    arrays = data.arrays
    config = data.config
    inputs_s = torch.cat([arrays.inputs_n, arrays.test_inputs_m])
    if arrays.pictures:
        is_read_alike = inputs_s.shape[2:] == meaning.input_shape[1:]
    else:
        config = replace(config, context=max(config.context, meaning.input_shape[0]))
        has_same_tokenizer = arrays.reading["tokenizer"] == meaning.reading["tokenizer"]
        is_read_alike = has_same_tokenizer and config.context == data.config.context
    if not is_read_alike:  # the team has changed its network, or has read more of each text
        config = replace(config, weights=str(model_file(folder)), image_size=None, image_fit=None)
        arrays = load_data(config, may_have_one_class=True)
        inputs_s = order_like(arrays, data.arrays)
    if arrays.pictures:
        return fit_images(inputs_s, meaning)
    return fit_texts(inputs_s, meaning.input_shape[0], filler=arrays.vocabulary - 1)


def encode_rows(table: OwnTable, meaning: Meaning) -> Tensor:
    """Return the features [s, 1, F] that a model knows."""
    features = [read_column(record) for record in meaning.reading["columns"]]
    own_names = {plain_name(column.name) for column in table.columns}
    if missing := [one.name for one in features if plain_name(one.name) not in own_names]:
        raise UsageError(f"the old model needs the column {listed(missing, most=5)}")
    values, _ = read_own_values(table, features)
    inputs_R1F = torch.from_numpy(encode_values(values, features))[:, None]
    return inputs_R1F[np.concatenate([table.row_n, table.row_m])]


def order_like(arrays: Arrays, other: Arrays) -> Tensor:
    """Return the inputs [s, ...] of samples in the order that another reading of the same files has."""
    places = {source: place for place, source in enumerate((*arrays.sources, *arrays.test_sources))}
    order_s = [places[source] for source in (*other.sources, *other.test_sources)]
    return torch.cat([arrays.inputs_n, arrays.test_inputs_m])[order_s]


def fit_images(images_s: Tensor, meaning: Meaning) -> Tensor:
    """Return images with the size and the colours that a model takes."""
    channels, height, width = meaning.input_shape
    if images_s.shape[2:] != (height, width) and height == width:
        images_s = resize(images_s, height, meaning.reading["fit"])
    if images_s.shape[1] not in (1, channels) or images_s.shape[2:] != (height, width):
        raise UsageError("the old model takes images of another size, or without colour")
    return images_s.expand(-1, channels, -1, -1).contiguous()


def fit_texts(tokens_sT: Tensor, T: int, filler: int) -> Tensor:
    """Return texts that are cut or filled up to T tokens."""
    return torch.nn.functional.pad(tokens_sT, (0, T - tokens_sT.shape[1]), value=filler).contiguous()
