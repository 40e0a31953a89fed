"""Messages belong to one run, and owners compare their versions whenever they connect."""

import pytest

from decentralized.peers.links.presence import Versions
from decentralized.peers.links.wire import News, Version, read_news
from decentralized.utils.errors import UsageError
from tests.peers.links.conftest import PATIENCE, at


def start_with_version(team, k, number, revision="", step=0):
    return team.start(k, step, versions=Versions(Version(number, revision), team.lines[k].append))


def test_a_message_opens_only_in_its_own_run(make_team):
    team = make_team("LC")
    team.start_all()
    team.links[1].run = "first"
    team.links[1].exchange(at(0), {0: b"row"}, [], 0)
    for other_run in ("", "second"):
        team.links[0].run = other_run
        with pytest.raises(UsageError, match="damaged or forged"):
            team.links[0].exchange(at(0), {}, [1], 9)
    team.links[0].run = "first"
    assert team.links[0].exchange(at(0), {}, [1], 9) == {1: b"row"}


def test_an_owner_that_returns_with_another_version_is_refused_and_waited_for(make_team):
    team = make_team("LC")
    for k in range(2):
        start_with_version(team, k, "1.0")
    team.run_step(0)
    start_with_version(team, 1, "1.1", step=1)
    waiting = team.swap(0, 1, [1])
    with pytest.raises(UsageError, match="bonn runs version 1.0 of the project, and this owner 1.1"):
        team.swap(1, 1, [0]).result(PATIENCE)
    team.await_line(0, "graz runs version 1.1")
    start_with_version(team, 1, "1.0", step=1)
    assert team.run_step(1, [1]) == [[0]]
    assert waiting.result(PATIENCE) == [1]


def test_another_revision_warns_once_also_through_a_listener(make_team):
    team = make_team("LCC")
    for k, revision in enumerate(["abc", "abc", "def+"]):
        start_with_version(team, k, "1.0", revision)
    team.run_step(0)
    warning = "warning: lyon runs revision def+ of the project, and this owner abc"
    team.await_line(1, warning)
    team.run_step(1)
    assert [lines.count(warning) for lines in team.lines] == [1, 1, 0]


@pytest.mark.parametrize("piece", [b"", b"[]", b'{"versions":[[0,"\\u001b[2J",""]],"transfers":[]}'])
def test_news_that_cannot_be_read_count_as_none(piece):
    assert read_news(piece, 2) == News({}, [])
