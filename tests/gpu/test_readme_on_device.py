"""README's command for a GPU, shrunk, on the simulated device."""

import re

import pytest

from decentralized import main_pruned
from tests import ROOT
from tests.command import load
from tests.gpu.stand_in import stand_in
from tests.own_process import in_own_process


@pytest.mark.slow
@in_own_process
def test_it_ends_in_a_stage_2_even_if_no_harm_is_found(tmp_path):
    [command] = re.findall(r"main_pruned.py (.*--device cuda.*)", (ROOT / "README.md").read_text())
    smaller = "--dataset_name digits --no-download --model mlp --max_train 300 --epochs 2 --no-plots --run_name run"
    with stand_in():
        assert main_pruned.main([*command.split(), *smaller.split(), "--results_dir", tmp_path]) == 0
    comparison = load(tmp_path / "run" / "comparison.json")
    assert comparison["no_harm"] and comparison["saved"]["samples"] == [300, 240]
