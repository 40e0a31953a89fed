"""Every team that a released version has stored opens. It goes on, or is refused before it sends anything."""

import dataclasses
import json
from pathlib import Path

import numpy as np
import pytest

import decentralized as dl
from decentralized.extras.tables.columns import person_words
from decentralized.peers.__main__ import main
from decentralized.peers.owner_pruning import prune_together
from decentralized.peers.owner_state import read_folder_owner
from decentralized.peers.page import describe_result
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.peers.team_file import configure_owner, read_team
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import FORMAT
from decentralized.visualization.report import write_report
from tests.command import load, read_files, refused
from tests.peers.stored_teams import RELEASED, copy_team
from tests.peers.teams import NAMES, SmallTeam, make_patients, write_images

GOES_ON, REFUSED = "goes on", "refused"
TEAMS = {  # the format of each team file, and what becomes of its run
    "5c3ca8e/team/team.json": (8, REFUSED),
    "79243b1/interrupted/team.json": (8, REFUSED),
    "88569aa/team/team.json": (9, REFUSED),
    "88569aa/masked/masked.json": (9, REFUSED),
    "88569aa/masked/private.json": (9, GOES_ON),
    "b07667e/team/team.json": (10, REFUSED),
    "b07667e/masked/masked.json": (10, REFUSED),
    "b07667e/masked/private.json": (10, GOES_ON),
    "2cb8928/team/team.json": (11, REFUSED),
    "aee58c9/pruned/team.json": (12, REFUSED),
    "aee58c9/masked/masked.json": (12, REFUSED),
    "aee58c9/masked/private.json": (12, GOES_ON),
    "28be60f/corrected/first.json": (13, REFUSED),
    "28be60f/corrected/second.json": (13, REFUSED),
    "0bc5290/judged_team/team.json": (17, GOES_ON),
    "9de65e4/pruned/team.json": (18, GOES_ON),
    "9291de0/interrupted/team.json": (18, GOES_ON),
    "9291de0/masked/masked.json": (18, GOES_ON),
    "9291de0/masked/private.json": (18, GOES_ON),
    "abdf58b/pruned/team.json": (19, GOES_ON),
    "abdf58b/masked/masked.json": (19, GOES_ON),
    "abdf58b/masked/private.json": (19, GOES_ON),
    "94be99e/pruned/team.json": (20, GOES_ON),
    "94be99e/masked/masked.json": (20, GOES_ON),
    "94be99e/masked/private.json": (20, GOES_ON),
}


def open_team(name, parent):
    """Return the copy of a stored team, and the folders of its owners' runs."""
    folder = copy_team(Path(name).parent.as_posix(), parent)
    team = read_team(folder / Path(name).name)
    return team, [RunFolder(path) for path in sorted(folder.iterdir()) if read_folder_owner(path, team.digest)]


def test_the_table_has_every_stored_team():
    team_files = [path for path in RELEASED.glob("*/*/*.json") if '"has_scores"' in path.read_text()]
    assert {path.relative_to(RELEASED).as_posix() for path in team_files} <= set(TEAMS)


@pytest.mark.parametrize("name", TEAMS)
def test_a_team_goes_on_or_is_refused_in_one_line(name, tmp_path, capsys, monkeypatch):
    class WentOn(BaseException):
        pass

    def go_on(asked):
        raise WentOn

    monkeypatch.setattr("decentralized.peers.commands.open_team", go_on)
    team, runs = open_team(name, tmp_path)
    team_format, fate = TEAMS[name]
    assert team.terms.format == team_format
    if fate == GOES_ON:  # the tests of stored, interrupted and private teams let these finish
        with pytest.raises(WentOn):
            main(["train", team.path])
        return
    before = read_files(tmp_path)
    place = ["--results_dir", team.path.parent, "--run_name", runs[0].path.name if runs else "new"]
    for command in "check", "train", "score", "prune":
        line = refused(capsys, main([command, team.path, *place]))
        assert f"of format {team_format}" in line and "still open" in line and "peers next" in line
        assert ("--weights MODEL" not in line) == bool(runs and runs[0].stage1.is_finished)
    assert read_files(tmp_path) == before


