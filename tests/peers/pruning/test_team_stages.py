"""The figures, the table of runs and the report read a team's pruning as they read a simulated one."""

import contextlib
import shutil

import pytest

import decentralized as dl
from decentralized.peers.pruning.stored_prunings import summarize_prunings
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.visualization import plot_command
from decentralized.visualization.plot_utils import draw_stage_losses
from decentralized.visualization.reading.run_rows import find_runs
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.command import load, refused

CORRECTED = "pruning_relabel_by_judge_continued"


def copy_owner(name, tmp_path):
    return shutil.copytree(next(ROOT.glob(f"tests/released/*/{name}/bonn")), tmp_path / "results" / "bonn")


def list_curves(folder):
    lines = draw_stage_losses(folder, has_both=True).axes[0].lines
    return {line.get_label(): line.get_xdata() for line in lines if line.get_label()[0] != "_"}


@pytest.mark.slow
def test_a_stored_pruning_is_drawn_with_its_control_by_any_of_its_folders(tmp_path, capsys):
    run = copy_owner("pruned", tmp_path)
    pruning = run / "pruning_if_auto"
    samples = load(pruning / "verdict.json")["team"]["training_samples"]
    kept = f"{100 * samples[1] / samples[0]:.4g} % kept"
    names = ["stage 1: all samples", f"stage 2: random, {kept}", f"stage 2: IF (triage), {kept}"]
    for folder in run, pruning, pruning / "pruned":
        assert list(list_curves(folder)) == names
    with contextlib.chdir(pruning):
        assert plot_command.main(["."]) == 0
    assert (pruning / "loss.png").is_file() and not (run / "loss.png").exists()
    assert plot_command.main([str(run)]) == 0 and (run / "loss.png").is_file()
    assert "test accuracy" in repr(dl.open(pruning / "random"))
    assert plot_command.main([str(run / "stage1"), str(pruning / "pruned"), "--out", str(tmp_path / "a.png")]) == 0

    (pruning / "loss.png").unlink(missing_ok=True)
    assert "Your losses before and after" in write_report(pruning).read_text()


@pytest.mark.slow
def test_a_continued_correction_begins_where_stage_1_ends(tmp_path):
    curves = list_curves(copy_owner("judged_team", tmp_path))
    stage1, *later = curves.values()
    assert all(epochs[0] == stage1[-1] for epochs in later)
    assert ["for as many steps" in name for name in curves] == [False, True, False]


def test_the_figure_has_the_results_and_the_verdict_of_the_team(tmp_path):
    pruning = copy_owner("pruned", tmp_path) / "pruning_if_auto"
    verdict = load(pruning / "verdict.json")
    write_json(pruning / "verdict.json", verdict | {"is_by_label_check": True})
    figure = draw_stage_losses(pruning)
    stage1, pruned, random = verdict["team"]["accuracies"]
    assert [line.get_xdata()[0] for line in figure.axes[1].lines] == [stage1, random, pruned]
    assert f"{100 * verdict['over_random']['accuracy']['mean']:+.1f} points" in figure.get_label()
    assert "by label check" in figure.get_label() and "label check" in figure.legends[0].texts[2].get_text()
    assert "pruning by label check" in summarize_prunings(RunFolder(pruning.parent))[0].text


def test_the_table_of_runs_has_the_owners_results(tmp_path):
    run = copy_owner("judged_team", tmp_path)
    rows = {row.name: row for row in find_runs(run.parent)}
    assert list(rows) == ["bonn", f"bonn {CORRECTED}/all_samples", f"bonn {CORRECTED}/pruned"]
    first, control, corrected = rows.values()
    assert [first.mean, corrected.mean, control.mean] == load(run / CORRECTED / "verdict.json")["own"]["accuracies"]
    assert (corrected.config["pruning"], corrected.rounds, control.is_control) == ("relabel", 2 * first.rounds, True)


def test_a_pruning_without_a_verdict_is_unfinished_and_a_damaged_one_is_named(tmp_path, capsys):
    run = copy_owner("pruned", tmp_path)
    verdict = run / "pruning_if_auto" / "verdict.json"
    verdict.write_text('{"team": 1}')
    assert "verdict.json" in refused(capsys, plot_command.main([str(run), "--loss"]))
    verdict.unlink()
    assert [row.progress for row in find_runs(run)] == ["", "unfinished", "unfinished"]


def test_a_simulated_run_of_such_a_name_is_no_team_stage(tmp_path):
    assert not RunFolder(tmp_path / "pruning_if_auto" / "pruned").is_stage2
