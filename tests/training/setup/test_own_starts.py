"""--init per_worker, where a network is always built with the same weights."""

import copy

import pytest
import torch
from safetensors.torch import save_file
from torch import nn

from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS


def make_module():
    torch.manual_seed(0)
    module = nn.Sequential(nn.Flatten(), nn.Linear(64, 8), nn.Linear(8, 8), nn.LayerNorm(8), nn.Linear(8, 10))
    module[1].requires_grad_(False)
    return module


def list_starts(monkeypatch, make, init="per_worker", **flags):
    monkeypatch.setitem(NETWORKS, "mine", lambda outputs, shape: make())
    job = build(Config(model="mine", init=init, num_workers=3, max_train=100, quiet=True, **flags))
    return [job.engine.layout.state_dict(row) for row in job.initial_ND]


@pytest.mark.parametrize("is_copied", [True, False])
def test_workers_differ_only_in_what_is_drawn_and_trained(is_copied, monkeypatch):
    module = make_module()
    starts = list_starts(monkeypatch, lambda: copy.deepcopy(module) if is_copied else module)
    assert len({start["2.weight"].numpy().tobytes() for start in starts}) == 3
    for start in starts:
        assert torch.equal(start["2.weight"].flatten().sort().values, module[2].weight.flatten().sort().values)
        assert torch.equal(start["1.weight"], module[1].weight) and start["3.weight"].eq(1).all()


def test_a_common_start_and_drawn_starts_are_not_shuffled(monkeypatch):
    assert torch.equal(list_starts(monkeypatch, make_module, "common")[0]["2.weight"], make_module()[2].weight)
    first, second, _ = list_starts(monkeypatch, lambda: nn.Sequential(nn.Flatten(), nn.Linear(64, 10)))
    assert first["1.weight"].max() != second["1.weight"].max()


def test_trained_weights_are_not_shuffled(monkeypatch, tmp_path):
    save_file(make_module().state_dict(), tmp_path / "trained.safetensors")
    with pytest.raises(UsageError, match="per_worker cannot act, because all workers start from trained weights"):
        list_starts(monkeypatch, make_module, weights=str(tmp_path / "trained.safetensors"))
