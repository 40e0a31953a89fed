"""Images as rows of tables, and labels with a column for each class."""

import numpy as np
import pandas as pd
import pytest
from PIL import Image

import decentralized as dl
from decentralized.data.dataset_loader import load_dataset
from decentralized.training import predict
from decentralized.utils.errors import UsageError
from tests.command import refused


def make_rows(count=40):
    draw = np.random.default_rng(0)
    labels = np.arange(count) % 2
    return labels, draw.integers(0, 100, (count, 16)) + 150 * labels[:, None]


def test_pixels_in_one_cell(tmp_path):
    labels, images = make_rows()
    lines = [f"{label},{' '.join(map(str, image))},{'Training' if i < 30 else 'PublicTest'}"
             for i, (label, image) in enumerate(zip(labels, images, strict=True))]  # fmt: skip
    (tmp_path / "faces.csv").write_text("\n".join(["emotion,pixels,Usage", *lines]))
    data = load_dataset("imagefolder", tmp_path, cache_dir=tmp_path / "cache")
    assert data.inputs_n.shape == (30, 1, 4, 4) and len(data.test_targets_m) == 10
    assert data.inputs_n[3].flatten().tolist() == images[3].tolist() and data.targets_n.tolist() == labels[:30].tolist()


def test_a_column_for_each_pixel(tmp_path):
    labels, images = make_rows()
    header = ",".join(["label", *(f"pixel{i}" for i in range(16))])
    lines = [",".join(map(str, [label, *image])) for label, image in zip(labels, images, strict=True)]
    (tmp_path / "train.csv").write_text("\n".join([header, *lines]))
    data = load_dataset("imagefolder", tmp_path, cache_dir=tmp_path / "cache")
    row = int(data.sources[5].rpartition(" ")[2]) - 2
    assert data.inputs_n[5].flatten().tolist() == images[row].tolist() and len(data.test_targets_m) == 8
    (tmp_path / "train.csv").write_text("label,pixels\n0,1 2 3 4\n1,1 2 3\n")
    with pytest.raises(UsageError, match="line 3 has 3 pixels, but others 4"):
        load_dataset("imagefolder", tmp_path, cache_dir=tmp_path / "cache")


def test_pixels_have_the_header_and_notation_of_other_tables(tmp_path):
    """Numbered classes may be many."""
    header = ";".join(["label", *(f"pixel{i}" for i in range(16))])
    lines = [";".join([f"{i % 24},0" if i else "NA", *["0,200", "1"] * 8]) for i in range(120)]
    (tmp_path / "signs.csv").write_text("\n".join(["Signs of 2024", header, *lines]))
    data = load_dataset("imagefolder", tmp_path, cache_dir=tmp_path / "cache")
    assert list(data.task.names) == [str(c) for c in range(24)] and data.inputs_n.unique().tolist() == [51, 255]
    assert data.skipped == ("signs.csv, line 3 (without a label)",)


def test_a_column_for_each_class(tmp_path):
    names = ("mole", "melanoma", "wart")
    rows = ["image,mole,melanoma,wart"]
    for i in range(30):
        Image.new("L", (8, 8), 80 * (i % 3)).save(tmp_path / f"scan{i:02}.png")
        rows.append(f"scan{i:02}," + ",".join("1.0" if k == i % 3 else "0.0" for k in range(3)))
    (tmp_path / "truth.csv").write_text("\n".join(rows))
    data = load_dataset("imagefolder", tmp_path, cache_dir=tmp_path / "cache")
    assert set(data.task.names) == set(names)
    for image, target in zip(data.inputs_n, data.targets_n, strict=True):
        assert data.task.names[target] == names[int(image.max()) // 80]


@pytest.mark.slow
def test_a_model_predicts_each_row_of_a_new_table(tmp_path, capsys):
    labels, images = make_rows(80)
    table = pd.DataFrame(images, columns=[f"pixel{i}" for i in range(16)])
    table.assign(label=labels).to_csv(tmp_path / "known.csv", index=False)
    run = dl.train(str(tmp_path / "known.csv"), model="mlp", image_size=8, workers=2, results_dir=tmp_path, quiet=True)
    new = table[:6]
    (new / 255).rename_axis("id").to_csv(tmp_path / "shares.tsv", sep="\t")
    pd.DataFrame({"pixels": [" ".join(map(str, row)) for row in images[:6]]}).to_parquet(tmp_path / "cells.parquet")
    new.assign(label=1).to_csv(tmp_path / "labelled.csv.gz", index=False)
    for name in "shares.tsv", "cells.parquet", "labelled.csv.gz":
        capsys.readouterr()
        assert predict.main([str(run.folder), str(tmp_path / name)]) == 0
        assert [line.split("\t")[1] for line in capsys.readouterr().out.splitlines()] == list("010101")
        assert list(map(str, run.predict(tmp_path / name))) == list("010101")

    (tmp_path / "ages.csv").write_text("age,size\n1,2\n")
    assert "no column of images" in refused(capsys, predict.main([str(run.folder), str(tmp_path / "ages.csv")]))
    (tmp_path / "broken.png").write_text("no image")
    assert "damaged" in refused(capsys, predict.main([str(run.folder), str(tmp_path / "broken.png")]))
