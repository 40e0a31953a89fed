"""The files of an earlier run are never data."""

import shutil

from PIL import Image

from decentralized.data.dataset_loader import load_dataset


def test_the_plots_of_a_run_are_no_class(tmp_path, finished_run):
    shutil.copytree(finished_run, tmp_path / "results" / "first")
    for shade, name in enumerate(("cat", "dog", "results/first/stage1/plots")):
        (tmp_path / name).mkdir()
        for k in range(6):
            Image.new("L", (8, 8), 80 * shade + 9 * k).save(tmp_path / name / f"{k}.png")
    data = load_dataset("imagefolder", tmp_path)
    assert tuple(data.task.names) == ("cat", "dog")
    assert any("earlier runs" in note for note in data.notes)
