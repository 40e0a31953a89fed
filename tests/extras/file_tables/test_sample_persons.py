"""The images, clips and texts of one person stay on one side of a drawn split."""

import io
import re
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest
from PIL import Image
from scipy.io import wavfile

from decentralized.api import configure_run, take_data
from decentralized.api.call_scope import enter_call
from decentralized.peers.agreement.own_samples import read_own_samples
from decentralized.training.core.data_split import load_data, split_ids
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError

WHO = np.random.default_rng(0).permutation(np.repeat(np.arange(20), 3))
IMAGES = np.random.default_rng(1).integers(0, 256, (60, 8, 8), dtype=np.uint8)
TEXTS = [f"the note {k:02} of a visit" for k in range(60)]
FILES = [f"{k:02}.png" for k in range(60)]
LABELS = np.array(["ill", "well"])[WHO % 2]
PATIENTS = [f"P{k:03}" for k in WHO]
GIVEN = np.where(np.arange(60) < 48, "train", "test")


def write_images(folder, names=FILES):
    for name, image in zip(names, IMAGES, strict=True):
        (folder / name).parent.mkdir(exist_ok=True)
        Image.fromarray(image).save(folder / name)


def encode(image):
    content = io.BytesIO()
    Image.fromarray(image).save(content, "PNG")
    return content.getvalue()


def make_data(form, folder, **columns):
    """Return what a user passes: a path, or objects."""
    rows = pd.DataFrame({"label": LABELS, **columns})
    if form == "files":
        write_images(folder)
        rows.assign(file=FILES).to_csv(folder / "labels.csv", index=False)
    elif form in ("class folders", "owners"):
        write_images(folder, [f"{label}/{file}" for label, file in zip(LABELS, FILES, strict=True)])
        rows.drop(columns="label").assign(file=FILES).to_csv(folder / "metadata.csv", index=False)
        return {"bonn": folder} if form == "owners" else folder
    elif form == "manifest":
        write_images(folder)
        rows.rename(columns={"label": "labels"}).assign(file=FILES).to_csv(folder / "manifest.csv", index=False)
    elif form == "text files":
        for k, text in enumerate(TEXTS):
            (folder / f"{k:02}.txt").write_text(text)
        rows.assign(file=[f"{k:02}.txt" for k in range(60)]).to_csv(folder / "labels.csv", index=False)
    elif form == "texts":
        rows.assign(text=TEXTS).to_csv(folder / "notes.csv", index=False)
        return folder / "notes.csv"
    elif form == "pixels":
        rows.assign(pixels=[" ".join(map(str, one.ravel())) for one in IMAGES]).to_csv(folder / "a.csv", index=False)
    elif form == "parquet":
        pytest.importorskip("pyarrow")
        rows.assign(image=[{"bytes": encode(one)} for one in IMAGES]).to_parquet(folder / "a.parquet")
    elif form == "npz":
        np.savez(folder / "a.npz", X=IMAGES, y=LABELS, **columns)
        return folder / "a.npz"
    elif form == "frame of texts":
        return rows.assign(text=TEXTS)
    elif form == "frame of paths":
        write_images(folder)
        return rows.assign(file=[str(folder / file) for file in FILES])
    elif form == "records":
        return [row | {"image": image} for row, image in zip(rows.to_dict("records"), IMAGES, strict=True)]
    return folder


def number_samples(inputs):
    """Return the place of each sample among IMAGES or TEXTS."""
    if inputs.dim() == 2:
        return np.array([TEXTS.index(bytes(tokens.tolist()).decode()) for tokens in inputs])
    places = {image.tobytes(): k for k, image in enumerate(IMAGES)}
    return np.array([places[image[0].numpy().tobytes()] for image in inputs])


def list_parts(data, train_ids, val_ids):
    return [number_samples(part) for part in (data.inputs_n[train_ids], data.inputs_n[val_ids], data.test_inputs_m)]


def split(form, data, **flags):
    """Return the training, validation and test samples of a run."""
    readers = {"frame of paths": "imagefolder", "text files": "text"}
    with enter_call(data):
        config = configure_run(take_data(data, None, {"dataset_name": readers.get(form), "model": "mlp", **flags})[1])
        dataset = load_data(config)
        return list_parts(dataset, *split_ids(config, dataset))


def count_divided(parts):
    persons = [set(WHO[part]) for part in parts]
    return sum(map(len, persons)) - len(set.union(*persons))


pytestmark = pytest.mark.filterwarnings("ignore:there is one owner")
FORMS = [
    "files", "class folders", "text files", "texts", "pixels", "parquet", "npz", "frame of texts", "frame of paths",
    "records", "owners",
]  # fmt: skip


@pytest.mark.parametrize("form", FORMS)
def test_patients_are_found(tmp_path, form):
    parts = split(form, make_data(form, tmp_path, patient_id=PATIENTS))
    assert count_divided(parts) == 0 and list(map(len, parts)) == [42, 6, 12]


@pytest.mark.slow
@pytest.mark.parametrize("form", ["files", "npz", "frame of texts", "frame of paths", "records"])
def test_other_groups_can_be_named_and_persons_ignored(tmp_path, form):
    data = make_data(form, tmp_path, patient_id=PATIENTS, shelf=WHO % 10)
    assert count_divided(split(form, data, separate_tests=False)) > 0
    shelves = [set(WHO[part] % 10) for part in split(form, data, group_column="shelf")]
    assert sum(map(len, shelves)) == 10
    with pytest.raises(UsageError, match="shelv"):
        split(form, data, group_column="shelv")


