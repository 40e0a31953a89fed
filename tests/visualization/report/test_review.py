"""The review of labels without a browser: its pictures, and which checks get one."""

from __future__ import annotations

import base64
import io

import numpy as np
import pytest
from PIL import Image

from decentralized.labels.label_check import check_labels
from decentralized.labels.label_listing import tabulate_labels
from decentralized.labels.label_results import write_results
from decentralized.scoring.stage1 import open_finished_run
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.visualization.drawing.thumbnails import draw_thumbnails
from decentralized.visualization.plots.suspect_sheet import draw_suspects
from decentralized.visualization.report.checked_labels import list_check_parts
from decentralized.visualization.report.html_page import Report, Section, write
from tests.command import train

SUSPECT = {
    "part": "train", "sample": "0", "source": "</script><b>.png", "owner": "", "label": "cat", "suggested": "cat",
    "probability": 0.5, "is_wrong": False, "content": "",
}  # fmt: skip


def decode_thumbnail(sample: np.ndarray) -> np.ndarray:
    [picture] = draw_thumbnails(sample[None])
    return np.array(Image.open(io.BytesIO(base64.b64decode(picture.partition(",")[2]))))


def test_small_images_keep_their_pixels_and_large_ones_their_shape():
    image = np.random.default_rng(0).integers(0, 256, (200, 400, 3), dtype=np.uint8)
    assert np.array_equal(decode_thumbnail(image[:8, :6]), image[:8, :6])
    assert decode_thumbnail(image[..., :1]).shape == (64, 128)


@pytest.mark.parametrize("features", [1, 20])
def test_sequences_are_drawn_with_large_values_on_top(features):
    sequence = np.zeros((30, features), dtype=np.float32)
    sequence[15:, -1] = 1
    sequence[3] = np.nan
    picture = decode_thumbnail(sequence)
    assert picture[:10, 80:110].min() < 100 and picture[:10, 20:50].min() > 200


def test_a_sample_without_a_suggestion_has_no_line_for_it():
    suspects = [SUSPECT | {"source": "a"}, SUSPECT | {"source": "b", "suggested": "dog", "is_wrong": True}]
    figure = draw_suspects(np.zeros((2, 4, 4, 1), dtype=np.uint8), suspects)
    assert [text.get_text() for text in figure.texts[1:]] == ["cat", "a", "cat", "→ dog", "b"]


@pytest.mark.parametrize("has_review", [False, True])
def test_only_a_check_with_a_review_offers_choices(tmp_path, has_review):
    samples = [SUSPECT | {"original": "cat", "picture": "", "twin_labels": ["<i>dog"]}]
    review = {"kind": "classification", "names": ["cat", "dog"], "samples": samples, "earlier": []}
    parts = [{"name": "train", "samples": 900, "estimate": 400.0, "called": 400}]
    check = {"lines": [], "suspects": [SUSPECT], "parts": parts, "owners": [], "review": review if has_review else None}
    page = write(Report("run", [], [Section("Wrong labels", list_check_parts(check, []))]), tmp_path / "report.html")
    text = page.read_text(encoding="utf-8")
    assert "&lt;/script&gt;&lt;b&gt;.png" in text and SUSPECT["source"] not in text
    assert ("Save corrections.csv" in text) == ("399 more are probably wrong" in text) == has_review
    assert ("An equal sample has the label <bdi>&lt;i&gt;dog</bdi>." in text) == has_review


@pytest.mark.slow
def test_the_review_shows_and_links_the_original_files(tmp_path):
    exif = Image.Exif()
    exif[0x0112] = 6  # the camera was turned
    for i in range(40):
        path = tmp_path / "my photos" / "ab"[i % 2] / f"#{i}.jpg"
        path.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(np.random.default_rng(i).integers(0, 255, (100, 200, 3), dtype=np.uint8)).save(path, exif=exif)
    stage = train(tmp_path, "--dataset_path", tmp_path / "my photos", "--image_size", 8, "--partition", "iid")
    check = check_labels(open_finished_run(make_config(PruningConfig, {"stage1_dir": str(stage)})))
    (tmp_path / "my photos/a/#0.jpg").unlink()
    (tmp_path / "my photos/a/#2.jpg").write_bytes(b"damaged")
    samples = write_results(check, tabulate_labels(check), has_review=True)["review"]["samples"]
    for sample in samples:
        picture = Image.open(io.BytesIO(base64.b64decode(sample["picture"].partition(",")[2])))
        assert picture.size == ((8, 8) if sample["source"] in ("a/#0.jpg", "a/#2.jpg") else (64, 128))
    links = {sample["source"]: sample.get("link") for sample in samples}
    assert links["b/#1.jpg"] == "./../my%20photos/b/%231.jpg" and links["a/#0.jpg"] is None
