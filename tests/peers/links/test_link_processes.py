"""Owners in processes of their own: real kills, and between network namespaces real cuts and counters."""

from __future__ import annotations

import contextlib
import random
import subprocess
import sys
import time

import pytest

from decentralized.benchmarks.applications import peer_links
from decentralized.benchmarks.applications.link_owners import Ring, read_step
from decentralized.benchmarks.namespaces import can_make_namespaces, make_namespaces
from tests.peers.links.conftest import wait_until

pytestmark = pytest.mark.slow
PROXY = """
import socket, threading
def copy(source, target):
    while data := source.recv(65536):
        target.sendall(data)
server = socket.create_server(("127.0.0.1", 3128))
while client := server.accept()[0]:
    host, port = client.recv(4096).split()[1].decode().split(":")
    assert host == "{host}"
    try:
        target = socket.create_connection((host, int(port)))
    except OSError:
        client.close()
        continue
    client.sendall(b"HTTP/1.1 200 OK\\r\\n\\r\\n")
    print("connected", flush=True)
    for ends in ((client, target), (target, client)):
        threading.Thread(target=copy, args=ends).start()
"""


@pytest.fixture
def needs_namespaces():
    if not can_make_namespaces():
        pytest.skip("network namespaces need root and iproute2")


@pytest.mark.ci_every(2)
@pytest.mark.parametrize("size, steps", [(19_000, 120), (2_500_000, 24)])
def test_owners_are_killed_at_any_moment(size, steps, make_team, tmp_path):
    addresses, draw = [card.address for card in make_team("CLC").cards], random.Random(size)
    with Ring(tmp_path / "ring", addresses, [[]] * 3) as ring:
        for k in range(3):
            ring.give_order(k, steps, size)
        for turn in range(9):
            victim = turn % 3
            wait_until(lambda: read_step(ring.folder, victim) > turn * steps // 10)  # noqa: B023
            time.sleep(draw.uniform(0, 0.03))
            ring.restart(victim)
            ring.give_order(victim, steps, size)
        for k in range(3):
            ring.read_figures(k)
            ring.give_order(k, steps + 1, size, is_last=True)
        assert [process.wait(60) for process in ring.processes] == [0, 0, 0]
    assert not list(tmp_path.glob("ring/*/*.message")) and not list(tmp_path.glob("ring/*/*.part"))


def test_a_link_is_cut_within_a_message(needs_namespaces, tmp_path):
    with peer_links.start_ring(tmp_path, 3, 1) as (machines, ring):
        machines.limit_rate(1, 50)
        for k in range(3):
            ring.give_order(k, 3, 5_000_000)
        wait_until(lambda: machines.read_counters(1)[0] > 2_000_000)
        machines.cut(1)
        while "not reachable" not in ring.read_answer(1)["line"]:
            pass
        ring.restart(0)  # so that the connection does not survive
        ring.give_order(0, 3, 5_000_000)
        machines.join(1)
        assert all(ring.read_figures(k) for k in range(3))
    names = subprocess.run(["ip", "netns", "list"], capture_output=True, text=True).stdout
    assert machines.switch not in names


def test_a_proxy_is_used(needs_namespaces, tmp_path):
    with make_namespaces(2) as machines, contextlib.ExitStack() as stack:
        words = [*machines.get_prefix(1), sys.executable, "-c", PROXY.format(host=machines.get_address(0))]
        proxy = stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE, text=True))
        stack.callback(proxy.kill)
        prefixes = [machines.get_prefix(0), [*machines.get_prefix(1), "env", "https_proxy=http://127.0.0.1:3128"]]
        with Ring(tmp_path, [f"{machines.get_address(0)}:7400", None], prefixes) as ring:
            ring.run_steps(2, 100)
            proxy.kill()
            assert "connected" in proxy.stdout.read()


def test_the_benchmark_finds_the_reported_bytes_on_the_wire(needs_namespaces, capsys):
    assert peer_links.main("--owners 3 --listeners 1 --rounds 30 --large 5000000 --cuts 0.5") == 0
    rows = [line.split(" | ") for line in capsys.readouterr().out.splitlines() if "reported bytes" in line]
    assert len(rows) == 2 and all(abs(float(word)) < 10 for row in rows for word in row[1].split()[::2])
