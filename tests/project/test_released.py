"""What released versions stored opens: tests/released/<commit>/ holds small runs, made by tests/released/store.py."""

from __future__ import annotations

import dataclasses
import json
import shutil
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import safetensors.torch
import torch
from torch import nn

import decentralized as dl
from decentralized import check_labels, main, main_pruned
from decentralized.data.tasks.task import task_of
from decentralized.homogeneous.__main__ import main as homogeneous
from decentralized.homogeneous.agent import load_agent
from decentralized.networks import load_trained
from decentralized.training.core.data_split import load_data
from decentralized.training.grid import cells_of
from decentralized.training.job import main as job
from decentralized.training.prediction.trained_model import open_model
from decentralized.training.setup.build import make_network
from decentralized.training.storage.application_folder import use_stored_rules
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from decentralized.utils.random import derive_seed
from decentralized.utils.stored.formats import FORMAT
from decentralized.utils.stored.run_files import write_json
from decentralized.utils.stored.score_files import read_scores
from decentralized.valuation.__main__ import main as valuation
from decentralized.valuation.args import ValuationConfig
from decentralized.visualization import plot_utils, report, runs
from tests import ROOT
from tests.command import load, refused

STORED = ROOT / "tests" / "released"
KINDS = ("digits", "pictures", "sound", "series")
RUNS = [
    "d28febd/digits", *(f"4877c18/{name}" for name in KINDS), *(f"974456b/{name}" for name in (*KINDS, "text")),
    *(f"23af286/{name}" for name in (*KINDS, "text", "stopped")), "f8c450e/frozen", "f8c450e/table",
    "05e8e03/local", "05e8e03/d2", *(f"5cf48c2/{name}" for name in ("table", "hub", "weighted", "ridge", "averaged")),
    *(f"5c3ca8e/{name}" for name in ("digits", "table", "hub")),
    *(f"88569aa/{name}" for name in ("digits", "table", "text", "series", "pictures")),
    *(f"b07667e/{name}" for name in ("digits", "table", "ridge", "pictures")),
    *(f"2cb8928/{name}" for name in ("digits", "distilled", "table", "series", "pictures")),
    *(f"aee58c9/{name}" for name in ("auto", "ccs", "table")),
    "28be60f/checked", "28be60f/export", "c759a81/groups", "fd09e5d/groups", "fd09e5d/continued",
    *(f"a5b39e7/{name}" for name in ("centred", "judged", "groups")), "0bc5290/early", "0bc5290/bursts",
    "9de65e4/influential", "9de65e4/amp",
]  # fmt: skip
# Every run is opened, resumed and asked for predictions. These, of all kinds, are also replayed, scored and drawn.
# Format 6 has only a run with a network of its own, and a test of its own.
ONE_OF_EACH_FORMAT = [
    "d28febd/digits", "4877c18/sound", "974456b/text", "23af286/series", "f8c450e/frozen", "5cf48c2/table",
    "5c3ca8e/hub", "88569aa/pictures", "b07667e/ridge", "2cb8928/digits", "aee58c9/auto", "28be60f/export",
    "c759a81/groups", "fd09e5d/continued", "a5b39e7/centred", "0bc5290/early", "9de65e4/influential",
]  # fmt: skip
KILLED = [name for name in RUNS if len([*(STORED / name / "stage1" / "checkpoints").iterdir()]) > 1]


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.chdir(STORED.parent.parent)  # the paths in the records are relative


@pytest.fixture
def copied(tmp_path):
    """Copies a stored run and returns the flags that name the copy."""

    def copy(name: str) -> tuple[Path, list[str]]:
        run = shutil.copytree(STORED / name, tmp_path / "stored" / "run")
        config = str(run / "stage1" / "config.json")
        return run, ["--config", config, "--results_dir", str(run.parent), "--run_name", "run", "--no-plots", "--quiet"]

    return copy


@pytest.mark.slow
@pytest.mark.parametrize("name", ["d28febd/digits", "974456b/text", "23af286/series", "5cf48c2/table", "5cf48c2/ridge"])
def test_the_labels_of_a_stored_run_are_checked(name, copied):
    run, _ = copied(name)
    assert check_labels.main([str(run), "--quiet"]) == 0
    parts = {part["name"]: part["samples"] for part in load(run / "label_check.json")["parts"]}
    assert list(parts) == ["train", "val", "test"] and "Wrong labels by part" in (run / "report.html").read_text()
    assert len((run / "label_check.csv").read_text().splitlines()) == 1 + sum(parts.values())


