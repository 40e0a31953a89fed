"""Going on without an owner: for a while by ``may_skip``, and for good by ``without``."""

from __future__ import annotations

import threading
import time
from types import SimpleNamespace

import pytest

from tests.peers.links.conftest import DIGEST, NAMES, PATIENCE, at, wait_until

SKIP_AFTER = 1.0


@pytest.mark.slow
@pytest.mark.parametrize("pattern, absent", [("LCC", 2), ("LLC", 0)], ids=["caller", "listener"])
def test_an_absent_owner_is_left_out_and_catches_up(pattern, absent, make_team):
    team = make_team(pattern)
    a, b = present = [k for k in range(3) if k != absent]
    team.start_all(skip_after=SKIP_AFTER)
    team.run_step(0), team.stop(absent)
    for step in range(1, 20):  # more than a mailbox holds
        assert all(absent not in senders for senders in team.run_step(step, present, may_skip=True))
    assert sum(f"going on without {NAMES[absent]}" in line for line in team.lines[a]) == 1
    team.start(absent, 1)  # it has no skip_after, and needs none to catch up
    for step in range(1, 20):
        assert team.run_step(step, [absent], may_skip=True) in ([[]], [[a]], [[b]], [present])
    wait_until(lambda: not any(team.links[k]._presence.is_absent(absent) for k in present))
    assert team.run_step(20) == [[1, 2], [0, 2], [0, 1]] and f"{NAMES[absent]} is back" in team.lines[a]


@pytest.mark.slow
@pytest.mark.parametrize("pattern, stalled", [("LCC", 2), ("LCC", 0)], ids=["caller", "keeper of all mailboxes"])
def test_an_owner_that_stalls_but_stays_connected_is_left_out_until_it_moves(pattern, stalled, make_team):
    team = make_team(pattern)
    a, b = present = [k for k in range(3) if k != stalled]
    team.start_all(skip_after=SKIP_AFTER)
    team.run_step(0)
    for step in range(1, 4):
        assert team.run_step(step, present, may_skip=True) == [[b], [a]]
    about_it = [line for line in team.lines[a] if NAMES[stalled] in line and not line.startswith("waiting")]
    assert about_it[-1] == f"going on without {NAMES[stalled]}, which has made no progress for 1 s"
    assert sum(line.startswith("going on") for line in about_it) == 1
    for step in range(1, 4):
        team.run_step(step, [stalled], may_skip=True)
    wait_until(lambda: not any(team.links[k]._presence.is_absent(stalled) for k in present))
    assert team.run_step(4, may_skip=True) == [[1, 2], [0, 2], [0, 1]]


def test_a_long_round_a_slow_transfer_and_catching_up_are_no_stall(make_team, monkeypatch):
    team, clock = make_team("CL"), SimpleNamespace(now=0.0)
    from decentralized.peers.links import mailboxes, presence, routes, transfers

    monkeypatch.setattr(presence, "time", SimpleNamespace(monotonic=lambda: clock.now))
    store = mailboxes.Mailboxes(team.folder / "own", DIGEST, 2, 1, 0)
    team.stack.callback(store.close)
    known = presence.Presence(routes.Routes(team.cards, 1, frozenset()), DIGEST, store, 10)

    def is_skipped(seconds, move=lambda: None, is_awaited=True):
        begun = clock.now
        for _ in range(seconds):
            clock.now += 1
            known.hear(0), move()
            if is_awaited:
                known.watch_progress(0, begun)
        return known.is_absent(0)

    def send_a_piece():
        known.transfers.note_reported(0, [transfers.Transfer(0, 1, 10**9, int(clock.now))])

    assert not is_skipped(5) and not is_skipped(100, is_awaited=False) and not is_skipped(9)
    assert not is_skipped(50, send_a_piece)
    assert not is_skipped(50, lambda: store.note_position(0, at(int(clock.now))))
    assert is_skipped(10) and is_skipped(1)
    assert not is_skipped(1, lambda: store.note_position(0, at(1000)))


