"""A drawn test or validation set stays when the data change, and keeps copies on one side."""

import shutil
from collections import Counter
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import soundfile
from PIL import Image

import decentralized as dl
from decentralized.data.core.holdout import draw_by_content, validation_split
from decentralized.data.dataset_loader import load_dataset
from decentralized.peers.agreement.own_samples import read_own_samples
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from tests.api.small_data import QUICK


@pytest.fixture(autouse=True)
def cache(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def find_parts(name, path, **options):
    """Return the part of each sample, by its source."""
    data = load_dataset(name, path, progress=False, **options)
    parts = dict.fromkeys(data.sources, "train") | dict.fromkeys(data.test_sources, "test")
    return parts | {data.sources[i]: "val" for i in validation_split(data, 0.1, seed=3)[1].tolist()}


def find_file_parts(name, path, **options):
    """Return the part of each file, by the number at the beginning of its name."""
    return {Path(source).stem.split("_")[0]: part for source, part in find_parts(name, path, **options).items()}


def find_row_parts(path, frame, name="table", **options):
    """Return the part of each row, by its index."""
    frame.to_csv(path, index=False)
    parts = find_parts(name, path, **options)
    return {frame.index[int(source.split()[-1]) - 2]: part for source, part in parts.items()}


def count_moved(before, after):
    return sum(before[key] != after[key] for key in before.keys() & after.keys())


def write_image(path, rng):
    Image.fromarray(rng.integers(0, 256, (12, 12), np.uint8)).save(path)


def write_clip(path, rng):
    soundfile.write(path, rng.uniform(-0.5, 0.5, 400), 8000)


def write_text(path, rng):
    path.write_text(" ".join(map(str, rng.integers(0, 1000, 6))))


KINDS = {
    "imagefolder": (write_image, ".png", {"image_size": 8, "image_fit": "crop"}),
    "audiofolder": (write_clip, ".wav", {"sample_rate": 4000, "seconds": 0.04}),
    "text": (write_text, ".txt", {"context": 12}),
}


def fill_folder(root, kind, count=90):
    write, suffix, _ = KINDS[kind]
    rng = np.random.default_rng(0)
    paths = [root / "abc"[k % 3] / f"{k}{suffix}" for k in range(count)]
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        write(path, rng)
    return paths


@pytest.mark.parametrize("kind", ["imagefolder", *(pytest.param(k, marks=pytest.mark.slow) for k in list(KINDS)[1:])])
def test_few_files_move_when_few_files_change(tmp_path, kind):
    root = tmp_path / "data"
    paths = fill_folder(root, kind)
    before = find_file_parts(kind, root)
    assert Counter(before.values()) == {"train": 66, "val": 6, "test": 18}
    assert find_file_parts(kind, root, **KINDS[kind][2]) == before
    for path in paths[:30]:
        path.rename(path.with_stem(f"{path.stem}_renamed"))
    assert find_file_parts(kind, root) == before
    paths[30].rename(root / "b" / paths[30].name)
    paths[32].unlink()
    KINDS[kind][0](paths[31].with_stem("100"), np.random.default_rng(1))
    assert count_moved(before, find_file_parts(kind, root)) <= 5


def test_the_validation_set_of_a_manifest_stays_when_rows_are_sorted(tmp_path):
    root = tmp_path / "data"
    files = [str(path.relative_to(root)) for path in fill_folder(root, "imagefolder", 45)]
    rows = pd.DataFrame({"file": files, "labels": [file[0] for file in files], "split": ["test"] * 3 + ["train"] * 42})
    rows.to_csv(root / "manifest.csv", index=False)
    before = find_parts("imagefolder", root)
    rows[::-1].to_csv(root / "manifest.csv", index=False)
    assert find_parts("imagefolder", root) == before


def make_table(count=300):
    rng = np.random.default_rng(0)
    return pd.DataFrame({
        "age": rng.integers(20, 90, count), "dose": rng.normal(5, 1, count).round(3),
        "ward": rng.choice(["north", "south"], count), "grade": rng.integers(1, 4, count),
        "label": rng.choice(["ill", "well"], count, p=[0.3, 0.7]),
    })  # fmt: skip


def change_rows(frame):
    """Delete two rows, add two, relabel two, and shuffle all."""
    changed = pd.concat([frame.drop([0, 50]), frame[:2].assign(dose=[0.5, 0.25]).set_axis([900, 901])])
    changed.loc[[7, 8], "label"] = frame.label.max(), frame.label.min()
    return changed.sample(frac=1, random_state=0)


@pytest.mark.parametrize("is_regression", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_few_rows_move_when_few_rows_change(tmp_path, is_regression):
    frame = make_table()
    if is_regression:
        frame["label"] = np.random.default_rng(1).normal(size=len(frame))
    before = find_row_parts(tmp_path / "a.csv", frame)
    assert Counter(before.values())["test"] == 60
    assert count_moved(before, find_row_parts(tmp_path / "b.csv", change_rows(frame))) <= 12


@pytest.mark.slow
@pytest.mark.parametrize("counter", ["id", "position"])
def test_flags_notation_and_row_numbers_draw_no_other_rows(tmp_path, counter):
    frame = make_table()
    numbered = frame.assign(**{counter: frame.index})
    before = find_row_parts(tmp_path / "a.csv", numbered)
    assert find_row_parts(tmp_path / "a.csv", numbered, ignore_columns=("dose", "ward", counter)) == before
    assert find_row_parts(tmp_path / "a.csv", numbered, category_columns=("grade",)) == before
    assert find_row_parts(tmp_path / "b.csv", frame[frame.columns[::-1]]) == before
    frame.to_csv(tmp_path / "c.csv", index=False, sep=";", decimal=",")
    assert Counter(find_parts("table", tmp_path / "c.csv").items()) == Counter(
        (f"c.csv, line {row + 2}", part) for row, part in before.items()
    )
    for shorter in (numbered.drop(5), frame.drop(5).assign(**{counter: range(299)})):
        assert count_moved(before, find_row_parts(tmp_path / "d.csv", shorter)) <= 2


@pytest.mark.slow
@pytest.mark.parametrize("cell", [None, 9999, 17.5, 17])
def test_an_odd_cell_in_a_running_number_draws_no_other_rows(tmp_path, cell):
    frame = make_table().assign(position=np.random.default_rng(1).permutation(300)).astype({"position": object})
    before = find_row_parts(tmp_path / "a.csv", frame)
    frame.loc[300] = [40, 1.25, "north", 2, "ill", cell]
    assert count_moved(before, find_row_parts(tmp_path / "b.csv", frame)) <= 2


def test_equal_rows_of_a_table_are_on_both_sides(tmp_path):
    frame = make_table()[["ward", "grade", "label"]]
    parts = pd.Series(find_row_parts(tmp_path / "a.csv", frame))
    assert (parts == "test").sum() == 60
    assert parts.groupby([frame.ward, frame.grade]).agg(lambda some: {"train", "test"} <= set(some)).all()


@pytest.mark.slow
def test_patients_stay_whole_and_in_their_part_when_visits_are_added(tmp_path):
    frame = make_table().assign(patient=[f"P{k // 5}" for k in range(300)])
    frame["label"] = frame.groupby("patient").label.transform("first")
    before = find_row_parts(tmp_path / "a.csv", frame, group_column="patient")
    assert Counter(before.values()) == {"train": 215, "val": 25, "test": 60}
    visits = frame[::5].assign(dose=1.5).set_axis(range(1000, 1060))
    more = pd.concat([visits, frame])
    after = find_row_parts(tmp_path / "b.csv", more, group_column="patient")
    assert count_moved(before, after) == 0
    assert (pd.Series(after).groupby(more.patient).nunique() == 1).all()


def test_copied_texts_of_a_table_stay_on_one_side(tmp_path):
    texts = [f"review number {k}" for k in range(50)]
    frame = pd.DataFrame({"text": texts + [f"{text.upper()}" for text in texts], "label": ["bad", "good"] * 50})
    before = find_row_parts(tmp_path / "a.csv", frame, "text")
    assert [before[k] for k in range(50)] == [before[k + 50] for k in range(50)]
    assert Counter(before.values()) == {"train": 72, "val": 8, "test": 20}
    assert find_row_parts(tmp_path / "b.csv", frame[::-1], "text") == before


@pytest.mark.slow
def test_a_real_owner_draws_as_a_simulated_run_does(tmp_path):
    make_table().to_csv(path := tmp_path / "own.csv", index=False)
    config = Config(dataset_name="table", dataset_path=str(path))
    own = read_own_samples(config)
    data = load_dataset("table", path)
    assert own.arrays.test_sources == data.test_sources
    assert validation_split(own.arrays, 0.1, 3)[1].tolist() == validation_split(data, 0.1, 3)[1].tolist()


@pytest.mark.slow
def test_folders_of_owners_in_a_dictionary_are_drawn_by_content(tmp_path):
    paths = fill_folder(tmp_path / "bonn", "imagefolder", 60)
    for path in paths[30:]:
        (tmp_path / "graz" / path.parent.name).mkdir(parents=True, exist_ok=True)
        shutil.move(path, tmp_path / "graz" / path.parent.name)
    folders = {owner: tmp_path / owner for owner in ("bonn", "graz")}

    def find_tests(name):
        run = dl.train(folders, "mlp", results_dir=tmp_path / "runs", run_name=name, **QUICK)
        table = dl.open(run.folder, data=folders).check_labels(quiet=True)
        assert all(file[0] == label for (_, file), label in zip(table["sample"], table["label"], strict=True))
        return {(owner, Path(file).stem.strip("z")) for owner, file in table["sample"][table["part"] == "test"]}

    before = find_tests("before")
    assert Counter(owner for owner, _ in before) == {"bonn": 6, "graz": 6}
    for path in paths[:12]:
        path.rename(path.with_stem(f"z{path.stem}"))
    assert find_tests("after") == before


def test_classes_stay_balanced_beside_large_groups():
    strata = np.repeat([0, 1, 2], 100)
    digests = np.arange(300)
    digests[:60] = -1  # most of a class is one blank image: it stays in training
    digests[100:200] = -2  # all of a class is: it has to be divided
    is_held = draw_by_content(strata, digests, 0.2, seed=0)
    assert np.bincount(strata[is_held]).tolist() == [20, 20, 20] and not is_held[:60].any()


def test_a_class_keeps_a_training_sample():
    strata = np.array([0] * 20 + [1])
    digests = np.array([*range(20), 0])  # the only sample of class 1 is a copy
    assert not any(draw_by_content(strata, digests, 0.4, seed)[-1] for seed in range(20))
    with pytest.raises(UsageError, match="no class has two samples"):
        draw_by_content(np.arange(3), np.arange(3), 0.2, seed=0)