@pytest.mark.slow
@pytest.mark.parametrize("name", TEAMS)
def test_the_results_of_a_team_open(name, tmp_path):
    team, runs = open_team(name, tmp_path)
    for run in runs[:1]:
        if run.stage1.is_finished:
            assert describe_result(run)[0] and dl.open(run.path).summary
            assert team.fingerprint in write_report(run.path).read_text()


@pytest.mark.slow
@pytest.mark.parametrize("commit", ["88569aa", "2cb8928"])
def test_a_refused_team_trains_again_from_its_model(commit, tmp_path, capsys):
    team, [north, south] = open_team(f"{commit}/team/team.json", tmp_path)
    folder, before = team.path.parent, team.path.read_bytes()
    assert main(["next", team.path, "--weights", north.stage1.model_path]) == 0
    (folder / "model.safetensors").write_bytes(north.stage1.model_path.read_bytes())
    data = [f"{name}={folder / name}.csv" for name in team.names]
    assert main(["simulate", folder / "team-2.json", *data, "--results_dir", folder]) == 0
    printed = capsys.readouterr().out
    assert f"south: accuracy on the {load(south.stage1.summary_path)['test_samples']} test samples you kept" in printed
    assert read_team(folder / "team-2.json").terms.format == FORMAT and team.path.read_bytes() == before


@pytest.mark.slow
@pytest.mark.parametrize("commit", ["88569aa", "9291de0"])
def test_a_simulation_says_if_it_may_differ_from_the_stored_one(commit, tmp_path, capsys):
    team, _ = open_team(f"{commit}/masked/masked.json", tmp_path)
    data = [f"{name}={team.path.parent / name}.csv" for name in team.names]
    assert main(["simulate", team.path, *data, "--results_dir", tmp_path]) == 0
    assert ("results may differ" in "".join(capsys.readouterr())) == (team.terms.format < 18)


def set_format(team, team_format):
    team.team.path.write_text(json.dumps(load(team.team.path) | {"format": team_format}))
    team.team = read_team(team.team.path)


def set_run_format(team, run_format):
    for run in team.runs:
        record = load(run.stage1.config_path)
        record["execution"]["rules"] = record["format"] = run_format
        record["config"].pop("recorded_reading", None)
        run.stage1.config_path.write_text(json.dumps(record))


def test_amp_of_format_17_is_refused_before_a_folder_is_made(tmp_path):
    team = SmallTeam(tmp_path, [make_patients(k) for k in range(2)], "--model mlp --amp")
    set_format(team, 17)
    [error] = team.run("train", owners=[0])
    assert "rounds differently under --amp" in str(error) and not team.runs[0].path.exists()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:scores of 'if' may be", "ignore:the model always gives the same")
def test_a_team_of_format_17_sends_no_further_sums_and_is_told_of_its_share(tmp_path):
    exchanges = {}
    for team_format in 17, 18:
        (folder := tmp_path / str(team_format)).mkdir()
        team = SmallTeam(folder, [make_patients(k) for k in range(2)], "--model linear --epochs 2")
        set_format(team, team_format)
        team.finish("train", lambda owner: prune_together(owner, Pruning("if", "0.6")))
        exchanges[team_format] = len(list(team.runs[0].path.glob("journal/*/*")))
        notes = load(team.runs[0].path / "pruning_if_0.6/verdict.json")["notes"]
        assert any("may have kept other samples" in note for note in notes) == (team_format == 17)
    assert exchanges[17] < exchanges[18]


@pytest.mark.slow
def test_a_refused_command_leaves_the_run_to_its_own_version(tmp_path, monkeypatch):
    team = SmallTeam.open_stored(copy_team("9de65e4/pruned", tmp_path), "team.json", NAMES[:3])
    monkeypatch.setattr("decentralized.peers.learning.team_checks.find_difference", lambda *_: "answers")
    exchanges = []
    [error] = team.run("score", owners=[0], watch=lambda *seen: exchanges.append(seen))
    assert "(format 18): let all owners finish it with that one" in str(error) and not exchanges
    assert load(team.runs[0].path / "owner.json")["format"] == 18


