"""Private teams as their users meet them: what is refused, what stays local, the model file and the officer's page."""

import json
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import safetensors.torch
import torch

from decentralized.networks.model_files import read_model_file
from decentralized.peers.__main__ import main
from decentralized.peers.links.owner_keys import make_key
from decentralized.peers.owner_run import Choices
from decentralized.peers.page import describe_result
from decentralized.peers.private.budget import BudgetFile
from decentralized.peers.private_run import simulate_private_team
from decentralized.peers.team_file import read_team
from decentralized.training import predict
from decentralized.training.prediction.trained_model import open_model
from decentralized.utils.process.command import restore_settings
from decentralized.visualization.report import write_report
from tests.command import refused
from tests.peers.private.private_teams import CODEBOOK, PrivateTeam, make_table_team, make_visits
from tests.peers.teams import NAMES, QUIET, write_images

TEAM = ["team", "bonn.card", "graz.card", "lyon.card"]
TABLE = "--epsilon 3 --columns codebook.csv"
IMAGES = "--epsilon 3 --model resnet18 --pretrained --image_size 32 --classes a b"
TEXTS = "--epsilon 3 --model transformer --no-pretrained --classes a b --dataset_name text"


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """Work in a folder with three keys, their tables and a codebook."""
    monkeypatch.chdir(tmp_path)
    for k, name in enumerate(NAMES[:3]):
        make_key(name, None if k else "127.0.0.1:7400", Path("keys"))
        BudgetFile(Path(f"keys/{name}.key")).begin()
    make_visits(0).to_csv("bonn.csv", index=False)
    Path("codebook.csv").write_text(CODEBOOK)
    return tmp_path


@pytest.mark.parametrize(
    "flags, cause",
    [
        ("--epsilon 3 --label_column label", "give a codebook with --columns"),
        ("--epsilon 0 --columns codebook.csv", "choose from 0.1 to 100"),
        ("--epsilon nan --columns codebook.csv", "choose from 0.1 to 100"),
        (f"{TABLE} --epochs 5", "follow from epsilon"),
        (f"{TABLE} --skip_after 10", "does not allow --skip_after"),
        (f"{TABLE} --model mlp_table", "linear model"),
        (f"{TABLE} --class_weights balanced", "exact counts"),
        (f"{TABLE} --label_kind value", "regression and multi-label"),
        (f"{TABLE} --group_column age", "contradicts the codebook"),
        (f"{TABLE} --corrections codebook.csv", "--corrections"),
        ("--epsilon 3 --model resnet18 --pretrained", "needs --classes"),
        ("--epsilon 3 --model cnn --classes a b", "spent on frozen random ones"),
        (f"{IMAGES} --trainable all", "only the last layer"),
        (f"{IMAGES} --augment crop", "does not cover it"),
        (f"{IMAGES} --model hf:keys", "local file or folder"),
        (f"{TEXTS} --tokenizer codebook.csv", "published tokenizer"),
    ],
)
def test_a_team_file_that_the_guarantee_does_not_cover_is_not_made(folder, capsys, flags, cause):
    assert cause in refused(capsys, main([*TEAM, *flags.split()]))
    assert not Path("team.json").exists()


@pytest.mark.parametrize("flags, pretrained", [
    ("--model resnet18", True), ("--model resnet50", True),
    ("--model resnet18 --no-pretrained", False), ("--model cnn --no-pretrained", False), ("--model linear", None),
])  # fmt: skip
def test_a_frozen_network_has_published_weights_unless_a_flag_declines_them(folder, capsys, flags, pretrained):
    assert main([*TEAM, *f"--epsilon 3 --classes a b {flags}".split()]) == 0
    assert read_team(Path("team.json")).terms.config.get("pretrained") is pretrained
    assert ("--pretrained True" in capsys.readouterr().out) == bool(pretrained)


@pytest.mark.parametrize(
    "flags, cause",
    [
        ("--weights old.safetensors", "trained on the same persons"),
        ("--model old.safetensors", "local file or folder"),
        ("--model net.py:build", "local file or folder"),
    ],
)
def test_training_starts_only_from_published_or_seeded_weights(folder, capsys, flags, cause):
    safetensors.torch.save_file({"weight": torch.zeros(1)}, "old.safetensors")
    Path("net.py").write_text("def build(outputs, shape): ...\n")
    assert cause in refused(capsys, main([*TEAM, *IMAGES.split(), *flags.split()]))
    assert not Path("team.json").exists()


@pytest.mark.parametrize(
    "edit, cause",
    [
        (lambda record: record["config"].update(lr=0.1), "cannot have --lr"),
        (lambda record: record["privacy"].update(epsilon=1e9), "choose from"),
        (lambda record: record["privacy"].update(codebook=None), "with a codebook"),
        (lambda record: record.update(privcy=record.pop("privacy")), "write 'privacy'"),
    ],
)
def test_an_edited_team_file_is_checked_again(folder, capsys, edit, cause):
    assert main([*TEAM, *TABLE.split()]) == 0
    record = json.loads(Path("team.json").read_text())
    edit(record)
    Path("team.json").write_text(json.dumps(record))
    capsys.readouterr()
    assert cause in refused(capsys, main(["check", "team.json", "--offline"]))


