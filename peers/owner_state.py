"""Keep an owner's state between its commands, in owner.json beside its journal."""

from __future__ import annotations

import dataclasses
import secrets
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from decentralized.peers.exchange.journal import NEW_RUN, Journal
from decentralized.peers.exchange.post import count_turns
from decentralized.peers.links.messages import Place
from decentralized.storage.checked_json import Count, Ids, Key, Record, read_json
from decentralized.storage.formats import FORMAT
from decentralized.storage.run_files import write_json
from decentralized.utils.errors import UsageError
from decentralized.utils.files import flush_folder

FILE = "owner.json"


@dataclass(frozen=True)
class SentSums:
    """Say in which ``phase`` of the journal the ridge sums of a ``judge`` are, and how many bytes they have."""

    judge: str
    phase: Count
    size: Count


@dataclass
class OwnerState:
    """Hold the digest of the ``team`` and the name of the ``owner``; the ``attempt`` to agree, with its ``nonce`` and,
    once all have greeted, the digest of the own ``data``; the owners that the run goes on ``without``, the position
    ``since`` which it does, and those ``before`` it; the bytes of earlier commands; and without whom it has
    scored, once it has. ``is_cleaned``: its journal is deleted. ``prunings``: the name of each request to prune that
    has ended, or '' where it was refused. ``sent_sums``: of each judge. ``format``: of the version that began the run,
    which can still finish what this one refuses. ``score_refusal``: why 'score' has ended without scores."""

    team: str
    owner: str
    attempt: Count
    nonce: str
    data: str
    dataset_path: str
    without: Ids
    since: Ids
    before: Ids
    sent_bytes: Count
    received_bytes: Count
    scored_without: Ids | None = None
    is_cleaned: bool = False
    prunings: Annotated[list[str], Key(default=[])] = dataclasses.field(default_factory=list)
    sent_sums: Annotated[list[SentSums], Key(default=[])] = dataclasses.field(default_factory=list)
    format: Count = FORMAT
    score_refusal: Annotated[str, Key(default="")] = ""

    def is_pruning(self, journal: Journal) -> bool:
        """Return whether a pruning has begun, and can still be finished."""
        return count_turns(journal) > len(self.prunings) and not self.without

    def save(self, folder: Path) -> None:
        """Write the file, so that it survives a power failure: the others may already know the nonce."""
        write_json(folder / FILE, dataclasses.asdict(self))
        flush_folder(folder)

    def begin_attempt(self) -> None:
        """Let the owners greet and agree anew, with data that may have changed."""
        self.attempt += 1
        self.nonce = secrets.token_hex(16)
        self.data = ""

    def leave_out(self, owners: frozenset[int], position: Place) -> None:
        """Go on without these owners too. A choice under which no exchange was made yet is taken back first."""
        if self.since == list(position):
            self.without = self.before
        if not owners.issubset(self.without):
            self.since = list(position)
            self.before = self.without
            self.without = sorted({*self.without, *owners})


def read_state(folder: Path, team: str, owner: str) -> OwnerState:
    """Return the state in a folder, or that of a run which begins. Raise UsageError where it is another run's."""
    if not (folder / FILE).is_file():
        if any(not path.name.startswith(".") for path in folder.glob("*")):
            raise UsageError(f"{folder} has files, but no {FILE}: choose another --run_name, or {NEW_RUN}.")
        return OwnerState(team, owner, 0, secrets.token_hex(16), "", "", [], [], [], 0, 0)
    state = Record(folder / FILE, read_json(folder / FILE)).convert(OwnerState)
    if (state.team, state.owner) != (team, owner):
        raise UsageError(f"{folder} is the run of another team file or owner: choose another --run_name.")
    return state


def read_folder_owner(folder: Path, team: str) -> str | None:
    """Return the owner whose run of this team a folder holds, or None if it holds none."""
    if not (folder / FILE).is_file():
        return None
    state = Record(folder / FILE, read_json(folder / FILE)).convert(OwnerState)
    return state.owner if state.team == team else None
