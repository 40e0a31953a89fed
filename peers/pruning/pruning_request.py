"""Read the flags of a pruning, and compare them between the owners before any work."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass

from decentralized.peers.exchange.pools import Disagreement, LinkedPool, TeamRefusal
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.registry import AUTO

METHODS = ("if", "cascade")


@dataclass(frozen=True)
class Pruning:
    """Hold the method, and the share that is kept: 'auto' or the text of a number."""

    method: str
    share: str

    @property
    def name(self) -> str:
        """Return the name of its folder."""
        return f"pruning_{self.method}_{self.share}"

    @property
    def flags(self) -> str:
        """Return the flags that ask for it."""
        return f"--pruning_algorithm {self.method} --train_ratio {self.share}"


@dataclass(frozen=True)
class Request:
    """Say what an owner asks for, whether it gave validation samples itself, and whether it has 'score' behind it."""

    flags: str
    has_checked_samples: bool
    has_scores: bool


@dataclass(frozen=True)
class Confirmation:
    """Say whether an owner's request is that of its present command, and not of one that it has interrupted."""

    is_current: bool


def read_pruning(method: str, share: str) -> Pruning:
    """Return the pruning of a command line. Raise UsageError where a team cannot make it."""
    if method.lower() not in METHODS:
        raise UsageError(f"a team cannot prune by {show_text(method)}: use --pruning_algorithm if or cascade.")
    if share == AUTO:
        return Pruning(method.lower(), AUTO)
    try:
        ratio = float(share)
    except ValueError:
        ratio = math.nan
    if not 0 < ratio <= 1:
        raise UsageError(f"--train_ratio is {show_text(share)}: use auto, or a share above 0 and at most 1.")
    return Pruning(method.lower(), f"{ratio:g}")


def exchange_requests(request: Request, pool: LinkedPool) -> dict[int, Request] | None:
    """Return the requests of all owners, or None if all must ask again because one has changed its flags meanwhile."""
    requests = pool.share_first(request)
    confirmations = pool.share_first(Confirmation(requests[pool.post.me].flags == request.flags))
    return requests if all(confirmation.is_current for confirmation in confirmations.values()) else None


def check_same_flags(requests: Mapping[int, Request], pool: LinkedPool) -> None:
    """Raise TeamRefusal, which says who has which flags, where they differ."""
    flags = {k: request.flags for k, request in requests.items()}
    try:
        pool.require_equal(flags, "the pruning", "let all repeat the command with the same flags")
    except Disagreement as error:  # which would make the owners agree on their data anew
        raise TeamRefusal(str(error)) from error
