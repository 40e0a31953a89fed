"""Who gets in: wrong keys at either end, other teams, and calls that no owner's links would make."""

from __future__ import annotations

import select
import socket
import subprocess
import sys
from dataclasses import replace

import pytest

from decentralized.peers.links.listener import Listener
from decentralized.peers.links.mailboxes import Outcome
from decentralized.peers.links.owner_keys import TLS_HOST, make_key
from decentralized.peers.links.wire import SERVICE, Head, grpc, read_frame, write_frames
from decentralized.utils.errors import UsageError
from tests import ROOT
from tests.peers.links.conftest import DIGEST, PATIENCE, at

HEAD = Head(DIGEST, frozenset(), at(0), None, False, place=at(0), size=100)


def call(team, key, method, frames, listener=0):
    """Make one call to a listener of the test's team, and return the head and the piece of its answer."""
    card, own = team.cards[listener], (key.tls_key, key.card.certificate.encode()) if key else ()
    options = [("grpc.default_authority", TLS_HOST), ("grpc.enable_http_proxy", 0)]
    credentials = grpc.ssl_channel_credentials(card.certificate.encode(), *own)
    with grpc.secure_channel(card.address, credentials, options) as channel:
        [answer] = channel.stream_stream(f"/{SERVICE}/{method}")(iter(frames), timeout=PATIENCE)
    return read_frame(answer, DIGEST, len(team.cards))


def interrupt(team, k, task):
    """End an exchange that would wait for ever."""
    team.links[k]._presence.failure = "the test is over"
    assert "the test is over" in str(task.exception(PATIENCE))


def test_a_caller_with_another_key_is_refused(make_team):
    team = make_team("LC")
    stranger = make_key("graz", None, team.folder / "other")
    team.start(0), team.start(1, key=stranger, cards=[team.cards[0], stranger.card])
    task = team.swap(1, 0, [0])
    team.await_line(1, "closed the connection: if it is running, compare your team file")
    interrupt(team, 1, task)
    with pytest.raises(grpc.RpcError):
        call(team, None, "Status", write_frames(HEAD))
    assert not team.list_messages(0) and team.links[0].received_bytes == 0


@pytest.mark.parametrize("is_member", [False, True])
def test_a_listener_with_another_key_is_refused(is_member, make_team):
    team = make_team("LCC")
    key = team.keys[2] if is_member else make_key("bonn", None, team.folder / "other")
    team.start(0, key=key, cards=[replace(key.card, address=team.cards[0].address), team.cards[1]]), team.start(1)
    task = team.swap(1, 0, [0])
    team.await_line(1, "shows another certificate")
    interrupt(team, 1, task)
    assert team.links[0].received_bytes == 0


def test_another_team_file_is_an_error_at_both_ends(make_team):
    team = make_team("LC")
    team.start(0), team.start(1, team="cd" * 32)
    for k, name in enumerate(["graz", "bonn"]):
        with pytest.raises(UsageError, match=f"{name} has another team file"):
            team.swap(k, 0, [1 - k]).result(PATIENCE)
    assert not any(path.name.endswith("_1_0.message") for path in team.list_messages(0))


def test_an_owner_that_returns_with_another_team_file_ends_only_itself(make_team):
    team = make_team("LC")
    team.start_all(), team.run_step(0)
    team.start(1, team="cd" * 32, folder=team.folder / "other")
    task = team.swap(0, 1, [1])
    team.await_line(0, "it has another team file now")
    team.start(1, 1)
    assert team.run_step(1, [1]) == [[0]] and task.result(PATIENCE) == [1]