def test_calls_that_get_no_answer_are_given_up(make_team, monkeypatch):
    team, is_joined = make_team("LLC"), threading.Event()
    team.start_all(skip_after=SKIP_AFTER)
    team.run_step(0)
    accept_head = team.links[0]._presence.accept_head
    monkeypatch.setattr(team.links[0]._presence, "accept_head", lambda *call: is_joined.wait() and accept_head(*call))
    try:
        assert all(0 not in senders for senders in team.run_step(1, [1, 2], may_skip=True))
    finally:
        is_joined.set()
    team.run_step(1, [0], may_skip=True)
    assert team.run_step(2) == [[1, 2], [0, 2], [0, 1]]


def test_owners_wait_unless_all_conditions_hold(make_team):
    team = make_team("LCCC")
    team.start(0, skip_after=SKIP_AFTER), team.start(1), team.start(2, skip_after=30)
    tasks = [team.swap(0, 0, [3]), team.swap(1, 0, [3], may_skip=True), team.swap(2, 0, [3], may_skip=True)]
    time.sleep(1.3 * SKIP_AFTER)
    team.start(3)
    assert team.run_step(0, [3]) == [[0, 1, 2]] and [task.result(PATIENCE) for task in tasks] == [[3]] * 3


def test_silence_counts_only_while_others_are_heard(make_team, monkeypatch):
    team, clock = make_team("CCL"), SimpleNamespace(now=0.0)
    from decentralized.peers.links import mailboxes, presence, routes

    monkeypatch.setattr(presence, "time", SimpleNamespace(monotonic=lambda: clock.now))
    store = mailboxes.Mailboxes(team.folder / "own", DIGEST, 3, 2, 0)
    team.stack.callback(store.close)
    known = presence.Presence(routes.Routes(team.cards, 2, frozenset()), DIGEST, store, 10)

    def find_absent(until, *heard):
        while clock.now < until:
            clock.now += 1
            for owner in heard:
                known.hear(owner)
        return [k for k in range(2) if known.is_absent(k)]

    assert find_absent(100) == [] and find_absent(200, 0, 1) == []  # nobody yet, then slow owners that answer
    assert find_absent(209, 0) == [] and find_absent(210, 0) == [1]
    assert find_absent(300) == []  # this owner is cut off
    assert find_absent(305, 0) == [] and find_absent(311, 0) == [1] and find_absent(312, 1) == []


def test_mailboxes_move_when_their_keeper_is_given_up(make_team):
    team = make_team("LCLC")
    for k in (2, 1, 3):
        team.start(k, without=frozenset({0}))
    assert team.run_step(0, [1, 2, 3], may_skip=True) == [[2, 3], [1, 3], [1, 2]]


def test_owners_that_name_different_sets_wait_and_say_so(make_team):
    team, without = make_team("LCCC"), frozenset({3})
    team.start(0, without=without), team.start(1), team.start(2, without=without), team.start(3)
    tasks = [team.swap(0, 0, [1], True), team.swap(1, 0, [0, 2], True), team.swap(2, 0, [1], True)]
    unserved = team.swap(3, 0, [0])
    for k in (0, 2):
        team.await_line(k, "its --without names nobody, and this owner's names oslo")
    for k in (1, 3):
        team.await_line(k, "its --without names oslo, and this owner's names nobody")
    assert not any(task.done() for task in (*tasks, unserved))
    for k, task in ((1, tasks[1]), (3, unserved)):
        team.links[k]._presence.failure = "the test ends this wait"
        assert task.exception(PATIENCE)
    assert team.start(1, without=without).exchange(at(0), {0: b"0 1 0", 2: b"0 1 2"}, [0, 2], 9).keys() == {0, 2}
    assert tasks[0].result(PATIENCE) == tasks[2].result(PATIENCE) == [1]
    assert not any("_3_0." in path.name for path in team.list_messages(0))
