"""The benchmarks of pruning by influence, on few digits."""

import pytest

from decentralized.benchmarks.pruning import by_influence, harm_errors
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
