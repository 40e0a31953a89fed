"""The table of runs: what differs, how good, at what cost; filters, sorting, CSV, and an index that links reports."""

from __future__ import annotations

import csv
import json
import math
import shutil
from pathlib import Path
from urllib.parse import unquote

import pytest
from matplotlib.figure import Figure

from decentralized import main, main_pruned
from decentralized.storage.run_files import read_json, write_json
from decentralized.visualization.drawing.style import save
from decentralized.visualization.reading.run_rows import differing, find_best, find_runs
from decentralized.visualization.report import write_report
from decentralized.visualization.run_table import write_index
from decentralized.visualization.runs import main as command, sorted_by
from tests.visualization.report.test_report import Page

WORDS = "--model mlp --num_workers 4 --max_train 400 --val_fraction 0.2 --quiet".split()


@pytest.fixture(scope="module")
def results(tmp_path_factory) -> Path:
    """A run, one of two seeds in a folder below, and one that was pruned."""
    folder = tmp_path_factory.mktemp("results")
    where = ["--results_dir", str(folder), "--run_name"]
    assert main.main([*WORDS, *where, "a", "--epochs", "2", "--no-plots"]) == 0 and write_report(folder / "a").is_file()
    below = ["--results_dir", str(folder / "below"), "--run_name", "b", "--no-plots"]
    assert main.main([*WORDS, *below, "--epochs", "2", "--seeds", "2", "--lr", "0.1"]) == 0
    pruning = ["--pruning_algorithm", "random", "--train_ratio", "0.5", "--no-plots"]
    audit = ["--audit", "--audit_groups", "4", "--methods", "delete", "random"]
    assert main_pruned.main([*WORDS, *where, "c", "--epochs", "1", "--mode", "all", *pruning, *audit]) == 0
    return folder


def test_a_row_a_run_and_its_seeds_together(results):
    rows = {row.name: row for row in find_runs(results)}
    assert list(rows) == ["a", "below/b", "c", "c stage2_random_0.5"]
    assert rows["a"].mean == read_json(results / "a" / "stage1" / "summary.json")["test_accuracy"]
    seeds = [read_json(results / f"below/b/seed-{s}/stage1/summary.json") for s in (0, 1)]
    both = [summary["test_accuracy"] for summary in seeds]
    assert rows["below/b"].mean == pytest.approx(sum(both) / 2)
    assert rows["below/b"].deviation == pytest.approx(abs(both[0] - both[1]) / math.sqrt(2))
    assert rows["below/b"].bytes == seeds[0]["bytes"]
    assert rows["c"].best[0] == "delete" and rows["c"].lds["random"] == rows["c"].lds["random"]
    assert rows["c stage2_random_0.5"].config["kept"] == 0.5


def test_only_what_differs_has_a_column(results):
    assert differing(find_runs(results)) == ["mode", "epochs", "lr", "pruning", "kept"]


def test_runs_that_trained_alike_do_not_differ(results, tmp_path):
    """How they were scored, and with how much memory, is no difference; how they were pruned is one of the pruned."""
    settings = {"memory_gb": 1.0, "val_folds": 3, "prune_steps": 2, "dice_hops": 2, "checkpoint_every": 5,
                "target": "consensus", "stage2_epochs": 3.0, "log": ["tensorboard"], "ledger": "signed"}  # fmt: skip
    for name in ("one", "other"):
        shutil.copytree(results / "c", tmp_path / name)
    for path in (tmp_path / "other").glob("*/config.json"):
        record = read_json(path)
        assert settings.keys() <= record["config"].keys()
        write_json(path, {**record, "config": record["config"] | settings})
    rows = find_runs(tmp_path)
    assert differing([row for row in rows if row.config["pruning"] is None]) == []
    assert differing([row for row in rows if row.config["pruning"]]) == ["prune_steps", "val_folds"]


def test_rows_are_chosen_and_sorted(results, capsys):
    assert command([str(results), "--where", "lr=0.10", "mode=ring"]) == 0
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == ["run", "below/b"]
    rows = find_runs(results)
    means = [row.mean for row in sorted_by(rows, "accuracy", reverse=True)]
    assert means == sorted(means, reverse=True)
    assert sorted_by(rows, "accuracy", reverse=False) == sorted_by(rows, "accuracy", reverse=True), "the best is first"
    assert sorted_by(rows, "LDS", reverse=False)[0].name == "c"  # those without an audit are last
    assert [row.name for row in sorted_by(rows, "lr", reverse=True)][0] == "below/b"


@pytest.mark.parametrize(
    ("words", "said"),
    [(["--where", "mod=ring"], "did you mean 'mode'"), (["--where", "mode"], "setting=value"),
     (["--where", "lr=7"], "none of the 4 runs"), (["--sort", "accurcy"], "did you mean 'accuracy'"),
     (["--columns", "run", "epoch"], "did you mean 'epochs'"), (["--columns", "zzz"], "choose from run, data")],
)  # fmt: skip
def test_what_is_not_there_is_one_line(results, words, said, capsys):
    assert command([str(results), *words]) == 2
    error = capsys.readouterr().err
    assert said in error and error.count("\n") == 1


