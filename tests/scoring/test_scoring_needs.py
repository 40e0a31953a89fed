"""Scoring holds few matrices, and the checks count what is really needed."""

from types import SimpleNamespace

import pytest
import torch
from torch.multiprocessing.reductions import StorageWeakRef
from torch.utils._python_dispatch import TorchDispatchMode

from decentralized.attribution.method import Options, score_samples
from decentralized.scoring.scoring_needs import check_disk, has_room_for_states, is_replayed, plan_for_methods
from decentralized.training.setup.memory_check import count_activation_bytes
from decentralized.training.trainer import train
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.runs import digits_job, recorded


class MatrixCounter(TorchDispatchMode):
    """Count the tensors of one size that are alive at the same time."""

    def __init__(self, size):
        super().__init__()
        self.size = size
        self.alive = set()
        self.peak = 0

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        result = func(*args, **(kwargs or {}))
        if isinstance(result, torch.Tensor) and result.numel() == self.size and all(result.stride()):
            self.alive = {ref for ref in self.alive if not ref.expired()} | {StorageWeakRef(result.untyped_storage())}
            self.peak = max(self.peak, len(self.alive))
        return result


@pytest.mark.slow
@pytest.mark.parametrize("method, most", [("if", 4), ("delete", 5), ("dice", 8)])
@pytest.mark.filterwarnings("ignore:scores of 'if' may be unreliable")
def test_methods_hold_few_matrices(method, most):
    job = digits_job(model="mlp", engine="loop", num_workers=4, max_train=100, batch_size=8, epochs=1)
    with MatrixCounter(4 * job.engine.layout.D) as counter:
        run = recorded(job)
        run.final()
        score_samples(method, run, Options(dice_rounds=2, delete_checkpoints=2))
    assert 3 <= counter.peak <= most


def test_activations_are_counted_without_the_weights():
    job = digits_job(model="mlp", dtype="float32")
    assert count_activation_bytes(job) == 4 * (64 + 64)  # the inputs of both layers


@pytest.mark.parametrize("settings", [{"protocol": "scaffold"}, {"protocol": "diloco", "local_steps": 2}])
def test_the_disk_is_asked_for_the_bytes_that_are_written(settings, tmp_path, monkeypatch):
    job = digits_job(model="mlp", num_workers=2, max_train=64, batch_size=16, epochs=9, **settings)
    train(job, tmp_path, snapshots=True)
    written = sum(path.stat().st_size for path in (tmp_path / "trajectory").iterdir())
    for share, has_room in (1.1, False), (1.3, True):
        monkeypatch.setattr("shutil.disk_usage", lambda _, share=share: SimpleNamespace(free=share * written))
        assert has_room_for_states(job, tmp_path) == has_room


@pytest.mark.parametrize(
    "methods, formula, has_snapshots",
    [("dice delete", "centred", False), ("dice cascade", "centred", True), ("delete", "published", True),
     ("el2n forgetting if", None, False)],
)  # fmt: skip
def test_stage_1_keeps_snapshots_only_for_methods_that_read_them(methods, formula, has_snapshots):
    config = PruningConfig(model="mlp", score_formula=formula)
    assert is_replayed(plan_for_methods(config, methods.split())) == has_snapshots


def test_a_disk_that_is_too_small_is_named_before_the_training(tmp_path, monkeypatch):
    job = digits_job(model="mlp", num_workers=2, max_train=64)
    check_disk(job, tmp_path / "stage1")
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=10_000))
    with pytest.warns(UserWarning, match="need about .* but only 10.* are free"):
        check_disk(job, tmp_path / "stage1")
