"""A command parses its words, recognizes its data and reads them once, and keeps nothing beyond its end."""

from collections import Counter

import pytest

from decentralized import main, main_pruned
from decentralized.data import recognition
from decentralized.training.core import data_split
from decentralized.utils.config import parser
from decentralized.utils.process.command import compute_once, restore_settings


@pytest.fixture
def calls(monkeypatch):
    """Count the calls of what should happen once."""
    counts, originals = Counter(), {}
    for module, name in (parser, "make_parser"), (recognition, "recognize"), (data_split, "load_dataset"):

        def count(*arguments, name=name, **options):
            counts[name] += 1
            return originals[name](*arguments, **options)

        originals[name] = getattr(module, name)
        monkeypatch.setattr(module, name, count)
    return counts


def write_table(path, rows):
    path.write_text("a,b,clinic,label\n" + "".join(f"{k % 7},{k % 5},c{k % 3},{'xy'[k % 2]}\n" for k in range(rows)))


@pytest.mark.slow
@pytest.mark.parametrize("command", [main.main, pytest.param(main_pruned.main, marks=pytest.mark.slow)])
def test_a_table_with_owners_beside_another_run(command, calls, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "results" / "another").mkdir(parents=True)
    write_table(tmp_path / "rows.csv", 90)
    words = ["--dataset_path", tmp_path / "rows.csv", "--owner_column", "clinic", "--results_dir", tmp_path / "results",
             "--epochs", "1", "--no-plots", "--no-compare_alone", "--quiet"]  # fmt: skip
    assert command(words) == 0
    assert calls == {"make_parser": 1, "recognize": 1, "load_dataset": 1}
    write_table(tmp_path / "rows.csv", 91)
    assert command([*words, "--resume"]) == 2 and "the data differ" in capsys.readouterr().err


def test_data_that_older_formats_did_not_know_train_beside_another_run(tmp_path):
    (tmp_path / "results" / "another").mkdir(parents=True)
    header = "@relation r\n@attribute a numeric\n@attribute class {x,y}\n@data\n"
    (tmp_path / "rows.arff").write_text(header + "".join(f"{k % 7},{'xy'[k % 2]}\n" for k in range(90)))
    words = ["--dataset_path", tmp_path / "rows.arff", "--results_dir", tmp_path / "results", "--epochs", "1"]
    assert main.main([*words, "--no-plots", "--no-compare_alone", "--quiet"]) == 0


def test_only_the_last_result_is_kept_and_only_during_a_command():
    with restore_settings():
        first = compute_once("toy", 1, object)
        assert compute_once("toy", 1, object) is first
        assert compute_once("toy", 2, object) is not first and compute_once("toy", 1, object) is not first
        last = compute_once("toy", 1, object)
    with restore_settings():
        assert compute_once("toy", 1, object) is not last
    assert compute_once("toy", 1, object) is not compute_once("toy", 1, object)
