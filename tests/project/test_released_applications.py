"""What released versions stored of ledgers, valuations and agents opens. It goes on only if it is alike."""

from __future__ import annotations

import dataclasses
import shutil
from pathlib import Path

import pytest
import torch

from decentralized.extras.clusters.job_files import KINDS, Recipe, recipes_in, result_path
from decentralized.homogeneous import experiment
from decentralized.homogeneous.__main__ import main as homogeneous
from decentralized.homogeneous.agent import load_agent
from decentralized.homogeneous.args import PaperConfig
from decentralized.storage.formats import FORMAT
from decentralized.storage.run_files import write_json
from decentralized.training.job import main as run_jobs
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.digest import digest_json
from decentralized.valuation import truth
from decentralized.valuation.__main__ import main as valuation
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.command import load, read_files, refused

COMMITS = ("4877c18", "974456b", "23af286")
VALUATION = "--num_workers 2 --max_train 60 --epochs 2 --lr 0.03 --model mlp --valuations leave_one_out".split()
WALKS = "--num_workers 3 --max_train 60 --max_hops 3 --goal 0.5 --seeds 2 --partitions 0 --agent none".split()
WALKS += ["--policies", "random"]


@pytest.fixture
def place(tmp_path) -> list[str]:
    """Return the flags that name the run of a test."""
    return ["--results_dir", str(tmp_path), "--run_name", "run", "--no-plots", "--quiet"]


def copy_run(tmp_path: Path, commit: str, name: str) -> Path:
    return shutil.copytree(ROOT / "tests" / "released" / commit / name, tmp_path / "run")


def restate_in_format_18(folder: Path) -> None:
    """Write the record and the waiting job files of an application as format 18 did."""
    record = load(folder / "config.json")
    record["config"] |= {"rules": 18, "tensorboard": False}
    write_json(folder / "config.json", record | {"format": 18})
    for path in recipes_in(folder / "jobs"):
        recipe = load(path)
        recipe["execution"]["rules"] = 18
        digest = digest_json({name: recipe[name] for name in KINDS})
        path.unlink()
        write_json(path.with_name(f"coalitions-{digest[:16]}.json"), recipe | {"format": 18, "digest": digest})


# ---- valuations and agents ---------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("commit", COMMITS)
@pytest.mark.parametrize("name, application", [("valuation", "valuation"), ("agent", "homogeneous")])
def test_stored_results_are_reported(tmp_path, commit, name, application):
    assert write_report(copy_run(tmp_path, commit, name) / application).is_file()


@pytest.mark.parametrize("commit", COMMITS)
def test_a_stored_agent_opens(commit):
    assert load_agent(ROOT / "tests/released" / commit / "agent/homogeneous/agent.safetensors").values.nodes == 3


@pytest.mark.parametrize("commit", COMMITS)
@pytest.mark.parametrize("name, command", [("valuation", valuation), ("jobs", valuation), ("agent", homogeneous)])
def test_results_of_other_arithmetic_are_not_continued(tmp_path, place, capsys, commit, name, command):
    before = read_files(copy_run(tmp_path, commit, name))
    assert "compute them again with --config" in refused(capsys, command([*place, "--resume"]))
    assert read_files(tmp_path / "run") == before


@pytest.mark.slow
def test_the_advice_of_the_refusal_works(tmp_path, place, capsys):
    config = copy_run(tmp_path, "23af286", "valuation") / "valuation/config.json"
    assert valuation([*place, "--config", str(config), "--run_name", "again"]) == 0
    assert "is of format 4" in capsys.readouterr().err


@pytest.mark.parametrize("commit", COMMITS)
def test_waiting_jobs_of_other_arithmetic_are_refused(tmp_path, capsys, commit):
    jobs = copy_run(tmp_path, commit, "jobs") / "valuation/jobs"
    assert "is of an older version" in refused(capsys, run_jobs([str(jobs), "--quiet"]))


