"""``--list`` and ``--job``: jobs in any order give the experiment that one command would have made."""

import shlex
import sys

import pandas as pd
import pytest

from decentralized import main, main_pruned
from decentralized.experiments.pruning_grid import plan_experiment
from decentralized.experiments.training_grid import plan_grid
from tests.command import refused

SMALL = "--num_workers 2 --max_train 120 --min_shard 2 --epochs 1 --threads 1 --quiet --no-plots".split()
IDEAS = """
print("echo this line is no job")

def first(table, keep):
    return table.index[:keep]
"""


def list_jobs(script, words, capsys):
    capsys.readouterr()
    assert script.main([*words, "--list"]) == 0
    return [shlex.split(line)[2:] for line in capsys.readouterr().out.splitlines()]


def list_models(folder):
    return {path: path.stat().st_mtime_ns for path in folder.rglob("model.safetensors")}


def read_table(folder):
    table = pd.read_csv(folder / "table.csv")
    return table[[column for column in table if "seconds" not in column]]


@pytest.mark.slow
@pytest.mark.parametrize("script, flags", [(main, []), (main_pruned, ["--pruning_algorithm", "random"])])
def test_after_jobs_in_reverse_the_command_only_writes_its_table(script, flags, tmp_path, capsys):
    words = [*SMALL, "--model", "mlp", "--lr", "0.02", "0.1", "--seeds", "2", "--results_dir", str(tmp_path), *flags]
    words += ["--train_ratio", "0.5"] if flags else []
    name = "it's $(a) sweep"
    jobs = list_jobs(script, [*words, "--run_name", name], capsys)
    assert len(jobs) == 4 and not list(tmp_path.iterdir())
    for job in [*reversed(jobs), jobs[0]]:
        assert script.main(job) == 0
    models = list_models(tmp_path)
    assert not list(tmp_path.rglob("table.csv"))

    assert script.main([*words, "--run_name", name]) == 0
    assert list_models(tmp_path) == models
    assert script.main([*words, "--run_name", "whole"]) == 0
    pd.testing.assert_frame_equal(read_table(tmp_path / name), read_table(tmp_path / "whole"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "script, make_plan, flags",
    [
        (main, plan_grid, "--model cnn_quick mlp_table --protocol gossip fedavg --max_rounds 1"),  # shares SGD
        (main_pruned, plan_experiment, "--model mlp --protocol fedavg gossip --mode ring all --stage 1"),  # twins
    ],
)
def test_the_first_job_does_not_change_the_others(script, make_plan, flags, tmp_path):
    words = [*SMALL, *flags.split(), "--results_dir", str(tmp_path), "--run_name", "sweep"]
    before = [cell.config for cell in make_plan(words).cells]
    assert script.main([*words, "--job", "1"]) == 0
    after = [cell.config for cell in make_plan(words).cells]
    assert [(one.run_name, one.changing_results()) for one in after] == [
        (one.run_name, one.changing_results()) for one in before
    ]


@pytest.mark.slow
def test_the_seeds_of_one_setting_are_jobs_too(tmp_path, capsys):
    words = [*SMALL, "--model", "mlp", "--seeds", "2", "--results_dir", str(tmp_path)]
    for job in reversed(list_jobs(main, words, capsys)):
        assert main.main(job) == 0
    models = list_models(tmp_path)
    assert main.main([*words, "--resume"]) == 0
    assert len(models) == 2 and list_models(tmp_path) == models


def test_the_list_has_the_program_as_typed_and_nothing_that_own_files_print(tmp_path, monkeypatch, capsys):
    (tmp_path / "my ideas.py").write_text(IDEAS)
    words = ["--selection", "top", "my ideas.py:first", "--train_ratio", "0.5"]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["../main_pruned.py", *words, "--list"])
    monkeypatch.setattr(sys, "orig_argv", ["python3", *sys.argv])
    assert main_pruned.main() == 0
    assert capsys.readouterr().out == f"python3 ../main_pruned.py {shlex.join(words)} --job 1\n"


@pytest.mark.parametrize(
    "words, message",
    [
        (["--lr", "0.1", "0.2", "--job", "3"], "numbers 1 to 2"),
        (["--lr", "0.1", "0.2", "--job", "0"], "numbers 1 to 2"),
        (["--lr", "0.1", "0.2", "--job", "1", "--list"], "contradict"),
        (["--lr", "0.1", "0.2", "--run_name", "a\nb", "--list"], "line break"),
        (["--job", "1"], "several values"),
        (["--list"], "several runs"),
    ],
)
def test_what_is_no_job_is_refused(words, message, tmp_path, capsys):
    assert message in refused(capsys, main.main([*words, "--results_dir", str(tmp_path)]))
