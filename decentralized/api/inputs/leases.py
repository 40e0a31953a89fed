"""Keep a program's objects in the registries only as long as they are needed.

The code of the commands finds data, networks, graphs, losses and algorithms by their names in global registries. An
entry that the API makes there has one lease. The running call holds the lease, and so does every Run that names the
entry. When the last holder is gone, the lease removes the entry, and its memory is freed.
"""

from __future__ import annotations

import contextlib
import weakref
from collections.abc import Hashable, Iterator
from contextvars import ContextVar
from typing import Any

Registry = dict[Any, Any]


class Lease:
    """The right of one name to stay in a registry."""

    def __init__(self, registry: Registry, name: Hashable):
        self.registry = registry
        self.name = name
        self.entry: object = None

    def __del__(self) -> None:
        if self.registry.get(self.name) is self.entry:  # what the program has put there itself stays
            self.registry.pop(self.name, None)

    def __deepcopy__(self, memo: dict[int, Any]) -> Lease:
        """Let the copy of a Run share the lease."""
        return self

    def __reduce__(self) -> tuple[type, tuple[()]]:
        """Let a Run that is sent to another process leave its leases here."""
        return object, ()


_leases: weakref.WeakValueDictionary[tuple[int, Hashable], Lease] = weakref.WeakValueDictionary()
_held_by_call: ContextVar[list[Lease] | None] = ContextVar("held_by_call", default=None)


@contextlib.contextmanager
def hold_leases() -> Iterator[None]:
    """Keep all that the block registers until the block ends."""
    leases: list[Lease] = []
    token = _held_by_call.set(leases)
    try:
        yield
    finally:
        _held_by_call.reset(token)
        leases.clear()  # the traceback of an error keeps this frame


def register_entry(registry: Registry, name: Hashable, entry: object) -> None:
    """Put an object into a registry, with a lease that the running call holds. Outside a call of the API no new lease
    is made, so a new name stays."""
    lease = find_lease(registry, name)
    held_leases = _held_by_call.get()
    if held_leases is not None:
        if lease is None:
            lease = Lease(registry, name)
            _leases[id(registry), name] = lease
        held_leases.append(lease)
    if lease is not None:
        lease.entry = entry
    registry[name] = entry


def find_lease(registry: Registry, name: Hashable) -> Lease | None:
    """Return the lease of a name; None where the name is built in, was registered by the program, or is gone."""
    return _leases.get((id(registry), name))
