"""Pictures are written with little work, and only where their records have changed."""

from __future__ import annotations

import gc
import io
import os
import shutil

import numpy as np
import pytest
from matplotlib.figure import Figure
from PIL import Image

from decentralized.visualization.drawing.png_canvas import encode_png
from decentralized.visualization.drawing.style import save, style
from decentralized.visualization.plots import figures
from decentralized.visualization.plots.class_plots import draw_class_mix
from decentralized.visualization.plots.training_plots import draw_training
from tests.visualization.test_stage_losses import make_stage

LINES = [{"round": k, "train_loss": 2 * 0.5**k, "val_loss": 3 / (1 + k), "val_accuracy": k / 10} for k in range(9)]


@pytest.mark.parametrize("shape", [(1, 1), (7, 3)])
def test_a_png_file_holds_the_pixels_and_the_resolution(shape):
    pixels = np.random.default_rng(0).integers(0, 256, (*shape, 4), dtype=np.uint8)
    image = Image.open(io.BytesIO(encode_png(pixels, dpi=150)))
    np.testing.assert_array_equal(np.asarray(image), pixels[..., :3])
    assert image.info["dpi"] == pytest.approx((150, 150), abs=0.1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "draw", [lambda: draw_training(LINES), lambda: draw_class_mix(np.arange(12).reshape(3, 4), list("abcd"))]
)
def test_the_pixels_are_those_of_matplotlib(draw, tmp_path):
    with style():
        draw().savefig(tmp_path / "expected.png")
    figure = draw()
    canvas = figure.canvas
    written = Image.open(save(figure, tmp_path / "written.png"))
    np.testing.assert_array_equal(np.asarray(written), np.asarray(Image.open(tmp_path / "expected.png"))[..., :3])
    assert figure.canvas is canvas


@pytest.mark.slow
def test_a_figure_can_be_changed_after_it_was_saved(tmp_path):
    figure = draw_training(LINES)
    save(figure, tmp_path / "before.png")
    label = figure.axes[0].xaxis.label
    width = label.get_window_extent().width
    label.set_fontsize(2 * label.get_fontsize())
    assert label.get_window_extent().width == pytest.approx(2 * width, rel=0.1)


def test_only_pictures_of_changed_records_are_drawn_again(tmp_path, monkeypatch):
    written = []

    def note_picture(figure, path):
        written.append(path.stem)
        path.parent.mkdir(exist_ok=True)
        path.touch()
        os.utime(path, (2000, 2000))

    def update() -> list[str]:
        written.clear()
        figures.update_plots(stage)
        return written

    built_in = {"training": figures.Plot(needs=("metrics.jsonl",), draw=lambda run: Figure())}
    monkeypatch.setattr(figures, "BUILT_IN", built_in)
    monkeypatch.setattr(figures, "FIGURES", built_in | {"own": figures.Plot(draw=lambda run: Figure())})
    monkeypatch.setattr(figures, "save", note_picture)
    stage = make_stage(tmp_path, "stage1", 3)
    for record in stage.iterdir():
        os.utime(record, (1000, 1000))
    assert update() == ["training", "own"]
    assert update() == ["own"], "the code of a user's figure may have changed"
    os.utime(stage / "summary.json", (3000, 3000))
    assert update() == ["training", "own"]
    os.utime(stage / "summary.json", (1000, 1000))
    shutil.copytree(stage, tmp_path / "alone", copy_function=shutil.copy)
    assert update() == ["training", "own"], "the overview shows the workers that trained alone"
    assert gc.isenabled()
