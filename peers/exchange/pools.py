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
from functools import partial
from typing import Any, TypeVar

import numpy as np

from decentralized.peers.exchange.journal import NEW_RUN
from decentralized.peers.exchange.masks import COUNTS, STATISTICS, FixedPoint
from decentralized.peers.exchange.post import Post
from decentralized.storage.checked_json import Record
from decentralized.storage.formats import FORMAT
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.files import parse_json

R = TypeVar("R")
LARGEST_RECORD = 1 << 23  # bytes
LARGEST_RELAYED = 2 * LARGEST_RECORD  # until the owners know the sizes of their messages


class Disagreement(UsageError):
    """Say that the owners' data or versions do not fit. All of them find it at the same exchange."""


class TeamRefusal(UsageError):
    """Say that a pruning cannot be made. All owners find it at the same exchange, and their run stays as agreed."""


class Pool(ABC):
    """Bring together what the owners have. ``names``: of all; ``present``: those that take part; ``run``: names
    the run, and so its masks, once the owners have greeted each other; ``team_format``: of the team file."""

    names: tuple[str, ...]
    here: tuple[int, ...]
    present: tuple[int, ...]
    run = ""
    team_format = FORMAT

    @abstractmethod
    def enter(self, phase: int, step: int = 0) -> None:
        """Name the next exchanges."""

    @abstractmethod
    def share(self, records: Sequence[R]) -> dict[int, R]:
        """Return the record of each owner, a dataclass that all may read."""

    @abstractmethod
    def add(self, parts: Sequence[np.ndarray], form: FixedPoint | None = None) -> np.ndarray:
        """Return the sum [X] of the owners' vectors, in float64. ``form``: of the words (default: statistics)."""

    @abstractmethod
    def add_for_each(self, parts: Sequence[np.ndarray], form: FixedPoint) -> np.ndarray:
        """Return [H, X]: of the sum of the owners' matrices [N, X] each one learns only its own row."""

    def count(self, parts: Sequence[Any]) -> np.ndarray:
        """Return the sum [X] of the owners' whole numbers."""
        return self.add([np.asarray(part) for part in parts], COUNTS).astype(np.int64)

    def require_equal(self, values: Mapping[int, Any], what: str, remedy: str, most: int = 60) -> Any:
        """Return the value that all these owners have. Raise Disagreement, which says who has which, where they
        differ. ``most``: letters that are shown of each."""
        groups: dict[str, list[int]] = {}
        for k, value in values.items():
            groups.setdefault(str(value), []).append(k)
        if len(groups) > 1:
            shown = (f"{self.name_owners(owners)}: {show_text(value, most)}" for value, owners in groups.items())
            found = "; ".join(shown)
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

    def add(self, parts: Sequence[np.ndarray], form: FixedPoint | None = None) -> np.ndarray:
        """Add the vectors, rounded as for masks."""
        form = form or STATISTICS
        return form.decode(np.sum([form.encode(part, len(self.names)) for part in parts], axis=0))

    def add_for_each(self, parts: Sequence[np.ndarray], form: FixedPoint) -> np.ndarray:
        """Return all rows of the sum."""
        return np.stack([self.add(rows, form) for rows in zip(*parts, strict=True)])


