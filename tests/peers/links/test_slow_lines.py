"""Links behind a relay: long messages on a slow line, a relay that stops forwarding, and proxies."""

from __future__ import annotations

import base64
import os
import time
from dataclasses import replace

import pytest

from decentralized.peers.links.addresses import Proxy, UnusableProxy, find_proxy
from decentralized.peers.links.caller import Caller
from decentralized.peers.links.network_links import NetworkLinks
from decentralized.peers.links.waiting import Waiting
from tests.peers.links.conftest import PATIENCE, at, begin, wait_until
from tests.peers.links.relays import Relay

BONN = "bonn.example.org:7400"


@pytest.fixture(autouse=True)
def no_proxy_variables(monkeypatch):
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)


def start_behind_relay(team, rate=None):
    """Start all owners, of which the second reaches the listener through a relay. Return the relay."""
    relay = team.stack.enter_context(Relay(team.cards[0].address, rate))
    for k in range(len(team.cards)):
        address = relay.address if k == 1 else team.cards[0].address
        team.start(k, cards=[replace(team.cards[0], address=address), *team.cards[1:]])
    return relay


def begin_transfer(team, sender, receiver, message):
    """Begin to send a message and to fetch it. Return the future of what the receiver gets."""
    sending = begin(team.links[sender].exchange, at(0), {receiver: message}, [], 0)
    team.stack.callback(sending.result, PATIENCE)
    return begin(team.links[receiver].exchange, at(0), {}, [sender], len(message))


@pytest.mark.parametrize("sender, receiver", [(1, 0), (0, 1), (1, 2)], ids=["up", "down", "to a third owner"])
@pytest.mark.fast_cases(1)
def test_owners_are_told_how_much_has_arrived(sender, receiver, make_team, monkeypatch):
    monkeypatch.setattr(Waiting, "PROGRESS", 0.05)
    monkeypatch.setattr(Waiting, "LONGEST_PROGRESS", 0.05)
    team = make_team("LCC")
    relay = start_behind_relay(team)
    relay.allowance = 1_500_000
    message = os.urandom(3_000_000)
    arrival = begin_transfer(team, sender, receiver, message)
    team.await_line(receiver, "transferred 1.05 MB of 3 MB of its message")
    if sender == 1:
        team.await_line(sender, "transferred 1.05 MB of 3 MB of the message for it")
    relay.allowance = 2_500_000
    team.await_line(receiver, "transferred 2.1 MB of 3 MB of its message")
    relay.allowance = float("inf")
    assert arrival.result(PATIENCE) == {sender: message}
    assert team.lines[receiver][-1] == f"the transfer with {team.cards[sender].name} is complete"


def test_positions_pass_a_message_that_fills_the_line(make_team):
    team = make_team("LC")
    relay = start_behind_relay(team)
    relay.allowance = 1_500_000
    sending = begin(team.links[1].exchange, at(5), {0: bytes(3_000_000)}, [], 0)
    wait_until(lambda: any(team.folder.glob("bonn/*.part")))
    team.links[0].exchange(at(0), {1: b"old"}, [], 0)
    assert team.list_messages(0)
    team.links[1].advance(at(5))
    wait_until(lambda: not team.list_messages(0))
    relay.allowance = float("inf")
    sending.result(PATIENCE)


@pytest.mark.slow
def test_a_message_arrives_that_takes_longer_than_all_timeouts_of_the_line(make_team):
    """The relay's buffers take most of the message at once, so a ping waits behind it for over 30 seconds."""
    team = make_team("LC")
    relay = start_behind_relay(team, rate=100_000)
    message = os.urandom(4_000_000)
    assert begin_transfer(team, 1, 0, message).result(3 * PATIENCE) == {1: message}
    assert len(relay.connections) == 2  # for the status and for messages; none was broken off


@pytest.mark.slow
@pytest.mark.parametrize("frozen", [(0, 1), (1,)], ids=["both connections", "that of messages"])
def test_a_relay_that_stops_forwarding_is_noticed_and_dialled_again(frozen, make_team, monkeypatch):
    assert max(Caller.STATUS_TIMEOUT, Caller.STALL, Waiting.TRANSFER_SILENCE + Waiting.FIRST) < 60
    monkeypatch.setattr(Caller, "STALL", 3.0)
    monkeypatch.setattr(Caller, "STATUS_TIMEOUT", 2.0)
    monkeypatch.setattr(Waiting, "TRANSFER_SILENCE", 0.5)
    team = make_team("LC")
    relay = start_behind_relay(team)
    relay.allowance = 1_500_000
    message = os.urandom(3_000_000)
    arrival = begin_transfer(team, 1, 0, message)
    team.await_line(1, "transferred")
    relay.freeze(frozen)
    relay.allowance = float("inf")
    if 0 in frozen:
        team.await_line(1, f"it is not reachable at {relay.address}")
    assert arrival.result(PATIENCE) == {1: message}


