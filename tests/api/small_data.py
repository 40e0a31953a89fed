"""Make small data of each kind."""

import numpy as np
import pandas as pd
from PIL import Image

QUICK = {"epochs": 1, "quiet": True, "threads": 1, "compare_alone": False}
TINY = {"layers": 1, "width": 16}  # of networks for texts
OWNERS = ["bonn", "graz", "linz"]


def make_rows(count=90):
    draw = np.random.default_rng(0)
    age = draw.normal(50, 9, count).round(1)
    columns = {"age": age, "sex": draw.choice(["f", "m"], count), "site": np.resize(OWNERS, count)}
    return pd.DataFrame(columns | {"label": np.where(age + draw.normal(0, 5, count) > 50, "ill", "well")})


def make_reviews(count=60):
    draw, words = np.random.default_rng(0), "film book plot actor the was very a".split()
    labels = np.resize(["pos", "neg"], count)
    texts = [" ".join([*draw.choice(words, draw.integers(3, 6)), "good" if one == "pos" else "bad"]) for one in labels]
    return pd.DataFrame({"text": texts, "label": labels, "site": np.resize(OWNERS, count)})


def make_images(count=40):
    draw, labels = np.random.default_rng(0), [2, 10] * (count // 2)
    sizes = draw.integers(9, 20, (count, 2))
    pixels = [draw.integers(0, 25 * label, (*size, 3), np.uint8) for size, label in zip(sizes, labels, strict=True)]
    return list(map(Image.fromarray, pixels)), labels


def make_blobs(count=60):
    labels = np.arange(count) % 2
    return np.random.default_rng(0).normal(size=(count, 4)).astype(np.float32) + labels[:, None], labels