class LinkedPool(Pool):
    """Pool what one owner has with the others, over its post. ``derive_secret(k, run)``: what it has in common with
    owner k alone."""

    def __init__(self, post: Post, derive_secret: Callable[[int, str], bytes], team_format: int = FORMAT):
        self.post = post
        self.team_format = team_format
        self.derive_secret = derive_secret
        self.names = post.names
        self.here = (post.me,)
        self.present = tuple(sorted([post.me, *post.others]))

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

    def share_first(self, record: R) -> dict[int, R]:
        """Share the record that this owner first had at this place. After a restart, that may lie in a mailbox."""
        journal, place = self.post.journal, self.post.place
        if place >= journal.position:
            text = json.dumps(vars(record))
            stored = journal.fix_contribution(place, text.encode)
            try:
                record = Record(journal.folder, parse_json(stored)).convert(type(record))
            except ValueError as error:
                raise UsageError(f"your stored message in {journal.folder} is damaged: {NEW_RUN}.") from error
        return self.share([record])

    def broadcast(self, compute: Callable[[], np.ndarray], size: int) -> np.ndarray:
        """Return the vector of this size that the first owner computes, in float64. It is sent without a mask."""
        post = self.post
        sender = self.present[0]
        message_bytes = 8 * size

        def fix_message() -> bytes:
            return post.journal.fix_contribution(post.place, lambda: compute().astype("<f8").tobytes())

        def check_message(received: dict[int, bytes]) -> bytes:
            if len(received[sender]) != message_bytes:
                raise post.refuse_message(sender, f"has {len(received[sender]):,} bytes instead of {message_bytes:,}")
            return received[sender]

        if post.me == sender:
            entry = post.exchange(lambda: dict.fromkeys(post.others, fix_message()), [], 0, lambda _: fix_message())
        else:
            entry = post.exchange(dict, [sender], message_bytes, check_message)
        return np.frombuffer(entry.result, "<f8").copy()

    def add(self, parts: Sequence[np.ndarray], form: FixedPoint | None = None) -> np.ndarray:
        """Send the own vector to all, under one mask."""
        return self.add_drawn(lambda: parts[0], len(parts[0]), form or STATISTICS)

    def add_drawn(
        self,
        draw: Callable[[], np.ndarray],
        size: int,
        form: FixedPoint,
        approve: Callable[[bytes], None] | None = None,
    ) -> np.ndarray:
        """Add a vector of this size that is drawn at most once, however often the owner restarts.

        ``approve`` gets the stored words each time before they are sent, and may raise an error."""

        def fix_words() -> np.ndarray:
            words_1X = self._fix_words(lambda: draw()[None], (1, size), form)
            if approve is not None:
                approve(form.pack(words_1X[0]))
            return words_1X

        return self._add_masked(fix_words, size, form, dict.fromkeys(self.present, 0))

    def add_for_each(self, parts: Sequence[np.ndarray], form: FixedPoint) -> np.ndarray:
        """Send each owner its row of the own matrix, under a mask for that row."""
        [values_NX] = parts
        fix_words = partial(self._fix_words, lambda: values_NX, values_NX.shape, form)
        return self._add_masked(fix_words, values_NX.shape[1], form, {k: k for k in self.present})[None]

    def _add_masked(
        self, fix_words: Callable[[], np.ndarray], X: int, form: FixedPoint, row_of: Mapping[int, int]
    ) -> np.ndarray:
        """Return the sum of the row that is for this owner. ``row_of``: the row for each owner.

        The post calls ``compose`` and then ``combine``, and keeps the compressed sum in its journal."""
        post = self.post
        message_bytes = form.width * (X + 1)
        masked_rows: dict[int, bytes] = {}

        def compose() -> dict[int, bytes]:
            words_RX = fix_words()
            for row in set(row_of.values()):
                masked_rows[row] = form.pack(self._mask_words(words_RX[row], form, row))
            return {k: masked_rows[row_of[k]] for k in post.others}

        def combine(received: dict[int, bytes]) -> bytes:
            total_X = form.unpack(masked_rows[row_of[post.me]])
            for k, data in received.items():
                if len(data) != message_bytes:
                    raise post.refuse_message(k, f"has {len(data):,} bytes instead of {message_bytes:,}")
                total_X = total_X + form.unpack(data)
            if not form.is_intact(total_X, len(self.present)):
                raise UsageError(
                    "the masks of a sum do not cancel, so an owner's folder or key is damaged, or belongs to another "
                    "run: start a new run with a new team file."
                )
            level = 1 if form is COUNTS else 0  # histograms are nearly empty
            return zlib.compress(form.pack(total_X[:X]), level)

        entry = post.exchange(compose, post.others, message_bytes, combine)
        return form.decode(form.unpack(zlib.decompress(entry.result)))

    def _fix_words(
        self, compute_values: Callable[[], np.ndarray], shape: Sequence[int], form: FixedPoint
    ) -> np.ndarray:
        """Return this owner's words for the present sum, a row for each row of values. They are stored before they are
        sent, and the stored words count after a restart."""

        def encode_values() -> bytes:
            rows = [form.encode(values_X, len(self.names)) for values_X in compute_values()]
            return b"".join(form.pack(form.append_check_word(words_X)) for words_X in rows)

        data = self.post.journal.fix_contribution(self.post.place, encode_values)
        R, X = shape
        words_a_row = X + 1
        if len(data) == R * words_a_row * form.width:
            words_RX = form.unpack(data).reshape(R, words_a_row)
            if all(form.is_intact(words_X, owners=1) for words_X in words_RX):
                return words_RX
        raise UsageError(f"your stored part of a masked sum in {self.post.journal.folder} is damaged: {NEW_RUN}.")

    def _mask_words(self, words_X: np.ndarray, form: FixedPoint, row: int) -> np.ndarray:
        """Return words plus the masks that this owner shares with higher owners, minus those with lower owners."""
        name = f"{tuple(self.post.place)} {row}"
        for k in self.post.others:
            mask_X = form.draw_mask(self.derive_secret(k, self.run), name, len(words_X))
            words_X = words_X + mask_X if self.post.me < k else words_X - mask_X
        return words_X
