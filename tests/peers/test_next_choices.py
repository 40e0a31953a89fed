"""What owners can change for a team's next run, and what they are told before a run begins."""

import numpy as np
import pandas as pd
import pytest

from decentralized.peers.__main__ import main
from decentralized.peers.page import describe_result
from decentralized.peers.team_file import read_team
from decentralized.storage.folder_reader import RunFolder
from tests.command import load
from tests.peers.memory_links import make_memory_links
from tests.peers.teams import SmallTeam, make_patients

pytestmark = pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
DROPPED = "your previous run had corrections, and this one has none"


def make_small_team(folder, **terms):
    return SmallTeam(folder, [make_patients(k) for k in range(2)], "--model mlp --epochs 1", **terms)


def check_offline(team, capsys, *flags):
    capsys.readouterr()
    results = team.folder / "results"
    words = ["check", team.team.path, "--offline", "--dataset_path", team.paths[0], "--results_dir", results]
    assert main([*words, *flags]) == 0
    return capsys.readouterr().err


def test_the_next_team_file_keeps_or_replaces_classes_and_terms(tmp_path):
    make_small_team(tmp_path, classes=["sick", "well"])
    changes = ["--classes", "sick", "well", "unsure", "--skip_after", "30", "--no_scores"]
    assert main(["next", tmp_path / "team.json"]) == 0
    assert main(["next", tmp_path / "team-2.json", *changes]) == 0
    assert main(["next", tmp_path / "team-3.json"]) == 0
    all_terms = [read_team(tmp_path / f"team-{number}.json").terms for number in (2, 3, 4)]
    kept, changed, kept_again = [(terms.classes, terms.skip_after, terms.has_scores) for terms in all_terms]
    assert kept == (["sick", "well"], None, True)
    assert changed == kept_again == (["sick", "well", "unsure"], 30, False)


@pytest.mark.slow
def test_an_owner_hears_of_its_old_samples_and_forgotten_corrections(tmp_path, capsys, bare_results):
    team = make_small_team(tmp_path)
    path = tmp_path / "corrections.csv"
    row = {"source": "bonn.csv, line 2", "label": make_patients(0).label[0], "suggested": "", "leave_out": "yes"}
    pd.DataFrame([row]).to_csv(path, index=False)
    team.own_flags = {0: {"corrections": str(path)}}
    team.finish("train")
    kept_path = team.runs[0].path / "applied_corrections.csv"
    assert main(["next", team.team.path]) == 0
    team.team = read_team(tmp_path / "team-2.json")

    key = tmp_path / "keys" / "bonn.key"
    said = check_offline(team, capsys, "--key", key)
    assert "are in these data" in said
    assert DROPPED in said
    assert f"--corrections {kept_path}" in said
    assert DROPPED not in check_offline(team, capsys, "--key", key, "--corrections", kept_path)
    assert "your previous run is not looked for" in check_offline(team, capsys)
    assert sorted(folder.name for folder in (tmp_path / "results").iterdir()) == ["bonn", "graz"]

    team.runs = [RunFolder(tmp_path / "results" / f"{name}-2") for name in team.names]
    team.links = make_memory_links(2)
    team.own_flags = {}
    team.finish("train")
    assert [DROPPED in " ".join(describe_result(run)[0]) for run in team.runs] == [True, False]


@pytest.mark.slow
def test_an_owner_is_told_of_the_checks_that_leave_its_machine(tmp_path, capsys):
    said = check_offline(make_small_team(tmp_path), capsys)
    assert "your version of PyTorch, the defaults of flags, and checksums" in said
    assert "the norms of that gradient and of your scores" in said


@pytest.mark.slow
def test_a_small_owner_is_told_of_values_that_leave_because_it_follows_the_others(tmp_path, capsys, bare_results):
    small = make_patients(0, 20).assign(ward=np.resize(["4711", "815"], 20))
    large = make_patients(1, 120).assign(ward=np.resize(["A1", "B2", "C3", "4711"], 120))
    team = SmallTeam(tmp_path, [small, large], "--model mlp --epochs 1")
    said = check_offline(team, capsys)
    assert "ward (number)" in said
    assert "that larger owners read as categories" in said
    team.finish("train")
    of_small, of_large = (" ".join(load(run.agreed_path)["leaving"]) for run in team.runs)
    assert "categories of ward that you have at least 5 times: 4711, 815" in of_small
    assert "larger owners" not in of_large
