"""Weights are found wherever a training script has put them in its checkpoint."""

import pytest
import torch

from decentralized.networks.weight_files import read_state
from decentralized.utils.errors import UsageError

STATE = {"module.fc.weight": torch.ones(2, 3)}
OPTIMIZER = {"state": {0: {"momentum_buffer": torch.zeros(2, 3)}}, "param_groups": []}


def test_weights_among_other_tensors(tmp_path):
    others = {"opt": OPTIMIZER, "loss": torch.tensor(0.1), "rng": torch.get_rng_state()}
    torch.save({**others, "best": {"params": STATE}}, tmp_path / "a.pt")
    assert list(read_state(tmp_path / "a.pt")) == ["fc.weight"]


def test_several_networks_are_named(tmp_path):
    torch.save({"student": STATE, "teacher": STATE}, tmp_path / "a.pt")
    with pytest.raises(UsageError, match="student.*teacher"):
        read_state(tmp_path / "a.pt")
