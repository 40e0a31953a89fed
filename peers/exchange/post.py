"""Make each exchange of an owner once: over its links the first time, and from its journal ever after."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence

from decentralized.peers.exchange.journal import Entry, Journal, follow
from decentralized.peers.links.messages import Links, Place
from decentralized.utils.errors import UsageError

AGREE, TRAIN, FINISH, SCORE = range(4)  # phases
# The t-th request to prune has the phases from t * TURN on. A place names its masks, so no pruning repeats one.
TURN = 1000
PRUNING_PHASES = 10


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
        self._moved_phases: Mapping[int, int] = {}

    def enter(self, phase: int, step: int = 0) -> None:
        """Name the next exchanges."""
        self.place = Place(self.locate_phase(phase), step, 0)

    def locate_phase(self, phase: int) -> int:
        """Return the number that a phase has in the journal, where places only ascend."""
        if phase in self._moved_phases:
            return self._moved_phases[phase]
        turns = count_turns(self.journal)
        if phase == SCORE and turns:  # the owners have pruned before they score
            phase += turns * TURN + PRUNING_PHASES
        if phase >= FINISH:  # with fewer owners the end of a run is made anew
            phase += 2 * len(self.without)
        return phase

    @contextlib.contextmanager
    def move_phases(self, numbers: Mapping[int, int]) -> Iterator[None]:
        """Give some phases other numbers meanwhile, so that a pruning can train or score again."""
        self._moved_phases = numbers
        try:
            yield
        finally:
            self._moved_phases = {}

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


def count_turns(journal: Journal) -> int:
    """Return how many requests to prune the owners have exchanged."""
    return journal.position.phase // TURN
