"""A changed step is noticed by what it computes: by stored runs, and by the scores that differentiate it."""

import pytest
import torch

from decentralized import main, main_pruned
from decentralized.data.core.batches import Samples
from decentralized.scoring.adjoint_check import check_adjoint
from decentralized.storage.run_files import write_json
from decentralized.utils.errors import WrongScores
from decentralized.workers import worker_vision
from decentralized.workers.optimizers import SGD, Adam, descend
from decentralized.workers.step_probe import is_same_result, probe_step
from tests.command import arguments, load, prune, train

OPTIMIZER = SGD(0.9, 5e-4)
PRUNING = ("--train_ratio", "0.8", "--no-control", "--pruning_algorithm")


def clip_values(parameters, gradients):
    return [gradient.clamp(-0.002, 0.002) for gradient in gradients]


def clip_norms(parameters, gradients):
    return [gradient * (10 / gradient.norm()).clamp(max=1) for gradient in gradients]


def add_penalty(parameters, gradients):
    return [gradient + 1e-3 * parameter.sign() for parameter, gradient in zip(parameters, gradients, strict=True)]


def change_gradients(patch, change):
    def changed(engine, optimizer, parameters, gradients, *others, **keywords):
        descend(engine, optimizer, parameters, change(parameters, gradients), *others, **keywords)

    patch.setattr(worker_vision, "descend", changed)


@pytest.mark.parametrize("optimizer, stored", [
    (OPTIMIZER, [0.4829993616507015, 0.1503696472980106, 0.145967013917009, -0.30612694925403494]),
    (Adam(), [-0.02758521472117977, 0.057452274692770235, -0.13953614121803498, 0.01015590862122736]),
], ids=["sgd", "adam"])  # fmt: skip
def test_the_probe_is_the_same_on_all_machines_and_in_all_versions(optimizer, stored):
    """Another result would refuse the stored runs of all users."""
    state = torch.get_rng_state()
    with torch.inference_mode():
        assert is_same_result(stored, probe_step(optimizer))
    assert torch.equal(state, torch.get_rng_state())


@pytest.mark.parametrize("optimizer", [SGD(), SGD(0.9, 0.1, nesterov=True), Adam(0.9, 0.1), Adam(decoupled=True)])
def test_the_adjoint_is_that_of_the_step(optimizer):
    assert check_adjoint(optimizer) is None


@pytest.mark.parametrize("change", [clip_values, clip_norms])
def test_clipping_changes_the_probe_and_misses_the_adjoint(monkeypatch, change):
    stored = probe_step(OPTIMIZER)
    change_gradients(monkeypatch, change)
    assert not is_same_result(stored, probe_step(OPTIMIZER))
    with pytest.raises(WrongScores, match="adjoint"):
        check_adjoint(OPTIMIZER)


def test_a_change_that_the_adjoint_follows_changes_only_the_probe(monkeypatch):
    stored, losses = probe_step(OPTIMIZER), Samples.training_losses
    with monkeypatch.context() as patch:
        change_gradients(patch, add_penalty)  # whose derivative is 0
        assert not is_same_result(stored, probe_step(OPTIMIZER))
    monkeypatch.setattr(Samples, "training_losses", lambda *given: losses(*given).square())
    assert not is_same_result(stored, probe_step(OPTIMIZER))
    check_adjoint(OPTIMIZER)


@pytest.mark.parametrize("change", [
    lambda _, gradients: [gradient + torch.randn_like(gradient) for gradient in gradients],
    lambda _, gradients: [*gradients[:7], 2 * gradients[7]],  # of a deeper network
], ids=["random", "failing"])  # fmt: skip
def test_any_changed_step_is_the_same_as_itself(monkeypatch, change):
    stored = probe_step(OPTIMIZER)
    change_gradients(monkeypatch, change)
    assert is_same_result(probe_step(OPTIMIZER), probe_step(OPTIMIZER))
    assert not is_same_result(stored, probe_step(OPTIMIZER))


@pytest.mark.slow
def test_a_changed_step_needs_a_new_stage_1_and_other_scores(tmp_path, monkeypatch, capsys):
    path = train(tmp_path) / "config.json"
    change_gradients(monkeypatch, clip_values)
    assert main_pruned.main(["--stage1_dir", str(path.parent), *PRUNING, "if"]) == 2
    assert f"python main.py --config {path} --run_name NEW" in capsys.readouterr().err
    assert main.main(arguments(tmp_path, "--resume")) == 2

    assert main.main(["--config", str(path), "--run_name", "new", "--results_dir", str(tmp_path), "--no-plots"]) == 0
    prune(tmp_path, *PRUNING, "if", name="new")
    assert main_pruned.main(arguments(tmp_path, *PRUNING, "cascade", name="new")) == 2
    assert "its adjoint was not" in capsys.readouterr().err

    write_json(path, {name: value for name, value in load(path).items() if name != "step_probe"})
    assert main.main(arguments(tmp_path, "--resume")) == 0
