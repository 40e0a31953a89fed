"""Algorithms, scoring methods and options of users, from files and from Python."""

from __future__ import annotations

import contextlib
import functools
import re
from unittest import mock

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.api.own_ideas import name_method
from decentralized.attribution.method import Method, score_samples
from decentralized.communication.linear_round import Line
from decentralized.networks import load_model
from decentralized.scoring.own_methods import digest_method
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.retrain import retrain
from decentralized.training import grid
from decentralized.training.protocols import Protocol
from decentralized.training.protocols.gossip import Gossip
from decentralized.training.setup.build import build
from decentralized.utils import registry, user_code
from decentralized.utils.args import Config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.user_code import format_options, parse_options
from decentralized.visualization import runs, samples
from decentralized.visualization.reading.run_rows import differing
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.command import LONGER, arguments, load, prune, refused, same_tensors, train, train_until_killed
from tests.pages import read_blocks

pytestmark = pytest.mark.filterwarnings("ignore")

BLOCKS = read_blocks("docs/manual/own-ideas.md")
IDEAS = f"""{BLOCKS[0].partition("small =")[0]}
{BLOCKS[2].partition("hardest =")[0]}
def net(outputs, shape, hidden=8):
    from torch import nn
    return nn.Sequential(nn.Flatten(), nn.Linear(64, hidden), nn.Tanh(), nn.Linear(hidden, outputs))
"""
TINY = {"model": "mlp", "workers": 2, "epochs": 1, "max_train": 120, "quiet": True}
TOP = ("--selection", "top", "--no-control", "--train_ratio", "0.5")


