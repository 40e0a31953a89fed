"""The manual's command for a GPU, shrunk, on the simulated device."""

import re

import pytest

from decentralized import main_pruned
from tests import ROOT
from tests.command import load
from tests.gpu.stand_in import stand_in
from tests.own_process import in_own_process


def run_command(folder, smaller):
    [command] = re.findall(r"main_pruned.py (.*--device cuda.*)", (ROOT / "docs/manual/experiment.md").read_text())
    words = f"{command} --dataset_name digits --no-download {smaller} --no-plots --run_name run".split()
    with stand_in() as log:
        assert main_pruned.main([*words, "--results_dir", folder]) == 0
    return log


@pytest.mark.slow
@in_own_process
def test_it_ends_in_a_stage_2_even_if_no_harm_is_found(tmp_path):
    run_command(tmp_path, "--model mlp --max_train 300 --epochs 2")
    comparison = load(tmp_path / "run" / "comparison.json")
    assert comparison["no_harm"] and comparison["saved"]["samples"] == [300, 240]


@pytest.mark.slow
@pytest.mark.parametrize("network", ["", "--model resnet_quick"], ids=["its own ResNet", "resnet_quick"])
@in_own_process
def test_both_stages_replay_a_graph_of_a_resnet(network, tmp_path):
    smaller = "--num_workers 2 --no-dirichlet --max_train 40 --batch_size 8 --val_fraction 0.03 --epochs 1"
    log = run_command(tmp_path, f"{network} {smaller} --eval_every 100 --stage2_epochs 1 --no-control")
    stages = sorted((tmp_path / "run").glob("stage*"))
    assert [load(stage / "config.json")["execution"]["engine"] for stage in stages] == ["graph", "graph"]
    assert log.kernels["graph"] >= 4 and log.errors == []
