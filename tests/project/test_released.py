"""What released versions stored opens: tests/released/<commit>/ holds small runs, made by tests/released/store.py."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from unittest import mock

import numpy as np
import pandas as pd
import pytest
import safetensors.torch
import torch
from torch import nn

import decentralized as dl
from decentralized import check_labels, main, main_pruned
from decentralized.data.dataset_loader import load_dataset
from decentralized.data.tasks.task import task_of
from decentralized.networks import load_model, winograd
from decentralized.storage.formats import FORMAT
from decentralized.storage.run_files import write_json
from decentralized.storage.score_files import read_scores
from decentralized.training.predict import open_model
from decentralized.training.setup.first_network import make_network
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.visualization import plot_command, report, runs
from tests import ROOT
from tests.command import load, refused

STORED = ROOT / "tests" / "released"
ONE_OF_EACH_FORMAT = [
    "d28febd/digits", "4877c18/sound", "974456b/text", "23af286/series", "f8c450e/frozen", "ebb0c73/smooth",
    "5cf48c2/table", "5c3ca8e/hub", "88569aa/pictures", "b07667e/ridge", "2cb8928/digits", "aee58c9/auto",
    "28be60f/export", "c759a81/groups", "fd09e5d/continued", "a5b39e7/centred", "0bc5290/early", "9de65e4/influential",
    "abdf58b/shared", "94be99e/best",
]  # fmt: skip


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


def rows(run_dir: Path) -> torch.Tensor:
    """All workers' parameters at the end."""
    return safetensors.torch.load_file(max((run_dir / "checkpoints").iterdir()))["rows"]


@pytest.mark.slow
def test_a_residual_network_is_replayed(copied, tmp_path):
    run, words = copied("1046402/residual")
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "again"]) == 0
    then, again = (load_model(folder / "stage1/model.safetensors") for folder in (run, tmp_path / "again"))
    torch.testing.assert_close(again.state_dict(), then.state_dict(), rtol=0, atol=1e-4)


@pytest.mark.parametrize("name, stage", [
    ("4877c18/digits", "stage2_if_0.6"),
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
@pytest.mark.parametrize("model, expected", [
    ("squeezenet_bn", [0.2595, -0.5194, -0.0768, 0.0205]), ("resnet18", [0.0896, -0.4767, 0.2656, -0.4903]),
])  # fmt: skip
def test_a_network_too_large_to_store_starts_as_it_did(model, expected):
    task = task_of({"kind": "classification", "names": ["a", "b"]})
    network = make_network(Config(model=model), task, (3, 32, 32), seed=3)
    images = torch.rand(2, 3, 32, 32, generator=torch.Generator().manual_seed(0))
    assert network(images).flatten().tolist() == pytest.approx(expected, abs=1e-3)


def test_kfac_gives_the_stored_scores_and_explanation(copied):
    run, _ = copied("fd09e5d/groups")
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
def test_a_finished_pruning_keeps_its_samples_and_a_new_one_does_without_a_record(copied, capsys, monkeypatch):
    monkeypatch.setattr("decentralized.pruning.rules.influential.FEWEST_SAMPLES", 1)  # the stored one is a cover
    run, words = copied("94be99e/best")
    kept = run / "stage2_if_0.8/kept_samples.txt"
    then = kept.read_text()
    flags = [*words[2:], "--stage1_dir", str(run), *"--pruning_algorithm if --train_ratio 0.8 --no-control".split()]
    assert main_pruned.main([*flags, "--resume"]) == 0
    assert kept.read_text() == then and "triage kept a representative subset" in capsys.readouterr().out
    assert main_pruned.main([*flags, "--overwrite"]) == 0
    assert kept.read_text() != then and "triage kept the most influential samples" in capsys.readouterr().out


@pytest.mark.parametrize("stage", ["stage1", "stage2_if_0.6"])
def test_a_run_in_mixed_precision_is_replayed(copied, tmp_path, monkeypatch, stage):
    monkeypatch.setattr(torch.backends.mkldnn, "enabled", False)  # oneDNN picks its kernels by the processor
    run, words = copied("9de65e4/amp")
    words[1] = str(run / stage / "config.json")
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "again"]) == 0
    differences = rows(tmp_path / "again/stage1") - rows(run / stage)
    assert differences.abs().mean() < 2e-5  # a replay in float32 differs by 1e-4


@pytest.mark.slow
@pytest.mark.parametrize("stage, flags", [
    ("stage2_if_0.6", "--pruning_algorithm if --train_ratio 0.6"), ("stage2_without_harmful", "--drop_workers harmful"),
])  # fmt: skip
def test_a_run_with_shared_batch_norm_gives_its_verdict_on_workers_and_its_stage_2(copied, stage, flags):
    run, words = copied("abdf58b/shared")
    then = pd.read_csv(run / "workers.csv")
    for folder in (stage, "influence"):
        shutil.rmtree(run / folder)
    for path in run.glob("workers.*"):
        path.unlink()
    own = ["--model", "tests/released/network.py:build", "--no-control", "--score_formula", "published"]
    assert main_pruned.main([*words[2:], *own, "--stage1_dir", str(run), *flags.split()]) == 0
    pd.testing.assert_frame_equal(pd.read_csv(run / "workers.csv")[then.columns], then, atol=1e-3)
    assert then.worker[then.is_harmful].tolist() == load(run / "stage1/corruption.json")["bad_workers"]
    again = run / stage.replace("_if_", "_if_published_")
    torch.testing.assert_close(rows(again), rows(STORED / "abdf58b/shared" / stage), rtol=0, atol=1e-3)


