"""Equal samples and changed copies of images are grouped, kept on one side, listed, and shown in the report."""

import csv
import json
import re
from functools import partial

import numpy as np
import pytest
import torch
from PIL import Image

from decentralized import main
from decentralized.benchmarks.labels import find_copies as benchmark
from decentralized.data import duplicates
from decentralized.data.core import near_copies
from decentralized.data.core.arrays import Arrays
from decentralized.data.core.near_copies import group_images
from decentralized.data.dataset_loader import load_dataset
from decentralized.data.duplicates import find_copies, say_copies
from decentralized.data.tasks.classification import Classification
from decentralized.utils.process.progress import ignored
from decentralized.visualization.report import write_report
from tests.command import arguments


@pytest.fixture(autouse=True)
def cache(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def make_photos(count, seed=0):
    """Return smooth colour images, uint8 [count, 3, 32, 32]."""
    generator = torch.Generator().manual_seed(seed)
    coarse = torch.rand(count, 1, 6, 6, generator=generator) + 0.3 * torch.rand(count, 3, 6, 6, generator=generator)
    return (150 * torch.nn.functional.interpolate(coarse, 32, mode="bilinear")).byte()


def add_noise(images, seed=0):
    return images + torch.randint(6, images.shape, generator=torch.Generator().manual_seed(seed), dtype=torch.uint8)


def make_arrays(train, test):
    labels = torch.arange(len(train) + len(test)) % 2
    return Arrays(train, labels[: len(train)], test, labels[len(train) :], Classification("ab"))


def save(image, path):
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(image.permute(1, 2, 0).numpy()).save(path)


@pytest.mark.parametrize("change", list(benchmark.CHANGES)[:5])
def test_changed_copies_join_their_originals_and_nothing_else(change):
    photos = make_photos(100)
    changed = benchmark.change_images(photos[:20], benchmark.CHANGES[change])
    copies = find_copies(make_arrays(photos, torch.cat([changed, photos[50:51]])))
    assert copies.test_group_m.tolist() == list(range(21))
    assert copies.group_n.tolist() == [*range(20), *[-1] * 30, 20, *[-1] * 49]
    assert copies.test_exact_group_m.tolist() == [-1] * 20 + [0]


def test_copies_are_found_across_blocks_and_in_any_order(monkeypatch):
    monkeypatch.setattr(near_copies, "BLOCK", 64)
    photos = make_photos(300, seed=1)
    images = torch.cat([photos, add_noise(photos)])
    group = group_images([images]).group_k
    assert (group[:300] == group[300:]).all() and len(set(group)) == 300
    near_copies._last_search.clear()
    assert (group_images([images.flip(0)]).group_k[::-1] == group).all()


def test_similar_images_are_no_copies():
    digits = find_copies(load_dataset("digits"))
    assert (torch.cat([digits.group_n, digits.test_group_m]) >= 0).double().mean() < 0.01
    shape = make_photos(1)[:, :1]
    black = torch.zeros_like(shape)
    red_and_blue = torch.cat([torch.cat([shape, black, black], 1), torch.cat([black, black, shape], 1)])
    blank = torch.stack([torch.full((3, 32, 32), level, dtype=torch.uint8) for level in (0, 1, 255)])
    images = torch.cat([red_and_blue, blank, make_photos(1, seed=2), make_photos(1, seed=2) // 4])
    assert len(set(group_images([images]).group_k)) == len(images)


def test_notes_name_near_copies_and_crowds():
    photos = make_photos(40)
    [note] = say_copies(make_arrays(photos[:30], torch.cat([add_noise(photos[:3]), photos[30:]])))
    assert note.startswith("3 of 13 test images have a near duplicate in the training set")
    frames = add_noise(photos[:2].repeat(100, 1, 1, 1))  # two videos of a still scene
    [note] = say_copies(make_arrays(frames[:160], frames[160:]))
    assert note.startswith("40 of 40 test images are nearly equal to many other images")


def test_a_data_set_is_searched_once(tmp_path, monkeypatch):
    for k, photo in enumerate(make_photos(20, seed=3)):
        save(photo, tmp_path / "images" / "ab"[k % 2] / f"{k}.png")
    searches = []
    search = near_copies._find_neighbours
    monkeypatch.setattr(near_copies, "_find_neighbours", lambda *values: searches.append(1) or search(*values))
    first = load_dataset("imagefolder", tmp_path / "images", progress=False)
    monkeypatch.delattr(duplicates, "digest_samples")
    cached = load_dataset("imagefolder", tmp_path / "images", progress=False)
    assert find_copies(cached).group_n.tolist() == find_copies(first).group_n.tolist() == [-1] * 16
    assert len(searches) == 1


def read_copies(run):
    with open(run / "copies.csv", encoding="utf-8", newline="") as file:
        return list(csv.DictReader(file))


@pytest.mark.slow
def test_a_run_keeps_copies_on_one_side_and_lists_them(tmp_path, capsys):
    root, photos = tmp_path / "images", make_photos(60)
    for k, photo in enumerate(photos):
        folder = root / ("=cat", "<b>dog")[k % 2]
        save(photo, folder / f"{k}.png")
        save(photo, folder / f"{k}_again.jpg")
        save(add_noise(photo), folder / f"{k}_noise.png")
    save(photos[59], root / "=cat" / "misfiled.png")
    assert main.main(arguments(tmp_path, "--dataset_path", root, "--partition", "iid", "--plots")) == 0
    said = capsys.readouterr().err
    assert "181 of 181 images are duplicates of each other" in said and "too good" not in said

    rows = read_copies(tmp_path / "run")
    assert len(rows) == 181 and len({(row["group"], row["part"]) for row in rows}) == 60
    assert {row["part"] for row in rows} == {"train", "validation", "test"}
    assert {(row["source"], row["label"], row["match"]) for row in rows if row["group"] == "1"} == {
        ("'=cat/misfiled.png", "'=cat", "equal"), ("<b>dog/59.png", "<b>dog", "equal"),
        ("<b>dog/59_again.jpg", "<b>dog", "near"), ("<b>dog/59_noise.png", "<b>dog", "near"),
    }  # fmt: skip
    page = (tmp_path / "run" / "report.html").read_text(encoding="utf-8")
    section = page.split('<h2 id="duplicates">')[1].split("</section>")[0]
    assert "in 60 groups. The labels differ within 1 group." in section and "data:image/png" in section
    assert "<td>=cat/misfiled.png</td>" in section and "&lt;b&gt;dog/59.png" in section and "<b>" not in section


@pytest.mark.slow
def test_copies_that_corrections_leave_out_are_not_listed(tmp_path, capsys):
    root, photos = tmp_path / "images", make_photos(40)
    for k, photo in enumerate(photos):
        save(photo, root / "ab"[k % 2] / f"{k}.png")
    for k in range(0, 40, 2):
        save(photos[k], root / "a" / f"{k}_again.png")
    rows = "".join(f"a/{k}_again.png,a,a,yes\n" for k in range(2, 40, 2))
    (tmp_path / "corrections.csv").write_text(f"source,label,suggested,leave_out\n{rows}")
    flags = "--dataset_path", root, "--partition", "iid", "--corrections", tmp_path / "corrections.csv"
    assert main.main(arguments(tmp_path, *flags)) == 0
    assert re.search(r"^2 of \d+ images are duplicates of each other", capsys.readouterr().err, re.MULTILINE)
    assert {row["source"] for row in read_copies(tmp_path / "run")} == {"a/0.png", "a/0_again.png"}


@pytest.mark.slow
def test_a_corrected_run_warns_only_of_the_test_copies_that_remain(tmp_path, capsys):
    root, photos = tmp_path / "images", make_photos(40)
    for k, photo in enumerate(photos):
        save(photo, root / "train" / "ab"[k % 2] / f"{k}.png")
    for k, photo in enumerate(torch.cat([photos[:3], make_photos(5, seed=9)])):
        save(photo, root / "test" / "ab"[k % 2] / f"{k}.png")
    rows = "test/a/0.png,a,a,yes\ntrain/b/1.png,b,b,yes\n"
    (tmp_path / "corrections.csv").write_text(f"source,label,suggested,leave_out\n{rows}")
    flags = "--dataset_path", root, "--partition", "iid", "--corrections", tmp_path / "corrections.csv"
    assert main.main(arguments(tmp_path, *flags, "--no-separate_tests")) == 0
    [line] = [line for line in capsys.readouterr().err.splitlines() if "too good" in line]
    assert line.startswith("1 of 7 test images is also in the training set") and line.endswith("(train/a/2.png)")


@pytest.mark.slow
@pytest.mark.parametrize("column", ["text", "size"])
def test_equal_texts_and_rows_are_listed(tmp_path, capsys, column):
    cells = [f"a short text {k}" if column == "text" else str(k * k + 0.5) for k in (*range(60), 7)]
    lines = [f"{cell},{'ab'[k % 2]}\n" for k, cell in enumerate(cells)]
    (tmp_path / "all.csv").write_text(f"{column},label\n{''.join(lines)}")
    model = "transformer" if column == "text" else "mlp"
    flags = "--dataset_path", tmp_path / "all.csv", "--partition", "iid", "--model", model, "--max_rounds", "1"
    assert main.main(arguments(tmp_path, *flags)) == 0
    assert ("copies.csv" in capsys.readouterr().err) == (column == "text")  # equal rows are normal
    rows = read_copies(tmp_path / "run")
    assert {(row["source"], row["label"]) for row in rows} == {("all.csv, line 9", "b"), ("all.csv, line 62", "a")}
    assert rows[0]["text"] == ("a short text 7" if column == "text" else "")
    assert "all.csv, line 62" in write_report(tmp_path / "run").read_text(encoding="utf-8")


@pytest.mark.slow
def test_arrays_keep_their_split_and_the_run_says_what_is_on_both_sides(tmp_path, capsys):
    import decentralized as dl

    photos = make_photos(50)
    data = torch.cat([photos, add_noise(photos)]), np.tile([0, 1], 50)
    dl.train(data, "mlp", results_dir=tmp_path, workers=2, partition="iid", epochs=1, quiet=True, plots=False)
    said = capsys.readouterr().err
    assert "of 20 test images have a near duplicate in the training set" in said
    assert "of 8 validation images have a duplicate in the training set" in said


@pytest.mark.slow
def test_the_benchmark_measures_a_small_folder(tmp_path):
    for k, photo in enumerate(make_photos(60)):
        save(photo, tmp_path / "images" / "ab"[k % 2] / f"{k}.png")
    flags = ["--cifar", str(tmp_path / "images"), "--copies", "5", "--sizes", "50", "--out", str(tmp_path / "out.json")]
    assert benchmark.main(flags) == 0
    record = json.loads((tmp_path / "out.json").read_text())
    assert record["grouped"]["CIFAR-10"] == 0 and record["found"]["half the size, JPEG 75"] == 1


def test_the_quick_comparison_loses_no_neighbour(monkeypatch):
    generator = torch.Generator().manual_seed(0)
    smooth = torch.nn.functional.interpolate(torch.rand(300, 3, 9, 9, generator=generator), 32, mode="bilinear")
    noise = torch.linspace(0, 0.3, 300)[:, None, None, None] * torch.randn(smooth.shape, generator=generator)
    images = (255 * torch.cat([smooth, smooth + noise]).clamp(0, 1)).byte()
    sketches = near_copies._sketch_images([images], torch.arange(len(images)), ignored)
    search = partial(near_copies._find_neighbours, sketches, 2 * near_copies.NEAR * near_copies.LENGTH**2, ignored)
    distances, neighbours = search()
    monkeypatch.setattr(near_copies, "_project", lambda values: values[:, :1] * 0)  # no sketch is filtered out
    assert all((one == other).all() for one, other in zip((distances, neighbours), search(), strict=True))
    assert 100 < (neighbours[:300, 0] == np.arange(300, 600)).sum() < 300


def test_a_long_search_shows_its_progress(monkeypatch, capsys):
    monkeypatch.setattr(near_copies, "MANY", 50)
    monkeypatch.setattr("decentralized.utils.process.progress.has_terminal", lambda: True)
    for count, is_shown in ((49, False), (50, True)):
        group_images([torch.arange(count * 16).view(count, 1, 4, 4).div(4).byte()], progress=True)
        assert ("looking for copies" in capsys.readouterr().err) is is_shown