def test_jobs_of_format_18_are_done_and_taken(tmp_path, place, monkeypatch):
    folder = tmp_path / "run/valuation"
    valuation([*VALUATION, *place, "--cluster", "recipes"])
    restate_in_format_18(folder)
    assert run_jobs([str(folder / "jobs"), "--quiet"]) == 0
    recipes = recipes_in(folder / "jobs")
    assert len(recipes) == 3
    assert all(load(result_path(path))["recipe"] == load(path)["digest"] for path in recipes)

    monkeypatch.setattr(truth, "trained_here", None)
    assert valuation([*place, "--resume"]) == 0
    assert len(load(folder / "valuation.json")["truth"]) == 2


@pytest.mark.parametrize("name", ["valuation", "homogeneous"])
def test_format_18_goes_on_by_its_name_with_the_same_data(tmp_path, place, capsys, name):
    command, flags = (valuation, VALUATION) if name == "valuation" else (homogeneous, WALKS)
    assert command([*flags, *place]) == 0
    restate_in_format_18(tmp_path / "run" / name)
    path = tmp_path / "run" / name / "config.json"
    record = load(path)
    record["identity"] |= {"settings": "of other defaults", "digest": "0" * 64}
    write_json(path, record)
    assert command([*place, "--resume"]) == 0
    assert load(path) == record

    record["identity"]["data"]["inputs"] = "others"
    write_json(path, record)
    assert "reads them differently (the inputs differ)" in refused(capsys, command([*place, "--resume"]))


def test_another_machine_takes_the_jobs_of_a_run_that_keeps_an_older_digest():
    job = build(Config(model="mlp", num_workers=2, max_train=60, quiet=True))
    digest = job.identity["digest"]
    job.identity = job.identity | {"settings": "of other defaults", "digest": "0" * 64}
    assert Recipe.of("coalitions", job, {}).job().identity["digest"] == digest


def test_a_run_of_the_paper_goes_on_by_its_name(tmp_path, place, monkeypatch):
    (tmp_path / "run/homogeneous").mkdir(parents=True)
    record = {"format": FORMAT, "config": PaperConfig(test_samples=60).to_json(), "identity": {}}
    write_json(tmp_path / "run/homogeneous/config.json", record)
    configs = []
    monkeypatch.setattr(experiment, "run", lambda config, given: configs.append(config))
    assert homogeneous([*place, "--resume"]) == 0
    assert configs[0].paper and configs[0].test_samples == 60


# ---- ledgers -----------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("commit", COMMITS)
def test_a_ledger_is_verified_and_computed_again(tmp_path, capsys, commit):
    """To rounding: only the processor that signed the records gives their bits."""
    pytest.importorskip("securesystemslib", reason="pip install -r requirements/ledger.txt")
    from decentralized.ledger.__main__ import main as ledger
    from decentralized.ledger.checking import replay, verify
    from decentralized.ledger.payment.recomputed_rounds import recompute_rounds
    from decentralized.ledger.signing import state_digests as state

    folder = copy_run(tmp_path, commit, "ledger") / "signed"
    before = read_files(folder)
    assert ledger(["verify", str(folder)]) == 0, capsys.readouterr()
    checked = verify.verify(folder)
    again = replay.Replay(checked, replay.job_of(checked))
    computed, signed = again.fleet(), again.fleet()
    assert [event.done for event in again.protocol.run(computed, again.job)] == again.recorded[1:] == [1, 2, 3, 4]
    state.load(signed, again.store, checked.after(4))
    torch.testing.assert_close(computed.rows_RD, signed.rows_RD, rtol=0, atol=1e-5)
    assert recompute_rounds(checked, None)[0] in ("right", None)
    assert read_files(folder) == before

    other_start = dataclasses.replace(again.job, initial_ND=2 * again.job.initial_ND)
    with pytest.raises(replay.CannotJudge, match="older version"):
        replay.Replay(checked, other_start).check([1])