@pytest.mark.slow
def test_other_samples_of_an_older_run_are_refused_with_advice_for_a_team(tmp_path):
    team = SmallTeam.open_stored(copy_team("9de65e4/pruned", tmp_path), "team.json", NAMES[:3])
    path = team.runs[0].stage1.config_path
    record = load(path)
    record["identity"]["shards"] = "others"
    path.write_text(json.dumps(record))
    [error] = team.run("score", owners=[0])
    assert "this version reads them differently" in str(error) and "--config" not in str(error)


@pytest.mark.slow
@pytest.mark.parametrize("local_steps, is_refused", [(1000, True), (1, False)])
def test_an_older_run_is_refused_if_its_last_round_went_beyond_its_epochs(tmp_path, local_steps, is_refused):
    flags = f"--model linear --epochs 2 --local_steps {local_steps}"
    team = SmallTeam(tmp_path, [make_patients(k) for k in range(2)], flags)
    team.finish("train")
    team.finish("train")  # a run of this version goes on
    set_run_format(team, 18)
    exchanges = []
    outcomes = team.run("score", watch=lambda *seen: exchanges.append(seen))
    assert ["went beyond --epochs" in str(outcome) for outcome in outcomes] == [is_refused] * 2
    assert bool(exchanges) != is_refused


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives the same")
@pytest.mark.parametrize("batch_norm, is_refused", [("shared", True), ("local", False)])
def test_a_run_of_format_19_is_refused_if_it_shared_batch_norm(tmp_path, batch_norm, is_refused):
    folders = [write_images(tmp_path / name, "ab", seed=k, is_coloured=True) for k, name in enumerate(NAMES[:2])]
    team = SmallTeam(tmp_path, folders, f"--model cnn_quick --epochs 1 --batch_norm {batch_norm}", has_scores=False)
    set_format(team, 19)
    team.finish("train")  # an older team that begins with this version is not refused
    set_run_format(team, 19)
    models = team.read_models()
    exchanges = []
    outcomes = team.run("train", watch=lambda *seen: exchanges.append(seen))
    assert [isinstance(outcome, Exception) for outcome in outcomes] == [is_refused] * 2
    assert team.read_models() == models
    if is_refused:
        assert all("own statistics of BatchNorm" in str(outcome) for outcome in outcomes) and not exchanges


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives the same", "ignore:scores of")
@pytest.mark.parametrize("machine_counts", [(25, 25), (10, 25)], ids=["by all", "by one"])
def test_an_older_team_keeps_its_splits_and_does_not_regain_a_dropped_column(tmp_path, monkeypatch, machine_counts):
    tables = [make_patients(k, 150).assign(machine_id=np.arange(150) % n) for k, n in enumerate(machine_counts)]
    team = SmallTeam(tmp_path, tables, "--model mlp --epochs 1")
    set_format(team, 19)
    with monkeypatch.context() as older:  # which took any id with many values for persons
        older.setattr(person_words, "is_headed_as_person", lambda name, cells, _: len(cells) > 20)
        began = team.finish("train")
    set_run_format(team, 19)
    for before, after in zip(began, team.finish("train", "score"), strict=True):
        assert [column["name"] for column in after.job.dataset.reading["columns"]] == ["age", "pain", "pulse"]
        assert after.job.dataset.test_sources == before.job.dataset.test_sources


@pytest.mark.slow
def test_a_new_team_stores_nothing_of_older_formats(tmp_path):
    team = SmallTeam(tmp_path, [make_patients(k) for k in range(2)], "--model linear --epochs 1")
    team.finish("train")
    for path, content in read_files(tmp_path).items():
        assert b"is_described" not in content and b'"rules"' not in content and b'\\"rules\\"' not in content, path


def test_an_older_run_keeps_the_defaults_that_it_began_with(tmp_path):
    team = SmallTeam(tmp_path, [make_patients(0), make_patients(1)], "--epochs 1 --scheduler exponential")
    stage = team.finish("train")[0].run.stage1
    record = load(stage.config_path)
    record["config"]["gamma"] = 0.1
    stage.config_path.write_text(json.dumps(record))
    older = dataclasses.replace(team.team, terms=dataclasses.replace(team.team.terms, format=18))
    place = {"folder": stage.path.parent, "dataset_path": record["config"]["dataset_path"]}
    assert [configure_owner(one, (), **place).gamma for one in (older, team.team)] == [0.1, 0.01]
