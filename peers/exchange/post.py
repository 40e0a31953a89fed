"""Make each exchange of an owner once: over its links the first time, and from its journal ever after."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from decentralized.peers.exchange.journal import Entry, Journal, follow
from decentralized.peers.links.messages import Links, Place
from decentralized.utils.errors import UsageError

AGREE, TRAIN, FINISH, SCORE = range(4)  # phases


class Post:
    """Exchange messages for the owner ``me``. ``names``: of all owners; ``without``: those that are gone for good."""

    def __init__(
        self, names: Sequence[str], me: int, links: Links, journal: Journal, without: frozenset[int] = frozenset()
    ):
        self.names = tuple(names)
        self.me = me
        self.links = links
        self.journal = journal
        self.without = without
        self.others = [k for k in range(len(names)) if k != me and k not in without]
        self.place = Place(AGREE, 0, 0)

    def enter(self, phase: int, step: int = 0) -> None:
        """Name the next exchanges. With fewer owners the end of a run is made anew, so it has later places."""
        if phase >= FINISH:
            phase += 2 * len(self.without)
        self.place = Place(phase, step, 0)

    def exchange(
        self,
        compose: Callable[[], Mapping[int, bytes]],
        senders: Sequence[int],
        limit: int,
        combine: Callable[[dict[int, bytes]], bytes],
        may_skip: bool = False,
    ) -> Entry:
        """Send what ``compose`` returns, and return what ``combine`` makes of the senders' messages, none of which has
        more than ``limit`` bytes."""
        entry = self.journal.read(self.place)
        if entry is None:
            messages = {k: message for k, message in compose().items() if k not in self.without}
            expected = [k for k in senders if k not in self.without]
            received = self.links.exchange(self.place, messages, expected, limit, may_skip)
            entry = Entry(combine(received), tuple(k for k in senders if k not in received))
            self.journal.write(self.place, entry)
            self.links.advance(self.journal.position)
        self.place = follow(self.place)
        return entry

    def refuse_message(self, sender: int, what: str) -> UsageError:
        """Return the error for a message that cannot be used."""
        return UsageError(f"{self.names[sender]} has sent a message that {what}: compare your versions of the project.")