def rows(run_dir: Path) -> torch.Tensor:
    """All workers' parameters at the end."""
    return safetensors.torch.load_file(max((run_dir / "checkpoints").iterdir()))["rows"]


def results(run_dir: Path) -> dict:
    """summary.json without what a clock says."""
    return {k: v for k, v in load(run_dir / "summary.json").items() if k not in ("seconds", "samples_per_second")}


@pytest.mark.fast_cases(3)
@pytest.mark.parametrize("name", RUNS)
def test_a_finished_run_is_gone_on_with(copied, name, capsys):
    run, words = copied(name)
    assert main.main([*words, "--resume"]) == 0
    assert results(run / "stage1") == results(STORED / name / "stage1")
    assert ("was written by an older version" in capsys.readouterr().err) == (name == "d28febd/digits")
    assert main.main([*words, "--resume"]) == 0 and "older" not in capsys.readouterr().err  # it is bound by now


@pytest.mark.slow
def test_the_command_that_began_a_run_goes_on_with_it(copied):
    """Later versions have other defaults for its data."""
    run, words = copied("4877c18/series")
    words = [*words[2:], *"--dataset_name timeseries --dataset_path tests/released/4877c18/data/series".split()]
    words += "--history 4 --horizon 2 --partition natural --model gru --epochs 1 --batch_size 8 --resume".split()
    assert main.main(words) == 0
    assert results(run / "stage1") == results(STORED / "4877c18" / "series" / "stage1")
    assert main_pruned.main([*words, "--pruning_algorithm", "cascade"]) == 0
    assert load(run / "stage2_cascade_0.95" / "config.json")["config"]["mode"] == "ring"


def test_the_grid_that_began_a_run_goes_on_with_it(tmp_path):
    shutil.copytree(STORED / "4877c18" / "series", tmp_path / "grid" / "lr-0.05")
    words = ["--dataset_name", "timeseries", "--results_dir", str(tmp_path), "--lr", "0.05", "0.06"]
    _, (older, new) = cells_of(words)
    assert (older.config.mode, older.config.lr, new.config.mode) == ("ring", 0.05, "exponential")
    _, (older, _) = cells_of([*words, "--overwrite"])
    assert older.config.mode == "exponential"


@pytest.mark.parametrize("name", ["d28febd/digits", "4877c18/digits"])
def test_a_finished_run_gets_more_epochs(copied, name):
    run, words = copied(name)
    assert main.main([*words, "--epochs", "2", "--resume"]) == 0
    assert results(run / "stage1")["epochs"] == 2
    assert results(run / "epochs-1" / "stage1") == results(STORED / name / "stage1")
    record = load(run / "stage1" / "config.json")
    assert record["execution"].get("rules", 2) == (1 if name.startswith("d28") else 2)


@pytest.mark.fast_cases(4)
@pytest.mark.parametrize("name", KILLED)
def test_a_killed_run_ends_as_it_would_have(copied, name):
    run, words = copied(name)
    *_, last = sorted((run / "stage1" / "checkpoints").iterdir())
    for path in (last, run / "stage1" / "summary.json", run / "stage1" / "model.safetensors"):
        path.unlink()
    assert main.main([*words, "--resume"]) == 0
    torch.testing.assert_close(rows(run / "stage1"), rows(STORED / name / "stage1"), rtol=0, atol=1e-5)


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("name", ONE_OF_EACH_FORMAT)
def test_a_run_is_replayed(copied, tmp_path, name):
    _, words = copied(name)
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "again"]) == 0
    torch.testing.assert_close(rows(tmp_path / "again/stage1"), rows(STORED / name / "stage1"), rtol=0, atol=1e-5)


@pytest.mark.slow
def test_a_run_with_smooth_layers_is_replayed(copied, tmp_path):
    """Name its network, which is own code."""
    _, words = copied("ebb0c73/smooth")
    words += ["--model", "tests/released/network.py:build"]
    assert main.main([*words, "--resume"]) == 0
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "again"]) == 0
    then = rows(STORED / "ebb0c73/smooth/stage1")
    torch.testing.assert_close(rows(tmp_path / "again/stage1"), then, rtol=0, atol=1e-5)


