"""A team on 127.0.0.1 whose owners are threads, with short times."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from concurrent.futures import Future

import pytest

from decentralized.peers.links.messages import Place
from decentralized.peers.links.owner_keys import make_key

NAMES = ["bonn", "graz", "lyon", "oslo", *(f"owner{k}" for k in range(4, 16))]
DIGEST = "ab" * 32
PATIENCE = 60  # seconds; only a test that fails waits so long


def at(step):
    """Return the place of a step."""
    return Place(1, step, 0)


def wait_until(condition):
    """Wait for what another thread does."""
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.005)


def begin(function, *arguments, **named):
    """Call a function in a thread, and return its future."""
    future = Future()

    def run():
        try:
            future.set_result(function(*arguments, **named))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


class Team:
    """Start and stop owners. ``pattern`` has a letter for each: L has an address, C has none."""

    def __init__(self, folder, pattern, stack):
        self.folder, self.stack, self.keys = folder, stack, []
        for name, letter in zip(NAMES, pattern, strict=False):
            self.keys.append(make_key(name, self._reserve_address() if letter == "L" else None, folder))
        self.cards = [key.card for key in self.keys]
        self.lines, self.links = [[] for _ in pattern], {}

    def start(self, k, step=0, **changes):
        """Start an owner. One that is running ends without a word, as if it were killed."""
        from decentralized.peers.links.network_links import NetworkLinks

        self.stop(k)
        given = {"cards": self.cards, "key": self.keys[k], "team": DIGEST, "folder": self.folder / NAMES[k]}
        given |= {"position": at(step), "largest": 10**7, "tell": self.lines[k].append}
        self.links[k] = links = NetworkLinks(**given | changes)
        self.stack.callback(links.close)
        return links

    def start_all(self, **changes):
        """Start all owners, those with an address first."""
        for k in sorted(range(len(self.cards)), key=lambda k: self.cards[k].address is None):
            self.start(k, **changes)

    def stop(self, k):
        """End an owner without lingering."""
        if k in self.links:
            self.links.pop(k).close()

    def swap(self, k, step, partners, may_skip=False):
        """Begin an owner's exchange with its partners, and return the future of whose messages it got."""

        def run(links):
            messages = {j: f"{step} {k} {j}".encode() for j in partners}
            received = links.exchange(at(step), messages, partners, 100, may_skip)
            assert received == {j: f"{step} {j} {k}".encode() for j in received}
            return list(received)

        return begin(run, self.links[k])

    def run_step(self, step, owners=None, may_skip=False):
        """Let some owners exchange with all of the team and advance, and return whose messages each got."""
        everybody = range(len(self.cards))
        tasks = {k: self.swap(k, step, [j for j in everybody if j != k], may_skip) for k in owners or everybody}
        results = [task.result(PATIENCE) for task in tasks.values()]
        for k in tasks:
            self.links[k].advance(at(step + 1))
        return results

    def await_line(self, k, words):
        """Wait until an owner has told a line with these words."""
        try:
            wait_until(lambda: any(words in line for line in self.lines[k]))
        except AssertionError:
            pytest.fail(f"no '{words}' in {self.lines[k]}")

    def list_messages(self, k):
        """Return the files of the messages on an owner's disk."""
        return sorted((self.folder / NAMES[k]).glob("*.message"))

    def _reserve_address(self):
        """Bind a port without listening: no other test gets it, and on Linux the owner still can."""
        holder = self.stack.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{holder.getsockname()[1]}"


@pytest.fixture
def make_team(tmp_path, monkeypatch):
    """Return a function that makes a team of a pattern."""
    from decentralized.peers.links.caller import Caller
    from decentralized.peers.links.network_links import NetworkLinks
    from decentralized.peers.links.waiting import Waiting

    for kind, times in {
        NetworkLinks: {"BEAT": 0.1, "TICK": 0.02, "FAREWELL": 5.0, "LINGER": 2 * PATIENCE, "LINGER_AGAIN": 0.2},
        Waiting: {"FIRST": 0.1, "SILENCE": 0.4, "CHANGED": 0.1},
        Caller: {"RETRY": 0.05},
    }.items():
        for name, seconds in times.items():
            monkeypatch.setattr(kind, name, seconds)
    with contextlib.ExitStack() as stack:
        yield lambda pattern: Team(tmp_path, pattern, stack)
