"""A team trains again: owners keep their test samples, see the old model beside the new one, and correct labels."""

import shutil

import pandas as pd
import pytest

from decentralized.peers.__main__ import main
from decentralized.peers.page import describe_result
from decentralized.peers.team_file import read_team
from decentralized.storage.folder_reader import RunFolder
from tests.command import load
from tests.peers.memory_links import make_memory_links
from tests.peers.stored_teams import copy_team
from tests.peers.teams import SmallTeam, make_patients, write_images

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:the model always gives the same prediction")]


def begin_next_run(team):
    assert main(["next", team.folder / "team.json"]) == 0
    team.team = read_team(team.folder / "team-2.json")
    team.runs = [RunFolder(team.folder / "results" / f"{name}-2") for name in team.names]
    team.links = make_memory_links(len(team.names))


def list_ages(inputs):
    return set(inputs[:, 0, 0].tolist())


def test_owners_keep_their_test_samples_among_more_and_sorted_rows(tmp_path, bare_results):
    tables = [make_patients(k, 160).assign(age=lambda table: table.age + table.index / 1e4) for k in range(2)]
    team = SmallTeam(tmp_path, [table[:80] for table in tables], "--model mlp --epochs 3")
    old = team.finish("train")[0]
    old_accuracy = load(old.run.stage1.summary_path)["test_accuracy"]
    begin_next_run(team)
    for k, table in enumerate(tables):
        team.write(k, table.sort_values("pulse"))
    new = team.finish("train")[0]

    new_tests = list_ages(new.job.dataset.test_inputs_m)
    assert list_ages(old.job.dataset.test_inputs_m) < new_tests
    assert not new_tests & list_ages(old.job.dataset.inputs_n)
    [kept_line] = [line for line in describe_result(new.run)[0] if "you kept" in line]
    assert f"the {len(old.job.dataset.test_targets_m)} test samples" in kept_line
    assert f"old model {100 * old_accuracy:.1f} %" in kept_line
    shutil.rmtree(old.run.path)
    team.finish("score")


def test_an_owner_corrects_an_image_to_a_class_that_only_the_other_has(tmp_path):
    folders = [write_images(tmp_path / name, name, count=15, seed=k) for k, name in enumerate(("ab", "bc"))]
    team = SmallTeam(tmp_path, folders, "--model mlp --epochs 1 --trainable head")
    old = team.finish("train")[0]
    assert load(old.run.label_check_path)["review"]["names"] == ["a", "b", "c"]
    changed, dropped = (old.job.dataset.sources[i] for i in old.job.train_ids[:2])
    dropped_test = old.job.dataset.test_sources[0]
    rows = [(source, source[0], "", "yes") for source in (dropped, dropped_test)] + [(changed, changed[0], "c", "")]
    path = tmp_path / "corrections.csv"
    pd.DataFrame(rows, columns=["source", "label", "suggested", "leave_out"]).to_csv(path, index=False)
    assert "the command 'next'" in str(team.run("train", owners=[0], flags={"corrections": str(path)})[0])

    begin_next_run(team)
    team.own_flags = {0: {"corrections": str(path)}}
    job = team.finish("train")[0].job
    assert job.dataset.targets_n[job.dataset.sources.index(changed)] == 2
    assert job.dataset.sources.index(dropped) not in [*job.train_ids.tolist(), *job.val_ids.tolist()]
    assert set(job.dataset.test_sources) == set(old.job.dataset.test_sources) - {dropped_test}
    assert len(team.read_models()) == 1
    assert pd.read_csv(team.runs[0].label_table_path).leave_out.sum() == 2
    team.own_flags = {}
    path.unlink()
    team.finish("score")


def test_a_run_of_format_8_is_followed_with_a_new_owner_but_not_compared(tmp_path, capsys):
    folder = copy_team("5c3ca8e/team", tmp_path)
    pd.read_csv(folder / "north.csv")[:15].to_csv(folder / "west.csv", index=False)
    assert main(["key", "west", "--out", folder]) == 0
    assert main(["next", folder / "team.json", folder / "west.card"]) == 0
    data = [f"{name}={folder / name}.csv" for name in ("north", "south", "west")]
    assert main(["simulate", folder / "team-2.json", *data, "--results_dir", folder]) == 0
    printed = capsys.readouterr().out
    assert "south: the test samples are drawn anew, and the old model is not compared" in printed
    assert "has stored no digests of its samples" in printed and "you kept" not in printed