@pytest.mark.slow
def test_a_residual_network_is_replayed(copied, tmp_path):
    run, words = copied("1046402/residual")
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "again"]) == 0
    then, again = (load_trained(folder / "stage1/model.safetensors") for folder in (run, tmp_path / "again"))
    torch.testing.assert_close(again.state_dict(), then.state_dict(), rtol=0, atol=1e-4)


@pytest.mark.parametrize("name, stage", [
    ("d28febd/digits", "stage2_if_0.6"), ("4877c18/digits", "stage2_if_0.6"),
    ("2cb8928/distilled", "stage2_if_0.3_distilled"), ("aee58c9/auto", "stage2_if_auto"),
    ("aee58c9/ccs", "stage2_el2n_0.2_ccs"), ("28be60f/checked", "stage2_if_auto"),
    ("28be60f/checked", "stage2_relabel"), ("c759a81/groups", "stage2_kfac_auto"),
    ("fd09e5d/continued", "stage2_kfac_auto_continued"), ("a5b39e7/centred", "stage2_dice_auto_continued"),
    ("a5b39e7/judged", "stage2_relabel_by_judge"), ("0bc5290/early", "stage2_if_auto_continued_epochs2"),
    ("9de65e4/influential", "stage2_if_0.75"),
])  # fmt: skip
def test_a_pruned_run_is_replayed(copied, tmp_path, name, stage):
    run, words = copied(name)
    words[1] = str(run / stage / "config.json")
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "again"]) == 0
    again = rows(tmp_path / "again/stage1")
    torch.testing.assert_close(again, rows(STORED / name / stage), rtol=0, atol=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize("name", ONE_OF_EACH_FORMAT)
def test_a_run_is_scored(copied, name):
    """By what reads states from the middle of it, too; where the version left scores, they come out the same."""
    run, words = copied(name)
    words += ["--stage1_dir", str(run / "stage1"), "--train_ratio", "0.6", "--no-control", "--stage", "2"]
    methods = ["cascade"] if name.endswith(("series", "ridge")) else ["cascade", "if"]
    for method in methods:
        assert main_pruned.main([*words, "--pruning_algorithm", method, "--resume"]) == 0
        found = read_scores(next((run / "influence").glob(f"{method}-*.zarr"), run / "influence" / f"{method}.zarr"))
        assert np.isfinite(found["scores"]).all() and np.abs(found["scores"]).max() > 0
        if (STORED / name / "influence" / f"{method}.zarr").exists():
            then, ids = (read_scores(STORED / name / f"influence/{method}.zarr")[k] for k in ("scores", "sample_id"))
            np.testing.assert_array_equal(found["sample_id"], ids)
            np.testing.assert_allclose(found["scores"], then, rtol=1e-3, atol=1e-3 * np.abs(then).max())


@pytest.mark.slow
def test_a_network_with_batchnorm_is_pruned_and_continued_as_it_was(copied):
    run, words = copied("fd09e5d/batchnorm")
    stage = "stage2_kfac_0.6_continued"
    shutil.rmtree(run / stage)
    assert main_pruned.main([*words, "--model", "tests/released/network.py:build", "--resume"]) == 0
    torch.testing.assert_close(rows(run / stage), rows(STORED / "fd09e5d/batchnorm" / stage), rtol=0, atol=1e-3)


@pytest.mark.slow
@pytest.mark.parametrize("model, expected", [
    ("squeezenet_bn", [0.2595, -0.5194, -0.0768, 0.0205]), ("resnet18", [0.0896, -0.4767, 0.2656, -0.4903]),
])  # fmt: skip
def test_a_network_too_large_to_store_starts_as_in_format_15(model, expected):
    task = task_of({"kind": "classification", "names": ["a", "b"]})
    network = make_network(Config(model=model, rules=15), task, (3, 32, 32), seed=3)
    images = torch.rand(2, 3, 32, 32, generator=torch.Generator().manual_seed(0))
    assert network(images).flatten().tolist() == pytest.approx(expected, abs=1e-3)


@pytest.mark.parametrize("name", ["c759a81/groups", "fd09e5d/groups"])
def test_kfac_gives_the_stored_scores_and_explanation(copied, name):
    run, _ = copied(name)
    scores, explained = read_scores(run / "influence/kfac.zarr")["scores"], load(run / "explain.json")["queries"]
    shutil.rmtree(run / "influence")
    np.testing.assert_allclose(dl.open(run).scores("kfac").dropna(), scores, atol=1e-3 * np.abs(scores).max())
    for query, row in zip(explained, dl.open(run).influence([0, 1]).to_numpy(), strict=True):
        assert np.nanmax(row) == pytest.approx(query["helped"][0]["score"], rel=1e-2)


@pytest.mark.parametrize("name, method", [
    ("a5b39e7/centred", "dice"), ("a5b39e7/centred", "delete"), ("0bc5290/early", "dice"),
])  # fmt: skip
def test_the_default_formula_gives_the_stored_scores(copied, name, method):
    run, _ = copied(name)
    scores = read_scores(run / f"influence/{method}.zarr")["scores"]
    shutil.rmtree(run / "influence")
    np.testing.assert_allclose(dl.open(run).scores(method).dropna(), scores, atol=1e-3 * np.abs(scores).max())


@pytest.mark.slow
@pytest.mark.parametrize("has_record", [True, False])
def test_a_judge_gives_its_stored_verdicts(copied, monkeypatch, has_record):
    run, _ = copied("a5b39e7/judged")
    then = pd.read_csv(run / "label_check.csv").set_index("source").sort_index()
    if has_record:
        monkeypatch.setattr(nn.Conv2d, "forward", None)  # only the judge has a convolution
    else:
        shutil.rmtree(run / "influence")
    (run / "label_check.csv").unlink()
    assert check_labels.main([run, "--check_with", "hf:tests/released/a5b39e7/data/judge", "--no-plots"]) == 0
    now = pd.read_csv(run / "label_check.csv").set_index("source").sort_index()
    assert (now.suggested != now.label).sum() == 30 and now.suggested.equals(then.suggested)


@pytest.mark.slow
def test_a_judge_gives_bursts_their_stored_probabilities(copied):
    run, _ = copied("0bc5290/bursts")
    then = pd.read_csv(run / "label_check.csv").set_index("source").sort_index()
    shutil.rmtree(run / "influence")
    (run / "label_check.csv").unlink()
    assert check_labels.main([run, "--check_with", "hf:tests/released/0bc5290/data/burst_judge", "--no-plots"]) == 0
    now = pd.read_csv(run / "label_check.csv").set_index("source").sort_index()
    np.testing.assert_allclose(now.probability, then.probability, atol=0.02)


@pytest.mark.slow
def test_a_brief_label_check_removes_the_stored_samples(copied):
    run, words = copied("0bc5290/early")
    stage = "stage2_if_auto_continued_epochs2"
    for folder in (stage, "influence"):
        shutil.rmtree(run / folder)
    flags = "--pruning_algorithm if --train_ratio auto --stage2_from stage1 --stage2_epochs 2 --no-control".split()
    assert main_pruned.main([*words[2:], "--stage1_dir", str(run), *flags]) == 0
    torch.testing.assert_close(rows(run / stage), rows(STORED / "0bc5290/early" / stage), rtol=0, atol=1e-5)


@pytest.mark.slow
def test_triage_keeps_the_stored_influential_samples(copied, capsys):
    run, words = copied("9de65e4/influential")
    kept = "stage2_if_0.75/kept_samples.txt"
    for folder in ("stage2_if_0.75", "influence"):
        shutil.rmtree(run / folder)
    flags = "--pruning_algorithm if --train_ratio 0.75 --no-control".split()
    assert main_pruned.main([*words[2:], "--stage1_dir", str(run), *flags]) == 0
    assert "triage kept the most influential samples" in capsys.readouterr().out
    now, then = (set((folder / kept).read_text().splitlines()) for folder in (run, STORED / "9de65e4/influential"))
    assert len(now) == len(then) and len(now - then) <= 5  # rounding may swap samples at the border


@pytest.mark.parametrize("stage", ["stage1", "stage2_if_0.6"])
def test_a_run_in_mixed_precision_is_replayed(copied, tmp_path, monkeypatch, stage):
    monkeypatch.setattr(torch.backends.mkldnn, "enabled", False)  # oneDNN picks its kernels by the processor
    run, words = copied("9de65e4/amp")
    words[1] = str(run / stage / "config.json")
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "again"]) == 0
    differences = rows(tmp_path / "again/stage1") - rows(run / stage)
    assert differences.abs().mean() < 2e-5  # a replay in float32 differs by 1e-4


