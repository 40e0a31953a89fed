"""Both stages train the user's files as they were named, with what these import."""

import sys

import pytest
import torch
from safetensors.torch import load_file

from decentralized import main, main_pruned
from decentralized.networks import load_model
from decentralized.utils import user_code
from decentralized.utils.local_imports import find_local_imports
from tests import ROOT
from tests.command import arguments, prune, train

NET = """from torch import nn
from widths import HIDDEN
def build(outputs, shape):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, HIDDEN), nn.Tanh(), nn.Linear(HIDDEN, outputs))
"""
PRUNING = ("--pruning_algorithm", "random", "--train_ratio", "0.8")


@pytest.fixture
def write_network(tmp_path, monkeypatch):
    monkeypatch.setattr(user_code, "_named", {})
    monkeypatch.setattr(sys, "path", list(sys.path))

    def write(folder, hidden):
        (tmp_path / folder).mkdir(exist_ok=True)
        (tmp_path / folder / "net.py").write_text(NET)
        (tmp_path / folder / "widths.py").write_text(f"HIDDEN = {hidden}\n")
        return f"{tmp_path / folder / 'net.py'}:build"

    yield write
    sys.modules.pop("widths", None)


def read_width(stage):
    return len(load_file(stage / "model.safetensors")["1.weight"])


def test_imports_are_followed_within_the_folder(tmp_path):
    files = {
        "net.py": "import os, decentralized\nfrom parts.stem import Stem\ndef build():\n    import late",
        "late.py": "import net\nthis is no Python",
        "parts/stem.py": "from . import blocks\nfrom .deep.ends import *",
        "parts/blocks.py": "",
        "parts/deep/__init__.py": "from ..blocks import Block",
        "parts/deep/ends.py": "",
        "parts/unused.py": "",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    found = find_local_imports(tmp_path / "net.py")
    assert list(found) == ["late", "parts.blocks", "parts.deep", "parts.deep.ends", "parts.stem"]
    assert find_local_imports(ROOT / "main.py") == {}


@pytest.mark.slow
def test_two_files_of_one_name_stay_two_networks(tmp_path, write_network):
    run = prune(tmp_path, "--model", write_network("small", 4), "--model_B", write_network("large", 12), *PRUNING)
    stages = run / "stage1", run / "stage2_random_0.8"
    assert [read_width(stage) for stage in stages] == [4, 12]
    assert [load_model(stage / "model.safetensors")[1].out_features for stage in stages] == [4, 12]


@pytest.mark.slow
def test_an_own_second_network_leaves_a_finished_run_whole(tmp_path, write_network):
    run = train(tmp_path).parent
    flags = ["--stage1_dir", run, "--model_B", write_network("own", 12), *PRUNING, "--no-plots", "--quiet"]
    assert main_pruned.main(flags) == 0
    assert read_width(next(run.glob("stage2*"))) == 12


@pytest.mark.slow
def test_an_edited_import_is_noticed(tmp_path, write_network, capsys):
    model = write_network("own", 4)
    train(tmp_path, "--model", model)
    write_network("own", 12)
    assert main.main(arguments(tmp_path, "--model", model, "--resume", "--epochs", "3")) == 2
    assert main_pruned.main(arguments(tmp_path, "--model", model, *PRUNING)) == 2
    assert capsys.readouterr().err.count("the module widths that --model imports has changed") == 2
    assert read_width(train(tmp_path, "--model", model, name="edited")) == 12
    write_network("own", 4)
    assert read_width(next(prune(tmp_path, "--model", model, *PRUNING).glob("stage2*"))) == 4


HABITS = """import torch
from torch import nn
from torch.utils.checkpoint import checkpoint

class Checkpointed(nn.Sequential):
    def forward(self, images):
        hidden = self[1](images.flatten(1))
        if not self.training:
            return self[3](self[2](hidden))
        return self[3](checkpoint(self[2], hidden, use_reentrant=self.is_reentrant))

class Norm(nn.BatchNorm1d):
    def forward(self, x):
        return torch.nn.functional.batch_norm(
            x, self.running_mean, self.running_var, self.weight, self.bias, self.training, 0.1, self.eps
        )

def build(outputs, middle, kind=nn.Sequential):
    return kind(nn.Flatten(), nn.Linear(64, 8), middle, nn.Linear(8, outputs))

def reentrant(outputs, shape):
    return checkpointed(outputs, shape, is_reentrant=True)

def checkpointed(outputs, shape, has_weights=True, is_reentrant=False):
    Checkpointed.is_reentrant = is_reentrant
    return build(outputs, nn.Linear(8, 8) if has_weights else nn.Tanh(), Checkpointed)

def hooked(outputs, shape):
    network = build(outputs, nn.Tanh())
    network[1].weight.register_hook(torch.zeros_like)
    return network

def normed(outputs, shape, is_own=True):
    return build(outputs, Norm(8) if is_own else nn.BatchNorm1d(8))
"""


@pytest.fixture
def habits(tmp_path, write_network):
    (tmp_path / "habits.py").write_text(HABITS)
    return tmp_path / "habits.py"


@pytest.mark.slow
@pytest.mark.parametrize(("name", "cause"), [
    ("checkpointed", "checkpointing off"), ("reentrant", "checkpointing off"), ("hooked", "1.weight has a hook"),
])  # fmt: skip
def test_a_network_that_needs_its_own_weights_is_refused(tmp_path, habits, capsys, name, cause):
    assert main.main(arguments(tmp_path, "--model", f"{habits}:{name}", "--engine", "auto")) == 2
    assert cause in capsys.readouterr().err


@pytest.mark.slow
def test_a_checkpoint_without_weights_trains(tmp_path, habits):
    stage = train(tmp_path, "--model", f"{habits}:checkpointed", "--option", "has_weights=False", "--engine", "auto")
    assert read_width(stage) == 8


@pytest.mark.slow
def test_shared_statistics_ignore_the_momentum_of_a_subclass(tmp_path, habits):
    flags = "--model", f"{habits}:normed", "--engine", "loop", "--batch_norm", "shared", "--option"
    stages = [train(tmp_path, *flags, f"is_own={is_own}", name=str(is_own)) for is_own in (True, False)]
    torch.testing.assert_close(*(load_file(stage / "model.safetensors") for stage in stages), rtol=0, atol=0)
