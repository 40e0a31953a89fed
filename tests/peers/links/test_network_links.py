"""Exchanges over loopback: routes, restarts at every point, bounds, and the end."""

from __future__ import annotations

import errno
import os
import shutil
import signal
import socket
import threading
import time
from dataclasses import replace

import pytest

from decentralized.peers.links import mailboxes
from decentralized.peers.links.seals import CONTENT
from decentralized.utils.errors import UsageError
from tests.peers.links.conftest import NAMES, PATIENCE, at, begin, wait_until


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("pattern", ["LL", "CL", "CLLC", "CCCL"])
def test_all_reach_all_and_leave_no_message(pattern, make_team):
    team, everybody = make_team(pattern), range(len(pattern))
    team.start_all()
    for step in range(3):
        assert team.run_step(step) == [[j for j in everybody if j != k] for k in everybody]
    for task in [begin(links.close, linger=True) for links in team.links.values()]:
        task.result(PATIENCE)
    assert not any(team.list_messages(k) for k in everybody)


@pytest.mark.slow
def test_one_listener_serves_sixteen_owners(make_team, monkeypatch):
    team = make_team("L" + 15 * "C")
    monkeypatch.setattr("decentralized.peers.links.network_links.NetworkLinks.BEAT", 1.0)
    team.start_all()
    tasks = [team.swap(k, 0, [0, k % 15 + 1, (k - 2) % 15 + 1]) for k in range(1, 16)]
    wait_until(lambda: len(team.list_messages(0)) == 45)  # all are stored while 15 calls wait for the listener's own
    assert len(team.run_step(0, [0])[0]) == 15 and all(len(task.result(PATIENCE)) == 3 for task in tasks)


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_listener_binds_only_its_address(host, make_team):
    team = make_team("LC")
    port = int(team.cards[0].address.rpartition(":")[2])
    team.cards[0] = replace(team.cards[0], address=f"{host}:{port}")
    team.start_all()
    assert team.run_step(0) == [[1], [0]]
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        other.bind(("127.0.0.2", port))  # a wildcard would have taken it


def test_messages_of_any_size_are_sealed_and_counted(make_team):
    team = make_team("LCC")
    team.start_all()
    messages = [b"", b"a marked sample" * 9, os.urandom(CONTENT), os.urandom(2 * CONTENT + 1)]
    for step, message in enumerate(messages):
        assert team.links[1].exchange(at(step), {2: message}, [], 0) == {}
    assert not any(b"marked" in path.read_bytes() for path in team.list_messages(0))
    for step, message in enumerate(messages):
        assert team.links[2].exchange(at(step), {}, [1], len(message)) == {1: message}
    keeper, sender, receiver = (team.links[k] for k in range(3))
    for count in (keeper.sent_bytes, keeper.received_bytes, sender.sent_bytes, receiver.received_bytes):
        assert 1 < count / (3 * CONTENT) < 1.2
    assert sender.received_bytes < CONTENT / 2


@pytest.mark.slow
@pytest.mark.parametrize("victim", [0, 1], ids=["listener", "caller"])
def test_a_restart_at_each_point_loses_nothing(victim, make_team):
    team, others = make_team("LCC"), [1 - victim, 2]
    team.start_all()
    for step, point in enumerate(["before", "after its puts", "before the journal", "before advance"]):
        tasks = {k: team.swap(k, step, [j for j in range(3) if j != k]) for k in others}
        if point == "after its puts":
            team.links[victim].exchange(at(step), {j: f"{step} {victim} {j}".encode() for j in others}, [], 100)
        elif point != "before":
            team.swap(victim, step, others).result(PATIENCE)
            for k, task in tasks.items():
                task.result(PATIENCE)
                team.links[k].advance(at(step + 1))
        team.start(victim, step + (point == "before advance"))
        if point != "before advance":
            assert team.run_step(step, [victim]) == [others]
        for k, task in tasks.items():
            assert len(task.result(PATIENCE)) == 2
            team.links[k].advance(at(step + 1))


