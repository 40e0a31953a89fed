"""The benchmarks of pruning by influence, on few digits."""

import pytest

from decentralized.benchmarks.pruning import by_influence, full_size, harm_errors, people_labels
from tests.command import SMALL, load
from tests.extras.checked.cheap_tables import FLAGS, make_animals

pytestmark = pytest.mark.slow


@pytest.mark.release
def test_confused_labels_are_measured_beside_the_rivals_and_only_once(tmp_path, monkeypatch):
    flags = "--flip_labels 0.2 --flip_kind pairs --max_train 900 --epochs 10 --runs 1 --scores if --rivals".split()
    words = [*SMALL, *flags, "fine_tuned", "checked_alone", "same_classes"]
    words += ["--results_dir", tmp_path, "--out", tmp_path / "out.json"]
    assert by_influence.main(words) == 0
    results = load(tmp_path / "out.json")["results"]
    assert all(results["auto"][name] > results["auto"]["all"] for name in ("if", "fine_tuned", "checked_alone"))
    assert results["0.6"]["if"] > results["0.6"]["all"]
    monkeypatch.setattr(by_influence, "retrain", lambda *_: 0.0)
    assert by_influence.main(words) == 0 and load(tmp_path / "out.json")["results"] == results


def test_the_full_experiment_continues_with_its_results_and_times(tmp_path):
    words = [*SMALL, "--results_dir", tmp_path, "--out", tmp_path / "out.json", "--parts", "ring-0"]
    assert full_size.main(words) == 0
    first = load(tmp_path / "out.json")["ring-0"]
    assert len(first["rows"]) == 10 and {"stage 1", "scores of dice", "selection"} < first["seconds"].keys()
    assert full_size.main([*words, "ring-1"]) == 0
    assert load(tmp_path / "out.json")["ring-0"] == first


def test_images_are_linked_by_the_labels_of_people(tmp_path):
    for name in ("train/cat/0.png", "train/dog/0.png", "test/dog/0.png"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).touch()
    (tmp_path / "labels.csv").write_text("file,one_person\ntrain/cat/0.png,cat\ntrain/dog/0.png,cat\n")
    people_labels.link_images(tmp_path, str(tmp_path / "labels.csv"), "one_person", tmp_path / "linked")
    cats = sorted(tmp_path.glob("linked/train/cat/*"))
    assert [people_labels.has_wrong_label(link) for link in cats] == [False, True]
    assert (tmp_path / "linked/test/dog/0.png").is_file()


def test_the_errors_of_the_test_of_harm_are_counted(capsys):
    assert harm_errors.main([*SMALL, *"--max_train 500 --epochs 15 --val_fraction 0.3 --draws 2".split()]) == 0
    rows = [line.strip("| ").split(" | ") for line in capsys.readouterr().out.splitlines() if line.startswith("| 400 ")]
    assert rows[0][2] == rows[0][4] == "0 %"


def test_corrected_labels_are_measured_against_the_true_ones(tmp_path):
    table, true = make_animals()
    table.assign(truth=true).to_csv(tmp_path / "t.csv", index=False)
    words = [*FLAGS, "--dataset_path", tmp_path / "t.csv", "--ignore_columns", "truth", "--true_labels", "truth"]
    words += "--checked 60 --runs 1 --shares --scores if --rivals corrected relabel".split()
    assert by_influence.main([*words, "--results_dir", tmp_path, "--out", tmp_path / "out.json"]) == 0
    results = {name: value for name, [value] in load(tmp_path / "out.json")["results"]["auto"].items()}
    assert results["corrected"] > max(results["all"], results["relabel"]) + 0.1
    assert results["right labels before"] < 0.85 < results["right labels after"]
    assert results["right labels estimated"] == pytest.approx(results["right labels after"], abs=0.06)
