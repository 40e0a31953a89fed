"""A run's folder holds its frozen weights once, and its models open wherever the folder goes."""

import os
import shutil

import pytest
import safetensors.torch
import torch
from sklearn.datasets import load_digits
from torch import nn

import decentralized as dl
from decentralized.networks import load_model
from decentralized.utils.errors import UsageError
from tests.command import prune, train

FLAGS = ("--trainable", "head", "--pruning_algorithm", "random", "--train_ratio", "0.5")


@pytest.fixture(scope="module")
def pruned(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        yield prune(tmp_path_factory.mktemp("frozen"), *FLAGS)


def locate_models(run):
    return run / "stage1" / "model.safetensors", run / "stage2_random_0.5" / "model.safetensors"


def assert_equal(model, other):
    torch.testing.assert_close(model.state_dict(), other.state_dict(), rtol=0, atol=0)


def test_frozen_weights_are_stored_once(pruned, copy_run):
    first, second = locate_models(copy_run(pruned))
    whole, own = map(safetensors.torch.load_file, (first, second))
    assert len(own) == 2 < len(whole)
    state = load_model(second).state_dict()
    assert all(torch.equal(state[name], tensor) for name, tensor in (whole | own).items())
    assert not any(torch.equal(whole[name], own[name]) for name in own)


def test_the_first_model_stands_alone_and_a_pruned_one_says_what_it_needs(pruned, tmp_path):
    first, second = locate_models(pruned)
    assert_equal(load_model(shutil.copy(first, tmp_path)), load_model(first))
    with pytest.raises(UsageError, match="copy the whole folder of the run"):
        load_model(shutil.copy(second, tmp_path))


@pytest.mark.slow
def test_a_pruned_model_outlives_its_first_stage(pruned, copy_run, tmp_path):
    second = locate_models(copy_run(pruned))[1]
    before = load_model(second)
    train(tmp_path, "--trainable", "head", "--seed", 1, "--overwrite")  # with other frozen weights
    assert_equal(load_model(tmp_path / "run/replaced-1/stage2_random_0.5/model.safetensors"), before)


def test_an_earlier_result_keeps_its_pruned_model(pruned, copy_run, tmp_path):
    before = load_model(locate_models(copy_run(pruned))[1])
    prune(tmp_path, *FLAGS, "--epochs", 3, "--resume", "--stage", 1)
    assert_equal(load_model(locate_models(tmp_path / "run" / "epochs-2")[1]), before)


@pytest.mark.slow
def test_a_run_starts_from_a_pruned_model(pruned, tmp_path):
    second = locate_models(pruned)[1]
    stage = train(tmp_path, "--weights", second, "--lr", 1e-12)
    torch.testing.assert_close(*(load_model(file).state_dict() for file in (stage / second.name, second)))


@pytest.mark.skipif(os.name != "posix", reason="needs the permissions of POSIX")
def test_whoever_may_read_the_summary_may_read_the_model(pruned):
    assert locate_models(pruned)[0].stat().st_mode == (pruned / "stage1" / "summary.json").stat().st_mode


@pytest.mark.slow
@pytest.mark.parametrize("trainable", ["head", "all"])
@pytest.mark.filterwarnings("ignore:only .* validation samples")
def test_a_module_of_a_program_is_stored_once_and_opens_again(tmp_path, monkeypatch, trainable):
    def make_network():
        return nn.Sequential(nn.Linear(64, 2000).requires_grad_(False), nn.Tanh(), nn.Linear(2000, 2))

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    data = load_digits(n_class=2, return_X_y=True)
    flags = {"workers": 2, "epochs": 1, "trainable": trainable, "results_dir": tmp_path, "quiet": True}
    run = dl.train(data, make_network(), **flags)
    pruned = run.prune("random", keep=0.5)
    files = [safetensors.torch.load_file(file) for file in run.folder.rglob("*.safetensors")]
    assert sum(tensor.shape == (2000, 64) for tensors in files for tensor in tensors.values()) == 1
    again = dl.open(pruned.folder, data=data, model=make_network())  # with other random weights
    assert (again.predict_proba(data[0]) == pruned.predict_proba(data[0])).all()