def test_a_message_stays_as_it_is_and_a_late_one_is_dropped(make_team):
    team = make_team("LC")
    team.start_all()
    for message in (b"first", b"second"):
        team.links[1].exchange(at(0), {0: message}, [], 9)
    assert team.start(0).exchange(at(0), {}, [1], 9) == {1: b"first"}
    team.links[0].advance(at(2))
    team.start(1).exchange(at(1), {0: b"late"}, [], 9)
    assert not team.list_messages(0)


def test_a_waiting_owner_says_for_whom_and_when_it_is_back(make_team):
    team = make_team("LCC")
    team.start(1)
    task = team.swap(1, 0, [0, 2])
    team.await_line(1, f": it is not reachable at {team.cards[0].address}")
    team.await_line(1, "its messages go through bonn, and it is not reachable")
    time.sleep(0.3)
    assert len(team.lines[1]) <= 4 and team.lines[1][0].startswith("waiting for bonn since ")
    team.start(0)
    other = team.swap(0, 0, [1, 2])
    team.await_line(0, "lyon since")
    team.await_line(1, "it has not reached")
    team.start(2)
    wait_until(lambda: any("for lyon" in line and "at an earlier step" in line for line in team.lines[1]))
    assert team.run_step(0, [2]) == [[0, 1]] and task.result(PATIENCE) and other.result(PATIENCE)
    assert all({f"{name} is back", f"{name} has caught up"} & set(team.lines[1]) for name in ("bonn", "lyon"))


def test_ctrl_c_ends_a_wait_and_the_call_may_be_repeated(make_team):
    team = make_team("LC")
    team.start_all()
    main = threading.main_thread().ident
    begin(lambda: (team.await_line(1, "waiting for bonn"), signal.pthread_kill(main, signal.SIGINT)))
    former = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            team.links[1].exchange(at(0), {0: b"0 1 0"}, [0], 9)
    finally:
        signal.signal(signal.SIGINT, former)
    assert team.run_step(0) == [[1], [0]]


# ---- bounds


def test_a_sender_waits_until_the_listener_takes_its_size(make_team):
    team = make_team("LC")
    team.start_all(largest=10)
    task = begin(team.links[1].exchange, at(0), {0: bytes(11)}, [], 0)
    team.await_line(1, "bonn does not yet take a message of this size")
    assert not team.list_messages(0)
    with pytest.raises(UsageError, match="message of graz is too large"):  # although it was never stored
        team.links[0].exchange(at(0), {}, [1], 10)
    team.links[0].largest = 11
    assert team.links[0].exchange(at(0), {}, [1], 11) == {1: bytes(11)} and task.result(PATIENCE) == {}


@pytest.mark.parametrize("sender", [0, 1])
def test_a_sender_waits_while_too_many_of_its_messages_do(sender, make_team, monkeypatch):
    monkeypatch.setattr(mailboxes.Mailboxes, "MOST_WAITING", 2)
    team, receiver = make_team("LC"), 1 - sender
    team.start_all()
    task = begin(lambda: [team.links[sender].exchange(at(step), {receiver: b"x"}, [], 0) for step in range(4)])
    wait_until(lambda: len(team.list_messages(0)) == 2)
    time.sleep(0.2)
    assert len(team.list_messages(0)) == 2 and not task.done()
    for step in range(4):
        assert team.links[receiver].exchange(at(step), {}, [sender], 1) == {sender: b"x"}
        team.links[receiver].advance(at(step + 1))
    task.result(PATIENCE)


@pytest.mark.fast_cases(6)
@pytest.mark.parametrize("receiver", [0, 1])
@pytest.mark.parametrize("fault", ["large", "short", "whole pieces", "empty", "changed", "renamed"])
def test_a_bad_message_names_its_sender(fault, receiver, make_team):
    team, sender = make_team("LC"), 1 - receiver
    team.start_all()
    for step in range(2):
        team.links[sender].exchange(at(step), {receiver: bytes(CONTENT + 9)}, [], 0)
    first, second = (path.read_bytes() for path in team.list_messages(0))
    contents = {"short": first[:-1], "whole pieces": first[: CONTENT + 28], "empty": b"", "renamed": second}
    contents |= {"large": first, "changed": first[:50] + bytes([first[50] ^ 1]) + first[51:]}
    team.list_messages(0)[0].write_bytes(contents[fault])
    words = "too large" if fault == "large" else "cut short, damaged or forged"
    with pytest.raises(UsageError, match=f"message of {NAMES[sender]} is {words}"):
        team.links[receiver].exchange(at(0), {}, [sender], CONTENT + 9 - (fault == "large"))


