"""Pictures are drawn again only where their records have changed."""

from __future__ import annotations

import gc
import os
import shutil

from matplotlib.figure import Figure

from decentralized.visualization.plots import figures
from tests.visualization.test_stage_losses import make_stage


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