def test_folders_without_runs_are_one_line(tmp_path, capsys):
    assert command([str(tmp_path)]) == 2 and command([str(tmp_path / "nowhere")]) == 2
    assert "python main.py makes one" in capsys.readouterr().err


def test_the_table_says_what_was_measured_and_counts_a_run_once(results, capsys):
    assert command([str(results), "--where", "mode=ring"]) == 0
    head, *lines = capsys.readouterr().out.splitlines()
    assert "test accuracy" in head and "epochs" not in head
    assert [line.split()[0] for line in lines] == ["a", "below/b"], "not the model that is trained alone beside a"
    assert command([str(results)]) == 0
    assert "1.0" not in capsys.readouterr().out.split(), "epochs are whole numbers"


def test_the_best_run_is_marked(results, tmp_path):
    picture = save(Figure(figsize=(1, 1)), tmp_path / "plot.png")
    rows = find_runs(results)
    page = write_index(tmp_path / "index.html", rows, "results", picture).read_text()
    best = max(rows, key=lambda row: row.mean)
    assert f"{100 * best.mean:.1f} % ★" in page.replace(f" ± {100 * best.deviation:.1f}", "")
    assert "data:image/png" in page


def test_columns_are_chosen_and_ordered(results, tmp_path, capsys):
    words = [str(results), "--where", "lr=0.1", "--columns", "seeds", "lr", "accuracy", "data", "run"]
    assert command(words) == 0
    head, line = capsys.readouterr().out.splitlines()
    assert head.split() == ["seeds", "lr", "test", "accuracy", "data", "run"]
    assert line.split()[:2] == ["2", "0.1"] and line.split()[-2:] == ["digits", "below/b"]
    assert command([*words, "--table", str(tmp_path / "t.md"), "--html", str(tmp_path / "t.html")]) == 0
    assert (tmp_path / "t.md").read_text().startswith("| Seeds | Learning rate | Test accuracy (%) | Data | Run |")
    page = (tmp_path / "t.html").read_text()
    assert page.index(">seeds<") < page.index(">lr<") < page.index(">run<") and ">rounds<" not in page


def test_the_recorded_data_decide_which_runs_compete(results, tmp_path):
    for name in ("one", "other"):
        shutil.copytree(results / "a", tmp_path / name)
    assert len(find_best(find_runs(tmp_path))) == 2
    record = read_json(tmp_path / "other/stage1/config.json")
    record["identity"]["data"]["test_inputs"] = "0" * 64
    write_json(tmp_path / "other/stage1/config.json", record)
    assert "★" not in write_index(tmp_path / "index.html", find_runs(tmp_path), "results").read_text()


def test_csv_has_every_setting_in_all_digits(results, tmp_path):
    assert command([str(results), "--csv", str(tmp_path / "runs.csv")]) == 0
    with open(tmp_path / "runs.csv") as file:
        lines = {line["run"]: line for line in csv.DictReader(file)}
    assert float(lines["a"]["mean"]) == read_json(results / "a/stage1/summary.json")["test_accuracy"]
    assert lines["a"]["deviation"] == "" and lines["a"]["num_workers"] == "4"
    assert float(lines["c"]["LDS delete"]) == read_json(results / "c/audit.json")["methods"]["delete"]["lds"]


def test_the_index_links_the_reports_that_are_there(results, tmp_path):
    index = results / "index.html"
    assert command([str(results), "--html", str(index)]) == 0
    page = Page(index)
    links = [link["href"] for link in page.all("a") if not link["href"].startswith("#")]
    assert links == ["./a/report.html"] and (results / links[0]).is_file()
    index.unlink()


def test_a_run_that_has_not_ended_and_one_that_is_damaged(results, tmp_path, capsys):
    stage = tmp_path / "open" / "stage1"
    stage.mkdir(parents=True)
    (stage / "metrics.jsonl").write_text(json.dumps({"round": 0}) + "\n")
    assert command([str(tmp_path)]) == 0
    assert "unfinished" in capsys.readouterr().out
    write_json(stage / "summary.json", {"test_accuracy": "high"})
    assert command([str(tmp_path)]) == 2
    assert "summary.json" in capsys.readouterr().err


def test_names_that_addresses_and_folders_do_not_like(results, tmp_path):
    """A run called like a seed hides no other; addresses are quoted; '.' has the name of its folder."""
    for name in ("x#1", "p%20q", "javascript:alert(1)", "seed-5"):
        shutil.copytree(results / "a", tmp_path / name)
    assert {row.name for row in find_runs(tmp_path)} == {"x#1", "p%20q", "javascript:alert(1)", "seed-5"}
    index = tmp_path / "index.html"
    assert command([str(tmp_path), "--html", str(index)]) == 0
    links = [link["href"] for link in Page(index).all("a") if not link["href"].startswith("#")]
    assert all(link.startswith("./") and (tmp_path / unquote(link)).is_file() for link in links) and len(links) == 4
    assert "./x%231/report.html" in links


def test_the_number_of_seeds_is_that_of_the_runs(results, tmp_path, capsys):
    assert command([str(results), "--where", "seeds=2"]) == 0
    assert "below/b" in capsys.readouterr().out
    assert command([str(results), "--csv", str(tmp_path / "runs.csv")]) == 0
    head = (tmp_path / "runs.csv").read_text().splitlines()[0].split(",")
    assert len(head) == len(set(head))