def test_a_caller_gets_only_its_own_mailboxes(make_team):
    team = make_team("LLCC")
    team.start(0).exchange(at(0), {2: b"for lyon"}, [], 0)
    team.start(1)
    for other in (0, 2):
        head, piece = call(team, team.keys[3], "Get", write_frames(HEAD._replace(other=other)))
        assert head.outcome is Outcome.LATER and not piece
    assert call(team, team.keys[2], "Get", write_frames(HEAD))[0].outcome is Outcome.DONE
    for method in ("Get", "Put", "Room"):
        for listener, other in ((0, 1), (0, 3), (1, 2)):  # that of oslo and graz, itself, and one that bonn keeps
            with pytest.raises(grpc.RpcError) as refusal:
                call(team, team.keys[3], method, write_frames(HEAD._replace(other=other)), listener)
            assert refusal.value.code() is grpc.StatusCode.PERMISSION_DENIED


def test_a_put_of_another_size_than_announced_leaves_nothing(make_team):
    team = make_team("LC")
    team.start(0)
    for pieces in ([bytes(99)], [bytes(100), b"x"]):
        assert call(team, team.keys[1], "Put", write_frames(HEAD, pieces))[0].outcome is Outcome.BROKEN
    assert [path.suffix for path in (team.folder / "bonn").iterdir()] == [".positions"]
    call(team, team.keys[1], "Put", write_frames(HEAD, [bytes(100)]))
    with pytest.raises(UsageError, match="message of graz is cut short, damaged or forged"):
        team.links[0].exchange(at(0), {}, [1], 100)


def test_heads_are_checked(make_team):
    team = make_team("LC")
    team.start(0)
    wrong = [{"other": 2}, {"other": -1}, {"size": "1"}, {"place": [1, 2]}, {"place": ["../", 0, 0]}, {"without": 1},
             {"position": [0, 0, 2**63]}, {"outcome": "x"}, {"guests": [[1]]}]  # fmt: skip
    for frame in [b"", b"{}", b"[]", b"\xff", b"[" * 10**5, *(next(write_frames(HEAD._replace(**w))) for w in wrong)]:
        with pytest.raises(grpc.RpcError) as refusal:
            call(team, team.keys[1], "Put", [frame])
        assert refusal.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    team.start(1)
    assert team.run_step(0) == [[1], [0]]


@pytest.mark.parametrize("answer", [b"\x1b[2J", bytes(2**21)], ids=["text", "long"])
def test_an_answer_that_cannot_be_read_is_a_line(answer, make_team, monkeypatch):
    monkeypatch.setattr(Listener, "_answer_status", lambda *_: answer)
    team = make_team("LC")
    team.start_all()
    with pytest.raises(UsageError, match="^[ -~]*bonn[ -~]* version.$"):
        team.swap(1, 0, [0]).result(PATIENCE)


def test_loopback_never_goes_through_a_proxy(make_team, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        monkeypatch.setenv("grpc_proxy", f"http://127.0.0.1:{proxy.getsockname()[1]}")
        team = make_team("LC")
        team.start_all()
        assert team.run_step(0) == [[1], [0]] and not select.select([proxy], [], [], 0)[0]


@pytest.mark.slow
def test_grpc_prints_nothing_and_the_links_load_no_arrays(make_team):
    team = make_team("LC")
    make_key("bonn", team.cards[0].address, team.folder / "other")
    team.start(0)
    code = f"""
import os, pathlib, sys
from decentralized.peers.links import messages, network_links, owner_keys, waiting
os.chdir(sys.argv[1])
key, place, waiting.Waiting.FIRST = owner_keys.read_key(pathlib.Path("graz.key")), messages.Place(0, 0, 0), 0
def tell(line):
    if "certificate" in line:
        sys.exit(bool({{"numpy", "torch"}} & set(sys.modules)))
waiting.Waiting.CHANGED, cards = 0, [owner_keys.read_card(pathlib.Path("other/bonn.card")), key.card]
links = network_links.NetworkLinks(cards, key, "{DIGEST}", pathlib.Path("graz"), place, largest=0, tell=tell)
links.exchange(place, {{}}, [0], 0)
"""
    words = ["env", "-u", "GRPC_VERBOSITY", sys.executable, "-c", code, team.folder]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode, done.stderr) == (0, "")
