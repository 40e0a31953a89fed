"""Diverged runs and lists of samples, in the table of runs and in warnings."""

import subprocess
import sys

import pytest

from decentralized import main
from decentralized.visualization import runs
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.command import arguments, refused, train


def test_a_diverged_run_is_not_called_unfinished(tmp_path, capsys):
    assert "training loss" in refused(capsys, main.main(arguments(tmp_path, "--lr", "1e14")))
    assert [row.progress for row in runs.find_runs(tmp_path)] == ["diverged"]
    assert "The training diverged" in write_report(tmp_path / "run").read_text()
    train(tmp_path, "--overwrite")
    assert [row.progress for row in runs.find_runs(tmp_path)] == [""]


@pytest.mark.filterwarnings("ignore:.*ids are not training samples")
def test_a_list_of_kept_samples_is_a_setting_and_does_not_follow_flipped_labels(tmp_path, capsys):
    (tmp_path / "half.txt").write_text("\n".join(map(str, range(0, 1400, 2))))
    train(tmp_path, name="all")
    train(tmp_path, "--keep_samples", tmp_path / "half.txt", name="half")
    assert "half.txt" in runs.table(runs.find_runs(tmp_path))
    assert "each seed flips" not in capsys.readouterr().err
    train(tmp_path, "--keep_samples", tmp_path / "half.txt", "--flip_labels", "0.2", "--seeds", "2", name="seeds")
    assert "each seed flips other labels" in capsys.readouterr().err


@pytest.mark.slow
def test_the_plot_command_runs_as_a_script(tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONPATH", raising=False)
    run = train(tmp_path).parent
    subprocess.run([sys.executable, ROOT / "visualization/plot_utils.py", run, "--loss"], cwd=tmp_path, check=True)
    assert (run / "loss.png").is_file()