@pytest.mark.parametrize("form", ["files", "manifest", "texts", "pixels"])
def test_a_given_test_set_stays_and_validation_takes_whole_patients(tmp_path, form):
    train, val, test = split(form, make_data(form, tmp_path, patient_id=PATIENTS, split=GIVEN))
    assert sorted(test) == list(range(48, 60)) and len(train) + len(val) == 48
    assert count_divided([train, val]) == 0


@pytest.mark.parametrize("form", ["files", "texts", "npz"])
def test_other_columns_do_not_move_the_draw(tmp_path, form):
    columns = {"hospital": WHO % 6, "annotator": [f"Anna {name}" for name in PATIENTS], "patient_id": np.arange(60)}
    data = make_data(form, tmp_path, **columns)
    assert list(map(list, split(form, data))) == list(map(list, split(form, data, separate_tests=False)))


def test_persons_who_are_the_classes_or_the_workers_are_in_all_parts(tmp_path):
    speakers = [f"speaker {k}" for k in WHO % 6]
    file = make_data("texts", tmp_path, speaker=speakers)
    assert len({speakers[k] for k in split("texts", file)[0]}) == 4
    assert len({speakers[k] for k in split("texts", file, partition="natural")[0]}) == 6
    file = make_data("texts", tmp_path, person=speakers, label=[name[-1] for name in speakers])
    assert len({speakers[k] for k in split("texts", file)[2]}) == 6


def test_a_common_text_does_not_chain_the_patients_and_is_not_trained_on(tmp_path):
    texts = np.where(np.isin(np.arange(60), np.unique(WHO, return_index=True)[1][:9]), TEXTS[0], TEXTS)
    pd.DataFrame({"text": texts, "label": LABELS, "patient_id": PATIENTS}).to_csv(tmp_path / "a.csv", index=False)
    train, val, test = split("texts", tmp_path / "a.csv")
    assert len(test) == 12 and 0 in {*val, *test} - {*train}


def test_groups_need_a_table(tmp_path):
    write_images(tmp_path, [f"{label}/{file}" for label, file in zip(LABELS, FILES, strict=True)])
    for data in tmp_path, (IMAGES, LABELS):
        with pytest.raises(UsageError, match="needs a table with that column"):
            split("files", data, group_column="patient")


@pytest.mark.parametrize("form, reader", [("files", "imagefolder"), ("texts", "text")])
def test_an_owner_holds_out_whole_patients(tmp_path, form, reader):
    path = make_data(form, tmp_path, patient_id=PATIENTS, label=(WHO + np.arange(60)) % 15)  # so it draws again
    config = Config(dataset_name=reader, dataset_path=str(path), model="mlp", partition="natural", num_workers=2)
    own, older = read_own_samples(config), read_own_samples(replace(config, separate_tests=False))
    assert count_divided(list_parts(own.arrays, own.train_ids, own.val_ids)) == 0
    assert count_divided(list_parts(older.arrays, older.train_ids, older.val_ids)) > 0


@pytest.mark.parametrize(("columns", "reader"), [
    ({"patient_id": PATIENTS}, "imagefolder"), ({"age": WHO}, "imagefolder"), ({"age": WHO, "size": -WHO}, "table"),
    ({"text": TEXTS}, "text"),
])  # fmt: skip
def test_paths_beside_one_detail_are_images(tmp_path, columns, reader):
    frame = make_data("frame of paths", tmp_path, **columns)
    with enter_call(frame):
        assert take_data(frame, None, {})[1]["dataset_name"].startswith(reader)


def split_clips(form, folder, **flags):
    """Return the training, validation and test clips of a run."""
    files = [f"{label}/{k:02}.wav" for k, label in enumerate(LABELS)]
    for k, file in enumerate(files):
        (folder / file).parent.mkdir(exist_ok=True)
        wave = np.sin(2 * np.pi * (200 + 50 * k) * np.arange(4000) / 8000)
        wavfile.write(folder / file, 8000, wave.astype(np.float32))
    rows = pd.DataFrame({"file": files, "label": LABELS, "speaker": PATIENTS, "room": WHO % 10})
    data = folder
    if form == "frame":
        data = rows.drop(columns="room").assign(file=[str(folder / file) for file in files])
    else:
        rows.to_csv(folder / "metadata.csv", index=False)
    with enter_call(data):
        config = configure_run(take_data(data, None, {"model": "mlp", **flags})[1])
        dataset = load_data(config)
        parts = [[dataset.sources[i] for i in ids] for ids in split_ids(config, dataset)]
    return [[int(re.findall(r"\d+", source)[-1]) for source in part] for part in (*parts, dataset.test_sources)]


@pytest.mark.parametrize("form", ["folder", "frame"])
def test_the_clips_of_a_speaker_stay_on_one_side(tmp_path, form):
    parts = split_clips(form, tmp_path)
    assert count_divided(parts) == 0 and list(map(len, parts)) == [42, 6, 12]
    assert count_divided(split_clips(form, tmp_path, separate_tests=False)) > 0


def test_other_groups_of_clips_can_be_named(tmp_path):
    rooms = [set(WHO[part] % 10) for part in split_clips("folder", tmp_path, group_column="room")]
    assert sum(map(len, rooms)) == 10
