"""Every archived run opens. The gate (training/storage/same_run.py) lets it go on only if it trains as it did."""

import dataclasses
import shutil

import numpy as np
import pytest
import safetensors.torch
import torch

import decentralized as dl
from decentralized import check_labels, main, main_pruned
from decentralized.storage.formats import FORMAT
from decentralized.storage.score_files import read_scores
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.observers import Observer
from decentralized.training.setup.build import build
from decentralized.training.storage import same_run
from decentralized.training.trainer import train
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from decentralized.utils.user_code import is_own
from tests import ROOT
from tests.command import load, read_files, refused

STORED = ROOT / "tests" / "released"
# The runs of commands. Those of objects are in test_released_objects.py.
RUNS = [path.parents[1].relative_to(STORED).as_posix() for path in sorted(STORED.glob("*/*/stage1/config.json"))]
OTHER_DATA = [
    "4877c18/pictures", "4877c18/series", "4877c18/sound", "974456b/pictures", "974456b/sound", "974456b/text",
    "23af286/pictures", "23af286/sound", "23af286/text", "f8c450e/table", "5cf48c2/hub", "5cf48c2/table",
    "5c3ca8e/hub", "5c3ca8e/table", "28be60f/export",
]  # fmt: skip
REFUSED = {
    "d28febd/digits": "has not recorded its data",
    **dict.fromkeys(["05e8e03/d2", "5cf48c2/averaged", "5cf48c2/ridge"], "trains it differently"),
    **dict.fromkeys(OTHER_DATA, "reads them differently"),
}
WITHOUT_CHECKPOINT = "1046402/residual", "94be99e/classes"  # they are too large to be archived with one
FIRST = ["05e8e03/d2", "4877c18/pictures", "9de65e4/amp", "23af286/stopped"]


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.chdir(ROOT)  # the paths in the records are relative


@pytest.fixture
def copied(tmp_path):
    """Return a function that copies an archived run, and returns it with the flags that name it."""

    def copy(name):
        run = shutil.copytree(STORED / name, tmp_path / "run")
        model = load(run / "stage1/config.json")["config"]["model"]
        words = ["--results_dir", str(tmp_path), "--run_name", "run", "--no-plots", "--quiet"]
        return run, words + ["--model", model] * is_own(model)

    return copy


def build_job(stage, **changes):
    """Return the job of a stored stage, as a program builds it."""
    model = load(stage / "config.json")["config"]["model"]
    config = parse(Config, ["--config", str(stage / "config.json"), *["--model", model] * is_own(model)], "", True)
    return build(dataclasses.replace(config, config=None, ledger=None, **changes))  # private keys are not archived


def interrupt(stage):
    """Leave a stage as a kill would: with its last checkpoint but one, if it has two."""
    checkpoints = sorted(stage.glob("checkpoints/*"))
    for path in (stage / "summary.json", stage / "model.safetensors", *checkpoints[1:][-1:]):
        path.unlink()


def read_end(stage, name):
    """Return the last weights of the workers, or else the model."""
    if name in WITHOUT_CHECKPOINT:
        return safetensors.torch.load_file(stage / "model.safetensors")
    return safetensors.torch.load_file(max(stage.glob("checkpoints/*")))["rows"]


def test_all_archived_runs_are_listed():
    assert len(RUNS) == 69 and len(set(RUNS) - REFUSED.keys()) == 50


@pytest.mark.fast_cases(len(FIRST))
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction", "ignore:--protocol d2 adjusts")
@pytest.mark.parametrize("name", dict.fromkeys([*FIRST, *RUNS]))
def test_an_archived_run_opens_and_ends_as_it_did_or_is_refused(copied, name, capsys):
    folder, _ = copied(name)
    stage, then = folder / "stage1", load(STORED / name / "stage1/summary.json")
    before = read_files(folder)
    run = dl.open(folder)
    assert run.summary["test_loss"] == then["test_loss"] and run.history["round"].max() >= then["rounds"]
    assert "rules" not in run.config and read_files(folder) == before

    interrupt(stage)
    before = read_files(folder)
    if name in REFUSED:
        with pytest.raises(UsageError, match=f"is of format {run.record['format']}, and .*{REFUSED[name]}"):
            train(build_job(stage), stage)
        assert read_files(folder) == before
    elif run.config["patience"]:  # which counted evaluations
        assert train(build_job(stage), stage)["rounds"] >= then["rounds"]
        assert "--patience now counts epochs" in capsys.readouterr().err
    else:
        assert train(build_job(stage), stage)["rounds"] == then["rounds"]
        torch.testing.assert_close(read_end(stage, name), read_end(STORED / name / "stage1", name), rtol=0, atol=1e-3)
        assert (stage / "replay.json").exists() == (name not in WITHOUT_CHECKPOINT and run.record["format"] < FORMAT)
        assert (stage / "config.json").read_bytes() == (STORED / name / "stage1/config.json").read_bytes()


@pytest.mark.filterwarnings("ignore:--protocol d2 adjusts")
def test_a_finished_run_is_returned_without_a_replay(copied):
    run, _ = copied("05e8e03/d2")
    before, seen = read_files(run), []

    class Looks(Observer):
        def begin(self, trainer):
            seen.append(trainer.fleet.consensus_distance().item())

    summary = train(build_job(run / "stage1"), run / "stage1", observers=[Looks()])
    assert summary == load(STORED / "05e8e03/d2/stage1/summary.json") and read_files(run) == before
    assert seen == [pytest.approx(summary["consensus_distance"])]


