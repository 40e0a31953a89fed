"""The default formula of DICE and Delete: who gets which, what is said of it, and how well a short run is predicted."""

import warnings

import pytest
import torch

import decentralized as dl
from decentralized.scoring import formulas
from decentralized.scoring.audit import measure_changes
from decentralized.scoring.reliability import doubt_pruning_scores, doubt_scores, find_doubt
from decentralized.scoring.retrain import draw_groups
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.run_files import write_json
from decentralized.storage.score_files import read_scores
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.process import progress
from decentralized.utils.statistics import spearman
from tests.command import arguments, load, prune

SQUEEZENET = "--dataset_name cifar10 --max_train 15000 --val_fraction 0.01 --model squeezenet_bn"
DICE = "--pruning_algorithm", "dice"
PRUNED = *DICE, "--selection", "top", "--train_ratio", "0.9", "--no-control"


@pytest.fixture(autouse=True)
def forget_said_lines(monkeypatch):
    monkeypatch.setattr(progress, "_SAID", set())


def open_run(folder, *flags):
    return open_stage1(parse(PruningConfig, arguments(folder, *flags), ""))


def has_centred_scores(run):
    return read_scores(run / "influence/dice.zarr")["settings"]["options"].get("is_centred", False)


@pytest.mark.parametrize(
    "flags, samples, formula",
    [
        (f"{SQUEEZENET} --epochs 8", 15_000, "centred"),
        (f"{SQUEEZENET} --epochs 3", 15_000, "centred"),
        ("--model cnn_quick --epochs 3", 8000, "centred"),
        ("", 1294, "centred"),  # the defaults for images
        ("--model mlp --epochs 5", 1294, "published"),
        ("--model mlp --epochs 5", 2000, "centred"),
        ("--model mlp --epochs 8", 1294, "centred"),
        ("--model mlp --epochs 8 --patience 1", 1294, "centred"),
        ("--model mlp --epochs 100 --max_rounds 20", 1294, "published"),
        ("--model mlp --epochs 100 --max_rounds 20 --local_steps 4", 1294, "centred"),
        ("--model mlp --epochs 100 --max_rounds 20 --protocol fedavg --momentum 0.9", 1294, "centred"),
        ("--model mlp --epochs 8 --momentum 0.5", 1294, "published"),
        ("--model mlp --epochs 10 --optimizer adamw --lr 0.001", 1294, "published"),
        ("--model mlp --epochs 3 --optimizer adamw --lr 0.01", 1294, "centred"),
    ],
)
def test_the_length_of_the_training_decides(monkeypatch, flags, samples, formula):
    config = parse(PruningConfig, [*flags.split(), *DICE, "--num_workers", "8"], "")
    monkeypatch.setattr(formulas, "resolve_workers", lambda config: config)
    monkeypatch.setattr(formulas, "load_data", lambda config: None)
    monkeypatch.setattr(formulas, "split_ids", lambda config, data: (torch.arange(samples), None))
    assert {formulas.choose_default_formula(config, method) for method in ("dice", "delete")} == {formula}


def test_the_default_scores_predict_a_short_training(tmp_path):
    flags = "--audit --audit_groups 24 --audit_queries 0 --objective loss --momentum 0.5 --epochs 6"
    stage1 = open_run(tmp_path, *flags.split())
    groups_Mg = draw_groups(stage1)
    changes_M = measure_changes(stage1, groups_Mg)[0]
    for method in ("dice", "delete"):
        assert spearman(stage1.scores(method)[0][groups_Mg].sum(1).numpy(), changes_M) > 0.6


def test_centred_scores_of_a_short_training_get_a_warning(tmp_path, capsys):
    stage1 = open_run(tmp_path, *DICE, "--no-quiet")
    with warnings.catch_warnings(action="error"):
        stage1.scores("dice")
    assert "DICE uses the published formula" in capsys.readouterr().err and doubt_scores(stage1, "dice") is None

    centred = open_run(tmp_path, *DICE, "--score_formula", "centred")
    with pytest.warns(UserWarning, match="use --score_formula published"):
        centred.scores("dice")
    audit = {"run": stage1.job.identity["digest"], "target": "nodes", "objective": "error"}
    write_json(stage1.folder / "audit.json", audit | {"methods": {"dice": {"lds": 0.9, "interval": [0.8, 1]}}})
    assert find_doubt(centred, "dice") == formulas.CENTRED_AND_SHORT  # that audit was of the other formula
    ranking = open_run(tmp_path, *DICE, "--score_formula", "centred", "--selection", "top")
    assert doubt_pruning_scores(ranking, ranking.label("dice")) == formulas.CENTRED_AND_SHORT


@pytest.mark.parametrize("flags", [("--lr", "0.3"), ("--optimizer", "adamw")])
def test_centred_scores_of_a_long_training_are_doubted_too(tmp_path, capsys, flags):
    stage1 = open_run(tmp_path, *DICE, *flags, "--no-quiet")
    stage1.scores("dice")
    assert "it predicts the loss after a retraining poorly" in capsys.readouterr().err
    assert doubt_scores(stage1, "dice") == formulas.CENTRED_AND_LONG


@pytest.mark.slow
def test_all_commands_agree_on_the_formula_until_the_run_gets_longer(tmp_path, capsys):
    run = prune(tmp_path, *PRUNED, "--lr", "0.2")
    assert "published DICE" in capsys.readouterr().out and load(run / "comparison.json")["is_centred"] is False
    prune(tmp_path, *PRUNED, "--lr", "0.2", "--resume", "--score_formula", "published")
    dl.open(run).scores("dice")
    assert [path.name for path in run.glob("**/*dice*.zarr")] == ["dice.zarr"] and not has_centred_scores(run)
    assert [path.name for path in run.glob("stage2*")] == ["stage2_dice_0.9_top"]
    prune(tmp_path, *PRUNED, "--lr", "0.2", "--resume", "--epochs", "4")
    assert "centred DICE" in capsys.readouterr().out and has_centred_scores(run)


@pytest.mark.slow
def test_the_cells_of_an_experiment_have_one_formula(tmp_path, capsys):
    prune(tmp_path, *PRUNED, "--lr", "0.05", "0.3")
    [head] = [line for line in capsys.readouterr().out.splitlines() if line.startswith("setting")]
    assert "published DICE" in head and "centred DICE" not in head


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("rounds, names", [((5, 6), ["dice", "dice_published"]), ((6, 5), ["dice", "dice_centred"])])
def test_an_option_that_switches_the_formula_gets_its_own_results(tmp_path, capsys, rounds, names):
    for count in *rounds, rounds[1]:
        run = prune(tmp_path, *PRUNED, "--lr", "0.3", "--dice_rounds", count, "--resume")
        assert ("centred DICE" if count == 5 else "published DICE") in capsys.readouterr().out
    assert sorted(path.stem for path in run.glob("influence/*.zarr")) == names
    assert sorted(path.name for path in run.glob("stage2*")) == [f"stage2_{name}_0.9_top" for name in names]
