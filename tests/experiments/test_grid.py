"""Grids: every run is an ordinary run, what has ended is kept, what is wrong is said before anything is trained."""

from __future__ import annotations

import json
from pathlib import Path

import pandas as pd
import pytest

import decentralized as dl
from decentralized import main as train
from decentralized.experiments.cell_work import Trainings
from decentralized.experiments.training_grid import plan_grid
from decentralized.storage.run_files import read_json, write_json
from decentralized.training.grid import main
from decentralized.utils.errors import UsageError
from tests.visualization.report.test_report import Page

WORDS = "--model mlp --num_workers 4 --max_train 400 --epochs 1 --quiet".split()


@pytest.fixture(scope="module")
def grid(tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("grid")
    words = [*WORDS, "--results_dir", str(folder), "--lr", "0.02", "0.1", "--mode", "ring", "all"]
    assert main(words) == 0
    return folder / "grid"


@pytest.mark.slow
def test_each_run_is_what_main_makes_of_its_flags(grid, tmp_path):
    words = [*WORDS, "--lr", "0.1", "--mode", "all", "--results_dir", str(tmp_path), "--run_name", "alone"]
    assert train.main([*words, "--no-plots"]) == 0
    cell, alone = grid / "lr-0.1_mode-all" / "stage1", tmp_path / "alone" / "stage1"
    assert (cell / "model.safetensors").read_bytes() == (alone / "model.safetensors").read_bytes()
    assert {path.name for path in alone.iterdir()} <= {path.name for path in cell.iterdir()}


@pytest.mark.slow
def test_a_grid_leaves_a_table_a_picture_and_a_page(grid, capsys):
    assert {path.name for path in grid.iterdir()} == {
        "experiment.json", "table.csv", "table.tex", "grid.png", "index.html", "lr-0.02_mode-ring", "lr-0.02_mode-all",
        "lr-0.1_mode-ring", "lr-0.1_mode-all", "grid.png.caption.txt",
    }  # fmt: skip
    page = Page(grid / "index.html")
    links = [link["href"] for link in page.all("a") if not link["href"].startswith("#")]
    assert len(links) == 4 and all((grid / link).is_file() for link in links)
    accuracy = read_json(grid / "lr-0.1_mode-all" / "stage1" / "summary.json")["test_accuracy"]
    assert pd.read_csv(grid / "table.csv")["all samples mean"].iloc[-1] == pytest.approx(accuracy)
    assert dl.open(grid).table["test_accuracy"].iloc[-1] == accuracy


@pytest.mark.slow
def test_what_has_ended_is_kept_and_more_values_are_added(grid, capsys):
    words = [*WORDS, "--results_dir", str(grid.parent), "--lr", "0.02", "0.1", "0.05", "--mode", "ring", "all"]
    before = {path: path.stat().st_mtime_ns for path in grid.glob("*/stage1/model.safetensors")}
    assert main([*words, "--no-plots"]) == 0
    after = {path: path.stat().st_mtime_ns for path in grid.glob("*/stage1/model.safetensors")}
    assert len(before) == 4 and len(after) == 6 and before.items() <= after.items()
    shown = capsys.readouterr().out.splitlines()
    assert shown[1].split() == ["setting", "all", "samples"] and sum("%" in line for line in shown) == 6
    assert [len(pd.read_csv(grid / name)) for name in ("table.csv", "table-2.csv")] == [4, 6]


def test_a_run_that_cannot_be_trained_does_not_stop_the_others(tmp_path, capsys):
    words = [*WORDS, "--no-plots", "--results_dir", str(tmp_path), "--min_shard", "10", "101"]
    assert main(words) == 2
    assert (tmp_path / "grid" / "min_shard-10" / "stage1" / "summary.json").is_file()
    assert "min_shard-101: " in capsys.readouterr().err


@pytest.mark.slow
def test_an_interrupted_grid_goes_on(tmp_path, monkeypatch, capsys):
    words = [*WORDS, "--no-plots", "--results_dir", str(tmp_path), "--lr", "0.02", "0.1"]
    trained, real = [], Trainings.run_cell

    def interrupted(work, config):
        if trained:
            raise KeyboardInterrupt
        trained.append(real(work, config))

    monkeypatch.setattr(Trainings, "run_cell", interrupted)
    assert main(words) == 130 and "run the same command to continue" in capsys.readouterr().err
    monkeypatch.setattr(Trainings, "run_cell", real)
    first = tmp_path / "grid" / "lr-0.02" / "stage1" / "model.safetensors"
    made = first.stat().st_mtime_ns
    assert main(words) == 0 and first.stat().st_mtime_ns == made
    assert len(read_json(tmp_path / "grid" / "experiment.json")["runs"]) == 2


@pytest.mark.parametrize(
    ("words", "said"),
    [(["--lr", "0.1"], "a flag with several values"), (["--lrr", "0.1", "0.2"], "Did you mean --lr?"),
     (["--lr", "0.1", "-3"], "lr"), (["--lr", "0.1", "x"], "--lr x"), (["--threads", "1", "2"], "one value for the"),
     (["--run_name", "a", "b"], "one value for the whole"), (["0.1"], "neither a flag"),
     (["--mode", "ring", "rang"], "--mode rang"), (["--lr", "0.1", "0.2", "--cluster", "recipes"], "--list"),
     (["--seed", "0", "1", "--lr", "0.1", "0.2"], "one value")],
)  # fmt: skip
def test_what_is_wrong_is_one_line_before_anything_is_trained(words, said, tmp_path, capsys):
    assert main([*words, "--results_dir", str(tmp_path / "results")]) == 2
    error = capsys.readouterr().err
    assert said in error and error.count("\n") == 1 and not (tmp_path / "results").exists()


def test_flags_that_take_several_values_are_no_axes():
    cells = plan_grid("--scheduler multistep --milestones 1 2 --lr 0.1 0.2".split()).cells
    assert [cell.settings for cell in cells] == [{"lr": "0.1"}, {"lr": "0.2"}]
    assert all(cell.config.milestones == (1.0, 2.0) for cell in cells)
    cells = plan_grid(["--lr", "0.1", "0.2", "0.10", "--tf32", "True", "False"]).cells
    assert [cell.config.tf32 for cell in cells] == [True, False] * 2  # 0.1 and 0.10 are the same
    cells = plan_grid("--mode torus --torus 2 2 --num_workers 4 --lr 0.1 0.2".split()).cells
    assert all(cell.config.torus == (2, 2) for cell in cells)
    with pytest.raises(UsageError, match="fewer values"):
        plan_grid(["--lr", *(str(k) for k in range(1, 200)), "--wd", *(str(k) for k in range(1, 200))])


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_runs_elsewhere_are_the_same(grid, tmp_path):
    words = [*WORDS, "--results_dir", str(tmp_path), "--lr", "0.02", "0.1", "--mode", "ring", "all"]
    assert main([*words, "--cluster", "local:2", "--no-plots"]) == 0
    for path in sorted((tmp_path / "grid").glob("*/stage1/model.safetensors")):
        assert path.read_bytes() == (grid / path.relative_to(tmp_path / "grid")).read_bytes()
    assert len(json.loads((tmp_path / "grid" / "experiment.json").read_text())["runs"]) == 4


@pytest.mark.slow
def test_only_runs_of_these_settings_are_summed_up(grid, tmp_path, capsys):
    """Runs of an earlier grid in the folder, with another setting, are refused and not drawn; the reason is said."""
    words = [*WORDS, "--no-plots", "--results_dir", str(tmp_path), "--lr", "0.02", "0.1"]
    assert main(words) == 0
    assert main([*words, "0.05", "--batch_size", "8"]) == 2
    said = capsys.readouterr()
    assert "lr-0.02: the run" in said.err and "a different --batch_size" in said.err
    assert [run["folder"] for run in read_json(tmp_path / "grid/experiment-2.json")["runs"]] == ["lr-0.05"]
    assert main([*WORDS, "--results_dir", str(tmp_path / "none"), "--num_workers", "400", "500"]) == 2
    assert "num_workers-400: " in capsys.readouterr().err


def test_listed_commands_have_no_flags_of_the_grid(capsys):
    assert main("--lr 0.1 0.2 --list True --cluster local:2 --model mlp".split()) == 0
    for line in capsys.readouterr().out.splitlines():
        assert "cluster" not in line and "True" not in line and "--list" not in line


@pytest.mark.slow
def test_a_grid_inside_a_run_is_summed_up(tmp_path, capsys):
    words = [*WORDS, "--no-plots", "--results_dir", str(tmp_path), "--run_name", "nest"]
    assert train.main(words) == 0 and main([*words, "--lr", "0.02", "0.1"]) == 0
    assert pd.read_csv(tmp_path / "nest" / "experiment" / "table.csv")["lr"].tolist() == [0.02, 0.1]


@pytest.mark.slow
def test_a_stored_grid_without_the_record_of_an_experiment_goes_on(grid, copy_run):
    folder = copy_run(grid, "grid")
    for path in [*folder.glob("experiment*"), *folder.glob("table*")]:
        path.unlink()
    write_json(folder / "grid.json", {"axes": {}, "runs": []})
    before = {path: path.stat().st_mtime_ns for path in folder.glob("*/stage1/model.safetensors")}
    words = ["--results_dir", str(folder.parent), "--run_name", "grid", "--resume", "--no-plots"]
    assert main([*words, "--lr", "0.02", "0.1", "--mode", "ring", "all"]) == 0
    assert before == {path: path.stat().st_mtime_ns for path in folder.glob("*/stage1/model.safetensors")}
    assert len(dl.open(folder).table) == 4
