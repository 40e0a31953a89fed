"""A ridge team stops before it sends sums that would reveal a sample."""

import pytest

from decentralized.peers.exchange.pools import Disagreement
from decentralized.peers.exchange.post import AGREE
from tests.peers.teams import SmallTeam, make_patients

pytestmark = pytest.mark.usefixtures("bare_results")


def check_refused(team, cause):
    phases = set()
    errors = team.run("train", watch=lambda k, moment, place, *_: phases.add(place.phase))
    assert all(isinstance(error, Disagreement) and cause in str(error) for error in errors)
    assert phases == {AGREE}


def make_rare_cases(k, count):
    table = make_patients(k, 40).assign(split=["train"] * 30 + ["test"] * 10)
    table.loc[table.index < count, "label"] = "rare"
    return table


@pytest.mark.slow
def test_too_few_samples_outside_the_largest_owner_stop_all_until_there_are_more(tmp_path):
    tables = [make_patients(k, rows) for k, rows in enumerate([300, 40, 40])]
    team = SmallTeam(tmp_path, tables, "--model mlp --protocol ridge")
    check_refused(team, "no more training samples than there are features (64)")
    assert team.simulate().ending.team_value > 0.7  # which sends nothing
    team.write(2, make_patients(2, 80))
    assert len(team.finish()) == 3


@pytest.mark.slow
def test_the_only_sample_of_a_class_outside_one_owner_stops_all(tmp_path):
    tables = [make_rare_cases(k, count) for k, count in enumerate([8, 1, 0])]
    team = SmallTeam(tmp_path, tables, "--model linear --protocol ridge")
    check_refused(team, "only one of its class (rare)")
    team.write(1, make_rare_cases(1, 0))  # a class that one owner has alone is a mean of several
    assert len(team.finish()) == 3
