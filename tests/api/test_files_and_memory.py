"""Each kind of data trains, predicts, scores and explains from memory as it does from files."""

import numpy as np
import pandas as pd
import pytest
import soundfile
from PIL import Image

import decentralized as dl
from decentralized.utils.errors import UsageError
from tests.api.small_data import OWNERS, QUICK, TINY, make_images, make_reviews, make_rows

pytestmark = pytest.mark.slow
TWO = {"workers": 2, "partition": "iid"}


def train_both(folder, path, data, of_memory=None, **flags):
    """Return the runs of files and of objects, which have the same samples, owners and result."""
    of_files = dl.train(path, results_dir=folder / "runs", **QUICK | flags)
    run = dl.train(data, results_dir=folder / "runs", **QUICK | flags | (of_memory or {}))
    assert run.summary["test_loss"] == of_files.summary["test_loss"]
    assert [one.name for one in run.workers] == [one.name for one in of_files.workers]
    return of_files, run


def compare_scores(of_files, run, query_of_files, query):
    """Check scores and explanations, and return the names of the samples that explain the query."""
    scores = [one.scores("dice", quiet=True).dropna() for one in (of_files, run)]
    np.testing.assert_array_equal(*map(np.sort, scores))
    expected, found = of_files.explain(query_of_files, quiet=True), run.explain(query, quiet=True)
    assert len(found) and set(found["sample"]) <= set(scores[1].index)
    pd.testing.assert_frame_equal(found[["predicted", "score", "label"]], expected[["predicted", "score", "label"]])
    return found


def test_a_table_of_each_owner(tmp_path):
    frame = make_rows()
    frame = frame.sort_values("site", kind="stable")
    frame.to_csv(tmp_path / "all.csv", index=False)
    frame[:1].to_csv(tmp_path / "new.csv", index=False)
    data = {site: rows.drop(columns="site") for site, rows in frame.groupby("site")}
    of_files, run = train_both(tmp_path, tmp_path / "all.csv", data, {"owner_column": None}, owner_column="site")
    expected, row = of_files.predict_proba(tmp_path / "new.csv"), frame.iloc[0].drop(["site", "label"])
    for one in (of_files, run):
        for form in (row, row.to_dict(), row.tolist(), [row.to_dict()], row.to_numpy(), frame[:1].to_dict("list")):
            np.testing.assert_array_equal(one.predict_proba(form), expected)
    np.testing.assert_array_equal(of_files.predict_proba(frame.iloc[0].tolist()), expected)
    with pytest.raises(UsageError, match="a row has 5 values, but the model reads the 2 columns age, sex"):
        run.predict([*frame.iloc[0], 1])
    found = compare_scores(of_files, run, tmp_path / "new.csv", row.to_dict())
    assert [data[owner].label[k] for owner, k in found["sample"]] == found["label"].tolist()
    assert [owner for owner, _ in found["sample"]] == found["owner"].tolist()
    for site, rows in data.items():
        rows.to_csv(tmp_path / f"{site}.csv", index=False)
    of_paths = dl.train({site: tmp_path / f"{site}.csv" for site in data}, results_dir=tmp_path, **QUICK)
    assert of_paths.summary["test_loss"] == run.summary["test_loss"]
    assert of_paths.workers[0].samples[0][1].startswith("bonn.csv, line")


def test_texts_with_owners(tmp_path):
    frame = make_reviews().set_axis([f"review {k}" for k in range(60)])
    frame.loc["review 3", "text"] = None
    frame.to_csv(tmp_path / "all.csv", index=False)
    (tmp_path / "new.txt").write_text("a good film")
    of_files, run = train_both(tmp_path, tmp_path / "all.csv", frame, owner_column="site", **TINY)
    expected = of_files.predict_proba(tmp_path / "new.txt")
    row = pd.Series({"text": "a good film", "site": "bonn"})
    for form in (
        row.text,
        [row.text],
        np.array([row.text]),
        row,
        row.to_dict(),
        row.to_frame().T,
        str(tmp_path / "new.txt"),
    ):
        np.testing.assert_array_equal(run.predict_proba(form), expected)
    found = compare_scores(of_files, run, tmp_path / "new.txt", row.text)
    assert frame.label[found["sample"]].tolist() == found["label"].tolist()
    checked = dl.open(run.folder, data=frame).check_labels(quiet=True)
    assert frame.site[checked["sample"]].tolist() == checked["owner"].tolist() and len(checked) == 59
    of_lists = dl.train((frame.text.tolist(), frame.label), owners=frame.site, results_dir=tmp_path, **QUICK, **TINY)
    assert of_lists.summary["test_loss"] == run.summary["test_loss"]
    for typed in ("nwe.txt", "my data/new.cvs", "data/new", [str(tmp_path / "new.txt"), "nwe.txt"]):
        with pytest.raises(UsageError, match="does not exist"):
            run.predict(typed)
    assert len(run.predict(pd.Series(["nwe.txt"]))) == len(run.predict("good")) == 1


