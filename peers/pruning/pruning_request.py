"""Read the flags of a pruning, and compare them between the owners before any work."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from decentralized.peers.exchange.pools import Disagreement, LinkedPool, TeamRefusal
from decentralized.storage.pruning_sentences import CLEANINGS
from decentralized.utils.config.pruning_flags import check_judge_name
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.registry import AUTO

METHODS = ("if", "cascade")
NOT_LOADED = "(not loaded)"  # in a request, instead of the judge's digest
LONGEST_FLAGS = 200  # letters


@dataclass(frozen=True)
class Judge:
    """Name a pretrained judge. Only its ``digest`` is sent, since the ``name`` may be a path. ``label``: in the names
    of folders. ``failure``: why it cannot be loaded."""

    name: str
    label: str = ""
    digest: str = ""
    failure: str = ""


@dataclass(frozen=True)
class Pruning:
    """Hold the flags. ``method``: of the scores, or a value of ``--wrong_labels``. ``share``: what is kept, as 'auto'
    or the text of a number."""

    method: str
    share: str
    is_continued: bool = False
    epochs: float | None = None
    judge: Judge | None = None

    @property
    def is_cleaning(self) -> bool:
        """Return whether the label check alone decides, without any scores."""
        return self.method in CLEANINGS

    @property
    def checks_labels(self) -> bool:
        """Return whether each owner gets a new check of its labels."""
        return self.is_cleaning or self.judge is not None

    @property
    def name(self) -> str:
        """Return the name of its folder."""
        parts = ["pruning", self.method] if self.is_cleaning else ["pruning", self.method, self.share]
        if self.judge:
            parts.append(f"by_{self.judge.label}")
        if self.is_continued:
            parts.append("continued")
        if self.epochs is not None:
            parts.append(f"epochs{self.epochs:g}")
        return "_".join(parts)

    @property
    def flags(self) -> str:
        """Return the flags that ask for it, as the other owners see them."""
        by_scores = f"--pruning_algorithm {self.method} --train_ratio {self.share}"
        flags = [f"--wrong_labels {self.method}" if self.is_cleaning else by_scores]
        if self.judge:
            flags.append(f"--check_with {f'(judge {self.judge.digest[:16]})' if self.judge.digest else NOT_LOADED}")
        if self.is_continued:
            flags.append("--stage2_from stage1")
        if self.epochs is not None:
            flags.append(f"--stage2_epochs {self.epochs:g}")
        return " ".join(flags)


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


def read_pruning(
    method: str,
    share: str,
    wrong_labels: str | None = None,
    check_with: str | None = None,
    is_continued: bool = False,
    epochs: float | None = None,
) -> Pruning:
    """Return the pruning of a command line. Raise UsageError where a team cannot make it."""
    if method.lower() not in METHODS:
        raise UsageError(f"a team cannot prune by {show_text(method)}: use --pruning_algorithm if or cascade.")
    pruning = Pruning(method.lower(), read_share(share), is_continued)
    if wrong_labels and (pruning.method, pruning.share) != (METHODS[0], AUTO):
        raise UsageError("--wrong_labels uses no scores and no share: remove --pruning_algorithm and --train_ratio.")
    if epochs is not None and not 0 < epochs < math.inf:
        raise UsageError(f"--stage2_epochs is {epochs:g}: use a number above 0.")
    check_judge_name(check_with)
    return replace(
        pruning,
        method=wrong_labels or pruning.method,
        epochs=epochs and float(f"{epochs:g}"),  # as the owners compare it
        judge=Judge(check_with) if check_with else None,
    )


def read_share(share: str) -> str:
    """Return ``--train_ratio`` as all owners spell it."""
    if share == AUTO:
        return AUTO
    try:
        ratio = float(share)
    except ValueError:
        ratio = math.nan
    if not 0 < ratio <= 1:
        raise UsageError(f"--train_ratio is {show_text(share)}: use auto, or a share above 0 and at most 1.")
    return f"{ratio:g}"


def exchange_requests(request: Request, pool: LinkedPool) -> dict[int, Request] | None:
    """Return the requests of all owners, or None if all must ask again because one has changed its flags meanwhile."""
    requests = pool.share_first(request)
    confirmations = pool.share_first(Confirmation(requests[pool.post.me].flags == request.flags))
    return requests if all(confirmation.is_current for confirmation in confirmations.values()) else None


def check_same_flags(requests: Mapping[int, Request], pool: LinkedPool) -> None:
    """Raise TeamRefusal, which says who has which flags, where they differ."""
    flags = {k: request.flags for k, request in requests.items()}
    try:
        pool.require_equal(flags, "the pruning", "let all repeat the command with the same flags", LONGEST_FLAGS)
    except Disagreement as error:  # which would make the owners agree on their data anew
        raise TeamRefusal(str(error)) from error


def check_judges_work(failed_owners: Sequence[int], own_failure: str, pool: LinkedPool) -> None:
    """Raise TeamRefusal, which names these owners, unless there are none. The cause stays with its owner."""
    if failed_owners:
        cause = f" ({own_failure.removeprefix('--check_with: ').rstrip('.')})" if own_failure else ""
        raise TeamRefusal(
            f"{pool.name_owners(failed_owners)} cannot use the judge{cause}: when that is mended, let all repeat the "
            "command."
        )