def test_a_run_with_winograds_convolution_is_replayed(copied, tmp_path):
    run, words = copied("94be99e/winograd")
    with mock.patch.object(winograd, "convolve", wraps=winograd.convolve) as convolve:
        assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "again"]) == 0
    assert convolve.called
    torch.testing.assert_close(rows(tmp_path / "again/stage1"), rows(run / "stage1"), rtol=0, atol=1e-4)


def test_a_model_of_many_classes_has_its_stored_test_loss():
    stage = STORED / "94be99e/classes/stage1"
    stored, data = load(stage / "summary.json"), load_dataset("arrays", STORED / "94be99e/data/classes.npz")
    logits = open_model(stage / "model.safetensors").outputs(data.test_inputs_m)
    loss = nn.functional.cross_entropy(logits, data.test_targets_m)
    assert logits.shape[1] == 30 and loss.item() == pytest.approx(stored["test_loss"], rel=1e-4)


def test_a_table_that_returned_to_its_best_round_is_scored_there(copied):
    run, _ = copied("94be99e/best")
    then = read_scores(run / "influence/if.zarr")["scores"]
    shutil.rmtree(run / "influence")
    opened = dl.open(run)
    assert opened.summary["rounds"] < opened.summary["rounds_trained"]
    opened.scores("if")
    np.testing.assert_allclose(read_scores(run / "influence/if.zarr")["scores"], then, atol=1e-3 * np.abs(then).max())


def test_a_refitted_model_opens_and_predicts(copied):
    run, _ = copied("28be60f/checked")
    refitted = dl.open(run / "refit_stage2_relabel")
    sheet = pd.read_csv(run / "to_check.csv").query("split == 'test'")
    accuracy = load(run / "comparison_relabel.json")["refits"]["stage2"]["test_accuracy"]
    assert (refitted.predict(sheet) == sheet.checked.str.removeprefix("'")).mean() == pytest.approx(accuracy)
    assert refitted.summary["test_accuracy"] == accuracy


@pytest.mark.slow
@pytest.mark.parametrize("name", ONE_OF_EACH_FORMAT)
def test_a_run_is_shown(copied, name, capsys):
    run, _ = copied(name)
    assert plot_command.main([str(run)]) == 0 and (run / "stage1/plots/training.png").exists()
    report.write_report(run, run / "stage1")
    text = (run / "report.html").read_text()
    capsys.readouterr()
    assert runs.main([str(run.parent)]) == 0 and "run" in capsys.readouterr().out
    if name.endswith("digits"):
        assert "if" in text and "Pruning and retraining" in text and (run / "scores_if.png").exists()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["23af286/series", "88569aa/text", "2cb8928/table", "b07667e/ridge"])
def test_the_labels_of_a_stored_run_are_checked(name, copied):
    run, _ = copied(name)
    assert check_labels.main([str(run), "--quiet"]) == 0
    parts = {part["name"]: part["samples"] for part in load(run / "label_check.json")["parts"]}
    assert list(parts) == ["train", "val", "test"] and "Wrong labels by part" in (run / "report.html").read_text()
    assert len((run / "label_check.csv").read_text().splitlines()) == 1 + sum(parts.values())


@pytest.mark.slow
@pytest.mark.parametrize("name", ["2cb8928/digits", "aee58c9/auto", "0bc5290/early", "9de65e4/influential"])
@pytest.mark.filterwarnings("ignore:scores of 'if' may be unreliable")
def test_a_run_is_scored_by_if_as_it_was(copied, name):
    run, _ = copied(name)
    then = read_scores(run / "influence/if.zarr")["scores"]
    shutil.rmtree(run / "influence")
    dl.open(run).scores("if", score_formula="published")
    [path] = run.glob("influence/if*.zarr")
    now = read_scores(path)["scores"]
    np.testing.assert_allclose(now, then, rtol=1e-3, atol=1e-3 * np.abs(then).max())


@pytest.mark.slow
@pytest.mark.parametrize("name", ["23af286/series", "f8c450e/frozen", "88569aa/text", "b07667e/ridge"])
def test_a_run_is_pruned_by_cascade(copied, name):
    run, words = copied(name)
    flags = ["--pruning_algorithm", "cascade", "--train_ratio", "0.6", "--no-control"]
    assert main_pruned.main([*words[2:], *flags]) == 0
    assert np.abs(read_scores(run / "influence/cascade.zarr")["scores"]).max() > 0
    assert (run / "stage2_cascade_0.6/summary.json").is_file()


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
