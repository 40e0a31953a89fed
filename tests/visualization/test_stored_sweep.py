"""What the former flag --sweep has stored still opens."""

import pytest

import decentralized as dl
from decentralized import main_pruned
from decentralized.storage.run_files import write_json
from decentralized.visualization import plot_command
from decentralized.visualization.reading.run_rows import differing, find_runs
from decentralized.visualization.report import write_report
from tests.command import load, read_files, refused

SWEEP = {
    "ratios": [0.95],
    "methods": {"random": {"test_accuracy": [0.8662952646239555], "test_accuracy_std": None}},
    "stage1": {"test_accuracy": 0.871866295264624},
    "metric": {"name": "accuracy", "higher_is_better": True, "unit": ""},
    "epochs": [2, 1],
}


@pytest.fixture
def swept(pruned_run, copy_run):
    """Return a run as --sweep 0.95 --methods random left it."""
    run = copy_run(pruned_run)
    for path in run.glob("comparison*"):
        path.unlink()
    for path in run.glob("*/config.json"):
        record = load(path)
        record["config"] |= {"sweep": [0.95], "methods": ["random"], "pruning_algorithm": None}
        write_json(path, record)
    write_json(run / "sweep.json", SWEEP)
    return run


@pytest.mark.slow
def test_a_sweep_has_its_figure_its_report_and_its_runs(swept, pruned_run, tmp_path):
    assert not plot_command.main([str(swept), "--plot", "sweep", "--out", str(tmp_path / "sweep.png")])
    assert (tmp_path / "sweep.png").read_bytes().startswith(b"\x89PNG")
    page = write_report(swept).read_text(encoding="utf-8")
    assert "95% kept" in page and "86.6" in page and "trained with 1 epoch instead of 2" in page
    assert dl.open(swept).summary == dl.open(swept / "stage1").summary
    assert "sweep" not in differing([*find_runs(swept), *find_runs(pruned_run)])


@pytest.mark.slow
def test_an_experiment_continues_a_sweep(swept, capsys):
    words = ["--results_dir", str(swept.parent), "--run_name", swept.name, "--no-plots", "--resume"]
    assert "add --pruning_algorithm random --train_ratio 0.95." in refused(capsys, main_pruned.main(words))
    before = read_files(swept / "stage2_random_0.95")
    assert main_pruned.main([*words, "--pruning_algorithm", "random", "--train_ratio", "0.95", "0.5"]) == 0
    assert read_files(swept / "stage2_random_0.95") == before and (swept / "stage2_random_0.5").is_dir()
