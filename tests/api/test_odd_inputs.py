"""Whatever a program passes either works, or is refused in one line."""

import random
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image
from scipy import sparse
from torch.utils.data import DataLoader, Dataset, TensorDataset

import decentralized as dl
from decentralized.api import take_data
from decentralized.data.dataset_loader import load_dataset
from decentralized.utils.errors import UsageError
from tests.api.small_data import QUICK, TINY, make_blobs, make_images, make_reviews, make_rows

pytestmark = [pytest.mark.slow, pytest.mark.simple_models, pytest.mark.filterwarnings("ignore")]
N = 30
X, y = make_blobs(N)
ROWS, TEXTS, (IMAGES, _) = make_rows(N), make_reviews(N), make_images(N)
ODD = {
    "none": None, "number": 3.5, "word": "good", "blank": "", "bytes": b"ab", "path": Path("none.png"), "set": {1, 2},
    "object": object(), "function": len, "no items": [], "no keys": {}, "nones": [None] * N, "range": range(N),
    "X": X, "y": y, "row": X[0], "0-d": np.array(1.0), "0-d tensor": torch.tensor(1), "no rows": X[:0],
    "no columns": X[:, :0], "column": y[:, None], "3-d": X.reshape(N, 2, 2), "5-d": X.reshape(N, 1, 1, 2, 2),
    "NaN": X * np.nan, "infinite": X * np.inf, "complex": X * 1j, "objects": X.astype(object), "strings": X.astype(str),
    "truths": X > 0, "half": torch.tensor(X).bfloat16(), "gradients": list(torch.tensor(X, requires_grad=True)),
    "records": ROWS.to_records(), "lists": X.tolist(), "ragged": [[1, 2], [3]] * 15, "sets": [{1}, {2}] * 15,
    "waves": [np.ones(3), np.ones(4)] * 15, "steps": [np.ones((3, 4)), np.ones((2, 4))] * 15,
    "mixed": ["a", 1, None] * 10, "dates": pd.date_range("2024", periods=N), "sparse": sparse.csr_matrix(X),
    "categories": pd.Categorical(ROWS.sex), "gaps": pd.array([1, None, 0] * 10), "series": pd.Series(y),
    "table": ROWS, "no table": pd.DataFrame(), "empty table": ROWS[:0], "one row": ROWS[:1], "numbers": pd.DataFrame(X),
    "twice": ROWS.set_axis(["a", "a", "text", "text"], axis=1), "cells": ROWS.to_numpy(), "named row": ROWS.iloc[0],
    "dictionaries": ROWS.to_dict("records"), "columns": ROWS.to_dict("list"), "nested": ROWS.to_dict(),
    "other keys": [{"a": 1}, {"b": 2}] * 15, "inputs": {"a": X, "b": X}, "pair": (X, y), "three": (X, y, y),
    "reviews": TEXTS, "texts": TEXTS.text.tolist(), "missing text": ["a b c", None] * 15, "files": ["no.png"] * N,
    "image": IMAGES[0], "images": IMAGES, "one size": [IMAGES[0]] * N, "not all images": [IMAGES[0], "a", None] * 10,
    "no pixels": [Image.new("L", (0, 0)), IMAGES[0]] * 15, "pixels": np.zeros((N, 8, 8, 3), np.uint8),
    "abstract": Dataset(), "no labels": TensorDataset(torch.tensor(X)),
    "loader": DataLoader(TensorDataset(torch.tensor(X), torch.tensor(y))),
}  # fmt: skip


def list_failures(calls):
    """Return the calls that end otherwise than in a result or in one line."""
    failures = []
    for name, call, *arguments in calls:
        try:
            call(*arguments)
        except UsageError as error:
            failures += [f"{name}: {error}"] * ("\n" in str(error))
        except Exception as error:
            failures.append(f"{name}: {error!r}")
    return failures


def load(data, owners=None):
    _, settings = take_data(data, owners, {})
    load_dataset(settings.get("dataset_name", "digits"), progress=False, owner_column=settings.get("owner_column"))


def test_odd_data():
    calls = []
    for name, one in ODD.items():
        calls += [(f"data {name}", load, one), (f"X {name}", load, (one, y)), (f"y {name}", load, (X, one))]
        calls += [(f"owners {name}", load, (X, y), one), (f"owner {name}", load, {"a": one, "b": one})]
    draw, usual = random.Random(0), ["X", "table", "texts", "images"]
    for _ in range(150):
        first, (a, b) = draw.choice(usual), draw.sample(list(ODD), 2)
        forms = {
            "pair": (ODD[a], ODD[b]), "labels": (ODD[first], ODD[a]), "test": (ODD[first], y, ODD[a], y),
            "test labels": (ODD[first], y, ODD[first], ODD[a]), "owners": {"a": (ODD[first], y), "b": (ODD[a], y)},
            "parts": {"train": ODD[a], "test": ODD[b]},
        }  # fmt: skip
        form = draw.choice(list(forms))
        calls.append((f"{form} {first}, {a}, {b}", load, forms[form]))
    assert not (failures := list_failures(calls)), "\n".join(failures)


@pytest.mark.parametrize(("data", "flags"), [
    ((X, y), {}), (ROWS, {}), (TEXTS, TINY), ((IMAGES, y), {"image_size": 8, "model": "mlp"}),
], ids=["array", "table", "texts", "images"])  # fmt: skip
def test_odd_inputs(data, flags, tmp_path):
    run = dl.train(data, workers=2, partition="iid", results_dir=tmp_path, **QUICK, **flags)
    with run._opened({"quiet": True}) as stage1:
        calls = [(f"explain {name}", run._find_queries, stage1, one) for name, one in ODD.items()]
        calls = [*calls, *((f"predict {name}", run.predict, one) for name, one in ODD.items())]
        assert not (failures := list_failures(calls)), "\n".join(failures)
    with pytest.raises(UsageError, match="the inputs are None, but the model takes"):
        run.predict(None)


def test_a_list_for_a_keyword_of_one_value_is_named(tmp_path):
    with pytest.raises(UsageError, match="seeds is a list of 2 values, but takes one: pass their number"):
        dl.train(seeds=[0, 1], results_dir=tmp_path)