def test_a_listener_that_is_done_stays_while_it_serves_a_message(make_team, monkeypatch):
    clock = [0.0]
    monkeypatch.setattr(NetworkLinks, "LINGER", 100.0)
    team = make_team("LC")
    listener = team.start(0)
    listener.advance(at(1))

    def serve_until_the_third_pause(_):
        clock[0] += 60
        if clock[0] <= 180:
            list(listener._presence.transfers.serve([b"piece"]))

    with monkeypatch.context() as patch:
        patch.setattr(time, "monotonic", lambda: clock[0])
        patch.setattr(time, "sleep", serve_until_the_third_pause)
        listener._linger()
    assert clock == [300]
    assert "graz did not confirm the end" in team.lines[0][-1]


# ---- proxies


@pytest.mark.parametrize(
    "variables, expected",
    [
        ({}, None),
        ({"https_proxy": "http://proxy:3128"}, Proxy("proxy:3128")),
        ({"HTTPS_PROXY": "HTTP://proxy:3128/"}, Proxy("proxy:3128")),
        ({"https_proxy": "proxy:3128"}, Proxy("proxy:3128")),
        ({"HTTP_PROXY": "proxy"}, Proxy("proxy:80")),
        ({"ALL_PROXY": "[fd00::1]:8080"}, Proxy("[fd00::1]:8080")),
        ({"https_proxy": "small:1", "HTTPS_PROXY": "capital:1", "http_proxy": "plain:1"}, Proxy("small:1")),
        ({"grpc_proxy": "http://own:1", "https_proxy": "other:1"}, Proxy("own:1")),
        ({"https_proxy": "ann:p%40ss@proxy:1"}, Proxy("proxy:1", b"ann:p@ss")),
        ({"HTTPS_PROXY": "proxy:1", "NO_PROXY": "localhost, .example.org"}, None),
        ({"HTTPS_PROXY": "proxy:1", "no_proxy": "*.example.org"}, None),
        ({"HTTPS_PROXY": "proxy:1", "no_proxy": "*"}, None),
        ({"HTTPS_PROXY": "proxy:1", "NO_PROXY": "graz.example.org,10.0.0.0/8"}, Proxy("proxy:1")),
    ],
)
def test_the_usual_spellings_name_a_proxy(variables, expected, monkeypatch):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert find_proxy(BONN) == expected


def test_no_proxy_takes_ranges_of_numbers(monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "proxy:1")
    monkeypatch.setenv("NO_PROXY", "10.74.0.0/16")
    assert find_proxy("10.74.0.1:7400") is None
    assert find_proxy("10.75.0.1:7400") == Proxy("proxy:1")


@pytest.mark.parametrize("value", ["socks5://ann:secret@proxy:1080", "https://proxy:1", "ann:secret", "http://:1"])
def test_a_proxy_that_cannot_be_used_is_named_without_its_password(value, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", value)
    with pytest.raises(UnusableProxy, match="^https_proxy .* write it as http://HOST:PORT") as error:
        find_proxy(BONN)
    assert "secret" not in str(error.value)


@pytest.fixture
def distant_team(make_team, monkeypatch):
    """Return a team whose listener on 127.0.0.1 counts as another machine."""
    monkeypatch.setattr("decentralized.peers.links.caller.is_loopback", lambda _: False)
    return make_team("LC")


def test_calls_go_through_the_proxy_with_its_login(distant_team, monkeypatch):
    team = distant_team
    proxy = team.stack.enter_context(Relay(team.cards[0].address, is_proxy=True))
    monkeypatch.setenv("HTTPS_PROXY", f"ann:p%40ss@{proxy.address}")
    team.start_all()
    assert team.run_step(0) == [[1], [0]]
    assert proxy.requests[0].startswith(f"CONNECT {team.cards[0].address} ")
    assert f"Basic {base64.b64encode(b'ann:p@ss').decode()}" in proxy.requests[0]
    assert team.lines[1][0].startswith(f"bonn is dialled through the proxy {proxy.address};")


def test_the_line_on_a_wait_names_the_proxy(distant_team, monkeypatch):
    team = distant_team
    closed_address = team._reserve_address()
    monkeypatch.setenv("https_proxy", closed_address)
    team.start_all()
    task = team.swap(1, 0, [0])
    team.await_line(1, f"(calls go through the proxy {closed_address})")
    team.links[1]._presence.failure = "the test is over"
    assert task.exception(PATIENCE)


def test_an_owner_dials_directly_past_a_proxy_that_it_cannot_use(distant_team, monkeypatch):
    monkeypatch.setenv("ALL_PROXY", "socks5://127.0.0.1:1")
    distant_team.start_all()
    assert distant_team.run_step(0) == [[1], [0]]
    assert distant_team.lines[1][0].startswith("bonn is dialled without a proxy, since all_proxy begins with socks5://")
