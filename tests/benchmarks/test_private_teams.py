"""The benchmark of private teams, on the digits."""

import json

import pytest

from decentralized.benchmarks.learning.private_teams import main


@pytest.mark.release
def test_a_private_team_learns_the_digits_about_as_well_as_opacus(tmp_path):
    pytest.importorskip("opacus")
    out = tmp_path / "private.json"
    assert main(["--seeds", "1", "--epsilons", "8", "--owners", "4", "--out", str(out)]) == 0
    results = json.loads(out.read_text())["digits"]
    [team], [central] = results["team 4 8"], results["opacus 8"]
    assert team > 90 and abs(team - central) < 3