def test_a_refitted_model_opens_and_predicts(copied):
    run, _ = copied("28be60f/checked")
    refitted = dl.open(run / "refit_stage2_relabel")
    sheet = pd.read_csv(run / "to_check.csv").query("split == 'test'")
    accuracy = load(run / "comparison_relabel.json")["refits"]["stage2"]["test_accuracy"]
    assert (refitted.predict(sheet) == sheet.checked.str.removeprefix("'")).mean() == pytest.approx(accuracy)
    assert refitted.summary["test_accuracy"] == accuracy


@pytest.mark.slow
def test_the_stored_checks_give_the_stored_refit(copied):
    run, words = copied("28be60f/checked")
    for folder in [*run.glob("refit_*"), run / "stage2_relabel"]:
        shutil.rmtree(folder)
    assert main_pruned.main([*words[2:], "--stage1_dir", str(run), "--wrong_labels", "relabel"]) == 0
    model = "refit_stage2_relabel/model.safetensors"
    now, then = (safetensors.torch.load_file(folder / model) for folder in (run, STORED / "28be60f/checked"))
    torch.testing.assert_close(now, then, rtol=0, atol=1e-3)


def test_a_control_is_the_answer(copied, capsys):
    """It was trained beside stage 2 of ``if``, and nobody has asked for it."""
    run, words = copied("4877c18/digits")
    assert main_pruned.main([*words, "--pruning_algorithm", "random", "--train_ratio", "0.6"]) == 0
    assert "as the run with random pruning" in capsys.readouterr().err
    assert load(run / "comparison.json")["stage2"] == load(STORED / "4877c18/digits/stage2_random_0.6/summary.json")


