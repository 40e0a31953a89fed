"""A pruning that would leave a worker one sample also runs under BatchNorm."""

import pytest

from decentralized.storage.run_files import read_partition
from tests.command import prune

NETWORK = """from torch import nn
def build(outputs, shape):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, 24), nn.BatchNorm1d(24), nn.ReLU(), nn.Linear(24, outputs))
"""
SMALL_SHARDS = "--num_workers 6 --max_train 120 --alpha 0.5 --engine loop --pruning_algorithm if".split()

pytestmark = pytest.mark.filterwarnings("ignore")


def list_smallest_shards(folder):
    pruned = [stage for stage in folder.glob("stage2_*") if "noprune" not in stage.name]
    return [min(map(len, read_partition(stage))) for stage in pruned]


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize(
    "flags",
    [
        "--train_ratio 0.08 --model",
        "--train_ratio 0.08 --selection top --model",
        "--train_ratio 0.08 --selection cover --model",
        "--train_ratio 0.08 --selection ccs --model",
        "--train_ratio 0.08 --selection grow --model",
        "--train_ratio 0.08 --prune_scope global --model",
        "--train_ratio 0.05 --prune_scope global --selection top --prune_steps 4 --model",
        "--train_ratio 0.08 --model_B",
    ],
)
def test_stage_2_and_its_control_keep_two_samples(tmp_path, flags):
    (tmp_path / "net.py").write_text(NETWORK)
    folder = prune(tmp_path, *SMALL_SHARDS, *flags.split(), f"{tmp_path}/net.py:build")
    assert list_smallest_shards(folder) == [2, 2]


@pytest.mark.slow
def test_auto_leaves_two_samples_to_a_worker_with_wrong_labels(tmp_path):
    (tmp_path / "net.py").write_text(NETWORK)
    flags = "--train_ratio auto --epochs 10 --worker_flips 1 0 0 0 --engine loop --pruning_algorithm if".split()
    assert min(list_smallest_shards(prune(tmp_path, *flags, "--model", f"{tmp_path}/net.py:build"))) >= 2


@pytest.mark.slow
def test_other_networks_keep_one(tmp_path):
    assert list_smallest_shards(prune(tmp_path, *SMALL_SHARDS, "--train_ratio", "0.08")) == [1, 1]