def test_other_settings_are_refused(copied):
    run, _ = copied("05e8e03/local")
    with pytest.raises(UsageError, match="different --lr"):
        train(build_job(run / "stage1", lr=0.3), run / "stage1")


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("command, flags", [
    (main, "--resume --epochs 2"), (main_pruned, "--pruning_algorithm if"), (main_pruned, "--pruning_algorithm random"),
    (main_pruned, "--pruning_algorithm dice"), (main_pruned, "--audit"), (main_pruned, "--wrong_labels drop"),
    (main_pruned, "--explain 0 --methods cascade"), (check_labels, ""),
])  # fmt: skip
def test_each_way_on_is_refused_in_one_line(copied, capsys, command, flags):
    run, words = copied("05e8e03/d2")
    before = read_files(run / "stage1")
    line = refused(capsys, command.main([*words, *flags.split()] if flags else [str(run)]))
    assert "is of format 3, and this version trains it differently. Its results and its model still open." in line
    assert read_files(run / "stage1") == before and not list(run.glob("stage2*"))


@pytest.mark.slow
def test_both_remedies_of_the_refusal_work(copied, capsys):
    run, words = copied("5cf48c2/table")
    assert "--weights" in refused(capsys, main.main([*words, "--resume"]))
    again = ["--config", str(run / "stage1/config.json"), *words]
    assert main.main([*again, "--run_name", "again"]) == 0
    assert "is of format 7: this version reads the data and trains in its own way" in capsys.readouterr().err
    assert main.main([*again, "--run_name", "further", "--weights", str(run / "stage1/model.safetensors")]) == 0
    assert load(run.with_name("further") / "stage1/config.json")["format"] == FORMAT


def test_a_pruning_without_its_list_of_samples_is_not_repeated(copied, capsys):
    run, words = copied("d28febd/digits")
    words += ["--config", str(run / "stage2_if_0.6/config.json"), "--run_name", "again"]
    assert "does not name its kept samples" in refused(capsys, main.main(words))


@pytest.mark.slow
def test_no_baseline_or_seed_joins_a_run_that_was_trained_differently(copied, capsys):
    run, words = copied("05e8e03/d2")
    assert main.main([*words, "--resume", "--compare_alone"]) == 0
    assert "trains it differently" in capsys.readouterr().err and not (run / "alone").exists()
    (run / "seed-0").mkdir()
    (run / "stage1").rename(run / "seed-0/stage1")
    assert "trains it differently" in refused(capsys, main.main([*words, "--resume", "--seeds", "2"]))
    assert not (run / "seed-1/stage1").exists()


@pytest.mark.filterwarnings("ignore:--protocol d2 adjusts", "ignore:.*converge")
def test_if_needs_the_same_data_and_network_but_no_replay(copied, monkeypatch):
    run = dl.open(copied("05e8e03/d2")[0])
    assert run.scores("if").notna().sum() == 200
    with pytest.raises(UsageError, match="trains it differently"):
        run.scores("cascade")
    monkeypatch.setattr(torch.nn.ReLU, "forward", lambda _, inputs: 3 * inputs.relu())
    with pytest.raises(UsageError, match="builds its network differently"):
        run.scores("kfac")


def test_stored_scores_are_read_though_the_run_cannot_go_on(copied):
    run, _ = copied("d28febd/digits")
    stored, scores = read_scores(run / "influence/if.zarr"), dl.open(run).scores("if")
    np.testing.assert_array_equal(scores[stored["sample_id"]], stored["scores"])


# ---- the last release ------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_run_of_the_last_release_goes_on_after_one_replay(copied, monkeypatch):
    run, words = copied("9de65e4/influential")
    stored = read_files(run / "influence/if.zarr")
    flags = "--pruning_algorithm if --score_formula published --train_ratio 0.9 --no-control".split()
    assert main_pruned.main([*words, *flags]) == 0
    assert [path.name for path in run.glob("influence/if*.zarr")] == ["if.zarr"]
    assert read_files(run / "influence/if.zarr") == stored
    monkeypatch.setattr(same_run, "replay_rows", None)
    assert main.main([*words, "--resume", "--epochs", "4"]) == 0
    assert load(run / "stage1/config.json")["format"] == FORMAT and (run / "epochs-3/stage2_if_0.75").is_dir()


def test_a_run_of_the_last_release_is_refused_once_its_arithmetic_changes(copied, monkeypatch, capsys):
    _, words = copied("9de65e4/amp")
    learning_rate = Job.learning_rate
    monkeypatch.setattr(Job, "learning_rate", lambda *arguments: 1.1 * learning_rate(*arguments))
    assert "trains it differently" in refused(capsys, main.main([*words, "--resume", "--epochs", "5"]))


@pytest.mark.parametrize("name, code", [("9de65e4/amp", 0), ("88569aa/digits", 2)])
def test_rounding_stops_no_run_of_the_last_release(copied, monkeypatch, name, code):
    """Another processor is imitated by a coarse rounding of the first weights."""
    _, words = copied(name)
    replay_rows = same_run.replay_rows

    def replay_elsewhere(job, last):
        return replay_rows(dataclasses.replace(job, initial_ND=job.initial_ND.bfloat16().float()), last)

    monkeypatch.setattr(same_run, "replay_rows", replay_elsewhere)
    monkeypatch.setattr(same_run, "NUDGE", 3e-3)
    assert main.main([*words, "--resume", "--epochs", "5"]) == code


def test_a_run_goes_on_after_a_default_has_changed(copied, monkeypatch):
    """The digest of the settings leaves out those at their defaults."""
    run, words = copied("9de65e4/amp")
    name = "decentralized.training.core.run_identity.list_changed_settings"
    monkeypatch.setattr(name, lambda config: {"all": config.changing_results()})
    assert main.main([*words, "--resume", "--epochs", "5"]) == 0
    assert load(run / "stage1/summary.json")["epochs"] == 5