@pytest.mark.fast_cases(10)
@pytest.mark.parametrize("name", RUNS)
def test_a_model_predicts(name):
    """The figure of its summary, from its file and the data."""
    stage1 = STORED / name / "stage1"
    data = load_data(parse(Config, ["--config", str(stage1 / "config.json"), "--quiet"], "", varied=True))
    model, said = open_model(stage1 / "model.safetensors"), load(stage1 / "summary.json")
    metric = said.get("metric", {"name": "accuracy"})["name"]
    found = data.task.score(model.predicted(data.test_inputs_m).numpy(), data.test_targets_m.numpy())
    assert found == pytest.approx(said[f"test_{metric}"], abs=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize("name", ONE_OF_EACH_FORMAT)
def test_a_run_is_shown(copied, name, capsys):
    run, _ = copied(name)
    assert plot_utils.main([str(run)]) == 0 and (run / "stage1/plots/training.png").exists()
    report.write_report(run, run / "stage1")
    text = (run / "report.html").read_text()
    capsys.readouterr()
    assert runs.main([str(run.parent)]) == 0 and "run" in capsys.readouterr().out
    if name.endswith("digits"):
        assert "if" in text and "Pruning and retraining" in text and (run / "scores_if.png").exists()


def test_an_unbound_run_is_held_to_its_shards_and_labels(copied, capsys):
    run, words = copied("d28febd/digits")
    path = run / "stage1" / "partition.npz"
    shards = dict(np.load(path))
    np.savez(path, **{name: ids[::-1] for name, ids in shards.items()})
    before = (run / "stage1" / "config.json").read_bytes()
    assert "shards differ" in refused(capsys, main.main([*words, "--resume"]))
    assert (run / "stage1" / "config.json").read_bytes() == before


def test_a_network_starts_as_it_did_then():
    """cnn_smooth, whose weights were PyTorch's own in format 1."""
    now, then = (
        make_network(Config(model="cnn_smooth", rules=rules), task_of({"kind": "classification", "names": ["a", "b"]}),
                      (1, 8, 8), seed=3) for rules in (None, 1)
    )  # fmt: skip
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(derive_seed(3, "init", 0) % 2**32)
        plain = [nn.Conv2d(1, 32, 3), nn.Conv2d(32, 64, 3), nn.Linear(256, 64), nn.Linear(64, 2)]
    parameters = [p for layer in plain for p in layer.parameters()]
    assert all(map(torch.equal, then.parameters(), parameters))
    assert not any(map(torch.equal, now.parameters(), parameters))


def test_a_pruning_counted_in_other_epochs_is_refused(copied, capsys):
    run, words = copied("d28febd/digits")
    words[1] = str(run / "stage2_if_0.6" / "config.json")
    record = load(Path(words[1]))
    write_json(words[1], {**record, "pruning": {**record["pruning"], "stage2_epochs": 2.0}})
    assert "--stage2_epochs" in refused(capsys, main.main([*words, "--run_name", "again"]))


def test_files_of_a_newer_version_say_so(copied, capsys):
    run, words = copied("4877c18/digits")
    path = run / "stage1" / "config.json"
    write_json(path, {"format": FORMAT + 1, **load(path)})
    assert "newer version" in refused(capsys, main.main([*words, "--resume"]))
    group = run / "influence" / "if.zarr" / "zarr.json"
    record = load(group)
    group.write_text(json.dumps({**record, "attributes": {"format": FORMAT + 1, **record["attributes"]}}))
    with pytest.raises(UsageError, match="newer version"):
        read_scores(run / "influence" / "if.zarr")


# ---- applications -----------------------------------------------------------------------------------------


def copy_application(copied, name: str) -> tuple[Path, list[str]]:
    """A copy of an application's folder and the flags that name it."""
    run = copied(f"4877c18/{name}")[0]
    [config] = run.glob("*/config.json")
    return config.parent, ["--config", str(config), "--results_dir", str(run.parent), "--run_name", "run", "--no-plots"]


@pytest.mark.slow
def test_values_of_institutions_are_gone_on_with(copied, capsys):
    folder, words = copy_application(copied, "valuation")
    then = load(folder / "valuation.json")
    asked = parse(ValuationConfig, words, "", varied=True)
    assert asked.rules == use_stored_rules(dataclasses.replace(asked, resume=True, rules=None), folder).rules == 2
    assert valuation([*words, "--resume", "--quiet"]) == 0
    assert load(folder / "valuation.json")["methods"].keys() == then["methods"].keys()
    assert "error" not in capsys.readouterr().err


@pytest.mark.slow
def test_jobs_that_wait_are_done_and_taken(copied, capsys):
    folder, words = copy_application(copied, "jobs")
    recipes = sorted((folder / "jobs").glob("*.json"))
    assert job([str(folder / "jobs"), "--quiet"]) == 0 and len(recipes) > 5
    assert valuation([*words, "--resume", "--quiet"]) == 0
    assert load(folder / "valuation.json")["methods"].keys() > {"ddval", "leave_one_out"}


@pytest.mark.slow
def test_an_agent_walks(copied):
    folder, words = copy_application(copied, "agent")
    assert load_agent(folder / "agent.safetensors").values.nodes == 3
    assert homogeneous([*words, "--resume", "--quiet", "--agent", "none"]) == 0


@pytest.mark.slow
def test_a_ledger_is_verified_and_computed_again(copied, capsys):
    """To rounding: only the processor that signed the records gives their bits."""
    pytest.importorskip("securesystemslib", reason="pip install -r requirements/ledger.txt")
    from decentralized.ledger.__main__ import main as ledger
    from decentralized.ledger.checking import replay, verify
    from decentralized.ledger.signing import state_digests as state

    run, _ = copied("4877c18/ledger")
    assert ledger(["verify", str(run / "signed")]) == 0, capsys.readouterr()
    checked = verify.verify(run / "signed")
    again = replay.Replay(checked, replay.job_of(checked))
    computed, signed = again.fleet(), again.fleet()
    assert [event.done for event in again.protocol.run(computed, again.job)] == again.recorded[1:] == [1, 2, 3, 4]
    state.load(signed, again.store, checked.after(4))
    torch.testing.assert_close(computed.rows_RD, signed.rows_RD, rtol=0, atol=1e-5)
