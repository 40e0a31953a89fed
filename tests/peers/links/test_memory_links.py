"""Links between threads."""

from __future__ import annotations

import pytest

from decentralized.utils.errors import UsageError
from tests.peers.links.conftest import PATIENCE, at, begin
from tests.peers.memory_links import Aborted, make_memory_links


def test_a_call_may_be_repeated_until_it_is_passed():
    a, b = make_memory_links(2)
    waiting = begin(a.exchange, at(0), {1: b"first"}, [1], 9)
    assert b.exchange(at(0), {0: b""}, [0], 9) == {0: b"first"} and waiting.result(PATIENCE) == {1: b""}
    a.close()
    assert a.exchange(at(0), {1: b"again"}, [1], 9) == {1: b""}
    a.advance(at(1))
    a.advance(at(0))
    assert b.exchange(at(0), {0: b""}, [0], 9) == {0: b"first"}
    with pytest.raises(ValueError, match="journal"):
        a.exchange(at(0), {}, [1], 9)


def test_messages_that_are_too_large_or_missing():
    a, b = make_memory_links(2)
    a.exchange(at(0), {1: b"long"}, [], 9)
    a.advance(at(2))
    with pytest.raises(UsageError, match="owner 0 is too large"):
        b.exchange(at(0), {}, [0], 3)
    assert b.exchange(at(1), {}, [0], 3, may_skip=True) == {}
    with pytest.raises(UsageError, match="owner 0 has gone on"):
        b.exchange(at(1), {}, [0], 3)


def test_abort_ends_all_waiting():
    links = make_memory_links(3)
    tasks = [begin(one.exchange, at(0), {}, [2], 9) for one in links[:2]]
    links[2].abort()
    assert all(isinstance(task.exception(PATIENCE), Aborted) for task in tasks)
