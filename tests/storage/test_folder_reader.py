"""The folder of a run: its paths, and its records as types."""

from __future__ import annotations

import math
import os
import subprocess
import sys

import pytest

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import MetricsLog, read_result, write_json
from decentralized.utils.errors import UsageError
from tests import ROOT


def test_paths_need_no_heavy_package():
    code = "import sys, decentralized.storage.folder_reader; print({'numpy', 'torch'} & set(sys.modules))"
    assert subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True) == "set()\n"


def test_first_stages_come_in_the_order_of_their_seeds(tmp_path):
    run = RunFolder(tmp_path)
    for seed in 10, 2:
        write_json(run.locate_seed(seed).stage1.config_path, {})
    run.locate_seed(3).stage1.path.mkdir(parents=True)
    found = [stage.path for stage in run.list_first_stages()]
    assert found == [tmp_path / "seed-2" / "stage1", tmp_path / "seed-10" / "stage1"]


def test_a_folder_without_metrics_is_no_stage(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    for path in (tmp_path, tmp_path / "pipe", "/dev/null", "a\0b", "\ud800"):
        with pytest.raises(UsageError, match="results/NAME/stage1"):
            RunFolder(path).read_evaluations()
    stage = RunFolder(tmp_path)
    write_json(stage.config_path, {})
    with pytest.raises(UsageError, match="has no metrics.jsonl: train it again with --overwrite"):
        stage.read_evaluations()
    MetricsLog(stage.metrics_path).append({"round": 0})
    assert stage.read_evaluations() == [{"round": 0}] and stage.read_result() is None


def test_a_result_is_read_by_the_name_of_its_metric(tmp_path):
    stage, metric = RunFolder(tmp_path), {"name": "rmse", "higher_is_better": False, "unit": "m"}
    summary = {"metric": metric, "test_rmse": 2.0, "worker_test_rmse": [1, None], "rounds": 7, "epochs": 1}
    write_json(stage.summary_path, summary)
    result = stage.read_result()
    assert (result.value, result.rounds_trained, result.workers_N[0]) == (2.0, 7, 1) and math.isnan(result.seconds)
    with pytest.raises(UsageError, match="summary.json is damaged .it has no 'seconds'"):
        read_result(stage)
    write_json(stage.summary_path, summary | {"test_rmse": "2"})
    with pytest.raises(UsageError, match="summary.json is damaged .test_rmse is not a number"):
        stage.read_result()


def test_the_lds_is_read_of_one_run_and_of_seeds(tmp_path):
    run = RunFolder(tmp_path)
    assert run.read_lds() == {}
    write_json(run.audit_path, {"methods": {"a": {"lds": 0.5}, "b": {"lds": {"mean": 0.5, "values": [0.25, 0.75]}}}})
    assert run.read_lds() == {"a": (0.5, []), "b": (0.5, [0.25, 0.75])}
