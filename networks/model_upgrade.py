"""Upgrade the metadata of an older model file in memory. No other code asks for the format of a model.

What an older format implied becomes an explicit entry of the blueprint or of the reading. The file stays as it is.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.storage.checked_json import read_json
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.tensor_files import read_tensor_file
from decentralized.storage.upgrade import UNSCALED_NETWORKS, upgrade_network_name
from decentralized.utils.errors import UsageError
from decentralized.utils.files import parse_json

LAST_IMPLICIT = 18  # the last format whose number decided how a model is built and fed
Metadata = dict[str, Any]


def parse_metadata(header: Mapping[str, str]) -> Metadata:
    """Return the metadata in the header of a model file, as its checksum covers them."""
    if "network" in header:
        metadata = parse_json(header["network"])
    else:  # format 1 has an entry for each key
        metadata = {key: parse_json(value) if key != "model" else value for key, value in header.items()}
    first_names = {"num_outputs": "num_classes", "input_shape": "image_shape"}
    return {key: metadata.get(name) for key, name in first_names.items()} | metadata


def upgrade_model(path: Path, stored: Metadata) -> Metadata:
    """Return the metadata with which today's code builds and feeds the model as its own version did."""
    file_format = int(stored.get("format", 1))
    if file_format <= 19:
        stored = add_head_scale(stored)
    if file_format > LAST_IMPLICIT:
        return stored
    metadata = dict(stored)
    network_format = int(metadata.pop("rules", file_format))  # a resumed run wrote a newer file of an older network
    metadata["model"] = upgrade_network_name(str(metadata["model"]), network_format)
    if metadata.get("smooth_layers") and network_format <= 6:
        metadata["smooth_layers"] = "partly"
    if sizes := list_implied_sizes(path, metadata, network_format):
        metadata["sizes"] = metadata.get("sizes", {}) | sizes
    if reading := upgrade_reading(metadata.get("reading", {})) | find_image_size(path, metadata):
        metadata["reading"] = reading
    return metadata


def add_head_scale(stored: Metadata) -> Metadata:
    """Return the metadata of a quick network with the scale that its head has, if they record none."""
    if stored.get("model") not in UNSCALED_NETWORKS:
        return stored
    return stored | {"sizes": {"head_scale": 1.0} | stored.get("sizes", {})}


def list_implied_sizes(path: Path, metadata: Metadata, network_format: int) -> dict[str, Any]:
    """Return the arguments with which a network of the hub or of timm gets the layers that it had."""
    name = metadata["model"]
    sizes: dict[str, Any] = {}
    if name.startswith("hf:") and network_format <= 7:
        sizes["library_head"] = find_hub_kind(metadata)
    if name.startswith("timm:") and network_format <= 8:
        sizes["ignores_border"] = True
    if name.startswith("timm:") and network_format <= 11:
        sizes["keeps_timm_head"] = True
        if name.startswith(("timm:repvit", "timm:iformer")):  # with published weights, these lost their second head
            state, _ = read_tensor_file(path)
            sizes["has_reset_head"] = not any(".head_dist." in key for key in state)
    return sizes


def find_hub_kind(metadata: Metadata) -> str:
    """Return what a network of the hub was trained for: 'images', 'texts' with labels, or 'language'."""
    if len(metadata["input_shape"]) > 1:
        return "images"
    return "language" if metadata.get("task", {}).get("kind") == "language" else "texts"


def upgrade_reading(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return how a model reads new tables, texts or time series."""
    reading = dict(stored)
    reading_format = reading.pop("rules", 8)  # recorded since format 9
    if reading.get("kind") in ("table", "text", "series"):
        reading["reads_one_sheet"] = True
        if reading_format <= 8:
            reading["is_inexact"] = True
        if reading_format <= 12:
            reading["prints_nested"] = True
    if reading.get("kind") == "table" and not reading.pop("is_described", False):  # up to format 7
        reading["shares_mark"] = True
        reading["columns"] = [{"mark": ".", **column} for column in reading["columns"]]
    if reading.get("kind") == "series":
        reading.setdefault("notation", {"": {"mark": "", "separator": ""}})  # decimal_mark then holds for all columns
        reading.setdefault("missing_by_column", [reading["missing"]] * len(reading["columns"]))
    return reading


def find_image_size(path: Path, metadata: Metadata) -> dict[str, int]:
    """Return the ``--image_size`` of the run that a model lies in, if the model's reading lacks it."""
    run = RunFolder(path.parent)
    shape = metadata["input_shape"]
    if len(shape) == 3 and "size" not in metadata.get("reading", {}) and run.has_run:
        with contextlib.suppress(UsageError, KeyError, TypeError):
            if read_json(run.config_path)["config"]["image_size"] == shape[-1]:
                return {"size": shape[-1]}
    return {}
