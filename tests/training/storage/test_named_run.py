"""A command that continues or scores the run under --run_name takes its settings for all flags that are omitted."""

import shutil

import pytest

import decentralized as dl
from decentralized import main, main_pruned
from tests.command import load, refused

CHOSEN = "--model linear --lr 0.07 --mode all --num_workers 2 --max_train 100 --epochs 1 --no-plots --quiet".split()


@pytest.fixture
def named(tmp_path):
    return ["--results_dir", str(tmp_path), "--run_name", "run"]


def read_config(stage):
    return load(stage / "config.json")["config"]


def test_more_epochs_and_a_pruning_need_only_the_name(tmp_path, named):
    assert main.main([*named, *CHOSEN]) == 0
    assert main.main([*named, "--resume", "--epochs", "2"]) == 0
    assert main_pruned.main([*named, "--pruning_algorithm", "random", "--train_ratio", "0.5"]) == 0
    for stage in ("stage1", "stage2_random_0.5"):
        config = read_config(tmp_path / "run" / stage)
        assert (config["model"], config["lr"], config["mode"], config["epochs"]) == ("linear", 0.07, "all", 2)


def test_a_given_flag_must_agree(named, capsys):
    assert main.main([*named, *CHOSEN]) == 0
    assert "different --lr" in refused(capsys, main.main([*named, "--resume", "--lr", "0.05"]))


@pytest.mark.parametrize("command, flags", [(main, []), (main_pruned, ["--stage", "1"])])
def test_a_command_that_replaces_stage_1_takes_nothing(tmp_path, named, command, flags):
    assert main.main([*named, *CHOSEN]) == 0
    assert command.main([*named, *flags, "--overwrite", *"--model mlp --max_rounds 1 --no-plots --quiet".split()]) == 0
    config = read_config(tmp_path / "run/stage1")
    assert (config["lr"], config["mode"], config["num_workers"]) == (0.05, "ring", 8)


def test_all_seeds_go_on(tmp_path, named):
    assert main.main([*named, *CHOSEN, "--seed", "3", "--seeds", "2"]) == 0
    assert main.main([*named, "--resume", "--epochs", "2"]) == 0
    stages = sorted(tmp_path.glob("run/*/stage1"))
    assert [(stage.parent.name, read_config(stage)["epochs"]) for stage in stages] == [("seed-3", 2), ("seed-4", 2)]


def test_a_moved_run_goes_on_where_it_lies(tmp_path, named, monkeypatch):
    assert main.main([*named, *CHOSEN]) == 0
    (tmp_path / "results").mkdir()
    (tmp_path / "run").rename(tmp_path / "results/moved")
    monkeypatch.chdir(tmp_path)
    assert main.main(["--run_name", "moved", "--resume", "--epochs", "2"]) == 0
    assert read_config(tmp_path / "results/moved/stage1")["epochs"] == 2 and not (tmp_path / "moved").exists()


@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_python_keeps_the_data_and_the_network(tmp_path):
    path = tmp_path / "rows.csv"
    path.write_text("x,label\n" + "".join(f"{row / 7},{'ab'[row > 30]}\n" for row in range(60)))
    place = {"results_dir": tmp_path, "run_name": "run", "quiet": True}
    dl.train(path, model="linear", workers=2, epochs=1, **place)
    config = dl.train(epochs=2, **place).config
    assert [config[name] for name in ("dataset_name", "model", "num_workers", "epochs")] == ["table", "linear", 2, 2]


def list_stages(folder):
    return sorted(path.relative_to(folder).as_posix() for path in folder.rglob("stage*"))


def test_one_named_seed_goes_on_alone(tmp_path, named, capsys):
    assert main.main([*named, *CHOSEN, "--seed", "0", "--seeds", "2"]) == 0
    assert "--run_name run/seed-1" in refused(capsys, main.main([*named, "--resume", "--seed", "1"]))
    assert main.main([*named[:-1], "run/seed-1", "--resume", "--epochs", "2"]) == 0
    assert [read_config(stage)["epochs"] for stage in sorted(tmp_path.glob("run/*/stage1"))] == [1, 2]
    assert not list(tmp_path.glob("run/*/seed-*"))


def test_seeds_that_had_not_begun_are_trained(tmp_path, named):
    assert main.main([*named, *CHOSEN, "--seed", "5", "--seeds", "3"]) == 0
    for seed in (6, 7):
        shutil.rmtree(tmp_path / f"run/seed-{seed}")
    assert main.main([*named, "--resume"]) == 0
    assert list_stages(tmp_path / "run") == [f"seed-{seed}/stage1" for seed in (5, 6, 7)]


def test_a_grid_needs_only_its_varied_flags(tmp_path, named, capsys):
    assert main.main([*named, *CHOSEN, "--alpha", "1", "2", "--threads", "1"]) == 0
    assert "run is a grid" in refused(capsys, main.main([*named, "--resume"]))
    assert main.main([*named, *"--alpha 1 2 3 --threads 1 --no-plots".split()]) == 0
    configs = [read_config(tmp_path / stage) for stage in list_stages(tmp_path)]
    assert [(one["alpha"], one["model"], one["lr"]) for one in configs] == [(k, "linear", 0.07) for k in (1, 2, 3)]


def test_resume_finishes_the_last_pruning(tmp_path, named):
    assert main_pruned.main([*named, *CHOSEN, "--pruning_algorithm", "random", "--train_ratio", "0.5"]) == 0
    (tmp_path / "run/stage2_random_0.5/summary.json").unlink()
    assert main_pruned.main([*named, "--resume"]) == 0
    assert list_stages(tmp_path / "run") == ["stage1", "stage2_random_0.5"]
    assert (tmp_path / "run/stage2_random_0.5/summary.json").is_file()