@pytest.mark.parametrize(
    "command, cause",
    [
        ("score team.json", "has no scores"),
        ("train team.json --without lyon", "noise of all owners"),
        ("train team.json --corrections bonn.csv", "cannot use --corrections"),
        ("train team.json --log wandb", "cannot use --log"),
    ],
)
def test_commands_without_noise_are_refused(folder, capsys, command, cause):
    assert main([*TEAM, *TABLE.split()]) == 0
    assert main([*command.split(), "--key", "keys/bonn.key", "--dataset_path", "bonn.csv"]) == 2
    assert cause in capsys.readouterr().err.splitlines()[-1]


def test_the_next_run_stays_private_and_an_open_team_cannot_become_private(folder, capsys):
    assert main([*TEAM, *TABLE.split()]) == 0
    Path("codebook.csv").unlink()
    assert main(["next", "team.json", "--without", "lyon", "--epsilon", "2"]) == 0
    assert main(["next", "team-2.json"]) == 0
    first, third = read_team(Path("team.json")), read_team(Path("team-3.json"))
    assert third.terms.privacy.epsilon == 2 and third.terms.privacy.codebook == first.terms.privacy.codebook

    assert main([*TEAM, "--out", "open.json"]) == 0
    capsys.readouterr()
    assert "cannot follow it" in refused(capsys, main(["next", "open.json", "--epsilon", "3"]))


def test_the_page_for_the_officer(folder, capsys):
    Path("codebook.csv").write_text(CODEBOOK.replace("none at all", "<script>x</script>"))
    assert main([*TEAM, *TABLE.split()]) == 0
    check = ["check", "team.json", "--offline", "--key", "keys/bonn.key"]
    assert main(check) == 0
    [path] = Path("results").glob("*-privacy.html")
    page = path.read_text()
    assert str(path) in capsys.readouterr().out
    for words in ("same patient", "5.5%", "2.39", "4.47", "nothing is spent", "earlier label check", "Greeting"):
        assert words in page
    assert "<script>x" not in page and "&lt;script&gt;x" in page

    assert main([*check, "--dataset_path", "bonn.csv"]) == 0
    assert "60 samples" in capsys.readouterr().err
    assert path.read_text() == page  # it says nothing of the data


@pytest.mark.slow
@pytest.mark.simple_models
@pytest.mark.personal_models
def test_an_owner_has_its_own_results_and_a_model_file_to_hand_on(tmp_path, capsys):
    tables = [make_visits(k, rows=900) for k in range(2)] + [make_visits(2, rows=1)]
    team = make_table_team(tmp_path, tables, epsilon=8)
    team.finish(flags={"compare_alone": True, "personal": True})
    [model_bytes] = team.read_models()
    run = team.runs[0]

    lines = "\n".join(describe_result(run)[0])
    assert "personal" in lines and "test persons of all owners, with noise" in lines and "--corrections" not in lines
    assert len(pd.read_csv(run.label_table_path)) == 900
    assert "epsilon 8" in write_report(run.path).read_text()
    assert not team.runs[2].stage1.is_finished  # with one row it has only the model
    for k in (0, 2):
        words = ["--results_dir", str(tmp_path / "results"), "--run_name", NAMES[k]]
        assert main(["clean", str(team.team.path), *words]) == 0
    assert all(budget.read().spent == pytest.approx(8) for budget in team.budgets)

    (handed_on := tmp_path / "model.safetensors").write_bytes(model_bytes)
    metadata = read_model_file(handed_on)[1]
    assert metadata["privacy"] == {"is_private": True, "epsilon": 8, "delta": 1e-5}
    new_rows = make_visits(3, rows=300)
    new_rows.to_csv(tmp_path / "new.csv", index=False)
    for words in ([str(handed_on)], [str(run.path), "--owner", "bonn"]):
        capsys.readouterr()
        assert predict.main([words[0], str(tmp_path / "new.csv"), *words[1:]]) == 0
        (tmp_path / "predicted.csv").write_text(capsys.readouterr().out)
        assert (pd.read_csv(tmp_path / "predicted.csv")["predicted label"] == new_rows["label"]).mean() > 0.75


@pytest.mark.slow
def test_the_model_file_of_images_predicts_as_the_noisy_test_says(tmp_path):
    classes = ["cat", "dog", "eel"]
    folders = [write_images(tmp_path / f"images-{k}", classes, count=40, seed=k) for k in range(2)]
    team = PrivateTeam(tmp_path, folders, "--model linear --image_size 8", classes=classes, epsilon=10)
    outcome, _ = team.finish(flags={"compare_alone": True, "personal": True})
    model = open_model(team.runs[0].path)
    files = sorted(write_images(tmp_path / "new", classes, count=10, seed=9).glob("*/*.png"))
    predicted = model.predicted(model.decode(list(map(str, files))))
    assert (predicted == torch.arange(3).repeat_interleave(10)).float().mean() > 0.9
    assert outcome.test.accuracy > 0.8 and team.runs[0].stage1.is_finished


@pytest.mark.slow
def test_a_simulation_is_repeatable_spends_nothing_and_is_marked(tmp_path, capsys):
    team = make_table_team(tmp_path)
    data = [f"{name}={path}" for name, path in zip(team.names, team.paths, strict=True)]
    assert main(["simulate", str(team.team.path), *data, "--results_dir", str(tmp_path), "--run_name", "trial"]) == 0
    assert "NOT private" in capsys.readouterr().out
    assert read_model_file(tmp_path / "trial" / "model.safetensors")[1]["privacy"]["is_private"] is False
    assert not any(budget.read().runs for budget in team.budgets)
    with restore_settings():
        models = [simulate_private_team(team.team, team.paths, Choices(flags=QUIET))[0].model_1D for _ in range(2)]
    assert np.array_equal(*models)