def test_texts_of_a_language_model(tmp_path):
    frame = make_reviews(24)[["text", "site"]].sort_values("site", kind="stable")
    frame.to_csv(tmp_path / "all.csv", index=False)
    (tmp_path / "new.txt").write_text("a good film")
    data = {site: rows.text.tolist() for site, rows in frame.groupby("site")}
    flags = {"model": "gpt", "context": 16, "owner_column": "site", **TINY}
    of_files, run = train_both(tmp_path, tmp_path / "all.csv", data, {"owner_column": None}, **flags)
    run = dl.open(run.folder, data=data)
    scores = run.scores("dice", quiet=True)
    assert len(scores) == 24 and scores.sum() == pytest.approx(of_files.scores("dice", quiet=True).sum())
    expected, found = of_files.explain(tmp_path / "new.txt", quiet=True), run.explain("a good film", quiet=True)
    assert found["score"].tolist() == expected["score"].tolist() != []
    np.testing.assert_array_equal(run.predict("a good film"), of_files.predict(tmp_path / "new.txt"))


def test_images_of_different_sizes(tmp_path):
    images, labels = make_images()
    paths = [tmp_path / "all" / str(label) / f"{k:02}.png" for k, label in enumerate(labels)]
    for image, path in zip(images, paths, strict=True):
        path.parent.mkdir(parents=True, exist_ok=True)
        image.save(path)
    flags = {"model": "mlp", "image_size": 8, **TWO}
    of_files, run = train_both(tmp_path, tmp_path / "all", (images, labels), **flags)
    assert run.classes.tolist() == [10, 2]
    arrays = [np.asarray(image) for image in images]
    for inputs in (paths, arrays, [one.transpose(2, 0, 1) / 255 for one in arrays]):
        np.testing.assert_array_equal(run.predict_proba(inputs), of_files.predict_proba(paths))
    for data in (
        (paths, labels),
        pd.DataFrame({"file": map(str, paths), "label": labels}),
        list(zip(arrays, labels, strict=True)),
    ):
        assert dl.train(data, results_dir=tmp_path, **QUICK, **flags).summary["test_loss"] == run.summary["test_loss"]
    found = compare_scores(of_files, run, paths[0], Image.open(paths[0]))
    assert [str(labels[k]) for k in found["sample"]] == found["label"].tolist()
    owned = dl.train(dict.fromkeys(OWNERS, tmp_path / "all"), "mlp", image_size=8, results_dir=tmp_path, **QUICK)
    assert [one.name for one in owned.workers] == OWNERS


def test_audio_clips(tmp_path):
    labels = ["high", "low"] * 15
    waves = [
        np.sin(np.arange(800 + 20 * k) * (1.0 if label == "high" else 0.2 + k / 500)) / 2
        for k, label in enumerate(labels)
    ]
    paths = [tmp_path / "all" / label / f"{k:02}.wav" for k, label in enumerate(labels)]
    for wave, path in zip(waves, paths, strict=True):
        path.parent.mkdir(parents=True, exist_ok=True)
        soundfile.write(path, wave, 8000, "DOUBLE")
    of_files, run = train_both(
        tmp_path, tmp_path / "all", (waves, labels), {"dataset_name": "audiofolder"}, model="mlp", **TWO
    )
    np.testing.assert_array_equal(run.predict_proba(waves), of_files.predict_proba(paths))
    compare_scores(of_files, dl.open(run.folder, data=(waves, labels)), paths[0], waves[0])
    of_paths = dl.train((paths, labels), "mlp", results_dir=tmp_path, **QUICK, **TWO)
    assert of_paths.summary["test_loss"] == run.summary["test_loss"]


def test_time_series_of_each_site(tmp_path):
    days, draw = pd.date_range("2024-01-01", periods=60, name="date"), np.random.default_rng(0)
    data = {site: pd.DataFrame({"load": draw.normal(9, 1, 60).round(3)}, days) for site in OWNERS}
    (tmp_path / "all").mkdir()
    for site, frame in data.items():
        frame.to_csv(tmp_path / "all" / f"{site}.csv")
    of_files, run = train_both(tmp_path, tmp_path / "all", data, model="mlp", history=4, horizon=2)
    forecast = run.predict(data)
    assert forecast.index.tolist() == OWNERS and forecast.shape == (3, 2)
    pd.testing.assert_frame_equal(forecast, of_files.predict(tmp_path / "all"))
    np.testing.assert_allclose(run.predict(data["graz"].load), forecast.loc[["graz"]], rtol=1e-6)
    found = compare_scores(of_files, dl.open(run.folder, data=data), [0], [0])
    assert found["sample"][0].startswith(f"{found['owner'][0]} 2024-")


def test_findings_of_texts(tmp_path):
    frame = make_reviews()
    findings = pd.DataFrame({"film": frame.text.str.contains("film"), "good": frame.label == "pos"}).astype(int)
    findings.assign(text=frame.text).to_csv(tmp_path / "all.csv", index=False)
    of_files, run = train_both(tmp_path, tmp_path / "all.csv", (frame.text, findings), **TINY, **TWO)
    assert run.classes.tolist() == ["film", "good"]
    np.testing.assert_array_equal(run.predict(frame.text), of_files.predict(tmp_path / "all.csv"))
    compare_scores(of_files, run, [0], [0])