@pytest.fixture(autouse=True)
def work_beside_ideas(tmp_path, monkeypatch):
    """Work in a folder with the code of the manual in a file, and forget what was registered or allowed."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "ideas.py").write_text(IDEAS)
    with contextlib.ExitStack() as stack:
        for names in (registry.INFLUENCE, registry.NETWORKS, registry.PROTOCOLS, registry.TOPOLOGIES, user_code._named):
            stack.enter_context(mock.patch.dict(names))
        yield


@pytest.fixture
def run(pruned_run, copy_run):
    return dl.open(copy_run(pruned_run))


def power(trajectory, p=1.0):
    return trajectory.sample_losses(trajectory.final()) ** p


@pytest.mark.slow
def test_the_page_runs_from_top_to_bottom():
    page: dict = {"__name__": "page"}
    for block in BLOCKS:
        exec(block.replace('"epochs": 2', '"epochs": 2, "max_train": 300'), page)  # noqa: S102
    assert "beta=0.2" in page["run"].folder.name and page["pruned"].folder.name == "stage2_loss_last=3_0.8_top"
    assert list(page["audit"].index) == ["cascade", "loss"] and len(page["hardest"]) == 10
    assert page["seldom"].summary["messages"] < page["run"].summary["messages"]


# ---- scoring methods


@pytest.mark.slow
def test_a_method_in_a_file_goes_wherever_a_built_in_one_does(tmp_path, capsys):
    own = ("--pruning_algorithm", f"{tmp_path}/ideas.py:loss", "--option", "last=2", "--flip_labels", "0.1")
    audit = ("--audit", "--audit_groups", "3", "--audit_queries", "2", "--methods", "random", "ideas.py:loss")
    folder, name = prune(tmp_path, *own, *TOP, *audit, "--plots"), "ideas.loss_last=2"
    assert list(load(folder / "audit.json")["methods"]) == ["random", name]
    for file in ("influence/{}.zarr", "stage2_{}_0.5_top", "comparison_{}_0.5_top.png", "scores_{}.png"):
        assert (folder / file.format(name)).exists()
    user_code._named.clear()
    (tmp_path / "ideas.py").write_text("raise SystemExit")  # readers do not run it
    assert f"lowest scores by {name}" in write_report(folder).read_text()
    capsys.readouterr()
    for method in ([], *(["--method", one] for one in ("loss", "ideas.py:loss", name))):
        assert samples.main([str(folder), "--lowest", "3", *method]) == 0
    assert len(set(capsys.readouterr().out.splitlines())) == 4
    again = ["--config", str(folder / "stage1/config.json"), "--stage1_dir", str(folder), "--no-plots", "--resume"]
    assert "runs only if you allow it" in refused(capsys, main_pruned.main(again))


@pytest.mark.slow
def test_options_and_code_of_a_method_name_its_prunings_and_not_the_training(tmp_path):
    flags = [word for word in arguments(tmp_path / "results") if word not in ("--run_name", "run")]
    assert main.main(flags) == 0
    [folder] = (tmp_path / "results").iterdir()
    own = [*flags, *TOP, "--pruning_algorithm", "ideas.py:loss"]
    assert main_pruned.main(own) == 0 and main_pruned.main([*own, "--option", "last=2"]) == 0
    before = dl.open(folder).scores("ideas.py:loss")
    (tmp_path / "ideas.py").write_text(IDEAS.replace("return sum(", "return-sum("))  # of the same size
    assert main_pruned.main(own) == 0
    assert dl.open(folder).scores("ideas.py:loss").equals(-before)
    names = [re.sub("code[0-9a-f]{6}", "code", path.name) for path in sorted(folder.glob("stage2_*"))]
    assert names == [f"stage2_ideas.loss{part}_0.5_top" for part in ("", "_code", "_last=2")]
    assert list((tmp_path / "results").iterdir()) == [folder]
    assert [path.stem for path in sorted(folder.glob("influence/ideas*"))] == ["ideas.loss", "ideas.loss_last=2"]


@pytest.mark.slow
def test_scores_are_reused_until_code_or_options_change(run, capsys):
    def make(factor):
        def mine(trajectory, p=1):
            print("computed")
            return factor * trajectory.worker_of_n.numpy() ** p

        return mine

    found = [run.scores(make(factor), option={"p": p}).max() for factor, p in ((1, 1), (1, 1), (2, 1), (2, 2))]
    assert found == [3, 3, 6, 18] and capsys.readouterr().out.count("computed") == 3


def test_what_a_method_refers_to_counts_as_its_code():
    class Holder:
        def __init__(self, value):
            self.value = value

        def score(self, trajectory):
            return self.value

    values = [{1}, {2}, pd.Series([1]), pd.Series([2]), [0] * 1001, [0] * 1000 + [1], {1}]
    digests = [digest_method(name_method(Holder(value).score)) for value in values]
    assert len(set(digests)) == 6 and digests[0] == digests[-1]


@pytest.mark.slow
def test_every_form_of_a_method_gives_the_same(run):
    def random(trajectory, options):
        return power(trajectory).tolist()

    registry.INFLUENCE["my/odd <name>"] = power
    whole = Method(lambda t, o, p: power(t))
    forms = ("my/odd <name>", whole, whole.score, functools.partial(power), random)
    first = run.scores(power)
    assert all(run.scores(form).equals(first) for form in forms) and not run.scores("random").equals(first)
    assert all(re.fullmatch(r"[\w.]+", path.name) for path in (run.folder / "influence").glob("*.zarr"))
    assert PruningConfig(pruning_algorithm="my/odd <name>").prunes_by == "my/odd <name>"


@pytest.mark.slow
def test_losses_and_outputs_are_those_of_the_workers_models(run):
    def entropy(trajectory):
        outputs_nC = trajectory.sample_outputs(trajectory.final())
        return torch.nn.functional.cross_entropy(outputs_nC, trajectory.targets_n, reduction="none")

    np.testing.assert_allclose(run.scores(entropy), run.scores(power), rtol=1e-6)


@pytest.mark.fast_cases(4)
@pytest.mark.parametrize(
    ("method", "line"),
    [
        (lambda t: torch.ones(3), r"returned the shape \[3\]: it must return [\d,]+ numbers"),
        (lambda t: power(t)[:, None], r"returned the shape \[\d+, 1\]"),
        (lambda t: None, "returned a NoneType"),
        (lambda t: {"a": 1}, "returned a dict"),
        (lambda t: power(t) * np.nan, "NaN or infinity for 300 of 300 training samples"),
        (lambda t: t.sample_losses(t.final()[0]), "not those of the workers"),
        (lambda: 0, "takes no argument"),
        (lambda t, k: 0, "no default for its parameter k"),
        (3, "pass a name, FILE.py:FUNCTION, a function or a Method"),
        ("ideas.py:los", "Did you mean 'loss'"),
    ],
)
def test_a_bad_method_gets_one_line(run, method, line):
    with pytest.raises(UsageError, match=line):
        run.scores(method)


# ---- algorithms


@pytest.mark.slow
def test_an_algorithm_with_state_resumes_exactly(tmp_path):
    own = ("--protocol", "ideas.py:Heavy", "--option", "beta=0.5")
    whole, killed = train(tmp_path, *LONGER, *own, name="whole"), train_until_killed(tmp_path, 12, *own)
    train(tmp_path, *LONGER, *own, "--resume")
    assert same_tensors(whole / "model.safetensors", killed / "model.safetensors")


@pytest.mark.slow
def test_an_algorithm_with_state_has_exact_scores():
    user_code.allow("ideas.py:Heavy")
    flags = {"model": "mlp_smooth", "num_workers": 4, "max_train": 120, "min_shard": 5, "dtype": "float64", "epochs": 5}
    job = build(Config(protocol="ideas.py:Heavy", option={"beta": 0.6}, quiet=True, **flags))
    scores_n, sample = score_samples("cascade", RecordedRun(job, 5)), job.train_ids[7]
    weights_2n = job.sample_weights_n.double().repeat(2, 1)
    weights_2n[:, sample] += torch.tensor([-1e-4, 1e-4], dtype=torch.float64)
    less, more = retrain(job, 5, weights_2n, "nodes").tolist()
    assert scores_n[sample].item() == pytest.approx((less - more) / 2e-4, rel=1e-5)


class Forgetful(Gossip):
    def after(self, job, r, W, lr):
        return Line("rows", rows=W, previous=0.1), Line("previous", rows=1)


class Late(Gossip):
    def states(self, fleet, job):
        return {"other": fleet.zeros()}

    def after(self, job, r, W, lr):
        return Line("rows", rows=W, previous=0.1) if r else None


class Narrow(Forgetful):
    def states(self, fleet, job):
        return {"previous": fleet.zeros()[:, :5]}


class Nameless(Forgetful):
    def states(self, fleet, job):
        return fleet.zeros()


class Halfway(Gossip):
    def __init__(self, share=0.5):
        self.share = share

    def after(self, job, r, W, lr):
        return Line("average", rows=W), Line("rows", rows=1 - self.share, average=self.share)


@pytest.mark.parametrize(
    ("protocol", "line"),
    [
        (Forgetful, r"reads 'previous' .* override states\(self, fleet, job\)"),
        (Late, r"reads 'previous' .* override states\(self, fleet, job\)"),
        (Narrow, r"previous \[2, 5\]"),
        (Nameless, "return tensors by name"),
        (Protocol, "lacks plan and rounds"),
        (Halfway(), "pass the class"),
        (dict, "a class derived from Gossip"),
        ("ideas.py:net", "no default for its parameter outputs"),
    ],
)
def test_a_bad_algorithm_gets_one_line(protocol, line):
    with pytest.raises(UsageError, match=line):
        dl.train(protocol=protocol, **TINY)


@pytest.mark.slow
def test_a_class_trains_with_its_options_and_is_named_again_to_score():
    usual, whole = dl.train(protocol=Gossip, **TINY), dl.train(protocol=Halfway, option={"share": 1}, **TINY)
    half = dl.train(protocol=Halfway, **TINY)
    assert usual.config["protocol"] == "gossip" and "=" not in half.folder.name
    assert usual.summary["test_loss"] == whole.summary["test_loss"]
    assert np.allclose(usual.scores(), whole.scores(), equal_nan=True, atol=1e-7)
    assert not half.workers[0].history.equals(whole.workers[0].history)
    del registry.PROTOCOLS[half.config["protocol"]]
    with pytest.raises(UsageError, match=r"dl.open\(folder, protocol=...\)"):
        dl.open(half.folder).scores()
    with pytest.raises(UsageError, match="trained with the algorithm Halfway"):
        dl.open(half.folder, protocol=Late)
    assert dl.open(half.folder, protocol=Halfway).scores().notna().sum() == 120


def test_no_source_makes_an_algorithm_without_its_options():
    files = [path for path in ROOT.glob("[a-z]*/**/*.py") if path.relative_to(ROOT).parts[0] not in ("tests", "build")]
    pattern = re.compile(r"load_protocol\([\w.]*config\.protocol\)")
    assert not [path for path in files if pattern.search(path.read_text())], "use load_protocol(config)"


# ---- options


def test_values_are_typed_and_have_one_spelling():
    words = ["a=3", "b=1e-3", "c=True", "d=none", "e=64,32", "f=soft max", 'g="3"', "h=007", "i=", "j=x=y"]
    values = [3, 0.001, True, None, [64, 32], "soft max", "3", "007", "", "x=y"]
    assert repr(list(parse_options(format_options(words)).values())) == repr(values)
    assert format_options(dict(zip("abcdefghij", values, strict=True))) == format_options(words[::-1])
    assert format_options({"a": np.float64(0.5), "b": np.arange(2)}) == ("a=0.5", "b=[0,1]")
    for bad in ({"a": print}, {"a": float("nan")}, {"a b": 1}, 3, "a"):
        with pytest.raises(UsageError, match="--option"):
            format_options(bad)


@pytest.mark.parametrize(
    ("flags", "line"),
    [
        (["--protocol", "ideas.py:Heavy", "--option", "betta=1"], "Did you mean 'beta'?"),
        (["--protocol", "ideas.py:Heavy", "--option", "beta=0,3"], "takes a number"),
        (["--option", "momentum=0.5"], "Did you mean the flag --momentum?"),
        (["--option", "beta"], "use NAME=VALUE"),
    ],
)
def test_a_bad_option_gets_one_line(tmp_path, capsys, flags, line):
    assert line in refused(capsys, main.main(arguments(tmp_path, *flags)))


@pytest.mark.slow
def test_options_reach_the_network_and_belong_to_the_run(tmp_path, capsys):
    own = ("--model", "ideas.py:net", "--protocol", "ideas.py:Heavy", "--option", "hidden=5", "--option", "beta=0.1")
    stage = train(tmp_path, *own, "--compare_alone")
    assert load_model(stage / "model.safetensors")[1].out_features == 5
    assert load(stage.parent / "alone/config.json")["config"]["option"] == ["hidden=5"]
    other = arguments(tmp_path, *own, "--option", "beta=0.2", "--resume")
    assert "has a different --option" in refused(capsys, main.main(other))
    replay = train(tmp_path, "--config", stage / "config.json", *own[:4], "--option", "beta=0.2", name="replay")
    assert load(replay / "config.json")["config"]["option"] == ["beta=0.2", "hidden=5"]
    later = ("--model_B", "ideas.py:net", "--option", "hidden=3", "--pruning_algorithm", "noprune")
    folder = prune(tmp_path, *later, name="later")
    assert load(folder / "stage1/config.json")["config"]["option"] == []
    assert load_model(folder / "stage2_noprune/model.safetensors")[1].out_features == 3


def test_options_reach_a_network_from_python():
    def make(hidden=8):
        return torch.nn.Sequential(torch.nn.Flatten(), torch.nn.Linear(64, hidden), torch.nn.Linear(hidden, 10))

    run = dl.train(**TINY | {"model": make}, option={"hidden": 3})
    assert run.model.network[1].out_features == 3
    with pytest.raises(UsageError, match=r"go into option=\{'hidden'"):
        dl.train(**TINY | {"model": make}, hidden=3)


@pytest.mark.slow
def test_a_grid_varies_an_option_of_the_runs_that_take_it(tmp_path, capsys):
    flags = [*arguments(tmp_path), "--protocol", "gossip", "ideas.py:Heavy", "--option"]
    assert grid.main([*flags, "beta=0.1", "0.3", "--option", "beta=0.30"]) == 0
    rows = runs.find_runs(tmp_path / "run")
    assert [row.config.get("beta") for row in rows] == [None, 0.1, 0.3] and len({row.name for row in rows}) == 3
    assert "beta" in differing(rows) and runs.chosen(rows, ["beta=0.3"]) == rows[2:]
    capsys.readouterr()
    assert "Did you mean 'beta'?" in refused(capsys, grid.main([*flags, "betta=0.1", "0.3"]))
