"""Every way into a stored run follows the rules that the run began with, and leaves a finished one as it is."""

import dataclasses
import shutil

import pytest
import safetensors.torch
import torch

from decentralized import main, main_pruned
from decentralized.pruning.jobs.prune import run_stage2
from decentralized.training.measuring.observers import Observer
from decentralized.training.scoring.stage1 import open_stage1
from decentralized.training.setup.build import build
from decentralized.training.train_alone import train_baselines
from decentralized.training.trainer import Trainer, train
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.formats import FORMAT
from decentralized.utils.user_code import is_own
from tests import ROOT
from tests.command import load, read_files

STORED = ROOT / "tests" / "released"
FIRST = ["05e8e03/local/stage1", "05e8e03/d2/stage1", "d28febd/digits/stage1", "5cf48c2/averaged/stage1"]
FINISHED = list(dict.fromkeys([  # those of objects: test_released_objects.py
    *FIRST, *sorted(path.parent.relative_to(STORED).as_posix() for path in STORED.glob("*/*/stage*/summary.json")),
]))  # fmt: skip


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.chdir(ROOT)  # the paths in the records are relative


@pytest.fixture
def copy_stage(tmp_path):
    """Return a function that copies a stored run, and returns one of its stages with the configuration as a program
    writes it: without rules."""

    def copy(name, kind=Config):
        stage = shutil.copytree((STORED / name).parent, tmp_path / "run") / (STORED / name).name
        model = load(stage / "config.json")["config"]["model"]
        words = ["--config", str(stage / "config.json"), *["--model", model] * is_own(model)]
        config = parse(kind, words, "", varied=True)
        return stage, dataclasses.replace(config, rules=None, config=None, results_dir=str(tmp_path), run_name="run")

    return copy


def read_model(stage):
    return safetensors.torch.load_file(stage / "model.safetensors")


@pytest.mark.fast_cases(len(FIRST))
@pytest.mark.parametrize("name", FINISHED)
def test_a_finished_run_is_returned_and_not_written(copy_stage, name):
    stage, config = copy_stage(name)
    before = read_files(stage.parent)
    assert train(build(config), stage) == load(STORED / name / "summary.json")
    assert read_files(stage.parent) == before


@pytest.mark.fast_cases(2)
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
@pytest.mark.filterwarnings("ignore:.* was written by an older version")
@pytest.mark.parametrize("name", FINISHED)
def test_an_interrupted_run_ends_as_it_would_have(copy_stage, name):
    """From its last checkpoint but one, or from the start."""
    stage, config = copy_stage(name)
    for path in (stage / "summary.json", stage / "model.safetensors", *sorted(stage.glob("checkpoints/*"))[-1:]):
        path.unlink()
    summary = train(build(dataclasses.replace(config, ledger=None)), stage)  # private keys are not stored
    then = load(STORED / name / "summary.json")
    assert summary["test_loss"] == pytest.approx(then["test_loss"], rel=1e-4)
    assert summary["consensus_distance"] == pytest.approx(then["consensus_distance"], rel=1e-3, abs=1e-5)
    torch.testing.assert_close(read_model(stage), read_model(STORED / name), rtol=0, atol=1e-4)


@pytest.mark.parametrize("name", FIRST[::2])
def test_other_settings_are_refused(copy_stage, name):
    stage, config = copy_stage(name)
    before = read_files(stage)
    with pytest.raises(UsageError, match="other settings|different --lr"):
        train(build(dataclasses.replace(config, lr=0.3)), stage)
    assert read_files(stage) == before


def test_observers_see_the_end_of_a_finished_run(copy_stage):
    stage, config = copy_stage("05e8e03/d2/stage1")
    seen = {}

    class Looks(Observer):
        def begin(self, trainer):
            seen["distance"] = trainer.fleet.consensus_distance().item()

        def end(self, summary):
            seen["summary"] = summary

    summary = train(build(config), stage, observers=[Looks()])
    assert seen == {"distance": pytest.approx(summary["consensus_distance"]), "summary": summary}
    assert Trainer(build(config), stage).job.execution.rules == 3


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:--protocol d2 adjusts the weights")
def test_runs_beside_a_stored_one_follow_its_rules(copy_stage):
    """The baseline, and a stage 2 with another network."""
    stage, config = copy_stage("05e8e03/d2/stage1", PruningConfig)
    stage1 = open_stage1(dataclasses.replace(config, model_B="mlp_smooth", compare_alone=True))
    train_baselines(stage1.config, stage1.summary, [stage])
    for run_dir in (run_stage2(stage1, "random", 0.5)[1], stage.parent / "alone"):
        assert load(run_dir / "config.json")["execution"]["rules"] == 3


@pytest.mark.slow
@pytest.mark.parametrize("more", [[], ["--overwrite"]])
def test_an_older_run_of_main_is_pruned_by_its_name(tmp_path, more):
    """With its own network, not with the defaults that main_pruned.py had for images then."""
    words = f"--max_train 100 --num_workers 2 --no-plots --quiet --results_dir {tmp_path} --run_name run".split()
    assert main.main([*words, "--model", "mlp", "--epochs", "1", "--rules", str(FORMAT - 1)]) == 0
    assert main_pruned.main([*words, "--pruning_algorithm", "random", *more]) == 0
    record = load(tmp_path / "run" / "stage2_random_0.95" / "config.json")
    assert (record["config"]["model"], record["execution"]["rules"]) == ("mlp", FORMAT - 1)