def test_a_full_disk_is_waited_for(make_team, monkeypatch):
    team = make_team("LC")
    team.start_all()

    def fail(descriptor):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", fail)
        tasks = [team.swap(k, 0, [1 - k]) for k in range(2)]
        team.await_line(0, "(No space left on device): make room")
        team.await_line(1, "the disk of bonn is full")
        assert not team.list_messages(0)
    assert [task.result(PATIENCE) for task in tasks] == [[1], [0]] and not list(team.folder.glob("*/*.part"))


def test_what_keeps_an_owner_from_starting_is_a_line(make_team):
    team = make_team("LC")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        with pytest.raises(UsageError, match="the port is in use"):
            team.start(0, listen=f"127.0.0.1:{taken.getsockname()[1]}")
    for k, changes, words in [
        (1, {"listen": "127.0.0.1:1"}, "remove --listen"), (1, {"cards": team.cards[:1]}, "not in the team file"),
        (1, {"without": frozenset({1})}, "without itself"), (1, {"folder": team.folder / "bonn.key"}, "cannot use"),
    ]:  # fmt: skip
        with pytest.raises(UsageError, match=words):
            team.start(k, **changes)
    team.start(1, 5)
    with pytest.raises(UsageError, match="the journal lacks steps"):
        team.start(1, 4)
    with pytest.raises(UsageError, match="mailboxes of another team"):
        team.start(1, 5, team="cd" * 32)


@pytest.mark.parametrize("loser", [0, 1], ids=["listener", "caller"])
def test_a_lost_folder_is_an_error_at_both_ends(loser, make_team, monkeypatch):
    team, other = make_team("LC"), 1 - loser
    team.start_all()
    team.run_step(0), team.run_step(1)
    team.stop(0), team.stop(1)
    shutil.rmtree(team.folder / NAMES[loser])
    for k in range(2):
        team.start(k, 0 if k == loser else 2)
    waiting = team.swap(other, 2, [loser])
    with pytest.raises(UsageError, match=f"{NAMES[other]} has seen this owner further"):
        team.swap(loser, 0, [other]).result(PATIENCE)
    team.stop(loser)
    with pytest.raises(UsageError, match=f"{NAMES[loser]} has lost steps"):
        waiting.result(PATIENCE)


def test_a_message_that_will_never_come_is_an_error(make_team):
    team = make_team("LC")
    team.start(0, 1), team.start(1)
    with pytest.raises(UsageError, match="bonn has gone on"):
        team.swap(1, 0, [0]).result(PATIENCE)


# ---- the end


def test_a_listener_lingers_for_a_caller_that_needs_its_last_messages(make_team):
    team = make_team("LC")
    team.start_all()
    task = team.swap(1, 0, [0])
    team.run_step(0, [0]), task.result(PATIENCE), team.stop(1)
    ending = begin(team.links[0].close, linger=True)
    team.await_line(0, "keeps its mailboxes open for graz")
    team.start(1)
    assert team.run_step(0, [1]) == [[0]]
    team.links[1].close(linger=True)
    ending.result(PATIENCE)
    team.lines[0].clear()
    team.start(0, 1).close(linger=True)  # it remembers that the caller has ended
    assert not team.lines[0]


def test_finished_owners_do_not_wait_long_for_those_that_are_gone(make_team, monkeypatch):
    monkeypatch.setattr("decentralized.peers.links.network_links.NetworkLinks.FAREWELL", 0.1)
    team = make_team("LC")
    for k in range(2):
        begin(team.start(k, 1).close, linger=True).result(PATIENCE)
    assert "graz did not confirm the end" in team.lines[0][-1]


def test_closed_links_leave_no_thread(make_team):
    team, before = make_team("LC"), set(threading.enumerate())
    team.start_all()
    team.run_step(0), team.stop(0), team.stop(1)
    wait_until(lambda: set(threading.enumerate()) <= before)
