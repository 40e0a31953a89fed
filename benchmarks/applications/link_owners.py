"""Owners that only exchange messages on a ring, each in a process of its own, for peer_links.py and for tests.

An owner reads orders from its standard input and answers each with a line of JSON. Its journal is the number of its
next step, so it may be killed and started again. It checks every message that it receives.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from decentralized.peers.links.messages import Place
from decentralized.peers.links.network_links import NetworkLinks
from decentralized.peers.links.owner_keys import make_key, read_card, read_key
from decentralized.utils.errors import UsageError
from decentralized.utils.files import replaced

ROOT = Path(__file__).resolve().parents[2]
LARGEST = 2**31  # bytes of a message


class Ring(contextlib.AbstractContextManager["Ring"]):
    """Start an owner for each address, with the words of its prefix before the command, and kill all in the end."""

    def __init__(self, folder: Path, addresses: Sequence[str | None], prefixes: Sequence[Sequence[str]]) -> None:
        self.folder, self.prefixes = folder, prefixes
        for k, address in enumerate(addresses):
            make_key(f"owner{k}", address, folder)
        self.processes = [self._start_owner(k) for k in range(len(addresses))]

    def __exit__(self, *error: object) -> None:
        for process in self.processes:
            with contextlib.suppress(BrokenPipeError), process:
                process.kill()

    def restart(self, owner: int) -> None:
        """Kill an owner and start it again. It needs a new order."""
        with self.processes[owner] as process:
            process.kill()
        self.processes[owner] = self._start_owner(owner)

    def give_order(self, owner: int, until: int, size: int, is_last: bool = False) -> None:
        """Let an owner exchange messages of this size up to a step. ``is_last``: then it lingers and ends."""
        print(json.dumps([until, size, is_last]), file=self.processes[owner].stdin, flush=True)

    def read_answer(self, owner: int) -> dict[str, Any]:
        """Return the next line that an owner tells, as {"line": ...}, or its figures for the last order."""
        output = self.processes[owner].stdout
        if output is None or not (line := output.readline()):
            raise UsageError(f"owner {owner} has ended too early: see its error above.")
        return json.loads(line)

    def read_figures(self, owner: int) -> dict[str, Any]:
        """Wait until an owner has carried out its order, and return its figures."""
        while "line" in (answer := self.read_answer(owner)):
            pass
        return answer

    def run_steps(self, until: int, size: int) -> list[dict[str, Any]]:
        """Give all owners the same order, and return their figures."""
        for k in range(len(self.processes)):
            self.give_order(k, until, size)
        return [self.read_figures(k) for k in range(len(self.processes))]

    def _start_owner(self, owner: int) -> subprocess.Popen[str]:
        code = "from decentralized.benchmarks.applications.link_owners import follow_orders; follow_orders()"
        words = [*self.prefixes[owner], sys.executable, "-c", code, self.folder, str(owner), str(len(self.prefixes))]
        settings = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        pipe = subprocess.PIPE
        return subprocess.Popen(list(map(str, words)), stdin=pipe, stdout=pipe, text=True, cwd=ROOT, env=settings)


def read_step(folder: Path, owner: int) -> int:
    """Return the first step that an owner's journal lacks."""
    path = folder / f"owner{owner}.journal"
    return int(path.read_text()) if path.exists() else 0


def make_message(step: int, sender: int, receiver: int, size: int) -> bytes:
    """Return bytes that show for which step and pair they are."""
    return f"{step} {sender} {receiver}".encode().ljust(size, b".")[:size]


def follow_orders() -> None:
    """Be the owner that the command line names: FOLDER OWNER COUNT."""
    folder, me, count = Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])
    cards, key = [read_card(folder / f"owner{k}.card") for k in range(count)], read_key(folder / f"owner{me}.key")
    partners, position = sorted({(me - 1) % count, (me + 1) % count}), Place(0, read_step(folder, me), 0)
    links = NetworkLinks(
        cards, key, "0" * 64, folder / f"owner{me}", position, largest=LARGEST,
        tell=lambda line: print(json.dumps({"line": line}), flush=True),
    )  # fmt: skip
    with contextlib.closing(links):
        for until, size, is_last in map(json.loads, sys.stdin):
            seconds, busy = 0.0, time.process_time()
            for step in range(read_step(folder, me), until):
                messages = {k: make_message(step, me, k, size) for k in partners}
                begun = time.perf_counter()
                received = links.exchange(Place(0, step, 0), messages, partners, size)
                seconds += time.perf_counter() - begun
                assert received == {k: make_message(step, k, me, size) for k in partners}
                with replaced(folder / f"owner{me}.journal") as journal:
                    journal.write_text(str(step + 1))
                links.advance(Place(0, step + 1, 0))
            figures = {"seconds": seconds, "processor_seconds": time.process_time() - busy}
            if is_last:
                links.close(linger=True)
            print(json.dumps({**figures, "bytes": [links.sent_bytes, links.received_bytes]}), flush=True)
            if is_last:
                return
