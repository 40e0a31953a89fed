"""Share small records between owners, and add up numbers without showing any owner's part.

Functions that take a pool take a list with an entry for each owner that is ``here``: one of a real owner, and all in a
simulation. Both get the same bits.

Legend: N owners, H owners here, X numbers.
"""

from __future__ import annotations

import dataclasses
import json
import zlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

import numpy as np

from decentralized.peers.exchange.masks import COUNTS, STATISTICS, FixedPoint
from decentralized.peers.exchange.post import Post
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.files import parse_json
from decentralized.utils.stored.checked_json import Record

R = TypeVar("R")
LARGEST_RECORD = 1 << 23  # bytes


class Disagreement(UsageError):
    """Say that the owners' data or versions do not fit. All of them find it at the same exchange."""


class Pool(ABC):
    """Bring together what the owners have. ``names``: of all; ``present``: those that take part; ``run``: names
    the run, and so its masks, once the owners have greeted each other."""

    names: tuple[str, ...]
    here: tuple[int, ...]
    present: tuple[int, ...]
    run = ""

    @abstractmethod
    def enter(self, phase: int, step: int = 0) -> None:
        """Name the next exchanges."""

    @abstractmethod
    def share(self, records: Sequence[R]) -> dict[int, R]:
        """Return the record of each owner, a dataclass that all may read."""

    @abstractmethod
    def add(self, parts: Sequence[np.ndarray], form: FixedPoint = STATISTICS) -> np.ndarray:
        """Return the sum [X] of the owners' vectors, in float64."""

    @abstractmethod
    def add_for_each(self, parts: Sequence[np.ndarray], form: FixedPoint) -> np.ndarray:
        """Return [H, X]: of the sum of the owners' matrices [N, X] each one learns only its own row."""

    def count(self, parts: Sequence[Any]) -> np.ndarray:
        """Return the sum [X] of the owners' whole numbers."""
        return self.add([np.asarray(part) for part in parts], COUNTS).astype(np.int64)

    def require_equal(self, values: Mapping[int, Any], what: str, remedy: str) -> Any:
        """Return the value that all these owners have. Raise Disagreement, which says who has which, where they
        differ."""
        groups: dict[str, list[int]] = {}
        for k, value in values.items():
            groups.setdefault(str(value), []).append(k)
        if len(groups) > 1:
            found = "; ".join(f"{self.name_owners(owners)}: {show_text(value)}" for value, owners in groups.items())
            raise Disagreement(f"the owners disagree on {what} ({found}): {remedy}.")
        return next(iter(values.values()))

    def name_owners(self, owners: Sequence[int]) -> str:
        """Return the names of some owners."""
        return ", ".join(self.names[k] for k in owners)


class LocalPool(Pool):
    """Pool what owners have that are all in this process."""

    def __init__(self, names: Sequence[str]):
        self.names = tuple(names)
        self.here = self.present = tuple(range(len(names)))

    def enter(self, phase: int, step: int = 0) -> None:
        """Do nothing: there are no messages."""

    def share(self, records: Sequence[R]) -> dict[int, R]:
        """Return the records as they are."""
        return dict(enumerate(records))

    def add(self, parts: Sequence[np.ndarray], form: FixedPoint = STATISTICS) -> np.ndarray:
        """Add the vectors, rounded as for masks."""
        return form.decode(np.sum([form.encode(part, len(self.names)) for part in parts], axis=0))

    def add_for_each(self, parts: Sequence[np.ndarray], form: FixedPoint) -> np.ndarray:
        """Return all rows of the sum."""
        return np.stack([self.add(rows, form) for rows in zip(*parts, strict=True)])


class LinkedPool(Pool):
    """Pool what one owner has with the others, over its post. ``derive_secret(k, run)``: what it has in common with
    owner k alone."""

    def __init__(self, post: Post, derive_secret: Callable[[int, str], bytes]):
        self.post, self.derive_secret = post, derive_secret
        self.names, self.here, self.present = post.names, (post.me,), tuple(sorted([post.me, *post.others]))

    def enter(self, phase: int, step: int = 0) -> None:
        """Name the next exchanges."""
        self.post.enter(phase, step)

    def share(self, records: Sequence[R]) -> dict[int, R]:
        """Send the own record to all, and check theirs by its annotations."""
        post, [record] = self.post, records
        own = json.dumps(dataclasses.asdict(record), allow_nan=False).encode()  # type: ignore[call-overload]
        if len(own) > LARGEST_RECORD:
            raise UsageError("the names of this owner's classes or columns take over 8 MB: leave some out.")

        def read_record(k: int, data: bytes) -> R:
            try:
                return Record("", parse_json(data.decode("ascii"))).convert(type(record))
            except (ValueError, UsageError) as error:
                raise post.refuse_message(k, "is not the expected record") from error

        def combine(received: dict[int, bytes]) -> bytes:
            for k, data in received.items():
                read_record(k, data)
            return json.dumps({k: data.decode() for k, data in sorted({**received, post.me: own}.items())}).encode()

        entry = post.exchange(lambda: dict.fromkeys(post.others, own), post.others, LARGEST_RECORD, combine)
        return {int(k): read_record(int(k), text.encode()) for k, text in json.loads(entry.result).items()}

    def add(self, parts: Sequence[np.ndarray], form: FixedPoint = STATISTICS) -> np.ndarray:
        """Send the own vector to all, under one mask."""
        return self._add_masked(parts[0][None], form, dict.fromkeys(self.present, 0))

    def add_for_each(self, parts: Sequence[np.ndarray], form: FixedPoint) -> np.ndarray:
        """Send each owner its row of the own matrix, under a mask for that row."""
        return self._add_masked(parts[0], form, {k: k for k in self.present})[None]

    def _add_masked(self, values_RX: np.ndarray, form: FixedPoint, row_of: Mapping[int, int]) -> np.ndarray:
        """Return the sum of the row that is for this owner. ``row_of``: the row for each owner."""
        post, place, X = self.post, self.post.place, values_RX.shape[1]
        masked: dict[int, bytes] = {}

        def encode_values() -> bytes:
            return form.pack(form.encode(values_RX.ravel(), len(self.names)))

        def compose() -> dict[int, bytes]:
            words_RX = form.unpack(post.journal.fix_contribution(place, encode_values)).reshape(values_RX.shape)
            secrets = {k: self.derive_secret(k, self.run) for k in post.others}
            for row in set(row_of.values()):
                words_X = words_RX[row]
                for k, secret in secrets.items():
                    mask_X = form.draw_mask(secret, f"{tuple(place)} {row}", X)
                    words_X = words_X + mask_X if post.me < k else words_X - mask_X
                masked[row] = form.pack(words_X)
            return {k: masked[row_of[k]] for k in post.others}

        def combine(received: dict[int, bytes]) -> bytes:
            total_X = form.unpack(masked[row_of[post.me]])
            for k, data in received.items():
                if len(data) != X * form.width:
                    raise post.refuse_message(k, f"has {len(data):,} bytes instead of {X * form.width:,}")
                total_X = total_X + form.unpack(data)
            return zlib.compress(form.pack(total_X), int(form is COUNTS))  # histograms are nearly empty

        entry = post.exchange(compose, post.others, X * form.width, combine)
        return form.decode(form.unpack(zlib.decompress(entry.result)))
