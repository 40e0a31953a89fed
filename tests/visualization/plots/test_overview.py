"""The overview of a run, and its baseline: each worker alone."""

from pathlib import Path

import numpy as np
import pytest

from decentralized import main
from decentralized.storage.run_files import read_json, read_summary
from decentralized.visualization.plots.figures import draw_figures
from decentralized.visualization.reading.run_records import Records

FLAGS = "--max_train 300 --num_workers 4 --epochs 2 --model mlp --quiet --no-plots"


def train(folder: Path, *flags: str) -> Path:
    assert main.main([*FLAGS.split(), "--results_dir", str(folder), *flags]) == 0
    return folder / "run"


@pytest.mark.slow
def test_the_baseline_is_the_same_run_without_communication(tmp_path):
    run = train(tmp_path, "--run_name", "run", "--compare_alone")
    other = train(tmp_path / "other", "--run_name", "run", "--protocol", "local")
    alone, local = read_summary(run / "alone"), read_summary(other / "stage1")
    assert alone["worker_test_accuracy"] == local["worker_test_accuracy"] and not alone["has_consensus"]
    assert Records(run).alone == pytest.approx(alone["worker_test_accuracy"]) and Records(other).alone is None
    figure = draw_figures(run / "stage1")["overview"]
    assert [axes.get_title(loc="left")[:1] for axes in figure.axes] == ["1", "2", "3"]
    assert len(draw_figures(other / "stage1")["overview"].axes) == 2


@pytest.mark.slow
def test_the_baseline_follows_its_run(tmp_path):
    run = train(tmp_path, "--run_name", "run", "--compare_alone")
    written = (run / "alone" / "summary.json").stat().st_mtime_ns
    train(tmp_path, "--run_name", "run", "--compare_alone", "--resume")
    assert (run / "alone" / "summary.json").stat().st_mtime_ns == written
    train(tmp_path, "--run_name", "run", "--compare_alone", "--resume", "--epochs", "3")
    assert read_json(run / "alone" / "config.json")["config"]["epochs"] == 3
    train(tmp_path, "--run_name", "run", "--overwrite")
    assert not (run / "alone").exists()


@pytest.mark.slow
def test_each_seed_has_its_baseline(tmp_path):
    run = train(tmp_path, "--run_name", "run", "--compare_alone", "--seeds", "2")
    seeds = [read_summary(run / f"seed-{seed}" / "alone")["test_accuracy"] for seed in (0, 1)]
    assert seeds[0] != seeds[1]


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("flags", [("--protocol", "fedavg"), ("--num_workers", "70", "--min_shard", "1"),
                                   ("--mode", "star"), ("--mode", "grid"), ("--num_workers", "1")])  # fmt: skip
def test_any_run_has_an_overview(tmp_path, flags):
    figures = draw_figures(train(tmp_path, "--run_name", "run", *flags) / "stage1")
    if "1" in flags[:2]:
        assert "overview" not in figures
        return
    data = figures["overview"].axes[0]
    assert np.isfinite(data.get_xlim()).all() and ("server" in [text.get_text() for text in data.texts]) == (
        "fedavg" in flags
    )
