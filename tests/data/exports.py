"""Small exports of annotation tools and data hubs, and what the readers make of them."""

import io
import json

import numpy as np
import pandas as pd
from PIL import Image

from decentralized.data.dataset_loader import load_dataset
from decentralized.data.recognition import recognize

PETS = ["cat", "dog", "eel"]
COUNT = 60
LABELS = [PETS[k % 3] for k in range(COUNT)]
TEXTS = [f"note number {k} about a {label}" for k, label in enumerate(LABELS)]
SPLIT = ["train"] * 36 + ["val"] * 12 + ["test"] * 12


def read(path, name=None, **options):
    """Return the data set at a path, as --dataset_path alone reads it."""
    name = name or recognize(str(path), options.get("text_column"), options.get("label_column"))
    return load_dataset(name, path, cache_dir=path.parent / ".cache", progress=False, **options)


def said(data):
    return "\n".join((*data.notes, *data.skipped))


def list_labels(data):
    """Return the label of each sample by its source: a name, or a set of names."""
    names, targets = np.array(data.task.names), [*data.targets_n.numpy(), *data.test_targets_m.numpy()]
    labels = [set(names[target == 1]) if target.ndim else names[target] for target in targets]
    return dict(zip((*data.sources, *data.test_sources), labels, strict=True))


def order_labels(data):
    """Return the labels in the order of the lines of one table."""
    labels = list_labels(data)
    return [labels[source] for source in sorted(labels, key=lambda source: int(source.split()[-1]))]


def count_parts(data):
    val_count = 0 if data.val_n is None else int(data.val_n.sum())
    return len(data.targets_n) - val_count, val_count, len(data.test_targets_m)


def make_features(count=COUNT):
    draw = np.random.default_rng(0)
    return pd.DataFrame(draw.normal(size=(count, 3)).round(3), columns=["width", "height", "weight"])


def save(file, frame):
    """Save a DataFrame in the format that its name gives."""
    file.parent.mkdir(parents=True, exist_ok=True)
    if file.suffix == ".parquet":
        frame.to_parquet(file)
    elif ".json" in file.name:
        frame.to_json(file, orient="records", lines=".jsonl" in file.name)
    else:
        frame.to_csv(file, index=False)
    return file


def save_records(file, records):
    file.write_text(json.dumps(records, indent=1))
    return file


def encode_picture(k, side=8):
    """Return a PNG file of noise, in which the channel k % 3 is bright."""
    stream = io.BytesIO()
    pixels = np.random.default_rng(k).integers(0, 90, (side, side, 3)) + 150 * np.eye(3)[k % 3]
    Image.fromarray(pixels.astype(np.uint8)).save(stream, "PNG")
    return stream.getvalue()


def save_pictures(folder, names):
    for k, name in enumerate(names):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(encode_picture(k))
    return folder
