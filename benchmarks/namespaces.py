"""Machines for tests and benchmarks: network namespaces, joined by veth pairs to a bridge in one more namespace.

They have no default route and no link to this machine's own network, so nothing in them reaches anything else.

    with make_namespaces(3) as machines:
        subprocess.run([*machines.get_prefix(0), "ping", "-c1", machines.get_address(1)])
"""

from __future__ import annotations

import contextlib
import functools
import json
import secrets
import shutil
import subprocess
from collections.abc import Iterator

from decentralized.utils.errors import UsageError


class Namespaces:
    """Give each owner a machine with the interface eth0, whose other end is a port of the bridge."""

    def __init__(self, count: int) -> None:
        self.switch = f"peers-{secrets.token_hex(6)}"
        self.names = [f"{self.switch}-{k}" for k in range(count)]

    def get_prefix(self, owner: int) -> list[str]:
        """Return the words before a command that runs on an owner's machine. The command keeps the process id."""
        return ["ip", "netns", "exec", self.names[owner]]

    def get_address(self, owner: int) -> str:
        """Return the IP address of an owner's machine."""
        return f"10.74.{owner // 250}.{owner % 250 + 1}"

    def cut(self, owner: int) -> None:
        """Drop all packets to and from an owner, silently: its interface stays up."""
        _run_line(f"ip -n {self.switch} link set v{owner} nomaster")

    def join(self, owner: int) -> None:
        """Let an owner's packets pass."""
        _run_line(f"ip -n {self.switch} link set v{owner} master bridge0")

    def limit_rate(self, owner: int, megabits: float) -> None:
        """Limit an owner's link to so many Mbit/s in each direction."""
        for name, device in ((self.names[owner], "eth0"), (self.switch, f"v{owner}")):
            _run_line(f"tc -n {name} qdisc replace dev {device} root tbf rate {megabits}mbit burst 32kb latency 50ms")

    def read_counters(self, owner: int) -> tuple[int, int]:
        """Return the bytes that an owner's interface has sent, and those that it has received."""
        [interface] = json.loads(_run_line(f"ip -n {self.names[owner]} -json -statistics link show eth0"))
        return interface["stats64"]["tx"]["bytes"], interface["stats64"]["rx"]["bytes"]


@contextlib.contextmanager
def make_namespaces(count: int) -> Iterator[Namespaces]:
    """Make the machines of so many owners, and remove them in the end. Who starts processes there has to end them."""
    machines = Namespaces(count)
    with contextlib.ExitStack() as made:
        for name in (machines.switch, *machines.names):
            _run_line(f"ip netns add {name}")
            made.callback(_run_line, f"ip netns delete {name}")
        _run_line(f"ip -n {machines.switch} link add bridge0 up type bridge")
        for k, name in enumerate(machines.names):
            _run_line(f"ip -n {machines.switch} link add v{k} up type veth peer name eth0 netns {name}")
            _run_line(f"ip -n {name} address add {machines.get_address(k)}/16 dev eth0")
            _run_line(f"ip -n {name} link set eth0 up")
            _run_line(f"ip -n {name} link set lo up")
            machines.join(k)
        yield machines


@functools.cache
def can_make_namespaces() -> bool:
    """Return whether this process may make them, which takes Linux, iproute2 and the rights of root."""
    if not (shutil.which("ip") and shutil.which("tc")):
        return False
    try:
        with make_namespaces(1):
            return True
    except UsageError:
        return False


def _run_line(line: str) -> str:
    done = subprocess.run(line.split(), capture_output=True, text=True)
    if done.returncode:
        raise UsageError(f"'{line}' failed: {done.stderr.strip()}")
    return done.stdout
