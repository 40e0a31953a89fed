"""The cache of frozen features: what it notices, its limit, its command, and several processes."""

import os
import sys
from pathlib import Path

import pytest
import torch
from safetensors.torch import load_file
from torch import nn

from decentralized.data import cache_command
from decentralized.data.cache_space import LIMIT_VARIABLE, list_features, locate_features
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS
from tests.forked_python import run_ranks

SETTINGS = dict(max_train=100, num_workers=2, trainable="head", model="changing", quiet=True)


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.delenv(LIMIT_VARIABLE, raising=False)
    monkeypatch.setitem(NETWORKS, "changing", None)
    return tmp_path / "cache" / "decentralized-learning"


def compute(change=lambda features: features, slope=0.01, **settings) -> torch.Tensor:
    """Return the test features of a network whose body has fixed weights, and a hook that changes its outputs."""

    def make(outputs, shape):
        body = nn.Sequential(nn.Flatten(), nn.Linear(64, 8, bias=False), nn.LeakyReLU(slope))
        nn.init.normal_(body[1].weight, std=0.1, generator=torch.Generator().manual_seed(0))
        body.register_forward_hook(lambda _, __, features: change(features))
        return nn.Sequential(body, nn.Linear(8, outputs))

    NETWORKS["changing"] = make
    return build(Config(**SETTINGS, **settings)).test_samples.inputs_n


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (lambda x: x * 1e-4, lambda x: x.abs() * 1e-4),
        (lambda x: x + 1000, lambda x: x.tanh() + 1000),
        (lambda x: x, lambda x: x.clamp(max=1.5)),
    ],
    ids=["small features", "a large offset", "few samples"],
)
def test_changed_code_is_noticed(before, after, tmp_path, monkeypatch):
    old, new = compute(before), compute(after)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "empty"))
    assert torch.equal(new, compute(after)) and not torch.equal(new, old)


def test_settings_of_layers_have_their_own_file_and_seeds_share_one():
    compute(), compute(seed=1)
    assert len(list_features()) == 1
    compute(slope=0.0100001)
    assert len(list_features()) == 2


@pytest.mark.skipif(sys.platform != "linux", reason="it reads the list of mapped files")
def test_a_file_is_not_mapped_while_it_is_extended(monkeypatch):
    compute()
    [file] = list_features()
    is_mapped = []
    monkeypatch.setattr(
        "decentralized.training.core.frozen_features.write_features",
        lambda *_: is_mapped.append(file.path.name in Path("/proc/self/maps").read_text()),
    )
    compute(seed=1)
    assert is_mapped == [False]  # Windows cannot replace a mapped file


def test_the_least_recently_used_features_go_first(monkeypatch):
    paths = []
    for age, slope in enumerate((0.1, 0.2)):
        compute(slope=slope)
        paths.append(list_features()[-1].path)
        os.utime(paths[-1], (age, age))
    foreign = locate_features() / "mine.safetensors"
    foreign.write_bytes(bytes(10**6))
    os.utime(foreign, (0, 0))
    limit = 2.5 * paths[0].stat().st_size
    monkeypatch.setenv(LIMIT_VARIABLE, str(limit / 1e9))
    compute(slope=0.1), compute(slope=0.3)
    assert [path.exists() for path in (*paths, foreign)] == [True, False, True]
    assert len(list_features()) == 2 and sum(file.size for file in list_features()) <= limit


def test_features_beyond_the_limit_are_not_cached(monkeypatch):
    expected = compute()
    cache_command.main(["--clear"])
    compute(slope=0.1)
    kept = list_features()
    monkeypatch.setenv(LIMIT_VARIABLE, "0.00001")
    with pytest.warns(UserWarning, match=f"not cached .* exceed the limit of 10 kB: raise {LIMIT_VARIABLE}"):
        assert torch.equal(compute(), expected)
    assert list_features() == kept


@pytest.mark.parametrize("limit", ["10GB", "-1", "nan", "inf"])
def test_a_bad_limit_is_one_line(limit, monkeypatch, capsys):
    monkeypatch.setenv(LIMIT_VARIABLE, limit)
    with pytest.raises(UsageError, match=f"{LIMIT_VARIABLE} is '{limit}': set it to a number of GB"):
        compute()
    assert cache_command.main([]) == 2 and capsys.readouterr().err.count("\n") == 1


def test_the_command_shows_the_cache_and_deletes_only_its_own_files(cache, capsys):
    assert cache_command.main(["--clear", "all"]) == 0 and not cache.exists()
    folder = cache / "features"
    folder.mkdir(parents=True)
    features = [folder / f"{'a' * 64}.safetensors", folder / f".{'b' * 64}.safetensors.0123abcd.tmp"]
    data, others = cache / f"table-{'c' * 16}.safetensors", [folder / "notes.txt", cache / "mine.safetensors"]
    for path in (*features, data, *others):
        path.write_bytes(bytes(1500))
    capsys.readouterr()
    assert cache_command.main([]) == 0
    assert capsys.readouterr().out.splitlines() == [
        f"folder     {cache}",
        f"features   3 kB in 2 files; the limit is 10 GB ({LIMIT_VARIABLE})",
        "data sets  1.5 kB in 1 file",
    ]
    for words, left in ((["--clear"], [data, *others]), (["--clear", "all"], others)):
        assert cache_command.main(words) == 0
        assert {path for path in cache.rglob("*") if path.is_file()} == set(left)


PROCESS = """
import os, sys, torch
from safetensors.torch import save_file
from decentralized.training.core.frozen_features import FrozenNetwork
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.workers.parallel import distributed

distributed.join(torch.device("cpu"))
os.environ["XDG_CACHE_HOME"] = own = f"{sys.argv[1]}/{distributed.rank()}"  # as on two machines
counts, compute = [], FrozenNetwork.compute_features
FrozenNetwork.compute_features = lambda *given: counts.append(len(given[2])) or compute(*given)
found = {}
for turn in ("computed", "cached"):
    job = build(Config(max_train=100, num_workers=2, trainable="head", quiet=True))
    found[turn] = torch.cat([job.samples.inputs_n, job.test_samples.inputs_n])
save_file(found | {"counts": torch.tensor(counts)}, f"{own}.safetensors")
distributed.leave()
"""


@pytest.mark.slow
def test_processes_share_the_work_and_get_the_bits_of_one(tmp_path):
    run_ranks(2, ["-c", PROCESS, tmp_path])
    job = build(Config(max_train=100, num_workers=2, trainable="head", device="cpu"))
    expected = torch.cat([job.samples.inputs_n, job.test_samples.inputs_n])
    found = [load_file(tmp_path / f"{rank}.safetensors") for rank in range(2)]
    assert all(torch.equal(one[turn], expected) for one in found for turn in ("computed", "cached"))
    assert [one["counts"].tolist() for one in found] == [[32, 128, 192, 32], [32, 115, 167, 32]]  # of 243 and 359
