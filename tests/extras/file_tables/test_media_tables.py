"""Images and clips in the cells of tables are those of a folder."""

import base64
import io
import tracemalloc

import numpy as np
import pandas as pd
import pytest
import torch

from decentralized.utils.errors import UsageError
from tests.data.exports import COUNT, LABELS, PETS, count_parts, encode_picture, list_labels, read, said, save

pytest.importorskip("pyarrow")


def make_rows(numbers, side=8, **columns):
    images = [{"bytes": encode_picture(k, side), "path": None} for k in numbers]
    return pd.DataFrame({"image": images, "label": [PETS[k % 3] for k in numbers], **columns})


def sort_pixels(images):
    return sorted(image.numpy().tobytes() for image in images)


@pytest.mark.parametrize("name", ["rows.parquet", "rows.csv"])
def test_a_table_gives_the_samples_and_the_test_set_of_a_folder(tmp_path, name):
    for k, label in enumerate(LABELS):
        (tmp_path / "folder" / label).mkdir(parents=True, exist_ok=True)
        (tmp_path / "folder" / label / f"{k}.png").write_bytes(encode_picture(k))
    folder, table = read(tmp_path / "folder"), read(save(tmp_path / name, make_rows(range(COUNT))))
    assert sort_pixels(table.inputs_n) == sort_pixels(folder.inputs_n)
    assert sort_pixels(table.test_inputs_m) == sort_pixels(folder.test_inputs_m)
    assert torch.equal(table.inputs_n.float().mean((2, 3)).argmax(1), table.targets_n)


def test_the_splits_of_the_hub_are_the_parts(tmp_path):
    shards = {
        "train-00000-of-00002": range(18), "train-00001-of-00002": range(18, 36),
        "valid-00000-of-00001-a1b2": range(36, 48), "extra-00000-of-00001": range(48, 60),
    }  # fmt: skip
    for name, numbers in shards.items():
        save(tmp_path / "hub" / "data" / f"{name}.parquet", make_rows(numbers, writer=[f"w{k % 2}" for k in numbers]))
    (tmp_path / "hub" / "dataset_infos.json").write_text("{}")
    data = read(tmp_path / "hub", owner_column="writer")
    assert count_parts(data) == (36, 0, 12) and "left out: data/extra-00000-of-00001.parquet" in said(data)
    assert data.sources[19] == "data/train-00001-of-00002.parquet, line 2"
    assert data.owners.names == ("w0", "w1") and data.owners.owner_n.tolist() == [0, 1] * 18


@pytest.mark.parametrize("name, classes", [("svhn", 10), ("cifar100", 100), ("tinyimagenet", 200)])
def test_published_sets_are_read_from_their_copies_on_the_hub(tmp_path, name, classes):
    images = [encode_picture(k % 3) for k in range(classes)]
    labels = {"fine_label": range(classes), "coarse_label": 0} if name == "cifar100" else {"label": range(classes)}
    for part in ("train", "test"):
        save(tmp_path / "hub" / f"{part}-00000-of-00001.parquet", pd.DataFrame({"img": images, **labels}))
    assert read(tmp_path / "hub", name).task.num_outputs == classes
    with pytest.raises(UsageError, match="use --dataset_name imagefolder"):
        read(save(tmp_path / "few" / "rows.parquet", make_rows(range(30))).parent, name)


def test_rows_without_an_image_or_a_label_are_named(tmp_path):
    rows = make_rows(range(COUNT))
    rows.loc[[0, 1, 2], "image"] = pd.Series([None, {"bytes": b"\0 damaged", "path": None}, rows["image"][2]])
    rows.loc[2, "label"] = None
    data = read(save(tmp_path / "rows.parquet", rows))
    assert len(list_labels(data)) == COUNT - 3
    assert sorted(data.skipped) == [
        "rows.parquet, line 1 (without an image)", "rows.parquet, line 2 (damaged)",
        "rows.parquet, line 3 (without a label)",
    ]  # fmt: skip


def test_a_table_of_features_says_that_it_leaves_images_out(tmp_path):
    file = save(tmp_path / "rows.parquet", make_rows(range(COUNT), size=np.linspace(0, 1, COUNT)))
    assert "images or other files (--dataset_name imagefolder" in said(read(file, "table"))


def test_a_saved_data_set_of_images_is_read(tmp_path):
    datasets = pytest.importorskip("datasets")
    datasets.disable_progress_bars()
    features = datasets.Features(image=datasets.Image(), label=datasets.ClassLabel(names=PETS))
    rows = datasets.Dataset.from_dict(make_rows(range(COUNT)).to_dict("list"), features)
    datasets.DatasetDict(train=rows.select(range(48)), test=rows.select(range(48, 60))).save_to_disk(tmp_path / "saved")
    data = read(tmp_path / "saved")
    assert count_parts(data) == (48, 0, 12) and list(list_labels(data).values()) == LABELS


def test_clips_in_a_table_are_audio(tmp_path):
    soundfile = pytest.importorskip("soundfile")
    clips = []
    for k in range(12):
        soundfile.write(stream := io.BytesIO(), np.sin(np.arange(800) * (k + 1) / 9), 8000, format="WAV")
        clips.append({"bytes": stream.getvalue(), "path": f"{k}.wav"})
    data = read(save(tmp_path / "rows.parquet", pd.DataFrame({"audio": clips, "label": ["a", "b"] * 6})))
    assert data.name == "audiofolder" and len(list_labels(data)) == 12


def test_the_bytes_of_a_table_are_not_held_in_memory(tmp_path):
    from decentralized.extras.tables.files.table_files import read_table

    file = save(tmp_path / "rows.parquet", pd.DataFrame({"image": [bytes([0, k % 256]) * 4000 for k in range(4000)]}))
    read_table(file, beginning=True)  # imports
    tracemalloc.start()
    cells = read_table(file).cells
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < 32e6 / 3 and cells.iloc[300, 0].content == bytes([0, 299 % 256]) * 4000


def test_images_are_read_from_json_and_from_the_arrow_files_of_pandas(tmp_path):
    rows = make_rows(range(COUNT))
    rows.to_feather(tmp_path / "rows.arrow")
    urls = [f"data:image/png;base64,{base64.b64encode(cell['bytes']).decode()}" for cell in rows["image"]]
    of_json, of_arrow = read(save(tmp_path / "rows.json", rows.assign(image=urls))), read(tmp_path / "rows.arrow")
    assert of_json.inputs_n.shape == (48, 3, 8, 8) and torch.equal(of_json.inputs_n, of_arrow.inputs_n)
